//! JSON values stored as text: they are serialised once and sent many times.

use std::sync::Arc;

use serde::{Serialize, Serializer};
use serde_json::{
    Value,
    value::{RawValue, to_raw_value},
};

/// A valid JSON value as text, shared between its users. Comparison compares the texts. The keys of objects are sorted,
/// so equal values from the same source have the same text.
#[derive(Clone, Debug)]
pub struct Json(Arc<RawValue>);

impl Json {
    /// Serialises a value.
    pub fn new(value: &Value) -> Self {
        Self(Arc::from(to_raw_value(value).expect("a JSON value is written as JSON")))
    }

    /// Returns the text.
    pub fn text(&self) -> &str {
        self.0.get()
    }

    /// Parses the text.
    pub fn to_value(&self) -> Value {
        serde_json::from_str(self.text()).expect("it was written from a value")
    }
}

impl PartialEq for Json {
    fn eq(&self, other: &Self) -> bool {
        self.text() == other.text()
    }
}

impl Serialize for Json {
    /// Inserts the text unchanged. Only `serde_json` supports this.
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(serializer)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn values_round_trip_through_json_text() {
        for value in [json!({"b": [1, -2.5, null], "a": {"c": "\u{7}\"ä"}}), json!({}), json!(null), json!(u64::MAX)] {
            let text = Json::new(&value);
            assert_eq!(text.to_value(), value);
            assert_eq!(serde_json::to_string(&text).expect("text"), value.to_string());
        }
        assert_eq!(Json::new(&json!({"b": 1, "a": 2})), Json::new(&json!({"a": 2, "b": 1})));
        assert_ne!(Json::new(&json!(1)), Json::new(&json!(2)));
    }
}
