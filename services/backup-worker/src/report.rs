//! The report: a small snapshot with the damage that is known, and the results of verifications and tests. All nodes read it, and
//! it survives them.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
};

use acp_wire_api::backup::worker::{Damage, ListReply, StoredBackup};
use acp_wire_model::repository::BackupTestResult;
use rustic_core::{BackupOptions, ReadSource, ReadSourceEntry, RusticResult, jiff::Timestamp, repofile::SnapshotFile};
use serde::{Deserialize, Serialize};

use crate::{
    backup::id,
    error::WorkerError,
    lock::{Lock, Purpose},
    repository::Access,
    snapshot,
    source::Content,
    store::Kind,
    takeovers,
};

/// Tag of the snapshot.
const TAG: &str = "acp-report";

/// Offsets of damaged data, by the names of their packs.
pub(crate) type Lost = BTreeMap<String, BTreeSet<u32>>;

/// Content of a report.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Report {
    /// The report with the highest number counts.
    sequence: u64,
    /// By the ids of the backups.
    pub(crate) damaged: BTreeMap<String, Damage>,
    /// Damaged data that is still in the index, because nothing may be deleted.
    pub(crate) lost: Lost,
    /// By the ids of the backups.
    pub(crate) tests: BTreeMap<String, BackupTestResult>,
    pub(crate) verified_ms: Option<u64>,
    locked_until_ms: Option<u64>,
}

/// The files of a report: none.
struct NoFiles;

impl ReadSource for NoFiles {
    type Open = Content;
    type Iter = std::iter::Empty<RusticResult<ReadSourceEntry<Content>>>;

    fn size(&self) -> RusticResult<Option<u64>> {
        Ok(None)
    }

    fn entries(&self) -> Self::Iter {
        std::iter::empty()
    }
}

impl Access {
    /// Reads all snapshot files, and takes over the newest report.
    pub(crate) fn snapshots(&self) -> Result<Vec<SnapshotFile>, WorkerError> {
        let all = snapshot::read_all(&self.repository(None)?)?;
        let mut reports: Vec<&SnapshotFile> = all.iter().filter(|file| file.tags.contains(TAG)).collect();
        reports.sort_by_key(|file| file.time.timestamp());
        let read = reports.iter().filter_map(|file| serde_json::from_str::<Report>(file.description.as_deref()?).ok());
        let mut known = self.report.lock();
        if let Some(newest) =
            read.max_by_key(|report| report.sequence).filter(|newest| newest.sequence >= known.sequence)
        {
            *known = newest;
        }
        Ok(all)
    }

    /// Lists complete backups, oldest first, with what the report says about them.
    pub(crate) fn list(&self) -> Result<ListReply, WorkerError> {
        let (files, report) = (self.snapshots()?, self.report.lock().clone());
        let complete = files.iter().filter(|file| !snapshot::is_incomplete(file)).filter_map(snapshot::read);
        let describe = |backup: StoredBackup| {
            let (damage, test) = (report.damaged.get(&backup.id).cloned(), report.tests.get(&backup.id).cloned());
            StoredBackup { damage, test, ..backup }
        };
        let mut backups: Vec<_> = complete.map(describe).collect();
        backups.sort_by_key(|backup| (backup.state.sequence, backup.state.taken_ms));
        let takeovers = files.iter().filter_map(takeovers::read).collect();
        Ok(ListReply { backups, verified_ms: report.verified_ms, locked_until_ms: report.locked_until_ms, takeovers })
    }

    /// Changes the report. If it cannot be stored, only this process knows the change. The caller holds a lock.
    pub(crate) fn amend(&self, change: impl FnOnce(&mut Report)) -> Result<(), WorkerError> {
        let files = self.snapshots()?;
        let mut known = self.report.lock();
        let (mut new, present) = (known.clone(), files.iter().map(|file| id(&file.id)).collect::<BTreeSet<_>>());
        change(&mut new);
        new.damaged.retain(|backup, _damage| present.contains(backup));
        new.tests.retain(|backup, _result| present.contains(backup));
        if new == *known {
            return Ok(());
        }
        new.sequence += 1;
        known.clone_from(&new);
        drop(known);
        if self.request.read_only {
            return Ok(());
        }
        self.store_note(TAG, &new, files.iter().filter(|file| file.tags.contains(TAG)))
    }

    /// Stores a snapshot without files, whose description is `content`, and deletes those that it replaces.
    pub(crate) fn store_note<'a>(
        &self,
        tag: &str,
        content: &impl Serialize,
        replaced: impl Iterator<Item = &'a SnapshotFile>,
    ) -> Result<(), WorkerError> {
        let (description, tags) = (serde_json::to_string(content).ok(), tag.parse().unwrap_or_default());
        let file = SnapshotFile { description, tags, hostname: self.owner.node.clone(), ..SnapshotFile::default() };
        let (repository, mut options) = (self.repository(None)?.to_indexed_ids()?, BackupOptions::default());
        (options.no_scan, options.parent_opts.force) = (true, true);
        repository.archive(&options, &NoFiles, file, &[PathBuf::from("/report")])?;
        let old: Vec<_> = replaced.filter(|_file| self.may_delete()).map(|file| file.id).collect();
        Ok(repository.delete_snapshots(&old)?)
    }

    /// Moves the results of the tests of backups that are about to be deleted to the next backups of their series.
    pub(crate) fn pass_tests_on(&self, deleted: &[String]) -> Result<(), WorkerError> {
        let all = self.list()?.backups;
        let series = |backup: &StoredBackup| (backup.state.cluster, backup.state.identity());
        self.amend(|report| {
            for (at, old) in all.iter().enumerate().filter(|(_at, backup)| deleted.contains(&backup.id)) {
                let next = all[at + 1..].iter().find(|next| series(next) == series(old));
                if let Some((next, result)) = next.zip(report.tests.remove(&old.id)) {
                    report.tests.entry(next.id.clone()).or_insert(result);
                }
            }
        })
    }
}

/// Extends the locks of all files, if that is due. New backups need old packs, whose locks would expire.
pub(crate) fn extend_locks(access: &std::sync::Arc<Access>) -> Result<(), WorkerError> {
    let Some(bucket) = &access.store.bucket else { return Ok(()) };
    let until =
        access.list()?.locked_until_ms.and_then(|until| Timestamp::from_millisecond(until.try_into().ok()?).ok());
    if !bucket.is_due(until) {
        return Ok(());
    }
    let (_lock, mut files) = (Lock::take(access, Purpose::Use)?, Vec::new());
    for kind in [Kind::Config, Kind::Key, Kind::Pack, Kind::Index, Kind::Snapshot] {
        let listed = access.store.list(kind).map_err(WorkerError::io("list the files of the repository"))?;
        files.extend(listed.iter().map(|(name, _bytes)| kind.path(name)));
    }
    let until = bucket.lock(&files).map_err(WorkerError::io("extend the locks of the files"))?;
    access.amend(|report| report.locked_until_ms = until.as_millisecond().try_into().ok())
}
