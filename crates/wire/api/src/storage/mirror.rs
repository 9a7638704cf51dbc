//! Mirrors: two copies of a system's disks.

use acp_base::{ByteSize, Name, Uid};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

/// See [`CheckMirror`](super::CheckMirror).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct CheckMirrorRequest {
    /// The local pool.
    pub pool: Name,
    /// Volumes of this node that the mirror would contain, as `POOL/VOLUME`.
    pub volumes: Vec<String>,
}

/// See [`CheckMirror`](super::CheckMirror).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
pub struct CheckMirrorReply {
    /// Everything that the node lacks, with the remedies. Each text follows the name of the node.
    pub obstacles: Vec<String>,
    /// Free space of the pool.
    pub free_bytes: ByteSize,
    /// Space that the volumes use, with their snapshots and images.
    pub used_bytes: ByteSize,
}

/// See [`VerifyMirror`](super::VerifyMirror).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct VerifyMirrorRequest {
    /// The system.
    pub name: Name,
    /// Whether to overwrite the blocks that differ with those from the node of the system.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub repair: bool,
}

/// See [`KillGuest`](crate::hypervisor::KillGuest).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct KillGuestRequest {
    /// Id of the system.
    pub system: Uid,
    /// Whether to give up its lease for a while, so that it fails over.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub releases_lease: bool,
}
