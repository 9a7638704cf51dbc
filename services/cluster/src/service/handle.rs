//! Handle with which other tasks use the database.

use std::{fmt, sync::Arc};

use acp_base::{BootInstant, Failure, Uid};
use acp_core_cdb::{
    Cursor, Image, Key, PendingSlots, Publication, Record, Refusal, RemoteSlot, Spec, State, View, WatchFilter,
};
use acp_wire_model::Kind;
use tokio::sync::{Notify, mpsc, oneshot};

use super::{CommitOutcome, ParkedWatch, ReplicaStatus, WatchBatch, WatchStart};
use crate::entry_verifier::VerifiedEntry;

/// A request that reads the state.
pub(super) struct StateQuery(pub(super) Box<dyn FnOnce(&State) + Send>);

impl fmt::Debug for StateQuery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StateQuery")
    }
}

/// Requests to the owner of the database.
#[derive(Debug)]
pub(super) enum Request {
    Commit {
        entries: Vec<VerifiedEntry>,
        answer: oneshot::Sender<CommitOutcome>,
    },
    Replace {
        state: Box<State>,
        answer: oneshot::Sender<u64>,
    },
    Written {
        index: u64,
        uid: Uid,
        answer: oneshot::Sender<Option<Arc<Record>>>,
    },
    Look(StateQuery),
    Get {
        kind: Kind,
        key: Key,
        uids: bool,
        answer: oneshot::Sender<Result<ObjectLookup, Refusal>>,
    },
    List {
        kinds: Vec<Kind>,
        answer: oneshot::Sender<(Vec<View>, u64)>,
    },
    Publish {
        now: BootInstant,
        /// Name of the service, without the node.
        reporter: String,
        publication: Publication,
        answer: oneshot::Sender<Result<Vec<Uid>, Refusal>>,
    },
    Said {
        answer: oneshot::Sender<PendingSlots>,
    },
    Hear {
        heard: Vec<RemoteSlot>,
        stood: Vec<Heartbeat>,
        answer: oneshot::Sender<Vec<usize>>,
    },
    Begin {
        filter: WatchFilter,
        answer: oneshot::Sender<WatchStart>,
    },
    Resume {
        cursor: Cursor,
        answer: oneshot::Sender<Option<u64>>,
    },
    Follow(ParkedWatch),
    Reach {
        index: u64,
        answer: oneshot::Sender<Result<(), Failure>>,
    },
    Image {
        answer: oneshot::Sender<Option<Image>>,
    },
    Standing {
        answer: oneshot::Sender<ReplicaStatus>,
    },
}

/// An object with related data of the same state.
#[derive(Debug)]
pub(crate) struct ObjectLookup {
    pub(crate) view: View,
    /// Last applied index.
    pub(crate) index: u64,
    /// For a system: the id of its node.
    pub(crate) node: Option<Uid>,
    /// See [`State::moved_at_version`].
    pub(crate) moved_at_version: u64,
}

impl ObjectLookup {
    pub(super) fn new(state: &State, view: View, uids: bool) -> Self {
        let spec = view.record.as_ref().map(|record| &record.spec);
        let node = match spec {
            Some(Spec::System(system)) => state.find(Kind::Node, system.node.as_str()).map(|node| node.uid),
            _ => None,
        };
        let view = if uids { view.with_uids(state) } else { view };
        Self { index: state.index(), moved_at_version: state.moved_at_version(view.uid), node, view }
    }
}

/// Sends requests to the owner of the database. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Handle {
    pub(super) requests: mpsc::Sender<Request>,
    pub(super) said: Arc<Notify>,
}

/// A reporter of another node has confirmed that its slots are still valid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Heartbeat {
    /// ID of the node.
    pub(crate) origin: Uid,
    /// Full name of the reporter, with the node.
    pub(crate) reporter: Arc<str>,
    /// Time of the heartbeat, by this node's clock.
    pub(crate) at: BootInstant,
}

impl Handle {
    /// Applies entries that are already durable.
    pub(crate) async fn commit(&self, entries: Vec<VerifiedEntry>) -> Result<CommitOutcome, Failure> {
        self.ask(|answer| Request::Commit { entries, answer }).await
    }

    /// Replaces the state. Returns the index of the new one. Slots of objects that exist in both remain.
    pub(crate) async fn replace(&self, state: State) -> Result<u64, Failure> {
        let state = Box::new(state);
        self.ask(|answer| Request::Replace { state, answer }).await
    }

    /// Returns the object in the version of the entry with this index. The caller of the write asks for it once. If the
    /// version is no longer remembered, the current one is returned, or `None` if the object has been deleted.
    pub(crate) async fn written(&self, index: u64, uid: Uid) -> Result<Option<Arc<Record>>, Failure> {
        self.ask(|answer| Request::Written { index, uid, answer }).await
    }

    /// Reads the state with `look`, which must be fast, because everyone else waits for it.
    pub(crate) async fn look<T: Send + 'static>(
        &self,
        look: impl FnOnce(&State) -> T + Send + 'static,
    ) -> Result<T, Failure> {
        // The caller may have stopped waiting.
        self.ask(|answer| Request::Look(StateQuery(Box::new(move |state| drop(answer.send(look(state))))))).await
    }

    /// Returns one object.
    pub(crate) async fn get(&self, kind: Kind, key: Key) -> Result<ObjectLookup, Failure> {
        self.get_as(kind, key, false).await
    }

    /// Returns one object, whose spec refers to others by their ids if `uids` is set.
    pub(crate) async fn get_as(&self, kind: Kind, key: Key, uids: bool) -> Result<ObjectLookup, Failure> {
        Ok(self.ask(|answer| Request::Get { kind, key, uids, answer }).await??)
    }

    /// Returns the objects of these kinds, and the applied index. Without kinds, it returns all.
    pub(crate) async fn list(&self, kinds: Vec<Kind>) -> Result<(Vec<View>, u64), Failure> {
        self.ask(|answer| Request::List { kinds, answer }).await
    }

    /// Stores the slots of a service of this node. Returns the ids that no declared object has.
    pub(crate) async fn publish(
        &self,
        now: BootInstant,
        reporter: String,
        publication: Publication,
    ) -> Result<Vec<Uid>, Failure> {
        Ok(self.ask(|answer| Request::Publish { now, reporter, publication, answer }).await??)
    }

    /// Waits until this node's reporters may have changed slots.
    pub(crate) async fn wait_for_pending_slots(&self) {
        self.said.notified().await;
    }

    /// Returns the slots that this node's reporters have changed since the last call.
    pub(crate) async fn take_pending_slots(&self) -> Result<PendingSlots, Failure> {
        self.ask(|answer| Request::Said { answer }).await
    }

    /// Stores slots of other nodes. Returns the positions of those whose objects are not known here.
    pub(crate) async fn store_remote_slots(
        &self,
        heard: Vec<RemoteSlot>,
        stood: Vec<Heartbeat>,
    ) -> Result<Vec<usize>, Failure> {
        self.ask(|answer| Request::Hear { heard, stood, answer }).await
    }

    /// Returns the initial state of a watch.
    pub(crate) async fn begin(&self, filter: &WatchFilter) -> Result<WatchStart, Failure> {
        self.ask(|answer| Request::Begin { filter: filter.clone(), answer }).await
    }

    /// Returns the position from which a watch with this cursor can continue, if it can.
    pub(crate) async fn resume(&self, cursor: Cursor) -> Result<Option<u64>, Failure> {
        self.ask(|answer| Request::Resume { cursor, answer }).await
    }

    /// Waits for changes after the position and returns them.
    pub(crate) async fn follow(&self, position: u64, filter: Arc<WatchFilter>) -> Result<WatchBatch, Failure> {
        self.ask(|answer| Request::Follow(ParkedWatch { position, filter, answer })).await
    }

    /// Waits until this index is applied.
    pub(crate) async fn reach(&self, index: u64) -> Result<(), Failure> {
        self.ask(|answer| Request::Reach { index, answer }).await?
    }

    /// Returns the declared objects, for a snapshot.
    pub(crate) async fn image(&self) -> Result<Option<Image>, Failure> {
        self.ask(|answer| Request::Image { answer }).await
    }

    /// Returns the position and size of the replica.
    pub(crate) async fn standing(&self) -> Result<ReplicaStatus, Failure> {
        self.ask(|answer| Request::Standing { answer }).await
    }

    async fn ask<T>(&self, request: impl FnOnce(oneshot::Sender<T>) -> Request) -> Result<T, Failure> {
        let ending = || Failure::unavailable("the cluster service is stopping");
        let (sender, answer) = oneshot::channel();
        self.requests.send(request(sender)).await.map_err(|_unsent| ending())?;
        answer.await.map_err(|_ended| ending())
    }
}
