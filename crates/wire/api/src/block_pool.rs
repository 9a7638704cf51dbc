//! `acp.storage.block`: server of a pool on a shared volume group or on Ceph RBD.

use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::Empty;

interface! {
    /// Server of a pool with the driver `lvm` or `rbd`. It presents the volumes as files to the pool's worker.
    "acp.storage.block";
    /// Fails with the reason why this node cannot use the pool. `Unavailable`: the pool is starting.
    Once Check(CheckRequest) -> CheckReply, Internal, ["storage"];
    /// Opens the pool's directory. The reply contains the file descriptor.
    Once Mount(Empty) -> Empty, Internal, ["storage"];
    /// Fences a lost node that still locks a file, before a system of this node starts with it.
    Once Claim(ClaimRequest) -> Empty, Internal, ["storage"];
    /// Opens the block device of a qcow2 file. The reply contains the file descriptor.
    Once OpenDevice(OpenDeviceRequest) -> Empty, Internal, ["storage"];
}

/// See [`Check`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct CheckRequest {
    /// Whether this node creates the pool on empty storage.
    pub may_create: bool,
}

/// See [`Check`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct CheckReply {
    /// Recent problem of the storage; empty if there is none.
    pub warning: String,
}

/// See [`Claim`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct ClaimRequest {
    /// Inode number of the file.
    pub inode: u64,
}

/// See [`OpenDevice`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct OpenDeviceRequest {
    /// Inode number of the file.
    pub inode: u64,
    /// Whether to open it for writing.
    pub is_writable: bool,
}
