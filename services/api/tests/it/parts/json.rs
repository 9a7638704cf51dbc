//! Tests the strict JSON parser.

use acp_api::parts::Strict;

#[test]
fn numbers_are_normalized_and_duplicate_keys_are_rejected() {
    let read = |text: &str| {
        let value = serde_json::from_str::<Strict>(text).map(|Strict(value)| value.to_string());
        value.unwrap_or_else(|error| error.to_string())
    };
    for (text, expected) in [
        (r#"{"a":18116.0,"b":[1e3,{"c":-2.0}]}"#, r#"{"a":18116,"b":[1000,{"c":-2}]}"#),
        (r#"{"a":1.5,"b":"1.0","c":null,"d":true}"#, r#"{"a":1.5,"b":"1.0","c":null,"d":true}"#),
        ("[18446744073709551615]", "[18446744073709551615]"),
    ] {
        assert_eq!(read(text), expected, "{text}");
    }
    assert!(read(r#"{"a":{"cpus":1,"cpus":2}}"#).starts_with("\"cpus\" appears twice"));
}
