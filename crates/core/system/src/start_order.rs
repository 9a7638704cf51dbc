//! Order in which systems start and stop with their node. Each system has a number: the lowest number starts first and
//! stops last.

use std::{collections::BTreeSet, time::Duration};

/// Maximum time that systems wait for those with a lower number. A system that never starts must not block the others.
pub const TURN_MAX: Duration = Duration::from_secs(60);

/// Returns the number that starts now: the lowest waiting one, unless a lower one is still starting. `waited` is the
/// time since the last start.
pub fn to_start(waiting: &BTreeSet<u32>, on_their_way: &BTreeSet<u32>, waited: Duration) -> Option<u32> {
    let next = *waiting.first()?;
    let is_free = waited >= TURN_MAX || on_their_way.range(..next).next().is_none();
    is_free.then_some(next)
}

/// Time after which all remaining systems stop together when their host shuts down.
const ORDERED_STOP_MAX: Duration = Duration::from_secs(10 * 60);

/// Time that guests can use when their host shuts down. systemd ends a shutdown by force after 30 minutes.
const HOST_SHUTDOWN_MAX: Duration = Duration::from_secs(28 * 60);

/// Returns how long a guest with this stop time waits for those with higher numbers when its host shuts down. Its own
/// time is more important than the order.
pub fn stop_wait_max(stop_time: Duration) -> Duration {
    HOST_SHUTDOWN_MAX.saturating_sub(stop_time).min(ORDERED_STOP_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_system_starts_after_the_previous_one_or_a_timeout() {
        let set = |numbers: &[u32]| numbers.iter().copied().collect::<BTreeSet<_>>();
        let short = Duration::from_secs(1);
        assert_eq!(to_start(&set(&[]), &set(&[1]), short), None);
        assert_eq!(to_start(&set(&[10, 50]), &set(&[]), short), Some(10));
        assert_eq!(to_start(&set(&[50]), &set(&[10]), short), None);
        assert_eq!(to_start(&set(&[50]), &set(&[50, 90]), short), Some(50), "those of one number start together");
        assert_eq!(to_start(&set(&[50]), &set(&[10]), TURN_MAX), Some(50));
    }

    #[test]
    fn a_slow_guest_stops_early_enough_for_systemd() {
        let minutes = |count: u64| Duration::from_secs(60 * count);
        assert_eq!([5, 20, 60].map(|time| stop_wait_max(minutes(time))), [10, 8, 0].map(minutes));
    }
}
