//! Failover of systems, and how to disable it.

use acp_base::{Name, Uid};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

/// See [`Disarm`](super::Disarm).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct DisarmRequest {
    /// Duration in milliseconds, at most 7 days; absent: an hour.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub for_ms: Option<u64>,
}

/// See [`Vouch`](super::Vouch).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct VouchRequest {
    /// The node that is powered off.
    pub node: Name,
}

/// See [`PromoteReplica`](super::PromoteReplica).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct PromoteReplicaRequest {
    /// The node with the replica.
    pub target: Name,
    /// The system.
    pub system: Name,
    /// The expected restore point of the replica; absent: any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore_point: Option<Uid>,
    /// Nodes that the caller confirms to be powered off. Needed if there is no quorum: then it must name the system's
    /// node and all voters except the node that is called.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub powered_off: Vec<Name>,
}

/// See [`TakeOverSystem`](super::TakeOverSystem).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct TakeOverSystemRequest {
    /// The system.
    pub name: Name,
    /// The node that has fetched the backup.
    pub target: Name,
    /// Id of the backup; absent: the system has no volumes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<String>,
}

/// See [`GetFailover`](super::GetFailover).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Failover {
    /// End of the time without failover, in milliseconds since the Unix epoch; absent: failover is enabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disarmed_until_ms: Option<u64>,
    /// Floating systems that should run, in the order of their names.
    pub systems: Vec<FloatingSystem>,
    /// Nodes that have not been heard since failover was disabled. Their systems start elsewhere when the nodes are
    /// back, or when an operator confirms that they are off.
    pub unreachable: Vec<UnheardNode>,
}

/// A floating system that should run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct FloatingSystem {
    /// Its name.
    pub name: Name,
    /// The node that it is assigned to.
    pub node: Name,
    /// Whether this node holds the lease. If not, the system does not run.
    pub has_lease: bool,
    /// Explanation and remedy if the system has used up its failovers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failover_limit: Option<String>,
}

/// A node without contact whose guests may still run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct UnheardNode {
    /// Its name.
    pub node: Name,
    /// Number of systems that it may run.
    pub systems: u32,
}
