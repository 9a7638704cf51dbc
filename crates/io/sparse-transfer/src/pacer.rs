//! Limit for the rate at which data is sent.

use std::{
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

/// Size of the pieces between which a sender waits.
pub const PACED_BYTES: usize = 64 << 10;
/// Unused time that a sender may make up for, because it also pauses for other reasons.
const CREDIT: Duration = Duration::from_millis(500);

/// Tells senders when to send. All of them together stay within the rate.
#[derive(Debug, Default)]
pub struct Pacer(Mutex<(u64, Option<Instant>)>);

impl Pacer {
    /// Returns one without a limit.
    pub const fn new() -> Self {
        Self(Mutex::new((0, None)))
    }

    /// Sets the bytes per second; 0: no limit.
    pub fn set_rate(&self, rate_bytes: u64) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).0 = rate_bytes;
    }

    /// Returns the bytes per second; 0: no limit.
    pub fn rate_bytes(&self) -> u64 {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).0
    }

    /// Blocks the thread until a piece may be sent.
    pub fn wait(&self, bytes: usize) {
        std::thread::sleep(self.delay(bytes, Instant::now()));
    }

    /// Does the same without blocking.
    pub async fn pause(&self, bytes: usize) {
        let delay = self.delay(bytes, Instant::now());
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
    }

    /// Reserves the time for a piece. Returns how long its sender must wait.
    fn delay(&self, bytes: usize, now: Instant) -> Duration {
        let (rate_bytes, next) = &mut *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(nanos) = (bytes as u64 * 1_000_000_000).checked_div(*rate_bytes) else { return Duration::ZERO };
        let begin = next.map_or(now, |next| next.max(now.checked_sub(CREDIT).unwrap_or(now)));
        next.insert(begin + Duration::from_nanos(nanos)).saturating_duration_since(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn senders_share_the_rate_and_an_idle_time_gives_little_credit() {
        let (pacer, now) = (Pacer::default(), Instant::now());
        assert_eq!(pacer.delay(1_000, now), Duration::ZERO);
        pacer.set_rate(1_000);
        assert_eq!([pacer.delay(1_000, now), pacer.delay(1_000, now)].map(|delay| delay.as_secs()), [1, 2]);
        assert_eq!(pacer.delay(1_000, now + Duration::from_secs(60)), Duration::from_secs(1) - CREDIT);
    }
}
