//! Effects of the state machine, which the driver performs.

use std::time::Duration;

use acp_base::Failure;
use acp_wire_model::system::{ExitReason, PowerIntent, SystemState};

/// Effect to perform, in the given order.
#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    /// Save this state durably before performing the following effects.
    Save(Durable),
    /// Start a step. Its result is passed back as [`crate::Input::Done`] with the same attempt.
    Perform {
        /// The step.
        step: Step,
        /// Attempt that the step belongs to. It distinguishes the results of this attempt from earlier ones.
        attempt: u32,
    },
    /// Watch the system's machine monitor, with reconnects, until [`Effect::ForgetMachine`].
    WatchMachine,
    /// Stop watching. Reports that are still in transit must be discarded.
    ForgetMachine,
    /// Update the progress message of the current job.
    Progress(&'static str),
    /// A task has ended.
    Finish {
        /// The task.
        task: Task,
        /// Result of the task.
        result: Result<(), Failure>,
    },
    /// Publish a new status of the system.
    Report(Report),
    /// Remove everything that is stored about the system, because it no longer exists.
    Forget,
}

/// Action of the driver. Every step is idempotent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    /// Acquires the lease of a system that may run on several nodes. A pinned system needs none. There is no time
    /// limit: the driver decides how long a caller waits.
    TakeLease,
    /// Determines the accelerator, and checks whether the host has enough memory.
    CheckLimits,
    /// Creates missing disks and opens every volume. The driver keeps the descriptors for [`Step::SpawnQemu`].
    OpenVolumes,
    /// Opens a tap for every network interface. The driver keeps the descriptors for [`Step::SpawnQemu`].
    OpenTaps,
    /// Starts QEMU with stopped processors.
    SpawnQemu,
    /// Starts or restarts the machine monitor.
    SpawnVmm,
    /// Starts the processors.
    Resume,
    /// Presses the power button.
    Powerdown,
    /// Tells QEMU to quit.
    Quit,
    /// Removes both units. Their processes are killed.
    RemoveUnits,
    /// Deletes every volume that was created for the system.
    DeleteVolumes,
    /// Deletes the declaration if it exists.
    DeleteSpec,
}

impl Step {
    /// Every step.
    pub const ALL: [Self; 12] = [
        Self::TakeLease,
        Self::CheckLimits,
        Self::OpenVolumes,
        Self::OpenTaps,
        Self::SpawnQemu,
        Self::SpawnVmm,
        Self::Resume,
        Self::Powerdown,
        Self::Quit,
        Self::RemoveUnits,
        Self::DeleteVolumes,
        Self::DeleteSpec,
    ];

    /// Returns the first part of the error message for a failed step. The reason follows.
    pub const fn failed(self) -> &'static str {
        match self {
            Self::TakeLease => "it has no lease",
            Self::CheckLimits => "the host cannot run it",
            Self::OpenVolumes => "its disks cannot be opened",
            Self::OpenTaps => "its network interfaces cannot be opened",
            Self::SpawnQemu => "its process cannot be started",
            Self::SpawnVmm => "its machine monitor cannot be started",
            Self::Resume => "its processors cannot be started",
            Self::Powerdown => "its power button cannot be pressed",
            Self::Quit => "QEMU cannot be told to quit",
            Self::RemoveUnits => "its units cannot be removed",
            Self::DeleteVolumes => "its disks cannot be deleted",
            Self::DeleteSpec => "its declaration cannot be deleted",
        }
    }
}

/// Task that an operator can request. The driver creates a job for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Task {
    /// Start the system.
    Start,
    /// Stop it immediately.
    Stop,
    /// Ask the guest to power off.
    Shutdown {
        /// Time limit for the guest.
        timeout: Duration,
        /// Whether to stop it after the time limit.
        force: bool,
        /// Whether to start it again afterwards.
        again: bool,
    },
    /// Delete the system with its disks.
    Delete,
}

impl Task {
    /// Returns the name of its job.
    pub const fn verb(self) -> &'static str {
        match self {
            Self::Start => "system-start",
            Self::Stop => "system-stop",
            Self::Shutdown { again: false, .. } => "system-shutdown",
            Self::Shutdown { again: true, .. } => "system-restart",
            Self::Delete => "system-delete",
        }
    }

    /// Returns whether it can be cancelled.
    pub const fn cancellable(self) -> bool {
        matches!(self, Self::Start | Self::Shutdown { .. })
    }

    /// Returns whether both tasks have the same name.
    pub fn same(self, other: Self) -> bool {
        self.verb() == other.verb()
    }
}

/// Part of the state that must survive a restart of the hypervisor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Durable {
    /// Whether the system should run.
    pub power: PowerIntent,
    /// Whether it is being deleted. Set before anything is deleted, and reset only if the deletion is abandoned.
    pub deleting: bool,
    /// Reason why it last stopped.
    pub exit: Option<ExitReason>,
    /// Reason for its state, as a sentence; may be empty.
    pub reason: String,
}

impl Durable {
    /// Returns the state of a new system.
    pub const fn declared() -> Self {
        Self { power: PowerIntent::Off, deleting: false, exit: None, reason: String::new() }
    }

    /// Returns whether the system should run.
    pub fn is_on(&self) -> bool {
        self.power == PowerIntent::On
    }
}

/// Published status of the system.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// Current state.
    pub state: SystemState,
    /// Power intent.
    pub intent: PowerIntent,
    /// Reason for the state, as a sentence.
    pub reason: String,
    /// Reason why it last stopped.
    pub exit: Option<ExitReason>,
}
