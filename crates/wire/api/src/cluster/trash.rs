//! Protection against deletion, and the recycle bin.

use acp_base::{Name, Uid};
use acp_wire_model::Kind;
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

/// See [`Protect`](super::Protect) and [`Unprotect`](super::Unprotect).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ProtectionRequest {
    /// The kind.
    pub kind: Kind,
    /// Name or ID of the object; `POOL/NAME` for a volume.
    pub name: String,
    /// Node of a volume, if several have one of this name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<Name>,
}

/// See [`Trash`](super::Trash).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct TrashRequest {
    /// ID of the system, or of the pool of the volume.
    pub uid: Uid,
    /// The volume, on this node or in a shared pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume: Option<Name>,
    /// Whether to begin its purge at once.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub purge: bool,
    /// Whether a user asks for it, not a job. It is then refused while a job works on the object.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_direct: bool,
}

/// See [`ForgetVolume`](super::ForgetVolume).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct ForgetVolumeRequest {
    /// ID of the pool.
    pub pool: Uid,
    /// The volume, on this node or in a shared pool.
    pub volume: Name,
}

/// Time for which the recycle bin keeps an entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct Retention {
    /// The time in milliseconds, at most a year; 0 means that the data is deleted at once.
    pub keep_ms: u64,
}

/// See [`ListTrash`](super::ListTrash).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ListTrashReply {
    /// The entries, the oldest first.
    pub entries: Vec<TrashItem>,
}

/// A system or a volume in the recycle bin.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TrashItem {
    /// ID of the entry. A system keeps its own.
    pub uid: Uid,
    /// `system` or `volume`.
    pub kind: Kind,
    /// Name of the system, or `POOL/NAME` of the volume.
    pub name: String,
    /// Its node; absent for a volume in a shared pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<Name>,
    /// Size of the disks of a system, as its guest sees them; absent for a volume, or if a disk has no size.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size_bytes: Option<u64>,
    /// Time of the deletion, in milliseconds since the Unix epoch.
    pub deleted_ms: u64,
    /// The user who has deleted it.
    pub by: String,
    /// Time of its purge, in milliseconds since the Unix epoch.
    pub until_ms: u64,
    /// Whether its node is deleting the data. It cannot be undeleted then.
    pub is_purging: bool,
}

/// See [`Undelete`](super::Undelete).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct UndeleteRequest {
    /// ID of the entry, or a name, which selects the newest entry.
    pub name: String,
    /// New name of a system; absent: its previous one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub r#as: Option<Name>,
    /// Whether to give up addresses, ports, attached volumes, shares and devices that are no longer available. An interface
    /// whose network is gone is connected to the network `default`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reassign: bool,
}

/// See [`PurgeTrash`](super::PurgeTrash).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct PurgeTrashRequest {
    /// ID of the entry, or a name, which selects the newest entry.
    pub name: String,
}

/// See [`PurgeTrash`](super::PurgeTrash).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PurgeTrashReply {
    /// Whether the data is gone. Otherwise its node deletes it as soon as it can.
    pub is_done: bool,
}
