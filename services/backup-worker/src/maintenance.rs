//! Deletes backups and unused data, and checks what is stored.

use std::{collections::BTreeSet, io, sync::Arc, time::Duration};

use acp_base::ByteSize;
use acp_io_failpoint::point;
use acp_wire_api::backup::worker::{CheckReply, CheckRequest, PruneReply, StoredBackup};
use rustic_core::{
    Id, IndexedFullStatus, PruneOptions, RepairIndexOptions, Repository,
    jiff::Span,
    repofile::{IndexFile, PackId, SnapshotId},
};

use crate::{
    completeness::{Contents, absent_packs, indexed_packs},
    error::WorkerError,
    lock::{Lock, Purpose},
    repository::Access,
    salvage::salvage,
    snapshot,
    store::{Kind, Space},
};

/// Time between marking and deleting unused data. A backup that started before the data was marked has ended by then, and
/// the next prune knows that it uses the data.
const MARKED_DAYS: i64 = 7;

/// Age from which temporary files belong to crashed processes. Writing a file takes minutes at most.
const TEMPORARY_AGE: Duration = Duration::from_secs(24 * 3600);

/// Maximum number of errors in a reply.
const ERRORS_MAX: usize = 10;

/// Lists complete backups, oldest first.
pub(crate) fn list(access: &Access) -> Result<Vec<StoredBackup>, WorkerError> {
    let files = access.repository(None)?.get_all_snapshots()?;
    let mut all: Vec<_> =
        files.iter().filter(|file| !snapshot::is_incomplete(file)).filter_map(snapshot::read).collect();
    all.sort_by_key(|backup| (backup.state.sequence, backup.state.taken_ms));
    Ok(all)
}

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
    if access.request.append_only { Err(WorkerError::Invalid(text.to_owned())) } else { Ok(()) }
}

/// Reads a part of the repository, and finds the backups that need damaged data. The name of each file is the hash of its
/// content. Repairs files that have changed.
pub(crate) fn check(access: &Arc<Access>, request: CheckRequest) -> Result<CheckReply, WorkerError> {
    let CheckRequest { part, parts } = request;
    if part >= parts {
        return Err(WorkerError::Invalid(format!("part: there are parts 0 to {}", parts.saturating_sub(1))));
    }
    let _lock = Lock::take(access, Purpose::Use)?;
    let ignored = access.store.ignored().map_err(WorkerError::io("read the files of the repository"))?;
    let mut repository = access.repository(None)?.to_indexed()?;
    // Packs that are not in the index are still being written, or are left from a crash.
    let indexed = indexed_packs(&repository)?;
    let (mut damaged, mut changed) = (absent_packs(access, &indexed)?, BTreeSet::new());
    let mut errors: Vec<String> =
        damaged.iter().map(|pack| format!("file {} is missing or cut off", name(pack))).collect();
    errors.extend(ignored.iter().map(|file| format!("file {file} is incomplete or has changed, and is ignored")));
    for (file, _) in access.store.list(Kind::Pack).map_err(WorkerError::io("list the files of the repository"))? {
        let id: Id = file.parse()?;
        if id.as_u32() % parts != part || !indexed.contains_key(&PackId::from(id)) {
            continue;
        }
        match access.store.hash(Kind::Pack, &file) {
            Ok(found) if found == file => continue,
            Ok(found) => {
                errors.push(format!("file {file} has changed"));
                // Other content in a second attempt is an error of the connection or the memory, and not of the file.
                if !access.request.append_only && access.store.hash(Kind::Pack, &file).is_ok_and(|again| again == found)
                {
                    changed.insert(PackId::from(id));
                    continue;
                }
            }
            // Prune has deleted it meanwhile.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => errors.push(format!("file {file} cannot be read: {error}")),
        }
        damaged.insert(PackId::from(id));
    }
    errors.truncate(ERRORS_MAX);
    if !changed.is_empty() {
        match repair(access, &repository, &changed) {
            Ok(()) => repository = access.repository(None)?.to_indexed()?,
            Err(error) => {
                tracing::warn!(%error, "cannot repair damaged files");
                damaged.append(&mut changed);
            }
        }
    }
    let is_damaged = |tree| match Contents::find(&repository, tree) {
        Ok(contents) => !contents.packs.is_disjoint(&damaged),
        Err(_missing) => true,
    };
    let mut backups = BTreeSet::new();
    for file in repository.get_all_snapshots()? {
        // Data can disappear without leaving damaged files, so the first part also looks for missing entries in the index.
        let is_checked = !errors.is_empty() || part == 0;
        if is_checked && !snapshot::is_incomplete(&file) && is_damaged(file.tree) {
            backups.insert(crate::backup::id(&file.id));
        }
    }
    Ok(CheckReply { damaged: backups.into_iter().collect(), errors })
}

/// Replaces files that have changed by their intact data.
fn repair(
    access: &Access,
    repository: &Repository<IndexedFullStatus>,
    changed: &BTreeSet<PackId>,
) -> Result<(), WorkerError> {
    for index in repository.stream_files::<IndexFile>()? {
        for pack in index?.1.packs.iter().filter(|pack| changed.contains(&pack.id)) {
            salvage(access, pack)?;
        }
    }
    for pack in changed {
        let renamed = access.store.set_aside(Kind::Pack, &name(pack));
        renamed.map_err(WorkerError::io("rename a damaged file of the repository"))?;
    }
    Ok(access.repository(None)?.repair_index(&RepairIndexOptions::default(), false)?)
}

fn name(pack: &PackId) -> String {
    pack.to_hex().as_str().to_owned()
}
