//! Shutdown of a system whose memory is needed for a system of higher priority.
//!
//! **Invariant**: preemption does not change the power intent, and does not count as a restart.

use acp_base::BootInstant;
use acp_wire_model::system::ExitReason;

use super::{Phase, run::LOST};
use crate::{Effect, Guest, System, exit, policy};

impl System {
    /// Returns whether the guest runs, and nobody is starting or stopping it.
    pub fn is_preemptible(&self) -> bool {
        self.phase == Phase::Running && self.task.is_none()
    }

    /// Returns whether the guest is being ended for another system.
    pub fn is_being_preempted(&self) -> bool {
        let is_ending = matches!(
            self.phase,
            Phase::ShuttingDown { .. } | Phase::Quitting | Phase::Ending { .. } | Phase::Removing { .. }
        );
        is_ending && self.is_preempted()
    }

    /// Returns whether the system was preempted, should run, and has not started since.
    pub(super) fn is_preempted(&self) -> bool {
        self.durable.exit == Some(ExitReason::Preempted) && self.durable.is_on()
    }

    pub(super) fn preempt(&mut self, now: BootInstant, can_resume: bool, out: &mut Vec<Effect>) {
        if !self.is_preemptible() {
            return;
        }
        self.note_preempted();
        if self.guest == Some(Guest::Paused) && !can_resume {
            return self.quit(now, out);
        }
        self.press(now, policy::PREEMPT_MAX, true, out);
    }

    pub(super) fn note_preempted(&mut self) {
        let reason = ExitReason::Preempted;
        (self.durable.exit, self.durable.reason) = (Some(reason), exit::sentence(reason, &LOST));
    }
}
