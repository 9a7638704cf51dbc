//! Requests for copies of a volume.

use acp_base::Name;
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

/// See [`CloneVolume`](super::CloneVolume).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct CloneVolumeRequest {
    /// The pool.
    pub pool: Name,
    /// The volume to clone.
    pub volume: Name,
    /// The new volume in the same pool.
    pub target: Name,
    /// Whether the clone shares data with its source. The source can then no longer be written or deleted.
    #[serde(default)]
    pub linked: bool,
}

/// See [`CopyVolume`](super::CopyVolume).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct CopyVolumeRequest {
    /// The pool.
    pub pool: Name,
    /// The volume to copy.
    pub volume: Name,
    /// The target node; absent: this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<Name>,
    /// The target pool.
    pub target_pool: Name,
    /// The new volume.
    pub target: Name,
    /// Whether to delete the original after the copy is complete.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_moved: bool,
}
