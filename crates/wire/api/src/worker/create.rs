//! Request for a new volume.

use acp_base::ByteSize;
use acp_wire_model::{image::DiskFormat, system::VolumeOwner};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use super::FileRef;

/// See [`Create`](super::Create).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct CreateRequest {
    /// The new volume's name.
    pub name: String,
    /// File format.
    pub format: DiskFormat,
    /// Size of the disk in bytes; absent: that of the backing file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size_bytes: Option<ByteSize>,
    /// Backing file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backing: Option<FileRef>,
    /// The system that it is created for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<VolumeOwner>,
    /// Whether to create an empty file system. The format is then `raw`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_files: bool,
    /// Whether to allocate all its space. The space stays allocated only for a disk with `reserve`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reserve: bool,
    /// Whether QEMU copies a backup into it while the guest writes to it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_restoring: bool,
}
