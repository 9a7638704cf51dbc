//! Clocks and IDs. The core crates have no access to them and receive them as parameters.

use std::{
    sync::LazyLock,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use acp_base::{BootInstant, Uid, WallTime};
use rustix::time::{ClockId, clock_gettime};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};

/// Uptime of the host from which the wall clock is assumed to be set. Before that, it may be wrong by years.
const CLOCK_SET_AFTER: Duration = Duration::from_secs(300);

/// Returns the current time of `CLOCK_BOOTTIME`.
pub fn boot_now() -> BootInstant {
    let now = clock_gettime(ClockId::Boottime);
    let seconds = u64::try_from(now.tv_sec).unwrap_or(0);
    let nanos = u64::try_from(now.tv_nsec).unwrap_or(0);
    BootInstant::from_nanos(seconds.saturating_mul(1_000_000_000).saturating_add(nanos))
}

/// Returns the current time of the wall clock.
pub fn wall_now() -> WallTime {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    WallTime(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}

/// Returns the wall clock time for code that removes old data. Returns `None` shortly after the start of the host,
/// because the clock may be wrong by years.
pub fn wall_settled() -> Option<WallTime> {
    (boot_now() >= BootInstant::default() + CLOCK_SET_AFTER).then(wall_now)
}

/// Generates a new unique ID.
pub fn new_uid() -> Uid {
    Uid::from(uuid::Uuid::now_v7())
}

/// Returns the processor time that the current thread has used.
pub(crate) fn thread_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}

/// Returns a timer that is due now, and then at each multiple of the period since the first such timer. So the periodic tasks of a daemon
/// share their wake-ups, which are most of the processor time of an idle node. Missed ticks are skipped.
pub fn every(period: Duration) -> Interval {
    static FIRST: LazyLock<Instant> = LazyLock::new(Instant::now);
    let (first, now) = (*FIRST, Instant::now());
    let late = now.saturating_duration_since(first).as_nanos() % period.as_nanos().max(1);
    let mut ticks = interval_at(now - Duration::from_nanos_u128(late), period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    ticks
}
