//! A set of ports in a firewall rule.

use std::{fmt, num::NonZeroU16, str::FromStr};

use serde::{Deserialize, Deserializer, de::Error as _};
use serde_json::Value;

use crate::text::written_as_text;

/// Maximum number of ports and ranges in a list.
const PARTS_MAX: usize = 64;

/// Ports like `80,8000-8100`. The ranges are sorted, and do not overlap or touch: nftables refuses overlapping ones.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ports(Vec<(u16, u16)>);

impl Ports {
    /// Returns the first and the last port of each range.
    pub fn ranges(&self) -> &[(u16, u16)] {
        &self.0
    }

    /// Returns the number of ports.
    pub fn count(&self) -> u32 {
        self.0.iter().map(|(first, last)| u32::from(last - first) + 1).sum()
    }

    /// Reads an optional field. YAML makes a number of a single port.
    pub(crate) fn from_text_or_number<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Self>, D::Error> {
        let text = |value: Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        Option::deserialize(deserializer)?.map(|value| text(value).parse().map_err(D::Error::custom)).transpose()
    }
}

impl FromStr for Ports {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.split(',').count() > PARTS_MAX {
            return Err(format!("a rule can have at most {PARTS_MAX} ports or ranges"));
        }
        let range = |part: &str| {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            let [first, last] = [first, last].map(|port| port.trim().parse().ok().map(NonZeroU16::get));
            first.zip(last).filter(|(first, last)| first <= last).ok_or_else(|| {
                let part: String = part.chars().take(20).collect();
                format!("{part:?} is neither a port from 1 to 65535 nor a range like 8000-8100")
            })
        };
        let mut ranges = text.split(',').map(range).collect::<Result<Vec<_>, _>>()?;
        ranges.sort_unstable();
        ranges.dedup_by(|next, kept| {
            let is_joined = next.0 <= kept.1.saturating_add(1);
            if is_joined {
                kept.1 = kept.1.max(next.1);
            }
            is_joined
        });
        Ok(Self(ranges))
    }
}

impl fmt::Display for Ports {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text =
            |(first, last): &(u16, u16)| if first == last { first.to_string() } else { format!("{first}-{last}") };
        f.write_str(&self.0.iter().map(text).collect::<Vec<_>>().join(","))
    }
}

written_as_text!(Ports { pattern("^[0-9][0-9, -]*$") });

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_sorted_and_joined() {
        for (text, same, count) in
            [("22", "22", 1), ("8000-8100, 80", "80,8000-8100", 102), ("5-9,1-6,10,7,65535", "1-10,65535", 11)]
        {
            let ports: Ports = text.parse().expect(text);
            assert_eq!((ports.to_string().as_str(), ports.count()), (same, count));
        }
        for bad in ["", "0", "65536", "9-5", "80,", "1-2-3", "ssh"] {
            assert!(bad.parse::<Ports>().is_err(), "{bad}");
        }
    }
}
