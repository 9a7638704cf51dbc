//! The simulated world: time advances in steps, faults begin and end, and every running node acts.

mod guests;
mod moving;

use std::collections::{BTreeMap, BTreeSet};

use acp_base::{EpochId, Uid, WallTime};
use acp_core_cdb::{FailoverState, State, encode};
use acp_core_lease::{Fact, Failover, FailoverPause, Sessions, Timing, UnleasedSystem};
use acp_core_membership::voters::{Candidate, Step, View, plan};
use acp_wire_api::hub::RenewSessionRequest;
use acp_wire_model::entry::{Action, ArmingAct, Entry};

use crate::{
    Mistake,
    dice::Dice,
    invariants::InvariantChecker,
    network::{Arrival, Message, Network},
    node::{DeferredRenewal, Leadership, NODES, Node, ReceivedRenewal, name_of, uid_of},
    raft::{Body, Voter, replicate, stand},
    script::{anything, beginning},
};

pub(crate) use moving::{IncomingMigration, MoveEnd, OutgoingMigration};

/// Duration of a step, and of a run.
const STEP_MS: u64 = 100;
const RUN_MS: u64 = 48_000;
/// Time after the last fault, in which the cluster must recover.
const CALM_MS: u64 = 30_000;
/// Time without a leader after which a voter starts an election, and the maximum random addition.
const SILENCE_MS: u64 = 1_300;
/// Interval at which a leader checks the voters, and a hypervisor its systems.
const LOOK_MS: u64 = 500;
/// Time limit of a renewal, and the interval between renewals.
const RENEWAL_MS: u64 = 1_500;
/// Uptime of the hosts at the start. A leader whose host has started recently does not fail systems over.
const HOST_UP_MS: u64 = 120_000;
/// A node stores an image in one of this many steps.
const SNAPSHOT_EACH: u64 = 40;

/// Statistics of a run. They show that the run has tested something.
#[derive(Clone, Copy, Debug, Default)]
pub struct Summary {
    /// Applied entries at the end
    pub entries: u64,
    /// Won elections
    pub terms: u64,
    /// Changes of voters
    pub voters: u64,
    /// Steps in which guests ran, summed over all guests
    pub running: u64,
    /// Leases that changed their holder
    pub grants: u64,
    /// Crashes and freezes
    pub faults: u64,
    /// Started migrations
    pub moves: u64,
    /// Guests that resumed on the target
    pub went_on: u64,
    /// Systems that the leader failed over
    pub failovers: u64,
}

/// The state of all nodes and the network.
#[derive(Debug)]
pub struct World {
    now: u64,
    dice: Dice,
    pub(crate) nodes: Vec<Node>,
    pub(crate) voters: Vec<Voter>,
    network: Network,
    learners: BTreeSet<usize>,
    /// Last number that a guest has written to each system's disk. Every node can access the disks.
    pub(crate) disks: BTreeMap<Uid, u64>,
    /// Entries that nodes have requested, with the time at which they reach the leader
    orders: Vec<(u64, Action)>,
    pub(crate) summary: Summary,
}

impl World {
    /// Creates seven nodes. The first one has created the cluster alone.
    pub fn new(seed: u64, mistake: Mistake) -> Self {
        let mut dice = Dice::new(seed);
        let nodes = (0..NODES).map(|number| Node::new(number, HOST_UP_MS + dice.roll(1_000_000), mistake)).collect();
        let mut voters = vec![Voter::default(); NODES];
        voters[0]
            .log
            .push(std::sync::Arc::new(crate::raft::Item { term: 0, body: Body::Voters(vec![BTreeSet::from([0])]) }));
        let (network, learners, disks) = (Network::default(), BTreeSet::new(), BTreeMap::new());
        Self { now: 0, dice, nodes, voters, network, learners, disks, orders: Vec::new(), summary: Summary::default() }
    }

    /// Runs the simulation to its end.
    pub(crate) fn run(mut self) -> Result<Summary, String> {
        let mut witness = InvariantChecker::default();
        while self.now < RUN_MS {
            self.now += STEP_MS;
            self.disturb();
            self.elect();
            self.lead();
            self.spread();
            self.live();
            self.deliver();
            witness.look(&self, self.now).map_err(|broken| format!("after {} ms: {broken}", self.now))?;
            self.write();
        }
        witness.end(&self, self.now)?;
        self.summary.entries = self.nodes[0].state.index();
        self.summary.running = witness.running();
        self.summary.went_on = self.nodes.iter().map(|node| node.went_on).sum();
        self.summary.grants = self.nodes[0].state.leases().values().map(|lease| lease.term).max().unwrap_or_default();
        Ok(self.summary)
    }

    fn is_awake(&self, node: usize) -> bool {
        self.nodes[node].is_awake(self.now)
    }

    /// Returns the nodes with a connection in both directions, including the node itself.
    fn reached(&self, node: usize) -> BTreeSet<usize> {
        let joined = |other: &usize| *other == node || self.network.is_joined(node, *other);
        (0..NODES).filter(|other| self.is_awake(*other)).filter(joined).collect()
    }

    fn disturb(&mut self) {
        let now = self.now;
        if now >= CALM_MS {
            self.network.cuts.clear();
            self.network.loss = 0;
            for node in &mut self.nodes {
                node.still_until_ms = node.still_until_ms.min(now);
                if !node.is_up {
                    node.start(now);
                }
            }
            return;
        }
        if self.dice.once_in(8) {
            self.fault();
        }
        for number in 0..NODES {
            if !self.nodes[number].is_up && self.dice.once_in(50) {
                self.nodes[number].start(now);
            }
            if self.is_awake(number) && self.dice.once_in(SNAPSHOT_EACH) {
                self.nodes[number].snapshot();
            }
        }
    }

    fn fault(&mut self) {
        let (now, node, other) = (self.now, self.dice.node(), self.dice.node());
        match self.dice.roll(9) {
            0 => {
                self.nodes[node].crash(now);
                (self.voters[node].leads, self.summary.faults) = (false, self.summary.faults + 1);
            }
            1 => {
                self.nodes[node].still_until_ms = now + self.dice.roll(15_000);
                self.summary.faults += 1;
            }
            2 => drop(self.network.cuts.insert((node, other))),
            3 | 4 => {
                let others = (0..NODES).filter(|other| *other != node);
                self.network.cuts.extend(others.flat_map(|other| [(node, other), (other, node)]));
            }
            5 => self.network.loss = self.dice.roll(40),
            6 => self.nodes[node].restart_hypervisor(now),
            _ => self.network.cuts.clear(),
        }
    }

    fn elect(&mut self) {
        for number in 0..NODES {
            self.voters[number].silent_ms += STEP_MS;
            let is_voter = self.voters[number].sets().iter().any(|set| set.contains(&number));
            let patience = SILENCE_MS + self.dice.roll(800);
            let is_due = is_voter && !self.voters[number].leads && self.voters[number].silent_ms > patience;
            if is_due && self.is_awake(number) {
                let reached = self.reached(number);
                self.summary.terms += u64::from(stand(&mut self.voters, number, &reached));
            }
        }
    }

    /// Runs the tasks of every node that considers itself the leader.
    fn lead(&mut self) {
        for number in 0..NODES {
            if !self.voters[number].leads {
                self.nodes[number].seat = None;
                continue;
            }
            if !self.is_awake(number) {
                continue;
            }
            let clock = self.nodes[number].clock(self.now);
            let reached = self.reached(number);
            let members: BTreeSet<usize> = self.voters[number].sets().iter().flatten().copied().collect();
            let followers =
                reached.iter().copied().filter(|other| members.contains(other) || self.learners.contains(other));
            let has_majority = replicate(&mut self.voters, number, &followers.collect());
            self.nodes[number].apply(&self.voters[number]);
            if !self.voters[number].is_settled() {
                continue;
            }
            let term = self.voters[number].term;
            let is_new = self.nodes[number].seat.as_ref().is_none_or(|seat| seat.term != term);
            if is_new {
                let sessions = Sessions::new_leader(clock, Timing::DEFAULT);
                let (asked, waiting, acts, failover) = (Vec::new(), Vec::new(), Vec::new(), Failover::default());
                self.nodes[number].seat = Some(Leadership { term, sessions, asked, waiting, acts, failover });
            }
            if has_majority {
                self.confirm(number);
            }
            self.propose(number);
        }
    }

    /// Proposes a batch: the initial entries, or lease changes, or a change of voters, or a random request.
    fn propose(&mut self, number: usize) {
        let mut actions = Vec::new();
        if self.nodes[number].state.index() == 0 {
            actions = beginning();
        } else {
            actions.extend(self.lease_acts(number));
            actions.extend(self.orders(number));
            actions.extend(self.start_elsewhere(number));
            if let Some(sets) = self.next_voters(number) {
                self.voters[number].append(Body::Voters(sets));
                return;
            }
            if self.now >= CALM_MS && rest(&self.nodes[number].state).is_on {
                actions.push(Action::Arming { act: ArmingAct::Arm });
            }
            if self.now < CALM_MS && self.dice.once_in(5) {
                let epoch = self.nodes[number].state.epoch().expect("founded");
                actions.push(anything(&mut self.dice, epoch));
            }
        }
        let first_epoch = EpochId { number: 1, id: Uid::from_u128(5 << 64) };
        let mut epoch = self.nodes[number].state.epoch().unwrap_or(first_epoch);
        for (index, action) in (self.nodes[number].state.index() + 1..).zip(actions) {
            let next = if let Action::EndEpoch { epoch, .. } = &action { Some(*epoch) } else { None };
            let (actor, request, time) = ("simulator".to_owned(), String::new(), WallTime(self.now));
            self.voters[number].append(Body::Entry(encode(&Entry {
                index,
                epoch,
                time,
                actor,
                request,
                action,
                ruling: None,
            })));
            epoch = next.unwrap_or(epoch);
        }
    }

    fn lease_acts(&mut self, number: usize) -> Vec<Action> {
        let clock = self.nodes[number].clock(self.now);
        let node = &mut self.nodes[number];
        let Some(seat) = &mut node.seat else { return Vec::new() };
        let facts: Vec<(Uid, Fact)> = node.state.leases().iter().map(|(uid, lease)| (*uid, fact(*lease))).collect();
        let mut acts = std::mem::take(&mut seat.acts);
        seat.sessions.set_failover_pause(rest(&node.state));
        acts.extend(seat.sessions.expired(clock, facts));
        acts.into_iter().map(|(system, act)| Action::Lease { system, act }).collect()
    }

    /// Fails over systems to nodes that the leader reaches, if their own nodes are gone or do not run them.
    fn start_elsewhere(&mut self, leader: usize) -> Vec<Action> {
        let (clock, reached) = (self.nodes[leader].clock(self.now), self.reached(leader));
        let idle = self.nodes[leader].idle(|node| !reached.iter().any(|number| uid_of(*number) == node));
        let is_disarmed = rest(&self.nodes[leader].state).is_on;
        let Some(seat) = self.nodes[leader].seat.as_mut().filter(|_seat| !is_disarmed) else { return Vec::new() };
        let due = seat.failover.due(clock, &idle);
        let others: Vec<usize> = reached.into_iter().collect();
        let mut actions = Vec::new();
        for one in due {
            let UnleasedSystem { system, node, term, .. } = one;
            let (Some(to), Some(record)) = (self.dice.pick(&others), self.nodes[leader].state.get(system)) else {
                continue;
            };
            let (version, term, reason) = (record.version, (term > 0).then_some(term), "its node is gone".to_owned());
            actions.push(Action::Move {
                system,
                from: node,
                to: uid_of(to),
                version,
                term,
                replica: None,
                is_migration: false,
                reason,
            });
            self.summary.failovers += 1;
            if let Some(seat) = &mut self.nodes[leader].seat {
                seat.failover.moved(one, clock);
            }
        }
        actions
    }

    /// Returns the next sets of voters by the policy. A joint set is followed by its second part.
    fn next_voters(&mut self, leader: usize) -> Option<Vec<BTreeSet<usize>>> {
        let sets = self.voters[leader].sets().to_vec();
        if let [_old, new] = sets.as_slice() {
            self.summary.voters += 1;
            return Some(vec![new.clone()]);
        }
        if !self.now.is_multiple_of(LOOK_MS) {
            return None;
        }
        let reached = self.reached(leader);
        let parked: BTreeSet<Uid> = self.nodes[leader]
            .state
            .directory()?
            .nodes
            .iter()
            .filter(|node| node.parked)
            .map(|node| node.uid)
            .collect();
        let candidate = |number: usize| Candidate {
            parked: parked.contains(&uid_of(number)),
            online: reached.contains(&number),
            for_ms: self.now - self.nodes[number].since_ms,
            prepared: true,
        };
        let view = View {
            wanted: 5,
            leader: uid_of(leader),
            members: (0..NODES).map(|number| (uid_of(number), candidate(number))).collect(),
            voters: sets[0].iter().map(|number| uid_of(*number)).collect(),
            lost_logs: BTreeSet::new(),
            witnesses: BTreeSet::new(),
            learners: self.learners.iter().map(|number| (uid_of(*number), 0)).collect(),
            permanent_learners: self
                .learners
                .iter()
                .filter(|one| !sets[0].contains(one))
                .map(|one| uid_of(*one))
                .collect(),
        };
        let numbered = |uid: &Uid| (0..NODES).find(|number| uid_of(*number) == *uid);
        match plan(&view) {
            Step::Nothing | Step::Prepare(_) | Step::SetLearner(_, false) => None,
            Step::AddLearner(uid) | Step::SetLearner(uid, true) => {
                self.learners.extend(numbered(&uid));
                None
            }
            Step::Dismiss(uid) => {
                self.learners.retain(|number| uid_of(*number) != uid);
                None
            }
            Step::SetVoters(new) => Some(vec![sets[0].clone(), new.iter().filter_map(numbered).collect()]),
        }
    }

    /// Replicates committed items to every node from any node that it reaches, and applies them.
    fn spread(&mut self) {
        for number in 0..NODES {
            if !self.is_awake(number) {
                continue;
            }
            let furthest = self.reached(number).into_iter().max_by_key(|other| self.voters[*other].committed);
            let ahead = furthest.filter(|other| self.voters[*other].committed > self.voters[number].committed);
            if let Some(other) = ahead {
                let source = self.voters[other].clone();
                self.voters[number].follow(&source);
            }
            let voter = &self.voters[number];
            self.nodes[number].apply(voter);
        }
    }

    /// Runs the hypervisors: first the timers, then requests for leases, then occasional renewals.
    fn live(&mut self) {
        for number in 0..NODES {
            if !self.is_awake(number) {
                continue;
            }
            let clock = self.nodes[number].clock(self.now);
            self.nodes[number].fire(self.now);
            self.move_guest(number);
            self.leave(number);
            self.come(number);
            if self.now.is_multiple_of(LOOK_MS) {
                self.nodes[number].intend();
            }
            let due = self.nodes[number].claims.due(clock);
            self.nodes[number].on_lease_events(due, self.now);
            let is_due = (self.now / STEP_MS + number as u64).is_multiple_of(RENEWAL_MS / STEP_MS);
            if is_due && !self.nodes[number].claims.is_empty() {
                let incarnation = self.nodes[number].incarnation;
                let request = self.nodes[number].claims.request(incarnation, clock);
                self.nodes[number].request += 1;
                let message = Message::Renew { request, number: self.nodes[number].request };
                // The node may consider the wrong node the leader.
                let leaders: Vec<usize> = (0..NODES).filter(|other| self.voters[*other].leads).collect();
                if let Some(to) = self.dice.pick(&leaders) {
                    self.network.send(self.now, &mut self.dice, Arrival { from: number, to, message });
                }
            }
        }
    }

    fn deliver(&mut self) {
        for Arrival { from, to, message } in self.network.arrived(self.now) {
            if !self.is_awake(to) {
                continue;
            }
            match message {
                Message::Renew { request, number } => self.renew(from, to, request, number),
                Message::Renewed { reply, number } if number == self.nodes[to].request => {
                    let clock = self.nodes[to].clock(self.now);
                    let news = self.nodes[to].claims.answered(&reply, clock).unwrap_or_default();
                    self.nodes[to].on_lease_events(news, self.now);
                }
                Message::Renewed { .. } => {}
            }
        }
        for number in 0..NODES {
            self.answer(number);
        }
    }

    fn renew(&mut self, from: usize, to: usize, request: RenewSessionRequest, number: u64) {
        let received = self.nodes[to].clock(self.now);
        if let Some(seat) = &mut self.nodes[to].seat {
            seat.asked.push(ReceivedRenewal { from, number, request, received });
        }
    }

    /// Accepts the earlier renewals, because a majority has just confirmed this leader.
    fn confirm(&mut self, leader: usize) {
        let node = &mut self.nodes[leader];
        let Some(seat) = &mut node.seat else { return };
        let facts: BTreeMap<Uid, Fact> =
            node.state.leases().iter().map(|(system, lease)| (*system, fact(*lease))).collect();
        seat.sessions.set_failover_pause(rest(&node.state));
        for ReceivedRenewal { from, number, request, received } in std::mem::take(&mut seat.asked) {
            let renewed = seat.sessions.renew(uid_of(from), &request, received, |system| facts.get(&system).copied());
            if let Ok(renewal) = renewed {
                seat.acts.extend(renewal.acts().iter().cloned());
                // The following entries are applied after those in the log.
                let index = node.state.index() + renewal.acts().len() as u64;
                seat.waiting.push(DeferredRenewal { to: from, number, renewal, index });
            }
        }
    }

    fn answer(&mut self, number: usize) {
        if !self.is_awake(number) {
            return;
        }
        let node = &mut self.nodes[number];
        let Some(seat) = &mut node.seat else { return };
        let (ready, waiting) = std::mem::take(&mut seat.waiting)
            .into_iter()
            .partition::<Vec<_>, _>(|waiting| node.state.index() >= waiting.index);
        seat.waiting = waiting;
        for DeferredRenewal { to, number: request, renewal, .. } in ready {
            let renewal = if rest(&node.state).is_on { renewal.resting() } else { renewal };
            let reply = renewal.reply(
                |system| node.state.lease(system).map(fact),
                |holder| (0..NODES).find(|other| uid_of(*other) == holder).map(name_of).unwrap_or_default(),
            );
            let message = Message::Renewed { reply, number: request };
            self.network.send(self.now, &mut self.dice, Arrival { from: number, to, message });
        }
    }
}

fn rest(state: &State) -> FailoverPause {
    let FailoverState { disarmed_until, floor } = state.arming();
    FailoverPause { is_on: disarmed_until.is_some(), floor }
}

fn fact(lease: acp_core_cdb::LeaseRecord) -> Fact {
    Fact { holder: lease.holder, term: lease.term }
}
