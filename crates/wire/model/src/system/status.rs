//! Status and measurements of a system.

use acp_base::{ByteSize, Name, Uid};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::job::PowerRequest;

/// Whether a system should run. For a pinned system, its node decides.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum PowerIntent {
    /// The system should run.
    On,
    /// The system should not run.
    Off,
}

/// State of a system.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum SystemState {
    /// Its disks are being created.
    Creating,
    /// Not running.
    Stopped,
    /// Starting.
    Starting,
    /// Running.
    Running,
    /// Paused.
    Paused,
    /// Stopping.
    Stopping,
    /// Its disks are being deleted.
    Deleting,
    /// The system should run but cannot; the reason says why.
    Failed,
}

/// Phase of a container's program.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum Phase {
    /// The program does not exist yet. The reason says what the container waits for.
    Preparing,
    /// The program exists, and its health check has not passed yet.
    Running,
    /// Its health check passes. Without one, it has run for 2 s.
    Ready,
    /// Its health check fails.
    Unhealthy,
    /// The program has ended or could not start, and is tried again.
    Restarting,
    /// The program has ended with status 0, and is not restarted.
    Completed,
    /// The program has ended otherwise or could not start, and is not restarted.
    Failed,
}

impl Phase {
    /// Returns its name, as in JSON.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Preparing => "preparing",
            Self::Running => "running",
            Self::Ready => "ready",
            Self::Unhealthy => "unhealthy",
            Self::Restarting => "restarting",
            Self::Completed => "completed",
            Self::Failed => "failed",
        }
    }
}

/// Why a system last stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum ExitReason {
    /// The guest has powered itself off, possibly after `shutdown`.
    GuestPoweroff,
    /// The guest has restarted, and the system was started again with pending changes.
    GuestReset,
    /// An operator has stopped it.
    Stopped,
    /// Its node was shut down. It starts again with the node.
    NodeStopped,
    /// A system of higher priority needs its memory. It starts again when the node has enough.
    Preempted,
    /// Its process was killed.
    Killed,
    /// The kernel killed it because it reached its memory limit.
    OutOfMemory,
    /// QEMU has crashed.
    Crashed,
    /// The system could not start.
    StartFailed,
}

/// End of a guest that could not save its data: the kernel has killed it, or its power was cut with its node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Kill {
    /// Time in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// Cause, as a sentence.
    pub reason: String,
}

/// A disk of a running container whose file system could not be extended to the size of its volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct UngrownDisk {
    /// Name of the disk, or of the share through which the container mounts it.
    pub name: Name,
    /// Size that its file system still has.
    pub size_bytes: ByteSize,
    /// Cause, as a sentence.
    pub reason: String,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde calls it so")]
const fn is_zero(count: &u32) -> bool {
    *count == 0
}

/// Status of a system.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SystemStatus {
    /// State of the system.
    pub state: SystemState,
    /// For a container: the phase of its program. Absent if an operator has stopped or paused it, or has not started it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub phase: Option<Phase>,
    /// Whether its node should run it.
    pub intent: PowerIntent,
    /// Reason for the state, as a sentence; empty if there is none.
    #[serde(default)]
    pub reason: String,
    /// The field of the spec that causes the problem, for example `memory_bytes`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem_field: Option<String>,
    /// Latest version of the spec whose disks exist, or cannot be created for the reason in `problem`.
    #[serde(default)]
    pub observed: u64,
    /// Problem with its disks, as a sentence; empty if there is none.
    #[serde(default)]
    pub problem: String,
    /// Changes that take effect with the next start, for example `memory` or `disk data`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pending: Vec<String>,
    /// Current number of processors, if the spec has changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpus_now: Option<u32>,
    /// Current memory, if the spec has changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_now_bytes: Option<ByteSize>,
    /// For a running container: the disks that are smaller than their volumes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ungrown_disks: Vec<UngrownDisk>,
    /// Whether its node has created its boot disk, and has not started the system since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_new_boot_disk: bool,
    /// Why it last stopped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exit: Option<ExitReason>,
    /// Last time that its guest was killed on this node. It may run again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub killed: Option<Kill>,
    /// The node that runs it.
    pub node: Name,
    /// Process id of QEMU.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pid: Option<u32>,
    /// `kvm` or `tcg` while it runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub accelerator: Option<String>,
    /// For a running virtual machine: how its disks and packets are served, and what a faster path needs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data_path: Option<String>,
    /// For a running container: whether its health check passes. Without a check: whether its program has run for 2 s.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub healthy: Option<bool>,
    /// Whether a container is on hold: it runs without its program.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_held: bool,
    /// Number of times that the guest or the program of the container has restarted by itself, since the last start.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub restarts: u32,
    /// Number of processes of a container that were killed for lack of memory, since the last start.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub oom_kills: u32,
    /// Start of the current state, in milliseconds since the Unix epoch.
    pub since_ms: u64,
    /// Time since which neither its settings nor its volumes have changed, in milliseconds since the Unix epoch. Absent while
    /// they can change: it is not stopped, or another container writes to one of its volumes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unchanged_since_ms: Option<u64>,
    /// For a stopped system: the request that has stopped it, or has failed to start it. Stopping it again removes this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_request: Option<PowerRequest>,
    /// Id of the running job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<Uid>,
}

impl SystemStatus {
    /// Returns whether a snapshot or a backup of this time still has the present state of the system.
    pub fn is_unchanged_since(&self, taken_ms: u64) -> bool {
        self.unchanged_since_ms.is_some_and(|since_ms| since_ms < taken_ms)
    }
}

/// Measurements of a system.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SystemStats {
    /// Processor use of QEMU since the last measurement, in percent of one processor.
    pub cpu_percent: f64,
    /// Memory of QEMU's cgroup in bytes, without the file cache.
    pub memory_bytes: u64,
    /// Processor time used since its start on this node, in milliseconds.
    #[serde(default)]
    pub cpu_ms: u64,
    /// Bytes read from storage since then, without those from the cache of the host.
    #[serde(default)]
    pub disk_read_bytes: u64,
    /// Bytes written to storage since then.
    #[serde(default)]
    pub disk_written_bytes: u64,
    /// Addresses that the guest was seen to use on interfaces without an assigned one. A guest can use any address there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<String>,
}
