//! Requests with which the source of a migration sends the parts of a system.

use acp_base::{ByteSize, Name, Uid};
use acp_wire_model::snapshot::Label;
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

/// See [`TransferPart`](super::TransferPart).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct TransferPartRequest {
    /// The system.
    pub system: Uid,
    /// The part that is sent.
    pub part: Part,
    /// For the guest's memory: the number of channels that follow, 2 to 8.
    #[serde(default)]
    pub channels: u8,
}

/// Part of a migrated system. For disks, the data itself identifies the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum Part {
    /// Frozen layers of a disk. All of them are sent before any disk.
    Frozen,
    /// A disk, including the changes that the guest makes meanwhile.
    Disk,
    /// The guest's memory: the main connection.
    Memory,
    /// One of the channels for its pages.
    MemoryChannel,
}

/// See [`TransferFirmware`](super::TransferFirmware).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct TransferFirmwareRequest {
    /// The system.
    pub system: Uid,
    /// The disk, by its name in the spec.
    pub disk: Name,
    /// The files. They replace those of an earlier call.
    pub firmware: Vec<crate::storage::FirmwareContent>,
}

/// See [`FreezePart`](super::FreezePart).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct FreezePartRequest {
    /// The system.
    pub system: Uid,
    /// The disk, by its name in the spec.
    pub disk: Name,
    /// The snapshot.
    pub label: Label,
}

/// See [`TransferSnapshot`](super::TransferSnapshot).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct TransferSnapshotRequest {
    /// The disk, by its name in the spec.
    pub disk: Name,
    /// The snapshot, with its system.
    pub label: Label,
    /// Restore point that the target has received, and to which the changes apply; absent: they apply to zeros.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backing: Option<Uid>,
    /// Size of the disk in the snapshot.
    pub size_bytes: ByteSize,
    /// UEFI variables and TPM state in the snapshot.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub firmware: Vec<crate::storage::FirmwareContent>,
}

/// See [`CommitMigration`](super::CommitMigration).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct CommitMigrationRequest {
    /// The system.
    pub system: Uid,
    /// Version of the spec with which the log assigns the system to this node. If the spec has changed meanwhile, the call
    /// is repeated.
    pub version: u64,
}
