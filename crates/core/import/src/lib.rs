//! Reads what other platforms export: descriptions of virtual machines, headers of disk files, manifests, and archives
//! of Proxmox VE. Plans the import, and builds the spec of the new system.
//!
//! This crate contains only pure functions. `acpctl system import` opens the files, converts the disks, and creates the
//! system.
//!
//! **Invariants**: every function accepts any input without a panic. Hardware that holds data or affects booting is
//! either part of the [`Machine`], or listed in [`Machine::omitted`].

mod disk_file;
mod error;
pub mod guest_network;
mod libvirt;
mod machine;
mod manifest;
mod ovf;
pub mod plan;
mod proxmox;
pub mod reader;
mod text;
pub mod vma;
mod vmx;
mod xml;

pub use disk_file::{DiskFile, VmdkExtent, check_extent_file, firmware_of, recognise_disk};
pub use error::ImportError;
pub use machine::{Disk, DiskSource, FileReference, Machine, Nic, to_name};
pub use manifest::{Algorithm, ManifestEntry, read_manifest};
pub use text::{base_name, has_extension};

/// Maximum size of a description or a manifest. The largest ones contain licence texts of some hundred KiB.
pub const DESCRIPTION_BYTES_MAX: u64 = 8 << 20;

/// Reads the description of a machine: OVF, VMX, libvirt's XML, or a configuration of Proxmox VE. The format is
/// detected from the content.
pub fn read_description(bytes: &[u8]) -> Result<Machine, ImportError> {
    let text = text::decode(bytes);
    let text = text.trim_start();
    if text.starts_with('<') {
        let document = xml::parse(text)?;
        let root = document.root_element();
        return match root.tag_name().name() {
            "Envelope" => ovf::read(root),
            "domain" => libvirt::read(root),
            _ => Err(ImportError::UnknownDescription),
        };
    }
    vmx::read(text).or_else(|| proxmox::read(text)).unwrap_or(Err(ImportError::UnknownDescription))
}

/// Returns whether a file with this beginning is text, and thus may be a description.
pub fn is_description(head: &[u8]) -> bool {
    let is_text = text::is_utf16(head) || (!head.is_empty() && !head.contains(&0));
    is_text && !disk_file::is_vmdk_descriptor(head)
}
