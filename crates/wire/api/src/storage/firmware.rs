//! Firmware state: the UEFI variables and the TPM of a virtual machine, which are stored next to its boot disk.

use std::fmt;

use acp_base::{Name, Uid, from_base64, to_base64};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

/// Maximum size of each file. UEFI variables take 528 KiB, and a full TPM less than that.
pub const FIRMWARE_FILE_BYTES_MAX: usize = 1 << 20;

/// A block of erased flash memory. UEFI variables consist mostly of these.
const ERASED: [u8; 4_096] = [0xff; 4_096];

/// A file of the firmware state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum FirmwareFile {
    /// UEFI variables without Secure Boot.
    Uefi,
    /// UEFI variables with Secure Boot. They are separate, so that switching it on or off can be undone.
    SecureBoot,
    /// State of the TPM, in the format of swtpm.
    Tpm,
}

impl FirmwareFile {
    /// All files.
    pub const ALL: [Self; 3] = [Self::Uefi, Self::SecureBoot, Self::Tpm];
}

/// Content of a file of the firmware state. A volume has a list of these, which is empty if no machine has stored any.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct FirmwareContent {
    /// The file.
    pub file: FirmwareFile,
    /// Its blocks of 4 KiB in base64. An empty text stands for a block in which all bits are set.
    pub blocks: Vec<String>,
}

impl FirmwareContent {
    /// Encodes a file.
    pub fn new(file: FirmwareFile, bytes: &[u8]) -> Self {
        let encode = |block: &[u8]| if block == ERASED { String::new() } else { to_base64(block) };
        Self { file, blocks: bytes.chunks(ERASED.len()).map(encode).collect() }
    }

    /// Decodes the file. Returns `None` if it is invalid or too large.
    pub fn bytes(&self) -> Option<Vec<u8>> {
        self.blocks.iter().try_fold(Vec::new(), |mut bytes, block| {
            bytes.extend(if block.is_empty() { ERASED.to_vec() } else { from_base64(block)? });
            (bytes.len() <= FIRMWARE_FILE_BYTES_MAX).then_some(bytes)
        })
    }
}

/// Leaves out the content, because a TPM contains keys.
impl fmt::Debug for FirmwareContent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FirmwareContent").field("file", &self.file).finish_non_exhaustive()
    }
}

/// See [`OpenFirmware`](super::OpenFirmware).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct OpenFirmwareRequest {
    /// The pool.
    pub pool: Name,
    /// The volume.
    pub volume: Name,
    /// The file, with the content that it gets if it does not exist.
    pub initial: FirmwareContent,
}

/// See [`ReadFirmware`](super::ReadFirmware).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct ReadFirmwareRequest {
    /// The pool.
    pub pool: Name,
    /// The volume.
    pub volume: Name,
    /// Restore point of one of its layers; absent: the current state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore_point: Option<Uid>,
}

/// See [`ReadFirmware`](super::ReadFirmware).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
pub struct ReadFirmwareReply {
    /// The files that exist.
    pub firmware: Vec<FirmwareContent>,
}

/// See [`WriteFirmware`](super::WriteFirmware).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct WriteFirmwareRequest {
    /// The pool.
    pub pool: Name,
    /// The volume.
    pub volume: Name,
    /// The new files. Others are deleted.
    pub firmware: Vec<FirmwareContent>,
}
