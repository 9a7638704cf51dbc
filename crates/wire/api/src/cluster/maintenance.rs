//! Maintenance of nodes: drains, reboots and shutdowns.

use acp_base::{Name, Uid};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use super::PlannedMove;

/// See [`DrainNode`](super::DrainNode).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct DrainNodeRequest {
    /// The node.
    pub node: Name,
    /// Whether to shut down the systems that cannot be migrated. They start again when the drain ends.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stop: bool,
}

/// See [`RebootNode`](super::RebootNode) and [`ShutdownNode`](super::ShutdownNode).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct RebootNodeRequest {
    /// The node.
    pub node: Name,
    /// Whether to also migrate running pinned systems, with their disks. They return afterwards.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub move_all: bool,
    /// Whether to continue if a system cannot be migrated. It is then shut down with its host.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stop: bool,
    /// Whether to continue even if the cluster loses its quorum, and to cut the power of guests that exceed their stop time.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
}

/// See [`UndrainNode`](super::UndrainNode).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct UndrainNodeRequest {
    /// The node.
    pub node: Name,
}

/// Result of a request to begin or end a maintenance.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct MaintenanceReply {
    /// Version of the node's spec that contains the request. The field `maintenance` there shows the progress.
    pub version: u64,
}

/// See [`RestoreSystem`](super::RestoreSystem).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct RestoreSystemRequest {
    /// The node whose maintenance ends.
    pub node: Uid,
    /// Version of its spec that the caller has read.
    pub version: u64,
    /// The system.
    pub system: Uid,
}

/// See [`GetDrain`](super::GetDrain).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct GetDrainRequest {
    /// Whether to only check where each system could go. Otherwise, the progress of the current drain is returned.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub plan: bool,
}

/// Progress of migrating the systems of a node in maintenance.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Drain {
    /// Version of the node's spec for which it has tried to migrate all systems; 0: none yet. The remaining systems are
    /// retried when something has changed.
    pub observed: u64,
    /// Systems that are being migrated, or would be.
    pub migrations: Vec<PlannedMove>,
    /// Systems that cannot be migrated.
    pub unmovable: Vec<RemainingSystem>,
}

/// A system that does not leave its node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RemainingSystem {
    /// The system.
    pub system: Name,
    /// The reason, as a sentence.
    pub reason: String,
    /// Whether it runs or should run.
    pub is_on: bool,
}

/// See [`CheckReboot`](super::CheckReboot).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct CheckRebootRequest {
    /// Whether to also migrate running pinned systems.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub move_all: bool,
}

/// Effects of a reboot or shutdown.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RebootPlan {
    /// Systems that would be migrated.
    pub migrations: Vec<PlannedMove>,
    /// Running systems that would be shut down with the host, and start again with it.
    pub shutdowns: Vec<Name>,
    /// Running systems that should be migrated but cannot. The request needs `stop`.
    pub unmovable: Vec<RemainingSystem>,
    /// Why the cluster cannot do without the node. The request needs `force`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub no_quorum: Option<String>,
}

impl std::fmt::Display for RemainingSystem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "system {} stays: {}", self.system, self.reason)
    }
}
