//! Adoption: determines the phase after a restart of the hypervisor from the saved and the observed state.

use acp_base::BootInstant;
use acp_wire_model::{system::ExitReason, unit::UnitExit};

use super::{AfterRemoval, Phase, Stage};
use crate::{Effect, Step, System, Task, UnitObservation, policy};

impl System {
    pub(super) fn settle(
        &mut self,
        now: BootInstant,
        qemu: UnitObservation,
        vmm: &UnitObservation,
        out: &mut Vec<Effect>,
    ) {
        if self.durable.deleting {
            self.enter(Phase::Deleting { stage: Stage::Units });
            return self.perform(Step::RemoveUnits, out);
        }
        if self.durable.exit == Some(ExitReason::NodeStopped) && qemu != UnitObservation::Absent {
            // The previous process has pressed the power button for the node.
            self.late_poweroff = Some(now + policy::LATE_POWEROFF_MAX);
        }
        match qemu {
            UnitObservation::Leaving => {}
            UnitObservation::Alive => self.settle_alive(now, vmm, out),
            UnitObservation::Ended(exit) => self.settle_ended(now, exit, vmm, out),
            UnitObservation::Absent if *vmm != UnitObservation::Absent => self.remove(AfterRemoval::Rest, out),
            UnitObservation::Absent => self.settle_absent(now, out),
        }
    }

    fn settle_alive(&mut self, now: BootInstant, vmm: &UnitObservation, out: &mut Vec<Effect>) {
        if let Some(Task::Shutdown { timeout, force, again }) = self.task
            && !(again && self.durable.is_on())
        {
            out.push(Effect::WatchMachine);
            return self.press(now, timeout, force, out);
        }
        if !self.durable.is_on() {
            self.durable.exit = Some(ExitReason::Stopped);
            return self.remove(AfterRemoval::Rest, out);
        }
        self.enter(Phase::Adopting);
        self.deadline = Some(now + policy::QMP_READY_MAX);
        out.push(Effect::WatchMachine);
        if *vmm != UnitObservation::Alive {
            self.perform(Step::SpawnVmm, out);
        }
    }

    fn settle_ended(&mut self, now: BootInstant, exit: UnitExit, vmm: &UnitObservation, out: &mut Vec<Effect>) {
        if !self.durable.is_on() {
            let by_itself = self.task != Some(Task::Stop);
            self.durable.exit = Some(if by_itself { self.judge(&exit) } else { ExitReason::Stopped });
            return self.remove(AfterRemoval::Rest, out);
        }
        if *vmm == UnitObservation::Alive {
            out.push(Effect::WatchMachine);
            return self.ended(now, exit, out);
        }
        self.conclude(&exit, out);
    }

    fn settle_absent(&mut self, now: BootInstant, out: &mut Vec<Effect>) {
        let starts_with_node = !self.same_boot || self.durable.exit == Some(ExitReason::NodeStopped);
        if starts_with_node && self.durable.is_on() && self.task.is_none() {
            return self.enter(Phase::Queued);
        }
        if !self.durable.is_on() || self.task.is_some() || self.is_preempted() {
            return self.rest(out);
        }
        self.durable.exit = Some(ExitReason::Killed);
        self.durable.reason = "QEMU had ended before the hypervisor restarted".to_owned();
        self.again(now, out);
    }
}
