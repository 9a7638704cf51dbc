//! Test of PostgreSQL from a compose file.

use std::fs;

use acp_dev_fixtures::recipe;
use anyhow::Result;

use super::parity::Bench;
use crate::fixtures::world::World;

cases! {
    slow {
        postgres_finishes_a_slow_first_import: slow_import;
    }
}

/// The check fails during the import, because the temporary server listens only on its socket.
const STACK: &str = r#"
name: shop
services:
  db:
    image: postgres
    restart: unless-stopped
    environment: {POSTGRES_PASSWORD: hunter2}
    healthcheck: {test: pg_isready -h 127.0.0.1, interval: 2s, retries: 3}
    volumes: ["data:/var/lib/postgresql/data", "./init:/docker-entrypoint-initdb.d:ro"]
  migrate:
    image: postgres
    environment: {PGPASSWORD: hunter2, PAGER: cat}
    command: psql -h db -U postgres -c 'create table totals as select count(*) from orders'
    depends_on: {db: {condition: service_healthy}}
volumes: {data: {}}
"#;

/// The import takes many times as long as the check allows.
const SCRIPTS: [(&str, &str); 3] = [
    ("1.sql", "create table customers as select generate_series(1, 1000) id;"),
    ("2.sql", include_str!("slow_import.sql")),
    ("3.sql", "create table orders as select generate_series(1, 50000) id;"),
];

fn slow_import(world: &World) -> Result<()> {
    let bench = Bench::new(world)?;
    let query = |sql: &str, rows| bench.inside("shop-db", &format!("psql -U postgres -Atc '{sql}'"), rows);
    bench.run(
        &format!("image import postgres '{}'", recipe::build("oci-images")?.join("postgres.tar").display()),
        0,
        "",
    )?;
    fs::create_dir(bench.dir.join("init"))?;
    SCRIPTS.iter().try_for_each(|(name, sql)| fs::write(bench.dir.join("init").join(name), sql))?;
    fs::write(bench.dir.join("compose.yaml"), STACK)?;

    // As under Docker, the command gives up, and the database goes on.
    bench.run("stack up -f DIR --copy", 4, "health check fails")?;
    let is_up = || bench.inside("shop-db", "pg_isready -q -h 127.0.0.1", "").map_err(|error| format!("{error:#}"));
    acp_dev_testkit::wait_for("the import to end", crate::fixtures::world::BOOT_LIMIT, is_up)?;
    query("select (select count(*) from customers), (select count(*) from orders)", "1000|50000\n")?;
    bench.wait("shop-db", "\"healthy\":true")?;
    bench.run("stack up -f DIR --copy", 0, "migrate  completed")?;
    query("table totals", "50000\n")?;
    bench.run("system restart shop-db", 0, "")?;
    bench.wait("shop-db", "\"healthy\":true")?;
    bench.run("system log shop-db", 0, "Skipping initialization")?;
    query("table totals", "50000\n")?;

    // With a start period, one command waits for the whole import.
    let patient = STACK.replace("name: shop", "name: patient").replace("retries: 3", "retries: 3, start_period: 5m");
    fs::write(bench.dir.join("compose.yaml"), patient)?;
    bench.run("stack up -f DIR --copy", 0, "migrate  completed")?;
    bench.inside("patient-db", "psql -U postgres -Atc 'table totals'", "50000\n")
}
