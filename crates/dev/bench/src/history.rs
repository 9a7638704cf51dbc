//! Measures charts, scrapes and the monitor's memory with 1,300 systems.

use std::{
    fs,
    os::unix::fs::{MetadataExt as _, chown},
    path::Path,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use acp_base::Uid;
use acp_dev_testkit::process;
use acp_io_rpc::Client;
use acp_io_time_series::{Sample, Store};
use acp_wire_api::{
    cluster::{Create, CreateRequest, Report as SlotReport},
    monitor::{GetSeries, SeriesRequest},
};
use acp_wire_model::{Kind, object::Facet};
use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::{
    API, Setup, block_on,
    figure::{Figure, Report, megabytes, millis, percentile},
    http::{HttpRequest, ServerAddress},
    node,
    watch::Publisher,
};

/// Number of systems. Each has eight values, measured every 10 s.
const SYSTEMS: u32 = 1_300;
const FIELDS: [&str; 8] = ["cpu_percent", "memory_bytes", "a", "b", "c", "d", "e", "f"];
const PERIOD: Duration = Duration::from_secs(10);
/// Number of measurements before the benchmark starts.
const PERIODS: u32 = 6;
/// Slots per publication.
const BATCH: usize = 1_000;
const CHARTS: usize = 200;
const SCRAPES: usize = 30;
const AT_ONCE: usize = 3;
/// Promised limits, in milliseconds and MB.
const CHART_LIMIT: f64 = 20.0;
const SCRAPE_LIMIT: f64 = 50.0;
const MEMORY_LIMIT: f64 = 10.0;
/// The stored history covers one day, with the interval that a day's chart uses.
const DAY_S: u64 = 24 * 3_600;
const STEP_S: usize = 60;

/// Runs the benchmark.
pub fn run(setup: &Setup) -> Result<Report> {
    let node = node(&setup.bin)?;
    let client = || Client::new(node.layout().run());
    let systems = block_on(declare(&client()))?;
    node.run(&["--yes", "service", "stop", "monitor"])?;
    fill(&node.layout().state().join("monitor/series.sqlite"), &systems)?;
    node.run(&["service", "start", "monitor"])?;
    let secret = node.run(&["key", "create", "scraper", "--scope", "read"])?;
    let scrape =
        HttpRequest::get(ServerAddress::Tcp(API), "/metrics", &format!("Authorization: Bearer {}\r\n", secret.trim()));
    let looked = node.layout().namespace().run(|| block_on(look(&client(), &systems, &scrape)));
    let [mut charts, mut scrapes] = looked?;
    let memory = process::pss_bytes(node.unit_process("monitor")?.pid)?;
    let figures = vec![
        Figure::at_most("a day's chart of one of 1,300, p95", percentile(&mut charts, 0.95), CHART_LIMIT, "ms"),
        Figure::measured("the same, p50", percentile(&mut charts, 0.5), "ms"),
        Figure::at_most("three scrapes at once, p95", percentile(&mut scrapes, 0.95), SCRAPE_LIMIT, "ms"),
        Figure::measured("the same, p50", percentile(&mut scrapes, 0.5), "ms"),
        Figure::at_most("the monitor, PSS", megabytes(memory), MEMORY_LIMIT, "MB"),
    ];
    Ok(Report { bench: "history", figures })
}

fn name(number: u32) -> String {
    format!("system-{number}")
}

async fn declare(client: &Client) -> Result<Vec<Uid>> {
    let mut systems = Vec::new();
    for number in 0..SYSTEMS {
        let spec = json!({ "node": "n1" });
        let request = CreateRequest::new(Kind::System, name(number).parse()?, None, spec);
        systems.push(client.service("cluster").call::<Create>(request).await?.uid);
    }
    Ok(systems)
}

/// Replaces the monitor's history with a day of measurements.
fn fill(file: &Path, systems: &[Uid]) -> Result<()> {
    let owner = fs::metadata(file)?;
    fs::remove_file(file)?;
    let mut store = Store::open(file)?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs();
    for time in (now - DAY_S..now).step_by(STEP_S) {
        let value = f64::from(u32::try_from(time % 97)?);
        let values = FIELDS.map(|field| (field.to_owned(), value)).to_vec();
        let sample = |uid: &Uid| Sample { object: uid.to_string(), values: values.clone() };
        store.write(time, &systems.iter().map(sample).collect::<Vec<_>>())?;
    }
    drop(store);
    Ok(chown(file, Some(owner.uid()), Some(owner.gid()))?)
}

/// Measures charts and scrapes, in milliseconds, while new measurements arrive.
async fn look(client: &Client, systems: &[Uid], scrape: &HttpRequest) -> Result<[Vec<f64>; 2]> {
    let mut publisher = Publisher::new(client.clone())?;
    for period in 0..PERIODS {
        measure(&mut publisher, systems, period).await?;
        tokio::time::sleep(PERIOD).await;
    }
    measure(&mut publisher, systems, PERIODS).await?;
    let (mut charts, mut scrapes) = (Vec::new(), Vec::new());
    for number in (0..SYSTEMS).cycle().step_by(7).take(CHARTS) {
        let from_ms = u64::try_from(SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis())? - DAY_S * 1_000;
        let fields = vec![FIELDS[0].to_owned()];
        let (kind, name) = (Kind::System, name(number));
        let request = SeriesRequest { kind, name, on: None, fields, from_ms, to_ms: None, points: None };
        let started = Instant::now();
        let series = client.service("monitor").call::<GetSeries>(request).await?;
        charts.push(millis(started.elapsed()));
        ensure!(series.fields[0].average.iter().flatten().count() > 400, "the chart has gaps");
    }
    for _ in 0..SCRAPES {
        let each = (0..AT_ONCE).map(async |_| {
            let mut asking = scrape.connect().await?;
            let started = Instant::now();
            asking.ask().await?;
            anyhow::Ok(millis(started.elapsed()))
        });
        scrapes.extend(futures_util::future::try_join_all(each).await?);
    }
    let text = scrape.ask().await?;
    let lines = text.lines().filter(|line| line.starts_with("acp_system_memory_used_bytes")).count();
    ensure!(lines == systems.len(), "the scrape contains {lines} systems");
    Ok([charts, scrapes])
}

/// Publishes new measurements of every system.
async fn measure(publisher: &mut Publisher, systems: &[Uid], period: u32) -> Result<()> {
    let data: Value = FIELDS.iter().map(|field| ((*field).to_owned(), json!(period))).collect();
    for batch in systems.chunks(BATCH) {
        let report = |uid: &Uid| SlotReport {
            kind: Kind::System,
            uid: *uid,
            name: None,
            facet: Facet::Stats,
            data: Some(data.clone()),
        };
        publisher.publish(batch.iter().map(report).collect()).await?;
    }
    Ok(())
}
