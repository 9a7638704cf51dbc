//! Simulation of three nodes and the log, with checks of the invariants.

use std::{collections::BTreeMap, fmt::Debug};

use acp_base::{Code, Failure, Uid};
use acp_core_system::{
    migration_source::{self, Location, MigrationSource},
    migration_target::{self, MigrationTarget},
};
use acp_dev_seeded_rng::Random;

const NODES: usize = 3;

/// Time when faults end, and time when everything must work again.
const CALM: u64 = 1_500;
const LAST: u64 = 2_500;

/// Time after which a guest with a lease has ended on a node that is cut off.
const LEASE: u64 = 10;

/// Deliberate bug of the services, to check that the invariants detect it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mistake {
    Nothing,
    /// The source does not write down that the target may have everything.
    ForgetsTheOffer,
    /// The target answers that everything is there without writing it down.
    KeepsInMemory,
    /// A guest resumes from the memory that was received, whichever order brought its system.
    TakesAnyMemory,
    /// A guest resumes on the source, and the log has not ordered it to stay.
    StaysUnordered,
}

/// Simulated guest. It counts, and writes each number to its disk.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Guest {
    pub(crate) memory: u64,
    pub(crate) runs: bool,
}

/// One end of a migration until its service restarts: its state machine, the current action, and when that is complete.
#[derive(Debug)]
pub(crate) struct MoveEnd<M, A> {
    pub(crate) machine: M,
    pub(crate) act: A,
    pub(crate) due: u64,
    /// Number of the call, the same at both ends; 0 after a restart.
    pub(crate) call: u64,
}

/// Order that arrives after its sender has given up.
#[derive(Debug)]
pub(crate) struct LateOrder {
    pub(crate) at: u64,
    pub(crate) from: usize,
    pub(crate) to: usize,
    pub(crate) version: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Node {
    is_up: bool,
    /// Time since which the node is cut off.
    silent: Option<u64>,
    pub(crate) guest: Option<Guest>,
    /// Content of its own disk.
    pub(crate) disk: Option<u64>,
    /// Whether its record says that the system is here.
    pub(crate) has_it: bool,
    /// Record of an outgoing migration: the target, the version of the order, and whether the target may have
    /// everything.
    pub(crate) left: Option<(usize, u64, bool)>,
    /// Record of an incoming migration: the version of the order, and whether everything is here.
    pub(crate) came: Option<(u64, bool)>,
    /// Version of the order for which it has confirmed, since its last restart, that everything is here.
    pub(crate) answered: Option<u64>,
    pub(crate) leaving: Option<MoveEnd<MigrationSource, migration_source::Action>>,
    pub(crate) coming: Option<MoveEnd<MigrationTarget, Option<migration_target::Action>>>,
}

#[derive(Debug)]
pub(crate) struct World {
    pub(crate) random: Random,
    pub(crate) mistake: Mistake,
    pub(crate) now: u64,
    calls: u64,
    /// Location of the system according to the log.
    pub(crate) location: Option<Location>,
    index: u64,
    pub(crate) late: Vec<LateOrder>,
    pub(crate) nodes: [Node; NODES],
    /// Content of the shared disk; `None` if each node has its own.
    pub(crate) shared: Option<u64>,
    /// Last number that the guest has written.
    newest: u64,
    /// Number of occurrences of each action and result.
    seen: BTreeMap<String, u64>,
}

pub(crate) fn uid(node: usize) -> Uid {
    Uid::from_u128(node as u128 + 1)
}

impl World {
    pub(crate) fn new(seed: u64, mistake: Mistake) -> Self {
        let shared = seed.is_multiple_of(2).then_some(0);
        let mut nodes = [(); NODES].map(|()| Node { is_up: true, ..Node::default() });
        (nodes[0].has_it, nodes[0].disk) = (true, shared.is_none().then_some(0));
        let location = Some(Location { node: uid(0), version: 1, moved_at_version: 0 });
        let (random, late, seen) = (Random::new(seed), Vec::new(), BTreeMap::new());
        Self { random, mistake, now: 0, calls: 0, location, index: 1, late, nodes, shared, newest: 0, seen }
    }

    pub(crate) fn run(mut self) -> Result<BTreeMap<String, u64>, String> {
        while self.now < LAST {
            self.now += 1;
            self.disturb();
            for node in 0..NODES {
                if self.nodes[node].is_up {
                    self.leave(node);
                    self.come(node);
                    self.own(node)?;
                }
            }
            while let Some(at) = self.late.iter().position(|late| late.at <= self.now) {
                let LateOrder { from, to, version, .. } = self.late.remove(at);
                drop(self.order(from, to, version));
            }
            self.look()?;
        }
        self.end()
    }

    pub(crate) fn note(&mut self, what: &impl Debug) {
        let text = format!("{what:?}");
        *self.seen.entry(text.split(['(', ' ']).next().unwrap_or_default().to_owned()).or_default() += 1;
    }

    /// Returns whether a fault occurs, with the probability of one in `times`.
    pub(crate) fn fails(&mut self, times: u64) -> bool {
        self.now < CALM && self.random.once_in(times)
    }

    pub(crate) fn is_heard(&self, node: usize) -> bool {
        self.nodes[node].silent.is_none()
    }

    fn disturb(&mut self) {
        let is_calm = self.now >= CALM;
        for node in 0..NODES {
            if is_calm || self.random.once_in(60) {
                self.nodes[node].silent = None;
                self.start(node);
            }
            // A guest that needs a lease has ended by now on a node that is cut off.
            let is_over = self.nodes[node].silent.is_some_and(|since| since + LEASE <= self.now);
            if is_over && self.shared.is_some() {
                self.nodes[node].guest = None;
            }
        }
        let (node, other) = (self.random.index(NODES), self.random.index(NODES));
        match self.random.below(400) {
            _ if is_calm => {}
            0..=5 => self.die(node),
            6 => {
                self.die(node);
                (self.nodes[node].silent, self.nodes[node].guest) = (Some(self.now), None);
            }
            7..=12 => self.nodes[node].silent = self.nodes[node].silent.or(Some(self.now)),
            13..=16 => self.change_spec(),
            17..=19 => self.cancel(node),
            20..=60 => self.begin(node, other),
            61..=200 => self.start_elsewhere(node, other),
            201 if self.random.once_in(10) => self.location = None,
            _ => {}
        }
    }

    /// Simulates a crash of the service, which loses everything in memory.
    fn die(&mut self, node: usize) {
        let node = &mut self.nodes[node];
        (node.is_up, node.leaving, node.coming, node.answered) = (false, None, None, None);
    }

    /// Restarts the service, which continues from its records on disk.
    fn start(&mut self, number: usize) {
        let (due, takes_disks, node) = (self.now + 1, self.shared.is_none(), &mut self.nodes[number]);
        if std::mem::replace(&mut node.is_up, true) {
            return;
        }
        if let Some((to, version, is_offered)) = node.left {
            let (machine, act) = MigrationSource::new(uid(number), uid(to), version, takes_disks).resume(is_offered);
            node.leaving = Some(MoveEnd { machine, act, due, call: 0 });
        }
        if let Some((version, is_whole)) = node.came {
            let (machine, act) = MigrationTarget::resume(uid(number), version, is_whole);
            node.coming = Some(MoveEnd { machine, act: Some(act), due, call: 0 });
        }
    }

    fn cancel(&mut self, node: usize) {
        if let Some(leaving) = &mut self.nodes[node].leaving
            && let Some(act) = leaving.machine.step(migration_source::Input::Cancel)
        {
            (leaving.act, leaving.due) = (act, self.now + 1);
        }
    }

    /// Starts a migration of the system.
    fn begin(&mut self, from: usize, to: usize) {
        let Some(location) = self.location.filter(|location| location.node == uid(from)) else { return };
        let rests = |node: &Node| node.is_up && node.leaving.is_none() && node.coming.is_none();
        let (source, target) = (&self.nodes[from], &self.nodes[to]);
        let can_go = rests(source) && source.has_it && source.guest.is_some_and(|guest| guest.runs);
        let can_come = rests(target) && !target.has_it && target.guest.is_none() && target.disk.is_none();
        if !can_go || !can_come || !self.is_heard(from) || !self.is_heard(to) {
            return;
        }
        self.calls += 1;
        let (call, due, version) = (self.calls, self.now + 1, location.version);
        let machine = MigrationSource::new(uid(from), uid(to), version, self.shared.is_none());
        self.nodes[from].left = Some((to, version, false));
        self.nodes[from].leaving = Some(MoveEnd { machine, act: migration_source::Action::Carry, due, call });
        let (machine, act) = (MigrationTarget::new(uid(to), version), Some(migration_target::Action::MakeRoom));
        (self.nodes[to].came, self.nodes[to].answered) = (Some((version, false)), None);
        self.nodes[to].coming = Some(MoveEnd { machine, act, due, call });
    }

    /// Lets the log assign the system to another node after its node has lost the lease. Only possible with a shared
    /// disk.
    fn start_elsewhere(&mut self, from: usize, to: usize) {
        let is_idle = self.nodes[from].silent.is_some_and(|since| since + LEASE <= self.now);
        if let Some(location) = self.location
            && self.shared.is_some()
            && is_idle
            && self.is_heard(to)
        {
            drop(self.order(from, to, location.version));
        }
    }

    fn change_spec(&mut self) {
        self.index += 1;
        if let Some(location) = &mut self.location {
            location.version = self.index;
        }
    }

    /// Applies `Move` as the log does.
    pub(crate) fn order(&mut self, from: usize, to: usize, version: u64) -> Result<(), Failure> {
        let location = self.location.as_mut().ok_or_else(|| Failure::not_found("there is no such system"))?;
        if location.version != version || location.node != uid(from) {
            return Err(Failure::new(Code::Conflict, "it was changed: read it again"));
        }
        self.index += 1;
        location.version = self.index;
        if from != to {
            (location.node, location.moved_at_version) = (uid(to), version);
        }
        Ok(())
    }

    /// Checks the invariants, and lets the running guest count on.
    fn look(&mut self) -> Result<(), String> {
        let running = |node: &&mut Node| node.guest.is_some_and(|guest| guest.runs);
        let mut running: Vec<&mut Node> = self.nodes.iter_mut().filter(running).collect();
        if running.len() > 1 {
            return Err("the guest runs on two nodes".to_owned());
        }
        if let Some(Node { guest: Some(guest), disk, .. }) = running.pop() {
            let disk = self.shared.as_mut().or(disk.as_mut()).ok_or("the guest runs without a disk")?;
            if (guest.memory, *disk) != (self.newest, self.newest) {
                return Err(format!("the guest goes on from {} above {disk}, after {}", guest.memory, self.newest));
            }
            self.newest += 1;
            (guest.memory, *disk) = (self.newest, self.newest);
        }
        let disks = self.nodes.iter().filter_map(|node| node.disk).chain(self.shared);
        if disks.max() == Some(self.newest) { Ok(()) } else { Err("the newest disk is gone".to_owned()) }
    }

    /// Checks that the system runs on the node that the log names, and that nothing except disks is left elsewhere.
    fn end(self) -> Result<BTreeMap<String, u64>, String> {
        for (number, node) in self.nodes.iter().enumerate() {
            let is_here = self.location.is_some_and(|location| location.node == uid(number));
            let runs = node.guest.is_some_and(|guest| guest.runs);
            let is_left = node.leaving.is_some() || node.coming.is_some() || node.guest.is_some() != is_here;
            if is_left || runs != is_here {
                return Err(format!("in the end node {number} has {node:?}, and the log {:?}", self.location));
            }
        }
        Ok(self.seen)
    }
}
