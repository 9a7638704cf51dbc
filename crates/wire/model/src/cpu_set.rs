//! A set of processors of a host.

use std::{collections::BTreeSet, fmt, str::FromStr};

use crate::text::written_as_text;

/// Processors by their numbers, written like `4-7,12`. Never empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CpuSet(BTreeSet<u16>);

/// Highest number of a processor that Linux supports.
const NUMBER_MAX: u16 = 8191;

impl CpuSet {
    /// Returns the numbers in ascending order.
    pub fn numbers(&self) -> impl Iterator<Item = u32> {
        self.0.iter().map(|number| u32::from(*number))
    }
}

/// Error: a text is not a valid [`CpuSet`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a list of processors like 4-7,12")]
pub struct CpuSetError(String);

impl FromStr for CpuSet {
    type Err = CpuSetError;

    fn from_str(text: &str) -> Result<Self, CpuSetError> {
        let mut numbers = BTreeSet::new();
        for part in text.split(',') {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            let ends = first
                .parse::<u16>()
                .ok()
                .zip(last.parse().ok())
                .filter(|(first, last)| first <= last && *last <= NUMBER_MAX);
            let (first, last) = ends.ok_or_else(|| CpuSetError(text.chars().take(40).collect()))?;
            numbers.extend(first..=last);
        }
        Ok(Self(numbers))
    }
}

impl fmt::Display for CpuSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let numbers: Vec<u32> = self.numbers().collect();
        let range =
            |run: &[u32]| if let [first, .., last] = run { format!("{first}-{last}") } else { run[0].to_string() };
        f.pad(&numbers.chunk_by(|one, next| one + 1 == *next).map(range).collect::<Vec<_>>().join(","))
    }
}

written_as_text!(CpuSet { pattern("^[0-9]+(-[0-9]+)?(,[0-9]+(-[0-9]+)?)*$") });
