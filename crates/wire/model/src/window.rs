//! A maintenance window: a regular time in which the cluster changes hosts and migrates systems by itself.

use acp_base::Name;
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::{
    Kind,
    resource::{BoundedU32, NoStats, NoStatus, Resource},
    schedule::minute_of_day,
};

/// Length of a day in milliseconds.
const DAY_MS: u64 = 86_400_000;

/// Spec of a maintenance window.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct WindowSpec {
    /// Time of the day at which the window opens, for example `02:00`.
    pub at: String,
    /// Time zone of that time and of the days, like `Europe/Oslo`. Default: that of the node on which the window is created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
    /// Length, in seconds. Work that has begun on a node is finished, also after the end. Default: 4 h.
    #[serde(default = "four_hours")]
    pub for_s: BoundedU32<60, 86_400>,
    /// Days on which the window opens, like `sat,sun`. Default: every day.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub days: Vec<Weekday>,
    /// Tasks: `updates` of the hosts, `reboots` of hosts that need one, `balance` of floating systems. A reboot shuts down
    /// the pinned systems of the host, and starts them again.
    pub tasks: Vec<WindowTask>,
    /// Nodes for which the window is open. Default: all nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nodes: Option<Vec<Name>>,
    /// Whether the window stays closed, for example during holidays.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub paused: bool,
}

const fn four_hours() -> BoundedU32<60, 86_400> {
    BoundedU32::new(4 * 3_600).expect("it is between them")
}

/// Work that the cluster does by itself in a window.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum WindowTask {
    /// Install the updates of the hosts' distribution. ACP keeps its version.
    Updates,
    /// Reboot hosts that need it.
    Reboots,
    /// Migrate floating systems for their placement rules, or away from busy nodes.
    Balance,
}

/// A day of the week.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum Weekday {
    /// Monday.
    Mon,
    /// Tuesday.
    Tue,
    /// Wednesday.
    Wed,
    /// Thursday.
    Thu,
    /// Friday.
    Fri,
    /// Saturday.
    Sat,
    /// Sunday.
    Sun,
}

impl WindowSpec {
    /// Returns the minute of the day at which it opens, if `at` is valid.
    pub fn minute(&self) -> Option<u32> {
        minute_of_day(&self.at)
    }

    /// Returns when it has opened, or `None` if it is closed. Times are in milliseconds since the start of 1970 in its time zone.
    pub fn opened_ms(&self, now_ms: u64) -> Option<u64> {
        let offset_ms = u64::from(self.minute()?) * 60_000;
        let day = now_ms.checked_sub(offset_ms)? / DAY_MS;
        let opened_ms = day * DAY_MS + offset_ms;
        let weekday = (day + Weekday::Thu as u64) % 7;
        let is_its_day = self.days.is_empty() || self.days.iter().any(|one| *one as u64 == weekday);
        (!self.paused && is_its_day && now_ms - opened_ms < u64::from(self.for_s.get()) * 1_000).then_some(opened_ms)
    }
}

impl Resource for WindowSpec {
    const KIND: Kind = Kind::Window;
    // A daemon that owned windows could change them, and so reboot hosts.
    const OWNER: &'static str = "acpctl";
    type Status = NoStatus;
    type Stats = NoStats;
    const SERVER_SET: &'static [&'static str] = &["time_zone"];
    const COLUMNS: &'static [(&'static str, &'static str)] = &[
        ("AT", "/spec/at"),
        ("TIME ZONE", "/spec/time_zone"),
        ("FOR", "/spec/for_s"),
        ("DAYS", "/spec/days"),
        ("TASKS", "/spec/tasks"),
        ("NODES", "/spec/nodes"),
        ("PAUSED", "/spec/paused"),
    ];
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_window_across_midnight_belongs_to_the_day_on_which_it_opens() {
        // 2026-12-26 is a Saturday.
        let hour = |hour: u64| 1_798_243_200_000 + hour * 3_600_000;
        let spec = json!({"at": "22:00", "days": ["sat"], "tasks": ["balance"]});
        let window: WindowSpec = serde_json::from_value(spec).expect("a spec");
        let open: Vec<u64> = (0..8 * 24).filter(|at| window.opened_ms(hour(*at)).is_some()).collect();
        assert_eq!(open, [22, 23, 24, 25, 190, 191]);
        assert_eq!((window.opened_ms(hour(22) - 1), window.opened_ms(hour(26) - 1)), (None, Some(hour(22))));
        assert_eq!(WindowSpec { paused: true, ..window }.opened_ms(hour(23)), None);
    }
}
