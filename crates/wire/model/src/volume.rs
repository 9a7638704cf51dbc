//! A volume: a virtual disk in a pool, reported by the storage service.

use acp_base::{ByteSize, Name};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::image::DiskFormat;

/// Status of a volume. The object's name is `<pool>/<volume>`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct VolumeStatus {
    /// The pool.
    pub pool: Name,
    /// Name in the pool.
    pub volume: Name,
    /// File format.
    pub format: DiskFormat,
    /// Size of the disk in bytes.
    pub size_bytes: ByteSize,
    /// Allocated space in bytes, without images and snapshots below it.
    pub allocated_bytes: ByteSize,
    /// Backing file of a linked clone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backing: Option<BackingFile>,
    /// The node that stores it; absent if all nodes of its pool see it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<Name>,
    /// The system that uses it as a disk, or used it last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub system: Option<Name>,
    /// Time since when no system uses it, in milliseconds since the Unix epoch; absent while one does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unused_ms: Option<u64>,
    /// Creation time in milliseconds since the Unix epoch, if its file system stores it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created_ms: Option<u64>,
    /// Whether it is in the recycle bin, alone or with its system. Lists leave it out then.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_deleted: bool,
    /// Why it cannot be used, as a sentence; empty if it can.
    #[serde(default)]
    pub reason: String,
}

impl VolumeStatus {
    /// Returns the time since which no system has the volume, or 0 if that is unknown. Returns `None` while a system has it, and
    /// in the recycle bin.
    pub fn detached_since_ms(&self) -> Option<u64> {
        let since_ms = if self.system.is_some() { self.unused_ms? } else { self.created_ms.unwrap_or_default() };
        (!self.is_deleted).then_some(since_ms)
    }
}

/// Part of a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
pub struct Extent {
    /// Position of its first byte.
    pub offset: u64,
    /// Length in bytes.
    pub bytes: u64,
    /// Whether it contains only zeros.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_zero: bool,
}

impl Extent {
    /// Returns the position after its last byte.
    pub const fn end(&self) -> u64 {
        self.offset + self.bytes
    }
}

/// Backing file of a linked clone: an image or a volume of the same pool.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BackingFile {
    /// `image` or `volume`.
    pub kind: crate::Kind,
    /// Its name.
    pub name: String,
}
