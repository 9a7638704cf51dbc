//! Configuration files of VMware ESXi, Workstation and Fusion: lines like `memSize = "2048"`.

use std::collections::BTreeMap;

use acp_wire_model::system::{Clock, Firmware};

use crate::{
    Disk, DiskSource, FileReference, ImportError, Machine,
    machine::{CD, SECURE_BOOT, SUSPENDED, TPM},
    text::{bytes, first_of, has_extension, number, numbered, unescape},
};

/// Types of disk controllers, in the order in which a machine boots from them.
const BUSES: [&str; 4] = ["ide", "scsi", "sata", "nvme"];

/// Settings by their keys in lower case.
struct Settings(BTreeMap<String, String>);

impl Settings {
    fn get(&self, key: &str) -> &str {
        self.0.get(key).map_or("", String::as_str)
    }

    fn is_on(&self, key: &str) -> bool {
        self.get(key).eq_ignore_ascii_case("true")
    }

    /// Lists the devices that are present.
    fn devices(&self) -> impl Iterator<Item = &str> {
        self.0.keys().filter(|key| self.is_on(key)).filter_map(|key| key.strip_suffix(".present"))
    }
}

/// Reads a VMX file. Returns `None` if the text is not one.
pub(crate) fn read(text: &str) -> Option<Result<Machine, ImportError>> {
    let pairs = text.lines().filter_map(|line| line.split_once('='));
    let pairs =
        pairs.map(|(key, value)| (key.trim().to_ascii_lowercase(), unescape(value.trim().trim_matches('"'), '|')));
    let settings = Settings(pairs.collect());
    let is_vmx =
        ["config.version", "virtualhw.version", "encryption.data"].iter().any(|key| settings.0.contains_key(*key));
    is_vmx.then(|| machine(&settings))
}

fn machine(settings: &Settings) -> Result<Machine, ImportError> {
    if settings.get("memsize").is_empty() && !settings.get("encryption.data").is_empty() {
        return Err(ImportError::Unsupported("the machine is encrypted; remove the encryption in VMware".to_owned()));
    }
    let is_efi = settings.get("firmware").eq_ignore_ascii_case("efi");
    let mut machine = Machine {
        name: settings.get("displayname").to_owned(),
        cpus: Some(number("numvcpus", first_of([settings.get("numvcpus"), "1"]))?),
        memory_bytes: Some(bytes("memSize", settings.get("memsize"), Some(1 << 20))?),
        firmware: Some(if is_efi { Firmware::Uefi } else { Firmware::Bios }),
        clock: if settings.get("guestos").starts_with("win") { Clock::Local } else { Clock::Utc },
        ..Machine::default()
    };
    read_disks(settings, &mut machine);
    let mut cards: Vec<_> = settings.devices().filter_map(numbered).filter(|(kind, _)| *kind == "ethernet").collect();
    cards.sort_unstable();
    for (_kind, index) in cards {
        let get = |key: &str| settings.get(&format!("ethernet{index}.{key}"));
        let mac = if get("addresstype").eq_ignore_ascii_case("static") { "address" } else { "generatedaddress" };
        let network =
            first_of([get("networkname"), get("dvs.portgroupid"), get("vnet"), get("connectiontype"), "bridged"]);
        machine.add_nic(network, first_of([get(mac), get("address")]), false);
    }
    for (is_used, feature) in [
        (settings.is_on("uefi.secureboot.enabled"), SECURE_BOOT),
        (settings.is_on("vtpm.present"), TPM),
        (!settings.get("checkpoint.vmstate").is_empty(), SUSPENDED),
        (settings.devices().any(|device| device.starts_with("pcipassthru")), "PCI device of the host"),
    ] {
        if is_used {
            machine.omit(feature);
        }
    }
    Ok(machine)
}

fn read_disks(settings: &Settings, machine: &mut Machine) {
    let position = |device: &str| {
        let (controller, port) = device.split_once(':')?;
        let (bus, index) = numbered(controller)?;
        let is_removed = settings.get(&format!("{controller}.present")).eq_ignore_ascii_case("false");
        Some((BUSES.iter().position(|known| *known == bus)?, index, port.parse::<u32>().ok()?)).filter(|_| !is_removed)
    };
    let mut drives: Vec<_> = settings.devices().filter_map(|device| Some((position(device)?, device))).collect();
    drives.sort_unstable();
    for (_position, id) in drives {
        let path = settings.get(&format!("{id}.filename"));
        if has_extension(path, &["vmdk"]) {
            let source = DiskSource::File(FileReference { path: path.to_owned(), ..FileReference::default() });
            machine.disks.push(Disk { id: id.to_owned(), source, bus: None });
        } else if has_extension(path, &["iso"]) {
            machine.omit(CD);
        } else if !settings.get(&format!("{id}.devicetype")).contains("cdrom") {
            machine.omit(format!("device {id} ({path})"));
        }
    }
    machine.boot_from(settings.get("bios.hddorder").split(',').map(str::trim));
}
