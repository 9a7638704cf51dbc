//! A rate of network traffic, like `100Mbit`.

use std::{fmt, ops::RangeInclusive, str::FromStr};

use crate::text::written_as_text;

/// Bits per second, with the decimal unit in which they were given.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BitRate {
    count: u32,
    unit: (&'static str, u64),
}

const UNITS: [(&str, u64); 3] = [("kbit", 1_000), ("Mbit", 1_000_000), ("Gbit", 1_000_000_000)];

/// Valid rates. At a lower one, a single full packet takes so long that connections fail.
const BITS_PER_S: RangeInclusive<u64> = 100_000..=100_000_000_000;

impl BitRate {
    /// Returns the rate in bits per second.
    pub const fn bits_per_s(self) -> u64 {
        self.count as u64 * self.unit.1
    }
}

/// Error: a text is not a valid [`BitRate`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a rate from 100kbit to 100Gbit: give a whole number with kbit, Mbit or Gbit, like 100Mbit")]
pub struct BitRateError(String);

impl FromStr for BitRate {
    type Err = BitRateError;

    fn from_str(text: &str) -> Result<Self, BitRateError> {
        let read = |unit: (&'static str, u64)| Some(Self { count: text.strip_suffix(unit.0)?.parse().ok()?, unit });
        let rate = UNITS.into_iter().find_map(read).filter(|rate| BITS_PER_S.contains(&rate.bits_per_s()));
        rate.ok_or_else(|| BitRateError(text.chars().take(40).collect()))
    }
}

impl fmt::Display for BitRate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.count, self.unit.0)
    }
}

written_as_text!(BitRate { pattern("^[1-9][0-9]*[kMG]bit$") });

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_needs_its_unit_and_keeps_it() {
        let rate: BitRate = "1000Mbit".parse().expect("a rate");
        assert_eq!((rate.bits_per_s(), rate.to_string().as_str()), (1_000_000_000, "1000Mbit"));
        for text in ["100", "100MB", "0Mbit", "99kbit", "101Gbit", "1.5Gbit", "Mbit"] {
            assert!(text.parse::<BitRate>().is_err(), "{text}");
        }
    }
}
