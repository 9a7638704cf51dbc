//! Tests the metrics text for Prometheus. The journey `monitoring` tests it with Prometheus itself.

use acp_api::parts::{AGE_MAX_MS, Lines, METRICS, copies, system_state, system_usage};
use acp_base::{Uid, WallTime};
use acp_core_health::Measurements;
use acp_wire_model::Object;
use serde_json::{Value, json};

const WEB: &str = r#"{cluster="lab",node="n1",project="default",system="web""#;

fn slot(facet: &str, age_ms: u64, data: &Value) -> Value {
    json!({"reporter": "hypervisor@n1", "facet": facet, "incarnation": 1, "sequence": 1, "age_ms": age_ms, "data": data})
}

fn object(kind: &str, number: u128, name: &str, spec: &Value, slots: &[Value]) -> Object {
    let uid = Uid::from_u128(number);
    serde_json::from_value(json!({"kind": kind, "name": name, "uid": uid, "version": 1, "spec": spec, "slots": slots}))
        .expect("an object")
}

fn web(slots: &[Value]) -> Object {
    object("system", 1, "web", &json!({"node": "n1", "memory_bytes": 64, "disks": {"root": {"volume": "a"}}}), slots)
}

fn text(add: impl FnOnce(&mut Lines)) -> String {
    let mut lines = Lines::new("lab");
    add(&mut lines);
    lines.text()
}

fn rows(text: &str) -> Vec<String> {
    text.lines().filter(|line| !line.starts_with('#')).map(|line| line.replace(WEB, "{web")).collect()
}

#[test]
fn usage_is_exported_by_the_node_of_the_system_while_it_is_current() {
    let usage =
        json!({"cpu_ms": 2500, "memory_bytes": 9, "disk_read_bytes": 3, "disk_written_bytes": 4, "cpu_percent": 1});
    let links = json!({"links": [{"nic": "lan", "rx_bytes": 7, "tx_bytes": 8}]});
    let system = |age_ms| web(&[slot("stats", age_ms, &usage), slot("stats", 1, &links)]);
    let current = text(|lines| system_usage(lines, &system(1), "n1"));
    let expected = [
        "acp_system_cpu_seconds_total{web} 2.5",
        "acp_system_memory_used_bytes{web} 9",
        "acp_system_memory_size_bytes{web} 64",
        "acp_system_disk_read_bytes_total{web} 3",
        "acp_system_disk_written_bytes_total{web} 4",
        "acp_system_network_receive_bytes_total{web,nic=\"lan\"} 8",
        "acp_system_network_transmit_bytes_total{web,nic=\"lan\"} 7",
    ];
    assert_eq!(rows(&current), expected);
    assert!(current.contains("# TYPE acp_system_cpu_seconds_total counter\nacp_system_cpu"), "{current}");
    assert!(current.contains("# TYPE acp_system_memory_used_bytes gauge\nacp_system_memory"), "{current}");
    assert_eq!(text(|lines| system_usage(lines, &system(AGE_MAX_MS), "n1")), "");
    assert_eq!(text(|lines| system_usage(lines, &system(1), "n2")), "");
}

#[test]
fn a_system_of_a_silent_node_should_still_run() {
    let state = |age_ms, status: Value| {
        let all = rows(&text(|lines| system_state(lines, &web(&[slot("status", age_ms, &status)]))));
        all.join(" ").replace("acp_system_", "").replace("{web}", "")
    };
    let running = json!({"state": "running", "intent": "on", "healthy": true});
    assert_eq!(state(1, running.clone()), "running 1 should_run 1 healthy 1");
    assert_eq!(state(AGE_MAX_MS, running), "running 0 should_run 1");
    assert_eq!(state(1, json!({"state": "paused", "intent": "on", "reason": ""})), "running 0 should_run 0");
    assert_eq!(state(1, json!({"state": "paused", "intent": "on", "reason": "no space"})), "running 0 should_run 1");
}

#[test]
fn a_copy_has_an_interval_only_while_a_new_one_is_expected() {
    let exported = |spec: Value, status: Value, taken_ms: Option<u64>, now_ms| {
        let (mut known, system) = (Measurements::default(), web(&[slot("status", 1, &status)]));
        let backup = json!({"repository": "nas", "system_uid": system.uid, "taken_ms": taken_ms});
        known.take(&system);
        known.take(&object("schedule", 2, "often", &spec, &[]));
        known.take(&object("backup", 3, "nas/web", &Value::Null, &[slot("status", 1, &backup)]));
        known.take_backed_up(Uid::from_u128(2), [system.uid]);
        let all = rows(&text(|lines| copies(lines, &known, &[system], WallTime(now_ms))));
        all.iter().filter_map(|row| row.rsplit(' ').next()).collect::<Vec<_>>().join(" ")
    };
    let (running, stopped) = (json!({"state": "running"}), json!({"state": "stopped", "unchanged_since_ms": 2_000}));
    let backups = json!({"systems": "*", "backup": "nas", "every_s": 60});
    for spec in [&backups, &json!({"systems": "*", "replicate": ["n2"], "every_s": 60})] {
        assert_eq!(exported(spec.clone(), running.clone(), None, 119_000), "0");
        assert_eq!(exported(spec.clone(), running.clone(), None, 120_000), "0 60");
    }
    assert_eq!(exported(backups.clone(), running, Some(3_000), 5_000), "3 60");
    assert_eq!(exported(backups.clone(), stopped.clone(), Some(1_000), 900_000), "1 60");
    assert_eq!(exported(backups, stopped, Some(3_000), 900_000), "3");
}

#[test]
fn the_manual_lists_every_metric() {
    let manual = include_str!("../../../../../docs/reference/metrics.md");
    for metric in METRICS {
        let is_listed = |line: &str| line.starts_with(&format!("| `{}` |", metric.name)) && line.contains(metric.help);
        assert!(manual.lines().any(is_listed), "{metric:?}");
    }
    assert_eq!(manual.matches("\n| `acp_").count(), METRICS.len());
}

/// `promtool` accepts a misspelt name.
#[test]
fn alerts_and_dashboard_use_only_exported_metrics() {
    let alerts = include_str!("../../../../acpctl/src/commands/metrics/alerts.yml");
    let dashboard = include_str!("../../../../acpctl/src/commands/metrics/dashboard.json");
    let words = [alerts, dashboard].into_iter().flat_map(|text| text.split(|c: char| c != '_' && !c.is_alphanumeric()));
    // `acp_` alone begins a pattern.
    for name in words.filter(|word| word.starts_with("acp_") && *word != "acp_") {
        assert!(METRICS.iter().any(|metric| metric.name == name), "{name}");
    }
}
