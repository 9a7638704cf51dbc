//! Exchange of datagrams with the other members: replicates slots, detects failed nodes, and tests which members
//! multicast reaches. One task drives `core/status-sync`, `core/swim` and the self-test of `io/datagram` over one pair of
//! sockets.
//!
//! Not part of this module: the meaning of a silent node, which the hub decides, and declared objects, which come with
//! the log.
//!
//! **Invariants**: all datagrams are encrypted; only datagrams of members are accepted; the database never waits for
//! this task, it only signals that there are new slots.

mod evidence;
mod inbound_slots;
mod inter_domain;
mod keys;
mod links;
mod outbound_slots;
mod request;
mod rollup;
mod roster;
mod sockets;
mod value;

use std::{collections::BTreeMap, io, sync::Arc, time::Duration};

use acp_base::{BootInstant, EpochId, Uid};
use acp_core_status_sync::{Config, Effect, Mode, Origin, Recipient, Sync};
use acp_core_swim::{Output as RingOutput, Ring, State};
use acp_io_daemon::{Tasks, boot_now, wall_now};
use acp_io_datagram::{
    Batch, Channel, Path, Refusal,
    selftest::{self, ClockReading, Input, SelfTest},
};
use acp_io_rpc::Client;
use acp_wire_api::hub::{ReportRingRequest, RingState, RingStateKind};
use tokio::{
    sync::{Notify, mpsc, watch},
    time::sleep,
};
use tokio_util::sync::CancellationToken;

pub(crate) use self::request::DomainHandle;
use self::{
    inbound_slots::InboundSlots,
    inter_domain::InterDomain,
    keys::{KeyFetcher, KeySet},
    request::DomainRequest,
    rollup::RollUps,
    roster::Roster,
    sockets::Sockets,
};
use crate::{metrics, peers::Peers, proposer::Hubs, service::Handle};

/// Maximum number of waiting requests. They are answered immediately.
const QUESTIONS_MAX: usize = 64;

/// Maximum sleep of this task. Its parts have their own deadlines.
const SLEEP_MAX: Duration = Duration::from_secs(1);

/// Parts of the daemon that this task needs.
#[derive(Debug)]
pub(crate) struct Dependencies {
    /// This node.
    pub(crate) node: Uid,
    /// Higher than the incarnation of every earlier run of this service on this node.
    pub(crate) incarnation: u64,
    pub(crate) client: Client,
    pub(crate) database: Handle,
    pub(crate) hubs: Hubs,
    pub(crate) peers: watch::Receiver<Arc<Peers>>,
}

/// The task that drives the protocols.
#[derive(Debug)]
pub(crate) struct Domain {
    node: Uid,
    database: Handle,
    peers: watch::Receiver<Arc<Peers>>,
    keys: watch::Receiver<Option<KeySet>>,
    hurry: Arc<Notify>,
    questions: mpsc::Receiver<DomainRequest>,
    held: watch::Sender<Option<Arc<ReportRingRequest>>>,
    incarnation: u64,
    cluster: Option<Uid>,
    epoch: Option<EpochId>,
    replaced: u64,
    roster: Roster,
    sockets: Sockets,
    sync: Sync,
    ring: Ring,
    test: SelfTest,
    inbound_slots: InboundSlots,
    inter_domain: InterDomain,
    /// `None` while there is no other domain.
    rollups: Option<RollUps>,
    outputs: Vec<RingOutput>,
    tests: Vec<selftest::Output>,
}

impl Domain {
    /// Starts the task, and the tasks that fetch keys and report failure detection results to the hub. They run until
    /// the daemon is drained.
    pub(crate) fn start(around: Dependencies, tasks: &Tasks, drain: &CancellationToken) -> DomainHandle {
        let Dependencies { node, incarnation, client, database, hubs, peers } = around;
        let hurry = Arc::new(Notify::new());
        let (told, keys) = watch::channel(None);
        let (held, reports) = watch::channel(None);
        let (asked, questions) = mpsc::channel(QUESTIONS_MAX);
        let now = boot_now();
        let seed = seed(node, incarnation);
        let (cluster, replaced, roster) = {
            let peers = peers.borrow();
            (peers.cluster, peers.replaced, Roster { peers: BTreeMap::new(), ..Roster::of(&peers) })
        };
        let epoch = cluster.map_or(NOBODY, |(_, epoch)| epoch);
        let keeper = KeyFetcher { hubs: hubs.clone(), peers: peers.clone(), hurry: Arc::clone(&hurry), told };
        let mut domain = Self {
            node,
            database,
            keys,
            hurry,
            questions,
            held,
            incarnation,
            cluster: cluster.map(|(cluster, _)| cluster),
            epoch: None,
            replaced,
            peers,
            sockets: Sockets::new(node, incarnation),
            sync: Sync::new(now, Origin { node, incarnation }, epoch, seed, Config::default()),
            ring: Ring::new(now, node, incarnation, seed),
            test: SelfTest::new(node, now, selftest::limits::TICK),
            inbound_slots: InboundSlots::new(),
            inter_domain: InterDomain::new(node, client, tasks, drain),
            rollups: None,
            outputs: Vec::new(),
            tests: Vec::new(),
            roster,
        };
        domain.look(now);
        tasks.spawn("keys for datagrams", keeper.run(drain.clone()));
        tasks.spawn("evidence", evidence::run(hubs, reports, drain.clone()));
        tasks.spawn("domain", domain.run(drain.clone()));
        DomainHandle::new(asked)
    }

    async fn run(mut self, drain: CancellationToken) {
        let mut batch = Batch::new();
        loop {
            let pause = self.next_deadline().since(boot_now());
            tokio::select! {
                () = drain.cancelled() => return,
                changed = self.peers.changed() => match changed {
                    Ok(()) => self.look(boot_now()),
                    Err(_gone) => return,
                },
                changed = self.keys.changed() => match changed {
                    Ok(()) => self.rekey(),
                    Err(_gone) => return,
                },
                Some(question) = self.questions.recv() => self.answer(question),
                () = self.database.wait_for_pending_slots() => self.replicate_pending_slots().await,
                Some(news) = self.inter_domain.next() => self.inter_domain.take(boot_now(), &mut self.sync, news),
                received = self.sockets.receive(&mut batch) => self.receive(received, &mut batch),
                () = sleep(pause) => {}
            }
            self.wake(boot_now());
            self.perform(boot_now()).await;
        }
    }

    fn next_deadline(&self) -> BootInstant {
        let rollups = self.rollups.as_ref().and_then(RollUps::next_deadline);
        let others =
            [self.ring.next_deadline(), self.sockets.next_deadline(), self.inbound_slots.next_deadline(), rollups];
        // These two have no work without other nodes, and their timers would be most of the wake-ups of an idle one.
        let with_peers = [self.test.next_deadline(), self.inter_domain.next_deadline()];
        let with_peers = with_peers.into_iter().filter(|_at| !self.peers.borrow().is_alone());
        others
            .into_iter()
            .flatten()
            .chain(with_peers)
            .chain([self.sync.next_deadline()])
            .fold(boot_now() + SLEEP_MAX, BootInstant::min)
    }

    /// Applies changes of the member list.
    fn look(&mut self, now: BootInstant) {
        let peers = Arc::clone(&self.peers.borrow_and_update());
        let cluster = peers.cluster.map(|(cluster, _)| cluster);
        let roster = Roster::of(&peers);
        if std::mem::replace(&mut self.cluster, cluster) != cluster {
            self.move_to_another_cluster(now);
        }
        let difference = roster.since(&self.roster);
        for peer in difference.gone.iter().chain(&difference.renamed) {
            self.inbound_slots.left(now, &self.sync, peer);
        }
        for peer in &difference.gone {
            self.sync.forget(peer.uid);
            if let Some(opener) = self.sockets.opener() {
                opener.forget(peer.uid);
            }
        }
        for node in &difference.new {
            self.sync.admit(*node);
        }
        for peer in roster.peers.values() {
            self.sync.set_domain(now, peer.uid, roster.abroad(peer));
        }
        for node in &difference.near {
            self.sync.set_mode(*node, Mode::Unicast);
        }
        if self.roster.domain != roster.domain {
            // This node has moved to another domain, so all links to other domains start again.
            self.inter_domain.begin_again(now);
        }
        self.inter_domain.look_soon(now);
        self.sockets.place(now, cluster, roster.address);
        self.roster = roster;
        self.roll_up(now);
        for peer in &difference.renamed {
            self.inbound_slots.offer(now, &self.sync, &self.roster, Some(peer.uid));
        }
        if let Some((_, epoch)) = peers.cluster {
            self.sync.set_epoch(epoch);
        }
        let epoch = peers.cluster.map(|(_, epoch)| epoch);
        if std::mem::replace(&mut self.epoch, epoch) != epoch {
            self.rekey();
        }
        if std::mem::replace(&mut self.replaced, peers.replaced) != peers.replaced {
            self.inbound_slots.offer(now, &self.sync, &self.roster, None);
        }
        let members: Vec<Uid> = self.roster.near().map(|peer| peer.uid).chain([self.node]).collect();
        self.test.step(clocks(now), Input::Members(&members), &mut self.tests);
        if let Err(error) = self.ring.set_members(now, &self.roster.ring_members, &mut self.outputs) {
            tracing::error!(%error, "cannot update the members of the ring; it keeps the previous ones");
        }
    }

    /// Forgets the slots of the old cluster's members, and publishes this node's slots again.
    fn move_to_another_cluster(&mut self, now: BootInstant) {
        for peer in self.roster.peers.values() {
            self.inbound_slots.left(now, &self.sync, peer);
        }
        self.roster.peers.clear();
        self.inter_domain.begin_again(now);
        self.incarnation += 1;
        let (origin, seed) =
            (Origin { node: self.node, incarnation: self.incarnation }, seed(self.node, self.incarnation));
        let mut sync = Sync::new(now, origin, NOBODY, seed, Config::default());
        for (key, value) in self.sync.own_slots() {
            count(sync.publish(now, key, Arc::clone(value)).err());
        }
        self.sync = sync;
    }

    /// Uses the newest keys if they belong to the epoch of this node. Keys of another epoch can arrive early or remain
    /// for a while.
    fn rekey(&mut self) {
        let keys = self.keys.borrow_and_update().clone();
        self.sockets.rekey(keys.filter(|keys| self.epoch.is_some_and(|epoch| keys.is_of(epoch))));
    }

    /// Processes received datagrams.
    fn receive(&mut self, received: io::Result<()>, batch: &mut Batch) {
        if let Err(error) = received {
            return self.sockets.broke(&error);
        }
        let now = boot_now();
        let Some(opener) = self.sockets.opener() else { return };
        for arrival in batch.arrivals() {
            let opened = match opener.open(now, arrival) {
                Ok(opened) => opened,
                Err(Refusal::NewerKey) => {
                    self.hurry.notify_one();
                    continue;
                }
                Err(_counted) => continue,
            };
            let from = opened.sender;
            if opened.path == Path::Multicast && opened.channel != Channel::SelfTest {
                self.test.step(clocks(now), Input::Heard(from), &mut self.tests);
            }
            match opened.channel {
                Channel::Sync => {
                    if let Err(refused) = self.sync.receive(now, from, opened.payload) {
                        tracing::trace!(%from, reason = %refused, "rejected a replication message");
                    }
                }
                Channel::Swim => {
                    if let Err(refused) = self.ring.receive(now, from, opened.payload, &mut self.outputs) {
                        metrics::ring_refused(&refused);
                    }
                }
                Channel::SelfTest => {
                    let input = Input::Message { from, path: opened.path, payload: opened.payload };
                    self.test.step(clocks(now), input, &mut self.tests);
                }
            }
        }
    }

    /// Runs everything that is due.
    fn wake(&mut self, now: BootInstant) {
        self.sockets.bind(now);
        if self.sync.next_deadline() <= now {
            self.sync.wake(now);
        }
        if self.ring.next_deadline().is_some_and(|at| at <= now) {
            self.ring.wake(now, &mut self.outputs);
        }
        if self.test.next_deadline() <= now {
            self.test.step(clocks(now), Input::Tick, &mut self.tests);
        }
        for (key, value) in self.rollups.as_mut().map(|rollups| rollups.due(now)).into_iter().flatten() {
            count(self.sync.publish(now, &key, value).err());
        }
        self.inbound_slots.again(now, &self.sync, &self.roster);
        self.inter_domain.look(now, &self.roster, &self.ring, &mut self.sync);
    }

    /// Executes the actions that the protocols request.
    async fn perform(&mut self, now: BootInstant) {
        for output in std::mem::take(&mut self.tests) {
            self.perform_test(output);
        }
        for effect in self.sync.effects().collect::<Vec<_>>() {
            self.perform_sync(now, effect);
        }
        let mut is_news = false;
        for output in std::mem::take(&mut self.outputs) {
            is_news |= self.perform_ring(output);
        }
        if is_news {
            self.publish_ring_state();
            self.inter_domain.look_soon(now);
        }
        self.inter_domain.send_to_relays(now, &mut self.sync);
        self.inbound_slots.flush(now, &self.database).await;
    }

    fn perform_test(&mut self, output: selftest::Output) {
        match output {
            selftest::Output::Multicast(bytes) => self.sockets.multicast(Channel::SelfTest, &bytes),
            selftest::Output::Unicast(to, bytes) => self.send(Channel::SelfTest, to, &bytes),
            selftest::Output::Whole(to, bytes) => {
                if let Some(peer) = self.roster.peers.get(&to) {
                    self.sockets.whole(Channel::SelfTest, &bytes, peer.address);
                }
            }
            selftest::Output::Changed { peer, mode, reason } => {
                let mode = match mode {
                    selftest::Mode::Multicast => Mode::Multicast,
                    selftest::Mode::Unicast => Mode::Unicast,
                };
                self.sync.set_mode(peer, mode);
                let node = self.roster.name(peer).map(ToString::to_string);
                tracing::info!(node, ?mode, ?reason, "the transport to a node has changed");
            }
        }
    }

    fn perform_sync(&mut self, now: BootInstant, effect: Effect) {
        match effect {
            Effect::Send { to: Recipient::Group, bytes } => self.sockets.multicast(Channel::Sync, &bytes),
            Effect::Send { to: Recipient::Node(to), bytes } => self.send(Channel::Sync, to, &bytes),
            Effect::Ask { domain, bytes } => self.inter_domain.ask(&domain, bytes),
            // Only real reporters confirm their slots, so the age of this one means nothing.
            Effect::Stood { reporter, .. } if rollup::is_reporter(&reporter) => {}
            Effect::Changed { origin, key, slot } => {
                self.inbound_slots.changed(now, &self.roster, (origin.node, key), slot.as_ref());
            }
            Effect::Stood { origin, reporter, age } => {
                self.inbound_slots.stood(&self.roster, origin.node, &reporter, value::before(now, age));
            }
            Effect::BegunAgain { incarnation } => {
                self.incarnation = self.incarnation.max(incarnation);
                tracing::warn!(incarnation, "other nodes know a higher incarnation of this node; continuing above it");
            }
        }
    }

    /// Executes one action of the ring. Returns whether this node's view of a member has changed.
    fn perform_ring(&mut self, output: RingOutput) -> bool {
        let (node, evidence, held) = match output {
            RingOutput::Send { to, bytes, copies } => {
                for _copy in 0..copies {
                    self.send(Channel::Swim, to, &bytes);
                }
                return false;
            }
            RingOutput::Up { node, evidence } => (node, evidence, "alive"),
            RingOutput::Suspected { node, evidence } => (node, evidence, "suspect"),
            RingOutput::Down { node, evidence } => (node, evidence, "down"),
        };
        metrics::ring(held);
        tracing::info!(node = self.roster.name(node).map(ToString::to_string), held, reason = %evidence, "the view of a ring member has changed");
        true
    }

    fn publish_ring_state(&self) {
        let state = |node: &Uid| {
            let state = match self.ring.state(*node)? {
                State::Alive => RingStateKind::Alive,
                State::Suspect => RingStateKind::Suspect,
                State::Down => RingStateKind::Down,
            };
            Some(RingState { node: *node, state })
        };
        let states = self.roster.ring_members.iter().filter_map(state).collect();
        let report = ReportRingRequest { ring: self.roster.ring.0, incarnation: self.incarnation, states };
        self.held.send_replace(Some(Arc::new(report)));
    }

    fn send(&mut self, channel: Channel, to: Uid, bytes: &[u8]) {
        if let Some(peer) = self.roster.peers.get(&to).filter(|peer| *peer.domain == *self.roster.domain) {
            self.sockets.unicast(channel, bytes, peer.address);
        }
    }
}

/// Epoch of nodes that do not know one yet. No node uses it.
const NOBODY: EpochId = EpochId { number: 0, id: Uid::from_u128(0) };

fn clocks(now: BootInstant) -> ClockReading {
    ClockReading { boot: now, wall: wall_now() }
}

/// Seed for jitter only.
fn seed(node: Uid, incarnation: u64) -> u64 {
    let bytes = node.as_u128().to_be_bytes();
    bytes
        .iter()
        .fold(incarnation, |seed, byte| seed.rotate_left(7) ^ u64::from(*byte).wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

fn count(error: Option<acp_core_status_sync::PublishError>) {
    if let Some(error) = error {
        metrics::unpublished();
        tracing::debug!(%error, "a slot is not replicated");
    }
}
