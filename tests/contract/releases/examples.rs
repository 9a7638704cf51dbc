//! Objects of format 2 with the fields that its site lacks. They are written by hand, from the schema of that release.

use serde_json::{Value, json};

const UID: &str = "01020304-0506-4708-890a-0b0c0d0e0f10";

pub(crate) fn of_format_2() -> Vec<Value> {
    let notes = json!({ "description": "an example", "tags": { "prod": "" } });
    let work = json!({
        "version": "1.0", "sha256": "00", "rollback": true, "host": true, "reboot": "always", "move_all": true, "stop": true,
    });
    let maintenance = json!({
        "by": "root", "action": "reboot", "step": "down", "since_ms": 1, "move_all": true, "stop": true, "force": true,
        "stays_drained": true, "boot": "first", "stopped": [UID], "moved": [{ "system": UID, "to": "n2" }],
        "turn": { "number": 7, "work": work },
    });
    let upgrade = json!({
        "by": "root", "automatic": true, "started_ms": 1, "state": "paused", "reason": "n1 has failed", "work": work,
        "earlier_version": "0.9", "watch_s": 1, "notes": notes,
        "nodes": { "n1": { "order": 0, "state": "failed", "old_errors": ["reason pool bulk"] } },
    });
    let proposal = json!({
        "key": "bot", "changes": "[]", "summary": "nothing", "until_ms": 1, "approved_by": "anna", "notes": notes,
    });
    let deleted = json!({ "name": "old", "at_ms": 1, "by": "root", "until_ms": 2, "is_purging": true });
    let mirror = json!({
        "pool": "mirror-1", "uid": UID, "local_pool": "default", "number": 1, "owner": UID, "partner": UID, "phase": "both",
        "since_ms": 1, "version": 2, "is_forced": true, "is_handed_over": true,
    });
    let volume = json!({ "uid": UID, "volume": { "name": "scrap" }, "deleted": deleted });
    let objects = [
        (
            "node",
            json!({ "maintenance": maintenance }),
            json!({ "maintenance_failure": "no boot", "is_witness": true }),
        ),
        ("upgrade", upgrade, json!({})),
        ("proposal", proposal, json!({})),
        ("stack", json!({ "config": "{}", "source": "{}" }), json!({})),
        ("pool", json!({}), json!({ "purged_early_ms": 1, "volumes": [volume] })),
        (
            "system",
            json!({ "node": "n1", "copies": 2, "partner": "n2", "container": { "builder": true } }),
            json!({ "deleted": deleted, "mirror": mirror }),
        ),
    ];
    let example = |(kind, spec, runtime)| json!({ "kind": kind, "name": "example", "spec": spec, "runtime": runtime });
    objects.map(example).into()
}
