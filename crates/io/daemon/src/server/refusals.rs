//! Rate limit for log messages about rejected calls.

use std::time::{Duration, Instant};

use acp_base::Mutex;

/// Maximum number of log messages per period. It is enough to see who does what wrong.
const LINES_MAX: u32 = 20;
/// Length of a period.
const PERIOD: Duration = Duration::from_secs(1);

/// Counts rejections. Daemons can use it for their own rejections too.
#[derive(Debug, Default)]
pub struct Refusals {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    began: Option<Instant>,
    lines: u32,
    omitted: u64,
}

impl Refusals {
    /// Counts a rejection. If it should be logged, returns the number of rejections since the last log message that
    /// were not logged.
    pub fn admit(&self) -> Option<u64> {
        self.admit_at(Instant::now())
    }

    fn admit_at(&self, now: Instant) -> Option<u64> {
        let mut state = self.state.lock();
        if state.began.is_none_or(|began| now.duration_since(began) >= PERIOD) {
            (state.began, state.lines) = (Some(now), 0);
        }
        if state.lines == LINES_MAX {
            state.omitted += 1;
            return None;
        }
        state.lines += 1;
        Some(std::mem::take(&mut state.omitted))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejection_logs_are_rate_limited_with_a_suppressed_count() {
        let refusals = Refusals::default();
        let now = Instant::now();
        let said = (0..1_000).filter(|_| refusals.admit_at(now) == Some(0)).count();
        assert_eq!(said, 20);
        assert_eq!(refusals.admit_at(now + PERIOD), Some(980));
        assert_eq!(refusals.admit_at(now + PERIOD), Some(0));
    }
}
