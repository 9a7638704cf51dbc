name: shop
services:
  db:
    image: ${REGISTRY}/postgres:15
    restart: unless-stopped
    environment: {POSTGRES_PASSWORD: hunter2}
    healthcheck: {test: pg_isready -h 127.0.0.1, interval: 2s, start_period: 10m}
    volumes: ["data:/var/lib/postgresql/data", "./init:/docker-entrypoint-initdb.d:ro"]
  web:
    image: ${REGISTRY}/web:1
    restart: unless-stopped
    environment: {PGHOST: db, PGUSER: postgres, PGPASSWORD: hunter2}
    healthcheck: {test: "curl --fail --silent --show-error http://127.0.0.1:8080/", interval: 2s, start_period: 10m}
    ports: ["${PORT:-8080}:8080"]
    depends_on: {db: {condition: service_healthy}}
volumes: {data: {}}
