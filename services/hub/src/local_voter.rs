//! This node as a Raft voter: its record, its log, and the current leader.
//!
//! **Invariant**: the record is on stable storage before the log is opened, created or deleted because of it. A hub
//! that is killed between two steps continues where it was.

use std::{
    path::PathBuf,
    sync::{
        OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use acp_base::{Code, Failure, Uid, sentence};
use acp_io_daemon::Tasks;
use acp_io_pki::Authority;
use acp_io_raft::{BootstrapError, OpenError, Options, Raft, Role, Status};
use tokio::{
    sync::{Mutex, MutexGuard, watch},
    time::{Instant, sleep, timeout_at},
};

use crate::{
    error::StartError,
    log::{Log, Replica},
    peers::Peers,
    persist::{Record, Records},
};

/// Maximum time to wait at the start until the log is applied, if this node is the only voter and needs no others.
const SETTLE_LIMIT: Duration = Duration::from_secs(10);

/// Pause after a hub has answered that it is not the leader.
const PAUSE: Duration = Duration::from_millis(30);

/// The current leader.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Leader {
    /// ID of the node, or `None` if this hub leads.
    pub(crate) elsewhere: Option<Uid>,
}

/// This node as a Raft voter.
#[derive(Debug)]
pub(crate) struct LocalVoter {
    records: Records,
    /// The holder of this lock may change the local voter.
    record: Mutex<Record>,
    /// Whether a new log has been started but not completed.
    is_beginning: AtomicBool,
    raft: OnceLock<Raft<Log>>,
    status: watch::Sender<Status>,
    replica: Replica,
    peers: Peers,
    pub(crate) tasks: Tasks,
}

impl LocalVoter {
    /// Creates the local voter from a record. [`Self::open`] opens its log.
    pub(crate) fn new(records: Records, record: Record, replica: Replica, peers: Peers, tasks: Tasks) -> Self {
        let (record, status) = (Mutex::new(record), watch::Sender::default());
        let is_beginning = AtomicBool::new(false);
        Self { records, record, is_beginning, raft: OnceLock::new(), status, replica, peers, tasks }
    }

    /// Opens the log if there is one. Waits until it is applied, as far as this needs no other voters.
    pub(crate) async fn open(&self) -> Result<(), StartError> {
        let record = self.record.lock().await;
        let Some(node) = record.node else { return Ok(()) };
        self.open_log(node).await.map_err(StartError::Log)?;
        if self.is_founded() && record.beginning.is_none() {
            // A single node has its whole log here. With other voters, entries can be received later.
            let settled = has_settled(self.status.subscribe(), node);
            drop(timeout_at(Instant::now() + SETTLE_LIMIT, settled).await);
        }
        Ok(())
    }

    /// Locks the local voter for a change.
    pub(crate) async fn take(&self) -> MutexGuard<'_, Record> {
        self.record.lock().await
    }

    /// Writes the locked record.
    pub(crate) async fn keep(&self, held: &mut Record, record: Record) -> Result<(), Failure> {
        let records = self.records.clone();
        *held = blocking(move || records.write(&record).map(|()| record)).await??;
        Ok(())
    }

    /// Opens the log of this node, or creates an empty one.
    pub(crate) async fn open_log(&self, node: Uid) -> Result<&Raft<Log>, OpenError> {
        if self.raft.get().is_none() {
            let options = Options::new(self.directory(), node);
            let raft = Raft::open(options, self.replica.machine(), self.peers.clone(), &self.tasks).await?;
            let (mut seen, status) = (raft.status(), self.status.clone());
            status.send_replace(seen.borrow_and_update().clone());
            self.tasks.spawn("raft-status", async move {
                while seen.changed().await.is_ok() {
                    let now = seen.borrow_and_update().clone();
                    let has_ended = now.role == Role::Ended;
                    status.send_replace(now);
                    if has_ended {
                        return;
                    }
                }
            });
            self.replica.set_here(node);
            drop(self.raft.set(raft));
        }
        Ok(self.raft.get().expect("it was opened"))
    }

    /// Starts a log with this node as the only voter. `state` is the encoded initial state, or `None` for an empty one.
    pub(crate) async fn found(&self, state: Option<Vec<u8>>) -> Result<(), Failure> {
        let raft = self.raft.get().ok_or_else(no_log)?;
        let image = state.map(Replica::founding_image);
        raft.found(image).await.map_err(|error| match &error {
            BootstrapError::Founded(_) => Failure::precondition(sentence(&error)),
            BootstrapError::Image(_) => Failure::invalid(sentence(&error)),
            BootstrapError::Failed(_) | BootstrapError::Ended => Failure::unavailable(sentence(&error)),
        })
    }

    /// Deletes the authority's key, then the log.
    pub(crate) async fn forget(&self) -> Result<(), Failure> {
        let directory = self.directory();
        let removed = blocking(move || Authority::remove(&directory)).await?;
        removed.map_err(|error| crate::error::pki_failure(&error))?;
        self.replica.set_authority(None);
        self.forget_log().await
    }

    /// Deletes the log.
    pub(crate) async fn forget_log(&self) -> Result<(), Failure> {
        if let Some(raft) = self.raft.get() {
            raft.forget().await.map_err(|error| Failure::unavailable(sentence(&error)))?;
        }
        self.replica.clear();
        self.peers.keep(|_peer| false);
        Ok(())
    }

    /// Sets whether the log is being replaced. During this time, writes of others are rejected, because a crash would
    /// replace the log again and lose them.
    pub(crate) fn set_beginning(&self, is_beginning: bool) {
        self.is_beginning.store(is_beginning, Ordering::Release);
    }

    /// Rejects writes while the log is being replaced.
    pub(crate) fn has_begun(&self) -> Result<(), Failure> {
        if self.is_beginning.load(Ordering::Acquire) {
            return Err(Failure::unavailable("the log is being replaced; try again"));
        }
        Ok(())
    }

    /// Returns the log, if there is one.
    pub(crate) fn raft(&self) -> Option<&Raft<Log>> {
        self.raft.get()
    }

    /// Returns whether this node has a log.
    pub(crate) fn is_founded(&self) -> bool {
        self.raft.get().is_some_and(Raft::is_founded)
    }

    /// Returns the status of the log, and each change of it.
    pub(crate) fn status(&self) -> watch::Receiver<Status> {
        self.status.subscribe()
    }

    /// Returns whether this hub leads.
    pub(crate) fn leads(&self) -> bool {
        self.status.borrow().is_leader()
    }

    /// Returns the connections to the other voters' hubs.
    pub(crate) const fn peers(&self) -> &Peers {
        &self.peers
    }

    /// Returns the directory of the keys and the log.
    pub(crate) fn directory(&self) -> PathBuf {
        self.records.directory().to_owned()
    }

    /// Returns the files with the record.
    pub(crate) const fn records(&self) -> &Records {
        &self.records
    }

    /// Returns the leader. Waits for one until the deadline.
    pub(crate) async fn leader(&self, deadline: Instant) -> Result<Leader, Failure> {
        if !self.is_founded() {
            return Err(self.no_log());
        }
        let mut status = self.status.subscribe();
        let found = async {
            loop {
                let leader = {
                    let status = status.borrow_and_update();
                    if status.is_leader() { Some(None) } else { status.leader.map(Some) }
                };
                match leader {
                    Some(elsewhere) if elsewhere.is_none() || elsewhere != self.replica.here() => {
                        return Leader { elsewhere };
                    }
                    // There is no leader, or the other voters still consider this hub the leader.
                    _ => drop(status.changed().await),
                }
            }
        };
        timeout_at(deadline, found).await.map_err(|_late| no_leader())
    }

    /// Returns why there is no log: it has not arrived yet, or this node is not a controller.
    pub(crate) fn no_log(&self) -> Failure {
        if self.replica.authority().is_some() { crate::error::not_yet() } else { no_log() }
    }

    /// Waits a moment for another leader.
    pub(crate) async fn pause(&self, deadline: Instant) -> Result<(), Failure> {
        if Instant::now() + PAUSE >= deadline {
            return Err(no_leader());
        }
        sleep(PAUSE).await;
        Ok(())
    }
}

/// Waits until all entries are applied, or until other voters are needed for that.
async fn has_settled(mut status: watch::Receiver<Status>, node: Uid) {
    let settled = |status: &Status| match status.voters.contains(&node) && status.voters.len() == 1 {
        true => status.is_leader() && status.applied >= status.last_index,
        false => !status.voters.is_empty(),
    };
    drop(status.wait_for(settled).await);
}

/// Returns the failure for a missing log.
pub(crate) fn no_log() -> Failure {
    Failure::precondition("this node's hub has no cluster log")
}

fn no_leader() -> Failure {
    Failure::new(Code::Unavailable, "no leader was elected in time: the control plane has no quorum")
}

/// Runs blocking work on a separate thread.
pub(crate) async fn blocking<T, F>(work: F) -> Result<T, Failure>
where
    T: Send + 'static,
    F: FnOnce() -> T + Send + 'static,
{
    tokio::task::spawn_blocking(work).await.map_err(|error| Failure::internal(error.to_string()))
}
