//! Decides to which schedule a backup belongs. A backup has only the name that its schedule had at that time.

use acp_base::{Name, Uid, WallTime};
use acp_wire_api::backup::BackedUpState;
use serde::{Deserialize, Serialize};

/// The names that schedules have had, in the order in which they got them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleNames(Vec<NameUse>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct NameUse {
    name: Name,
    schedule: Uid,
    /// Time at which the schedule was first seen with this name.
    since_ms: u64,
    /// Whether the schedule was deleted since.
    is_deleted: bool,
}

impl ScheduleNames {
    /// Returns whether no schedule was seen yet.
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Notes the IDs and names of all present schedules.
    pub fn follow(&mut self, present: &[(Uid, Name)], now: WallTime) {
        for known in &mut self.0 {
            known.is_deleted = present.iter().all(|(schedule, _name)| *schedule != known.schedule);
        }
        for (schedule, name) in present {
            if self.last_with(name) != Some(*schedule) {
                self.0.push(NameUse { name: name.clone(), schedule: *schedule, since_ms: now.0, is_deleted: false });
            }
        }
    }

    /// Returns the schedule that has this name, or had it last.
    pub fn last_with(&self, name: &Name) -> Option<Uid> {
        self.0.iter().rfind(|known| known.name == *name).map(|known| known.schedule)
    }

    /// Returns the schedule whose retention applies to a backup. The next schedule with the name of a deleted one continues it.
    pub fn owner(&self, backup: &BackedUpState) -> Option<Uid> {
        let users: Vec<&NameUse> =
            self.0.iter().filter(|known| Some(&known.name) == backup.schedule.as_ref()).collect();
        let maker = users.iter().rposition(|known| known.since_ms <= backup.taken_ms).unwrap_or_default();
        users.into_iter().skip(maker).find(|known| !known.is_deleted).map(|known| known.schedule)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backups_follow_their_schedule_through_a_rename() {
        let (uid, name) = (Uid::from_u128, |text: &str| text.parse::<Name>().expect("a name"));
        let backups = [("nightly", 1), ("nightly", 15), ("archive", 25), ("nightly", 35), ("unknown", 1)].map(
            |(schedule, taken_ms)| BackedUpState {
                schedule: Some(name(schedule)),
                ..BackedUpState::new(uid(7), uid(8), name("web"), uid(9), taken_ms)
            },
        );
        let mut names = ScheduleNames::default();
        let mut owners = |now, present: &[(u128, &str)]| {
            names.follow(&Vec::from_iter(present.iter().map(|(id, text)| (uid(*id), name(text)))), WallTime(now));
            backups.each_ref().map(|backup| names.owner(backup).map_or(0, |owner| owner.as_u128()))
        };
        assert_eq!(owners(10, &[(1, "nightly")]), [1, 1, 0, 1, 0]);
        assert_eq!(owners(20, &[(1, "archive")]), [1, 1, 1, 1, 0]);
        assert_eq!(owners(30, &[(1, "archive"), (2, "nightly")]), [1, 1, 1, 2, 0]);
        assert_eq!(owners(40, &[(1, "archive")]), [1, 1, 1, 0, 0], "the backups of a deleted schedule stay");
        assert_eq!(owners(50, &[(1, "archive"), (3, "nightly")]), [1, 1, 1, 3, 0]);
    }
}
