//! Backups and replicas that schedules should keep current, for monitoring systems that apply their own limits.

use std::collections::BTreeMap;

use acp_base::{Uid, WallTime};
use acp_wire_model::repository::BackupKind;

use crate::{Measurements, coverage::Problem, rules::backups::created_ms};

/// The backups of a system in one repository, or its replica on one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScheduledCopy<'a> {
    /// The system.
    pub system: Uid,
    /// The repository or the node.
    pub target: &'a str,
    /// Time of the newest copy, in milliseconds since 1970; absent: there is none.
    pub taken_ms: Option<u64>,
    /// Shortest interval of its schedules. Absent if an older copy is no problem: the system has not changed since its last
    /// backup, or the first copy is not overdue yet.
    pub every_ms: Option<u64>,
}

impl Measurements {
    /// Lists the scheduled backups of systems.
    pub fn scheduled_backups(&self, now: WallTime) -> Vec<ScheduledCopy<'_>> {
        let entries = self.backups.entries(now).into_iter().filter(|entry| entry.kind == BackupKind::System);
        entries
            .filter_map(|entry| {
                let (schedule, taken_ms) = (entry.schedule?, entry.newest.and_then(|newest| newest.taken_ms));
                let unchanged_ms = self.backups.data.get(&entry.uid)?.unchanged_ms;
                let is_expected = match taken_ms {
                    Some(taken) => unchanged_ms.is_none_or(|since| since >= taken),
                    None => matches!(entry.problem, Some(Problem::Late(_))),
                };
                let every_ms = is_expected.then_some(schedule.every_ms);
                Some(ScheduledCopy { system: entry.uid, target: &schedule.repository, taken_ms, every_ms })
            })
            .collect()
    }

    /// Lists the scheduled replicas.
    pub fn scheduled_replicas(&self, now: WallTime) -> Vec<ScheduledCopy<'_>> {
        let (backups, mut copies) = (&self.backups, BTreeMap::new());
        let mut schedules: Vec<_> = backups.schedules.iter().filter(|(_uid, one)| !one.nodes.is_empty()).collect();
        schedules.sort_by_key(|(_uid, schedule)| schedule.every_ms);
        for (uid, schedule) in schedules {
            for (&system, data) in schedule.systems.iter().filter_map(|system| backups.data.get_key_value(system)) {
                let due_ms =
                    created_ms(system).max(created_ms(*uid)).saturating_add(schedule.every_ms.saturating_mul(2));
                for target in backups.replica_nodes(schedule, system, &data.name).unwrap_or_default() {
                    let taken_ms =
                        backups.replicas.get(&format!("{target}/{}", data.name)).and_then(|one| one.taken_ms);
                    let every_ms = (taken_ms.is_some() || due_ms <= now.0).then_some(schedule.every_ms);
                    copies.entry((system, target)).or_insert(ScheduledCopy { system, target, taken_ms, every_ms });
                }
            }
        }
        copies.into_values().collect()
    }
}
