//! Status of a replica.

use acp_base::{Name, Uid};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

/// See [`GetStatus`](super::GetStatus).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Status {
    /// Id of the cluster.
    pub cluster: Uid,
    /// Id of this node.
    pub node_uid: Uid,
    /// Name of this node.
    pub node: Name,
    /// Epoch as `<number>-<id>`.
    pub epoch: String,
    /// Last applied index.
    pub index: u64,
    /// Hash of the chain at this index.
    pub hash: String,
    /// Number of declared objects.
    pub objects: u64,
    /// Number of slots.
    pub slots: u64,
    /// Number of open watches.
    pub watches: u64,
    /// Size of the database on disk in bytes.
    pub store_bytes: u64,
    /// Why the replica does not apply further entries; empty if it does.
    pub stalled: String,
    /// Source of the log: `hub` (this node's own), `hub@<node>` or `cluster@<node>`; empty: none at the moment.
    #[serde(default)]
    pub source: String,
    /// Time since the last message from a source with the current log, in milliseconds. This is the maximum age of
    /// reads. Absent: none since the start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub contact_age_ms: Option<u64>,
    /// Why there are no new log entries, as a sentence. Reads return the last known state, and writes fail. Empty if
    /// there is no problem.
    #[serde(default)]
    pub degraded: String,
    /// Feature level of the cluster.
    #[serde(default)]
    pub feature_level: u32,
    /// Oldest index at which earlier specs are available.
    #[serde(default)]
    pub anchor: u64,
    /// Another node that keeps the log without a vote, and so may have taken over while this node was off. Absent if
    /// there is none, or if ACP has shut it down.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub learner: Option<Name>,
}
