//! Phase in which the guest runs: the end of adoption, reports of the machine monitor, and shutdown.

use std::time::Duration;

use acp_base::{BootInstant, Change, Code, Failure};
use acp_wire_model::{
    system::{ExitReason, PowerIntent},
    unit::UnitExit,
};

use super::{AfterRemoval, Phase};
use crate::{Effect, Guest, OffReason, Step, System, Task, UnitObservation, exit, policy};

pub(super) const LOST: UnitExit = UnitExit { status: None, signal: None, out_of_memory: false, lost: true };

impl System {
    pub(super) fn running(&mut self, out: &mut Vec<Effect>) {
        self.enter(Phase::Running);
        self.durable.reason = String::new();
        self.prevented = 0;
        self.finish(Ok(()), out);
    }

    pub(super) fn machine_adopting(&mut self, now: BootInstant, guest: Guest, out: &mut Vec<Effect>) {
        match guest {
            Guest::Running | Guest::Paused => self.running(out),
            Guest::Prelaunch => self.resume(now, out),
            Guest::Connecting | Guest::Off { .. } | Guest::Gone { .. } => {}
        }
    }

    /// Handles a QEMU that runs but does not respond. Its guest may work, so it is not touched.
    pub(super) fn adoption_timed_out(&mut self, out: &mut Vec<Effect>) {
        let reason = "QEMU runs but does not answer on QMP; its guest continues to run";
        self.finish(Err(Failure::new(Code::DeadlineExceeded, reason).changed(Change::Partial)), out);
        self.enter(Phase::Running);
        self.durable.reason = reason.to_owned();
    }

    pub(super) fn machine_running(&mut self, now: BootInstant, guest: Guest, out: &mut Vec<Effect>) {
        match guest {
            Guest::Prelaunch => self.perform(Step::Resume, out),
            Guest::Running | Guest::Paused => self.durable.reason = String::new(),
            Guest::Off { .. } => self.deadline = Some(now + policy::POWERED_OFF_MAX),
            Guest::Connecting | Guest::Gone { .. } => {}
        }
    }

    pub(super) fn units_running(
        &mut self,
        now: BootInstant,
        qemu: UnitObservation,
        vmm: &UnitObservation,
        out: &mut Vec<Effect>,
    ) {
        match qemu {
            UnitObservation::Ended(exit) => return self.ended(now, exit, out),
            UnitObservation::Absent => return self.ended(now, LOST, out),
            UnitObservation::Alive | UnitObservation::Leaving => {}
        }
        let vmm_gone = matches!(vmm, UnitObservation::Ended(_) | UnitObservation::Absent)
            && !self.inflight.contains(&Step::SpawnVmm);
        if vmm_gone && self.phase == Phase::Running && self.deadline.is_none() {
            self.deadline = Some(now + policy::VMM_PAUSE);
        }
    }

    /// Handles the deadline of a running system: either the guest is off but QEMU has not ended, or the machine monitor
    /// is gone and must be restarted.
    pub(super) fn tick_running(&mut self, out: &mut Vec<Effect>) {
        match self.guest {
            Some(Guest::Off { reason }) => {
                let reason = match reason {
                    OffReason::ByGuest => ExitReason::GuestPoweroff,
                    OffReason::Reset => ExitReason::GuestReset,
                    OffReason::ByHost => return self.remove(AfterRemoval::Again, out),
                };
                self.ended_itself(reason, exit::sentence(reason, &LOST), out);
            }
            _ => self.perform(Step::SpawnVmm, out),
        }
    }

    pub(super) fn done_running(&mut self, now: BootInstant, step: Step, result: Result<(), Failure>) {
        if let (Step::SpawnVmm, Err(failure)) = (step, result)
            && self.phase == Phase::Running
        {
            self.durable.reason = failure.message;
            self.deadline = Some(now + policy::retry_pause(self.retries));
            self.retries += 1;
        }
    }

    pub(super) fn begin_shutdown(&mut self, now: BootInstant, timeout: Duration, force: bool, out: &mut Vec<Effect>) {
        if self.phase != Phase::Running {
            return self.begin_stop(now, out);
        }
        self.durable.power = PowerIntent::Off;
        self.press(now, timeout, force, out);
    }

    pub(super) fn press(&mut self, now: BootInstant, timeout: Duration, force: bool, out: &mut Vec<Effect>) {
        let until = now + timeout;
        self.enter(Phase::ShuttingDown { until, timeout, force });
        self.deadline = Some(until.min(now + policy::POWER_BUTTON_EVERY));
        out.push(Effect::Progress("waiting for the guest to power off"));
        self.perform(Step::Powerdown, out);
    }

    /// Returns whether the node shuts down, or a system of higher priority waits for the end of this one.
    pub fn is_stop_urgent(&self) -> bool {
        self.is_node_ending || self.is_preempted()
    }

    /// Lets the stop time begin with the next attempt, unless the stop is urgent.
    pub(super) fn delay_signal(&mut self, now: BootInstant) {
        let is_urgent = self.is_stop_urgent();
        let Phase::ShuttingDown { until, timeout, .. } = &mut self.phase else { return };
        let again = now + policy::SIGNAL_EVERY;
        if !is_urgent {
            *until = again + *timeout;
        }
        self.deadline = Some(again.min(*until));
    }

    pub(super) fn tick_shutting_down(&mut self, now: BootInstant, out: &mut Vec<Effect>) {
        let Phase::ShuttingDown { until, timeout, force } = self.phase else { return };
        if now < until {
            self.deadline = Some(until.min(now + policy::POWER_BUTTON_EVERY));
            return self.perform(Step::Powerdown, out);
        }
        if force || self.guest.is_some_and(Guest::is_over) {
            if !self.ends_with_node() && !self.is_preempted() {
                self.durable.exit = Some(ExitReason::Stopped);
            }
            return self.quit(now, out);
        }
        if self.ends_with_node() {
            return self.keep_running(now);
        }
        let reason = format!(
            "the guest of system {name} did not power off within {} s and is still running; to cut its power: acpctl \
             system stop {name} --force",
            timeout.as_secs(),
            name = self.name
        );
        self.run_on(Failure::new(Code::DeadlineExceeded, reason), out);
    }

    /// Returns to the running state after a failed shutdown.
    fn run_on(&mut self, failure: Failure, out: &mut Vec<Effect>) {
        self.durable.power = PowerIntent::On;
        self.enter(Phase::Running);
        self.finish(Err(failure), out);
    }

    pub(super) fn done_shutting_down(
        &mut self,
        now: BootInstant,
        step: Step,
        result: Result<(), Failure>,
        out: &mut Vec<Effect>,
    ) {
        let (Step::Powerdown, Err(failure), Phase::ShuttingDown { force, .. }) = (step, result, &self.phase) else {
            return;
        };
        match (force, self.guest) {
            (_, Some(Guest::Off { .. } | Guest::Gone { .. })) => {}
            // The monitor may be busy or restarting. The button is pressed again within the guest's stop time.
            _ if self.ends_with_node() => {}
            (true, _) => self.quit(now, out),
            (false, _) => self.run_on(failure, out),
        }
    }

    pub(super) fn cancel_shutdown(&mut self, out: &mut Vec<Effect>) {
        if let (Phase::ShuttingDown { .. }, Some(Task::Shutdown { .. })) = (&self.phase, self.task) {
            self.run_on(Failure::new(Code::Cancelled, "cancelled; the guest may still power off"), out);
        }
    }
}
