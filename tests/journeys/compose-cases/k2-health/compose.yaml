# A failing health check never ends the program.
services:
  check:
    image: box
    command: sh -c 'mkdir /v/first-start && sleep 20'
    restart: on-failure
    healthcheck: {test: "false", interval: 1s, retries: 1}
    volumes: ["data:/v"]
volumes: {data: {}}
