//! A node: its replica, its hypervisor with the guests, and the session table while it is the leader. Migrations are in
//! `world/moving.rs`.

use std::collections::{BTreeMap, BTreeSet};

use acp_base::{BootInstant, Uid};
use acp_core_cdb::{Hash, State};
use acp_core_lease::{
    Claims, DeadMan, DeadManAction, Deadlines, Failover, LeaseEvent, Renewal, Sessions, UnleasedSystem,
};
use acp_core_system::{migration_source, migration_target};
use acp_wire_api::hub::RenewSessionRequest;
use acp_wire_model::{
    Kind,
    entry::{Action, LeaseAct},
};

use crate::{
    Mistake,
    raft::{Body, Voter},
    world::{IncomingMigration, MoveEnd, OutgoingMigration},
};

/// Number of nodes.
pub(crate) const NODES: usize = 7;

/// Returns a node's id.
pub(crate) fn uid_of(node: usize) -> Uid {
    Uid::from_u128(node as u128 + 1)
}

/// Returns a node's name.
pub(crate) fn name_of(node: usize) -> String {
    format!("n{}", node + 1)
}

/// A renewal that waits until the replica has applied the entries that it needs.
#[derive(Debug)]
pub(crate) struct DeferredRenewal {
    pub(crate) to: usize,
    pub(crate) number: u64,
    pub(crate) renewal: Renewal,
    /// Index after which the renewal can be answered
    pub(crate) index: u64,
}

/// A renewal that a leader has received.
#[derive(Debug)]
pub(crate) struct ReceivedRenewal {
    pub(crate) from: usize,
    pub(crate) number: u64,
    pub(crate) request: RenewSessionRequest,
    pub(crate) received: BootInstant,
}

/// A guest that counts, and writes each number to its system's disk.
#[derive(Debug)]
pub(crate) struct Guest {
    pub(crate) timer: DeadMan,
    /// The last number in the guest's memory. None: the guest is starting, and reads the number from its disk.
    pub(crate) memory: Option<u64>,
    /// Whether the guest is paused for a migration
    pub(crate) stands: bool,
}

/// In-memory state of a leader.
#[derive(Debug)]
pub(crate) struct Leadership {
    pub(crate) term: u64,
    pub(crate) sessions: Sessions,
    /// Renewals that wait until a majority confirms this leader
    pub(crate) asked: Vec<ReceivedRenewal>,
    pub(crate) waiting: Vec<DeferredRenewal>,
    pub(crate) acts: Vec<(Uid, LeaseAct)>,
    pub(crate) failover: Failover,
}

/// A node.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) number: usize,
    /// The replicated state
    pub(crate) state: State,
    /// Number of applied items of the Raft log
    pub(crate) applied: usize,
    /// Hash of the chain after each index, since the image from which the replica started
    pub(crate) chain: BTreeMap<u64, Hash>,
    /// An earlier image, and the number of log items that it contains
    pub(crate) image: Option<(Vec<u8>, usize)>,
    /// Offset of the node's clock from the simulated time
    pub(crate) ahead_ms: u64,
    pub(crate) is_up: bool,
    /// Time until which the node is frozen
    pub(crate) still_until_ms: u64,
    /// Time of the last start or crash
    pub(crate) since_ms: u64,
    pub(crate) claims: Claims,
    pub(crate) guests: BTreeMap<Uid, Guest>,
    /// Systems that are migrating to other nodes. Stored on disk.
    pub(crate) leaves: BTreeMap<Uid, OutgoingMigration>,
    /// Systems that are migrating to this node. Stored on disk.
    pub(crate) comes: BTreeMap<Uid, IncomingMigration>,
    pub(crate) departures: BTreeMap<Uid, MoveEnd<migration_source::MigrationSource, migration_source::Action>>,
    pub(crate) arrivals: BTreeMap<Uid, MoveEnd<migration_target::MigrationTarget, Option<migration_target::Action>>>,
    /// Last numbers of guests whose memory was received. Their QEMUs have loaded it and are paused.
    pub(crate) received: BTreeMap<Uid, u64>,
    /// Log entries that the node requests. Some are already in transit and arrive even if the node crashes.
    pub(crate) orders: Vec<Action>,
    pub(crate) incarnation: u64,
    pub(crate) request: u64,
    pub(crate) seat: Option<Leadership>,
    pub(crate) mistake: Mistake,
    /// Number of guests that resumed here from received memory
    pub(crate) went_on: u64,
}

impl Node {
    pub(crate) fn new(number: usize, ahead_ms: u64, mistake: Mistake) -> Self {
        Self {
            number,
            state: State::default(),
            applied: 0,
            chain: BTreeMap::new(),
            image: None,
            ahead_ms,
            is_up: true,
            still_until_ms: 0,
            since_ms: 0,
            claims: Claims::default(),
            guests: BTreeMap::new(),
            leaves: BTreeMap::new(),
            comes: BTreeMap::new(),
            departures: BTreeMap::new(),
            arrivals: BTreeMap::new(),
            received: BTreeMap::new(),
            orders: Vec::new(),
            incarnation: 1,
            request: 0,
            seat: None,
            mistake,
            went_on: 0,
        }
    }

    /// Returns the time of the node's own clock.
    pub(crate) fn clock(&self, now: u64) -> BootInstant {
        BootInstant::from_millis(now + self.ahead_ms)
    }

    /// Returns whether the node is running and not frozen.
    pub(crate) fn is_awake(&self, now: u64) -> bool {
        self.is_up && now >= self.still_until_ms
    }

    /// Returns the systems whose guests are running.
    pub(crate) fn running(&self, now: u64) -> impl Iterator<Item = Uid> {
        let (clock, is_awake) = (self.clock(now), self.is_awake(now));
        let runs = move |guest: &Guest| is_awake && !guest.stands && { guest.timer }.due(clock) == DeadManAction::Run;
        self.guests.iter().filter(move |(_, guest)| runs(guest)).map(|(system, _)| *system)
    }

    /// Fires the timers, which only a frozen machine delays.
    pub(crate) fn fire(&mut self, now: u64) {
        let clock = self.clock(now);
        self.guests.retain(|_system, guest| guest.timer.due(clock) != DeadManAction::Kill);
    }

    /// Applies committed log items.
    pub(crate) fn apply(&mut self, voter: &Voter) {
        for item in voter.log.iter().take(voter.committed).skip(self.applied) {
            if let Body::Entry(bytes) = &item.body {
                self.take(bytes);
            }
        }
        self.applied = self.applied.max(voter.committed);
    }

    fn take(&mut self, bytes: &[u8]) {
        self.state.apply(bytes);
        self.chain.insert(self.state.index(), self.state.hash());
    }

    /// Stores an image.
    pub(crate) fn snapshot(&mut self) {
        if let Some(image) = self.state.image() {
            self.image = Some((image.encode(), self.applied));
        }
    }

    /// Crashes the node. Its memory is lost, and its disk remains.
    pub(crate) fn crash(&mut self, now: u64) {
        (self.is_up, self.since_ms, self.seat) = (false, now, None);
        self.guests.clear();
        self.received.clear();
        self.restart_hypervisor(now);
    }

    /// Restarts the hypervisor, which loses its in-memory state. Guests continue to run.
    pub(crate) fn restart_hypervisor(&mut self, now: u64) {
        self.claims = Claims::default();
        self.incarnation += 1;
        self.take_up(now);
    }

    /// Starts the node from its last image.
    pub(crate) fn start(&mut self, now: u64) {
        (self.is_up, self.since_ms) = (true, now);
        let kept = self.image.clone().map(|(bytes, applied)| (State::restore(&bytes).expect("its own image"), applied));
        (self.state, self.applied) = kept.unwrap_or_default();
        self.chain.clear();
        self.chain.insert(self.state.index(), self.state.hash());
    }

    /// Requests leases for the floating systems that the log assigns to this node. Returns other leases when their
    /// systems have stopped.
    pub(crate) fn intend(&mut self) {
        let floating = self.state.objects(Kind::System).filter(|record| record.value["floating"] == true);
        let is_taken = |system| self.comes.get(&system).is_none_or(|comes| comes.is_taken);
        let own = floating.filter(|record| record.value["node"] == name_of(self.number) && is_taken(record.uid));
        let wanted: BTreeSet<Uid> = own.map(|record| record.uid).collect();
        for system in &wanted {
            self.claims.want(*system);
        }
        // Migrations control the leases of their systems.
        let rests = |system: &Uid| !self.leaves.contains_key(system) && !self.comes.contains_key(system);
        let is_gone = |system: &Uid| rests(system) && !wanted.contains(system);
        let gone: Vec<Uid> = self.guests.keys().copied().filter(is_gone).collect();
        for system in gone {
            self.guests.remove(&system);
            self.claims.release(system);
        }
    }

    /// Returns the systems that should run but have no lease, according to this node's replica. `is_away` tells whether
    /// their nodes are away.
    pub(crate) fn idle(&self, is_away: impl Fn(Uid) -> bool) -> Vec<UnleasedSystem> {
        let idle = self.state.objects(Kind::System).filter_map(|record| {
            let lease = self.state.lease(record.uid);
            let node = self.state.find(Kind::Node, record.value["node"].as_str()?)?.uid;
            let is_idle = record.runtime.is_on() && lease.is_none_or(|lease| lease.holder.is_none());
            let term = lease.map_or(0, |lease| lease.term);
            is_idle.then(|| UnleasedSystem { system: record.uid, node, term, is_away: is_away(node) })
        });
        idle.collect()
    }

    /// Handles the leader's answer, or its absence.
    pub(crate) fn on_lease_events(&mut self, news: Vec<LeaseEvent>, now: u64) {
        let clock = self.clock(now);
        for one in news {
            match one {
                LeaseEvent::Extended { system, deadlines } => self.let_run(system, deadlines, clock),
                LeaseEvent::Refused { system, deadlines: Some(deadlines), .. } => self.extend(system, deadlines),
                LeaseEvent::Refused { .. } => {}
                LeaseEvent::Lost { system, .. } => drop(self.guests.remove(&system)),
            }
        }
    }

    fn let_run(&mut self, system: Uid, deadlines: Deadlines, clock: BootInstant) {
        if deadlines.due(clock) != DeadManAction::Run {
            return;
        }
        let is_moving = self.leaves.contains_key(&system) || self.comes.contains_key(&system);
        if !self.guests.contains_key(&system) && !is_moving {
            self.guests.insert(system, Guest { timer: DeadMan::resumed(deadlines), memory: None, stands: false });
        }
        self.extend(system, deadlines);
    }

    fn extend(&mut self, system: Uid, deadlines: Deadlines) {
        if let Some(guest) = self.guests.get_mut(&system) {
            // A running guest continues under a newer lease term.
            guest.timer.extend(deadlines).ok();
        }
    }
}
