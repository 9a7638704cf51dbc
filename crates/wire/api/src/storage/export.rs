//! Files for the archive of a system.

use acp_base::{ByteSize, Name};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use super::FirmwareContent;

/// See [`CheckExport`](super::CheckExport).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct CheckExportReply {
    /// Sentences about the shares that the system only reads, and that the archive lacks.
    pub notes: Vec<String>,
}

/// See [`ExportVolume`](super::ExportVolume).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct ExportVolumeRequest {
    /// The pool.
    pub pool: Name,
    /// The volume.
    pub volume: Name,
    /// The snapshot.
    pub snapshot: Name,
}

/// Description of the file that follows.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct ExportReply {
    /// Length of the file.
    pub file_bytes: ByteSize,
    /// UEFI variables and TPM state that belong to a disk.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub firmware: Vec<FirmwareContent>,
}
