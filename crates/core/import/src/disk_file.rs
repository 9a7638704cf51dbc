//! Recognises disk files, and rejects those that are truncated or that would make QEMU open other files.
//!
//! **Invariant**: QEMU never reads an untrusted VMDK descriptor. The caller opens the [`VmdkExtent`]s itself, and writes
//! a new descriptor for them.

use acp_core_storage::{InspectError, Qcow2, TABLE_BYTES, firmware, inspect};
use acp_wire_model::system::Firmware;

use crate::{
    ImportError,
    text::{base_name, decode, has_extension},
};

const SECTOR: u64 = 512;

/// Signatures of a sparse VMDK file, and of the header and the footer of a VHD file.
const VMDK: &[u8] = b"KDMV";
const VHD: &[u8] = b"conectix";

/// Type of the GPT partition in which GRUB keeps its code for a BIOS.
const BIOS_BOOT_PARTITION: &[u8] = b"Hah!IdontNeedEFI";

/// Format of a disk file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiskFile {
    /// The first bytes of the file are the disk. Contains their number.
    Raw(u64),
    /// A single file. Contains the name of QEMU's driver for it.
    Image(&'static str),
    /// A VMDK descriptor: the data is in other files.
    Extents(Vec<VmdkExtent>),
}

/// A file with a part of a VMDK disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VmdkExtent {
    /// Name of the file, which is next to the descriptor.
    pub file: String,
    /// Size of the part in sectors.
    pub sectors: u64,
    /// First sector of the part in a flat file; absent: the file is sparse.
    pub flat_offset: Option<u64>,
}

/// Recognises a disk file by its name, its first [`HEAD_BYTES`](acp_core_storage::HEAD_BYTES), its last sector and
/// its length. `is_raw`: the description says that it is a raw disk.
pub fn recognise_disk(
    name: &str,
    head: &[u8],
    tail: &[u8],
    length: u64,
    is_raw: bool,
) -> Result<DiskFile, ImportError> {
    if has_extension(name, &["raw"]) || name.ends_with("-flat.vmdk") {
        return raw(length);
    }
    match recognise_image(name, head, tail, length) {
        Some(_image) if is_raw => Err(ImportError::Unsupported(
            "it is described as a raw disk, but has the header of a disk image; give it with --disk, under a name that \
             ends with its real format, like .raw or .qcow2"
                .to_owned(),
        )),
        Some(image) => image,
        None if is_raw => raw(length),
        None => match inspect(head, length) {
            Ok(_) => raw(length),
            Err(InspectError::Unknown) => Err(ImportError::Unsupported(
                "its format is unknown; if it is a raw disk, give it a name that ends with .raw".to_owned(),
            )),
            Err(error) => Err(ImportError::Unsupported(error.to_string())),
        },
    }
}

fn raw(length: u64) -> Result<DiskFile, ImportError> {
    if length == 0 || !length.is_multiple_of(SECTOR) {
        return Err(ImportError::Truncated(format!("{length} bytes are not a whole number of sectors")));
    }
    Ok(DiskFile::Raw(length))
}

fn recognise_image(name: &str, head: &[u8], tail: &[u8], length: u64) -> Option<Result<DiskFile, ImportError>> {
    Some(match head {
        _ if head.starts_with(b"QFI\xfb") => qcow2(head),
        _ if head.starts_with(VMDK) => sparse_vmdk(head, length).map(|()| DiskFile::Image("vmdk")),
        _ if head.starts_with(b"COWD") => Err(ImportError::HasParent),
        _ if is_vmdk_descriptor(head) && has_extension(name, &["vmdk"]) => extents(head, length),
        // QEMU rejects VHDX files that have a parent or are truncated.
        _ if head.starts_with(b"vhdxfile") => Ok(DiskFile::Image("vhdx")),
        _ if little(head, 64) == Some(0xbeda_107f) => vdi(head, length),
        _ if head.starts_with(VHD) || tail.starts_with(VHD) => vhd(head, tail, length),
        _ => return None,
    })
}

fn little(bytes: &[u8], at: usize) -> Option<u64> {
    bytes.get(at..)?.first_chunk().map(|bytes| u64::from(u32::from_le_bytes(*bytes)))
}

fn qcow2(head: &[u8]) -> Result<DiskFile, ImportError> {
    match Qcow2::parse(head) {
        Ok(header) if header.backing.is_some() => Err(ImportError::HasParent),
        Ok(_header) => Ok(DiskFile::Image("qcow2")),
        Err(error) => Err(ImportError::Unsupported(format!("{error}; export the disk again as a plain qcow2 file"))),
    }
}

fn vdi(head: &[u8], length: u64) -> Result<DiskFile, ImportError> {
    let field = |at| little(head, at).unwrap_or_default();
    let (kind, data_offset, block_bytes, blocks) = (field(76), field(344), field(376), field(388));
    if !matches!(kind, 1 | 2) {
        return Err(ImportError::HasParent);
    }
    check_length(length, (blocks * block_bytes).saturating_add(data_offset)).map(|()| DiskFile::Image("vdi"))
}

fn vhd(head: &[u8], tail: &[u8], length: u64) -> Result<DiskFile, ImportError> {
    if !tail.starts_with(VHD) {
        return Err(ImportError::Truncated("the VHD footer is missing".to_owned()));
    }
    // Disk type: fixed, dynamic or differencing. QEMU would read the last one without its parent.
    match tail.get(63) {
        Some(2) => raw(length.saturating_sub(SECTOR)),
        Some(3) if head.starts_with(VHD) && head.get(63) == Some(&3) => Ok(DiskFile::Image("vpc")),
        Some(4) => Err(ImportError::HasParent),
        _ => Err(ImportError::Damaged("the type of the VHD file is not valid".to_owned())),
    }
}

fn check_length(length: u64, needed: u64) -> Result<(), ImportError> {
    if length < needed {
        return Err(ImportError::Truncated(format!("it has {length} of {needed} bytes")));
    }
    Ok(())
}

fn sparse_vmdk(head: &[u8], length: u64) -> Result<(), ImportError> {
    // With a capacity of zero, QEMU would follow the embedded descriptor to any file.
    let has_capacity = head.get(12..20).is_some_and(|capacity| capacity != [0; 8]);
    if !head.starts_with(VMDK) || !has_capacity {
        return Err(ImportError::Damaged("its VMDK header is not valid".to_owned()));
    }
    let descriptor = head.get(512..).unwrap_or_default().split(|byte| *byte == 0).next().unwrap_or_default();
    check_standalone(&decode(descriptor))?;
    let is_compressed = head.get(77) == Some(&1);
    if is_compressed { Ok(()) } else { raw(length).map(drop) }
}

pub(crate) fn is_vmdk_descriptor(head: &[u8]) -> bool {
    let text = head.split(|byte| *byte == 0).next().unwrap_or_default();
    decode(text).lines().any(|line| line.starts_with("createType"))
}

fn check_standalone(descriptor: &str) -> Result<(), ImportError> {
    for (key, value) in descriptor.lines().filter_map(|line| line.split_once('=')) {
        match (key.trim(), value.trim().trim_matches('"')) {
            ("parentCID", id) if !id.eq_ignore_ascii_case("ffffffff") => return Err(ImportError::HasParent),
            ("parentFileNameHint", file) if !file.is_empty() => return Err(ImportError::HasParent),
            ("encryption.keySafe", _) => {
                return Err(ImportError::Unsupported("it is encrypted; remove the encryption in VMware".to_owned()));
            }
            _ => {}
        }
    }
    Ok(())
}

fn extents(head: &[u8], length: u64) -> Result<DiskFile, ImportError> {
    if length > head.len() as u64 {
        return Err(ImportError::Unsupported(
            "its VMDK descriptor is too long; export the disk as one file".to_owned(),
        ));
    }
    let descriptor = decode(head);
    check_standalone(&descriptor)?;
    let is_extent = |line: &&str| matches!(line.split_whitespace().next(), Some("RW" | "RDONLY" | "NOACCESS"));
    let refuse = |line: &str| {
        ImportError::Unsupported(format!(
            "its extent {line:?} is not a flat or sparse .vmdk file in the same directory; export the disk as one file"
        ))
    };
    let lines = descriptor.lines().filter(is_extent);
    let extents: Vec<_> = lines.map(|line| extent(line).ok_or_else(|| refuse(line))).collect::<Result<_, _>>()?;
    if extents.is_empty() {
        return Err(ImportError::Damaged("its VMDK descriptor lists no extents".to_owned()));
    }
    Ok(DiskFile::Extents(extents))
}

/// Reads a line like `RW 2048 FLAT "disk-flat.vmdk" 0`.
fn extent(line: &str) -> Option<VmdkExtent> {
    let (start, rest) = line.split_once('"')?;
    let (file, offset) = rest.rsplit_once('"')?;
    let [_access, sectors, kind] = start.split_whitespace().collect::<Vec<_>>()[..] else { return None };
    let flat_offset = match (kind, offset.trim()) {
        ("SPARSE", _) => None,
        ("FLAT" | "VMFS", "") => Some(0),
        ("FLAT" | "VMFS", offset) => Some(offset.parse().ok()?),
        _ => return None,
    };
    let is_local = base_name(file) == file && has_extension(file, &["vmdk"]);
    is_local.then_some(VmdkExtent { file: file.to_owned(), sectors: sectors.parse().ok()?, flat_offset })
}

/// Checks the file of an extent by its beginning and its length.
pub fn check_extent_file(extent: &VmdkExtent, head: &[u8], length: u64) -> Result<(), ImportError> {
    match extent.flat_offset {
        Some(offset) => check_length(length, offset.saturating_add(extent.sectors).saturating_mul(SECTOR)),
        None => sparse_vmdk(head, length),
    }
}

/// Chooses the firmware for a disk by its first [`TABLE_BYTES`]. Boot code in the first sector of a GPT disk only counts
/// if there is also a partition for the rest of it, because Windows writes such code on disks that only UEFI can boot.
pub fn firmware_of(beginning: &[u8]) -> Firmware {
    let mut table = beginning[..beginning.len().min(TABLE_BYTES)].to_vec();
    let is_gpt = table.get(512..).is_some_and(|header| header.starts_with(b"EFI PART"));
    if is_gpt && !table.chunks(128).any(|entry| entry.starts_with(BIOS_BOOT_PARTITION)) {
        table[..440].fill(0);
    }
    firmware(&table)
}
