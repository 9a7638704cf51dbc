//! Phases from running to stopped: a requested stop, an unexpected end, and the removal of the units.

use acp_base::{BootInstant, Code, Failure};
use acp_wire_model::{
    system::{ExitReason, PowerIntent},
    unit::UnitExit,
};

use super::{AfterRemoval, Phase};
use crate::{Effect, Guest, Step, System, Task, exit, policy};

impl System {
    pub(super) fn begin_stop(&mut self, now: BootInstant, out: &mut Vec<Effect>) {
        self.durable.power = PowerIntent::Off;
        let was_to_start = matches!(self.durable.exit, Some(ExitReason::NodeStopped | ExitReason::Preempted));
        if was_to_start || self.guest.is_some_and(Guest::answers) {
            self.durable.exit = Some(ExitReason::Stopped);
        }
        match &mut self.phase {
            Phase::Queued | Phase::Leasing | Phase::Preparing | Phase::Backoff | Phase::Failed => self.rest(out),
            Phase::Spawning => self.remove(AfterRemoval::Rest, out),
            Phase::Resuming | Phase::Adopting | Phase::Running | Phase::ShuttingDown { .. } => self.quit(now, out),
            Phase::Removing { then } => *then = AfterRemoval::Rest,
            _ => {}
        }
    }

    /// Tells QEMU to quit if it responds. Otherwise removes its unit immediately.
    pub(super) fn quit(&mut self, now: BootInstant, out: &mut Vec<Effect>) {
        if !self.guest.is_some_and(Guest::answers) {
            return self.remove(AfterRemoval::Rest, out);
        }
        self.enter(Phase::Quitting);
        self.deadline = Some(now + policy::QUIT_MAX);
        out.push(Effect::Progress("ending QEMU"));
        self.perform(Step::Quit, out);
    }

    pub(super) fn done_quitting(&mut self, step: Step, result: Result<(), Failure>, out: &mut Vec<Effect>) {
        if step == Step::Quit && result.is_err() {
            self.remove(AfterRemoval::Rest, out);
        }
    }

    /// Handles the end of QEMU that this state machine has not requested.
    pub(super) fn ended(&mut self, now: BootInstant, exit: UnitExit, out: &mut Vec<Effect>) {
        if !exit::needs_final_report(&exit, self.guest) {
            return self.conclude(&exit, out);
        }
        self.enter(Phase::Ending { exit });
        self.deadline = Some(now + policy::LAST_WORD_MAX);
    }

    /// Determines why QEMU has ended and what to do next. If the guest has powered itself off, the system stays off.
    pub(super) fn conclude(&mut self, exit: &UnitExit, out: &mut Vec<Effect>) {
        if self.ends_with_node() || self.is_preempted() {
            return self.remove(AfterRemoval::Rest, out);
        }
        let reason = self.judge(exit);
        let sentence = match reason {
            ExitReason::Killed if self.is_lease_lost => "QEMU was killed because its lease was lost".to_owned(),
            reason => exit::sentence(reason, exit),
        };
        self.ended_itself(reason, sentence, out);
    }

    /// Continues after an end with this reason. After a reset, the system starts again immediately, and this does not
    /// count as a restart.
    pub(super) fn ended_itself(&mut self, reason: ExitReason, sentence: String, out: &mut Vec<Effect>) {
        (self.durable.exit, self.durable.reason) = (Some(reason), sentence);
        if reason == ExitReason::GuestPoweroff && self.late_poweroff.is_some() {
            return self.remove(AfterRemoval::Rest, out);
        }
        if reason == ExitReason::GuestPoweroff && self.task != Some(Task::Start) {
            self.durable.power = PowerIntent::Off;
        }
        let is_accident = self.task.is_none() && reason != ExitReason::GuestReset;
        self.remove(if is_accident { AfterRemoval::Again } else { AfterRemoval::Rest }, out);
    }

    /// Determines the reason of the end. If a shutdown was requested and QEMU exited with status 0, the guest has
    /// powered off, even if the event was missed.
    pub(super) fn judge(&self, exit: &UnitExit) -> ExitReason {
        match exit::classify(exit, self.guest) {
            ExitReason::Killed if exit.status == Some(0) && matches!(self.task, Some(Task::Shutdown { .. })) => {
                ExitReason::GuestPoweroff
            }
            reason => reason,
        }
    }

    /// Removes both units, as soon as neither is being started.
    pub(super) fn remove(&mut self, then: AfterRemoval, out: &mut Vec<Effect>) {
        self.enter(Phase::Removing { then });
        if !self.is_spawning() {
            self.perform(Step::RemoveUnits, out);
        }
    }

    pub(super) fn done_removing(
        &mut self,
        now: BootInstant,
        step: Step,
        result: Result<(), Failure>,
        out: &mut Vec<Effect>,
    ) {
        match (step, result) {
            (Step::SpawnQemu | Step::SpawnVmm, _) if !self.is_spawning() => self.perform(Step::RemoveUnits, out),
            (Step::RemoveUnits, Ok(())) => self.removed(now, out),
            (Step::RemoveUnits, Err(failure)) => self.retry_later(now, failure),
            _ => {}
        }
    }

    fn removed(&mut self, now: BootInstant, out: &mut Vec<Effect>) {
        out.push(Effect::ForgetMachine);
        self.guest = None;
        match (&self.phase, self.durable.is_on()) {
            (Phase::Removing { then: AfterRemoval::Undo(failure) }, true) => {
                let failure = failure.clone();
                self.undone(now, failure, out);
            }
            (Phase::Removing { then: AfterRemoval::Again }, true) if self.task.is_none() => self.again(now, out),
            _ => self.rest(out),
        }
    }

    /// Continues without any units: stays off or starts, according to the power intent.
    pub(super) fn rest(&mut self, out: &mut Vec<Effect>) {
        if self.orphan {
            return self.vanish(out);
        }
        if let Some(Task::Shutdown { again: true, .. }) = self.task {
            self.durable.power = PowerIntent::On;
        }
        if self.ends_with_node() {
            return self.rest_with_node(out);
        }
        if self.durable.is_on() {
            return self.prepare(out);
        }
        match self.task {
            Some(Task::Start) => {
                self.finish(Err(Failure::new(Code::Cancelled, "cancelled; all steps were undone")), out);
            }
            Some(Task::Stop | Task::Shutdown { .. } | Task::Delete) | None => self.finish(Ok(()), out),
        }
        self.halt(out);
    }

    /// Enters the phase `Stopped`.
    pub(super) fn halt(&mut self, out: &mut Vec<Effect>) {
        if self.orphan {
            return self.vanish(out);
        }
        if self.durable.exit == Some(ExitReason::Stopped) {
            self.durable.reason = String::new();
        }
        self.enter(Phase::Stopped);
    }
}
