//! Decides how this node sends to one peer: by multicast while the peer confirms that it receives it, otherwise by
//! unicast.

use std::time::Duration;

use acp_base::BootInstant;

use super::limits::{CONFIRM_LIMIT, HOLD_FIRST, HOLD_MAX, HOLD_MIN, STABLE};

/// Path to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// The peer receives multicast messages.
    Multicast,
    /// The peer needs a unicast copy.
    Unicast,
}

/// Reason for which the path has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ModeChangeReason {
    /// The peer has confirmed for long enough that it receives multicast.
    Confirmed,
    /// The peer reports that it does not receive multicast.
    Denied,
    /// The peer has not confirmed for too long that it receives multicast.
    Unconfirmed,
}

/// Path from this node to one peer.
///
/// **Invariant**: the path is multicast only if the peer's last confirmation is at most [`CONFIRM_LIMIT`] old, not
/// counting pauses of this process, and the peer had confirmed multicast continuously for the whole hold time before.
#[derive(Debug)]
pub(crate) struct PathSelector {
    mode: Mode,
    since: BootInstant,
    confirmed_at: Option<BootInstant>,
    /// Time since when the peer has confirmed multicast continuously, while the path is unicast.
    good_since: Option<BootInstant>,
    /// Hold time: the required duration of continuous confirmations.
    hold: Duration,
    /// Time until which a negative report does not count, because this node was paused.
    excused_until: BootInstant,
}

impl PathSelector {
    /// Creates a path that uses unicast until the peer confirms multicast.
    pub(crate) const fn new(now: BootInstant) -> Self {
        let mode = Mode::Unicast;
        Self { mode, since: now, confirmed_at: None, good_since: None, hold: HOLD_FIRST, excused_until: now }
    }

    pub(crate) const fn mode(&self) -> Mode {
        self.mode
    }

    pub(crate) const fn since(&self) -> BootInstant {
        self.since
    }

    /// Processes a report of the peer. Returns the reason if the path has changed.
    pub(crate) fn on_report(&mut self, now: BootInstant, is_heard: bool) -> Option<ModeChangeReason> {
        // An interruption counts even if there was no tick during it.
        let broken = self.expire(now);
        if !is_heard && now < self.excused_until {
            return broken;
        }
        if !is_heard {
            self.confirmed_at = None;
            self.good_since = None;
            return broken.or_else(|| self.fall_back(now).then_some(ModeChangeReason::Denied));
        }
        self.confirmed_at = Some(now);
        let good_since = *self.good_since.get_or_insert(now);
        if self.mode == Mode::Unicast && now.since(good_since) >= self.hold {
            (self.mode, self.since) = (Mode::Multicast, now);
            return Some(ModeChangeReason::Confirmed);
        }
        broken
    }

    /// Checks whether the last confirmation is too old.
    pub(crate) fn expire(&mut self, now: BootInstant) -> Option<ModeChangeReason> {
        if self.is_confirmed(now) {
            return None;
        }
        self.good_since = None;
        self.fall_back(now).then_some(ModeChangeReason::Unconfirmed)
    }

    pub(crate) fn is_confirmed(&self, now: BootInstant) -> bool {
        self.confirmed_at.is_some_and(|at| now.since(at) <= CONFIRM_LIMIT)
    }

    /// Ignores the time in which this node was paused: missing confirmations do not count, nor reports that the peer
    /// did not hear this node.
    pub(crate) fn excuse(&mut self, now: BootInstant, late: Duration) {
        self.excused_until = now + CONFIRM_LIMIT;
        self.confirmed_at = self.confirmed_at.map(|at| (at + late).min(now));
    }

    fn fall_back(&mut self, now: BootInstant) -> bool {
        if self.mode == Mode::Unicast {
            return false;
        }
        let was_stable = now.since(self.since) >= STABLE || self.hold < HOLD_MIN;
        self.hold = if was_stable { HOLD_MIN } else { (self.hold * 2).min(HOLD_MAX) };
        (self.mode, self.since) = (Mode::Unicast, now);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Confirms multicast every second until the path changes, and returns the number of seconds.
    fn seconds_to_multicast(sending: &mut PathSelector, from: u64) -> u64 {
        let mut confirmed = |seconds: &u64| sending.on_report(BootInstant::from_millis((from + seconds) * 1_000), true);
        let at = (0..200).find(|seconds| confirmed(seconds) == Some(ModeChangeReason::Confirmed));
        at.expect("it comes")
    }

    #[test]
    fn each_fallback_doubles_the_hold_time_and_a_stable_period_resets_it() {
        let (mut sending, mut now) = (PathSelector::new(BootInstant::from_millis(0)), 10);
        let mut holds = Vec::new();
        for _ in 0..7 {
            let took = seconds_to_multicast(&mut sending, now);
            holds.push(took);
            now += took + 1;
            assert_eq!(sending.on_report(BootInstant::from_millis(now * 1_000), false), Some(ModeChangeReason::Denied));
        }
        assert_eq!(holds, [1, 5, 10, 20, 40, 60, 60]);
        now += seconds_to_multicast(&mut sending, now);
        for _ in 0..STABLE.as_secs() {
            now += 1;
            assert_eq!(sending.on_report(BootInstant::from_millis(now * 1_000), true), None);
        }
        assert_eq!(sending.on_report(BootInstant::from_millis(now * 1_000), false), Some(ModeChangeReason::Denied));
        assert_eq!(seconds_to_multicast(&mut sending, now), 5);
    }

    #[test]
    fn an_interruption_restarts_the_hold_time() {
        let at = BootInstant::from_millis;
        let mut sending = PathSelector::new(at(0));
        assert_eq!(sending.on_report(at(0), true), None);
        assert_eq!(sending.on_report(at(900), false), None);
        assert_eq!(sending.on_report(at(1_000), true), None);
        assert_eq!(sending.on_report(at(1_999), true), None);
        assert_eq!(sending.on_report(at(2_000), true), Some(ModeChangeReason::Confirmed));
        assert_eq!(sending.expire(at(4_400)), None);
        assert_eq!(sending.expire(at(4_401)), Some(ModeChangeReason::Unconfirmed));
        assert_eq!(sending.on_report(at(5_000), true), None);
        // There was no tick between these two events, but the silence still counts as an interruption.
        assert_eq!(sending.on_report(at(12_000), true), None);
        assert_eq!(sending.mode(), Mode::Unicast);
    }
}
