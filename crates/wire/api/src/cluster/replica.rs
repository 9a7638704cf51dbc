//! How a node follows the cluster log, joins another cluster, and leaves it; leases of systems.

use acp_base::{Name, Uid};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

/// See [`Follow`](super::Follow) and `acp.hub.Follow`: position of the replica.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct FollowRequest {
    /// The cluster.
    pub cluster: Uid,
    /// Epoch of the last applied entry, as `<number>-<id>`.
    pub epoch: String,
    /// Index of the last applied entry; 0: none.
    pub index: u64,
    /// Hash of the chain there, 64 hexadecimal digits.
    pub hash: String,
    /// Whether to accept the log of another cluster, starting with its state. A node without a cluster follows any log
    /// that its hub has.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub any_cluster: bool,
}

/// See [`Follow`](super::Follow). The first replies contain a snapshot if one is needed, then come entries. There is at
/// least one reply every 2 seconds.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct FollowReply {
    /// Part of a snapshot that replaces the complete state of the replica.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<SnapshotPiece>,
    /// Log entries in order, each in base64.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub entries: Vec<String>,
    /// Signed position that a majority of the voters has applied. Other nodes receive no later entries. If it is before
    /// the last entry of this reply, the next checkpoint covers the rest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checkpoint: Option<Checkpoint>,
    /// Last index of the source.
    pub head: u64,
    /// Why the control plane of the source accepts no changes; empty if it does.
    #[serde(default)]
    pub degraded: String,
}

/// Part of an encoded snapshot.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct SnapshotPiece {
    /// Log position of the snapshot.
    pub index: u64,
    /// Offset of the part in bytes.
    pub offset: u64,
    /// Size of the snapshot in bytes.
    pub total: u64,
    /// Content of the part in base64.
    pub bytes: String,
}

/// Log position that a controller has signed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
pub struct Checkpoint {
    /// The cluster.
    pub cluster: Uid,
    /// Epoch as `<number>-<id>`.
    pub epoch: String,
    /// The index.
    pub index: u64,
    /// Hash of the chain there, 64 hexadecimal digits.
    pub hash: String,
    /// Id of the controller that signed it.
    pub signer: Uid,
    /// Ed25519 signature over `acp-checkpoint-1`, cluster, epoch, index and hash as in this object, each followed by a
    /// newline; in hexadecimal digits.
    pub signature: String,
}

/// See [`JoinLog`](super::JoinLog).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct JoinLogRequest {
    /// The cluster.
    pub cluster: Uid,
    /// Minimum epoch as `<number>-<id>`. Older ones are rejected.
    pub epoch: String,
    /// Id of this node as a member.
    pub node: Uid,
    /// The controllers with the keys that verify their checkpoints.
    pub controllers: Vec<ControllerKey>,
}

/// A controller with its public key for checkpoints.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
pub struct ControllerKey {
    /// Its id.
    pub uid: Uid,
    /// Its name.
    pub name: Name,
    /// The Ed25519 public key in hexadecimal digits.
    pub key: String,
}

/// See [`JoinLog`](super::JoinLog) and [`LeaveLog`](super::LeaveLog).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct JoinLogReply {
    /// Current log index of the replica.
    pub index: u64,
    /// Number of this node's objects that were declared in the new log.
    pub accepted: u64,
    /// Objects that could not be declared, as sentences. Their guests continue as orphans.
    pub orphans: Vec<String>,
}

/// See [`ListLeases`](super::ListLeases).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ListLeasesReply {
    /// In the order of the systems' names.
    pub leases: Vec<Lease>,
}

/// Lease of a system.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Lease {
    /// Id of the system.
    pub system: Uid,
    /// Name of the system.
    pub name: Name,
    /// The node that holds the lease; absent: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<Name>,
    /// Term of the latest lease.
    pub term: u64,
    /// Index of the entry that last changed it.
    pub index: u64,
}
