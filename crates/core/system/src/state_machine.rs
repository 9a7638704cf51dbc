//! State machine of a system: its phases, the dispatch of inputs, and functions for all phases.

mod delete;
mod end;
mod node;
mod preempt;
mod run;
mod settle;
mod start;

use std::time::Duration;

use acp_base::{BootInstant, Code, Failure, Name, Uid};
use acp_wire_model::{
    system::{PowerIntent, SystemState},
    unit::UnitExit,
};

use crate::{Durable, Effect, Guest, Input, Report, Step, Task, UnitObservation, input::Inflight, policy::Restarts};

/// Phase of a system.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Phase {
    /// Created from its saved state. It is not known yet what is running.
    Settling,
    /// Not running, without any unit.
    Stopped,
    /// Waits for its turn to start with the node.
    Queued,
    /// Waits for its lease.
    Leasing,
    /// Checks limits and opens volumes and taps, all in parallel.
    Preparing,
    /// Starts QEMU and the machine monitor, and waits for QMP.
    Spawning,
    /// Starts the processors.
    Resuming,
    /// QEMU was already running when the hypervisor started. Waits for the first report of the machine monitor.
    Adopting,
    /// The guest is running.
    Running,
    /// The power button was pressed.
    ShuttingDown { until: BootInstant, timeout: Duration, force: bool },
    /// QEMU was told to quit.
    Quitting,
    /// QEMU has ended. Waits for the last report of the machine monitor.
    Ending { exit: UnitExit },
    /// Removes the units.
    Removing { then: AfterRemoval },
    /// Waits before another start.
    Backoff,
    /// Should run, but is not restarted automatically any more.
    Failed,
    /// Is being deleted.
    Deleting { stage: Stage },
    /// No longer exists.
    Gone,
}

/// Next action after the removal of the units, unless the power intent requires something else.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum AfterRemoval {
    /// Follow the power intent.
    Rest,
    /// Report a failed start.
    Undo(Failure),
    /// Apply the restart policy after an unexpected end.
    Again,
}

/// Progress of a deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    Units,
    Volumes,
    Spec,
}

/// Saved state from which a state machine is created.
#[derive(Clone, Debug, PartialEq)]
pub struct Origin {
    /// Last saved state, or [`Durable::declared`].
    pub durable: Durable,
    /// Task that was active before the restart of the hypervisor, or that starts with the declaration.
    pub task: Option<Task>,
    /// Whether the host has not rebooted since.
    pub same_boot: bool,
}

/// State machine of one system. See the crate's documentation for its invariants.
#[derive(Clone, Debug, PartialEq)]
pub struct System {
    pub(crate) name: Name,
    uid: Uid,
    pub(crate) phase: Phase,
    pub(crate) task: Option<Task>,
    pub(crate) orphan: bool,
    /// Additional time that QEMU has for its first answer.
    start_delay: Duration,
    /// Additional time for loading the memory of a snapshot.
    load_delay: Duration,
    pub(crate) inflight: Inflight,
    durable: Durable,
    same_boot: bool,
    attempt: u32,
    deadline: Option<BootInstant>,
    guest: Option<Guest>,
    restarts: Restarts,
    /// Number of consecutive starts that have failed for external reasons.
    prevented: usize,
    retries: usize,
    /// Whether the lease was lost since the last start. Then the end of the guest does not count as a failure.
    is_lease_lost: bool,
    /// Whether the node is shutting down, and the system with it.
    is_node_ending: bool,
    /// Time until which a poweroff counts as the late answer to a shutdown of the node that was given up.
    late_poweroff: Option<BootInstant>,
    reported: Option<Report>,
}

impl System {
    /// Creates a system whose units are not known yet. It does nothing before the first [`Input::Units`].
    pub fn new(name: Name, uid: Uid, origin: Origin) -> Self {
        let mut durable = origin.durable;
        match origin.task {
            Some(Task::Start) => durable.power = PowerIntent::On,
            Some(Task::Stop | Task::Shutdown { again: false, .. }) => durable.power = PowerIntent::Off,
            Some(Task::Delete) => durable.deleting = true,
            // The saved power intent shows whether it must still power off or already start again.
            Some(Task::Shutdown { again: true, .. }) | None => {}
        }
        Self {
            name,
            uid,
            phase: Phase::Settling,
            task: origin.task,
            orphan: false,
            start_delay: Duration::ZERO,
            load_delay: Duration::ZERO,
            inflight: Inflight::new(),
            durable,
            same_boot: origin.same_boot,
            attempt: 0,
            deadline: None,
            guest: None,
            restarts: Restarts::default(),
            prevented: 0,
            retries: 0,
            is_lease_lost: false,
            is_node_ending: false,
            late_poweroff: None,
            reported: None,
        }
    }

    /// Processes an input, and appends the resulting effects in order.
    pub fn step(&mut self, now: BootInstant, input: Input, out: &mut Vec<Effect>) {
        let before = self.durable.clone();
        let mut effects = Vec::new();
        self.late_poweroff.take_if(|until| *until <= now);
        self.take(now, input, &mut effects);
        if self.durable != before && self.phase != Phase::Gone {
            out.push(Effect::Save(self.durable.clone()));
        }
        out.append(&mut effects);
        self.emit_report(out);
    }

    /// Returns when [`Input::Tick`] is due.
    pub const fn next_deadline(&self) -> Option<BootInstant> {
        self.deadline
    }

    /// Returns the state that must be saved.
    pub const fn durable(&self) -> &Durable {
        &self.durable
    }

    /// Returns the current task.
    pub const fn task(&self) -> Option<Task> {
        self.task
    }

    /// Returns the name of the phase, for logs and tests.
    pub const fn phase_name(&self) -> &'static str {
        match &self.phase {
            Phase::Settling => "settling",
            Phase::Stopped => "stopped",
            Phase::Queued => "queued",
            Phase::Leasing => "leasing",
            Phase::Preparing => "preparing",
            Phase::Spawning => "spawning",
            Phase::Resuming => "resuming",
            Phase::Adopting => "adopting",
            Phase::Running => "running",
            Phase::ShuttingDown { .. } => "shutting-down",
            Phase::Quitting => "quitting",
            Phase::Ending { .. } => "ending",
            Phase::Removing { then: AfterRemoval::Rest } => "removing",
            Phase::Removing { then: AfterRemoval::Undo(_) } => "removing-undo",
            Phase::Removing { then: AfterRemoval::Again } => "removing-again",
            Phase::Backoff => "backoff",
            Phase::Failed => "failed",
            Phase::Deleting { stage: Stage::Units } => "deleting-units",
            Phase::Deleting { stage: Stage::Volumes } => "deleting-volumes",
            Phase::Deleting { stage: Stage::Spec } => "deleting-spec",
            Phase::Gone => "gone",
        }
    }

    /// Returns whether the result of this step of this attempt is still expected. Results of earlier attempts must be
    /// discarded.
    pub fn awaits(&self, step: Step, attempt: u32) -> bool {
        attempt == self.attempt && self.inflight.contains(&step)
    }

    /// Returns whether the descriptors of volumes and taps are needed. Otherwise they must be closed.
    pub fn wants_descriptors(&self) -> bool {
        self.phase == Phase::Preparing
    }

    /// Returns whether the system's memory counts as used.
    pub const fn holds_memory(&self) -> bool {
        !matches!(
            self.phase,
            Phase::Stopped
                | Phase::Queued
                | Phase::Leasing
                | Phase::Backoff
                | Phase::Failed
                | Phase::Deleting { .. }
                | Phase::Gone
        )
    }

    /// Returns whether the system needs its lease, because it runs or is about to. This may also be the case while its
    /// state is unknown.
    pub fn needs_lease(&self) -> bool {
        match self.phase {
            Phase::Settling => self.durable.is_on(),
            Phase::Leasing => true,
            _ => self.holds_memory(),
        }
    }

    /// Notes that the lease was lost, so that the guest is or was killed. This does not count as one of the restarts:
    /// the system starts again with its next lease, no matter how often.
    pub const fn lease_lost(&mut self) {
        self.is_lease_lost = self.holds_memory();
    }

    /// Returns whether it still waits for the first list of units since the hypervisor has started.
    pub const fn is_settling(&self) -> bool {
        matches!(self.phase, Phase::Settling)
    }

    /// Returns whether QEMU's unit should exist, so that its absence is an event.
    pub fn expects_units(&self) -> bool {
        match self.phase {
            Phase::Spawning => !self.inflight.contains(&Step::SpawnQemu),
            Phase::Resuming | Phase::Adopting | Phase::Running | Phase::ShuttingDown { .. } | Phase::Quitting => true,
            _ => false,
        }
    }

    /// Returns the status to publish. There is none before the state is known and after the system is deleted.
    pub fn report(&self) -> Option<Report> {
        Some(Report {
            state: self.state()?,
            intent: self.durable.power,
            reason: self.durable.reason.clone(),
            exit: self.durable.exit,
        })
    }

    fn state(&self) -> Option<SystemState> {
        Some(match &self.phase {
            Phase::Settling | Phase::Gone => return None,
            Phase::Stopped => SystemState::Stopped,
            Phase::Queued | Phase::Leasing | Phase::Preparing | Phase::Spawning | Phase::Resuming | Phase::Backoff => {
                SystemState::Starting
            }
            Phase::Removing { then: AfterRemoval::Again } if self.durable.is_on() => SystemState::Starting,
            Phase::Adopting | Phase::Running if self.guest == Some(Guest::Paused) => SystemState::Paused,
            Phase::Adopting if self.task.is_some() => SystemState::Starting,
            Phase::Adopting | Phase::Running => SystemState::Running,
            Phase::ShuttingDown { .. } | Phase::Quitting | Phase::Ending { .. } | Phase::Removing { .. } => {
                SystemState::Stopping
            }
            Phase::Failed => SystemState::Failed,
            Phase::Deleting { .. } => SystemState::Deleting,
        })
    }

    fn emit_report(&mut self, out: &mut Vec<Effect>) {
        let report = self.report();
        if report != self.reported {
            out.extend(report.clone().map(Effect::Report));
            self.reported = report;
        }
    }

    fn take(&mut self, now: BootInstant, input: Input, out: &mut Vec<Effect>) {
        match input {
            Input::Begin(task) => self.begin(now, task, out),
            Input::Cancel => self.cancel(now, out),
            Input::Done { step, attempt, result } => {
                if attempt == self.attempt && self.inflight.remove(&step) {
                    self.done(now, step, result, out);
                }
            }
            Input::Units { qemu, vmm } => self.units(now, qemu, &vmm, out),
            Input::Machine(guest) => self.machine(now, guest, out),
            Input::SpecGone => self.spec_gone(out),
            Input::Declared(power) => self.declared(now, power, out),
            Input::Turn if self.phase == Phase::Queued => self.rest(out),
            Input::Turn => {}
            Input::NodeEnds { until, force, can_resume } => self.node_ends(now, until, force, can_resume, out),
            Input::SignalDelayed => self.delay_signal(now),
            Input::NodeStays => self.node_stays(now),
            Input::Preempt { can_resume } => self.preempt(now, can_resume, out),
            Input::Tick => {
                if self.deadline.is_some_and(|deadline| deadline <= now) {
                    self.deadline = None;
                    self.tick(now, out);
                }
            }
        }
    }

    fn begin(&mut self, now: BootInstant, task: Task, out: &mut Vec<Effect>) {
        let crate::Verdict::Begin { cancels } = self.admit(task) else { return };
        if cancels.is_some() {
            self.finish(Err(Failure::new(Code::Cancelled, format!("system {} was stopped meanwhile", self.name))), out);
        }
        self.task = Some(task);
        match task {
            Task::Start => self.begin_start(out),
            Task::Stop => self.begin_stop(now, out),
            Task::Shutdown { again: true, .. } if self.phase != Phase::Running => self.begin_start(out),
            Task::Shutdown { timeout, force, .. } => self.begin_shutdown(now, timeout, force, out),
            Task::Delete => self.begin_delete(out),
        }
    }

    /// Applies the power intent of the declaration. Ignores it while the state is unknown, during a deletion and
    /// afterwards.
    fn declared(&mut self, now: BootInstant, power: PowerIntent, out: &mut Vec<Effect>) {
        let is_deaf = matches!(self.phase, Phase::Settling | Phase::Deleting { .. } | Phase::Gone);
        match power {
            _ if is_deaf || self.orphan || self.durable.power == power => {}
            PowerIntent::On => self.begin_start(out),
            PowerIntent::Off => self.begin_stop(now, out),
        }
    }

    fn cancel(&mut self, now: BootInstant, out: &mut Vec<Effect>) {
        match self.task {
            Some(Task::Start) => self.cancel_start(now, out),
            Some(Task::Shutdown { .. }) => self.cancel_shutdown(out),
            Some(Task::Stop | Task::Delete) | None => {}
        }
    }

    fn done(&mut self, now: BootInstant, step: Step, result: Result<(), Failure>, out: &mut Vec<Effect>) {
        let result = result.map_err(|failure| failure.context(step.failed()));
        match &self.phase {
            Phase::Leasing => self.done_leasing(now, result, out),
            Phase::Preparing => self.done_preparing(now, result, out),
            Phase::Spawning => self.done_spawning(now, result, out),
            Phase::Resuming => self.done_resuming(now, step, result, out),
            Phase::Adopting | Phase::Running => self.done_running(now, step, result),
            Phase::ShuttingDown { .. } => self.done_shutting_down(now, step, result, out),
            Phase::Quitting => self.done_quitting(step, result, out),
            Phase::Removing { .. } => self.done_removing(now, step, result, out),
            Phase::Deleting { .. } => self.done_deleting(now, step, result, out),
            Phase::Settling
            | Phase::Stopped
            | Phase::Queued
            | Phase::Ending { .. }
            | Phase::Backoff
            | Phase::Failed
            | Phase::Gone => {}
        }
    }

    fn units(&mut self, now: BootInstant, qemu: UnitObservation, vmm: &UnitObservation, out: &mut Vec<Effect>) {
        match &self.phase {
            Phase::Settling => self.settle(now, qemu, vmm, out),
            Phase::Stopped if qemu == UnitObservation::Alive => self.remove(AfterRemoval::Rest, out),
            Phase::Spawning | Phase::Resuming => self.units_starting(&qemu, vmm, out),
            Phase::Adopting | Phase::Running | Phase::ShuttingDown { .. } => self.units_running(now, qemu, vmm, out),
            Phase::Quitting if matches!(qemu, UnitObservation::Ended(_) | UnitObservation::Absent) => {
                self.remove(AfterRemoval::Rest, out)
            }
            Phase::Quitting
            | Phase::Stopped
            | Phase::Queued
            | Phase::Leasing
            | Phase::Preparing
            | Phase::Ending { .. }
            | Phase::Removing { .. }
            | Phase::Backoff
            | Phase::Failed
            | Phase::Deleting { .. }
            | Phase::Gone => {}
        }
    }

    fn machine(&mut self, now: BootInstant, guest: Guest, out: &mut Vec<Effect>) {
        if !self.listens() {
            return;
        }
        self.guest = Some(guest);
        match &self.phase {
            Phase::Spawning => self.machine_spawning(now, guest, out),
            Phase::Resuming => self.machine_resuming(now, guest, out),
            Phase::Adopting => self.machine_adopting(now, guest, out),
            Phase::Running => self.machine_running(now, guest, out),
            Phase::Ending { exit } if guest.is_over() => {
                let exit = exit.clone();
                self.conclude(&exit, out);
            }
            _ => {}
        }
    }

    /// Returns whether reports of the machine monitor are still relevant.
    const fn listens(&self) -> bool {
        matches!(
            self.phase,
            Phase::Spawning
                | Phase::Resuming
                | Phase::Adopting
                | Phase::Running
                | Phase::ShuttingDown { .. }
                | Phase::Quitting
                | Phase::Ending { .. }
        )
    }

    fn spec_gone(&mut self, out: &mut Vec<Effect>) {
        self.orphan = true;
        match &self.phase {
            Phase::Stopped | Phase::Queued | Phase::Failed | Phase::Backoff => self.vanish(out),
            Phase::Leasing | Phase::Preparing => self.give_up_preparing(out),
            _ => {}
        }
    }

    fn tick(&mut self, now: BootInstant, out: &mut Vec<Effect>) {
        match &self.phase {
            Phase::Preparing | Phase::Spawning | Phase::Resuming => self.start_timed_out(now, out),
            Phase::Adopting => self.adoption_timed_out(out),
            Phase::Running => self.tick_running(out),
            Phase::ShuttingDown { .. } => self.tick_shutting_down(now, out),
            Phase::Quitting => self.remove(AfterRemoval::Rest, out),
            Phase::Ending { exit } => {
                let exit = exit.clone();
                self.conclude(&exit, out);
            }
            Phase::Removing { .. } => self.perform(Step::RemoveUnits, out),
            Phase::Backoff => self.prepare(out),
            Phase::Deleting { .. } => self.tick_deleting(out),
            Phase::Settling | Phase::Stopped | Phase::Queued | Phase::Leasing | Phase::Failed | Phase::Gone => {}
        }
    }

    fn perform(&mut self, step: Step, out: &mut Vec<Effect>) {
        if self.inflight.insert(step) {
            out.push(Effect::Perform { step, attempt: self.attempt });
        }
    }

    fn finish(&mut self, result: Result<(), Failure>, out: &mut Vec<Effect>) {
        if let Some(task) = self.task.take() {
            out.push(Effect::Finish { task, result });
        }
    }

    fn enter(&mut self, phase: Phase) {
        self.phase = phase;
        self.deadline = None;
        self.retries = 0;
    }
}
