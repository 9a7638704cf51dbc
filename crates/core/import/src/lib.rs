//! Reads what other platforms export: descriptions of virtual machines, headers of disk files, manifests, and archives
//! of Proxmox VE. Plans the import, and builds the spec of the new system.
//!
//! This crate contains only pure functions. `acpctl system import` opens the files, converts the disks, and creates the
//! system.
//!
//! **Invariants**: every function accepts any input without a panic. Each key of a description is part of the [`Machine`], is
//! ignored for a stated reason, or is listed in [`Machine::differences`].

mod disk_file;
mod error;
mod exposure;
mod firmware;
pub mod guest_network;
mod libvirt;
mod machine;
mod manifest;
mod ovf;
pub mod plan;
mod proxmox;
mod proxmox_container;
pub mod reader;
mod text;
mod tree;
pub mod vma;
mod vmx;
mod xml;

pub use disk_file::{DiskFile, VmdkExtent, check_extent_file, firmware_of, recognise_disk};
pub use error::ImportError;
pub use exposure::Exposure;
pub use firmware::read_firmware;
pub use machine::{Disk, DiskSource, FileReference, Machine, Nic, to_name};
pub use manifest::{Algorithm, ManifestEntry, read_manifest};
pub use proxmox_container::{CONTAINER_SETTINGS, ImportedContainer, read_container};
pub use text::{base_name, has_extension};

/// Maximum size of a description or a manifest. The largest ones contain licence texts of some hundred KiB.
pub const DESCRIPTION_BYTES_MAX: u64 = 8 << 20;

/// Maximum number of devices of a machine.
const DEVICES_MAX: usize = 500;

/// Reads the description of one or more machines: OVF, VMX, libvirt's XML, or a configuration of Proxmox VE. The format is
/// detected from the content. Several machines get different names.
pub fn read_description(bytes: &[u8]) -> Result<Vec<Machine>, ImportError> {
    let text = text::decode(bytes);
    let text = text.trim_start();
    if !text.starts_with('<') {
        let machine = vmx::read(text).or_else(|| proxmox::read(text)).unwrap_or(Err(ImportError::UnknownDescription));
        return machine.map(|machine| vec![machine]);
    }
    let root = xml::parse(text)?;
    let mut machines = match root.name.as_str() {
        "Envelope" => ovf::read(root)?,
        "domain" => vec![libvirt::read(&root)?],
        _ => return Err(ImportError::UnknownDescription),
    };
    let (is_batch, mut taken) = (machines.len() > 1, std::collections::BTreeSet::new());
    for machine in machines.iter_mut().filter(|_| is_batch) {
        let name = plan::unique(&machine.name, 32, |name| taken.contains(name));
        machine.name = name.to_string();
        taken.insert(name);
    }
    Ok(machines)
}

/// Returns whether a file with this beginning is text, and thus may be a description.
pub fn is_description(head: &[u8]) -> bool {
    let is_text = !head.is_empty() && !acp_base::decode_text(head).text.contains('\0');
    is_text && !disk_file::is_vmdk_descriptor(head)
}
