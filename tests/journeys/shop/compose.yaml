x-client: &client {PGHOST: db, PGUSER: postgres, PGPASSWORD: "${PASSWORD:?}"}
services:
  db:
    image: postgres
    restart: unless-stopped
    environment: {POSTGRES_PASSWORD: "${PASSWORD:?}"}
    healthcheck: {test: pg_isready -h 127.0.0.1, interval: 2s, start_period: 10m}
    volumes: ["dbdata:/var/lib/postgresql/data"]
    ports: ["5432:5432"]
  cache:
    image: postgres
    command: sleep infinity
    volumes: ["cachedata:/data"]
  migrate:
    image: postgres
    command: psql --set ON_ERROR_STOP=1 --file /sql/schema.sql
    environment: *client
    volumes: ["./sql:/sql:ro"]
    depends_on: {db: {condition: service_healthy}}
  web:
    image: web
    restart: unless-stopped
    environment: *client
    volumes: ["./uploads:/app/uploads", "./php.ini:/etc/php/8.2/cli/php.ini:ro"]
    ports: ["8080:8080"]
    depends_on: {migrate: {condition: service_completed_successfully}}
  dump:
    image: postgres
    restart: unless-stopped
    command: sh -c 'test -e /dumps/first.sql || pg_dump --file /dumps/first.sql; sleep infinity'
    environment: *client
    volumes: ["./dumps:/dumps"]
    depends_on: {db: {condition: service_healthy}}
volumes: {dbdata: {}, cachedata: {}}
