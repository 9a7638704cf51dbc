//! A unit: a process that the framework manages.

use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

/// End of the names of the units that serve the layered disks of a container, as in `qemu@web-disks`.
pub const DISK_SERVER_SUFFIX: &str = "-disks";

/// State of a unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum UnitState {
    /// Stopped on purpose.
    Stopped,
    /// Waiting for other units to be ready.
    Waiting,
    /// The process runs but is not ready yet.
    Starting,
    /// Ready.
    Ready,
    /// Stopping.
    Stopping,
    /// Ended unexpectedly; will be restarted after a delay.
    Backoff,
    /// Ended and will not be restarted. The reason says why.
    Failed,
}

impl UnitState {
    /// Returns whether the process of the unit runs or is about to start.
    pub const fn is_up(self) -> bool {
        matches!(self, Self::Waiting | Self::Starting | Self::Ready)
    }
}

/// Reason of a unit that belongs to roles, but to none of its node's.
pub const WITHHELD: &str = "no role of this node names it";

/// Reason of a unit whose role waits for another one.
pub const NOT_BEGUN: &str = "its role begins when a node of another one is online: see `acpctl role list`";

/// Part of the reason of an agent with an invalid certificate.
pub const EXPIRED: &str = "certificate has expired";

/// Text before each failure that a service's log repeats, in its reason.
pub const REPEATED: &str = "keeps failing: ";

/// Text before the name of an almost full directory in a service's reason; ` is ` follows it.
pub const DISK_OF: &str = "the disk of ";

/// Status of a unit.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct UnitStatus {
    /// State of the unit.
    pub state: UnitState,
    /// The reason, as a sentence; for a ready unit, what it lacks. Empty if there is none.
    #[serde(default)]
    pub reason: String,
    /// Its template.
    pub template: String,
    /// Id of its main process.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pid: Option<u32>,
    /// Its user.
    pub uid: u32,
    /// Number of unplanned restarts.
    pub restarts: u32,
    /// How it last ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exit: Option<UnitExit>,
    /// Start of the current state, in milliseconds since the Unix epoch.
    pub since_ms: u64,
}

impl UnitStatus {
    /// Whether the node's roles prevent it from running.
    pub fn is_withheld(&self) -> bool {
        self.state == UnitState::Stopped && [WITHHELD, NOT_BEGUN].contains(&self.reason.as_str())
    }

    /// Returns its problem as a text that follows its name. None: there is no problem, or it waits for others.
    pub fn problem(&self) -> Option<String> {
        let what = match self.state {
            UnitState::Failed => "has failed",
            // One that ends again and again fails.
            UnitState::Backoff => "has ended and is started again",
            UnitState::Stopped if !self.is_withheld() => "was stopped",
            UnitState::Ready if !self.reason.is_empty() => "is degraded",
            UnitState::Stopped | UnitState::Waiting | UnitState::Starting | UnitState::Ready | UnitState::Stopping => {
                return None;
            }
        };
        Some(if self.reason.is_empty() { what.to_owned() } else { format!("{what}: {}", self.reason) })
    }
}

/// How a process ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct UnitExit {
    /// Exit status, if it has ended by itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub status: Option<i32>,
    /// Signal number, if a signal has killed it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signal: Option<i32>,
    /// Whether the kernel killed it because it reached its memory limit.
    #[serde(default)]
    pub out_of_memory: bool,
    /// Whether the details are unknown, because its shim was lost.
    #[serde(default)]
    pub lost: bool,
}

/// Measurements of a unit.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct UnitStats {
    /// Processor time used, in milliseconds.
    pub cpu_ms: u64,
    /// Memory of its cgroup in bytes, without the file cache.
    pub memory_bytes: u64,
    /// Size of its log files in bytes.
    pub log_bytes: u64,
    /// Bytes that its processes have read from storage, without those from the cache of the host.
    #[serde(default)]
    pub disk_read_bytes: u64,
    /// Bytes that its processes have written to storage.
    #[serde(default)]
    pub disk_written_bytes: u64,
    /// Processes of it that the kernel has killed because its memory limit was reached.
    #[serde(default)]
    pub oom_kills: u64,
    /// Its limit of processes and threads, if at least 95 % of them exist; absent otherwise.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exhausted_task_limit: Option<u64>,
}
