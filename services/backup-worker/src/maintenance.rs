//! Deletes backups and unused data.

use std::{sync::Arc, time::Duration};

use acp_base::ByteSize;
use acp_io_failpoint::point;
use acp_wire_api::backup::worker::PruneReply;
use rustic_core::{Id, PruneOptions, jiff::Span, repofile::SnapshotId};

use crate::{
    error::WorkerError,
    lock::{Lock, Purpose},
    repository::Access,
    store::Space,
};

/// Time between marking and deleting unused data. A backup that started before the data was marked has ended by then, and
/// the next prune knows that it uses the data.
const MARKED_DAYS: i64 = 7;

/// Age from which temporary files belong to crashed processes. Writing a file takes minutes at most.
const TEMPORARY_AGE: Duration = Duration::from_secs(24 * 3600);

/// Deletes backups by their ids.
pub(crate) fn forget(access: &Arc<Access>, backups: &[String]) -> Result<(), WorkerError> {
    check_may_delete(access)?;
    let parse =
        |id: &String| id.parse::<Id>().map_err(|_other| WorkerError::Invalid(format!("{id} is no backup's id")));
    let ids = backups.iter().map(|id| parse(id).map(SnapshotId::from)).collect::<Result<Vec<_>, _>>()?;
    let _lock = match Lock::take(access, Purpose::Use) {
        // A full file system has no space for a lock. The deletion creates that space, and disturbs nobody.
        Err(error) if error.is_full() => None,
        lock => Some(lock?),
    };
    if let Err(error) = access.pass_tests_on(backups) {
        tracing::warn!(%error, "cannot keep the results of the tests of deleted backups");
    }
    Ok(access.repository(None)?.delete_snapshots(&ids)?)
}

/// Marks unused data, and deletes data that was marked a week ago. If the repository is short of space, and nobody else works
/// on it, unused data is deleted immediately.
pub(crate) fn prune(access: &Arc<Access>) -> Result<PruneReply, WorkerError> {
    check_may_delete(access)?;
    if let Some(space) = space(access)?.filter(|space| space.is_short()) {
        match Lock::take(access, Purpose::Delete) {
            Ok(_lock) => return delete_unused(access, space),
            Err(WorkerError::Locked(by)) => {
                tracing::info!(by, "others use the repository, so its unused data is deleted later");
            }
            Err(error) => return Err(error),
        }
    }
    let _lock = Lock::take(access, Purpose::Prune)?;
    point("backup-worker.prune.locked").map_err(|injected| WorkerError::io("go on")(injected.into()))?;
    let repository = access.repository(None)?;
    let mut options = PruneOptions::default();
    options.keep_delete = Span::new().days(MARKED_DAYS);
    let plan = repository.prune_plan(&options)?;
    let (deleted, sizes) = (plan.stats.size_to_delete, plan.stats.size_sum());
    let freed_bytes = ByteSize(deleted.remove);
    let marked_bytes = ByteSize(deleted.keep + sizes.remove + sizes.repackrm);
    repository.prune(&options, plan)?;
    // A backup that did not see this lock, for example because this node was suspended, may use data that was just marked.
    let again = repository.prune_plan(&options)?;
    if again.stats.packs_to_delete.recover > 0 {
        repository.prune(&options, again)?;
    }
    let cleaned = access.store.remove_leftovers(TEMPORARY_AGE);
    cleaned.map_err(WorkerError::io("delete temporary files of the repository"))?;
    Ok(PruneReply { freed_bytes, marked_bytes })
}

fn space(access: &Access) -> Result<Option<Space>, WorkerError> {
    access.store.space().map_err(WorkerError::io("read the free space"))
}

/// Deletes unused data. The caller excludes all others from the repository.
fn delete_unused(access: &Access, before: Space) -> Result<PruneReply, WorkerError> {
    let repository = access.repository(None)?;
    let mut options = PruneOptions::default();
    options.instant_delete = true;
    // Used data is copied to new files before the old ones are deleted.
    options.max_repack = format!("{}b", before.free_bytes / 2).parse()?;
    let plan = repository.prune_plan(&options)?;
    repository.prune(&options, plan)?;
    let freed = space(access)?.map_or(0, |after| after.free_bytes.saturating_sub(before.free_bytes));
    Ok(PruneReply { freed_bytes: ByteSize(freed), marked_bytes: ByteSize(0) })
}

fn check_may_delete(access: &Access) -> Result<(), WorkerError> {
    let text = "this repository is append-only: delete backups with restic from another machine";
    let text = if access.request.read_only { "this repository is read-only" } else { text };
    if access.may_delete() { Ok(()) } else { Err(WorkerError::Invalid(text.to_owned())) }
}
