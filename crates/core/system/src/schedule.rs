//! Schedules: when the next snapshot or backup of a system is due, its name, and which old ones are deleted.
//!
//! **Invariant**: the newest snapshots of a schedule are kept.

mod names;
mod thinning;

use acp_base::{Name, WallTime};
use acp_wire_model::{Object, keep::Keep, schedule::ScheduleSpec, share::mounts_disk_of};

pub use self::names::ScheduleNames;
use crate::retention::{RestorePoint, expired};

const DAY_MS: u64 = 24 * 3_600 * 1_000;

/// Number of digits of a date with a time.
const DIGITS: usize = 14;

/// Returns whether a snapshot is due. A missed snapshot is made up for. The first snapshot of a system is due
/// immediately. `offset_ms` is like [`WallTime::offset_ms`].
pub fn is_due(
    spec: &ScheduleSpec,
    now: WallTime,
    last: Option<WallTime>,
    offset_ms: impl Fn(WallTime, &str) -> i64,
) -> bool {
    let offset = |time| spec.time_zone.as_deref().map_or(0, |zone| offset_ms(time, zone));
    // The hour that repeats in autumn must not repeat a daily snapshot, nor pause more frequent ones.
    let is_daily = u64::from(spec.every_s.get()) * 1_000 >= DAY_MS;
    last.is_none_or(|last| {
        last.0.saturating_add_signed(offset(if is_daily { last } else { now }))
            < begin(spec, now.0.saturating_add_signed(offset(now)))
    })
}

/// Returns the time of the last snapshot. Ignores snapshots with a time in the future, which come from a clock that was
/// ahead. Otherwise there would be no new ones until then.
pub fn last(now: WallTime, taken: impl Iterator<Item = WallTime>) -> Option<WallTime> {
    taken.filter(|taken| *taken <= now).max()
}

/// Returns the start of the current period.
fn begin(spec: &ScheduleSpec, now_ms: u64) -> u64 {
    let every_ms = u64::from(spec.every_s.get()) * 1_000;
    let at_ms = u64::from(spec.minute().unwrap_or(0)) * 60_000;
    // The offset of one day keeps the difference from becoming negative.
    now_ms.saturating_sub((now_ms + DAY_MS - at_ms) % every_ms.max(1))
}

/// Returns the time from which the backups or snapshots of a schedule are recent. Retention does not delete recent ones, so
/// an additional one, for example after an accident, displaces none.
///
/// Recent are those of the last intervals, as many as the retention would keep one after the other. A retention with periods
/// also keeps the last 24 hours. `offset_ms` is like [`WallTime::offset_ms`].
pub fn recent_since(spec: &ScheduleSpec, now: WallTime, offset_ms: impl Fn(WallTime, &str) -> i64) -> WallTime {
    let (keep, every_ms) = (&spec.keep, u64::from(spec.every_s.get()) * 1_000);
    let periods = [(keep.daily, 1), (keep.weekly, 7), (keep.monthly, 28), (keep.yearly, 365)];
    // If no period is longer than the interval, each one has a period of its own.
    let counts = periods.into_iter().filter(|(_count, days)| days * DAY_MS <= every_ms).map(|(count, _days)| count);
    let earlier = counts.fold(keep.last, u32::max).saturating_sub(1);
    let local_ms = now.0.saturating_add_signed(spec.time_zone.as_deref().map_or(0, |zone| offset_ms(now, zone)));
    let age_ms = local_ms - begin(spec, local_ms) + u64::from(earlier) * every_ms;
    WallTime(now.0.saturating_sub(if keep.total() > keep.last { age_ms.max(DAY_MS) } else { age_ms }))
}

/// Returns the name of a snapshot that is taken now, like `nightly-20261221023000`, or `None` if it is too long.
pub fn name(schedule: &Name, now: WallTime) -> Option<Name> {
    let digits: String = now.to_string().chars().filter(char::is_ascii_digit).take(DIGITS).collect();
    format!("{schedule}-{digits}").parse().ok()
}

/// Number of layers that schedules leave free on each disk, for manual snapshots.
pub const LAYERS_FREE: u32 = 2;

/// Maximum number of snapshots of a system that all of its schedules keep together. A disk can consist of 16 files: these
/// layers, those that stay free, the disk itself, and its image.
pub const KEPT_MAX: u32 = 12;

/// Returns how many snapshots of a system a schedule may have. `keep` is its own setting, and `all` is the sum for all
/// schedules of the system. Each schedule gets its share of the limit.
pub fn room(keep: u32, all: u32) -> u32 {
    (keep.saturating_mul(KEPT_MAX) / all.max(1)).max(1)
}

/// Returns the snapshots of a schedule to delete, so that at most `room` remain. Those that the retention asks for come
/// first, the newest one first. Recent ones, taken from `recent` on, get the remaining room, and are thinned out to fit.
pub fn to_forget(
    keep: &Keep,
    room: u32,
    (recent, now): (WallTime, WallTime),
    mut own: Vec<RestorePoint<Name>>,
) -> Vec<Name> {
    let taken = |id: &Name| own.iter().find(|point| point.id == *id).map(|point| point.taken);
    let (mut spare, mut old) = (Vec::new(), Vec::new());
    for id in expired(keep, now, own.clone()) {
        match taken(&id).filter(|taken| *taken >= recent) {
            Some(taken) => spare.push((taken, id)),
            None => old.push(id),
        }
    }
    own.retain(|point| !old.contains(&point.id) && spare.iter().all(|(_taken, id)| *id != point.id));
    let left = usize::try_from(room).unwrap_or(usize::MAX).saturating_sub(own.len());
    let fixed: Vec<WallTime> = own.iter().filter(|point| point.is_complete).map(|point| point.taken).collect();
    old.extend(thinning::thin_out(spare, left, &fixed, (recent, now)));
    old.extend(expired(&Keep::newest(room), now, own));
    old
}

/// Returns whether a schedule may delete one of its `complete` snapshots, because a disk has no layer left for the next one.
/// `layers` counts the layers of the disks; `before` is that number at the last such deletion since the last snapshot. If that
/// deletion has freed no layer, for example because merges fail, further ones would only destroy the remaining snapshots.
pub fn may_make_room(complete: usize, layers: usize, before: Option<usize>) -> bool {
    complete > 1 && before != Some(layers)
}

/// Returns the other containers whose volumes these systems mount. The snapshots of the systems lack that data.
pub fn volume_holders(systems: &[Object], shares: &[Object], mut others: Vec<Object>) -> Vec<Object> {
    others.retain(|holder| {
        systems.iter().all(|system| system.uid != holder.uid)
            && systems.iter().any(|system| mounts_disk_of(system, holder, shares))
    });
    others
}

/// Returns the bytes per second that each of several senders may use now; 0: there is no limit. `hours` is like `22:00-06:00`.
pub fn share_of_bandwidth(
    limit: Option<acp_base::ByteSize>,
    hours: Option<&str>,
    senders: usize,
    now: WallTime,
) -> u64 {
    let minute = now.0 % DAY_MS / 60_000;
    let applies = hours.and_then(acp_wire_model::schedule::hours_of_day).is_none_or(|(begin, end)| {
        let (has_begun, has_ended) = (minute >= begin.into(), minute >= end.into());
        if begin < end { has_begun && !has_ended } else { has_begun || !has_ended }
    });
    limit.filter(|_| applies).map_or(0, |limit| (limit.0 / senders.max(1) as u64).max(1))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn nightly(keep: u32) -> ScheduleSpec {
        serde_json::from_value(json!({"systems": "*", "at": "02:30", "keep": keep})).expect("a spec")
    }

    fn is_due_in_utc(spec: &ScheduleSpec, now: WallTime, last: Option<WallTime>) -> bool {
        is_due(spec, now, last, |_time, _zone| 0)
    }

    #[test]
    fn a_daily_snapshot_follows_its_time_zone_and_is_taken_once_when_clocks_change() {
        let spec = ScheduleSpec { time_zone: Some("Europe/Oslo".to_owned()), ..nightly(7) };
        let offset = |time, _zone: &str| if time < at("20 01:00") { 7_200_000 } else { 3_600_000 };
        for (now, last, due) in [
            ("20 00:29", "19 00:30", false),
            ("20 00:30", "19 00:30", true),
            ("20 01:31", "20 00:30", false),
            ("21 00:31", "20 00:30", false),
            ("21 01:30", "20 00:30", true),
        ] {
            assert_eq!(is_due(&spec, at(now), Some(at(last)), offset), due, "{now} after {last}");
        }
    }

    fn at(text: &str) -> WallTime {
        let (day, hour, minute) = (text[..2].parse::<u64>(), text[3..5].parse::<u64>(), text[6..].parse::<u64>());
        let minutes = (day.expect("a day") * 24 + hour.expect("an hour")) * 60 + minute.expect("a minute");
        WallTime(minutes * 60_000)
    }

    #[test]
    fn a_daily_snapshot_is_due_at_its_time_or_later_if_missed() {
        let spec = nightly(7);
        for (now, last, due) in [
            ("20 12:00", None, true),
            ("20 02:29", Some("19 02:30"), false),
            ("20 02:30", Some("19 02:30"), true),
            ("20 02:31", Some("20 02:30"), false),
            ("25 18:00", Some("20 02:30"), true),
            ("25 18:01", Some("25 18:00"), false),
            ("26 02:30", Some("25 18:00"), true),
            ("00 00:00", Some("00 00:00"), false),
        ] {
            assert_eq!(is_due_in_utc(&spec, at(now), last.map(at)), due, "{now} after {last:?}");
        }
        let hourly: ScheduleSpec = serde_json::from_value(json!({"systems": "*", "every_s": 3600})).expect("a spec");
        assert!(is_due_in_utc(&hourly, at("20 13:00"), Some(at("20 12:59"))));
        assert!(!is_due_in_utc(&hourly, at("20 13:59"), Some(at("20 13:00"))));
    }

    #[test]
    fn a_snapshot_with_a_future_time_does_not_block_new_ones() {
        let (now, taken) = (at("20 02:30"), ["19 02:30", "99 02:30"].map(at));
        assert!(is_due_in_utc(&nightly(7), now, last(now, taken.into_iter())));
        assert_eq!(last(now, [now].into_iter()), Some(now));
    }

    #[test]
    fn schedules_share_the_layer_limit_of_a_disk() {
        assert_eq!([room(12, 12), room(7, 7), room(7, 8), room(1, 8)], [12, 12, 10, 1]);
        assert_eq!([room(12, 19), room(7, 19)], [7, 4]);
        assert_eq!([room(12, 37), room(12, 37), room(12, 37), room(1, 37)], [3, 3, 3, 1], "each keeps one at least");
    }

    #[test]
    fn retention_keeps_the_newest_snapshots() {
        let schedule: Name = "nightly".parse().expect("a name");
        let taken = name(&schedule, WallTime(1_795_296_892_345)).expect("it fits");
        assert_eq!(taken.as_str(), "nightly-20261121213452");
        let snapshot = |day: &str| name(&schedule, at(day)).expect("it fits");
        let own = |days: &[&str]| {
            let point = |day: &&str| RestorePoint { taken: at(day), is_complete: true, id: snapshot(day) };
            days.iter().map(point).collect()
        };
        let (now, days) = (at("09 02:30"), ["03 02:30", "01 02:30", "02 02:30", "02 12:00"]);
        let forget = |keep: &str, room| to_forget(&keep.parse().expect("a retention"), room, (now, now), own(&days));
        assert_eq!(forget("3", 12), [snapshot("01 02:30")]);
        assert_eq!(forget("daily=3", 12), [snapshot("02 02:30")]);
        assert_eq!(forget("daily=3", 2), [snapshot("02 02:30"), snapshot("01 02:30")], "its disks have less room");
        assert_eq!(forget("4", 12), Vec::<Name>::new());
    }

    fn spec(every_s: u32, keep: &str) -> ScheduleSpec {
        serde_json::from_value(json!({"systems": "*", "at": "02:30", "every_s": every_s, "keep": keep}))
            .expect("a spec")
    }

    #[test]
    fn the_intervals_that_the_retention_counts_and_the_last_day_of_its_periods_are_recent() {
        for (every_s, keep, since) in [
            (86_400, "daily=7,weekly=4", "14 02:30"),
            (86_400, "7", "14 02:30"),
            (86_400, "1", "20 02:30"),
            (86_400, "weekly=4", "19 10:05"),
            (3_600, "daily=7", "19 10:05"),
            (3_600, "3", "20 07:30"),
        ] {
            assert_eq!(recent_since(&spec(every_s, keep), at("20 10:05"), |_time, _zone| 0), at(since), "{keep}");
        }
        let east = ScheduleSpec { time_zone: Some("Europe/Oslo".to_owned()), ..nightly(1) };
        assert_eq!(recent_since(&east, at("20 10:05"), |_time, _zone| 3_600_000), at("20 01:30"));
    }

    #[test]
    fn a_snapshot_displaces_no_recent_one_while_the_disks_have_room() {
        let (hourly, now) = (spec(3_600, "daily=2"), at("20 10:30"));
        let snapshot = |time: &str| name(&"hourly".parse().expect("a name"), at(time)).expect("it fits");
        let own = ["17 23:30", "18 23:30", "20 08:30", "20 09:30", "20 10:30"].map(|time| RestorePoint {
            taken: at(time),
            is_complete: true,
            id: snapshot(time),
        });
        let recent = recent_since(&hourly, now, |_time, _zone| 0);
        let forget = |room| to_forget(&hourly.keep, room, (recent, now), own.to_vec());
        assert_eq!(forget(room(2, 2)), [snapshot("17 23:30")]);
        assert_eq!(forget(3), ["17 23:30", "20 08:30"].map(snapshot), "the daily ones stay");
    }

    #[test]
    fn hourly_snapshots_that_exceed_the_limit_still_cover_the_last_day() {
        let (hourly, mut own) = (spec(3_600, "daily=7"), Vec::new());
        for hour in 0..24 * 10 {
            let now = WallTime(at("10 00:30").0 + hour * 3_600_000);
            let id = name(&"hourly".parse().expect("a name"), now).expect("it fits");
            own.push(RestorePoint { taken: now, is_complete: true, id });
            let recent = recent_since(&hourly, now, |_time, _zone| 0);
            let old = to_forget(&hourly.keep, KEPT_MAX, (recent, now), own.clone());
            own.retain(|point| !old.contains(&point.id));
            assert!(own.len() <= 12, "{own:?}");
            let ages: Vec<u64> = own.iter().map(|point| (now.0 - point.taken.0) / 3_600_000).collect();
            for accident in (1..24).filter(|_age| hour >= 24 * 7) {
                let lost = ages.iter().filter_map(|age| age.checked_sub(accident)).min().expect("an older one");
                assert!(lost < 2 * accident, "{lost} h are lost before an accident {accident} h ago: {ages:?}");
            }
        }
    }

    #[test]
    fn a_schedule_includes_the_containers_whose_volumes_its_systems_mount() {
        let object = |kind: &str, number: u128, name: &str, spec: serde_json::Value| -> Object {
            let uid = acp_base::Uid::from_u128(number);
            let object = json!({ "kind": kind, "name": name, "uid": uid, "version": 1, "spec": spec });
            serde_json::from_value(object).expect("an object")
        };
        let place = |volume: &str| json!({ "pool": "default", "volume": volume });
        let shares = [object("share", 1, "data", place("data")), object("share", 2, "other", place("other"))];
        let holder = |number, name, node: &str, volume| {
            object("system", number, name, json!({ "node": node, "disks": { "data": place(volume) } }))
        };
        let all = vec![
            object("system", 3, "web", json!({ "node": "n1", "shares": { "data": {} } })),
            holder(4, "init", "n1", "data"),
            holder(5, "far", "n2", "data"),
            holder(6, "apart", "n1", "other"),
        ];
        assert_eq!(volume_holders(&all[..1], &shares, all.clone()), all[1..2]);
        assert_eq!(volume_holders(&all[..2], &shares, all.clone()), [], "it matches the filter itself");
    }

    #[test]
    fn a_deletion_that_frees_no_layer_is_not_followed_by_another() {
        assert!(may_make_room(12, 16, None) && may_make_room(11, 15, Some(16)));
        assert!(!may_make_room(11, 16, Some(16)) && !may_make_room(1, 16, None));
    }
}
