//! Deletion of a system: its units, its volumes and its declaration.

use acp_base::{BootInstant, Change, Code, Failure, Retry};
use acp_wire_model::system::PowerIntent;

use super::{Phase, Stage};
use crate::{Effect, Step, System, policy};

impl System {
    pub(super) fn begin_delete(&mut self, out: &mut Vec<Effect>) {
        self.durable.deleting = true;
        self.durable.power = PowerIntent::Off;
        self.durable.reason = String::new();
        if matches!(self.phase, Phase::Deleting { .. }) {
            return;
        }
        self.enter(Phase::Deleting { stage: Stage::Units });
        out.push(Effect::Progress("removing units"));
        self.perform(Step::RemoveUnits, out);
    }

    pub(super) fn done_deleting(
        &mut self,
        now: BootInstant,
        step: Step,
        result: Result<(), Failure>,
        out: &mut Vec<Effect>,
    ) {
        match (step, result) {
            (Step::RemoveUnits, Ok(())) => self.delete_volumes(out),
            (Step::DeleteVolumes, Ok(())) => self.delete_spec(out),
            (Step::DeleteSpec, Ok(())) => self.deleted(out),
            (Step::DeleteSpec, Err(failure)) if failure.code == Code::NotFound => self.deleted(out),
            (Step::DeleteVolumes, Err(failure)) if self.may_give_up(&failure) => self.give_up_deleting(failure, out),
            (Step::RemoveUnits | Step::DeleteVolumes | Step::DeleteSpec, Err(failure)) => {
                self.retry_later(now, failure)
            }
            _ => {}
        }
    }

    /// Returns whether the deletion must be abandoned. This is the case if something else depends on a volume, which
    /// only an operator can resolve. If disks are deleted already, the system cannot be kept: the deletion continues when
    /// the others are free.
    fn may_give_up(&self, failure: &Failure) -> bool {
        failure.retry == Retry::Never && failure.changed != Change::Partial && !self.orphan
    }

    fn give_up_deleting(&mut self, failure: Failure, out: &mut Vec<Effect>) {
        self.durable.deleting = false;
        self.durable.reason = failure.message.clone();
        self.finish(Err(failure), out);
        self.enter(Phase::Stopped);
    }

    fn delete_volumes(&mut self, out: &mut Vec<Effect>) {
        self.enter(Phase::Deleting { stage: Stage::Volumes });
        out.push(Effect::Progress("deleting disks"));
        self.perform(Step::DeleteVolumes, out);
    }

    fn delete_spec(&mut self, out: &mut Vec<Effect>) {
        self.enter(Phase::Deleting { stage: Stage::Spec });
        out.push(Effect::Progress("deleting the declaration"));
        self.perform(Step::DeleteSpec, out);
    }

    fn deleted(&mut self, out: &mut Vec<Effect>) {
        self.finish(Ok(()), out);
        self.vanish(out);
    }

    pub(super) fn tick_deleting(&mut self, out: &mut Vec<Effect>) {
        let step = match &self.phase {
            Phase::Deleting { stage: Stage::Units } => Step::RemoveUnits,
            Phase::Deleting { stage: Stage::Spec } => Step::DeleteSpec,
            _ => Step::DeleteVolumes,
        };
        self.perform(step, out);
    }

    /// Schedules another attempt to remove something. The pause grows each time, and the status shows the reason
    /// meanwhile.
    pub(super) fn retry_later(&mut self, now: BootInstant, failure: Failure) {
        self.durable.reason = failure.message;
        self.deadline = Some(now + policy::retry_pause(self.retries));
        self.retries += 1;
    }

    /// Ends the state machine. Nothing of the system is kept.
    pub(super) fn vanish(&mut self, out: &mut Vec<Effect>) {
        self.finish(Err(Failure::new(Code::Cancelled, "its declaration was deleted meanwhile")), out);
        self.enter(Phase::Gone);
        out.push(Effect::ForgetMachine);
        out.push(Effect::Forget);
    }
}
