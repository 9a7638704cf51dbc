//! Local health: the reliability of this node's own observations (Lifeguard: Dadgar, Phillips, Currey 2018).
//!
//! If a node was frozen, hears no other node, or has to refute its own death, the problem is probably on its own side.
//! It then waits longer before it declares others dead. foca cannot change its probe period while it runs, so only the
//! suspicion time increases.

use std::time::Duration;

use crate::timing::{PROBE_PERIOD, SUSPICION};

/// Maximum score. The suspicion time is nine times as long then, 13.5 s, so a node that hears no others still reports
/// them in the end.
pub const SCORE_MAX: u8 = 8;

/// Health score of this node; 0 is good.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Health {
    score: u8,
}

impl Health {
    /// Returns the score, 0 to [`SCORE_MAX`].
    pub const fn score(self) -> u8 {
        self.score
    }

    /// Returns how long this node currently waits for a suspect to refute.
    pub fn suspicion(self) -> Duration {
        SUSPICION * (1 + u32::from(self.score))
    }

    /// Records that this node was frozen: its timers were late by this time.
    pub(crate) fn record_stall(&mut self, late: Duration) {
        let periods = late.as_nanos() / PROBE_PERIOD.as_nanos();
        self.raise(u8::try_from(periods).unwrap_or(SCORE_MAX).saturating_add(1));
    }

    /// Records that another node has suspected this node or declared it dead.
    pub(crate) fn accused(&mut self) {
        self.raise(1);
    }

    /// Records the end of a probe period, and whether any other member was `heard` in it. With fewer than two other
    /// members, silence does not count, because it could also mean that they are dead.
    pub(crate) fn period(&mut self, heard: bool, others: usize) {
        if heard {
            self.score = self.score.saturating_sub(1);
        } else if others >= 2 {
            self.raise(1);
        }
    }

    fn raise(&mut self, by: u8) {
        self.score = self.score.saturating_add(by).min(SCORE_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stall_raises_the_score_according_to_its_duration() {
        for (millis, score) in [(150, 1), (400, 2), (2_000, 6), (60_000, SCORE_MAX)] {
            let mut health = Health::default();
            health.record_stall(Duration::from_millis(millis));
            assert_eq!(health.score(), score, "{millis} ms");
            assert_eq!(health.suspicion(), SUSPICION * (1 + u32::from(score)));
        }
    }

    #[test]
    fn silent_periods_raise_the_score_and_responses_lower_it() {
        let mut health = Health::default();
        (0..20).for_each(|_| health.period(false, 2));
        assert_eq!(health.score(), SCORE_MAX);
        (0..3).for_each(|_| health.period(true, 2));
        assert_eq!(health.score(), SCORE_MAX - 3);
        (0..20).for_each(|_| health.period(true, 2));
        assert_eq!(health, Health::default());
        health.accused();
        assert_eq!(health.score(), 1);
    }

    #[test]
    fn silence_of_the_only_peer_does_not_raise_the_score() {
        let mut health = Health::default();
        (0..20).for_each(|_| health.period(false, 1));
        assert_eq!(health.score(), 0);
    }
}
