//! Specs of format 1, each kind with every field set.

use acp_core_formats::one::{is_format_1, object, terraform};
use serde_json::{Value, json};

/// Pairs of a spec of format 1 and its expected form. Without `new`, the spec stays as it is.
const CASES: &str = include_str!("objects.json");

fn converted(kind: &str, spec: Value) -> Value {
    object(kind, "x", spec).expect("it is valid in format 1").spec
}

fn refusal(kind: &str, spec: Value) -> String {
    object(kind, "x", spec).expect_err("it is invalid").to_string()
}

#[test]
fn every_kind_is_converted_with_all_its_fields() {
    let cases: Vec<Value> = serde_json::from_str(CASES).expect("JSON");
    for case in &cases {
        let kind = case["kind"].as_str().expect("a kind");
        let new = object(kind, "x", case["old"].clone()).expect(kind);
        assert_eq!(new.kind.name(), kind);
        assert_eq!(&new.spec, case.get("new").unwrap_or(&case["old"]), "{kind}");
        assert_eq!(json!(new.runtime), case.get("runtime").cloned().unwrap_or(json!({})), "{kind}");
        assert!(!is_format_1(kind, &new.spec), "{kind}");
    }
    let kinds: std::collections::BTreeSet<_> = cases.iter().map(|case| case["kind"].as_str()).collect();
    assert_eq!(kinds.len(), 27, "format 1 has 27 declared kinds");
}

#[test]
fn only_the_share_of_a_compose_project_is_marked() {
    let tags = |tags| converted("share", json!({"notes": {"tags": tags}}))["notes"]["tags"].clone();
    assert_eq!(tags(json!({"stack": "shop"})), json!({"stack": "shop", "files-at-top": ""}));
    assert_eq!(tags(json!({"team": "a"})), json!({"team": "a"}));
}

#[test]
fn unknown_kinds_fields_and_values_are_refused_by_name() {
    let prefix = "system x cannot be converted from format 1: that format has no field";
    assert_eq!(refusal("system", json!({"node": "n1", "colour": 1})), format!("{prefix} \"colour\""));
    assert_eq!(refusal("system", json!({"node": "n1", "vm": {"tpm": true}})), format!("{prefix} \"vm\""));
    assert_eq!(refusal("system", json!({"node": "n1", "disks": {"a": {"spin": 1}}})), format!("{prefix} \"spin\""));
    assert_eq!(refusal("system", json!({"node": "n1", "notes": {"owner": "me"}})), format!("{prefix} \"owner\""));
    assert!(refusal("system", json!({"node": "n1", "firmware": "efi"})).contains("vm.firmware: unknown variant `efi`"));
    for kind in ["project", "volume", "toaster"] {
        assert!(refusal(kind, json!({})).ends_with("that format has no such kind"));
    }
}

#[test]
fn a_value_of_the_wrong_type_never_panics() {
    let cases: Vec<Value> = serde_json::from_str(CASES).expect("JSON");
    for case in &cases {
        let kind = case["kind"].as_str().expect("a kind");
        for field in case["old"].as_object().expect("a spec").keys() {
            let mut spec = case["old"].clone();
            spec[field] = json!([[-1.5]]);
            let is_ignored = spec["type"] == "container" && ["cd", "cloud"].contains(&field.as_str());
            assert_eq!(object(kind, "x", spec).is_ok(), is_ignored, "{kind} {field}");
        }
    }
}

#[test]
fn pools_on_a_san_or_rbd_are_refused_with_the_step() {
    for driver in ["lvm", "rbd"] {
        assert!(refusal("pool", json!({"driver": driver, "source": "vg"})).contains("move its disks to another pool"));
    }
}

#[test]
fn changed_defaults_keep_their_old_values() {
    let container = |mut spec: Value| {
        (spec["node"], spec["type"]) = (json!("n1"), json!("container"));
        let container = converted("system", spec)["container"].take();
        json!([container["health_check"], container["restart_unhealthy"]])
    };
    assert_eq!(container(json!({})), json!([{"probe": "none"}, null]));
    assert_eq!(container(json!({"check": "none"})), json!([{"probe": "'none'", "timeout_s": 5}, true]));
    assert_eq!(
        container(json!({"check": "tcp:1", "restart": "never"})),
        json!([{"probe": "tcp:1", "timeout_s": 5}, null])
    );
    assert_eq!(converted("system", json!({"node": "n1", "cpus": 4}))["vm"], json!({"nic_queues": 1}));
    assert_eq!(converted("system", json!({"node": "n1"})).get("vm"), None);
    for network in [json!({"uplink": "eth1"}), json!({"address": "10.0.0.1/24", "nat": false})] {
        assert_eq!(converted("network", network).get("reachable"), None);
    }
    assert_eq!(converted("schedule", json!({"systems": "*"})).get("test_every_s"), None);
}

#[test]
fn conditions_select_the_same_objects() {
    for (kind, old, new) in [
        ("system", "web-*,db state=running memory>=1GiB tpm=yes", "web-*,db state=running memory>=1GiB tpm=yes"),
        (
            "system",
            "backup=daily project!=a tag=prod tag.only=x",
            "tag.backup=daily tag.project!=a tag=prod tag.only=x",
        ),
        (
            "system",
            "apart=a power=on trouble!=",
            "spec.placement.anti_affinity=a runtime.power.intent=on status.problem!=",
        ),
        (
            "system",
            "spec.env.A=1 boot_from_cd=yes stop>=5",
            "spec.container.env.A=1 spec.vm.boot=cd spec.stop_timeout_s>=5",
        ),
        ("pool", "promised>=1TiB used>=80", "stats.provisioned_bytes>=1TiB used>=80"),
        ("pipeline", "start=by_hand takes=alarm", "start=manual spec.inputs=alarm"),
        ("volume", "made<=5 pool=a", "status.created_ms<=5 pool=a"),
    ] {
        assert_eq!(converted("rule", json!({"of": kind, "when": old}))["condition"], new);
    }
    let own = json!({"takes": ["miner"], "only": "of=3", "to": "dashboard"});
    assert_eq!(converted("pipeline", own)["filter"], "of=3");
}

#[test]
fn the_state_of_terraform_gets_no_defaults() {
    let old = json!({"type": "container", "check": "tcp:1", "hold": true, "os": null, "disks": {"own": {"leftover_in": null}}});
    let new = json!({"type": "container", "container": {"health_check": {"probe": "tcp:1"}}, "disks": {"own": {}}});
    assert_eq!(terraform::spec("system", "x", old), Ok(new));
    assert_eq!(
        terraform::spec("firewall", "x", json!({"rules": {"a": {"port": 22}}})),
        Ok(json!({"rules": {"a": {"port": "22"}}}))
    );
}

#[test]
fn format_1_is_told_by_its_own_names() {
    assert!(is_format_1("system", &json!({"node": "n1", "firmware": "uefi"})));
    assert!(is_format_1("system", &json!({"node": "n1", "disks": {"a": {"leftover_in": "p"}}})));
    assert!(is_format_1("pipeline", &json!({"start": "with_node"})));
    assert!(!is_format_1("system", &json!({"node": "n1", "cpus": 2})));
}
