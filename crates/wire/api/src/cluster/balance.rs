//! Rebalancing: migrations for placement rules and for the load of nodes.

use acp_base::{ByteSize, Name};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

/// Start of the reason of each migration in a plan. In the log, it identifies the systems that rebalancing has migrated.
pub const BALANCE_REASON: &str = "rebalancing: ";

/// See [`FindMigrations`](super::FindMigrations).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct FindMigrationsRequest {
    /// Whether pinned systems may be migrated too, with their disks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub disks: bool,
    /// Systems that must stay where they are.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub skip: Vec<Name>,
}

/// See [`FindMigrations`](super::FindMigrations).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BalancePlan {
    /// The nodes that can run systems now.
    pub nodes: Vec<NodeLoad>,
    /// At most 10 migrations, in the order in which they have to be done.
    pub moves: Vec<BalanceMove>,
    /// Problems that remain after these migrations, as sentences.
    pub remaining: Vec<String>,
}

/// Load of a node, in percent of its capacity.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct NodeLoad {
    /// The node.
    pub name: Name,
    /// Processor time that its systems have used in the last hour, on whichever node.
    pub cpu_percent: u64,
    /// Memory that is reserved for its running systems.
    pub memory_percent: u64,
}

/// A migration in a plan.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BalanceMove {
    /// The system.
    pub system: Name,
    /// Its current node.
    pub from: Name,
    /// The target node.
    pub to: Name,
    /// The reason, as a sentence.
    pub reason: String,
    /// Memory to copy; 0 if the system is off.
    pub memory_bytes: ByteSize,
    /// Size of the disks to copy; 0 for a floating system.
    pub disk_bytes: ByteSize,
}
