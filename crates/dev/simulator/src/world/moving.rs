//! Migrations of guests. The state machines of `acp-core-system` decide. The nodes perform their actions like
//! hypervisors, with the simulated log and leases. Every node can access the disks.

use acp_base::{Failure, Uid};
use acp_core_cdb::State;
use acp_core_lease::DeadMan;
use acp_core_system::{
    migration_source::{self, Location, MigrationSource},
    migration_target::{self, MigrationTarget},
};
use acp_wire_model::{Kind, entry::Action};

use super::{CALM_MS, STEP_MS, World};
use crate::{
    Mistake,
    node::{Guest, Node, uid_of},
    raft::is_majority,
};

/// Time limit for the answer to a requested log entry.
const ORDER_MS: u64 = 3_000;

/// Time limit for a migrated guest to get its lease.
const LEASE_MS: u64 = 5_000;

/// One of this many actions fails.
const FAILURES: u64 = 20;

/// A migration to another node, as stored in the record of its system.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OutgoingMigration {
    to: usize,
    version: u64,
    is_offered: bool,
}

/// A migration to this node, as stored in the record of its system.
#[derive(Clone, Copy, Debug)]
pub(crate) struct IncomingMigration {
    version: u64,
    is_whole: bool,
    /// Whether the log has assigned the system to this node
    pub(crate) is_taken: bool,
}

/// One side of a migration, until its hypervisor restarts.
#[derive(Debug)]
pub(crate) struct MoveEnd<M, A> {
    machine: M,
    act: A,
    /// Start time of the current action
    since_ms: u64,
    /// Time at which the result of the action is available
    due_ms: u64,
    /// Whether the log entry for the action was requested
    is_asked: bool,
    /// The node on the other side, and the id of their connection, which is 0 after it has closed
    other: usize,
    call: u64,
    /// Version for which the target has confirmed that it is ready
    answered: Option<u64>,
}

impl<M, A> MoveEnd<M, A> {
    const fn new(machine: M, act: A, (other, call): (usize, u64), now: u64) -> Self {
        Self { machine, act, since_ms: now, due_ms: now, is_asked: false, other, call, answered: None }
    }

    fn begin(&mut self, act: A, now: u64, delay_ms: u64) {
        (self.act, self.since_ms, self.due_ms, self.is_asked) = (act, now, now + delay_ms, false);
    }
}

fn lost() -> Failure {
    Failure::unavailable("no answer")
}

fn location(state: &State, system: Uid) -> Option<Location> {
    let record = state.get(system)?;
    let node = state.find(Kind::Node, record.value["node"].as_str()?)?.uid;
    Some(Location { node, version: record.version, moved_at_version: state.moved_at_version(system) })
}

impl Node {
    /// Resumes the stored migrations after a restart of the hypervisor.
    pub(crate) fn take_up(&mut self, now: u64) {
        let here = uid_of(self.number);
        self.departures.clear();
        for (system, OutgoingMigration { to, version, is_offered }) in &self.leaves {
            let (machine, act) = MigrationSource::new(here, uid_of(*to), *version, false).resume(*is_offered);
            self.departures.insert(*system, MoveEnd::new(machine, act, (*to, 0), now));
        }
        self.arrivals.clear();
        for (system, IncomingMigration { version, is_whole, .. }) in &self.comes {
            let (machine, act) = MigrationTarget::resume(here, *version, *is_whole);
            self.arrivals.insert(*system, MoveEnd::new(machine, Some(act), (self.number, 0), now));
        }
    }

    /// Removes the units of a system from this node.
    fn remove_units(&mut self, system: Uid) {
        self.guests.remove(&system);
        self.received.remove(&system);
        self.claims.release(system);
    }
}

impl World {
    fn fails(&mut self) -> bool {
        self.now < CALM_MS && self.dice.once_in(FAILURES)
    }

    /// Returns a random duration for an action.
    fn delay(&mut self) -> u64 {
        STEP_MS * self.dice.roll(4)
    }

    /// Occasionally starts a migration of a guest to another node.
    pub(super) fn move_guest(&mut self, number: usize) {
        if self.now >= CALM_MS || !self.dice.once_in(30) {
            return;
        }
        let to = self.dice.node();
        let (source, target) = (&self.nodes[number], &self.nodes[to]);
        let rests = |node: &Node, system| !node.leaves.contains_key(&system) && !node.comes.contains_key(&system);
        let Some(system) = source.guests.keys().copied().find(|system| rests(source, *system)) else { return };
        let Some(at) = location(&source.state, system).filter(|at| at.node == uid_of(number)) else { return };
        let can_come = rests(target, system) && !target.guests.contains_key(&system);
        let is_known = location(&target.state, system) == Some(at);
        if to == number || !can_come || !is_known || !self.reached(number).contains(&to) {
            return;
        }
        self.summary.moves += 1;
        let (now, call, version) = (self.now, self.summary.moves, at.version);
        let machine = MigrationSource::new(uid_of(number), uid_of(to), version, false);
        self.nodes[number].leaves.insert(system, OutgoingMigration { to, version, is_offered: false });
        self.nodes[number]
            .departures
            .insert(system, MoveEnd::new(machine, migration_source::Action::Carry, (to, call), now));
        let machine = MigrationTarget::new(uid_of(to), version);
        self.nodes[to].comes.insert(system, IncomingMigration { version, is_whole: false, is_taken: false });
        let act = Some(migration_target::Action::MakeRoom);
        self.nodes[to].arrivals.insert(system, MoveEnd::new(machine, act, (number, call), now));
    }

    /// Performs a linearizable read. It needs a leader that reaches a majority and has committed an item in its term.
    fn read(&self, here: usize, system: Uid) -> Result<Option<Location>, Failure> {
        let leads = |number: &usize| {
            let (voter, reached) = (&self.voters[*number], self.reached(*number));
            let is_newest = reached.iter().all(|other| self.voters[*other].term <= voter.term);
            let has_committed = voter.committed > 0 && voter.log[voter.committed - 1].term == voter.term;
            voter.leads && is_newest && has_committed && is_majority(voter.sets(), &reached)
        };
        let leader = self.reached(here).into_iter().find(leads).ok_or_else(lost)?;
        let is_current = self.nodes[here].applied >= self.voters[leader].committed;
        if is_current { Ok(location(&self.nodes[here].state, system)) } else { Err(lost()) }
    }

    /// Runs the source side of the migrations.
    pub(super) fn leave(&mut self, here: usize) {
        for system in self.nodes[here].departures.keys().copied().collect::<Vec<_>>() {
            let Some(mut end) = self.nodes[here].departures.remove(&system) else { continue };
            let input = if end.machine.can_cancel() && self.now < CALM_MS && self.dice.once_in(100) {
                Some(migration_source::Input::Cancel)
            } else if end.due_ms <= self.now {
                self.perform_outgoing(here, system, &mut end)
            } else {
                None
            };
            if let Some(next) = input.and_then(|input| end.machine.step(input)) {
                if matches!(next, migration_source::Action::End(_)) {
                    self.nodes[here].leaves.remove(&system);
                    continue;
                }
                let delay = self.delay();
                end.begin(next, self.now, delay);
            }
            self.nodes[here].departures.insert(system, end);
        }
    }

    /// Returns the result of an action, or nothing while it is unknown.
    fn perform_outgoing(
        &mut self,
        here: usize,
        system: Uid,
        end: &mut MoveEnd<MigrationSource, migration_source::Action>,
    ) -> Option<migration_source::Input> {
        use migration_source::{Action, Input};
        if !matches!(end.act, Action::Order { .. }) && self.fails() {
            return Some(Input::Done(Err(lost())));
        }
        let stands = self.nodes[here].mistake != Mistake::MovesBeforeItStands;
        let leaves = self.nodes[here].leaves.get_mut(&system)?;
        let done = match end.act {
            Action::Carry => {
                let Some(other) = self.other_end(here, end.other, system, end.call) else {
                    return Some(Input::Done(Err(lost())));
                };
                if !other.machine.is_open() {
                    return None;
                }
                let guest = self.nodes[here].guests.get_mut(&system);
                let memory = guest.and_then(|guest| {
                    guest.stands = stands;
                    guest.memory
                });
                memory.ok_or_else(lost).map(|memory| {
                    self.nodes[end.other].received.insert(system, memory);
                })
            }
            Action::Offer => {
                leaves.is_offered = true;
                Ok(())
            }
            Action::AskToKeep { version } => {
                leaves.version = version;
                let (now, delay) = (self.now, self.delay());
                match self.other_end(here, end.other, system, end.call) {
                    None => Err(lost()),
                    Some(other) if other.answered == Some(version) => Ok(()),
                    Some(other) => {
                        if let Some(act) = other.machine.step(migration_target::Input::KeepAsked { version }) {
                            other.begin(Some(act), now, delay);
                        }
                        return None;
                    }
                }
            }
            Action::Order { to, version } => self.order(here, system, (to, version), end)?,
            Action::Locate => match self.read(here, system) {
                Ok(location) => return Some(Input::Located(location)),
                Err(failure) => Err(failure),
            },
            Action::Undo => {
                self.nodes[here].guests.get_mut(&system).into_iter().for_each(|guest| guest.stands = false);
                Ok(())
            }
            Action::RemoveUnits | Action::RemoveAll => {
                self.nodes[here].remove_units(system);
                Ok(())
            }
            Action::End(_) => return None,
        };
        Some(Input::Done(done))
    }

    /// Returns the target's side of a connection while both nodes reach each other.
    fn other_end(
        &mut self,
        here: usize,
        to: usize,
        system: Uid,
        call: u64,
    ) -> Option<&mut MoveEnd<MigrationTarget, Option<migration_target::Action>>> {
        let is_joined = self.reached(here).contains(&to);
        self.nodes[to].arrivals.get_mut(&system).filter(|other| is_joined && other.call == call && call > 0)
    }

    /// Requests a log entry that assigns a system to a node. The entry can be late, duplicated or lost.
    fn order(
        &mut self,
        here: usize,
        system: Uid,
        (to, version): (Uid, u64),
        end: &mut MoveEnd<MigrationSource, migration_source::Action>,
    ) -> Option<Result<(), Failure>> {
        let (node, from) = (&mut self.nodes[here], uid_of(here));
        if to == from && node.mistake == Mistake::GoesOnByItself {
            return Some(Ok(()));
        }
        if !end.is_asked {
            end.is_asked = true;
            let (term, reason) = (node.state.lease(system).map(|lease| lease.term), "asked".to_owned());
            node.orders.push(Action::Move {
                system,
                from,
                to,
                version,
                term,
                replica: None,
                is_migration: true,
                reason,
            });
            return None;
        }
        match location(&node.state, system) {
            Some(at) if at.version > version => {
                let is_done = at.node == to && (to == from || at.moved_at_version == version);
                Some(if is_done { Ok(()) } else { Err(lost()) })
            }
            _ => (self.now >= end.since_ms + ORDER_MS).then(|| Err(lost())),
        }
    }

    /// Runs the target side of the migrations.
    pub(super) fn come(&mut self, here: usize) {
        for system in self.nodes[here].arrivals.keys().copied().collect::<Vec<_>>() {
            let Some(mut end) = self.nodes[here].arrivals.remove(&system) else { continue };
            let source = &self.nodes[end.other];
            let holds = source.is_up && source.departures.get(&system).is_some_and(|other| other.call == end.call);
            if end.call > 0 && !(holds && self.network.is_joined(here, end.other)) {
                end.call = 0;
                if let Some(act) = end.machine.step(migration_target::Input::Released) {
                    end.begin(Some(act), self.now, 0);
                }
            }
            if let Some(act) = end.act.filter(|_act| end.due_ms <= self.now)
                && let Some(input) = self.perform_incoming(here, system, act, &mut end)
            {
                let (next, delay) = (end.machine.step(input), self.delay());
                end.begin(next, self.now, delay);
            }
            if end.act == Some(migration_target::Action::End) {
                self.nodes[here].comes.remove(&system);
                self.nodes[here].received.remove(&system);
                continue;
            }
            self.nodes[here].arrivals.insert(system, end);
        }
    }

    fn perform_incoming(
        &mut self,
        here: usize,
        system: Uid,
        act: migration_target::Action,
        end: &mut MoveEnd<MigrationTarget, Option<migration_target::Action>>,
    ) -> Option<migration_target::Input> {
        use migration_target::{Action, Input};
        if self.fails() {
            return Some(Input::Done(Err(lost())));
        }
        let comes = self.nodes[here].comes.get_mut(&system)?;
        let version = comes.version;
        let done = match act {
            Action::MakeRoom | Action::End => Ok(()),
            Action::Load => self.nodes[here].received.get(&system).map(drop).ok_or_else(lost),
            Action::Keep { version } => {
                (comes.version, comes.is_whole, end.answered) = (version, true, Some(version));
                Ok(())
            }
            Action::Locate => match self.locate(here, system, version) {
                Ok(location) => return Some(Input::Located(location)),
                Err(failure) => Err(failure),
            },
            Action::TakeOver => {
                comes.is_taken = true;
                self.take_over(here, system, version, end.since_ms)?
            }
            Action::TakeDisks => {
                comes.is_taken = true;
                self.nodes[here].remove_units(system);
                Ok(())
            }
            Action::RemoveUnits | Action::RemoveAll => {
                self.nodes[here].remove_units(system);
                Ok(())
            }
        };
        Some(Input::Done(done))
    }

    /// Reads the node's own replica, which is sufficient to confirm that the expected entry has brought the system
    /// here.
    fn locate(&self, here: usize, system: Uid, version: u64) -> Result<Option<Location>, Failure> {
        let near = location(&self.nodes[here].state, system).filter(|at| at.version > version).ok_or_else(lost)?;
        if self.nodes[here].mistake == Mistake::TakesAnyMemory {
            // The target accepts any entry that assigns the system to it.
            let is_here = near.node == uid_of(here);
            return if is_here { Ok(Some(Location { moved_at_version: version, ..near })) } else { Err(lost()) };
        }
        if near.node == uid_of(here) && near.moved_at_version == version {
            return Ok(Some(near));
        }
        self.read(here, system)
    }

    /// Resumes a guest from its memory once the node has its lease, unless the guest has run elsewhere since.
    fn take_over(&mut self, here: usize, system: Uid, version: u64, since_ms: u64) -> Option<Result<(), Failure>> {
        let clock = self.nodes[here].clock(self.now);
        let node = &mut self.nodes[here];
        if node.guests.contains_key(&system) {
            return Some(Ok(()));
        }
        node.claims.want(system);
        let Some(deadlines) = node.claims.deadlines(system, clock) else {
            if self.now < since_ms + LEASE_MS {
                return None;
            }
            node.received.remove(&system);
            return Some(Ok(()));
        };
        if node.mistake != Mistake::TakesAnyMemory {
            let at = self.read(here, system).ok()?;
            if at.is_none_or(|at| at.node != uid_of(here) || at.moved_at_version != version) {
                return Some(Err(lost()));
            }
        }
        let node = &mut self.nodes[here];
        let memory = node.received.remove(&system);
        node.went_on += u64::from(memory.is_some());
        node.guests.insert(system, Guest { timer: DeadMan::resumed(deadlines), memory, stands: false });
        Some(Ok(()))
    }
}
