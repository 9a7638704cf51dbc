//! Regular work on a repository: deletes unused data, and verifies what is stored.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use acp_base::{Failure, WallTime};
use acp_core_system::retention::{RestorePoint, expired_in_order};
use acp_io_daemon::wall_now;
use acp_wire_api::{
    Empty,
    backup::worker::{Check, CheckRequest, Prune, StoredBackup},
};
use acp_wire_model::keep::Keep;
use serde::{Deserialize, Serialize};

use crate::{api::Api, repository::Repository};

/// Interval in which unused data is marked, and data that was marked before is deleted.
const PRUNE_INTERVAL_MS: u64 = 7 * 24 * 3_600_000;

/// Interval in which a part of the repository is verified.
const CHECK_INTERVAL_MS: u64 = 24 * 3_600_000;

/// Number of parts, so that every byte is read within a month.
const PARTS: u32 = 30;

/// Time limit for each of them.
const LIMIT: Duration = Duration::from_secs(24 * 3600);

/// Age up to which a backup proves that its node uses the repository.
const ACTIVE_MS: u64 = 30 * 24 * 3_600_000;

/// Durable state of a repository on this node. If there is none, the node has never used the repository.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    /// Time of the last deletion of unused data.
    pruned_ms: u64,
    /// Time of the last verification.
    checked_ms: u64,
    /// Part that is verified next.
    part: u32,
    /// Ids of damaged backups, by the part in which the damage was found.
    damaged: BTreeMap<u32, Vec<String>>,
}

impl Record {
    pub(crate) fn new() -> Self {
        let now = wall_now().0;
        Self { pruned_ms: now, checked_ms: now, ..Self::default() }
    }

    /// Returns whether a backup was damaged when its data was last verified.
    pub(crate) fn is_damaged(&self, backup: &StoredBackup) -> bool {
        self.damaged.values().flatten().any(|id| *id == backup.id)
    }

    /// Returns how many of these backups are damaged.
    pub(crate) fn damaged(&self, backups: &[StoredBackup]) -> u32 {
        u32::try_from(backups.iter().filter(|backup| self.is_damaged(backup)).count()).unwrap_or(u32::MAX)
    }

    /// Returns the ids of the backups that exceed the retention. Damaged ones are deleted at the same time as others, but do
    /// not count: they would replace good ones. `own` is in the order in which the backups were made.
    pub(crate) fn exceeding(&self, keep: &Keep, now: WallTime, own: &[&StoredBackup]) -> Vec<String> {
        let old = |are_damaged_counted: bool| {
            let points = own.iter().map(|backup| RestorePoint {
                taken: WallTime(backup.state.taken_ms),
                is_complete: are_damaged_counted || !self.is_damaged(backup),
                id: *backup,
            });
            expired_in_order(keep, now, points.collect())
        };
        let damaged = old(true).into_iter().filter(|backup| self.is_damaged(backup));
        old(false).into_iter().chain(damaged).map(|backup| backup.id.clone()).collect()
    }
}

/// Returns whether something is due. A time in the future comes from a clock that was ahead.
const fn is_due(last_ms: u64, interval_ms: u64, now_ms: u64) -> bool {
    last_ms > now_ms || now_ms - last_ms > interval_ms
}

/// Starts the work that is due, unless it is running. If several nodes share the repository, the first one of them does it.
pub(crate) fn begin(api: &Api, repository: &Arc<Repository>, backups: &[StoredBackup]) {
    let now = wall_now().0;
    let recent = backups.iter().filter(|backup| backup.state.taken_ms.saturating_add(ACTIVE_MS) > now);
    let is_first = recent.map(|backup| backup.node.as_str()).min() == Some(api.context.node().as_str());
    let (record, shared) = (repository.record(), &repository.shared);
    let Ok(running) = Arc::clone(&shared.upkeep).try_lock_owned() else { return };
    // After a deletion, its node deletes the unused data, because the space may be needed.
    let has_unused = shared.has_unused.swap(false, Ordering::Relaxed);
    let is_due_here = |last_ms, interval_ms| is_first && is_due(last_ms, interval_ms, now);
    let is_pruned = repository.spec.append_only || !has_unused && !is_due_here(record.pruned_ms, PRUNE_INTERVAL_MS);
    let is_checked = !is_due_here(record.checked_ms, CHECK_INTERVAL_MS);
    if is_pruned && is_checked {
        return;
    }
    let repository = Arc::clone(repository);
    api.context.spawn("upkeep", async move {
        let _running = running;
        // The worker does only one of these and backups at a time.
        let _turn = repository.shared.turn().await;
        if !is_pruned && let Err(failure) = prune(&repository).await {
            tracing::warn!(repository = %repository.name, %failure, "cannot delete unused data; trying again in a week");
        }
        if !is_checked && let Err(failure) = check(&repository).await {
            tracing::warn!(repository = %repository.name, %failure, "cannot verify the stored data; trying again tomorrow");
        }
        repository.shared.changed.notify_one();
    });
}

/// Deletes unused data. The caller holds the turn of the repository.
pub(crate) async fn prune(repository: &Repository) -> Result<(), Failure> {
    // The time is recorded first, so that a failing prune is not repeated every few minutes.
    repository.save(&Record { pruned_ms: wall_now().0, ..repository.record() })?;
    let pruned = repository.worker().deadline(LIMIT).call::<Prune>(Empty {}).await?;
    tracing::info!(repository = %repository.name, freed = %pruned.freed_bytes, marked = %pruned.marked_bytes, "deleted unused data");
    Ok(())
}

async fn check(repository: &Repository) -> Result<(), Failure> {
    let mut record = repository.record();
    record.checked_ms = wall_now().0;
    repository.save(&record)?;
    let request = CheckRequest { part: record.part, parts: PARTS };
    let found = repository.worker().deadline(LIMIT).call::<Check>(request).await?;
    for error in &found.errors {
        tracing::error!(repository = %repository.name, error, "the repository is damaged");
    }
    // The next backup may repair new damage, so this part is verified once more.
    let is_new = !found.damaged.is_empty() && !record.damaged.contains_key(&record.part);
    record.damaged.insert(record.part, found.damaged);
    record.damaged.retain(|_part, backups| !backups.is_empty());
    if !is_new {
        record.part = (record.part + 1) % PARTS;
    }
    repository.save(&record)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parents::tests::backup;

    #[test]
    fn a_damaged_backup_does_not_replace_a_good_one() {
        let all = [1, 2, 3, 4].map(|id| backup(id, &["root"]));
        let all: Vec<&StoredBackup> = all.iter().collect();
        let old = |damaged: &[&str]| {
            let damaged = BTreeMap::from([(0, damaged.iter().map(ToString::to_string).collect())]);
            Record { damaged, ..Record::default() }.exceeding(&Keep::newest(2), WallTime(9), &all)
        };
        assert_eq!(old(&[]), ["2", "1"]);
        assert_eq!(old(&["4"]), ["1"]);
        assert_eq!(old(&["2", "3"]), ["2"]);
        assert_eq!(old(&["1", "2", "3", "4"]), ["2", "1"]);
    }
}
