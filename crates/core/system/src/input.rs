//! Inputs of the state machine.

use std::collections::BTreeSet;

use acp_base::{BootInstant, Failure};
use acp_wire_model::{system::PowerIntent, unit::UnitExit};

use crate::{Step, Task};

/// Input of the state machine: a request, a result or an observation.
#[derive(Clone, Debug, PartialEq)]
pub enum Input {
    /// Starts a task that [`crate::System::admit`] has allowed.
    Begin(Task),
    /// Cancels the current task.
    Cancel,
    /// A step has ended. Results of an abandoned attempt are ignored.
    Done {
        /// The step.
        step: Step,
        /// Attempt that the step belongs to, as in [`crate::Effect::Perform`].
        attempt: u32,
        /// Result of the step.
        result: Result<(), Failure>,
    },
    /// State of the system's two units according to the framework. `Absent` must be certain: the driver asks the
    /// framework again before it trusts an event that a unit is gone.
    Units {
        /// Unit of QEMU.
        qemu: UnitObservation,
        /// Unit of the machine monitor.
        vmm: UnitObservation,
    },
    /// State of the guest according to the machine monitor.
    Machine(Guest),
    /// The declaration of the system was deleted from the cluster database.
    SpecGone,
    /// The log has a new request for a floating system. No job waits for the result.
    Declared(PowerIntent),
    /// The systems that start before this one are running, or have exceeded their time limit.
    Turn,
    /// [`Step::Powerdown`] has not sent the stop signal of a container, because a snapshot copies its files.
    SignalDelayed,
    /// The node is shutting down, so the system must stop. It starts again with the node.
    NodeEnds {
        /// End of the guest's stop time.
        until: BootInstant,
        /// Whether the guest is killed then. Otherwise it keeps running.
        force: bool,
        /// Whether a paused guest is resumed, so that it can shut down.
        can_resume: bool,
    },
    /// The shutdown of the node was given up, so the system runs again.
    NodeStays,
    /// A system of higher priority needs the memory, so the guest must stop. It starts again as soon as it can.
    Preempt {
        /// Whether a paused guest is resumed, so that it can shut down.
        can_resume: bool,
    },
    /// The deadline of [`crate::System::next_deadline`] has passed.
    Tick,
}

/// Observed state of a unit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum UnitObservation {
    /// The unit does not exist.
    #[default]
    Absent,
    /// Its process is running or about to start.
    Alive,
    /// Its process is being stopped.
    Leaving,
    /// Its process has ended and is not restarted.
    Ended(UnitExit),
}

/// State of the guest according to the machine monitor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Guest {
    /// QMP does not respond yet.
    Connecting,
    /// QMP responds, but the processors have never run.
    Prelaunch,
    /// The processors are running.
    Running,
    /// The processors are paused.
    Paused,
    /// The machine is off, and its process is about to end.
    Off {
        /// The reason.
        reason: OffReason,
    },
    /// The connection to QEMU is closed.
    Gone {
        /// Reason why the machine was off before, if it was.
        reason: OffReason,
    },
}

/// Reason why a machine is off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffReason {
    /// The guest has powered it off.
    ByGuest,
    /// The guest or an operator has reset it, and it must start again.
    Reset,
    /// Something outside the guest has ended the process, or the reason is unknown.
    ByHost,
}

impl Guest {
    /// Returns whether this is the last state that this QEMU process reports.
    pub const fn is_over(self) -> bool {
        matches!(self, Self::Off { .. } | Self::Gone { .. })
    }

    /// Returns whether QMP responds.
    pub const fn answers(self) -> bool {
        matches!(self, Self::Prelaunch | Self::Running | Self::Paused)
    }
}

/// Steps that were started and have not ended.
pub(crate) type Inflight = BTreeSet<Step>;
