//! Table cells: formats a value as a short text.

use acp_base::{ByteSize, WallTime};
use serde_json::Value;

use super::{STALE_MS, age, until};

/// Format of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Style {
    /// Unchanged.
    Plain,
    /// State, with the colour of its meaning.
    State,
    /// Number of bytes.
    Bytes,
    /// Processor time in milliseconds.
    CpuTime,
    /// Percentage without decimals.
    Percent,
    /// Seconds, shown as a duration.
    Span,
    /// Time in milliseconds since 1970, shown as the time since then.
    Since,
    /// Time in milliseconds since 1970, shown as the time until then.
    Until,
    /// Time in milliseconds since 1970, shown in UTC.
    Instant,
    /// List, separated by commas.
    Joined,
    /// Names of nodes. `null` means all nodes.
    Nodes,
    /// First digits of a digest.
    Digest,
    /// Tags with their values, separated by commas. The column is only shown if a row has tags.
    Tags,
    /// Value of this key in each element, separated by commas.
    Each(&'static str),
    /// Time since the last message in milliseconds.
    Silence,
    /// Age of the row in milliseconds. The column is only shown if a row is stale, and marks those rows.
    Age,
}

/// Meaning of a text, which determines its colour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tone {
    /// No special meaning.
    Neutral,
    /// Healthy.
    Good,
    /// In transition, or slightly degraded.
    Watch,
    /// Needs attention.
    Bad,
}

impl Tone {
    /// Returns the SGR code of the colour.
    pub(crate) fn colour(self) -> Option<&'static str> {
        match self {
            Self::Neutral => None,
            Self::Good => Some("32"),
            Self::Watch => Some("33"),
            Self::Bad => Some("31"),
        }
    }

    fn of_state(state: &str) -> Self {
        match state {
            "running" | "ready" | "up" | "online" | "succeeded" | "completed" => Self::Good,
            "failed" | "unhealthy" | "restarting" | "degraded" | "backoff" | "offline" | "down" => Self::Bad,
            "stopped" | "cancelled" | "parked" | "drained" | "rebooting" | "shutdown" | "returning" | "" => {
                Self::Neutral
            }
            _ => Self::Watch,
        }
    }
}

/// Text of a table cell with its meaning.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Cell {
    pub(super) text: String,
    pub(super) tone: Tone,
}

/// Text of an empty cell.
pub(super) const NOTHING: &str = "-";

/// Text of an unknown state.
const UNKNOWN: &str = "?";

/// Number of digits shown of a digest. They are sufficient to distinguish images.
const DIGEST_DIGITS: usize = 12;

impl Style {
    /// Formats a value as a cell. `now_ms` is the present time in milliseconds since 1970, `row` the whole row.
    pub(super) fn cell(self, value: Option<&Value>, row: &Value, now_ms: u64) -> Cell {
        // The phase of a container refines its state.
        let value = row["status"].get("phase").filter(|_| self == Self::State && row["kind"] == "system").or(value);
        let value = value.or_else(|| (self == Self::Nodes).then_some(&Value::Null));
        let mut text = value.and_then(|value| self.text(value, now_ms)).filter(|text| !text.is_empty());
        if self == Self::Each("address") {
            // A guest can use many addresses, and `show` has all of them.
            let observed =
                row["stats"]["addresses"][0].as_str().filter(|text| text.parse::<std::net::IpAddr>().is_ok());
            text = text
                .into_iter()
                .chain(observed.map(str::to_owned))
                .reduce(|assigned, observed| format!("{assigned},{observed}"));
        }
        let tone = match (self, &text) {
            (Self::State, Some(text)) => Tone::of_state(text),
            (Self::Age, Some(_)) if is_stale(row) => Tone::Watch,
            _ => Tone::Neutral,
        };
        let is_unsaid = self == Self::State && row["status"].is_null();
        let mut text = text.unwrap_or_else(|| if is_unsaid { UNKNOWN } else { NOTHING }.to_owned());
        if self == Self::Age && is_stale(row) {
            text.push_str(" stale");
        }
        Cell { text, tone }
    }

    fn text(self, value: &Value, now_ms: u64) -> Option<String> {
        match self {
            // Show named parts by their names, and lists by their length.
            Self::Plain if value.is_object() => {
                value.as_object().map(|parts| parts.keys().map(String::as_str).collect::<Vec<_>>().join(","))
            }
            Self::Plain if value.is_array() => value.as_array().map(|elements| elements.len().to_string()),
            Self::Plain | Self::State => Some(plain(value)),
            Self::Bytes => value.as_u64().map(|bytes| ByteSize(bytes).to_string()),
            Self::CpuTime => value.as_u64().map(|ms| format!("{}.{}s", ms / 1000, ms % 1000 / 100)),
            Self::Percent => value.as_f64().map(|percent| format!("{percent:.0}%")),
            Self::Span => value.as_u64().map(|seconds| age(seconds.saturating_mul(1_000))),
            Self::Since => value.as_u64().map(|ms| age(now_ms.saturating_sub(ms))),
            Self::Until => value.as_u64().map(|ms| until(ms, now_ms)),
            Self::Instant => value.as_u64().map(|ms| WallTime(ms).to_string()),
            Self::Joined => value.as_array().map(|elements| elements.iter().map(plain).collect::<Vec<_>>().join(",")),
            Self::Nodes if value.is_null() => Some("every".to_owned()),
            Self::Nodes => Self::Joined.text(value, now_ms),
            Self::Digest => value.as_str().map(|digest| digest.chars().take(DIGEST_DIGITS).collect()),
            Self::Tags => Some(tags(value)),
            Self::Each(key) => Some(each(value, key)),
            Self::Silence | Self::Age => value.as_u64().map(age),
        }
    }
}

/// Returns whether a row is stale. That is only possible for objects with measurements, because others report only
/// changes.
pub(super) fn is_stale(row: &Value) -> bool {
    row["stats"].is_object() && row["age_ms"].as_u64().is_some_and(|age| age > STALE_MS)
}

/// Returns the values of a key in all elements of a list or an object, separated by commas.
fn each(value: &Value, key: &str) -> String {
    let elements: Vec<&Value> = match value {
        Value::Array(elements) => elements.iter().collect(),
        Value::Object(parts) => parts.values().collect(),
        _ => Vec::new(),
    };
    let texts: Vec<_> =
        elements.into_iter().map(|element| plain(&element[key])).filter(|text| !text.is_empty()).collect();
    texts.join(",")
}

/// Formats tags like on the command line: `prod,rack=12`.
pub(super) fn tags(value: &Value) -> String {
    let tag = |(name, value): (&String, &Value)| match plain(value).as_str() {
        "" => name.clone(),
        value => format!("{name}={value}"),
    };
    value.as_object().into_iter().flatten().map(tag).collect::<Vec<_>>().join(",")
}

/// Formats a value as text.
pub(super) fn plain(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::Bool(true) => "yes".to_owned(),
        Value::Bool(false) => "no".to_owned(),
        Value::String(text) => one_line(text),
        Value::Number(number) => number.to_string(),
        Value::Array(_) | Value::Object(_) => value.to_string(),
    }
}

/// Replaces control characters, which could control the terminal or break the table.
fn one_line(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn text(style: Style, value: Value) -> String {
        style.cell(Some(&value), &Value::Null, 100_000).text
    }

    #[test]
    fn values_are_formatted_by_their_style() {
        assert_eq!(text(Style::Bytes, json!(268_435_456)), "256MiB");
        assert_eq!(text(Style::Bytes, json!("x")), "-");
        assert_eq!(text(Style::CpuTime, json!(1234)), "1.2s");
        assert_eq!(text(Style::Percent, json!(12.6)), "13%");
        assert_eq!(text(Style::Span, json!(86_400)), "1d");
        assert_eq!(text(Style::Since, json!(40_000)), "1m");
        assert_eq!(text(Style::Since, json!(140_000)), "0s");
        assert_eq!(text(Style::Until, json!(140_000)), "in 40s");
        assert_eq!(text(Style::Until, json!(40_000)), "expired");
        assert_eq!(text(Style::Instant, json!(1_795_296_892_345_u64)), "2026-11-21T21:34:52Z");
        assert_eq!(text(Style::Joined, json!(["a", "b"])), "a,b");
        assert_eq!(text(Style::Joined, json!([])), "-");
        assert_eq!(text(Style::Digest, json!("0123456789abcdef")), "0123456789ab");
        assert_eq!(text(Style::Plain, json!([1, 2])), "2");
        assert_eq!(text(Style::Plain, json!({"https": {}, "ping": {}})), "https,ping");
        assert_eq!(text(Style::Each("network"), json!([{"network": "a"}, {"network": "b"}, {}])), "a,b");
        assert_eq!(text(Style::Plain, json!(true)), "yes");
        assert_eq!(text(Style::Plain, Value::Null), "-");
        assert_eq!(text(Style::Plain, json!("a\u{1b}[2Jb\n")), "a [2Jb ");
    }

    #[test]
    fn only_rows_with_stats_are_marked_stale() {
        let cell = |row: Value| Style::Age.cell(row.get("age_ms"), &row, 0);
        assert_eq!(cell(json!({"age_ms": 31_000, "stats": {}})), Cell { text: "31s stale".into(), tone: Tone::Watch });
        assert_eq!(cell(json!({"age_ms": 29_000, "stats": {}})), Cell { text: "29s".into(), tone: Tone::Neutral });
        assert_eq!(cell(json!({"age_ms": 99_000, "stats": null})), Cell { text: "1m39s".into(), tone: Tone::Neutral });
        assert_eq!(cell(json!({"age_ms": null})), Cell { text: "-".into(), tone: Tone::Neutral });
    }
}
