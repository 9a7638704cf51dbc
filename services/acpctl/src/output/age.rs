//! Ages in a short form.

/// Age from which a row is marked as stale. Its reporter sends measurements every few seconds.
pub(crate) const STALE_MS: u64 = 30_000;

const SECOND: u64 = 1_000;
const TENS: u64 = 10 * SECOND;
const MINUTE: u64 = 60 * SECOND;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;

/// Returns an age in its largest unit. Below 10 units, also with the next smaller one.
pub(crate) fn age(ms: u64) -> String {
    match ms {
        0..MINUTE => format!("{}s", ms / SECOND),
        MINUTE..HOUR => two(ms, MINUTE, "m", SECOND, "s"),
        HOUR..DAY => two(ms, HOUR, "h", MINUTE, "m"),
        DAY.. => two(ms, DAY, "d", HOUR, "h"),
    }
}

/// Returns an age for a sentence. Below 10 s, it has a decimal.
pub(crate) fn ago(ms: u64) -> String {
    match ms {
        0..TENS => format!("{}.{} s ago", ms / SECOND, ms % SECOND / 100),
        TENS.. => format!("{} ago", age(ms)),
    }
}

/// Returns the time until `at_ms`, both in milliseconds since 1970. It is rounded up, so that a new key for one hour
/// shows `1h`.
pub(crate) fn until(at_ms: u64, now_ms: u64) -> String {
    match at_ms.checked_sub(now_ms) {
        None | Some(0) => "expired".to_owned(),
        Some(left) => format!("in {}", age(left.saturating_add(SECOND - 1))),
    }
}

fn two(ms: u64, unit: u64, name: &str, next: u64, next_name: &str) -> String {
    let (whole, rest) = (ms / unit, ms % unit / next);
    if whole < 10 && rest > 0 { format!("{whole}{name}{rest}{next_name}") } else { format!("{whole}{name}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn past_and_future_times_are_formatted() {
        assert_eq!(ago(1_250), "1.2 s ago");
        assert_eq!(ago(65_000), "1m5s ago");
        assert_eq!(until(160_000, 100_000), "in 1m");
        assert_eq!(until(HOUR, 200), "in 1h");
        assert_eq!(until(100_000, 100_000), "expired");
        assert_eq!(until(1, 100_000), "expired");
    }

    #[test]
    fn ages_are_short() {
        for (ms, expected) in [
            (0, "0s"),
            (999, "0s"),
            (59_999, "59s"),
            (60_000, "1m"),
            (90_000, "1m30s"),
            (11 * MINUTE + 5 * SECOND, "11m"),
            (2 * HOUR + 5 * MINUTE, "2h5m"),
            (23 * HOUR + 59 * MINUTE, "23h"),
            (3 * DAY + 4 * HOUR, "3d4h"),
            (400 * DAY, "400d"),
        ] {
            assert_eq!(age(ms), expected);
        }
    }
}
