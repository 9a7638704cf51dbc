//! Retention: how many snapshots or backups of a system are kept.

use std::{fmt, str::FromStr};

use serde::{Deserialize as _, Deserializer, de::Error as _};

use crate::text::written_as_text;

/// Maximum of each number. A backup every hour for a month is less.
const COUNT_MAX: u32 = 1_000;

/// How many snapshots or backups of a system are kept: the newest ones, and the last one of each of the newest days,
/// weeks, months and years. Written like `last=3,daily=7,weekly=4`; a single number means the newest ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Keep {
    /// Number of the newest ones.
    pub last: u32,
    /// Number of days.
    pub daily: u32,
    /// Number of weeks, which begin on Monday.
    pub weekly: u32,
    /// Number of months.
    pub monthly: u32,
    /// Number of years.
    pub yearly: u32,
}

/// Error: a text is not a valid [`Keep`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is no retention: write a number from 1 to {COUNT_MAX}, or like last=3,daily=7,weekly=4,monthly=12,yearly=3"
)]
pub struct KeepError(String);

impl Keep {
    /// Keeps only the newest ones.
    pub const fn newest(count: u32) -> Self {
        Self { last: count, daily: 0, weekly: 0, monthly: 0, yearly: 0 }
    }

    /// Returns the maximum number that is kept.
    pub const fn total(&self) -> u32 {
        self.last + self.daily + self.weekly + self.monthly + self.yearly
    }

    fn parts(&mut self) -> [(&'static str, &mut u32); 5] {
        let Self { last, daily, weekly, monthly, yearly } = self;
        [("last", last), ("daily", daily), ("weekly", weekly), ("monthly", monthly), ("yearly", yearly)]
    }

    fn parse(text: &str) -> Option<Self> {
        let count = |text: &str| {
            let is_plain = text.bytes().all(|byte| byte.is_ascii_digit());
            text.parse().ok().filter(|count| is_plain && (1..=COUNT_MAX).contains(count))
        };
        if let Some(newest) = count(text) {
            return Some(Self::newest(newest));
        }
        let mut keep = Self::default();
        for part in text.split(',') {
            let (name, number) = part.split_once('=')?;
            let (_name, field) = keep.parts().into_iter().find(|(known, field)| *known == name && **field == 0)?;
            *field = count(number)?;
        }
        Some(keep)
    }
}

impl FromStr for Keep {
    type Err = KeepError;

    fn from_str(text: &str) -> Result<Self, KeepError> {
        Self::parse(text).ok_or_else(|| KeepError(text.chars().take(80).collect()))
    }
}

impl fmt::Display for Keep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == Self::newest(self.last) {
            return write!(f, "{}", self.last);
        }
        let mut keep = *self;
        let parts = keep.parts().into_iter().filter(|(_name, count)| **count > 0);
        let parts: Vec<String> = parts.map(|(name, count)| format!("{name}={count}")).collect();
        f.write_str(&parts.join(","))
    }
}

written_as_text!(Keep { max_length(80) });

/// Parses the value of a field that can also be a number, because people write `keep: 7` in YAML.
pub(crate) fn text_or_number<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Keep, D::Error> {
    match serde_json::Value::deserialize(deserializer)? {
        serde_json::Value::String(text) => text.parse(),
        other => other.to_string().parse(),
    }
    .map_err(D::Error::custom)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retention_round_trips() {
        for text in ["7", "1000", "daily=7", "last=3,daily=7,weekly=4,monthly=12,yearly=3"] {
            assert_eq!(text.parse::<Keep>().expect(text).to_string(), text);
        }
        let keep: Keep = "weekly=4,last=2".parse().expect("in any order");
        assert_eq!((keep.to_string().as_str(), keep.total()), ("last=2,weekly=4", 6));
        assert_eq!("last=3".parse(), Ok(Keep::newest(3)));
        for bad in ["", "0", "-1", "+7", "1001", "daily", "daily=0", "daily=7,", "daily=7,daily=8", "hours=3", "7,8"] {
            assert!(bad.parse::<Keep>().is_err(), "{bad}");
        }
    }
}
