//! Domains of libvirt, as `virsh dumpxml` prints them.

use acp_wire_model::system::{Clock, DiskBus, Firmware};
use roxmltree::Node;

use crate::{
    Disk, DiskSource, FileReference, ImportError, Machine,
    machine::{CD, SECURE_BOOT, TPM},
    text::{bytes, exponent, first_of, number},
    xml::{all, attribute, child, child_attribute, text},
};

pub(crate) fn read(domain: Node<'_, '_>) -> Result<Machine, ImportError> {
    let os = child(domain, "os").unwrap_or(domain);
    let architecture = child_attribute(os, "type", "arch");
    if !matches!(architecture, "" | "x86_64" | "i686") || text(os, "type") == "exe" {
        return Err(ImportError::Unsupported("only virtual machines with x86 processors can be imported".to_owned()));
    }
    let is_efi = attribute(os, "firmware") == "efi" || child_attribute(os, "loader", "type") == "pflash";
    let cpus = first_of([child_attribute(domain, "vcpu", "current"), text(domain, "vcpu"), "1"]);
    let unit = unit_bytes(first_of([child_attribute(domain, "memory", "unit"), "KiB"]));
    let mut machine = Machine {
        name: text(domain, "name").to_owned(),
        cpus: Some(number("vcpu", cpus)?),
        memory_bytes: Some(bytes("memory", text(domain, "memory"), unit)?),
        firmware: Some(if is_efi { Firmware::Uefi } else { Firmware::Bios }),
        clock: if child_attribute(domain, "clock", "offset") == "localtime" { Clock::Local } else { Clock::Utc },
        ..Machine::default()
    };
    if child_attribute(os, "loader", "secure") == "yes" {
        machine.omit(SECURE_BOOT);
    }
    if child(os, "kernel").is_some() {
        machine.omit("kernel file on the host: the disk needs a boot loader");
    }
    let mut boot_order = Vec::new();
    for device in child(domain, "devices").iter().flat_map(Node::children) {
        match device.tag_name().name() {
            "disk" => {
                add_drive(&mut machine, device)?;
                let order = child_attribute(device, "boot", "order").parse::<u32>().ok();
                boot_order.extend(order.map(|order| (order, child_attribute(device, "target", "dev"))));
            }
            "interface" => add_nic(&mut machine, device),
            "tpm" => machine.omit(TPM),
            "hostdev" => machine.omit(format!("{} device of the host", attribute(device, "type").to_uppercase())),
            "filesystem" => machine.omit(format!("shared directory {}", child_attribute(device, "target", "dir"))),
            _ => {}
        }
    }
    boot_order.sort_unstable();
    machine.boot_from(boot_order.into_iter().map(|(_order, id)| id));
    Ok(machine)
}

/// Reads a unit: `KB` is 1,000 bytes, `K` and `KiB` are 1,024.
fn unit_bytes(unit: &str) -> Option<u64> {
    let base: u64 = if unit.len() == 2 { 1000 } else { 1024 };
    base.checked_pow(exponent(unit)?)
}

fn add_drive(machine: &mut Machine, drive: Node<'_, '_>) -> Result<(), ImportError> {
    let id = child_attribute(drive, "target", "dev");
    let path = first_of(["file", "dev", "volume", "name"].map(|key| child_attribute(drive, "source", key)));
    match attribute(drive, "device") {
        "cdrom" | "floppy" if path.is_empty() => {}
        "cdrom" => machine.omit(CD),
        "floppy" => machine.omit("floppy disk"),
        _ if all(drive, "encryption").next().is_some() => {
            return Err(ImportError::Unsupported(format!(
                "disk {id} is encrypted by the host; decrypt it with qemu-img convert, and correct the description"
            )));
        }
        _ => {
            let is_raw = matches!(child_attribute(drive, "driver", "type"), "" | "raw");
            let source = DiskSource::File(FileReference { path: path.to_owned(), is_raw, ..FileReference::default() });
            let has_virtio_scsi = || {
                drive
                    .parent()
                    .into_iter()
                    .flat_map(|devices| devices.children())
                    .any(|device| attribute(device, "model") == "virtio-scsi")
            };
            let bus = match child_attribute(drive, "target", "bus") {
                "scsi" => has_virtio_scsi().then_some(DiskBus::Scsi),
                bus => (bus == "virtio" || id.starts_with("vd")).then_some(DiskBus::Virtio),
            };
            machine.disks.push(Disk { id: id.to_owned(), source, bus });
            if child(drive, "shareable").is_some() {
                machine.omit(format!("sharing of disk {id}: the system gets its own copy"));
            }
        }
    }
    Ok(())
}

fn add_nic(machine: &mut Machine, interface: Node<'_, '_>) {
    let sources = ["network", "bridge", "dev"].map(|key| child_attribute(interface, "source", key));
    let mut network = first_of(sources.into_iter().chain([attribute(interface, "type")])).to_owned();
    if let Some(tag) = all(interface, "tag").next() {
        network = format!("{network}.{}", attribute(tag, "id"));
    }
    let is_virtio = child_attribute(interface, "model", "type").starts_with("virtio");
    machine.add_nic(&network, child_attribute(interface, "mac", "address"), is_virtio);
}
