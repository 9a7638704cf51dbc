//! Durations, and limits of numbers in error messages.

use std::{fmt, str::FromStr, time::Duration};

use acp_base::ByteSize;
use serde_json::Value;

use crate::output::age;

/// A duration: a whole number with the unit `ms`, `s`, `m`, `h` or `d`. Without a unit, it is in seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span(pub Duration);

impl Span {
    /// Returns the duration in milliseconds.
    pub fn millis(self) -> u64 {
        u64::try_from(self.0.as_millis()).unwrap_or(u64::MAX)
    }
}

impl FromStr for Span {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let digits = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
        let (number, unit) = text.split_at(digits);
        let wrong = || format!("{text:?} is no time: write a number and ms, s, m, h or d, like 30s");
        let number: u64 = number.parse().map_err(|_no_number| wrong())?;
        let unit_ms = match unit {
            "ms" => 1,
            "" | "s" => 1_000,
            "m" => 60_000,
            "h" => 3_600_000,
            "d" => 86_400_000,
            _ => return Err(wrong()),
        };
        number.checked_mul(unit_ms).map(|ms| Self(Duration::from_millis(ms))).ok_or_else(wrong)
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.0)
    }
}

/// Formats a limit with a suitable unit.
pub(super) fn as_given(name: &str, bound: &Value) -> String {
    match bound.as_u64() {
        Some(seconds) if name.ends_with("_s") => age(seconds.saturating_mul(1_000)),
        Some(bytes) if name.ends_with("_bytes") => ByteSize(bytes).to_string(),
        _ => bound.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_valid_durations_and_rejects_invalid_ones() {
        let ms = |text: &str| text.parse::<Span>().map(|span| span.0.as_millis());
        assert_eq!(ms("500ms"), Ok(500));
        assert_eq!(ms("30"), Ok(30_000));
        assert_eq!(ms("30s"), Ok(30_000));
        assert_eq!(ms("2m"), Ok(120_000));
        assert_eq!(ms("1h"), Ok(3_600_000));
        assert_eq!(ms("7d"), Ok(604_800_000));
        for bad in ["", "s", "-1s", "1.5s", "1w", "99999999999999999999", "18446744073709551615h"] {
            assert!(ms(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn fuzzed_durations_round_trip_or_are_rejected() {
        acp_dev_fuzz::check(env!("CARGO_MANIFEST_DIR"), "duration", |bytes| {
            let text = String::from_utf8_lossy(bytes);
            match text.parse::<Span>() {
                Ok(span) => assert_eq!(format!("{}ms", span.0.as_millis()).parse(), Ok(span)),
                Err(error) => assert!(error.contains(&format!("{text:?}")), "{error} does not repeat {text:?}"),
            }
        });
    }
}
