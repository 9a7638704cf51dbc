//! Sets of sequences, stored as ranges.
//!
//! **Invariant**: the ranges are sorted and do not touch, and there are at most [`RANGES_MAX`]. Sequences start at 1.

use serde::{Deserialize, Serialize};

use crate::limits::RANGES_MAX;

/// A range of sequences, including both ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Range(pub u64, pub u64);

impl Range {
    /// Returns the number of sequences.
    pub const fn count(self) -> u64 {
        self.1 - self.0 + 1
    }

    /// Returns the intersection.
    pub fn and(self, other: Self) -> Option<Self> {
        let both = Self(self.0.max(other.0), self.1.min(other.1));
        (both.0 <= both.1).then_some(both)
    }
}

/// A set of sequences. Changes that would need too many ranges are rejected.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ranges(Vec<Range>);

impl Ranges {
    /// Creates a set of all sequences from 1 to `last`; empty for 0.
    pub fn up_to(last: u64) -> Self {
        Self(if last == 0 { Vec::new() } else { vec![Range(1, last)] })
    }

    /// Whether the set is empty.
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the ranges in order.
    pub fn iter(&self) -> impl Iterator<Item = Range> {
        self.0.iter().copied()
    }

    /// Returns the number of sequences.
    pub fn count(&self) -> u64 {
        self.iter().map(Range::count).sum()
    }

    /// Returns the lowest sequence, or 0 if the set is empty.
    pub fn lowest(&self) -> u64 {
        self.0.first().map_or(0, |range| range.0)
    }

    /// Returns the highest sequence, or 0 if the set is empty.
    pub fn highest(&self) -> u64 {
        self.0.last().map_or(0, |range| range.1)
    }

    /// Returns the end of the range that starts at 1, or 0 if 1 is missing.
    pub fn contiguous(&self) -> u64 {
        self.0.first().filter(|range| range.0 == 1).map_or(0, |range| range.1)
    }

    /// Whether the set contains the sequence.
    pub fn contains(&self, sequence: u64) -> bool {
        let after = self.0.partition_point(|range| range.0 <= sequence);
        after.checked_sub(1).is_some_and(|index| sequence <= self.0[index].1)
    }

    /// Whether the set contains the whole range.
    pub fn covers(&self, range: Range) -> bool {
        let after = self.0.partition_point(|own| own.0 <= range.0);
        after.checked_sub(1).is_some_and(|index| range.1 <= self.0[index].1)
    }

    /// Adds a range. Returns false and changes nothing if this would need too many ranges.
    #[must_use]
    pub fn insert(&mut self, range: Range) -> bool {
        // Merge the ranges that overlap or touch the new one.
        let from = self.0.partition_point(|own| own.1.saturating_add(1) < range.0);
        let to = self.0.partition_point(|own| own.0 <= range.1.saturating_add(1));
        if from == to && self.0.len() >= RANGES_MAX {
            return false;
        }
        let touched = &self.0[from..to.max(from)];
        let first = touched.first().map_or(range.0, |own| own.0.min(range.0));
        let last = touched.last().map_or(range.1, |own| own.1.max(range.1));
        self.0.splice(from..to.max(from), [Range(first, last)]);
        true
    }

    /// Removes a range. Returns false and changes nothing if this would need too many ranges.
    pub fn remove(&mut self, range: Range) -> bool {
        let mut left = Vec::with_capacity(self.0.len() + 1);
        for own in self.iter() {
            if own.and(range).is_none() {
                left.push(own);
                continue;
            }
            if own.0 < range.0 {
                left.push(Range(own.0, range.0 - 1));
            }
            if own.1 > range.1 {
                left.push(Range(range.1 + 1, own.1));
            }
        }
        let fits = left.len() <= RANGES_MAX;
        if fits {
            self.0 = left;
        }
        fits
    }

    /// Returns the first part of the set that is not in `other`.
    pub fn first_without(&self, other: &Self) -> Option<Range> {
        for Range(mut first, last) in self.iter() {
            for known in other.iter() {
                if known.1 < first {
                    continue;
                }
                if known.0 > first {
                    return Some(Range(first, last.min(known.0 - 1)));
                }
                first = known.1 + 1;
                if first > last {
                    break;
                }
            }
            if first <= last {
                return Some(Range(first, last));
            }
        }
        None
    }

    /// Returns the intersection. If it needs too many ranges, the last ones are left out.
    #[must_use]
    pub fn and(&self, other: &Self) -> Self {
        let both = self.iter().flat_map(|one| other.iter().filter_map(move |two| one.and(two)));
        Self(both.take(RANGES_MAX).collect())
    }

    /// Returns the missing ranges between 1 and `last`, in order.
    pub fn missing(&self, last: u64) -> impl Iterator<Item = Range> {
        let starts = std::iter::once(1).chain(self.iter().map(|range| range.1 + 1));
        let ends = self.iter().map(|range| range.0 - 1).chain(std::iter::once(last));
        starts.zip(ends).map(move |(first, end)| Range(first, end.min(last))).filter(|range| range.0 <= range.1)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    fn all(ranges: &Ranges) -> BTreeSet<u64> {
        ranges.iter().flat_map(|range| range.0..=range.1).collect()
    }

    proptest! {
        #[test]
        fn ranges_behave_like_a_set(steps in prop::collection::vec((any::<bool>(), 1_u64..60, 0_u64..9), 1..60)) {
            let (mut ranges, mut set) = (Ranges::default(), BTreeSet::new());
            for (puts, first, more) in steps {
                let range = Range(first, first + more);
                if puts {
                    prop_assert!(ranges.insert(range));
                    set.extend(range.0..=range.1);
                } else {
                    prop_assert!(ranges.remove(range));
                    set.retain(|sequence| !(range.0..=range.1).contains(sequence));
                }
                prop_assert_eq!(&all(&ranges), &set);
                prop_assert!(ranges.0.windows(2).all(|pair| pair[0].1 + 1 < pair[1].0), "{:?}", ranges);
                prop_assert_eq!(ranges.contains(first), set.contains(&first));
                prop_assert_eq!(ranges.covers(range), (range.0..=range.1).all(|one| set.contains(&one)));
                let missing: BTreeSet<u64> = ranges.missing(70).flat_map(|range| range.0..=range.1).collect();
                prop_assert_eq!(missing, (1..=70).filter(|one| !set.contains(one)).collect::<BTreeSet<_>>());
                prop_assert_eq!(ranges.count(), set.len() as u64);
                let other = Ranges(vec![Range(10, 20), Range(30, 31)]);
                let is_other = |one: &u64| (10..=20).contains(one) || (30..=31).contains(one);
                let mut both = set.clone();
                both.retain(is_other);
                prop_assert_eq!(all(&ranges.and(&other)), both);
                let mut without = BTreeSet::new();
                let mut told = other.clone();
                while let Some(range) = ranges.first_without(&told) {
                    without.extend(range.0..=range.1);
                    prop_assert!(told.insert(range));
                }
                prop_assert_eq!(without, set.iter().copied().filter(|one| !is_other(one)).collect::<BTreeSet<_>>());
                prop_assert_eq!(ranges.contiguous(), (1..).take_while(|one| set.contains(one)).last().unwrap_or(0));
            }
        }
    }

    #[test]
    fn exceeding_the_range_limit_fails_without_changes() {
        let mut ranges = Ranges::default();
        for number in 0..RANGES_MAX as u64 {
            assert!(ranges.insert(Range(10 * number + 5, 10 * number + 7)));
        }
        let before = ranges.clone();
        assert!(!ranges.insert(Range(1, 1)));
        assert!(!ranges.remove(Range(6, 6)), "it would split one");
        assert_eq!(ranges, before);
        assert!(ranges.insert(Range(8, 14)), "it joins two");
        assert!(ranges.insert(Range(1, 1)));
    }
}
