//! Services of the simulated nodes. They perform the actions of their state machines, and sometimes fail.

use acp_base::Failure;
use acp_core_system::{
    migration_source::{self, End, MigrationSource},
    migration_target::{self, MigrationTarget},
};

use crate::moving::world::{Guest, LateOrder, Mistake, MoveEnd, World, uid};

/// One in this number of actions fails. Queries to the log fail more often, so that their answers come late.
const FAILURES: u64 = 20;
const SILENCES: u64 = 2;

fn lost() -> Failure {
    Failure::unavailable("no answer")
}

impl World {
    pub(crate) fn leave(&mut self, number: usize) {
        let Some(mut one) = self.nodes[number].leaving.take_if(|one| one.due <= self.now) else { return };
        if let Some(input) = self.perform_leaving(number, &one) {
            self.note(&one.act);
            match one.machine.step(input) {
                Some(migration_source::Action::End(end)) => {
                    (self.nodes[number].left, self.nodes[number].has_it) = (None, end != End::Gone);
                    return self.note(&end);
                }
                Some(act) => (one.act, one.due) = (act, self.now + 1 + self.random.below(10)),
                None => {}
            }
        }
        self.nodes[number].leaving = Some(one);
    }

    /// Performs an action. Returns `None` while the result is not known yet.
    fn perform_leaving(
        &mut self,
        here: usize,
        one: &MoveEnd<MigrationSource, migration_source::Action>,
    ) -> Option<migration_source::Input> {
        use migration_source::{Action, Input};
        let (to, version, _) = self.nodes[here].left?;
        let writes_down = self.mistake != Mistake::ForgetsTheOffer;
        let done = match one.act {
            Action::Order { to: node, .. } if node == uid(here) && self.mistake == Mistake::StaysUnordered => Ok(()),
            Action::Order { to: node, version } => {
                self.send_order(here, if node == uid(here) { here } else { to }, version)
            }
            _ if self.fails(FAILURES) => Err(lost()),
            Action::Locate if !self.is_heard(here) || self.fails(SILENCES) => Err(lost()),
            Action::Locate => return Some(Input::Located(self.location)),
            Action::Carry => self.carry(here, to, one.call)?,
            Action::Offer => {
                self.nodes[here].left = Some((to, version, writes_down));
                Ok(())
            }
            Action::AskToKeep { version } => {
                self.nodes[here].left = Some((to, version, writes_down));
                self.ask_to_keep(here, to, one.call, version)?
            }
            Action::Undo => {
                self.nodes[here].guest.iter_mut().for_each(|guest| guest.runs = true);
                Ok(())
            }
            Action::RemoveUnits | Action::RemoveAll => {
                self.remove(here, one.act == Action::RemoveAll);
                Ok(())
            }
            Action::End(_) => return None,
        };
        Some(Input::Done(done))
    }

    fn remove(&mut self, here: usize, with_disk: bool) {
        self.nodes[here].guest = None;
        if with_disk {
            self.nodes[here].disk = None;
        }
    }

    /// Sends an order to the log. The answer can be lost, and the order can arrive after the sender has given up.
    fn send_order(&mut self, from: usize, to: usize, version: u64) -> Result<(), Failure> {
        if !self.is_heard(from) {
            return Err(lost());
        }
        if self.fails(5) {
            let at = self.now + self.random.below(60);
            self.late.push(LateOrder { at, from, to, version });
            return Err(lost());
        }
        let ordered = self.order(from, to, version);
        if self.fails(8) { Err(lost()) } else { ordered }
    }

    /// Returns the other end of a call, if both nodes are connected.
    fn other_end(
        &mut self,
        here: usize,
        to: usize,
        call: u64,
    ) -> Option<&mut MoveEnd<MigrationTarget, Option<migration_target::Action>>> {
        let is_joined = self.is_heard(here) && self.is_heard(to);
        self.nodes[to].coming.as_mut().filter(|coming| is_joined && coming.call == call)
    }

    /// Transfers everything as soon as the target is ready. From then on, the guest is paused.
    fn carry(&mut self, here: usize, to: usize, call: u64) -> Option<Result<(), Failure>> {
        let Some(coming) = self.other_end(here, to, call) else { return Some(Err(lost())) };
        if !coming.machine.is_open() {
            return None;
        }
        let Some(guest) = &mut self.nodes[here].guest else { return Some(Err(lost())) };
        guest.runs = false;
        (self.nodes[to].guest, self.nodes[to].disk) = (Some(*guest), self.nodes[here].disk);
        Some(Ok(()))
    }

    /// Repeats the request until there is an answer, because loading the guest or writing the record may succeed later.
    fn ask_to_keep(&mut self, here: usize, to: usize, call: u64, version: u64) -> Option<Result<(), Failure>> {
        let (now, answered) = (self.now, self.nodes[to].answered);
        let Some(coming) = self.other_end(here, to, call) else { return Some(Err(lost())) };
        if answered == Some(version) {
            return Some(Ok(()));
        }
        if let Some(act) = coming.machine.step(migration_target::Input::KeepAsked { version }) {
            (coming.act, coming.due) = (Some(act), now + 3);
        }
        None
    }

    pub(crate) fn come(&mut self, number: usize) {
        let Some(mut one) = self.nodes[number].coming.take() else { return };
        let is_held = (0..self.nodes.len()).any(|other| {
            let leaving = self.nodes[other].leaving.as_ref();
            self.is_heard(other) && self.is_heard(number) && leaving.is_some_and(|leaving| leaving.call == one.call)
        });
        if one.call > 0 && !is_held {
            one.call = 0;
            if let Some(act) = one.machine.step(migration_target::Input::Released) {
                (one.act, one.due) = (Some(act), self.now + 1);
            }
        }
        if let Some(act) = one.act.filter(|_act| one.due <= self.now) {
            let input = self.perform_coming(number, act);
            self.note(&act);
            one.act = one.machine.step(input);
            one.due = self.now + 1 + self.random.below(10);
        }
        if one.act == Some(migration_target::Action::End) {
            self.nodes[number].came = None;
            return;
        }
        self.nodes[number].coming = Some(one);
    }

    fn perform_coming(&mut self, here: usize, act: migration_target::Action) -> migration_target::Input {
        use migration_target::{Action, Input};
        if self.fails(FAILURES) || (act == Action::Locate && (!self.is_heard(here) || self.fails(SILENCES))) {
            return Input::Done(Err(lost()));
        }
        let has_own_disk = self.shared.is_none();
        match act {
            Action::MakeRoom => {
                self.nodes[here].guest = Some(Guest { memory: 0, runs: false });
                self.nodes[here].disk = has_own_disk.then_some(0);
            }
            Action::Keep { version } => {
                self.nodes[here].came = Some((version, self.mistake != Mistake::KeepsInMemory));
                self.nodes[here].answered = Some(version);
            }
            Action::Locate if self.mistake == Mistake::TakesAnyMemory => {
                let moved_at_version = self.nodes[here].came.map_or(0, |(version, _)| version);
                return Input::Located(self.location.map(|at| migration_source::Location { moved_at_version, ..at }));
            }
            Action::Locate => return Input::Located(self.location),
            Action::TakeOver => {
                self.nodes[here].has_it = true;
                self.nodes[here].guest.iter_mut().for_each(|guest| guest.runs = true);
            }
            Action::TakeDisks => (self.nodes[here].has_it, self.nodes[here].guest) = (true, None),
            Action::RemoveUnits | Action::RemoveAll => self.remove(here, act == Action::RemoveAll),
            Action::Load | Action::End => {}
        }
        Input::Done(Ok(()))
    }

    /// Runs the system on the node that the log names, unless it is being migrated.
    pub(crate) fn own(&mut self, number: usize) -> Result<(), String> {
        if self.nodes[number].leaving.is_some() || self.nodes[number].coming.is_some() || !self.is_heard(number) {
            return Ok(());
        }
        let is_here = self.location.is_some_and(|location| location.node == uid(number));
        let (shared, node) = (self.shared, &mut self.nodes[number]);
        if !is_here {
            if std::mem::take(&mut node.has_it) {
                node.guest = None;
            }
            return Ok(());
        }
        node.has_it = true;
        let memory = shared.or(node.disk).ok_or_else(|| format!("node {number} has the system and no disk of it"))?;
        node.guest.get_or_insert(Guest { memory, runs: true }).runs = true;
        Ok(())
    }
}
