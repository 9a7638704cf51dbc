//! A backup from the disks to the final snapshot file.
//!
//! **Invariant**: the final file is written only after everything that it needs was found in the repository. Until then,
//! the backup has the tag `new` and does not count, whatever happens to this process.

use crate::files::Helper;
use acp_wire_api::backup::worker::CheckRequest;
use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use acp_base::{ByteSize, Name};
use acp_io_failpoint::point;
use acp_io_rpc::until;
use acp_wire_api::backup::worker::{BackupEffort, BackupRequest, StoredBackup};
use rustic_core::{
    BackupOptions, IndexedTree, Repository,
    jiff::Timestamp,
    repofile::{SnapshotFile, SnapshotId},
};

use crate::{
    abort::Abort,
    chunks::StoredChunk,
    completeness::{self, MissingData},
    differences::stored_chunks,
    error::WorkerError,
    lock::check_not_pruned,
    repository::Access,
    snapshot,
    source::{Disk, Files, Plan, Source},
    thread::in_thread,
};

/// Number of attempts to store all data. More than one is needed only if somebody deletes data at the same time.
const ATTEMPTS_MAX: u32 = 5;

/// Maximum time to wait until another node has marked unused data.
const PRUNE_LIMIT: Duration = Duration::from_secs(24 * 3600);
/// Interval in which this is checked.
const PRUNE_PAUSE: Duration = Duration::from_secs(10);

/// Age from which incomplete backups of other nodes are deleted. A backup takes 6 days at most.
const LEFTOVER_AGE: Duration = Duration::from_secs(7 * 24 * 3600);

/// The data of a backup.
#[derive(Debug)]
pub(crate) enum Input {
    Disks(Vec<Disk>, Files),
    Share(Helper),
}

/// Data that is stored, but not verified yet.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
pub(crate) struct NewSnapshot {
    pub(crate) snapshot: SnapshotFile,
    /// Number of regular files that it must contain.
    pub(crate) files: usize,
    pub(crate) read_bytes: u64,
    pub(crate) data_bytes: u64,
    /// The first files that were left out.
    pub(crate) unreadable: Vec<String>,
}

/// Returns the options for a backup with these parents.
pub(crate) fn options(parents: Vec<String>) -> BackupOptions {
    let mut options = BackupOptions::default();
    (options.no_scan, options.parent_opts.force) = (true, parents.is_empty());
    options.parent_opts.parents = parents;
    options
}

/// A backup in progress.
#[derive(Clone, Debug)]
pub(crate) struct Run {
    pub(crate) access: Arc<Access>,
    pub(crate) request: Arc<BackupRequest>,
    pub(crate) abort: Abort,
    /// Set as soon as the parents have been read.
    plan: Arc<OnceLock<Arc<Plan>>>,
}

impl Run {
    pub(crate) fn new(access: Arc<Access>, request: BackupRequest, abort: Abort) -> Self {
        Self { access, request: Arc::new(request), abort, plan: Arc::default() }
    }

    /// Returns the progress in percent.
    pub(crate) fn percent(&self) -> u32 {
        self.plan.get().map_or(0, |plan| plan.percent())
    }

    /// Stores the data, verifies the result, and publishes it.
    pub(crate) async fn perform(&self, input: Input) -> Result<StoredBackup, WorkerError> {
        let (started, run) = (Instant::now(), self.clone());
        let share = match input {
            Input::Disks(disks, files) => in_thread(move || run.plan(disks, files)).await.map(|_plan| None)?,
            Input::Share(helper) => Some(Arc::new(helper)),
        };
        let parents =
            self.request.disks.iter().filter_map(|disk| disk.parent.clone()).chain(self.request.parent.clone());
        let (mut parents, mut stored_bytes) = (parents.collect::<Vec<_>>(), 0);
        for _attempt in 0..ATTEMPTS_MAX {
            let (run, share, its) = (self.clone(), share.clone(), std::mem::take(&mut parents));
            let new = in_thread(move || run.store(share.as_deref(), its)).await?;
            stored_bytes += new.snapshot.summary.as_ref().map_or(0, |summary| summary.data_added_packed);
            self.reach("backup-worker.backup.stored")?;
            self.wait_for_prune().await?;
            let (run, unverified) = (self.clone(), new.clone());
            let Some(missing) = in_thread(move || run.verify(&unverified)).await? else {
                let duration_ms = u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX);
                let [read_bytes, stored_bytes, data_bytes] =
                    [new.read_bytes, stored_bytes, new.data_bytes].map(ByteSize);
                let (run, effort) = (self.clone(), BackupEffort { read_bytes, stored_bytes, duration_ms, data_bytes });
                return in_thread(move || run.publish(&new, effort)).await;
            };
            tracing::warn!(?missing, "data of this backup has disappeared; storing it again");
            // Without a parent, everything is read again.
            parents = if missing == MissingData::Directories { Vec::new() } else { vec![id(&new.snapshot.id)] };
        }
        Err(WorkerError::Incomplete(ATTEMPTS_MAX))
    }

    /// Determines what has to be read.
    fn plan(&self, disks: Vec<Disk>, files: Files) -> Result<Arc<Plan>, WorkerError> {
        let repository = self.access.repository(None)?.to_indexed_ids()?;
        let mut parents = BTreeMap::new();
        for disk in &self.request.disks {
            if let Some(parent) = &disk.parent {
                let chunks = parent_chunks(&repository, parent, &disk.name);
                let chunks = chunks.map_err(|error| WorkerError::Parent(parent.clone(), Box::new(error)))?;
                parents.insert(disk.name.clone(), chunks);
            }
        }
        let plan = Arc::new(Plan::new(&self.request, disks, files, &parents)?);
        Ok(Arc::clone(self.plan.get_or_init(|| plan)))
    }

    /// Reads and stores the data, and writes a snapshot file that does not count yet.
    fn store(&self, share: Option<&Helper>, parents: Vec<String>) -> Result<NewSnapshot, WorkerError> {
        let sizes = self.plan.get().map(|plan| plan.sizes()).unwrap_or_default();
        let new = snapshot::create(&self.access.owner.node, &self.request.state, &sizes);
        let new = new.ok_or_else(|| WorkerError::Invalid("state.taken_ms: not a valid time".to_owned()))?;
        if let Some(helper) = share {
            return helper.store(&self.access, &self.abort, new, parents);
        }
        let plan = self.plan.get().ok_or_else(|| WorkerError::Defect("the backup has no plan".to_owned()))?;
        let repository = self.access.repository(Some(self.abort.clone()))?.to_indexed_ids()?;
        let source = Source { plan: Arc::clone(plan), abort: self.abort.clone() };
        let snapshot = repository.archive(&options(parents), &source, new, &[plan.root()])?;
        Ok(NewSnapshot {
            snapshot,
            files: plan.files(),
            read_bytes: plan.read_bytes(),
            data_bytes: plan.data_bytes(),
            unreadable: Vec::new(),
        })
    }

    /// Waits until no other node marks unused data. Prune reads the list of backups after it has taken its lock, so one
    /// that starts later knows this backup.
    async fn wait_for_prune(&self) -> Result<(), WorkerError> {
        let deadline = tokio::time::Instant::now() + PRUNE_LIMIT;
        let check = || {
            let access = Arc::clone(&self.access);
            in_thread(move || check_not_pruned(&access))
        };
        until(deadline, PRUNE_PAUSE, "the end of a prune", check).await
    }

    fn verify(&self, new: &NewSnapshot) -> Result<Option<MissingData>, WorkerError> {
        let missing = completeness::check(&self.access, &new.snapshot, new.files, self.plan.get().is_some())?;
        if missing == Some(MissingData::Packs) {
            // Removes the missing files from the index. Otherwise, their data would count as stored.
            crate::check::check(&self.access, CheckRequest { part: 0, parts: 0 })?;
        }
        self.reach("backup-worker.backup.verified")?;
        Ok(missing)
    }

    /// Writes the final snapshot file, and deletes incomplete ones.
    fn publish(&self, new: &NewSnapshot, effort: BackupEffort) -> Result<StoredBackup, WorkerError> {
        let repository = self.access.repository(Some(self.abort.clone()))?;
        repository.save_snapshots(vec![snapshot::complete(&new.snapshot, effort, &new.unreadable)])?;
        self.reach("backup-worker.backup.published")?;
        let (all, state) = (snapshot::read_all(&repository)?, &self.request.state);
        let own = all.iter().filter(|other| snapshot::system(other) == Some(state.system));
        let (incomplete, complete): (Vec<_>, Vec<_>) = own.partition(|other| snapshot::is_incomplete(other));
        let is_this = |backup: &StoredBackup| backup.state.restore_point == state.restore_point;
        let done = complete.into_iter().filter_map(snapshot::read).rfind(is_this);
        let oldest = Timestamp::now() - LEFTOVER_AGE;
        let leftovers = incomplete.into_iter().filter(|other| snapshot::check_format(other).is_ok());
        let leftovers =
            leftovers.filter(|other| other.hostname == self.access.owner.node || other.time.timestamp() < oldest);
        let leftovers: Vec<SnapshotId> = leftovers.map(|other| other.id).collect();
        if !self.access.request.append_only
            && let Err(error) = repository.delete_snapshots(&leftovers)
        {
            tracing::warn!(
                error = error.display_log(),
                "cannot delete incomplete backups; trying again after the next one"
            );
        }
        done.ok_or_else(|| WorkerError::Defect("the new backup is not in the repository".to_owned()))
    }

    fn reach(&self, name: &'static str) -> Result<(), WorkerError> {
        point(name).map_err(|injected| WorkerError::io("go on")(injected.into()))
    }
}

/// Returns the chunks of a disk in its parent.
fn parent_chunks(
    repository: &Repository<impl IndexedTree>,
    parent: &str,
    disk: &Name,
) -> Result<BTreeMap<u64, StoredChunk>, WorkerError> {
    let chunks = stored_chunks(repository, parent, disk)?.1;
    let chunks = chunks
        .into_iter()
        .map(|(number, node)| (number, StoredChunk { bytes: node.meta.size, read_at: node.meta.mtime }));
    Ok(chunks.collect())
}

pub(crate) fn id(id: &SnapshotId) -> String {
    id.to_hex().as_str().to_owned()
}
