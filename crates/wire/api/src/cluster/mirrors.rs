//! Mirrors: two copies of a system's disks.

use acp_base::{Name, Uid};
use acp_wire_model::mirror::{MirrorPhase, MirrorSummary};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

/// See [`SetMirror`](super::SetMirror).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct SetMirrorRequest {
    /// Id of the system.
    pub system: Uid,
    /// Expected version of its mirror.
    pub version: u64,
    /// The copies that count.
    pub phase: MirrorPhase,
}

/// See [`ListMirrors`](super::ListMirrors).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ListMirrorsReply {
    /// In the order of the systems' names.
    pub mirrors: Vec<MirrorSummary>,
}

/// See [`PromoteMirror`](super::PromoteMirror).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct PromoteMirrorRequest {
    /// The node with the copy.
    pub target: Name,
    /// The system.
    pub system: Name,
    /// Nodes that the caller confirms to be powered off: the other node of the mirror, and without a quorum all other voters.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub powered_off: Vec<Name>,
}
