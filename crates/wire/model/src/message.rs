//! Messages of other programs and of ACP, and the filters of pipelines.

use std::fmt;

use acp_base::Name;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use zlink::{idl, introspect::Type};

/// A message. Source, sequence and time together identify it, so receivers can detect duplicates.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct Message {
    /// Its type: one that a pipeline takes or gives, or `alarm`.
    pub r#type: Name,
    /// The sender: the name of its API key, optionally with a suffix after a slash, for example `miner/7`. Default: the
    /// name of the key.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub source: String,
    /// Number of the message of this source. With a sequence and a time, a repeated message is stored once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sequence: Option<u64>,
    /// Time of the message in milliseconds since 1970. Default: the time of its arrival.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<u64>,
    /// Content.
    #[serde(default)]
    pub body: Value,
}

impl Message {
    /// Creates the message with which a source signs off. Dashboards remove the source without an alarm.
    pub fn bye(r#type: Name, source: String) -> Self {
        Self { r#type, source, sequence: None, time: None, body: serde_json::json!({ "bye": true }) }
    }

    /// Returns whether the source signs off with this message.
    pub fn is_bye(&self) -> bool {
        self.body["bye"] == true && self.body.as_object().is_some_and(|fields| fields.len() == 1)
    }
}

/// Message type of alarms.
pub const ALARM: &str = "alarm";

/// Value of `state` in the body of a heartbeat, which has the type of an alarm.
pub const ALIVE: &str = "alive";

/// Message type of the entries of the cluster log.
pub const EVENT: &str = "event";

/// Message type of measurements of nodes and systems.
pub const SYSTEM_METRICS: &str = "system_metrics";

/// Operators. Those that contain others come first.
const OPERATORS: [(&str, Comparison); 4] =
    [("!=", Comparison::NotEqual), (">=", Comparison::AtLeast), ("<=", Comparison::AtMost), ("=", Comparison::Equal)];

/// Comparison of a [`Condition`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Comparison {
    Equal,
    NotEqual,
    AtLeast,
    AtMost,
}

/// A field of the body, or `source`, with the values to compare with.
#[derive(Clone, Debug, PartialEq)]
struct Condition {
    path: Vec<String>,
    comparison: Comparison,
    values: Vec<String>,
}

/// Filter for messages, for example `severity=error,warning hashrate>=100 source=miner/7`. Conditions are separated by
/// spaces, and all must match. Values are separated by commas, and one must match. Fields are those of the body, with
/// dots for nested ones.
#[derive(Clone, Debug, PartialEq)]
pub struct Filter {
    text: String,
    conditions: Vec<Condition>,
}

impl Filter {
    /// Parses a filter.
    ///
    /// # Errors
    /// A sentence that names the word which is no condition.
    pub fn parse(text: &str) -> Result<Self, String> {
        let conditions = text.split_whitespace().map(condition).collect::<Result<_, _>>()?;
        Ok(Self { text: text.to_owned(), conditions })
    }

    /// Whether a message matches all conditions.
    pub fn holds(&self, message: &Message) -> bool {
        self.conditions.iter().all(|condition| condition.holds(message))
    }
}

/// Splits a condition into its field, the meaning of its first operator, and its values. If several operators match at
/// the same position, the longest one counts.
pub fn split_condition<'a, T: Copy>(word: &'a str, operators: &[(&str, T)]) -> Option<(&'a str, T, &'a str)> {
    let found = operators.iter().filter_map(|(operator, op)| Some((word.find(*operator)?, operator.len(), *op)));
    let (at, length, op) = found.min_by_key(|(at, length, _)| (*at, std::cmp::Reverse(*length)))?;
    Some((&word[..at], op, &word[at + length..]))
}

fn condition(word: &str) -> Result<Condition, String> {
    let first = split_condition(word, &OPERATORS);
    let Some((field, comparison, values)) = first.filter(|(field, ..)| !field.is_empty()) else {
        return Err(format!("{word:?} is not a condition: write a field and its value, like severity=error"));
    };
    let values: Vec<String> = values.split(',').map(str::to_owned).collect();
    let is_of_numbers = matches!(comparison, Comparison::AtLeast | Comparison::AtMost);
    match values.iter().find(|value| is_of_numbers && value.parse::<f64>().is_err()) {
        Some(value) => Err(format!("{word:?}: {value:?} is no number")),
        None => Ok(Condition { path: field.split('.').map(str::to_owned).collect(), comparison, values }),
    }
}

impl Condition {
    fn holds(&self, message: &Message) -> bool {
        if self.path == ["source"] {
            return self.is(&Value::from(message.source.as_str()));
        }
        let found = self.path.iter().try_fold(&message.body, |value, key| value.get(key));
        self.is(found.unwrap_or(&Value::Null))
    }

    fn is(&self, value: &Value) -> bool {
        let is_text = |wanted: &String| match value {
            Value::String(text) => text == wanted,
            Value::Number(number) => number.to_string() == *wanted || number.as_f64() == wanted.parse().ok(),
            Value::Bool(flag) => flag.to_string() == *wanted,
            Value::Null | Value::Array(_) | Value::Object(_) => false,
        };
        let numbers = || self.values.iter().filter_map(|wanted| Some((value.as_f64()?, wanted.parse::<f64>().ok()?)));
        match self.comparison {
            Comparison::Equal => self.values.iter().any(is_text),
            Comparison::NotEqual => !self.values.iter().any(is_text),
            Comparison::AtLeast => numbers().any(|(number, wanted)| number >= wanted),
            Comparison::AtMost => numbers().any(|(number, wanted)| number <= wanted),
        }
    }
}

impl fmt::Display for Filter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl Serialize for Filter {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.text)
    }
}

impl<'de> Deserialize<'de> for Filter {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::parse(&String::deserialize(deserializer)?).map_err(serde::de::Error::custom)
    }
}

impl Type for Filter {
    const TYPE: &'static idl::Type<'static> = &idl::Type::String;
}

#[cfg(feature = "openapi")]
mod openapi {
    use utoipa::{
        PartialSchema, ToSchema,
        openapi::{RefOr, Schema, schema::ObjectBuilder, schema::Type},
    };

    impl PartialSchema for super::Filter {
        fn schema() -> RefOr<Schema> {
            ObjectBuilder::new().schema_type(Type::String).into()
        }
    }

    impl ToSchema for super::Filter {}
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn filter_conditions_match_messages() {
        let body = json!({"severity": "error", "hashrate": 120.5, "gpu": {"heat": 71}, "ok": false});
        let r#type = "m".parse().expect("a name");
        let message = Message { r#type, source: "miner/7".into(), sequence: None, time: None, body };
        let holds = |text: &str| Filter::parse(text).expect(text).holds(&message);
        for yes in [
            "",
            "severity=error",
            "severity=warning,error ok=false",
            "hashrate>=100 gpu.heat<=71",
            "gpu.heat=71",
            "source=miner/7",
            "other!=x",
        ] {
            assert!(holds(yes), "{yes}");
        }
        for no in
            ["severity=warning", "severity!=error", "hashrate<=100", "severity>=1", "gpu=71", "source=miner", "other=x"]
        {
            assert!(!holds(no), "{no}");
        }
        for wrong in ["severity", "=error", "hashrate>=much"] {
            assert!(Filter::parse(wrong).is_err(), "{wrong}");
        }
    }
}
