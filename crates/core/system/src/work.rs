//! Which operations on a system may run together: one table for everything that changes a system, or needs it to stay as it is.
//!
//! The owner of a system keeps each operation that has begun as [`ActiveWork`] until it ends, and asks [`crate::System::admit_work`]
//! before it begins another one.
//!
//! Elsewhere: [`crate::System::admit`] decides which power task replaces which, and the driver performs the operations.
//!
//! **Invariants**, each held by a test over every pair:
//! - `stop` is never refused because of another operation, and does not wait for one that can be cancelled;
//! - one operation at a time changes the layers of a system's disks;
//! - an operation that no person requested never blocks one that a person requested, if it can be cancelled.

use acp_base::{Code, Failure, Name, Uid};

use crate::Task;

/// An operation that changes a system, or needs it to stay as it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Work {
    /// Starts the guest: requested, by the restart policy, or with the node.
    Start,
    /// Stops the guest: at once, by the power button, or with the node. Also the first half of a restart.
    Stop,
    /// Deletes the system with its disks.
    Delete,
    /// Creates the volumes that the spec asks for, and enlarges them.
    Disks,
    /// Hot-plugs changes of the spec into a running guest: disks, network interfaces, the disc in the drive.
    Plug,
    /// Takes a snapshot: puts a new layer on each disk.
    Snapshot,
    /// Reverts the disks to a snapshot.
    Revert,
    /// Merges frozen layers that no snapshot needs.
    Merge,
    /// Reads frozen layers, possibly for hours: a backup, a replica, or an image that is published.
    Read,
    /// Moves a disk to another pool.
    MoveDisk,
    /// Migrates the system to another node.
    Leave,
    /// Receives the system from another node, until its guest has resumed.
    Come,
}

impl Work {
    /// All kinds.
    pub const ALL: [Self; 12] = [
        Self::Start,
        Self::Stop,
        Self::Delete,
        Self::Disks,
        Self::Plug,
        Self::Snapshot,
        Self::Revert,
        Self::Merge,
        Self::Read,
        Self::MoveDisk,
        Self::Leave,
        Self::Come,
    ];

    /// Returns the name for programs, as in `busy_with` of a failure.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Start => "start",
            Self::Stop => "stop",
            Self::Delete => "delete",
            Self::Disks => "disks",
            Self::Plug => "plug",
            Self::Snapshot => "snapshot",
            Self::Revert => "revert",
            Self::Merge => "merge",
            Self::Read => "read",
            Self::MoveDisk => "move-disk",
            Self::Leave => "leave",
            Self::Come => "come",
        }
    }

    /// Returns whether a start must not open the volumes, and a deletion must not remove them, while this is active.
    pub const fn holds_volumes(self) -> bool {
        matches!(self, Self::Disks | Self::Snapshot | Self::Revert | Self::MoveDisk | Self::Leave | Self::Come)
    }

    /// Creates the error for an operation that cannot begin because this one is active. `job` is the job that can be
    /// cancelled instead of waiting.
    pub fn busy(self, system: &Name, job: Option<Uid>) -> Failure {
        let state = match self {
            Self::Start => "is starting: wait until it runs, or stop it",
            Self::Stop => "is being stopped: wait until it is off",
            Self::Delete => "is being deleted",
            Self::Disks => "is getting its disks: wait until that is done",
            Self::Plug => "is being changed while it runs: wait until that is done",
            Self::Snapshot => "is having a snapshot taken: wait until that is done",
            Self::Revert => "is being reverted to a snapshot: wait until that is done",
            Self::Merge => "is having layers of its disks merged: wait until that is done",
            Self::Read => "is being read for a backup or an image: wait until that is done",
            Self::MoveDisk => "is moving a disk to another pool: wait until that is done",
            Self::Leave => "is being migrated to another node: wait until that is done",
            Self::Come => "has just been migrated from another node: try again",
        };
        let cancel = job.map(|job| format!(", or run: acpctl job cancel {job}")).unwrap_or_default();
        Failure::new(Code::Conflict, format!("system {system} {state}{cancel}")).busy_with(self.name())
    }
}

impl From<Task> for Work {
    fn from(task: Task) -> Self {
        match task {
            Task::Start => Self::Start,
            Task::Stop | Task::Shutdown { .. } => Self::Stop,
            Task::Delete => Self::Delete,
        }
    }
}

/// Operation that has begun and not ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ActiveWork {
    /// Kind of the operation.
    pub work: Work,
    /// Whether a person requested it, rather than a schedule or the cluster.
    pub is_wanted: bool,
    /// Whether it can be cancelled now, leaving everything as it was.
    pub can_cancel: bool,
}

/// Decision about a requested operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Admission {
    /// The operation begins now.
    Begin,
    /// The operation begins when these active ones were cancelled and have ended.
    Cancel(Vec<Work>),
    /// The operation begins when this active one has ended, which takes moments.
    Wait(Work),
    /// The operation is refused, because this active one may take hours: see [`Work::busy`].
    Busy(Work),
}

/// The rule for a requested operation while another one is active.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rule {
    /// Both run. If one needs the result of the other, only that step of it waits.
    Both,
    /// The new one waits.
    Wait,
    /// The active one is cancelled.
    Cancel,
    /// The new one is refused; or the active one is cancelled, if a person requested only the new one.
    Refuse,
}

/// The table. It has no wildcard: a new kind does not compile until each of its pairs is decided.
const fn rule(active: Work, asked: Work) -> Rule {
    use Rule::{Both, Cancel, Refuse, Wait};
    use Work::{Come, Delete, Disks, Leave, Merge, MoveDisk, Plug, Read, Revert, Snapshot, Start, Stop};
    match active {
        // The state machine decides about power tasks. Everything else waits until the guest runs or is off.
        Start | Stop | Plug => match asked {
            Start | Stop | Delete | Disks | Read => Both,
            Plug | Snapshot | Revert | Merge | MoveDisk | Leave | Come => Wait,
        },
        // Nothing will be left to work on.
        Delete => match asked {
            Start | Stop | Delete => Both,
            Disks | Plug | Snapshot | Revert | Merge | Read | MoveDisk | Leave => Refuse,
            Come => Wait,
        },
        // A start begins and says what it waits for: fetching an image can take minutes.
        Disks => match asked {
            Start | Stop | Delete | Read => Both,
            Disks | Plug | Snapshot | Revert | Merge | MoveDisk | Leave | Come => Wait,
        },
        // These take moments. Only a stop does not wait for them.
        Snapshot | Revert => match asked {
            Stop | Read => Both,
            Start | Delete | Disks | Plug | Snapshot | Revert | Merge | MoveDisk | Leave | Come => Wait,
        },
        // QEMU refuses to change layers while it merges some, and aborts a merge within milliseconds. A merge ends with its guest.
        Merge => match asked {
            Start | Stop | Delete | Disks => Both,
            Plug | Snapshot | Revert | Merge | Read | MoveDisk | Leave => Refuse,
            Come => Wait,
        },
        // Reading frozen layers does not depend on the guest, but the layers must stay where and as they are.
        Read => match asked {
            Start | Stop | Disks | Plug | Snapshot | Revert | Read => Both,
            Delete | Merge | MoveDisk | Leave => Refuse,
            Come => Wait,
        },
        // A stop does not need the system elsewhere first. A changed spec is carried out on the node where the system ends up.
        MoveDisk | Leave => match asked {
            Stop | Delete => Cancel,
            Start | Snapshot | Revert | Merge | Read | MoveDisk | Leave => Refuse,
            Disks | Plug | Come => Wait,
        },
        // The log has given the system to this node: its guest resumes in a moment.
        Come => match asked {
            Start | Stop | Delete | Disks | Plug | Snapshot | Revert | Merge | Read | MoveDisk | Leave | Come => Wait,
        },
    }
}

/// Decides about an operation while all of these are active. `is_wanted`: a person requests it.
pub(crate) fn admit(active: &[ActiveWork], asked: Work, is_wanted: bool) -> Admission {
    let (mut cancelled, mut awaited) = (Vec::new(), None);
    for one in active {
        match rule(one.work, asked) {
            Rule::Both => {}
            Rule::Cancel if one.can_cancel => cancelled.push(one.work),
            Rule::Refuse if is_wanted && !one.is_wanted && one.can_cancel => cancelled.push(one.work),
            Rule::Refuse => return Admission::Busy(one.work),
            // An operation that can no longer be cancelled is about to end.
            Rule::Wait | Rule::Cancel => awaited = Some(one.work),
        }
    }
    match awaited {
        Some(work) => Admission::Wait(work),
        None if cancelled.is_empty() => Admission::Begin,
        None => Admission::Cancel(cancelled),
    }
}
