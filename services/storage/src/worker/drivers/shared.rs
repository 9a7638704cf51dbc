//! Coordination between the workers of a shared pool. They lock single bytes of a file, and each worker has its own staging directory. The
//! locks are released when their owner exits.
//!
//! **Invariant**: these locks do between nodes what [`crate::worker::layers::MergeLock`] and the lock on changes do within a process. A pool is not
//! used if its file system does not share locks between nodes, like OCFS2 with some cluster stacks.

use std::{
    collections::BTreeMap,
    fs::File,
    os::{fd::OwnedFd, unix::fs::FileExt as _},
    path::Path,
    sync::Arc,
    time::Duration,
};

use acp_io_rpc::Backoff;
use rustix::{
    fs::{Mode, OFlags},
    io::Errno,
};
use tokio::sync::{OwnedMutexGuard, OwnedRwLockReadGuard};

use crate::worker::{
    Worker, WorkerError, blocking,
    directory::{CONFINED, Directory, names, remove_unfinished},
    lock::{Kind, is_locked, try_lock},
    store::PoolLock,
};

/// Name of the file whose bytes are locked.
pub(crate) const TURNS: &str = ".acp-turns";
/// Byte that is locked exclusively during changes.
const CHANGE: i64 = 0;
/// Byte that is locked shared while files of the pool are in use, and exclusively by merges.
const USE: i64 = 1;
/// Byte that is locked shared while somebody waits for a merge to stop.
const WAIT: i64 = 2;

/// Time for which a worker that has no staging directory yet waits for changes by other nodes.
const STAGING_LIMIT: Duration = Duration::from_secs(20);
/// Polling interval while waiting for a lock.
const PAUSE: Duration = Duration::from_millis(20);
/// Interval at which a merge checks whether others are waiting.
const GIVE_WAY_PAUSE: Duration = Duration::from_millis(200);

/// Extension of the lock file next to a worker's staging directory.
const LOCK_ENDING: &str = ".lock";

/// Number of signs of life from a worker without a visible lock after which the locks count as not shared. One sign is not enough: after an
/// outage, a server accepts delayed writes before it restores the locks.
const SIGNS_MIN: u32 = 2;

/// Lock on changes of the pool. It is released when this value is dropped.
#[derive(Debug)]
pub(crate) struct Change {
    _among_nodes: Option<PoolLock>,
    _here: OwnedMutexGuard<()>,
}

/// Lock on the use of files. No merge changes them until this value is dropped.
#[derive(Debug)]
pub(crate) struct Use {
    _here: OwnedRwLockReadGuard<()>,
    _among_nodes: Option<File>,
}

impl Worker {
    /// Waits for the lock on changes.
    pub(crate) async fn change(&self) -> Result<Change, WorkerError> {
        let here = Arc::clone(&self.changes).lock_owned().await;
        let limit = self.config.lock_limit(self.pool.spec().driver);
        if let Some(block) = self.pool.block.clone() {
            // The wait continues if the caller is gone, and no other change may begin before its end.
            return blocking(move || {
                let lock = block.lock_pool().map_err(WorkerError::io("lock the pool"))?;
                Ok(Change { _among_nodes: Some(lock.ok_or(WorkerError::Busy(limit.as_secs()))?), _here: here })
            })
            .await;
        }
        let among_nodes = self.among_nodes(move |turns| wait(turns, CHANGE, Kind::Exclusive, limit)).await?;
        Ok(Change { _among_nodes: among_nodes.map(Arc::new), _here: here })
    }

    /// Waits until no other node changes the pool. A migration takes this lock, because the directory is not usable yet.
    pub(crate) async fn exclude_nodes(&self, directory: &Directory) -> Result<Option<File>, WorkerError> {
        if !self.pool.is_shared() {
            return Ok(None);
        }
        let (directory, limit) = (directory.clone(), self.config.lock_limit(self.pool.spec().driver));
        blocking(move || {
            let turns = open(directory.root(), TURNS)?;
            wait(&turns, CHANGE, Kind::Exclusive, limit).map(|()| Some(turns))
        })
        .await
    }

    /// Stops merges and prevents new ones, on all nodes.
    pub(crate) async fn use_files(&self) -> Result<Use, WorkerError> {
        let here = self.merging.pause_merges().await;
        let limit = self.config.lock_limit(self.pool.spec().driver);
        let among_nodes = self.among_nodes(move |turns| {
            try_lock(turns, WAIT, Kind::Shared)?;
            wait(turns, USE, Kind::Shared, limit)?;
            try_lock(turns, WAIT, Kind::None).map(drop)
        });
        Ok(Use { _here: here, _among_nodes: among_nodes.await? })
    }

    /// Locks the files exclusively for a merge, on all nodes. Returns the error `Busy` if they are in use.
    pub(crate) async fn merge_alone(&self) -> Result<Option<File>, WorkerError> {
        let alone = |turns: &File| match try_lock(turns, USE, Kind::Exclusive)? {
            true => Ok(()),
            false => Err(WorkerError::Busy(0)),
        };
        self.among_nodes(alone).await
    }

    /// Compares the locks with those of the other nodes, after the pool has been opened.
    pub(crate) async fn compare(&self) -> Result<(), WorkerError> {
        let pool = Arc::clone(&self.pool);
        blocking(move || {
            let mut own = pool.own.lock();
            // A new staging directory is created when it is needed. CephFS refuses all locks on a file whose lock was lost.
            drop(own.take_if(|own| own.is_gone() || is_locked(&own.lock, 0).is_err()));
            own.as_mut().map_or(Ok(()), StagingArea::compare)
        })
        .await
    }

    /// Takes a byte lock in a shared directory. On block storage, the locks of the volumes keep merges and users apart.
    async fn among_nodes<F>(&self, lock: F) -> Result<Option<File>, WorkerError>
    where
        F: FnOnce(&File) -> Result<(), WorkerError> + Send + 'static,
    {
        if !self.pool.is_shared() || self.pool.block.is_some() {
            return Ok(None);
        }
        let directory = self.directory().await?;
        blocking(move || {
            let turns = open(directory.root(), TURNS)?;
            lock(&turns)?;
            Ok(Some(turns))
        })
        .await
    }
}

/// Returns when another node waits for the merge to stop. Never returns if the pool is not shared.
pub(crate) async fn is_waited_for(turns: Option<&File>) -> Result<(), WorkerError> {
    let Some(turns) = turns else { return std::future::pending().await };
    let mut pause = Backoff::new(GIVE_WAY_PAUSE, GIVE_WAY_PAUSE);
    while !is_locked(turns, WAIT)? {
        pause.wait().await;
    }
    Ok(())
}

fn open(directory: &OwnedFd, name: &str) -> Result<File, WorkerError> {
    let flags = OFlags::RDWR | OFlags::CREATE | OFlags::CLOEXEC | OFlags::NOFOLLOW;
    let opened = rustix::fs::openat2(directory, name, flags, Mode::RUSR | Mode::WUSR, CONFINED);
    opened.map(File::from).map_err(WorkerError::errno(format!("open {name} in the pool")))
}

/// Waits until the byte is locked. Blocks.
fn wait(file: &File, byte: i64, kind: Kind, limit: Duration) -> Result<(), WorkerError> {
    let locked =
        crate::polling::poll(limit, PAUSE, || try_lock(file, byte, kind).map(|is_locked| is_locked.then_some(())))?;
    locked.ok_or(WorkerError::Busy(limit.as_secs()))
}

/// Staging directory of this worker in a shared pool. Those of other workers must not be touched while they run.
#[derive(Debug)]
pub(crate) struct StagingArea {
    directory: OwnedFd,
    /// Parent directory with the staging directories of all workers. Next to each directory is a file that its worker keeps locked.
    area: OwnedFd,
    lock_name: String,
    lock: File,
    /// Number of signs of life that this worker has written.
    signs: u64,
    /// Workers without visible locks, with the last sign of life of each, and the number of signs that were received in spite of the
    /// missing lock.
    ended: BTreeMap<String, (u64, u32)>,
}

impl StagingArea {
    /// Creates the directory, and removes those of workers that have exited.
    pub(crate) fn make(root: &OwnedFd, staging: &OwnedFd) -> Result<Self, WorkerError> {
        let turns = open(root, TURNS)?;
        // This lock prevents other workers from removing the new directory before its lock file is locked.
        wait(&turns, CHANGE, Kind::Exclusive, STAGING_LIMIT)?;
        let left = names(staging).map_err(WorkerError::errno("list the pool's staging area"))?;
        for life in left.iter().filter_map(|name| name.strip_suffix(LOCK_ENDING)) {
            let lock = format!("{life}{LOCK_ENDING}");
            if !is_locked(&open(staging, &lock)?, 0)? {
                remove_unfinished(staging, life);
                remove_unfinished(staging, &lock);
            }
        }
        let life = acp_io_daemon::new_uid().simple();
        let lock_name = format!("{life}{LOCK_ENDING}");
        let lock = open(staging, &lock_name)?;
        try_lock(&lock, 0, Kind::Exclusive)?;
        let failed = |errno: Errno| WorkerError::errno("make a directory in the pool's staging area")(errno);
        rustix::fs::mkdirat(staging, &life, Mode::RWXU).map_err(failed)?;
        let flags = OFlags::DIRECTORY | OFlags::RDONLY | OFlags::CLOEXEC;
        let directory = rustix::fs::openat2(staging, &life, flags, Mode::empty(), CONFINED).map_err(failed)?;
        let area = staging.try_clone().map_err(WorkerError::io("duplicate a descriptor"))?;
        Ok(Self { directory, area, lock_name, lock, signs: 0, ended: BTreeMap::new() })
    }

    /// Returns whether another worker has removed this directory. This happens if this node stood still until the server had forgotten its
    /// locks.
    fn is_gone(&self) -> bool {
        match rustix::fs::fstat(&self.directory) {
            Ok(directory) => directory.st_nlink == 0,
            Err(errno) => errno == Errno::STALE,
        }
    }

    /// Writes a sign of life, and checks the locks of the other workers. A worker that has no visible lock but continues to write signs is
    /// still running.
    pub(crate) fn compare(&mut self) -> Result<(), WorkerError> {
        self.signs += 1;
        let written = self.lock.write_all_at(&self.signs.to_le_bytes(), 0).and_then(|()| self.lock.sync_data());
        if let Err(error) = &written {
            // The pool may be full, which is no reason to stop using it.
            tracing::debug!(%error, "cannot write this worker's heartbeat for the other nodes");
        }
        // A server forgets the locks of a node that was silent for too long. The NFS client still lists such a lock, but fails the
        // writes of its owner.
        let own = open(&self.area, &self.lock_name)?;
        if written.is_err_and(|error| Errno::from_io_error(&error) == Some(Errno::IO)) || !is_locked(&own, 0)? {
            self.lock = own;
            try_lock(&self.lock, 0, Kind::Exclusive)?;
        }
        let names = names(&self.area).map_err(WorkerError::errno("list the pool's staging area"))?;
        let before = std::mem::take(&mut self.ended);
        for name in names.into_iter().filter(|name| name.ends_with(LOCK_ENDING) && *name != self.lock_name) {
            let flags = OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NOFOLLOW;
            // The file was removed by another worker.
            let Ok(other) = rustix::fs::openat2(&self.area, &name, flags, Mode::empty(), CONFINED) else { continue };
            let other = File::from(other);
            if is_locked(&other, 0)? {
                continue;
            }
            let mut sign = [0; 8];
            let said = other.read_at(&mut sign, 0).map(|_bytes| u64::from_le_bytes(sign));
            let said = said.map_err(WorkerError::io("read the heartbeat of another worker"))?;
            let signs = before.get(&name).map_or(0, |(last, signs)| signs + u32::from(*last != said));
            self.ended.insert(name, (said, signs));
        }
        Ok(())
    }

    /// Returns a new descriptor of the directory, or an error if the locks of other workers are not visible in this pool.
    pub(crate) fn directory(&self, pool: &Path) -> Result<OwnedFd, WorkerError> {
        if self.ended.values().any(|(_last, signs)| *signs >= SIGNS_MIN) {
            return Err(WorkerError::NoLocks(pool.display().to_string()));
        }
        self.directory.try_clone().map_err(WorkerError::io("duplicate a descriptor"))
    }
}
