//! Detects failures that occur repeatedly.

use std::{collections::VecDeque, time::Duration};

use crate::BootInstant;

/// Occurrences within this time count as one, because a failure is often reported in several steps.
const SAME: Duration = Duration::from_secs(3);

/// Number of occurrences within [`WINDOW`] that count as a repeated failure. A single problem may need a second
/// attempt.
const TIMES: usize = 3;

/// Time window. It is longer than two of the longest delays between attempts, which are 5 minutes.
const WINDOW: Duration = Duration::from_secs(900);

/// Minimum time without an occurrence after which a repeated failure is over.
const CALM_MIN: Duration = Duration::from_secs(30);

/// Occurrences of one failure.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recurrence {
    /// Latest occurrences, at most [`TIMES`], oldest first.
    recent: VecDeque<BootInstant>,
    /// Time at which the failure was last seen. It may be later than the start of the latest occurrence.
    seen: BootInstant,
    count: u32,
}

impl Recurrence {
    /// Records an occurrence that starts now.
    pub fn begin(&mut self, now: BootInstant) {
        if self.recent.back().is_none_or(|last| now.since(*last) >= SAME) {
            if !self.is_on(now) && self.recent.front().is_some_and(|first| now.since(*first) >= WINDOW) {
                self.recent.retain(|at| now.since(*at) < WINDOW);
                self.count = u32::try_from(self.recent.len()).unwrap_or(u32::MAX);
            }
            self.count = self.count.saturating_add(1);
            self.recent.push_back(now);
            if self.recent.len() > TIMES {
                self.recent.pop_front();
            }
        }
        self.seen = now;
    }

    /// Records that the latest occurrence continues.
    pub fn extend(&mut self, now: BootInstant) {
        self.seen = now;
    }

    /// Returns whether the failure occurs repeatedly: three times within 15 minutes. This ends when the failure has not
    /// occurred for twice the longest interval between the latest occurrences, so that a repair is soon visible.
    pub fn is_on(&self, now: BootInstant) -> bool {
        let (Some(first), Some(last)) = (self.recent.front(), self.recent.back()) else { return false };
        let pauses = self.recent.iter().zip(self.recent.iter().skip(1)).map(|(before, after)| after.since(*before));
        let calm = (pauses.max().unwrap_or_default() * 2).max(CALM_MIN);
        self.recent.len() == TIMES && last.since(*first) < WINDOW && now.since(self.seen) < calm
    }

    /// Returns the number of occurrences since the failure started to occur repeatedly.
    pub const fn count(&self) -> u32 {
        self.count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> BootInstant {
        BootInstant::from_millis(seconds * 1_000)
    }

    #[test]
    fn three_occurrences_count_as_recurring_until_a_quiet_period() {
        let mut crash = Recurrence::default();
        for second in [100, 101, 160] {
            crash.begin(at(second));
            assert!(!crash.is_on(at(second)), "{second}");
        }
        crash.begin(at(200));
        assert!(crash.is_on(at(200)) && crash.is_on(at(319)) && !crash.is_on(at(320)), "the longest pause was 60 s");
        assert_eq!(crash.count(), 3);
    }

    #[test]
    fn retries_with_backoff_count_as_recurring_but_rare_failures_do_not() {
        let (mut backoff, mut accident) = (Recurrence::default(), Recurrence::default());
        [0, 15, 45, 105, 225, 465, 765, 1_065].map(at).into_iter().for_each(|now| backoff.begin(now));
        assert!(backoff.is_on(at(1_065 + 299)) && backoff.count() == 8);
        [0, 600, 1_200, 1_800].map(at).into_iter().for_each(|now| accident.begin(now));
        assert!(!accident.is_on(at(1_800)));
        [1_900, 2_000].map(at).into_iter().for_each(|now| accident.begin(now));
        assert!(accident.is_on(at(2_000)) && accident.count() >= 3, "{accident:?}");
    }
}
