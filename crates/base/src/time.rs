//! Timestamps. This crate does not read clocks; that is done by crates that make system calls.

use std::{fmt, time::Duration};

use serde::{Deserialize, Serialize};

/// Time of `CLOCK_BOOTTIME` in nanoseconds. The clock is monotonic and continues while the host is suspended. Times are
/// comparable only on the same host and until it restarts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BootInstant(u64);

impl BootInstant {
    /// Creates the time this number of nanoseconds after boot.
    pub const fn from_nanos(nanos: u64) -> Self {
        Self(nanos)
    }

    /// Creates the time this number of milliseconds after boot, for tests and simulations.
    pub const fn from_millis(millis: u64) -> Self {
        Self(millis * 1_000_000)
    }

    /// Returns the nanoseconds since boot.
    pub const fn as_nanos(self) -> u64 {
        self.0
    }

    /// Returns the duration since `earlier`; zero if `earlier` is in the future.
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl std::ops::Add<Duration> for BootInstant {
    type Output = Self;

    fn add(self, delta: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(delta.as_nanos()).unwrap_or(u64::MAX)))
    }
}

/// Wall clock time in milliseconds since the Unix epoch, for users and for the log. Never use it for decisions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct WallTime(pub u64);

impl WallTime {
    /// Returns how many milliseconds the clocks of a zone like `Europe/Oslo` are ahead of UTC at this time; 0 if the
    /// host does not know the zone.
    pub fn offset_ms(self, zone: &str) -> i64 {
        let time = i64::try_from(self.0).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
        time.zip(jiff::tz::TimeZone::get(zone).ok())
            .map_or(0, |(time, zone)| i64::from(zone.to_offset(time).seconds()) * 1_000)
    }
}

/// Formats the time in UTC with a resolution of one second (RFC 3339). Times that no calendar covers are shown in
/// milliseconds.
impl fmt::Display for WallTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = i64::try_from(self.0 / 1_000).ok();
        match seconds.and_then(|seconds| jiff::Timestamp::from_second(seconds).ok()) {
            Some(instant) => instant.fmt(f),
            None => write!(f, "{} ms after 1970", self.0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wall_time_is_formatted_as_rfc_3339() {
        assert_eq!(WallTime(1_795_296_892_345).to_string(), "2026-11-21T21:34:52Z");
        assert_eq!(WallTime(0).to_string(), "1970-01-01T00:00:00Z");
        assert_eq!(WallTime(u64::MAX).to_string(), "18446744073709551615 ms after 1970");
    }
}
