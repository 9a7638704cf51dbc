//! Tests how the body of a request is parsed.

use acp_api::parts::read_body;
use serde_json::{Value, json};

#[test]
fn body_is_one_json_object_with_an_optional_byte_order_mark() {
    let read = |text: &str| read_body::<Value>(text.as_bytes()).map_err(|failure| failure.message);
    assert_eq!(read("\u{feff}{\"cpus\": 2.0}"), Ok(json!({ "cpus": 2 })));
    assert_eq!(read(""), Ok(json!({})));
    assert_eq!(read("[1]"), Err("the body must be a JSON object".to_owned()));
    assert_eq!(
        read(r#"{"disks": {"a": {"size_bytes": "64MiB"}}}"#),
        Ok(json!({"disks": {"a": {"size_bytes": 64 << 20}}}))
    );
    let unit = read(r#"{"spec": {"memory_bytes": "1GB"}}"#).expect_err("it could be one of two");
    assert!(unit.starts_with("the body: spec.memory_bytes: \"GB\" is not a unit of size"), "{unit}");
    let twice = read(r#"{"spec":{"cpus":1,"cpus":2}}"#).expect_err("one of them would be lost");
    assert!(twice.contains("spec") && twice.contains("\"cpus\" appears twice"), "{twice}");
}
