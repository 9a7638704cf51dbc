//! Shows an object that is on several nodes, with a row for each node.

use acp_base::Failure;
use acp_wire_model::{Kind, pool::provisioned_percent};
use serde_json::{Value, json};

use crate::{output::Column, session::Session};

const POOL: &[(&str, &str)] = &[
    ("CAPACITY", "/stats/capacity_bytes"),
    ("FREE", "/stats/free_bytes"),
    ("USED", "/stats/used_percent"),
    ("PROMISED", "/stats/promised_bytes"),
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

/// Returns the row with the sums of a pool.
fn total(rows: &[Value]) -> Value {
    let sum = |key: &str| rows.iter().filter_map(|row| row["stats"][key].as_u64()).fold(0, u64::saturating_add);
    let (capacity, free) = (sum("capacity_bytes"), sum("free_bytes"));
    let used = capacity.saturating_sub(free).saturating_mul(100).checked_div(capacity);
    let stats = json!({
        "capacity_bytes": capacity, "free_bytes": free, "used_percent": used,
        "promised_bytes": sum("promised_bytes"), "volumes": sum("volumes"),
        "provisioned_percent": provisioned_percent(sum("promised_bytes"), capacity),
    });
    json!({ "node": "total", "status": {}, "stats": stats, "age_ms": 0 })
}
