//! Requests of operations and observers to the owner task. They depend on this module instead of on the owner.

use acp_base::{Failure, Name, Uid};
use acp_core_lease::Deadlines;
use acp_core_system::Guest;
use acp_wire_api::framework::Unit;
use acp_wire_model::system::SystemSpec;
use tokio::sync::{mpsc, oneshot, watch};

use crate::persist::{DiskMoveRecord, OutgoingRecord, Record};

/// Request to the owner task.
#[derive(Debug)]
pub(crate) enum Request {
    /// All units of systems.
    AllUnits(Vec<Unit>),
    /// Units that have changed or were removed.
    SomeUnits { units: Vec<Unit>, gone: Vec<String> },
    /// Current state of one unit, as requested from the framework.
    OneUnit { name: String, unit: Option<Unit> },
    /// Status of a machine from its monitor.
    Machine {
        uid: Uid,
        watch: u64,
        guest: Guest,
        said: String,
        is_stuck: bool,
        is_looping: bool,
        is_healthy: Option<bool>,
        phase: Option<acp_wire_model::system::Phase>,
        restarts: u32,
    },
    /// The disks of a container that could not grow, from its monitor.
    UngrownDisks { uid: Uid, watch: u64, disks: Vec<acp_wire_model::system::UngrownDisk> },
    /// The watchdog of a machine has reset its guest.
    WatchdogReset { uid: Uid },
    /// A guest has reported a crash.
    Panicked { uid: Uid },
    /// All units with their measurements; empty if they are not available.
    Measured(Vec<Unit>),
    /// The USB devices of the host, their mappings or their connections have changed.
    UsbChanged,
    /// Asks whether this node has room for an incoming system. The reply is the obstacle, if there is one. For a live
    /// migration, `needs` is the spec of its guest.
    AskRoom { uid: Uid, needs: Option<Box<SystemSpec>>, reply: oneshot::Sender<Option<String>> },
    /// All data of an incoming system has arrived, and the log has given the system to this node.
    Arrived { record: Box<Record>, reply: oneshot::Sender<Option<LeaseWatch>> },
    /// Change of a system's record. The operation continues after the reply, when the change is durable.
    WriteDown { uid: Uid, change: Change, reply: oneshot::Sender<Result<(), Failure>> },
    /// A floating guest could not be resumed after its migration to this node.
    NotResumed { uid: Uid, failure: Failure },
    /// An incoming migration is over: the system runs here, or the received data was deleted.
    Settled { uid: Uid },
    /// The node is shutting down.
    NodeEnds,
}

/// Connection to the owner task. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct OwnerHandle(pub(crate) mpsc::Sender<Request>);

impl OwnerHandle {
    /// Sends a request, and waits while the queue is full. Fails if the owner task has ended.
    pub(crate) async fn send(&self, request: Request) -> Result<(), Failure> {
        self.0.send(request).await.map_err(|_closed| ending())
    }

    /// Returns whether the owner task has ended.
    pub(crate) fn is_closed(&self) -> bool {
        self.0.is_closed()
    }

    /// Changes the record of a system, and returns when the change is durable.
    pub(crate) async fn persist(&self, uid: Uid, change: Change) -> Result<(), Failure> {
        let (reply, written) = oneshot::channel();
        self.send(Request::WriteDown { uid, change, reply }).await?;
        written.await.map_err(|_dropped| ending())?
    }
}

fn ending() -> Failure {
    Failure::unavailable("the hypervisor is ending")
}

/// Change of a record.
#[derive(Debug)]
pub(crate) enum Change {
    /// State of a migration to another node.
    Leaves(OutgoingRecord),
    /// State of the move of a disk. The change fails until this node has the spec with `min_version`.
    MovesDisk { record: Option<DiskMoveRecord>, min_version: u64 },
    /// Snapshot to which disks are being reverted; `None`: all disks are consistent.
    Reverts(Option<Name>),
    /// Whether a revert that stops the system begins. If it runs now, it starts again after the revert, also after a
    /// restart of this service.
    StopsToRevert(bool),
    /// Whether this node has a replica.
    Replica(Uid, bool),
    /// Complete record of a system that is migrated to this node.
    Comes(Box<Record>),
}

/// State of a system's lease.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LeaseState {
    /// Deadlines until which the system may run; `None` if it may not run.
    pub(crate) deadlines: Option<Deadlines>,
    /// Reason why the system may not run, as a sentence; empty if it may run or the control plane has not answered yet.
    pub(crate) reason: String,
}

/// State of the lease of a system that was migrated to this node.
pub(crate) type LeaseWatch = watch::Receiver<LeaseState>;
