//! Tests of reading a kit.

use acp_base::Uid;
use acp_wire_api::backup::Kit;
use serde_json::{Value, json};

fn kit() -> Value {
    let cluster = Uid::from_u128(7);
    json!({"format": 3, "cluster": cluster, "repository": "nas", "location": "/srv", "key": "k", "site_key": "s"})
}

fn refusal(changes: Value) -> String {
    let mut changed = kit();
    changed
        .as_object_mut()
        .expect("valid")
        .extend(serde_json::from_value::<serde_json::Map<_, _>>(changes).expect("valid"));
    serde_json::from_value::<Kit>(changed).expect_err("refused").to_string()
}

#[test]
fn a_kit_is_written_as_it_was_read() {
    assert_eq!(serde_json::to_value(Kit::read(&kit()).expect("valid")).expect("valid"), kit());
}

#[test]
fn no_field_is_ignored_and_no_value_is_quoted() {
    assert!(refusal(json!({"logn": "hunter2"})).starts_with("the kit has the unknown field \"logn\""));
    let invalid = refusal(json!({"immutable_s": "hunter2"}));
    assert!(invalid.starts_with("the kit is not whole") && !invalid.contains("hunter2"), "{invalid}");
}

#[test]
fn a_newer_kit_is_refused_for_its_format_whatever_fields_it_has() {
    assert!(refusal(json!({"format": 99, "new": true, "key": null})).starts_with("the kit has format 99, and"));
}
