//! Retention: which snapshots or backups of a system are deleted.
//!
//! **Invariants**: the newest complete one is never deleted. Incomplete ones are neither counted nor deleted, because they
//! may be in progress. A time in the future never displaces another snapshot or backup.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use acp_base::WallTime;
use acp_wire_model::keep::Keep;

const DAY_MS: u64 = 24 * 3_600 * 1_000;

/// Snapshot or backup of a system.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestorePoint<T> {
    /// Time at which it was taken.
    pub taken: WallTime,
    /// Whether it can be restored.
    pub is_complete: bool,
    /// Identifies it for the caller.
    pub id: T,
}

/// Returns the name of the day, week, month or year that contains a time.
type Period = fn(WallTime) -> String;

/// Returns those that exceed the retention. `all` has any order.
pub fn expired<T>(keep: &Keep, now: WallTime, mut all: Vec<RestorePoint<T>>) -> Vec<T> {
    all.retain(|point| point.is_complete && point.taken <= now);
    all.sort_by_key(|point| Reverse(point.taken));
    let periods: [(u32, Period); 4] =
        [(keep.daily, day), (keep.weekly, week), (keep.monthly, month), (keep.yearly, year)];
    let mut left = periods.map(|(count, period)| (count, period, String::new()));
    let mut is_kept = |(at, point): (u32, &RestorePoint<T>)| {
        let mut is_kept = at < keep.last.max(1);
        for (count, period, last) in &mut left {
            let its = period(point.taken);
            if *count > 0 && *last != its {
                (*count, *last, is_kept) = (*count - 1, its, true);
            }
        }
        is_kept
    };
    let old = (0..).zip(all).filter(|(at, point)| !is_kept((*at, point)));
    old.map(|(_at, point)| point.id).collect()
}

/// Returns the backups that exceed the retention, the last one first. `all` is in the order in which they were made.
///
/// The order decides which backups are the last ones, and which one represents its period. Times only assign backups to
/// periods. A retention with periods keeps backups from the future, because the present clock may be the wrong one.
pub fn expired_in_order<T>(keep: &Keep, now: WallTime, mut all: Vec<RestorePoint<T>>) -> Vec<T> {
    all.retain(|point| point.is_complete);
    let last = usize::try_from(keep.last.max(1)).unwrap_or(usize::MAX);
    let mut kept: BTreeSet<usize> = (all.len().saturating_sub(last)..all.len()).collect();
    let periods: [(u32, Period); 4] =
        [(keep.daily, day), (keep.weekly, week), (keep.monthly, month), (keep.yearly, year)];
    for (count, period) in periods.into_iter().filter(|(count, _period)| *count > 0) {
        let mut last_of_period = BTreeMap::new();
        for (at, point) in all.iter().enumerate() {
            if point.taken > now {
                kept.insert(at);
            } else {
                last_of_period.insert(period(point.taken), (point.taken, at));
            }
        }
        let mut found: Vec<(WallTime, usize)> = last_of_period.into_values().collect();
        found.sort_by_key(|found| Reverse(*found));
        kept.extend(found.into_iter().zip(0..count).map(|((_taken, at), _number)| at));
    }
    all.into_iter().enumerate().rev().filter(|(at, _point)| !kept.contains(at)).map(|(_at, point)| point.id).collect()
}

/// Returns the day as in `2026-12-21`, in UTC.
fn day(time: WallTime) -> String {
    beginning(time, 10)
}

/// Returns the number of the week since 1970. That year began on a Thursday, and weeks begin on Monday.
fn week(time: WallTime) -> String {
    ((time.0 / DAY_MS + 3) / 7).to_string()
}

fn month(time: WallTime) -> String {
    beginning(time, 7)
}

fn year(time: WallTime) -> String {
    beginning(time, 4)
}

fn beginning(time: WallTime, length: usize) -> String {
    time.to_string().chars().take(length).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Returns noon of a day in December 2026, or of earlier days if the number is not positive. The 21st is a Monday.
    fn noon(day: i64) -> WallTime {
        const DECEMBER_MS: i64 = 1_796_083_200_000;
        let ms = DECEMBER_MS + (day - 1) * 24 * 3_600_000 + 12 * 3_600_000;
        WallTime(u64::try_from(ms).expect("after 1970"))
    }

    fn points(days: impl IntoIterator<Item = i64>) -> Vec<RestorePoint<i64>> {
        days.into_iter().map(|id| RestorePoint { taken: noon(id), is_complete: true, id }).collect()
    }

    #[test]
    fn the_last_one_of_each_period_is_kept() {
        assert_eq!(noon(21).to_string(), "2026-12-21T12:00:00Z");
        let year = || -400..=21;
        for (keep, kept) in [
            ("1", vec![21]),
            ("3", vec![19, 20, 21]),
            ("daily=3", vec![19, 20, 21]),
            // Sundays, and today.
            ("weekly=3", vec![13, 20, 21]),
            ("monthly=3", vec![-30, 0, 21]),
            ("yearly=5", vec![-334, 21]),
            ("daily=2,weekly=2", vec![20, 21]),
            ("last=1,daily=3,weekly=3,monthly=2,yearly=2", vec![-334, 0, 13, 19, 20, 21]),
        ] {
            let old = expired(&keep.parse().expect("a retention"), noon(21), points(year()));
            let left: Vec<i64> = year().filter(|day| !old.contains(day)).collect();
            assert_eq!(left, kept, "{keep}");
        }
    }

    #[test]
    fn daily_retention_counts_days_with_snapshots() {
        let hours = |hours: &[u64]| {
            let point =
                |id: &u64| RestorePoint { taken: WallTime(noon(21).0 - id * 3_600_000), is_complete: true, id: *id };
            hours.iter().map(point).collect()
        };
        let keep = "daily=2".parse().expect("a retention");
        assert_eq!(expired(&keep, noon(21), hours(&[0, 1, 2, 100, 101, 200])), [1, 2, 101, 200]);
        assert_eq!(expired(&Keep::newest(2), noon(21), hours(&[0, 1, 2, 100])), [2, 100]);
    }

    #[test]
    fn retention_ignores_incomplete_and_future_snapshots() {
        let mut all = points([18, 19, 20, 21, 25]);
        all[2].is_complete = false;
        all[3].is_complete = false;
        assert_eq!(expired(&Keep::newest(1), noon(21), all.clone()), [18]);
        assert_eq!(expired(&Keep::newest(2), noon(21), all.clone()), Vec::<i64>::new());
        all[0].is_complete = false;
        assert_eq!(expired(&Keep::newest(1), noon(21), all), Vec::<i64>::new(), "the only complete one");
    }

    #[test]
    fn a_wrong_clock_does_not_decide_which_backups_are_kept() {
        let old = |keep: &str, now, days: &[i64]| {
            expired_in_order(&keep.parse().expect("a retention"), noon(now), points(days.iter().copied()))
        };
        // The clock was ahead for the first backup, and its time has come or has not.
        assert_eq!(old("2", 21, &[25, 19, 20, 21]), [19, 25]);
        assert_eq!(old("2", 26, &[25, 19, 20, 21]), [19, 25]);
        assert_eq!(old("daily=2", 21, &[25, 19, 20, 21]), [19]);
        assert_eq!(old("weekly=1", 27, &[26, 22, 23]), [22, 26]);
        // The clock is years behind for the last backup.
        assert_eq!(old("daily=3", -900, &[19, 20, 21, -900]), Vec::<i64>::new());
        assert_eq!(old("daily=3", 21, &[19, 20, 21, -900]), Vec::<i64>::new());
        for keep in ["3", "daily=3", "last=1,daily=3,weekly=3,monthly=2,yearly=2"] {
            let by_time = expired(&keep.parse().expect("a retention"), noon(21), points(-400..=21));
            assert_eq!(old(keep, 21, &Vec::from_iter(-400..=21)), by_time, "{keep} with a correct clock");
        }
    }

    proptest! {
        /// Applying a retention after each backup keeps the same ones as applying it once in the end.
        #[test]
        fn earlier_deletions_match_the_current_retention(
            days in proptest::collection::btree_set(-800..21_i64, 1..60),
            keep in (0..4_u32, 0..4_u32, 0..4_u32, 0..4_u32, 0..4_u32),
        ) {
            let (last, daily, weekly, monthly, yearly) = keep;
            let keep = Keep { last, daily, weekly, monthly, yearly };
            let mut left = Vec::new();
            for day in &days {
                left.push(*day);
                let old = expired(&keep, noon(*day), points(left.clone()));
                left.retain(|day| !old.contains(day));
                prop_assert_eq!(left.last(), Some(day), "the newest one stays");
            }
            let old = expired(&keep, noon(21), points(days.clone()));
            let at_once: Vec<i64> = days.into_iter().filter(|day| !old.contains(day)).collect();
            prop_assert_eq!(left, at_once);
        }
    }
}
