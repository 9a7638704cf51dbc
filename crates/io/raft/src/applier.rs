//! Implements openraft's state machine interface: applies entries, and takes and installs snapshots.
//!
//! **Invariants**: an entry is applied only after it is on this node's disk. The machine has one owner at a time. When
//! openraft stops because its store has failed, the machine is returned intact, and continues from its current state
//! when the store works again.

use std::{io::Cursor, sync::Arc};

use acp_base::Mutex;
use openraft::{AnyError, EntryPayload, OptionalSend, RaftSnapshotBuilder, storage::RaftStateMachine};
use tokio::sync::{Notify, oneshot, watch};
use uuid::Uuid;

use crate::{
    state_machine::Machine,
    store::Store,
    types::{Entry, LogId, Membership, Reply, Snapshot, SnapshotMeta, StorageError, StorageIo, Types},
};

/// A machine, and the log position up to which it has applied the log.
pub(crate) struct Replica<M> {
    pub(crate) machine: M,
    pub(crate) applied: Option<LogId>,
    pub(crate) membership: Membership,
    /// Size of the commands since the last snapshot, in bytes.
    pub(crate) bytes: u64,
}

impl<M: Machine> Replica<M> {
    pub(crate) fn new(machine: M) -> Self {
        Self { machine, applied: None, membership: Membership::default(), bytes: 0 }
    }

    /// Replaces the state with a snapshot.
    pub(crate) fn restore(&mut self, meta: &SnapshotMeta, image: &[u8]) -> Result<(), String> {
        self.machine.restore(image)?;
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        self.bytes = 0;
        Ok(())
    }

    fn apply(&mut self, entry: Entry) -> Reply {
        self.applied = Some(entry.log_id);
        match entry.payload {
            EntryPayload::Blank => Reply::default(),
            EntryPayload::Normal(command) => {
                self.bytes += u64::try_from(command.bytes.len()).unwrap_or(u64::MAX);
                Reply { answer: Some(Box::new(self.machine.apply(&command.bytes))) }
            }
            EntryPayload::Membership(membership) => {
                self.membership = Membership::new(Some(entry.log_id), membership);
                Reply::default()
            }
        }
    }

    fn meta(&self) -> SnapshotMeta {
        SnapshotMeta {
            last_log_id: self.applied,
            last_membership: self.membership.clone(),
            snapshot_id: Uuid::now_v7().simple().to_string(),
        }
    }
}

/// State machine that openraft owns while it runs.
pub(crate) struct Applier<M: Machine> {
    /// Openraft requires `Sync`. The mutex is only there for this, and is never locked.
    replica: Mutex<Option<Replica<M>>>,
    home: Option<oneshot::Sender<Replica<M>>>,
    store: Store,
    bytes_max: u64,
    is_large: Arc<Notify>,
    applied: watch::Sender<u64>,
}

impl<M: Machine> Applier<M> {
    /// Lends a replica to openraft. It is returned through the receiver, unless the machine has panicked. `is_large` is
    /// notified when more than `bytes_max` bytes of commands were applied since the last snapshot. `applied` receives
    /// the index of the last applied entry.
    pub(crate) fn lend(
        replica: Replica<M>,
        store: Store,
        bytes_max: u64,
        is_large: Arc<Notify>,
        applied: watch::Sender<u64>,
    ) -> (Self, oneshot::Receiver<Replica<M>>) {
        let (home, back) = oneshot::channel();
        let mut applier =
            Self { replica: Mutex::new(Some(replica)), home: Some(home), store, bytes_max, is_large, applied };
        applier.publish_applied();
        (applier, back)
    }

    fn publish_applied(&mut self) {
        let applied = self.replica().applied.map_or(0, |log_id| log_id.index);
        self.applied.send_replace(applied);
    }

    fn replica(&mut self) -> &mut Replica<M> {
        let replica = self.replica.get_mut();
        replica.as_mut().expect("it is taken out only when this is dropped")
    }
}

impl<M: Machine> Drop for Applier<M> {
    fn drop(&mut self) {
        let replica = self.replica.get_mut().take();
        // The state of a machine is undefined after a panic.
        if let (Some(home), Some(replica), false) = (self.home.take(), replica, std::thread::panicking()) {
            drop(home.send(replica));
        }
    }
}

impl<M: Machine> RaftStateMachine<Types> for Applier<M> {
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, Membership), StorageError> {
        let replica = self.replica();
        Ok((replica.applied, replica.membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<Reply>, StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        if let Some(last) = entries.last().map(|entry| entry.log_id) {
            let stored = self.store.durable().reach(Some(last)).await;
            stored.map_err(|reason| StorageIo::apply(last, AnyError::error(reason)))?;
        }
        let bytes_max = self.bytes_max;
        let replica = self.replica();
        let replies = entries.into_iter().map(|entry| replica.apply(entry)).collect();
        if replica.bytes > bytes_max {
            replica.bytes = 0;
            self.is_large.notify_one();
        }
        self.publish_applied();
        Ok(replies)
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        let store = self.store.clone();
        let replica = self.replica();
        replica.bytes = 0;
        Builder { meta: replica.meta(), image: Mutex::new(Some(replica.machine.image())), store }
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<Cursor<Vec<u8>>>, StorageError> {
        Ok(Box::default())
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: Box<Cursor<Vec<u8>>>,
    ) -> Result<(), StorageError> {
        let failed = |error| StorageError::from(StorageIo::write_snapshot(Some(meta.signature()), error));
        let image = snapshot.into_inner();
        // Write to disk first: after a crash, a machine must not be ahead of its stored log.
        self.store.save_snapshot(meta.clone(), &image).await.map_err(|error| failed(AnyError::error(error)))?;
        self.replica().restore(meta, &image).map_err(|reason| failed(AnyError::error(reason)))?;
        self.publish_applied();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, StorageError> {
        let found = self.store.run(|disk| disk.snapshot()).await;
        let found = found.map_err(|error| StorageIo::read_snapshot(None, AnyError::error(error)))?;
        Ok(found.map(|(meta, image)| Snapshot { meta, snapshot: Box::new(Cursor::new(image)) }))
    }
}

type Encode = Box<dyn FnOnce() -> Vec<u8> + Send>;

/// Encodes a snapshot while the log continues.
pub(crate) struct Builder {
    meta: SnapshotMeta,
    /// Openraft requires `Sync`. The mutex is only there for this.
    image: Mutex<Option<Encode>>,
    store: Store,
}

impl RaftSnapshotBuilder<Types> for Builder {
    async fn build_snapshot(&mut self) -> Result<Snapshot, StorageError> {
        let meta = self.meta.clone();
        let failed = |error| StorageError::from(StorageIo::write_snapshot(Some(meta.signature()), error));
        let encode = self.image.get_mut().take();
        let encode = encode.ok_or_else(|| failed(AnyError::error("a snapshot is built once")))?;
        let image = tokio::task::spawn_blocking(encode).await.map_err(|error| failed(AnyError::new(&error)))?;
        self.store.save_snapshot(meta.clone(), &image).await.map_err(|error| failed(AnyError::error(error)))?;
        Ok(Snapshot { meta: meta.clone(), snapshot: Box::new(Cursor::new(image)) })
    }
}
