//! A replica: a recent copy of a system's disks on another node.

use acp_base::{ByteSize, Name, Uid};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

/// Role of a frozen layer in a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum ReplicaPart {
    /// The layer has arrived, but other disks of its restore point may be missing.
    Incomplete,
    /// A snapshot, or a base for backups.
    Older,
    /// The state with which the system starts after a failover.
    Newest,
}

/// Status of a replica, as the node that stores it reports it. The object's name is `<node>/<system>`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ReplicaStatus {
    /// The node that stores it.
    pub node: Name,
    /// The system.
    pub system: Name,
    /// Id of the system.
    pub system_uid: Uid,
    /// Restore point of the newest complete state; absent: no transfer has completed yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore_point: Option<Uid>,
    /// Time of that state in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub taken_ms: Option<u64>,
    /// The volumes that it contains, as `POOL/VOLUME` with the id of the pool.
    pub volume_ids: Vec<String>,
    /// The snapshots that it contains.
    pub snapshots: Vec<Name>,
    /// Space that it uses, in bytes.
    pub allocated_bytes: ByteSize,
    /// Why it is no longer needed, as a sentence; empty if it is.
    #[serde(default)]
    pub reason: String,
}

/// The last transfer to a replica, as the node of its system reports it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ReplicaStats {
    /// Data that was sent.
    pub sent_bytes: ByteSize,
    /// Duration in milliseconds.
    pub duration_ms: u64,
    /// Why the transfer failed, as a sentence; empty if it was successful.
    #[serde(default)]
    pub error: String,
}

/// Returns the id of the replica of a system on a node. Both nodes report about the same object.
pub const fn replica_uid(node: Uid, system: Uid) -> Uid {
    Uid::from_u128(node.as_u128() ^ system.as_u128().rotate_left(64))
}
