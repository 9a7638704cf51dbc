//! Configuration files of Proxmox VE: lines like `scsi0: local-lvm:vm-100-disk-0,size=8G`.

use std::collections::BTreeMap;

use acp_wire_model::system::{Clock, DiskBus, Firmware};

use crate::{
    Disk, DiskSource, FileReference, ImportError, Machine,
    machine::{CD, SECURE_BOOT, SUSPENDED, TPM},
    text::{bytes, first_of, has_extension, number, numbered},
};

/// Types of disk controllers, in the order in which a machine without a boot order tries them.
const BUSES: [&str; 4] = ["ide", "scsi", "virtio", "sata"];

/// Reads a configuration. Returns `None` if the text is not one.
pub(crate) fn read(text: &str) -> Option<Result<Machine, ImportError>> {
    // Sections describe snapshots and pending changes, not the present machine.
    let lines = text.lines().take_while(|line| !line.starts_with('[')).filter(|line| !line.starts_with('#'));
    let settings: BTreeMap<&str, &str> =
        lines.filter_map(|line| line.split_once(':')).map(|(key, value)| (key.trim(), value.trim())).collect();
    if settings.contains_key("rootfs") {
        let text = "it describes an LXC container; only virtual machines can be imported";
        return Some(Err(ImportError::Unsupported(text.to_owned())));
    }
    let is_drive = |key: &&str| numbered(key).is_some_and(|(bus, _index)| BUSES.contains(&bus));
    settings.keys().any(is_drive).then(|| machine(&settings))
}

fn machine(settings: &BTreeMap<&str, &str>) -> Result<Machine, ImportError> {
    let get = |key: &str| settings.get(key).copied().unwrap_or_default();
    let count = |key: &str| number::<u32>(key, first_of([get(key), "1"]));
    let cpus =
        if get("vcpus").is_empty() { count("cores")?.saturating_mul(count("sockets")?) } else { count("vcpus")? };
    // The names of all Windows versions begin with `w`.
    let is_local = get("localtime") == "1" || (get("localtime").is_empty() && get("ostype").starts_with('w'));
    let memory = first_of([option(get("memory"), "current"), get("memory"), "512"]);
    let mut machine = Machine {
        name: get("name").to_owned(),
        cpus: Some(cpus),
        memory_bytes: Some(bytes("memory", memory, Some(1 << 20))?),
        firmware: Some(if get("bios") == "ovmf" { Firmware::Uefi } else { Firmware::Bios }),
        clock: if is_local { Clock::Local } else { Clock::Utc },
        ..Machine::default()
    };
    let mut devices: Vec<_> = settings.iter().filter_map(|(key, value)| Some((numbered(key)?, *key, *value))).collect();
    devices.sort_by_key(|((kind, index), ..)| (BUSES.iter().position(|bus| bus == kind), *kind, *index));
    for ((kind, _index), key, value) in devices {
        match kind {
            _ if BUSES.contains(&kind) => add_drive(&mut machine, key, value, get("scsihw")),
            "net" => add_nic(&mut machine, key, value),
            "efidisk" if option(value, "pre-enrolled-keys") == "1" => machine.omit(SECURE_BOOT),
            "tpmstate" => machine.omit(TPM),
            "hostpci" | "usb" | "virtiofs" => machine.omit(format!("device {key} of the host")),
            "unused" => machine.omit(format!("disk {key}, which is not attached to the machine")),
            "ipconfig" => machine.omit(format!("{key} for cloud-init ({value})")),
            _ => {}
        }
    }
    machine.boot_from(option(get("boot"), "order").split(';').chain([get("bootdisk")]));
    if !get("vmstate").is_empty() {
        machine.omit(SUSPENDED);
    }
    if !get("args").is_empty() {
        machine.omit("additional arguments of QEMU");
    }
    Ok(machine)
}

/// Returns an option from a list like `a=1,b=2`; empty if it is missing.
fn option<'a>(list: &'a str, key: &str) -> &'a str {
    let mut pairs = list.split(',').filter_map(|pair| pair.split_once('='));
    pairs.find(|(name, _value)| *name == key).map_or("", |(_name, value)| value)
}

fn add_drive(machine: &mut Machine, id: &str, value: &str, scsi_controller: &str) {
    let unnamed = value.split(',').find(|part| !part.contains('=')).unwrap_or_default();
    let volume = first_of([option(value, "file"), option(value, "volume"), unnamed]);
    if option(value, "media") == "cdrom" {
        if volume.contains("cloudinit") {
            machine.omit("cloud-init drive: without it, the guest may reset its network settings and SSH host keys");
        } else if !matches!(volume, "none" | "cdrom") {
            machine.omit(CD);
        }
        return;
    }
    // The name of the storage comes before the colon.
    let path = volume.split_once(':').filter(|_| !volume.starts_with('/')).map_or(volume, |(_storage, path)| path);
    let is_raw = !has_extension(path, &["qcow2", "vmdk"]) && matches!(option(value, "format"), "" | "raw");
    let source = DiskSource::File(FileReference { path: path.to_owned(), is_raw, ..FileReference::default() });
    let scsi = (id.starts_with("scsi") && scsi_controller.starts_with("virtio-scsi")).then_some(DiskBus::Scsi);
    machine.disks.push(Disk {
        id: id.to_owned(),
        source,
        bus: id.starts_with("virtio").then_some(DiskBus::Virtio).or(scsi),
    });
}

fn add_nic(machine: &mut Machine, id: &str, value: &str) {
    // The usual form is `MODEL=MAC`.
    let mut pairs = value.split(',').filter_map(|pair| pair.split_once('='));
    let (key, mac) = pairs.find(|(_key, value)| value.contains(':')).unwrap_or_default();
    let is_virtio = [key, option(value, "model")].contains(&"virtio") || value.split(',').any(|part| part == "virtio");
    let network = match (option(value, "bridge"), option(value, "tag")) {
        (bridge, "") => bridge.to_owned(),
        (bridge, tag) => format!("{bridge}.{tag}"),
    };
    machine.add_nic(&network, mac, is_virtio);
    if option(value, "firewall") == "1" {
        machine.omit("firewall rules");
    }
    if option(value, "link_down") == "1" {
        machine.omit(format!("disconnected state of {id}: the interface is connected"));
    }
}
