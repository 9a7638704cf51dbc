//! Configuration files of VMware ESXi, Workstation and Fusion: lines like `memSize = "2048"`.

use std::collections::BTreeMap;

use acp_base::Uid;
use acp_wire_model::system::{Firmware, Os};

use crate::{
    Disk, DiskSource, FileReference, ImportError, Machine, Nic,
    machine::{CD, DEVICE, NESTED, NONPERSISTENT, SHARE, SUSPENDED, TPM, is_foreign_guest},
    text::{first_of, has_extension, numbered, unescape},
    tree::Key,
};

/// Types of disk controllers, in the order in which a machine boots from them.
const BUSES: [&str; 4] = ["ide", "scsi", "sata", "nvme"];

/// First version of the virtual hardware with which Linux reads the UUID as Windows does (SMBIOS 2.7).
const NEW_SMBIOS_VERSION: u32 = 13;

/// Reads a VMX file. Returns `None` if the text is not one.
pub(crate) fn read(text: &str) -> Option<Result<Machine, ImportError>> {
    let pairs = text.lines().filter(|line| !line.trim_start().starts_with('#')).filter_map(|line| line.split_once('='));
    // The last line with a key counts.
    let settings: BTreeMap<String, (&str, String)> = pairs
        .map(|(key, value)| {
            (key.trim().to_ascii_lowercase(), (key.trim(), unescape(value.trim().trim_matches('"'), '|')))
        })
        .collect();
    if !["config.version", "virtualhw.version", "encryption.data"].iter().any(|key| settings.contains_key(*key)) {
        return None;
    }
    // Each device becomes a key with children. All other keys are free-form.
    let (mut root, mut devices) = (Key::default(), BTreeMap::<String, Vec<Key>>::new());
    for (key, value) in settings.values() {
        let is_device =
            |(device, _rest): &(&str, &str)| settings.contains_key(&format!("{}.present", device.to_ascii_lowercase()));
        match key.split_once('.').filter(is_device) {
            Some((device, rest)) => devices.entry(device.to_ascii_lowercase()).or_default().push(Key::new(rest, value)),
            None => root.children.push(Key::new(key, value)),
        }
    }
    if devices.len() > crate::DEVICES_MAX {
        return Some(Err(ImportError::Unsupported(format!("it has more than {} devices", crate::DEVICES_MAX))));
    }
    root.children.extend(devices.into_iter().map(|(name, keys)| Key::new(&name, "").with(keys)));
    Some(machine(&root))
}

fn machine(root: &Key) -> Result<Machine, ImportError> {
    if root.find("memsize").is_none() && root.find("encryption.data").is_some() {
        return Err(ImportError::Unsupported("the machine is encrypted; remove the encryption in VMware".to_owned()));
    } else if is_foreign_guest(root.peek("guestos")) {
        return Err(ImportError::not_x86());
    }
    let mut machine = Machine {
        name: root.take("displayname").to_owned(),
        cpus: root.parse("numvcpus"),
        memory_bytes: root.read("memsize", crate::text::mebibytes),
        firmware: root
            .one_of("firmware", &[("efi", Firmware::Uefi), ("bios", Firmware::Bios)])
            .or(Some(Firmware::Bios)),
        ..Machine::default()
    };
    if root.take("guestos").starts_with("win") {
        machine.set_windows();
    }
    root.take("config.version");
    root.take(".encoding");
    machine.settings.identity = root.read("uuid.bios", |text| identity(text, root.take("virtualhw.version"), &machine));
    machine.settings.vm.secure_boot = root.flag("uefi.secureboot.enabled").filter(|is_on| *is_on);
    machine.settings.vm.hotplug = [root.flag("vcpu.hotadd"), root.flag("mem.hotadd")].contains(&Some(true));
    machine.describe(root.take("annotation"));
    if root.flag("vhv.enable") == Some(true) {
        root.change("vhv.enable", NESTED);
    }
    if !root.take("checkpoint.vmstate").is_empty() {
        root.change("checkpoint.vmstate", SUSPENDED);
    }
    read_devices(root, &mut machine);
    let is_mapped =
        |key: &str| ["numvcpus", "memsize", "firmware", "uuid.bios"].iter().any(|name| name.eq_ignore_ascii_case(key));
    let is_free = |key: &str| root.find(key).is_some_and(|found| found.children.is_empty()) && !is_mapped(key);
    machine.account(root.differences("vmx"), is_free)?;
    Ok(machine)
}

fn read_devices(root: &Key, machine: &mut Machine) {
    let (mut drives, mut cards) = (Vec::new(), Vec::new());
    for device in root.children.iter().filter(|key| !key.children.is_empty()) {
        let (controller, port) = device.name.split_once(':').unwrap_or((&device.name, ""));
        let (kind, index) = numbered(controller).unwrap_or((controller, 0));
        if [device.flag("present"), root.flag(&format!("{controller}/present"))].contains(&Some(false)) {
            device.skip();
        } else if let (Some(bus), Ok(port)) = (BUSES.iter().position(|bus| *bus == kind), port.parse::<u32>()) {
            drives.push(((bus, index, port), device));
        } else if kind == "ethernet" {
            cards.push((index, device));
        } else if kind == "vtpm" {
            machine.settings.vm.tpm = Some(device.change("", TPM));
        } else if kind == "pcipassthru" || kind == "sharedfolder" {
            device.change("", if kind == "pcipassthru" { DEVICE } else { SHARE });
        } else if kind == "floppy" && device.peek("filetype") != "file" {
            device.skip();
        }
    }
    drives.sort_by_key(|(position, _device)| *position);
    drives.into_iter().for_each(|(_position, drive)| add_drive(machine, drive));
    machine.boot_from(root.take("bios.hddorder").split(',').map(str::trim));
    cards.sort_by_key(|(index, _device)| *index);
    machine.nics = cards.into_iter().map(|(_index, card)| nic(card)).collect();
}

fn add_drive(machine: &mut Machine, drive: &Key) {
    let path = drive.peek("filename");
    if has_extension(path, &["vmdk"]) {
        let source =
            DiskSource::File(FileReference { path: drive.take("filename").to_owned(), ..FileReference::default() });
        machine.disks.push(Disk::new(&drive.name, source));
        if drive.peek("mode").contains("nonpersistent") {
            drive.change("mode", NONPERSISTENT);
        }
    } else if has_extension(path, &["iso"]) && drive.flag("startconnected") != Some(false) {
        drive.change("", CD);
    } else if drive.peek("devicetype").contains("cdrom") {
        drive.skip();
    } else {
        drive.change("", DEVICE);
    }
}

fn nic(card: &Key) -> Nic {
    let [given, generated] = ["address", "generatedaddress"].map(|key| card.read(key, Nic::mac));
    let is_static = card.one_of("addresstype", &[("static", true), ("generated|vpx", false)]) == Some(true);
    let networks = ["networkname", "dvs.portgroupid", "vnet", "connectiontype"].map(|key| card.take(key));
    Nic {
        network: first_of(networks.into_iter().chain(["bridged"])).to_owned(),
        mac: if is_static { given } else { generated.or(given) },
        is_disconnected: card.flag("startconnected") == Some(false),
        guest_name: card.read("pcislotnumber", interface_name),
        ..Nic::default()
    }
}

/// Returns the name that Linux gives to the card in a slot. The upper bits of a slot are the function of its bridge.
pub(crate) fn interface_name(slot: &str) -> Option<String> {
    // A card that was never powered on has no slot yet.
    slot.parse::<i32>()
        .ok()
        .map(|slot| if slot < 0 { String::new() } else { format!("ens{}", slot % 1024 + slot / 1024) })
}

/// Returns the UUID that the guest sees. VMware passes the bytes as they are written, and SMBIOS begins with three little-endian numbers.
pub(crate) fn identity(text: &str, version: &str, machine: &Machine) -> Option<Uid> {
    let bytes: [u8; 16] = acp_base::from_hex(&text.replace([' ', '-'], "").to_ascii_lowercase())?.try_into().ok()?;
    let is_new = version.parse::<u32>().is_ok_and(|version| version >= NEW_SMBIOS_VERSION);
    let mut seen = bytes;
    if is_new || machine.settings.vm.os == Some(Os::Windows) {
        [0..4, 4..6, 6..8].into_iter().for_each(|number| seen[number].reverse());
    }
    Some(Uid::from_u128(u128::from_be_bytes(seen)))
}
