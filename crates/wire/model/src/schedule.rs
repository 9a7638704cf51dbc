//! A schedule: regular snapshots, backups or replicas of systems.

use acp_base::{ByteSize, Name};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::{
    Kind,
    keep::{Keep, text_or_number},
    resource::{BoundedU32, Resource},
};

/// Default interval of tests in seconds: a week.
const TEST_EVERY_S: u32 = 7 * 86_400;

/// Spec of a schedule.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ScheduleSpec {
    /// Filter for the systems, in the syntax of `--where`, for example `web-*` or `node=n2 state=running`. `*` stands
    /// for all systems.
    pub systems: String,
    /// The only project whose systems it selects. Default: its own; for an admin's schedule in `default`, all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub project: Option<Name>,
    /// Repository for backups; absent: the schedule takes snapshots.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<Name>,
    /// Nodes that get replicas of the systems, instead of snapshots or backups. A system that is on the only listed node
    /// is replicated to the node that it came from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicate: Option<Vec<Name>>,
    /// Interval, for example `1h` or `1d`.
    #[serde(default = "day")]
    pub every_s: BoundedU32<60, 31_536_000>,
    /// Time of the day, for example `02:30`. With an interval of less than a day, the intervals start at this
    /// time.
    #[serde(default = "midnight")]
    pub at: String,
    /// Time zone of that time, like `Europe/Oslo`. Default: UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
    /// Snapshots to keep for each system: a number, or like `daily=7,weekly=4`. Others are deleted when there is a new
    /// one.
    #[serde(default = "week", deserialize_with = "text_or_number")]
    pub keep: Keep,
    /// Interval in which the newest backups are tested, or 0 for never. A copy of each system is started without networks. Default:
    /// `7d`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub test_every_s: Option<BoundedU32<0, 31_536_000>>,
    /// Limit for the data that all nodes together send to replicas per second, at least 64 KiB. Default: no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bandwidth_bytes: Option<ByteSize>,
    /// Hours in UTC in which that limit applies, like `07:00-19:00`. Default: always.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bandwidth_hours: Option<String>,
}

const fn day() -> BoundedU32<60, 31_536_000> {
    BoundedU32::new(86_400).expect("it is between them")
}

fn midnight() -> String {
    "00:00".to_owned()
}

const fn week() -> Keep {
    Keep::newest(7)
}

impl ScheduleSpec {
    /// Returns the conditions that its systems meet, in the syntax of `--where`.
    pub fn filter(&self) -> String {
        let Some(project) = &self.project else { return self.systems.clone() };
        let full = |word: &str| match word.contains(['=', '<', '>']) {
            true => word.to_owned(),
            false => word
                .split(',')
                .map(|name| crate::project::qualify(name, project.as_str()))
                .collect::<Vec<_>>()
                .join(","),
        };
        self.systems.split_whitespace().map(full).chain([format!("project={project}")]).collect::<Vec<_>>().join(" ")
    }

    /// Returns whether the schedule takes snapshots, and neither backups nor replicas.
    pub const fn takes_snapshots(&self) -> bool {
        self.backup.is_none() && self.replicate.is_none()
    }

    /// Returns the interval of its tests in milliseconds, if it has any.
    pub fn test_every_ms(&self) -> Option<u64> {
        let seconds = self.test_every_s.map_or(TEST_EVERY_S, BoundedU32::get);
        (seconds > 0 && self.backup.is_some()).then(|| u64::from(seconds) * 1_000)
    }

    /// Returns the minute of the day, if the schedule has a time.
    pub fn minute(&self) -> Option<u32> {
        minute_of_day(&self.at)
    }
}

/// Parses a time like `02:30`.
pub(crate) fn minute_of_day(at: &str) -> Option<u32> {
    let (hour, minute) = at.split_once(':')?;
    let read = |text: &str, most: u32| {
        let is_plain = text.len() == 2 && text.bytes().all(|byte| byte.is_ascii_digit());
        text.parse().ok().filter(|number: &u32| is_plain && *number <= most)
    };
    Some(read(hour, 23)? * 60 + read(minute, 59)?)
}

/// Status of a schedule on a node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ScheduleStatus {
    /// Time of the last snapshot, backup or transfer there, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub taken_ms: Option<u64>,
    /// Why the schedule cannot do its job, as a sentence; empty if there was no problem.
    #[serde(default)]
    pub reason: String,
    /// Latest applied version of the spec.
    #[serde(default)]
    pub observed: u64,
}

impl Resource for ScheduleSpec {
    const KIND: Kind = Kind::Schedule;
    const OWNER: &'static str = "hypervisor";
    const SERVER_SET: &'static [&'static str] = &["project"];
    const OPEN_FIELDS: &'static str =
        "systems project backup replicate every_s at time_zone keep test_every_s bandwidth_bytes bandwidth_hours";
    type Status = ScheduleStatus;
    type Stats = ScheduleStats;
    const COLUMNS: &'static [(&'static str, &'static str)] = &[
        ("SYSTEMS", "/spec/systems"),
        ("BACKUP", "/spec/backup"),
        ("REPLICATE", "/spec/replicate"),
        ("EVERY", "/spec/every_s"),
        ("AT", "/spec/at"),
        ("KEEP", "/spec/keep"),
        ("LAST", "/status/taken_ms"),
        ("REASON", "/status/reason"),
    ];
    const LEAVES: &'static str = "the snapshots, backups and replicas that it created stay";

    fn names(&mut self, each: &mut dyn FnMut(Kind, &mut Name)) {
        self.backup.iter_mut().for_each(|repository| each(Kind::Repository, repository));
    }
}

/// Parses hours like `07:00-19:00` into the minutes of the day at which they begin and end.
pub fn hours_of_day(hours: &str) -> Option<(u32, u32)> {
    let (begin, end) = hours.split_once('-')?;
    minute_of_day(begin).zip(minute_of_day(end)).filter(|(begin, end)| begin != end)
}

/// Measurements of a schedule on a node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ScheduleStats {
    /// When this node last sent data under the limit of the bandwidth, in milliseconds since 1970; absent: it is idle.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sending_ms: Option<u64>,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_retention_can_be_a_number() {
        let keep = |keep: serde_json::Value| {
            serde_json::from_value::<ScheduleSpec>(json!({"systems": "*", "keep": keep})).map(|spec| spec.keep)
        };
        assert_eq!(keep(json!(3)).expect("a number"), keep(json!("3")).expect("a text"));
        assert!(keep(json!(0)).is_err() && keep(json!(null)).is_err());
    }

    #[test]
    fn time_of_day_must_be_hh_mm() {
        let minute = |at: &str| {
            let spec: ScheduleSpec = serde_json::from_value(json!({"systems": "*", "at": at})).expect("a spec");
            spec.minute()
        };
        assert_eq!((minute("00:00"), minute("02:30"), minute("23:59")), (Some(0), Some(150), Some(1439)));
        for bad in ["", "2:30", "24:00", "02:60", "0230", "+2:30", "02:30:00", "ab:cd"] {
            assert_eq!(minute(bad), None, "{bad}");
        }
    }
}
