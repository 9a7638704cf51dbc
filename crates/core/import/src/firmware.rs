//! UEFI variables and the state of a TPM, from the small disks in which Proxmox VE keeps them.

use acp_wire_api::storage::{FirmwareContent, FirmwareFile};

use crate::ImportError;

/// Size of the variables of OVMF with 4 MiB of flash memory, and the position of their signature.
const VARIABLES_BYTES: usize = 540_672;
const SIGNATURE_AT: usize = 40;

/// Beginning of a state file of swtpm. A table with offset, length and reserved length of each part follows at byte 12.
const TPM_MAGIC: &[u8] = b"nilmptws";
const TPM_HEADER_BYTES: usize = 192;

/// Returns the state in the first MiB of such a disk, or `None` if the machine has never used it.
///
/// # Errors
/// If the disk contains something else.
pub fn read_firmware(file: FirmwareFile, head: &[u8]) -> Result<Option<FirmwareContent>, ImportError> {
    if head.iter().all(|byte| *byte == 0) {
        return Ok(None);
    }
    let length = match file {
        FirmwareFile::Tpm => head.get(12..TPM_HEADER_BYTES).filter(|_| head.starts_with(TPM_MAGIC)).and_then(|table| {
            let numbers: Vec<u64> = table.as_chunks().0.iter().map(|bytes| u32::from_le_bytes(*bytes).into()).collect();
            let end = numbers.as_chunks().0.iter().map(|[offset, _used, reserved]| offset + reserved).max()?;
            Some(usize::try_from(end).ok()?.max(TPM_HEADER_BYTES))
        }),
        FirmwareFile::Uefi | FirmwareFile::SecureBoot => {
            head.get(SIGNATURE_AT..).filter(|rest| rest.starts_with(b"_FVH")).map(|_rest| VARIABLES_BYTES)
        }
    };
    let what = if file == FirmwareFile::Tpm { "the state of a TPM" } else { "UEFI variables" };
    let content = length.and_then(|length| head.get(..length));
    let content = content.ok_or_else(|| ImportError::Unsupported(format!("it does not contain {what}")))?;
    Ok(Some(FirmwareContent::new(file, content)))
}
