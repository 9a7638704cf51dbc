//! The archive of `acpctl export`: a plain tar file with these members, in this order.
//!
//! | member | content |
//! |---|---|
//! | `system.yaml` | the system, as for `acpctl apply` |
//! | `FORMAT` | the number of the format. Archives of format 2 lack this and the next member |
//! | `networks.json` | isolation and firewall rules of each network interface, if it has any |
//! | `image.tar` | the OCI image of a container |
//! | `disks/DISK.qcow2` | each disk, without backing files |
//! | `firmware/DISK.uefi`, `.secure-boot`, `.tpm` | UEFI variables and TPM state |
//! | `SHA256SUMS` | checksums of all other members |

use std::{fs::File, io::Read, path::Path};

use acp_base::Name;
use acp_wire_api::storage::FirmwareFile;

pub(super) mod export;
pub(super) mod import;
mod networks;

const SYSTEM: &str = "system.yaml";
const FORMAT: &str = "FORMAT";
const NETWORKS: &str = "networks.json";
const IMAGE: &str = "image.tar";
const SUMS: &str = "SHA256SUMS";

/// Size of a block of a tar archive.
const BLOCK_BYTES: usize = 512;

fn disk_member(disk: &Name) -> String {
    format!("disks/{disk}.qcow2")
}

fn firmware_member(disk: &Name, file: FirmwareFile) -> String {
    let ending = match file {
        FirmwareFile::Uefi => "uefi",
        FirmwareFile::SecureBoot => "secure-boot",
        FirmwareFile::Tpm => "tpm",
    };
    format!("firmware/{disk}.{ending}")
}

fn hex(digest: &[u8]) -> String {
    digest.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Returns whether a file begins like such an archive, also after it was packed again.
pub(super) fn is_one(path: &Path) -> bool {
    let mut block = [0; BLOCK_BYTES];
    let is_read = path.is_file() && File::open(path).and_then(|mut file| file.read_exact(&mut block)).is_ok();
    let first = block.strip_prefix(b"./").unwrap_or(&block);
    let is_member = [SYSTEM, FORMAT, NETWORKS, IMAGE, SUMS, "disks/", "firmware/", "\0"]
        .iter()
        .any(|name| first.starts_with(name.as_bytes()));
    is_read && is_member && block[257..].starts_with(b"ustar")
}
