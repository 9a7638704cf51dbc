//! Forecast of the day on which a pool is full.

/// Minimum number of daily changes. A single import affects the averages of two days.
const CHANGES_MIN: usize = 4;

/// Longest forecast in days. The history is too coarse for slower growth.
const DAYS_MAX: u32 = 365;

/// Returns the days until no space is left, rounded up. `daily_free_bytes` has the average of each past day.
///
/// The rate is the median of the daily changes, so that a single import or enlargement does not determine it.
pub fn days_until_full(daily_free_bytes: &[Option<f64>], free_bytes: f64) -> Option<u32> {
    let mut losses: Vec<f64> = daily_free_bytes.windows(2).filter_map(|days| Some(days[0]? - days[1]?)).collect();
    losses.sort_by(f64::total_cmp);
    let rate = (losses.len() >= CHANGES_MIN).then(|| losses[(losses.len() - 1) / 2]).filter(|rate| *rate > 0.0)?;
    (1..=DAYS_MAX).find(|days| f64::from(*days) * rate >= free_bytes)
}
