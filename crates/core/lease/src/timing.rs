//! Times of leases.

use std::time::Duration;

use acp_wire_api::hub::RenewSessionReply;

/// Lifetime of a session and the times derived from it: renewal after a sixth, pause after a half, kill after three
/// quarters.
///
/// The proportions are fixed, because each part has a purpose. Two renewals may be lost before the pause. Between pause
/// and kill, a late renewal saves the guest, even after a change of the leader. The time between the kill and the end
/// of the session covers the duration of the kill and clock drift. Renewals are frequent so that sessions can be short:
/// when a node dies, the rest of its session is the longest part of the failover time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    ttl: Duration,
    pause: Duration,
    kill: Duration,
}

/// Shortest lifetime. With a shorter one, a busy disk or CPU would cause pauses of guests.
const TTL_MIN: Duration = Duration::from_secs(1);

/// Longest lifetime. The failover of a dead node's systems takes that long.
pub(crate) const TTL_MAX: Duration = Duration::from_secs(600);

/// Error: the times are not valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TimingError {
    /// The lifetime is too short or too long.
    #[error("a session of {ttl:?} is not between 1 s and 600 s")]
    Ttl {
        /// The given lifetime.
        ttl: Duration,
    },
    /// The times in a reply leave too little reserve between them.
    #[error(
        "the times between the pause after {pause:?}, the kill after {kill:?} and the end of the session after \
         {ttl:?} are too short"
    )]
    Proportion {
        /// Lifetime of the session.
        ttl: Duration,
        /// Time until the processors are paused.
        pause: Duration,
        /// Time until the machine is killed.
        kill: Duration,
    },
}

impl Timing {
    /// Default lifetime of 6 s: renewal every second, pause after 3 s, kill after 4.5 s.
    pub const DEFAULT: Self =
        Self { ttl: Duration::from_secs(6), pause: Duration::from_secs(3), kill: Duration::from_millis(4_500) };

    /// Times while failover is off: guests continue to run for a month without renewals. That is much longer than
    /// failover can be off.
    pub const RESTING: Self = Self {
        ttl: Duration::from_secs(62 * 86_400),
        pause: Duration::from_secs(31 * 86_400),
        kill: Duration::from_secs(32 * 86_400),
    };

    /// Calculates the times for this lifetime.
    pub fn of_ttl(ttl: Duration) -> Result<Self, TimingError> {
        if ttl < TTL_MIN || ttl > TTL_MAX {
            return Err(TimingError::Ttl { ttl });
        }
        Ok(Self { ttl, pause: ttl / 2, kill: ttl / 4 * 3 })
    }

    /// Returns the times from a leader's reply. They may be shorter than those that this version would use, but not
    /// longer.
    pub fn of_reply(reply: &RenewSessionReply) -> Result<Self, TimingError> {
        let millis = Duration::from_millis;
        let (ttl, pause, kill) = (millis(reply.ttl_ms), millis(reply.pause_ms), millis(reply.kill_ms));
        let most = if ttl == Self::RESTING.ttl { Self::RESTING } else { Self::of_ttl(ttl)? };
        if pause > most.pause || kill > most.kill || pause >= kill {
            return Err(TimingError::Proportion { ttl, pause, kill });
        }
        Ok(Self { ttl, pause, kill })
    }

    /// Returns how long the leader keeps a lease for its holder after the arrival of the last renewal.
    pub const fn ttl(&self) -> Duration {
        self.ttl
    }

    /// Returns the time until the processors are paused, counted from when the last successful renewal was sent.
    pub const fn pause(&self) -> Duration {
        self.pause
    }

    /// Returns the time until the machine is killed, counted in the same way.
    pub const fn kill(&self) -> Duration {
        self.kill
    }

    /// Returns the interval of renewals. It is the same while failover is off, so that nodes soon learn when it is on
    /// again.
    pub fn renewal(&self) -> Duration {
        if *self == Self::RESTING { Self::DEFAULT.renewal() } else { self.ttl / 6 }
    }

    /// Returns the time limit for one renewal. It is long enough for a grant on busy disks, and short enough that there
    /// is time for another attempt before the kill if the leader has died.
    pub fn renewal_limit(&self) -> Duration {
        self.renewal() * 3 / 2
    }
}

impl Default for Timing {
    fn default() -> Self {
        Self::DEFAULT
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reply(ttl_ms: u64, pause_ms: u64, kill_ms: u64) -> RenewSessionReply {
        RenewSessionReply { ttl_ms, pause_ms, kill_ms, leases: Vec::new() }
    }

    #[test]
    fn default_timing_matches_the_design() {
        let timing = Timing::of_ttl(Duration::from_secs(6)).expect("within the bounds");
        assert_eq!(timing, Timing::DEFAULT);
        assert_eq!(timing.renewal(), Duration::from_secs(1));
    }

    #[test]
    fn sessions_too_short_or_too_long_are_refused() {
        for millis in [0, 999, 600_001] {
            let ttl = Duration::from_millis(millis);
            assert_eq!(Timing::of_ttl(ttl), Err(TimingError::Ttl { ttl }));
        }
    }

    #[test]
    fn a_reply_without_safety_margins_is_rejected() {
        assert_eq!(Timing::of_reply(&reply(6_000, 3_000, 4_500)), Ok(Timing::DEFAULT));
        assert!(Timing::of_reply(&reply(6_000, 1_000, 2_000)).is_ok(), "an earlier end is safe");
        for (pause, kill) in [(3_001, 4_500), (3_000, 4_501), (3_000, 3_000), (2_500, 2_000)] {
            let refused = Timing::of_reply(&reply(6_000, pause, kill));
            assert!(matches!(refused, Err(TimingError::Proportion { .. })), "{pause} {kill}: {refused:?}");
        }
        assert!(matches!(Timing::of_reply(&reply(0, 0, 0)), Err(TimingError::Ttl { .. })));
    }
}
