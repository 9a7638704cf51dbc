services:
  db:
    image: ${REGISTRY}/postgres:15
    restart: unless-stopped
    environment: {POSTGRES_PASSWORD: hunter2}
    healthcheck: {test: pg_isready -h 127.0.0.1, interval: 2s, start_period: 10m}
    volumes: ["data:/var/lib/postgresql/data"]
  cache:
    image: ${REGISTRY}/redis:7
    restart: unless-stopped
  migrate:
    image: ${REGISTRY}/postgres:15
    environment: &database {PGHOST: db, PGUSER: postgres, PGPASSWORD: hunter2}
    command: psql -c 'create table if not exists orders (id serial primary key, item text not null)'
    depends_on: {db: {condition: service_healthy}}
  app:
    build: {context: app, args: {REGISTRY: "${REGISTRY}"}}
    restart: unless-stopped
    environment: *database
    volumes: ["uploads:/uploads"]
    depends_on: {migrate: {condition: service_completed_successfully}, cache: {condition: service_started}}
  web:
    image: ${REGISTRY}/nginx:1
    restart: unless-stopped
    ports: ["8080:80"]
    volumes: ["./site.conf:/etc/nginx/sites-available/default:ro", "./html:/srv/html:ro", "uploads:/srv/uploads:ro"]
    depends_on: [app]
volumes: {data: {}, uploads: {}}
