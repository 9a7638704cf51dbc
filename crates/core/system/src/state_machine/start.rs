//! Phases from stopped to running: the lease; then limits, volumes and taps in parallel; then both units in parallel;
//! QMP; and the processors.

use acp_base::{BootInstant, Code, Failure, Retry};
use acp_wire_model::system::{ExitReason, PowerIntent};

use super::{AfterRemoval, Phase};
use crate::{Effect, Guest, Step, System, UnitObservation, exit, policy};

impl System {
    /// Gives the QEMU of a large guest more time for its first answer, and for loading memory.
    pub fn allow_delays_of(&mut self, run: &acp_wire_model::system::SystemSpec) {
        self.start_delay = crate::passthrough::start_delay(run);
        self.load_delay = crate::convergence::load_max(run.memory_bytes);
    }

    pub(super) fn begin_start(&mut self, out: &mut Vec<Effect>) {
        self.durable.power = PowerIntent::On;
        self.restarts.clear();
        self.prevented = 0;
        match &mut self.phase {
            Phase::Stopped | Phase::Queued | Phase::Failed | Phase::Backoff => self.prepare(out),
            Phase::Removing { then } => *then = AfterRemoval::Rest,
            _ => {}
        }
    }

    pub(super) fn prepare(&mut self, out: &mut Vec<Effect>) {
        self.attempt += 1;
        self.inflight.clear();
        self.guest = None;
        self.is_lease_lost = false;
        self.late_poweroff = None;
        self.durable.reason = String::new();
        if self.durable.exit == Some(ExitReason::NodeStopped) {
            // The shutdown of the node is over, so it no longer explains the state of this system.
            self.durable.exit = None;
        }
        self.enter(Phase::Leasing);
        self.perform(Step::TakeLease, out);
    }

    pub(super) fn done_leasing(&mut self, now: BootInstant, result: Result<(), Failure>, out: &mut Vec<Effect>) {
        if let Err(failure) = result {
            return self.undone(now, failure, out);
        }
        self.enter(Phase::Preparing);
        self.deadline = Some(now + policy::PREPARE_MAX);
        out.push(Effect::Progress("opening disks and network interfaces"));
        for step in [Step::CheckLimits, Step::OpenVolumes, Step::OpenTaps] {
            self.perform(step, out);
        }
    }

    pub(super) fn done_preparing(&mut self, now: BootInstant, result: Result<(), Failure>, out: &mut Vec<Effect>) {
        match result {
            Err(failure) => self.start_failed(now, failure, out),
            Ok(()) if self.inflight.is_empty() => self.spawn(now, out),
            Ok(()) => {}
        }
    }

    fn spawn(&mut self, now: BootInstant, out: &mut Vec<Effect>) {
        self.durable.exit.take_if(|exit| *exit == ExitReason::Preempted);
        self.enter(Phase::Spawning);
        self.deadline = Some(now + policy::SPAWN_MAX);
        out.push(Effect::Progress("starting the guest"));
        self.perform(Step::SpawnQemu, out);
        self.perform(Step::SpawnVmm, out);
        out.push(Effect::WatchMachine);
    }

    pub(super) fn done_spawning(&mut self, now: BootInstant, result: Result<(), Failure>, out: &mut Vec<Effect>) {
        match result {
            Err(failure) => self.remove(AfterRemoval::Undo(failure), out),
            Ok(()) if self.is_spawning() => {}
            Ok(()) => {
                self.deadline = Some(self.deadline.unwrap_or(now + policy::SPAWN_MAX) + self.start_delay);
                self.resume_when_ready(now, out);
            }
        }
    }

    pub(super) fn machine_spawning(&mut self, now: BootInstant, guest: Guest, out: &mut Vec<Effect>) {
        match guest {
            Guest::Connecting => {}
            Guest::Prelaunch | Guest::Running | Guest::Paused => self.resume_when_ready(now, out),
            Guest::Off { .. } | Guest::Gone { .. } => self.expect_end(now),
        }
    }

    fn resume_when_ready(&mut self, now: BootInstant, out: &mut Vec<Effect>) {
        if self.is_spawning() {
            return;
        }
        match self.guest {
            Some(Guest::Prelaunch | Guest::Paused) => self.resume(now, out),
            Some(Guest::Running) => self.running(out),
            Some(Guest::Connecting | Guest::Off { .. } | Guest::Gone { .. }) | None => {}
        }
    }

    pub(super) fn resume(&mut self, now: BootInstant, out: &mut Vec<Effect>) {
        self.enter(Phase::Resuming);
        self.deadline = Some(now + policy::RESUME_MAX + self.load_delay);
        self.perform(Step::Resume, out);
    }

    pub(super) fn done_resuming(
        &mut self,
        _now: BootInstant,
        step: Step,
        result: Result<(), Failure>,
        out: &mut Vec<Effect>,
    ) {
        match (step, result) {
            (Step::Resume, Ok(())) => {
                self.guest = Some(Guest::Running);
                self.running(out);
            }
            (Step::Resume, Err(failure)) => self.remove(AfterRemoval::Undo(failure), out),
            _ => {}
        }
    }

    pub(super) fn machine_resuming(&mut self, now: BootInstant, guest: Guest, out: &mut Vec<Effect>) {
        match guest {
            Guest::Running => self.running(out),
            Guest::Off { .. } | Guest::Gone { .. } => self.expect_end(now),
            Guest::Connecting | Guest::Prelaunch | Guest::Paused => {}
        }
    }

    /// QMP is closed, so QEMU should end soon. If it does not, the start has failed anyway.
    fn expect_end(&mut self, now: BootInstant) {
        let soon = now + policy::LAST_WORD_MAX;
        self.deadline = Some(self.deadline.map_or(soon, |deadline| deadline.min(soon)));
    }

    pub(super) fn units_starting(&mut self, qemu: &UnitObservation, vmm: &UnitObservation, out: &mut Vec<Effect>) {
        let qemu_spawned = !self.inflight.contains(&Step::SpawnQemu);
        let vmm_spawned = !self.inflight.contains(&Step::SpawnVmm);
        let ended = match (qemu, vmm) {
            (UnitObservation::Ended(exit), _) if qemu_spawned => Some(("QEMU", "qemu", exit)),
            (_, UnitObservation::Ended(exit)) if vmm_spawned => Some(("its machine monitor", "vmm", exit)),
            _ => None,
        };
        if let Some((what, unit, exit)) = ended {
            let reason = format!("{what} ended before the guest ran: {}", exit::describe(exit));
            let hint = format!("for details, see its log: acpctl service log {unit}@{}", self.uid.simple());
            let code = if exit.out_of_memory { Code::ResourceExhausted } else { Code::Unavailable };
            // QEMU did run, so another attempt would most likely fail in the same way.
            let failure = Failure { retry: Retry::Never, ..Failure::new(code, format!("{reason}; {hint}")) };
            self.remove(AfterRemoval::Undo(failure), out);
        }
    }

    pub(super) fn start_timed_out(&mut self, now: BootInstant, out: &mut Vec<Effect>) {
        let what = match (&self.phase, self.guest) {
            (Phase::Preparing, _) => "limits, disks and network interfaces were not ready in time",
            (_, Some(Guest::Gone { .. } | Guest::Off { .. })) => "QEMU closed its monitor before the guest ran",
            (Phase::Resuming, _) => "QEMU did not start the processors in time",
            _ if self.is_spawning() => "its process did not start in time",
            _ => "QEMU did not answer on QMP in time",
        };
        self.start_failed(now, Failure::new(Code::DeadlineExceeded, what), out);
    }

    fn start_failed(&mut self, now: BootInstant, failure: Failure, out: &mut Vec<Effect>) {
        if self.phase == Phase::Preparing {
            self.undone(now, failure, out);
        } else {
            self.remove(AfterRemoval::Undo(failure), out);
        }
    }

    /// Continues after a failed start, when everything is undone. If an operator has requested the start, the power
    /// intent returns to off. An automatic start counts as one of the restarts. The exception is a temporary external
    /// cause, like a full disk or a pool that is not mounted yet: then it is retried without limit, because nobody may
    /// be there to do it.
    pub(super) fn undone(&mut self, now: BootInstant, failure: Failure, out: &mut Vec<Effect>) {
        if self.is_preempted() && self.task.is_none() && failure.code == Code::ResourceExhausted {
            self.note_preempted();
        } else {
            self.durable.exit = Some(ExitReason::StartFailed);
            self.durable.reason = failure.message.clone();
        }
        if self.task.is_some() {
            self.durable.power = PowerIntent::Off;
            self.finish(Err(failure), out);
            return self.halt(out);
        }
        if failure.retry != Retry::Later {
            return self.again(now, out);
        }
        if self.may_restart(out) {
            self.enter(Phase::Backoff);
            self.deadline = Some(now + policy::retry_pause(self.prevented));
            self.prevented += 1;
        }
    }

    /// Starts the system again after a pause, or gives up after too many restarts.
    pub(super) fn again(&mut self, now: BootInstant, out: &mut Vec<Effect>) {
        if !self.may_restart(out) {
            return;
        }
        match self.restarts.allow(now) {
            Some(pause) => {
                self.enter(Phase::Backoff);
                self.deadline = Some(now + pause);
            }
            None => {
                let times = policy::RESTARTS_MAX;
                let minutes = policy::RESTART_WINDOW.as_secs() / 60;
                self.durable.reason = format!(
                    "{}; not restarted again after {times} restarts within {minutes} minutes",
                    self.durable.reason
                );
                self.enter(Phase::Failed);
            }
        }
    }

    /// Returns whether the system may be started again. If not, continues with what it needs instead.
    fn may_restart(&mut self, out: &mut Vec<Effect>) -> bool {
        let (is_gone, is_to_wait) = (self.orphan, self.is_lease_lost);
        if is_gone {
            self.vanish(out);
        } else if is_to_wait {
            self.rest(out);
        }
        !is_gone && !is_to_wait
    }

    pub(super) fn cancel_start(&mut self, now: BootInstant, out: &mut Vec<Effect>) {
        self.durable.power = PowerIntent::Off;
        match &self.phase {
            Phase::Leasing | Phase::Preparing => self.give_up_preparing(out),
            Phase::Spawning | Phase::Resuming => self.remove(AfterRemoval::Rest, out),
            Phase::Adopting => self.quit(now, out),
            _ => {}
        }
    }

    pub(super) fn give_up_preparing(&mut self, out: &mut Vec<Effect>) {
        self.durable.power = PowerIntent::Off;
        self.rest(out);
    }

    /// Returns whether a unit is being started. Units must not be removed meanwhile, because the removal could overtake
    /// the start.
    pub(super) fn is_spawning(&self) -> bool {
        self.inflight.contains(&Step::SpawnQemu) || self.inflight.contains(&Step::SpawnVmm)
    }
}
