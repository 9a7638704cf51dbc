//! Chooses the backups that restore a stack to one moment.
//!
//! A backup of a stack stores its parts one after the other, so one that has failed or was cancelled lacks the last parts.

use acp_wire_api::backup::BackedUpState;

/// The way in which a backup of a stack stores a part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// A container, from the snapshot of all containers.
    Paused,
    /// A container that is not in that snapshot.
    Unpaused,
    /// A share, or the disk of a container that is not restored.
    Data,
}

/// A container or a share with its backups.
#[derive(Clone, Debug)]
pub struct Part<'a> {
    /// How it is stored.
    pub role: Role,
    /// Time of its creation in milliseconds since 1970.
    pub created_ms: u64,
    /// Its backups.
    pub backups: Vec<&'a BackedUpState>,
}

/// The backups of a part lack a moment.
struct MissingBackup;

impl<'a> Part<'a> {
    fn nearest(&self, to: &BackedUpState, is_eligible: fn(&BackedUpState) -> bool) -> Option<&'a BackedUpState> {
        self.backups.iter().copied().filter(|one| is_eligible(one)).min_by_key(|one| one.taken_ms.abs_diff(to.taken_ms))
    }

    fn last_before(&self, moment: &BackedUpState) -> Option<&'a BackedUpState> {
        self.backups.iter().copied().filter(|one| one.taken_ms < moment.taken_ms).max_by_key(|one| one.taken_ms)
    }

    /// Returns its backup that belongs to `moment`, a backup of `anchor`. Returns `None` if it was added later.
    fn at(&self, moment: &BackedUpState, anchor: &Self) -> Result<Option<&'a BackedUpState>, MissingBackup> {
        let is_single = |one: &BackedUpState| one.stack_snapshot.is_none();
        let mut all = self.backups.iter().copied();
        let found = match (&moment.stack_snapshot, self.role) {
            (Some(_), Role::Paused) => all.find(|one| one.stack_snapshot == moment.stack_snapshot),
            (Some(_), Role::Unpaused | Role::Data) => {
                let later = anchor.backups.iter().filter(|one| !is_single(one) && one.taken_ms > moment.taken_ms);
                let run = moment.taken_ms..later.map(|one| one.taken_ms).min().unwrap_or(u64::MAX);
                let follows = all.clone().filter(|one| is_single(one) && run.contains(&one.taken_ms));
                all.find(|one| one.stack_snapshot == moment.stack_snapshot).or(follows.min_by_key(|one| one.taken_ms))
            }
            (None, Role::Data) => self.nearest(moment, |_any| true),
            // Nothing links such backups. Two are of one run if each is the nearest of the other.
            (None, Role::Paused | Role::Unpaused) => {
                let nearest =
                    self.nearest(moment, is_single).filter(|one| anchor.nearest(one, is_single) == Some(moment));
                // A schedule skips a system that has been off since its last backup.
                nearest.or(self.last_before(moment).filter(|last| moment.schedule.is_some() && !last.was_running))
            }
        };
        let was_due = self.role != Role::Data && !is_single(moment) && self.created_ms < moment.taken_ms;
        if found.is_none() && (was_due || self.last_before(moment).is_some()) { Err(MissingBackup) } else { Ok(found) }
    }
}

/// Returns for each part its backup of the newest moment that all parts have, or `None` for a part that was added later.
/// `is_wanted` selects among the backups of the containers.
pub fn newest_moment<'a>(
    parts: &[Part<'a>],
    is_wanted: impl Fn(&BackedUpState) -> bool,
) -> Option<Vec<Option<&'a BackedUpState>>> {
    let containers = parts.iter().filter(|part| part.role != Role::Data);
    let mut moments: Vec<_> = containers.flat_map(|part| part.backups.iter().map(move |one| (*one, part))).collect();
    moments.retain(|(moment, _anchor)| is_wanted(moment));
    moments.sort_by_key(|(moment, _anchor)| moment.taken_ms);
    moments.iter().rev().find_map(|(moment, anchor)| parts.iter().map(|part| part.at(moment, anchor).ok()).collect())
}

#[cfg(test)]
mod tests {
    use acp_base::Uid;

    use super::*;

    /// Reads backups like `10a 20s 30 40z`: a time, then the snapshot of the stack, or `s` for a schedule and `z` for a
    /// schedule while the system was off.
    fn backups(text: &str) -> Vec<BackedUpState> {
        let backup = |word: &str| {
            let (time, kind) = word.split_at(2);
            let (id, name) = (Uid::from_u128(1), "any".parse().expect("a name"));
            let mut state = BackedUpState::new(id, id, name, id, time.parse().expect("a time"));
            state.was_running = kind != "z";
            *(if ["s", "z"].contains(&kind) { &mut state.schedule } else { &mut state.stack_snapshot }) =
                kind.parse().ok();
            state
        };
        text.split_whitespace().map(backup).collect()
    }

    /// Returns the times that are chosen for `db`, `web` and a share, with 0 for none.
    fn chosen(texts: [&str; 3], web_created_ms: u64, until_ms: u64) -> Option<Vec<u64>> {
        let all = texts.map(backups);
        let roles = [(Role::Paused, 0), (Role::Paused, web_created_ms), (Role::Data, 0)];
        let parts = roles.iter().zip(&all).map(|(&(role, created_ms), own)| Part {
            role,
            created_ms,
            backups: own.iter().collect(),
        });
        let found = newest_moment(&Vec::from_iter(parts), |one| one.taken_ms <= until_ms)?;
        Some(found.iter().map(|one| one.map_or(0, |one| one.taken_ms)).collect())
    }

    #[test]
    fn a_stack_is_restored_from_the_newest_backup_that_all_its_parts_have() {
        for (case, texts, expected) in [
            ("complete", ["10a 50b", "10a 50b", "12 52"], [50, 50, 52]),
            ("cancelled after one container", ["10a 50b", "10a", "12"], [10, 10, 12]),
            ("cancelled before the share", ["10a 50b", "10a 50b", "12"], [10, 10, 12]),
            ("each container alone", ["10a 50b", "10a 51c", "12"], [10, 10, 12]),
            ("a schedule is newer", ["10a 50s", "10a 53s", "12 55s"], [50, 53, 55]),
            ("a schedule has failed", ["10s 50s", "13s", "15s"], [10, 13, 15]),
            ("a schedule skips a finished job", ["10s 50s", "13z", ""], [50, 13, 0]),
            ("cancelled, without links", ["10 50", "10", "12"], [10, 10, 12]),
        ] {
            assert_eq!(chosen(texts, 0, 99), Some(expected.into()), "{case}");
        }
    }

    #[test]
    fn a_container_may_only_be_missing_if_it_was_added_later() {
        assert_eq!(chosen(["10a", "", ""], 0, 99), None);
        assert_eq!(chosen(["10a", "", ""], 20, 99), Some(vec![10, 0, 0]));
        assert_eq!(chosen(["10a 50b", "50b", "52"], 20, 40), Some(vec![10, 0, 0]));
    }
}
