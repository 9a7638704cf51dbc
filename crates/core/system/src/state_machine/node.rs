//! Shutdown and start of a system together with its node.
//!
//! **Invariant**: the shutdown of the node does not change the power intent of a system. Without `force`, it
//! does not end a guest.

use acp_base::{BootInstant, Code, Failure};
use acp_wire_model::system::ExitReason;

use super::{AfterRemoval, Phase, run::LOST};
use crate::{Effect, Guest, System, exit, policy};

impl System {
    /// Returns whether the system starts with its node and still waits for its turn.
    pub fn is_queued(&self) -> bool {
        self.phase == Phase::Queued
    }

    /// Returns whether the system is starting, so that those after it have to wait.
    pub const fn is_starting(&self) -> bool {
        matches!(
            self.phase,
            Phase::Settling | Phase::Leasing | Phase::Preparing | Phase::Spawning | Phase::Resuming | Phase::Adopting
        )
    }

    /// Returns whether the system is being removed from this node, because it was declared elsewhere or not at all. That cannot be
    /// cancelled, and its power intent no longer says what the user wants.
    pub const fn is_vanishing(&self) -> bool {
        self.orphan && !self.has_guest()
    }

    /// Returns whether the guest is running, so that it needs time to shut down.
    pub const fn has_guest(&self) -> bool {
        matches!(self.phase, Phase::Adopting | Phase::Running)
    }

    /// Returns whether the system must still be told that its node is shutting down.
    pub const fn is_to_leave(&self) -> bool {
        !self.is_node_ending || self.has_guest()
    }

    /// Returns whether the node is shutting down.
    pub const fn is_leaving(&self) -> bool {
        self.is_node_ending
    }

    /// Returns whether the system stops only because of its node, and not because somebody has stopped it.
    pub(super) fn ends_with_node(&self) -> bool {
        self.is_node_ending && self.durable.is_on()
    }

    pub(super) fn node_ends(
        &mut self,
        now: BootInstant,
        until: BootInstant,
        force: bool,
        can_resume: bool,
        out: &mut Vec<Effect>,
    ) {
        self.is_node_ending = true;
        match &mut self.phase {
            Phase::Queued | Phase::Leasing | Phase::Preparing | Phase::Backoff => self.rest(out),
            Phase::Spawning | Phase::Resuming => self.remove(AfterRemoval::Rest, out),
            Phase::Adopting | Phase::Running => self.leave(now, until, force, can_resume, out),
            Phase::ShuttingDown { until: asked, force: was_forced, .. } if force => {
                *asked = if *was_forced { (*asked).min(until) } else { until };
                *was_forced = true;
                self.deadline = self.deadline.map(|deadline| deadline.min(until));
            }
            _ => {}
        }
    }

    /// Starts the shutdown. The reason is saved first, because the next hypervisor process needs it. A paused guest
    /// does not react to the power button, unless it is resumed.
    fn leave(&mut self, now: BootInstant, until: BootInstant, force: bool, can_resume: bool, out: &mut Vec<Effect>) {
        let can_shut_down = (can_resume || self.guest != Some(Guest::Paused)) && now < until;
        if can_shut_down || force {
            self.note_node_stopped();
        }
        if can_shut_down {
            self.press(now, until.since(now), force, out);
        } else if force {
            self.quit(now, out);
        }
    }

    pub(super) fn node_stays(&mut self, now: BootInstant) {
        let was_stopped = self.ends_with_node() && self.durable.exit == Some(ExitReason::NodeStopped);
        self.is_node_ending = false;
        match self.phase {
            _ if !was_stopped => {}
            Phase::Stopped => self.enter(Phase::Queued),
            Phase::ShuttingDown { .. } => self.keep_running(now),
            Phase::Ending { .. } => self.late_poweroff = Some(now + policy::LATE_POWEROFF_MAX),
            _ => {}
        }
    }

    /// Stops waiting for a guest that was to power off for its node. It may still do so, and then starts again.
    pub(super) fn keep_running(&mut self, now: BootInstant) {
        self.late_poweroff = Some(now + policy::LATE_POWEROFF_MAX);
        (self.durable.exit, self.durable.reason) = (None, String::new());
        self.enter(Phase::Running);
    }

    fn note_node_stopped(&mut self) {
        let reason = ExitReason::NodeStopped;
        (self.durable.exit, self.durable.reason) = (Some(reason), exit::sentence(reason, &LOST));
    }

    /// Stays off, because no units exist and the node is shutting down.
    pub(super) fn rest_with_node(&mut self, out: &mut Vec<Effect>) {
        self.note_node_stopped();
        self.finish(Err(Failure::new(Code::Cancelled, "its node is being stopped; it starts with it again")), out);
        self.halt(out);
    }
}
