//! Tests the metrics text for Prometheus.

use acp_api::parts::{AGE_MAX_MS, Lines, SCORE};
use serde_json::{Value, json};

#[test]
fn object_and_link_stats_become_metrics_and_stale_values_are_omitted() {
    let slot = |facet: &str, age_ms: u64, data: Value| json!({"reporter": "network@n1", "facet": facet, "incarnation": 1, "sequence": 1, "age_ms": age_ms, "data": data});
    let object = json!({
        "kind": "system", "name": "web", "uid": "00000000-0000-0000-0000-000000000001", "version": 1,
        "slots": [
            slot("status", 1, json!({"state": "running"})),
            slot("stats", 1, json!({"cpu_percent": 2.5, "gas price": 1, "links": [{"link": "t1", "rx_bytes": 7}, {"speed_mbit": 1}]})),
            slot("stats", AGE_MAX_MS, json!({"old": 1})),
        ],
    });
    let mut lines = Lines::default();
    lines.take(&serde_json::from_value(object).expect("an object"));
    lines.put("acp_score", SCORE, "", "98");
    let text = lines.text();
    let values: Vec<&str> = text.lines().filter(|line| !line.starts_with('#')).collect();
    let expected = [
        "acp_score 98",
        "acp_system_cpu_percent{name=\"web\",node=\"n1\"} 2.5",
        "acp_system_gas_price{name=\"web\",node=\"n1\"} 1",
        "acp_system_link_speed_mbit{name=\"web\",node=\"n1\",link=\"\"} 1",
        "acp_system_link_tx_bytes_total{name=\"web\",node=\"n1\",link=\"t1\"} 7",
        "acp_system_state{name=\"web\",node=\"n1\",state=\"running\"} 1",
    ];
    assert_eq!(values, expected);
    assert!(text.contains("# TYPE acp_system_link_tx_bytes_total counter\nacp_system_link_tx"), "{text}");
    assert!(text.starts_with("# HELP acp_score Health score of the cluster, from 0 to 100.\n# TYPE acp_score gauge\n"));
}
