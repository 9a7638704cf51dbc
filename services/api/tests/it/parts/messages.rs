//! Tests how messages for pipelines are parsed.

use acp_api::parts::read_messages as read;
use serde_json::{Value, json};

#[test]
fn single_messages_and_lists_are_parsed_from_json_and_messagepack() {
    let message = json!({"type": "m", "source": "s", "sequence": 1, "time": 5, "body": {"a": [1, 2.5, null]}});
    let packed = |value: &Value| rmp_serde::to_vec(value).expect("packed");
    for value in [message.clone(), json!([message, message])] {
        let from_json = read(value.to_string().as_bytes()).expect("JSON");
        assert_eq!(from_json, read(&packed(&value)).expect("MessagePack"));
        assert_eq!(from_json[0].body, message["body"]);
    }
    for (bad, fragment) in [
        (&b"7"[..], "the body must be a message"),
        (b"{\"type\": \"m\", \"bod\": 1}", "unknown field `bod`"),
        (b"[{\"type\": \"m\"}, {}]", "[1]: missing field `type`"),
        (b"\x81\xa1", "not valid MessagePack"),
        (b"{\"type\": \"m\"} x", "data after the messages"),
    ] {
        let refused = read(bad).expect_err(fragment).message;
        assert!(refused.contains(fragment), "{refused}");
    }
}
