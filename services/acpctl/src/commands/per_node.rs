//! Shows an object that is on several nodes, with a row for each node.

use std::{collections::BTreeSet, time::Duration};

use acp_base::Failure;
use acp_wire_api::monitor::{GetSeries, SeriesRequest};
use acp_wire_model::{
    Kind, Object,
    object::Facet,
    pool::{PoolStats, describe_forecast, provisioned_percent},
};
use serde_json::{Value, json};

use crate::{
    output::{Column, now_ms},
    session::Session,
};

/// Time limit for all forecasts. A pool must also be shown while no monitor answers.
const FORECASTS_LIMIT: Duration = Duration::from_secs(1);

const POOL: &[(&str, &str)] = &[
    ("CAPACITY", "/stats/capacity_bytes"),
    ("FREE", "/stats/free_bytes"),
    ("USED", "/stats/used_percent"),
    ("PROMISED", "/stats/provisioned_bytes"),
    ("PROVISIONED", "/stats/provisioned_percent"),
    ("VOLUMES", "/stats/volumes"),
];

const NETWORK: &[(&str, &str)] = &[("LINK", "/status/link"), ("UPLINK", "/status/uplink"), ("TAPS", "/status/taps")];

/// Prints an object as returned by `view`. For people, a table replaces the figures of a single node, unless `--node` selects one.
pub(super) fn print(session: &mut Session, kind: Kind, object: &Value) -> Result<(), Failure> {
    let mut rows = object["nodes"].as_array().cloned().unwrap_or_default();
    if rows.len() < 2 || !session.out.is_for_people() {
        return session.out.object(object);
    }
    let selected = session.acp().node().and_then(|node| rows.iter().find(|row| row["node"] == node.as_str()));
    let mut head = object.clone();
    for key in ["status", "stats", "age_ms"] {
        head[key] = selected.map_or(Value::Null, |row| row[key].clone());
    }
    head["reporter"] = Value::Null;
    session.out.object(&head)?;
    // All nodes of a shared pool measure the same storage.
    if kind == Kind::Pool && object["spec"]["shared"] != true {
        rows.push(total(&rows));
    }
    let own = if kind == Kind::Pool { POOL } else { NETWORK };
    let first = [("NODE", "/node"), ("STATE", "/status/state")];
    let last = [("HEARD", "/age_ms"), ("REASON", "/status/reason")];
    let columns: Vec<Column> =
        [&first, own, &last].concat().into_iter().map(|(name, path)| Column::of(name, path)).collect();
    let table = session.out.table(&rows, &columns);
    session.out.writer().text(&format!("\n{table}"))
}

/// Names the pools of a system whose disks are larger in total than the pool. Failures are ignored, because the system
/// was already changed.
pub(super) async fn note_overcommit(session: &Session, system: &Value) {
    let disks = system["disks"].as_object().into_iter().flatten().filter(|_disk| session.out.is_for_people());
    let reporter = format!("storage@{}", system["node"].as_str().unwrap_or_default());
    for name in disks.filter_map(|(_name, disk)| disk["pool"].as_str()).collect::<BTreeSet<_>>() {
        let Ok(pool) = session.get(Kind::Pool, name).await else { continue };
        let slot = pool.slots.iter().find(|slot| slot.facet == Facet::Stats && slot.reporter == reporter);
        let stats = slot.and_then(|slot| serde_json::from_value::<PoolStats>(slot.data.clone()).ok());
        if let Some(percent) = stats.map(|stats| stats.provisioned_percent).filter(|percent| *percent > 100) {
            crate::error::say(&format!(
                "pool {name} has provisioned {percent}% of its space; guests pause if it fills up"
            ));
        }
    }
}

/// Prints when a pool will be full, for each node on which its usage grows.
pub(super) async fn print_forecasts(session: &mut Session, pool: &Object) -> Result<(), Failure> {
    let stats = pool.slots.iter().filter(|slot| slot.facet == Facet::Stats);
    let nodes = stats.filter_map(|slot| Some(slot.reporter.split_once('@')?.1));
    let (until, from_ms) = (tokio::time::Instant::now() + FORECASTS_LIMIT, now_ms().saturating_sub(3_600_000));
    for node in nodes.take(if pool.spec["shared"] == true { 1 } else { usize::MAX }) {
        let (kind, name, on) = (pool.kind, pool.name.clone(), node.parse().ok());
        let request = SeriesRequest { kind, name, on, fields: Vec::new(), from_ms, to_ms: None, points: Some(1) };
        let Ok(series) = tokio::time::timeout_at(until, session.call::<GetSeries>("monitor", request)).await else {
            break;
        };
        if let Some(days) = series.ok().and_then(|series| series.full_in_days) {
            session.out.writer().text(&format!("{} on {node}: {}\n", pool.name, describe_forecast(days)))?;
        }
    }
    Ok(())
}

/// Returns the row with the sums of a pool.
fn total(rows: &[Value]) -> Value {
    let sum = |key: &str| rows.iter().filter_map(|row| row["stats"][key].as_u64()).fold(0, u64::saturating_add);
    let (capacity, free) = (sum("capacity_bytes"), sum("free_bytes"));
    let used = capacity.saturating_sub(free).saturating_mul(100).checked_div(capacity);
    let stats = json!({
        "capacity_bytes": capacity, "free_bytes": free, "used_percent": used,
        "provisioned_bytes": sum("provisioned_bytes"), "volumes": sum("volumes"),
        "provisioned_percent": provisioned_percent(sum("provisioned_bytes"), capacity),
    });
    json!({ "node": "total", "status": {}, "stats": stats, "age_ms": 0 })
}
