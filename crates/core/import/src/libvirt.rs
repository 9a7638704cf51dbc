//! Domains of libvirt, as `virsh dumpxml` prints them.

use acp_base::ByteSize;
use acp_wire_api::orchestrator::import::DiskLimits;
use acp_wire_model::{
    cpu_model::CpuModel,
    system::{Clock, DiskBus, Firmware},
};

use crate::{
    Disk, DiskSource, FileReference, ImportError, Machine, Nic,
    machine::{CD, DEVICE, SHARE, TPM},
    text::{bounded, exponent, first_of},
    tree::Key,
};

pub(crate) fn read(domain: &Key) -> Result<Machine, ImportError> {
    if !matches!(domain.peek("os/type/arch"), "" | "x86_64" | "i686") || domain.peek("os/type") == "exe" {
        return Err(ImportError::not_x86());
    }
    let is_efi = [domain.take("os/firmware") == "efi", domain.take("os/loader/type") == "pflash"].contains(&true);
    let unit = unit_bytes(first_of([domain.take("memory/unit"), "KiB"]));
    let mut machine = Machine {
        name: domain.take("name").to_owned(),
        cpus: domain.parse("vcpu/current").or(domain.parse("vcpu")),
        memory_bytes: domain.read("memory", |text| text.parse::<u64>().ok()?.checked_mul(unit?)),
        firmware: Some(if is_efi { Firmware::Uefi } else { Firmware::Bios }),
        ..Machine::default()
    };
    read_settings(domain, &mut machine);
    let (devices, mut boot_order) = (domain.find("devices").map_or(&[][..], |devices| &devices.children), Vec::new());
    let has_virtio_scsi = devices.iter().any(|device| device.peek("model") == "virtio-scsi");
    for device in devices {
        match device.name.as_str() {
            "disk" => {
                add_drive(&mut machine, device, has_virtio_scsi)?;
                boot_order.extend(device.parse::<u32>("boot/order").map(|order| (order, device.peek("target/dev"))));
            }
            "interface" => machine.nics.push(nic(device)),
            "tpm" => machine.settings.vm.tpm = Some(device.change("", TPM)),
            "hostdev" => drop(device.change("", DEVICE)),
            "serial" if !matches!(device.peek("type"), "pty" | "null") => drop(device.change("", DEVICE)),
            "filesystem" => drop(device.change("", SHARE)),
            "watchdog" if matches!(device.peek("action"), "" | "reset") => {
                // The other model is a part of the chipset.
                machine.settings.vm.watchdog |= device.peek("model") != "itco";
                device.skip();
            }
            _ => {}
        }
    }
    boot_order.sort_unstable();
    machine.boot_from(boot_order.into_iter().map(|(_order, id)| id));
    machine.account(domain.differences("libvirt"), |_key| false)?;
    Ok(machine)
}

fn read_settings(domain: &Key, machine: &mut Machine) {
    if domain.find("features/hyperv").is_some() || domain.peek("metadata/libosinfo/os/id").contains("microsoft.com/win")
    {
        machine.set_windows();
    }
    machine.clock =
        domain.one_of("clock/offset", &[("localtime|timezone", Clock::Local), ("utc", Clock::Utc)]).unwrap_or_default();
    machine.describe(&[domain.take("title"), domain.take("description")].join(" "));
    machine.settings.identity = domain.parse("uuid");
    let vm = &mut machine.settings.vm;
    vm.time_zone = domain.parse("clock/timezone");
    vm.cpu_model = domain.one_of("cpu/mode", &[("host-passthrough", CpuModel::Host)]);
    vm.hugepages = domain.read("memoryBacking/hugepages", Some).is_some();

    let states: Vec<Option<bool>> = features_of(domain).map(|feature| feature.flag("enabled")).collect();
    for feature in features_of(domain) {
        feature.one_of("name", &[("secure-boot|enrolled-keys", ())]);
    }
    // The attribute `secure` only says that the firmware can do it. It does if its variables have keys.
    let has_keys = [".ms.", ".secboot."].iter().any(|mark| domain.peek("os/nvram/template").contains(mark));
    let is_enrolled =
        features_of(domain).any(|feature| feature.peek("name") == "enrolled-keys" && feature.peek("enabled") == "yes");
    let is_able = domain.flag("os/loader/secure") != Some(false) && !states.contains(&Some(false));
    vm.secure_boot = (is_able && (has_keys || is_enrolled)).then_some(true);
    domain.change("os/kernel", "the kernel is no longer loaded from the host, so the disk needs a boot loader");
}

/// Lists the features that the firmware must have. Their element has the name of the attribute that selects UEFI.
fn features_of(domain: &Key) -> impl Iterator<Item = &Key> {
    domain.all("os").flat_map(|os| os.below("feature"))
}

/// Reads a unit: `KB` is 1,000 bytes, `K` and `KiB` are 1,024.
fn unit_bytes(unit: &str) -> Option<u64> {
    let base: u64 = if unit.len() == 2 { 1000 } else { 1024 };
    base.checked_pow(exponent(unit)?)
}

fn add_drive(machine: &mut Machine, drive: &Key, has_virtio_scsi: bool) -> Result<(), ImportError> {
    let id = drive.take("target/dev");
    let path = first_of(["source/file", "source/dev", "source/volume", "source/name"].map(|key| drive.take(key)));
    if drive.one_of("device", &[("cdrom|floppy", true), ("disk", false)]) == Some(true) {
        if path.is_empty() {
            drive.skip();
        } else {
            drive.change("", CD);
        }
        return Ok(());
    } else if !drive.below("encryption").is_empty() {
        return Err(ImportError::Unsupported(format!(
            "disk {id} is encrypted by the host; decrypt it with qemu-img convert, and correct the description"
        )));
    }
    let is_raw = matches!(drive.take("driver/type"), "" | "raw");
    let bus = match drive.take("target/bus") {
        "scsi" => has_virtio_scsi.then_some(DiskBus::Scsi),
        bus => (bus == "virtio" || id.starts_with("vd")).then_some(DiskBus::Virtio),
    };
    let limits = DiskLimits {
        iops: drive.read("iotune/total_iops_sec", bounded),
        rate_bytes: drive.parse("iotune/total_bytes_sec").map(ByteSize),
    };
    drive.change("shareable", "the system gets its own copy of the disk");
    let source = DiskSource::File(FileReference { path: path.to_owned(), is_raw, ..FileReference::default() });
    machine.disks.push(Disk { bus, limits, ..Disk::new(id, source) });
    Ok(())
}

fn nic(interface: &Key) -> Nic {
    let mut network =
        first_of(["source/network", "source/bridge", "source/dev", "type"].map(|key| interface.take(key))).to_owned();
    if interface.find("vlan/tag").is_some() {
        network = format!("{network}.{}", interface.take("vlan/tag/id"));
    }
    Nic {
        network,
        mac: interface.read("mac/address", Nic::mac),
        is_virtio: interface.take("model/type").starts_with("virtio"),
        is_disconnected: interface.one_of("link/state", &[("down", true), ("up", false)]) == Some(true),
        ..Nic::default()
    }
}
