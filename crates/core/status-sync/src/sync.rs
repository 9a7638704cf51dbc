//! Slot replication of one node: its own slots, copies of the others, and outgoing messages.

mod effect;
mod inter_domain;
mod receive;

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
};

use acp_base::{BootInstant, EpochId, Uid};

use crate::{
    counters::Counters,
    limits::{
        Config, DIGEST_PERIOD, DIGEST_SOON, GROUP_REPEAT_MAX, JOINING_FOR, SUMMARY_PERIOD, SUMMARY_PERIOD_JOINING,
    },
    links::Links,
    publisher::{PublishError, Publisher},
    random::Random,
    relaying::RelayQueue,
    repeats::{Recipient, Repeats},
    replica::{Change, OriginState, PartRequest, Replica, Slot},
    slot::{Origin, SlotKey},
    wire::{Body, FEATURE_LEVEL, Header, Message, encode},
};
pub use effect::{Effect, Mode, ReceiveError};

/// Slot replication of one node. The driver passes received messages to it, calls [`Sync::wake`] at
/// [`Sync::next_deadline`], and executes its [`Sync::effects`].
#[derive(Debug)]
pub struct Sync {
    publisher: Publisher,
    replica: Replica,
    repeats: Repeats,
    links: Links,
    relaying: RelayQueue,
    /// Domains with a relay that this node can ask.
    linked: BTreeSet<Arc<str>>,
    random: Random,
    epoch: EpochId,
    /// Nodes that multicast does not reach; not more than the limit for origins.
    unicast: BTreeSet<Uid>,
    peers_max: usize,
    digest_at: BootInstant,
    /// Time of an additional digest after changes, which would reveal the loss of the last one.
    digest_soon_at: Option<BootInstant>,
    summary_at: BootInstant,
    /// Last node of the previous summary.
    page: Option<Uid>,
    joining_until: BootInstant,
    effects: VecDeque<Effect>,
    counters: Counters,
}

impl Sync {
    /// Creates the state of a node that has not published anything yet. `seed` is only used for jitter and should
    /// differ between nodes.
    pub fn new(now: BootInstant, origin: Origin, epoch: EpochId, seed: u64, config: Config) -> Self {
        let mut random = Random::new(seed);
        Self {
            publisher: Publisher::new(origin, config),
            replica: Replica::new(config),
            repeats: Repeats::default(),
            links: Links::default(),
            relaying: RelayQueue::default(),
            linked: BTreeSet::new(),
            epoch,
            unicast: BTreeSet::new(),
            peers_max: config.origins_max,
            digest_at: now + random.up_to(DIGEST_SOON),
            digest_soon_at: None,
            summary_at: now + random.about(SUMMARY_PERIOD_JOINING),
            page: None,
            joining_until: now + JOINING_FOR,
            effects: VecDeque::new(),
            counters: Counters::default(),
            random,
        }
    }

    /// Returns the origin of this node's slots.
    pub const fn origin(&self) -> Origin {
        self.publisher.origin
    }

    /// Sets the value of an own slot. Returns false for an unchanged status slot. This does not count as a heartbeat;
    /// see [`Self::confirm`].
    ///
    /// # Errors
    /// If the slot exceeds a limit.
    pub fn publish(&mut self, now: BootInstant, key: &SlotKey, value: Arc<[u8]>) -> Result<bool, PublishError> {
        self.publisher.put(now, key, value)
    }

    /// Deletes an own slot. Returns false if it does not exist.
    pub fn withdraw(&mut self, now: BootInstant, key: &SlotKey) -> bool {
        self.publisher.withdraw(now, key)
    }

    /// Records a heartbeat of a reporter on this node, which confirms all its status slots.
    pub fn confirm(&mut self, now: BootInstant, reporter: &str) {
        self.publisher.confirm(now, reporter);
    }

    /// Sets how a node is reached. The default is multicast.
    pub fn set_mode(&mut self, node: Uid, mode: Mode) {
        match mode {
            Mode::Multicast => self.unicast.remove(&node),
            Mode::Unicast => {
                self.replica.domain(node).is_none() && self.unicast.len() < self.peers_max && self.unicast.insert(node)
            }
        };
    }

    /// Sets the epoch for outgoing and accepted messages.
    pub const fn set_epoch(&mut self, epoch: EpochId) {
        self.epoch = epoch;
    }

    /// Deletes the slots of a node that is no longer a member, and rejects further messages about it.
    pub fn forget(&mut self, node: Uid) {
        self.unicast.remove(&node);
        self.repeats.forget(node);
        self.links.forget(node);
        self.relaying.forget(node);
        for change in self.replica.forget(node) {
            self.say(BootInstant::default(), change);
        }
    }

    /// Accepts messages about a node again, because it is a member again.
    pub fn admit(&mut self, node: Uid) {
        self.replica.admit(node);
    }

    /// Returns when [`Sync::wake`] must be called.
    pub fn next_deadline(&self) -> BootInstant {
        let others =
            [self.digest_soon_at, self.publisher.flush_at(), self.repeats.wake_at(), self.replica.next_deadline()];
        let others = others.into_iter().chain([self.relaying.wake_at()]);
        others.flatten().fold(self.digest_at.min(self.summary_at), BootInstant::min)
    }

    /// Executes everything that is due.
    pub fn wake(&mut self, now: BootInstant) {
        if self.publisher.flush_at().is_some_and(|at| at <= now) {
            self.flush(now);
        }
        if self.relaying.wake_at().is_some_and(|at| at <= now) {
            self.forward(now);
        }
        if self.repeats.wake_at().is_some_and(|at| at <= now) {
            self.repeat(now);
        }
        if self.digest_at <= now || self.digest_soon_at.is_some_and(|at| at <= now) {
            self.digest(now);
        }
        if self.replica.next_deadline().is_some_and(|at| at <= now) {
            self.ask(now);
        }
        if self.summary_at <= now {
            self.compare(now);
        }
    }

    /// Returns the pending effects for the driver, in order.
    pub fn effects(&mut self) -> impl Iterator<Item = Effect> {
        std::mem::take(&mut self.effects).into_iter()
    }

    /// Processes a message from a member.
    ///
    /// # Errors
    /// If the message is rejected. This is also counted.
    pub fn receive(&mut self, now: BootInstant, from: Uid, bytes: &[u8]) -> Result<(), ReceiveError> {
        let taken = self.read(from, bytes).map(|body| self.take(now, from, body));
        taken.inspect_err(|refused| self.counters.refuse(refused))
    }

    /// Returns a slot of another node.
    pub fn get(&self, now: BootInstant, node: Uid, key: &SlotKey) -> Option<Slot> {
        self.replica.get(now, node, key)
    }

    /// Returns the slots of another node, sorted by key.
    pub fn slots(&self, now: BootInstant, node: Uid) -> impl Iterator<Item = (&SlotKey, Slot)> {
        self.replica.slots(now, node)
    }

    /// Returns the slots of this node with their current values.
    pub fn own_slots(&self) -> impl Iterator<Item = (&SlotKey, &Arc<[u8]>)> {
        self.publisher.slots()
    }

    /// Returns the replication state of all other nodes.
    pub fn origins(&self, now: BootInstant) -> impl Iterator<Item = OriginState> {
        self.replica.origins(now)
    }

    /// Returns the number of slots of other nodes, including tombstones, and the size of their values in bytes.
    pub const fn used(&self) -> (usize, usize) {
        self.replica.used()
    }

    /// Returns the counters since the start.
    pub const fn counters(&self) -> Counters {
        self.counters
    }

    fn flush(&mut self, now: BootInstant) {
        let before = self.publisher.status().newest;
        let made = self.publisher.flush(now, self.header());
        if self.publisher.status().newest != before {
            self.links.touch(self.origin().node);
        }
        if !made.is_empty() {
            self.digest_soon_at = Some(now + DIGEST_SOON);
        }
        for bytes in made {
            self.broadcast(bytes);
        }
    }

    fn repeat(&mut self, now: BootInstant) {
        let (own, header, publisher, replica) = (self.origin().node, self.header(), &self.publisher, &self.replica);
        let sent = self.repeats.wake(now, |node, range| {
            // Only one of the two iterators has items. Chaining them gives both cases the same type.
            let is_own = node == own;
            let relayed = if is_own { None } else { replica.relay(now, header, node, range) };
            let (frame, held) = match relayed {
                Some((frame, held)) => (frame, Some(held)),
                None if is_own => (publisher.frame(header), None),
                None => return None,
            };
            let said = is_own.then(|| publisher.items(now, range));
            Some((frame, said.into_iter().flatten().chain(held.into_iter().flatten())))
        });
        self.counters.repeats += sent.len() as u64;
        self.effects.extend(sent.into_iter().map(|(to, bytes)| Effect::Send { to, bytes }));
    }

    fn digest(&mut self, now: BootInstant) {
        self.digest_at = now + self.random.about(DIGEST_PERIOD);
        self.digest_soon_at = None;
        let digest = self.publisher.digest(now);
        self.links.owe_digest(digest.origin.node);
        let bytes = self.encode(Body::Digest(digest));
        self.broadcast(bytes);
    }

    /// Requests missing slots from their origins. A node that multicast does not reach is asked by unicast.
    fn ask(&mut self, now: BootInstant) {
        for nack in self.replica.nacks(now, &mut self.random) {
            self.counters.nacks += 1;
            let asked: u64 = nack.ranges.iter().map(|range| range.count()).sum();
            self.send_towards(nack.origin.node, Body::Nack(nack), asked > GROUP_REPEAT_MAX);
        }
        for PartRequest { fetch, tries } in self.replica.asks(now, &mut self.random) {
            let origin = fetch.origin.node;
            let is_gone = self.replica.is_silent(now, origin);
            match self.any_heard(now).filter(|_| is_gone || tries % 2 == 1) {
                Some(other) => self.send(Recipient::Node(other), Body::Fetch(fetch)),
                None if self.replica.domain(origin).is_some() => self.send_towards(origin, Body::Fetch(fetch), true),
                None => self.send(Recipient::Node(origin), Body::Fetch(fetch)),
            }
        }
    }

    /// Sends a summary of the next page of origins to one other node.
    fn compare(&mut self, now: BootInstant) {
        let joining = now < self.joining_until;
        self.summary_at = now + self.random.about(if joining { SUMMARY_PERIOD_JOINING } else { SUMMARY_PERIOD });
        let Some(other) = self.any_heard(now) else { return };
        let summary = self.replica.summary(now, self.page, joining);
        self.page = Some(summary.last).filter(|last| last.as_u128() != u128::MAX);
        self.send(Recipient::Node(other), Body::Summary(summary));
    }

    fn any_heard(&mut self, now: BootInstant) -> Option<Uid> {
        let count = u64::try_from(self.replica.heard(now).count()).ok().filter(|count| *count > 0)?;
        let index = usize::try_from(self.random.below(count)).ok()?;
        self.replica.heard(now).nth(index)
    }

    const fn header(&self) -> Header {
        Header { level: FEATURE_LEVEL, epoch: self.epoch }
    }

    fn encode(&self, body: Body) -> Arc<[u8]> {
        encode(&Message { header: self.header(), body }).into()
    }

    fn send(&mut self, to: Recipient, body: Body) {
        let bytes = self.encode(body);
        self.effects.push_back(Effect::Send { to, bytes });
    }

    /// Sends a message to the group, and to each node that multicast does not reach.
    fn broadcast(&mut self, bytes: Arc<[u8]>) {
        for node in &self.unicast {
            self.effects.push_back(Effect::Send { to: Recipient::Node(*node), bytes: Arc::clone(&bytes) });
        }
        self.effects.push_back(Effect::Send { to: Recipient::Group, bytes });
    }

    fn say_all(&mut self, now: BootInstant, changes: impl IntoIterator<Item = Change>) {
        for change in changes {
            self.say(now, change);
        }
    }

    fn say(&mut self, now: BootInstant, change: Change) {
        let (origin, key, slot) = match change {
            Change::Slot(origin, key) => {
                let slot = self.replica.get(now, origin.node, &key);
                if let Some(slot) = slot.as_ref().filter(|_| !self.links.is_empty()) {
                    self.links.mark_unsent(origin.node, slot.sequence);
                }
                (origin, key, slot)
            }
            Change::Gone(origin, key) => (origin, key, None),
        };
        self.effects.push_back(Effect::Changed { origin, key, slot });
    }
}
