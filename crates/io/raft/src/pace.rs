//! Slows down elections that fail repeatedly.
//!
//! On overloaded hosts, all answers are late. A new leader gives up before a majority has answered, then the next one
//! does, and the elections increase the load further. So all election timeouts grow while new terms start and none of
//! their leaders keeps its majority. Each voter computes this by itself. All voters get the same result, because each
//! voter of a term knows the term.

use std::time::Duration;

use tokio::time::Instant;

/// Number of successive terms without a lasting leader that is normal: a leader fails, and two voters start an election
/// at the same time.
const TERMS_USUAL: u64 = 2;

/// Maximum factor. Each further failed term doubles the timeouts up to this factor. A leader that fails then is
/// replaced within about 10 seconds. The limit also applies to a leader that only sometimes reaches its majority.
const FACTOR_MAX: u32 = 4;

/// Number of leases for which a leader must have a majority before the next election is fast again.
const LASTING_LEASES: u32 = 3;

/// Counts failed elections and computes the factor for timeouts.
#[derive(Debug)]
pub(crate) struct Pace {
    lease: Duration,
    /// Last term that had a lasting leader, or the first known term.
    settled: Option<u64>,
    /// Newest term, and the time since when its leader has a majority.
    term: u64,
    well_since: Option<Instant>,
}

impl Pace {
    pub(crate) const fn new(lease: Duration) -> Self {
        Self { lease, settled: None, term: 0, well_since: None }
    }

    /// Records the current term, and whether a majority answers its leader in time. Returns whether the term is new.
    pub(crate) fn observe(&mut self, now: Instant, term: u64, is_well: bool) -> bool {
        let is_new = term != self.term;
        if is_new || !is_well {
            self.well_since = None;
        }
        self.term = term;
        if is_well && now.saturating_duration_since(*self.well_since.get_or_insert(now)) >= self.lease * LASTING_LEASES
        {
            self.settled = Some(term);
        }
        self.settled.get_or_insert(term);
        is_new
    }

    /// Returns the factor for all election timeouts.
    pub(crate) fn factor(&self) -> u32 {
        let failed = self.term.saturating_sub(self.settled.unwrap_or(self.term)).saturating_sub(TERMS_USUAL);
        u32::try_from(failed)
            .ok()
            .and_then(|failed| 1_u32.checked_shl(failed))
            .map_or(FACTOR_MAX, |by| by.min(FACTOR_MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn election_timeout_backs_off_and_resets_after_a_stable_leader() {
        let (lease, begin) = (Duration::from_secs(1), Instant::now());
        let mut pace = Pace::new(lease);
        pace.observe(begin, 7, false);
        let factors = (8..16).map(|term| {
            pace.observe(begin, term, false);
            pace.factor()
        });
        assert_eq!(factors.collect::<Vec<_>>(), [1, 1, 2, 4, 4, 4, 4, 4]);
        // A leader that has a majority only for a moment does not count as success.
        for second in 0..8 {
            assert_eq!(pace.factor(), 4, "after {second} leases");
            pace.observe(begin + lease * second, 16, second != 3);
        }
        assert_eq!(pace.factor(), 1);
        pace.observe(begin + lease * 9, 17, false);
        assert_eq!(pace.factor(), 1, "the next leader that dies is replaced as quickly as ever");
    }
}
