//! Stores the log, the vote and the snapshot in SQLite, in WAL mode with `synchronous = FULL`. One thread has the
//! database open.
//!
//! **Invariants**: data is on stable storage when it is reported as written. Corrupted rows are detected and reported
//! before their data is used. After a failure, nothing is written until the database has been opened again.

mod disk;
mod durable;
mod log;
mod offline;
mod recent;
mod schema;
mod snapshot;

use std::{ffi::CString, path::PathBuf, thread};

use acp_base::Uid;
use tokio::sync::{mpsc, oneshot, watch};

pub use self::offline::OfflineLog;
pub(crate) use self::{
    disk::{Disk, RecoveredState},
    durable::Durable,
    log::Log,
};
use crate::{error::OpenError, types::LogId};

/// SQLite's default virtual file system for Unix.
pub(crate) const SYSTEM_VFS: &std::ffi::CStr = c"unix";

/// Maximum number of queued jobs: the writer of the log, one reader per peer, and a snapshot. A longer queue would only
/// hide a slow disk.
const JOBS_MAX: usize = 16;

type Job = Box<dyn FnOnce(&mut Disk) + Send>;

/// Handle to the thread that has the database open. It is cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Store {
    jobs: mpsc::Sender<Option<Job>>,
    /// Last entry that the stored snapshot contains; an error if a snapshot could not be stored.
    covered: watch::Sender<Result<Option<LogId>, ()>>,
    durable: Durable,
}

/// Location of a log, and the node to which it belongs.
#[derive(Clone, Debug)]
pub(crate) struct LogLocation {
    pub(crate) vfs: CString,
    pub(crate) directory: PathBuf,
    pub(crate) node: Uid,
}

impl Store {
    /// Opens the database in a new thread.
    pub(crate) async fn open(place: LogLocation) -> Result<(Self, RecoveredState), OpenError> {
        let (jobs, queue) = mpsc::channel(JOBS_MAX);
        let (opened, opening) = oneshot::channel();
        let thread = thread::Builder::new().name("raft-store".into()).spawn(move || {
            match Disk::open(&place.vfs, &place.directory, place.node) {
                Ok((disk, recovered)) => {
                    drop(opened.send(Ok(recovered)));
                    run(disk, queue);
                }
                Err(error) => drop(opened.send(Err(error))),
            }
        });
        thread.map_err(OpenError::io("start a thread for the log"))?;
        let recovered = opening.await.map_err(|_panicked| OpenError::closed())??;
        let covered = recovered.snapshot.as_ref().and_then(|(meta, _)| meta.last_log_id);
        let durable = Durable::new(recovered.last);
        Ok((Self { jobs, covered: watch::Sender::new(Ok(covered)), durable }, recovered))
    }

    /// Returns the position up to which the log is on stable storage.
    pub(crate) const fn durable(&self) -> &Durable {
        &self.durable
    }

    /// Executes a job on the database, after all jobs that were queued before, and returns its result.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Disk) -> Result<T, OpenError> + Send + 'static,
    ) -> Result<T, OpenError> {
        let (done, answer) = oneshot::channel();
        // The job is executed even if the caller no longer waits for the result.
        self.send(Box::new(move |disk| drop(done.send(work(disk))))).await?;
        answer.await.map_err(|_closed| OpenError::closed())?
    }

    /// Queues a job without waiting for its end.
    pub(crate) async fn send(&self, job: Job) -> Result<(), OpenError> {
        self.jobs.send(Some(job)).await.map_err(|_closed| OpenError::closed())
    }

    /// Closes the database, even if other handles to it exist, and waits until it is closed.
    pub(crate) async fn close(self) {
        if self.jobs.send(None).await.is_ok() {
            self.jobs.closed().await;
        }
    }
}

fn run(mut disk: Disk, mut queue: mpsc::Receiver<Option<Job>>) {
    while let Some(Some(job)) = queue.blocking_recv() {
        job(&mut disk);
    }
    // Drop the queue last: when a caller sees that it is closed, the database must be closed too.
    disk.close();
    drop(queue);
}
