//! The task that owns the database. All others use it through a [`Handle`].
//!
//! **Invariants**: all answers come from one state, in the order of the requests; nothing here waits for a disk or a
//! socket. An idle watch needs only its position: it requests the changes after it, and the request waits here.

mod handle;

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use acp_base::{EpochId, Failure, Name, Uid};
use acp_core_cdb::{Changes, Cursor, Database, Event, Outcome, Record, RemoteSlot, State, View, WatchFilter};
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

pub(crate) use handle::{Handle, Heartbeat, ObjectLookup};

use self::handle::{Request, StateQuery};
use crate::{entry_verifier::VerifiedEntry, epoch::Epoch, metrics, peers::Peers, proposer::PROPOSALS_MAX};

/// Maximum number of waiting requests. Beyond that, callers wait. The task answers hundreds of thousands per second.
const REQUESTS_MAX: usize = 1_024;

/// Number of requests after which watches are notified. Changes that arrive together are sent together.
const ROUND_MAX: usize = 256;

/// Number of waiting watches after which ended ones are removed. This is the maximum number of open watches.
const PARKED_SWEEP: usize = 1_024;

/// Maximum number of callers that wait for an index.
const WAITING_MAX: usize = 4_096;

/// Maximum number of objects that are remembered in the version of their log entry until the callers of those writes
/// ask for them. This is the number of writes that can be proposed at once. Entries of other nodes displace the oldest
/// ones. Each object takes about 2 KB.
const WRITTEN_MAX: usize = PROPOSALS_MAX;

/// Position and size of a replica.
#[derive(Clone, Debug)]
pub(crate) struct ReplicaStatus {
    /// ID of the cluster, or `None` before the first entry.
    pub(crate) cluster: Option<Uid>,
    /// Epoch, or `None` before the first entry.
    pub(crate) epoch: Option<Epoch>,
    /// Feature level: the newest kind of entries and formats that may occur.
    pub(crate) feature_level: u32,
    /// Last applied index.
    pub(crate) index: u64,
    /// Hash of the chain at that index, as text.
    pub(crate) hash: String,
    /// Number of declared objects.
    pub(crate) objects: usize,
    /// Number of slots.
    pub(crate) slots: usize,
    /// Reason why no further entries are applied. Empty if there is none.
    pub(crate) stalled: String,
}

/// Next batch of a watch.
#[derive(Debug)]
pub(crate) enum WatchBatch {
    /// New events. The watch continues at the position.
    Events {
        /// Events in their order.
        events: Vec<Event>,
        /// Position to continue from.
        position: u64,
        /// The same position for the client.
        cursor: Cursor,
    },
    /// The position is no longer in the journal. The watch has to start with the state.
    Lost,
}

/// State at the start of a watch.
#[derive(Debug)]
pub(crate) struct WatchStart {
    /// All objects.
    pub(crate) views: Vec<View>,
    /// Position to continue from.
    pub(crate) position: u64,
    /// The same position for the client.
    pub(crate) cursor: Cursor,
}

/// Result of applying a batch.
#[derive(Debug, Default)]
pub(crate) struct CommitOutcome {
    /// Rejected entries with their reasons.
    pub(crate) refusals: Vec<(u64, String)>,
    /// Reason why no further entries are applied, if there is one.
    pub(crate) stalled: Option<String>,
}

/// A watch that waits for changes after its position.
#[derive(Debug)]
struct ParkedWatch {
    position: u64,
    filter: Arc<WatchFilter>,
    answer: oneshot::Sender<WatchBatch>,
}

/// Decides when the next snapshot is due.
#[derive(Debug)]
pub(crate) struct Snapshots {
    last: u64,
    every: u64,
    due: Arc<Notify>,
}

impl Snapshots {
    /// Creates the schedule: one snapshot after every `every` entries, counted from the last one.
    pub(crate) const fn new(last: u64, every: u64, due: Arc<Notify>) -> Self {
        Self { last, every, due }
    }

    /// Records that there is a snapshot at this index.
    const fn begin(&mut self, index: u64) {
        self.last = index;
    }

    /// Records the last applied index, and requests a snapshot if one is due.
    pub(crate) fn reached(&mut self, index: u64) {
        if index.saturating_sub(self.last) >= self.every {
            self.last = index;
            self.due.notify_one();
        }
    }
}

/// Everything that affects the member list: version of the membership, of this node's own object, the epoch, and the
/// number of replaced states.
type MembershipVersion = (u64, Option<u64>, Option<EpochId>, u64);

/// Publishes the member list whenever it changes.
#[derive(Debug)]
pub(crate) struct Announcer {
    node: Uid,
    name: Name,
    seen: MembershipVersion,
    replaced: u64,
    peers: watch::Sender<Arc<Peers>>,
}

impl Announcer {
    /// Creates the announcer for the node with this id. `name` is the name that its framework uses.
    pub(crate) fn new(state: &State, node: Uid, name: &Name) -> Self {
        let peers = watch::Sender::new(Arc::new(Peers::of(state, node, name, 0)));
        Self { node, name: name.clone(), seen: Self::version(state, node, 0), replaced: 0, peers }
    }

    /// Returns a receiver of the member list.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Arc<Peers>> {
        self.peers.subscribe()
    }

    fn here(&self) -> Name {
        self.peers.borrow().here.clone()
    }

    fn look(&mut self, state: &State) {
        let version = Self::version(state, self.node, self.replaced);
        if std::mem::replace(&mut self.seen, version) != version {
            self.peers.send_replace(Arc::new(Peers::of(state, self.node, &self.name, self.replaced)));
        }
    }

    fn version(state: &State, node: Uid, replaced: u64) -> MembershipVersion {
        let own = state.get(node).map(|record| record.version);
        (state.members().revision(), own, state.epoch(), replaced)
    }
}

/// The owner of the database.
#[derive(Debug)]
pub(crate) struct Service {
    database: Database,
    announcer: Announcer,
    /// Name of this node, which its reporters have in their names.
    here: Name,
    /// Objects in the version of the newest entries, with the indices of these, until their callers ask for them.
    written: VecDeque<(u64, Arc<Record>)>,
    boot: Uid,
    requests: mpsc::Receiver<Request>,
    parked: Vec<ParkedWatch>,
    waiting: BTreeMap<u64, Vec<oneshot::Sender<Result<(), Failure>>>>,
    snapshots: Snapshots,
    /// Notified when this node's reporters have changed slots.
    said: Arc<Notify>,
}

impl Service {
    /// Creates the owner of this state, and its handle. `boot` identifies this run of the daemon.
    pub(crate) fn new(state: State, boot: Uid, snapshots: Snapshots, announcer: Announcer) -> (Self, Handle) {
        let (sender, requests) = mpsc::channel(REQUESTS_MAX);
        let said = Arc::new(Notify::new());
        let service = Self {
            database: Database::new(state),
            here: announcer.here(),
            announcer,
            written: VecDeque::new(),
            boot,
            requests,
            parked: Vec::new(),
            waiting: BTreeMap::new(),
            snapshots,
            said: Arc::clone(&said),
        };
        (service, Handle { requests: sender, said })
    }

    /// Answers requests until the daemon is drained.
    pub(crate) async fn run(mut self, drain: CancellationToken) {
        let mut round = Vec::new();
        loop {
            let count = tokio::select! {
                () = drain.cancelled() => return,
                count = self.requests.recv_many(&mut round, ROUND_MAX) => count,
            };
            if count == 0 {
                return;
            }
            let before = self.database.position();
            for request in round.drain(..) {
                self.answer(request);
            }
            if self.database.has_said() {
                self.said.notify_one();
            }
            if self.database.position() != before {
                self.wake();
                metrics::describe(&self.database);
            }
        }
    }

    /// Answers one request. A caller may have stopped waiting, so errors from `send` are ignored.
    fn answer(&mut self, request: Request) {
        match request {
            Request::Commit { entries, answer } => drop(answer.send(self.commit(entries))),
            Request::Replace { state, answer } => drop(answer.send(self.replace(*state))),
            Request::Written { index, uid, answer } => drop(answer.send(self.written(index, uid))),
            Request::Look(StateQuery(look)) => look(self.database.state()),
            Request::Get { kind, key, uids, answer } => {
                let found =
                    self.database.get(kind, &key).map(|view| ObjectLookup::new(self.database.state(), view, uids));
                drop(answer.send(found));
            }
            Request::List { kinds, answer } => {
                drop(answer.send((self.database.list(&kinds), self.database.state().index())));
            }
            Request::Publish { now, reporter, publication, answer } => {
                // Only this task knows the name that the node has now.
                let reporter = format!("{reporter}@{}", self.here);
                let published = self.database.publish(now, &reporter, publication);
                metrics::publication(published.is_ok());
                drop(answer.send(published));
            }
            Request::Said { answer } => drop(answer.send(self.database.take_said())),
            Request::Hear { heard, stood, answer } => drop(answer.send(self.store_remote_slots(heard, stood))),
            Request::Begin { filter, answer } => {
                let (views, position) = self.database.watch_state(&filter);
                drop(answer.send(WatchStart { views, position, cursor: self.cursor(position) }));
            }
            Request::Resume { cursor, answer } => drop(answer.send(self.database.resume(&cursor, self.boot))),
            Request::Follow(parked) => self.answer_or_park(parked),
            Request::Reach { index, answer } => self.reach(index, answer),
            Request::Image { answer } => drop(answer.send(self.database.state().image())),
            Request::Standing { answer } => drop(answer.send(self.standing())),
        }
    }

    /// Stores slots of other nodes. Returns the positions of those whose objects are not known here.
    fn store_remote_slots(&mut self, heard: Vec<RemoteSlot>, stood: Vec<Heartbeat>) -> Vec<usize> {
        let mut unknown = Vec::new();
        for (place, heard) in heard.into_iter().enumerate() {
            let (node, reporter) = (heard.origin, Arc::clone(&heard.slot.reporter));
            match self.database.hear(heard) {
                Ok(true) => metrics::heard("taken"),
                Ok(false) => unknown.push(place),
                Err(refusal) => {
                    metrics::heard("refused");
                    tracing::debug!(%node, %reporter, reason = refusal.message, "rejected a slot of another node");
                }
            }
        }
        for Heartbeat { origin, reporter, at } in stood {
            self.database.stood(origin, &reporter, at);
        }
        unknown
    }

    /// Applies a batch of entries.
    fn commit(&mut self, entries: Vec<VerifiedEntry>) -> CommitOutcome {
        let mut committed = CommitOutcome::default();
        for VerifiedEntry { entry, hash, .. } in entries {
            let outcome = self.database.follow(entry, hash);
            metrics::outcome(&outcome);
            let index = self.database.state().index();
            match outcome {
                Outcome::Done(done) => self.remember(index, done.record()),
                Outcome::Refused(refusal) => committed.refusals.push((index, refusal.message)),
                Outcome::Stalled(stall) => {
                    committed.stalled = Some(stall.to_string());
                    break;
                }
            }
        }
        self.moved();
        committed
    }

    /// Replaces the state. All watches start again. Returns the index of the new state.
    fn replace(&mut self, state: State) -> u64 {
        self.database.replace(state);
        self.announcer.replaced += 1;
        self.written.clear();
        let index = self.database.state().index();
        self.snapshots.begin(index);
        self.moved();
        index
    }

    /// Informs everyone who waits for a newer index.
    fn moved(&mut self) {
        self.announcer.look(self.database.state());
        let here = self.announcer.here();
        if self.here != here {
            self.database.rename_reporters(&here);
            self.here = here;
        }
        self.snapshots.reached(self.database.state().index());
        self.release_waiting();
        if let Some(stall) = self.database.state().stalled() {
            for answer in std::mem::take(&mut self.waiting).into_values().flatten() {
                drop(answer.send(Err(stall.clone().into())));
            }
        }
    }

    fn remember(&mut self, index: u64, record: Option<&Arc<Record>>) {
        let Some(record) = record else { return };
        if self.written.len() >= WRITTEN_MAX {
            self.written.pop_front();
        }
        self.written.push_back((index, Arc::clone(record)));
    }

    /// Returns the object in the version of this entry, or the current version if the former is not remembered.
    fn written(&mut self, index: u64, uid: Uid) -> Option<Arc<Record>> {
        let found = self.written.binary_search_by_key(&index, |(index, _)| *index).ok();
        let remembered = found.and_then(|at| self.written.remove(at)).map(|(_, record)| record);
        remembered.or_else(|| self.database.state().get(uid).cloned())
    }

    fn reach(&mut self, index: u64, answer: oneshot::Sender<Result<(), Failure>>) {
        let applied = self.database.state().index();
        let count = |waiting: &BTreeMap<u64, Vec<_>>| waiting.values().map(Vec::len).sum::<usize>();
        if count(&self.waiting) >= WAITING_MAX {
            self.sweep_waiting();
        }
        if index <= applied {
            drop(answer.send(Ok(())));
        } else if let Some(stall) = self.database.state().stalled() {
            drop(answer.send(Err(stall.clone().into())));
        } else if count(&self.waiting) >= WAITING_MAX {
            let message = format!(
                "{WAITING_MAX} callers are already waiting for log entries, which is the limit; try again later"
            );
            drop(answer.send(Err(Failure::new(acp_base::Code::ResourceExhausted, message))));
        } else {
            self.waiting.entry(index).or_default().push(answer);
        }
    }

    fn release_waiting(&mut self) {
        let later = self.waiting.split_off(&(self.database.state().index() + 1));
        for answer in std::mem::replace(&mut self.waiting, later).into_values().flatten() {
            drop(answer.send(Ok(())));
        }
    }

    /// Removes callers that stopped waiting.
    fn sweep_waiting(&mut self) {
        self.waiting.retain(|_, answers| {
            answers.retain(|answer| !answer.is_closed());
            !answers.is_empty()
        });
    }

    /// Sends new events to all waiting watches.
    fn wake(&mut self) {
        for parked in std::mem::take(&mut self.parked) {
            if !parked.answer.is_closed() {
                self.answer_or_park(parked);
            }
        }
    }

    fn answer_or_park(&mut self, mut parked: ParkedWatch) {
        loop {
            match self.database.changes(parked.position, &parked.filter) {
                Changes::Lost => return drop(parked.answer.send(WatchBatch::Lost)),
                Changes::Next { events, position } if !events.is_empty() => {
                    let cursor = self.cursor(position);
                    return drop(parked.answer.send(WatchBatch::Events { events, position, cursor }));
                }
                Changes::Next { position, .. } if position == self.database.position() => {
                    parked.position = position;
                    return self.park(parked);
                }
                Changes::Next { position, .. } => parked.position = position,
            }
        }
    }

    fn park(&mut self, parked: ParkedWatch) {
        if self.parked.len() >= PARKED_SWEEP {
            self.parked.retain(|parked| !parked.answer.is_closed());
        }
        self.parked.push(parked);
    }

    fn cursor(&self, number: u64) -> Cursor {
        let state = self.database.state();
        let nobody = EpochId { number: 0, id: Uid::from_u128(0) };
        let epoch = state.epoch().unwrap_or(nobody);
        Cursor { epoch, index: state.index(), boot: self.boot, number }
    }

    fn standing(&self) -> ReplicaStatus {
        let state = self.database.state();
        ReplicaStatus {
            cluster: state.identity().map(|identity| identity.cluster),
            epoch: state.epoch().map(Epoch::from),
            feature_level: state.feature_level(),
            index: state.index(),
            hash: state.hash().to_string(),
            objects: state.len(),
            slots: self.database.slots().len(),
            stalled: state.stalled().map(ToString::to_string).unwrap_or_default(),
        }
    }
}
