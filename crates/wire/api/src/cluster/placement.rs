//! Placement of systems on nodes, with reasons and simulations.

use acp_base::{Name, Uid};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

/// See [`RankNodes`](super::RankNodes).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct RankNodesRequest {
    /// The system.
    pub name: Name,
}

/// See [`RankNodes`](super::RankNodes).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RankNodesReply {
    /// The node that the system is on.
    pub node: Name,
    /// Its latest moves between nodes that are still in the log, in order.
    pub moves: Vec<PastMove>,
    /// All nodes: the best one first, those that cannot run the system last.
    pub nodes: Vec<RankedNode>,
    /// Explanation and remedy if the system has used up its failovers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failover_limit: Option<String>,
}

/// A move of a system to another node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PastMove {
    /// Index of the log entry.
    pub index: u64,
    /// Time in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// The previous node. If it has left the cluster, the end of its id.
    pub from: String,
    /// The new node.
    pub to: String,
    /// The reason, as a sentence.
    pub reason: String,
}

/// A node as a candidate for a system.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RankedNode {
    /// The node.
    pub name: Name,
    /// Whether it can run the system.
    pub fits: bool,
    /// Its load with the system, or the reason why it cannot run it; continues a sentence that starts with the node's
    /// name.
    pub reason: String,
}

/// See [`WhatIf`](super::WhatIf).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct WhatIfRequest {
    /// `lose NODE`, `lose any`, `drain NODE`, or `create COUNT x MEMORY`, for example `create 10 x 4GiB`.
    pub change: String,
}

/// See [`WhatIf`](super::WhatIf).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct WhatIfReply {
    /// The result; for `lose any` one per node.
    pub outcomes: Vec<Outcome>,
}

/// Result of a simulated change.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Outcome {
    /// The change, for example `lose n3`.
    pub change: String,
    /// Systems that would move to other nodes.
    pub migrations: Vec<PlannedMove>,
    /// Systems that no node can run, grouped by reason.
    pub unmovable: Vec<UnplaceableSystems>,
}

/// A system that moves to another node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PlannedMove {
    /// The system.
    pub system: Name,
    /// The node.
    pub to: Name,
}

/// Systems that no node can run, for the same reason.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct UnplaceableSystems {
    /// The systems.
    pub systems: Vec<Name>,
    /// The reason, as a sentence.
    pub reason: String,
    /// Whether they are meant to wait for the lost node, because they are pinned or have low priority.
    #[serde(default)]
    pub may_wait: bool,
}

/// See [`super::AssignSystem`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct AssignSystemRequest {
    /// The system.
    pub uid: Uid,
    /// The target node.
    pub to: Uid,
    /// Expected version of the system. If it differs, the call fails with `Conflict`.
    pub version: u64,
    /// Reason, for the log.
    pub reason: String,
}

/// See [`ListMisfits`](super::ListMisfits).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Type)]
pub struct ListMisfitsReply {
    /// At most 100 systems.
    pub systems: Vec<Misfit>,
}

/// A system that does not suit its node, or any other one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
pub struct Misfit {
    /// The system.
    pub system: Name,
    /// Whether no other node could take it. Otherwise another node could, and its own could not.
    pub is_stuck: bool,
    /// The obstacle, as a sentence that begins with the name of a node.
    pub reason: String,
}
