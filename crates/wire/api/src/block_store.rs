//! `acp.storage.block`: the privileged steps for a pool on a shared volume group or on Ceph RBD.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::Empty;

interface! {
    /// Runs the commands of LVM or Ceph for the worker of a pool with the driver `lvm` or `rbd`. Guests do not depend on it.
    "acp.storage.block";
    /// Fails with the reason why this node cannot use the pool. `Unavailable`: the node is joining it.
    Once Check(CheckRequest) -> Empty, Internal, ["storage"];
    /// Lists the volumes.
    Once List(Empty) -> ListReply, Internal, ["storage"];
    /// Creates a volume with its record.
    Once Create(CreateRequest) -> Empty, Internal, ["storage"];
    /// Changes an entry in the metadata of a volume, atomically.
    Once SetMetadata(SetMetadataRequest) -> Empty, Internal, ["storage"];
    /// Changes the size of a volume.
    Once Resize(ResizeRequest) -> Empty, Internal, ["storage"];
    /// Removes a volume that no node uses.
    Once Remove(RemoveRequest) -> Empty, Internal, ["storage"];
    /// Locks a volume for this node, and opens its device. The reply contains the file descriptor, unless another node
    /// has a conflicting lock. The node keeps its lock while any descriptor is open.
    Once Open(OpenRequest) -> Empty, Internal, ["storage"];
}

/// See [`Check`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct CheckRequest {
    /// Whether this node creates the pool on empty storage.
    pub may_create: bool,
}

/// See [`List`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
pub struct ListReply {
    /// Identifies the storage.
    pub identity: String,
    /// Space for volumes.
    pub capacity_bytes: u64,
    /// Free part of that space.
    pub free_bytes: u64,
    /// Whether a volume takes space only where it was written, and reads as zeros elsewhere.
    pub is_thin: bool,
    /// Problem with its remedy; empty if there is none.
    pub warning: String,
    /// The volumes, by their names.
    pub volumes: BTreeMap<String, Volume>,
}

/// A logical volume or an RBD image.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
pub struct Volume {
    /// Its size.
    pub size_bytes: u64,
    /// Space that it takes.
    pub allocated_bytes: u64,
    /// Its tags, or its image metadata.
    pub metadata: BTreeMap<String, String>,
    /// Its first 4 KiB in base64, without the zeros at their end, if its name ends with `.qcow2`.
    pub head: String,
}

/// See [`Create`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct CreateRequest {
    /// Name of the volume.
    pub volume: String,
    /// Its minimum size.
    pub size_bytes: u64,
    /// Value of the entry `file` in its metadata.
    pub record: String,
}

/// See [`SetMetadata`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct SetMetadataRequest {
    /// Name of the volume.
    pub volume: String,
    /// Key of the entry.
    pub key: String,
    /// Present value; absent: there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub old: Option<String>,
    /// New value; absent: the entry is removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub new: Option<String>,
    /// Whether the call fails unless this node still has the exclusive lock of the volume `acp.pool`.
    pub needs_pool_lock: bool,
}

/// See [`Resize`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct ResizeRequest {
    /// Name of the volume.
    pub volume: String,
    /// Present size.
    pub old_bytes: u64,
    /// New minimum size. Only the node with the exclusive lock can shrink a volume.
    pub size_bytes: u64,
}

/// See [`Remove`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct RemoveRequest {
    /// Name of the volume.
    pub volume: String,
}

/// See [`Open`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct OpenRequest {
    /// Name of the volume.
    pub volume: String,
    /// Minimum size of the device.
    pub size_bytes: u64,
    /// Purpose of the descriptor.
    pub access: Access,
}

/// Purpose of a descriptor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum Access {
    /// Looking at the file locks of this node's processes. There is no descriptor unless the node has the device already.
    Inspect,
    /// Reading, with a shared lock.
    Read,
    /// Reading and writing, with a shared lock.
    Write,
    /// Reading and writing, with an exclusive lock.
    Exclusive,
    /// The same for the start of a system. An offline node that has a lock and does not answer is fenced first.
    Takeover,
}
