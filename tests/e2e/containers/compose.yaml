# A site with a database that starts slowly, a migration that runs once, and files that two services use.
name: shop
x-image: &image
  image: ${REGISTRY}/box:1
services:
  db:
    <<: *image
    restart: unless-stopped
    user: "70:71"
    command: sh -c 'busybox sleep 1; echo $$VERSION >> /data/starts; exec httpd -f -p 5432 -h /data'
    volumes: [./data:/data]
    networks: [back]
    healthcheck:
      test: '[ "$$VERSION" != broken ] && busybox wget -q -O /dev/null http://127.0.0.1:5432/rows'
      interval: 1s
      retries: 2
      start_period: 4s
      start_interval: 1s
  migrate:
    <<: *image
    command: [sh, -c, "busybox wget -q -O /uploads/copy http://db:5432/rows"]
    volumes: [uploads:/uploads]
    networks: [back]
    depends_on: {db: {condition: service_healthy}}
  web:
    <<: *image
    restart: always
    entrypoint: httpd
    command: -f -h /srv
    read_only: true
    tmpfs: /tmp
    environment:
      _OPTIONS: |
        two
        lines
    secrets: [password]
    volumes: [./index.html:/srv/index.html:ro, uploads:/srv/uploads:ro]
    ports: ["8085:80"]
    networks: [default, back]
    depends_on: [migrate]
networks:
  back: {internal: true}
volumes:
  uploads:
secrets:
  password: {environment: PASSWORD}
