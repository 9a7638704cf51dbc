//! Open Virtualization Format (DMTF DSP0243), with the extensions of VMware, VirtualBox and oVirt.

use acp_wire_model::system::{Clock, Firmware};

use crate::{
    Disk, DiskSource, FileReference, ImportError, Machine, Nic,
    machine::{CD, NESTED, NONPERSISTENT, TPM, is_foreign_guest},
    text::{base_name, exponent, first_of, numbered, unescape},
    tree::Key,
    vmx,
};

/// Names for the values of `ResourceType` (CIM_ResourceAllocationSettingData).
pub(crate) const RESOURCES: [(&str, &str); 16] = [
    ("3", "processor"),
    ("4", "memory"),
    ("5", "ide-controller"),
    ("6", "scsi-controller"),
    ("10", "ethernet"),
    ("14", "floppy"),
    ("15", "cd"),
    ("16", "cd"),
    ("17", "disk"),
    ("20", "controller"),
    ("21", "serial"),
    ("22", "parallel"),
    ("23", "usb"),
    ("24", "video"),
    ("31", "disk"),
    ("35", "sound"),
];

const SYSTEM: &str = "VirtualSystem";

pub(crate) fn read(envelope: Key) -> Result<Vec<Machine>, ImportError> {
    let (mut envelope, mut systems, mut collections) = (simplified(envelope), Vec::new(), Vec::new());
    separate(&mut envelope, &mut systems, &mut collections);
    envelope.children.extend(collections);
    if systems.len() > crate::DEVICES_MAX {
        return Err(ImportError::Unsupported(format!("it describes more than {} machines", crate::DEVICES_MAX)));
    }
    let machines = systems.iter().map(|system| machine(&envelope, system));
    let mut machines = machines.collect::<Result<Vec<_>, _>>()?;
    if machines.is_empty() {
        return Err(ImportError::Damaged("it describes no virtual machine".to_owned()));
    }
    for disk in envelope.below("Disk") {
        let id = disk.peek("diskId");
        if !machines.iter().flat_map(|machine| &machine.disks).any(|used| used.id == id) {
            disk.skip();
            machines
                .iter_mut()
                .for_each(|machine| machine.omit(format!("disk {id}, which is not attached to a machine")));
        }
    }
    for (machine, system) in machines.iter_mut().zip(&systems) {
        let starts = envelope.all("StartupSection").flat_map(|section| &section.children);
        let start = starts.into_iter().find(|item| item.peek("id") == system.peek("id"));
        machine.settings.start_order = start.and_then(|item| item.read("order", crate::text::bounded));
        note_properties(&envelope, system, machine);
        // VMware passes any key of a VMX file this way. Only those of devices can change the hardware.
        let is_free = |key: &str| key.strip_prefix("ExtraConfig.").is_some_and(|key| !is_of_device(key));
        machine.account([system.differences("ovf"), envelope.differences("ovf")].concat(), is_free)?;
    }
    Ok(machines)
}

fn is_of_device(key: &str) -> bool {
    let first = key.split(['.', ':']).next().unwrap_or_default();
    numbered(first)
        .is_some_and(|(kind, _number)| ["ethernet", "scsi", "sata", "ide", "nvme", "pciPassthru"].contains(&kind))
}

/// Names elements by their meaning, whatever version of the format has written them, and removes those without content.
fn simplified(mut key: Key) -> Key {
    if key.is("Config") || key.is("ExtraConfig") {
        let prefix = if key.is("Config") { "" } else { "ExtraConfig." };
        return Key::new(&format!("{prefix}{}", key.peek("key")), key.peek("value"));
    }
    let resource = key.peek("ResourceType");
    if key.peek("ResourceSubType").contains("tpm") {
        "tpm".clone_into(&mut key.name);
    } else if !resource.is_empty() {
        RESOURCES
            .iter()
            .find(|(number, _name)| *number == resource)
            .map_or("other", |found| found.1)
            .clone_into(&mut key.name);
    } else if key.is("Section") || key.is("Content") {
        let kind = key.peek("type").rsplit(':').next().unwrap_or_default().trim_end_matches("_Type");
        key.name = first_of([kind, if key.is("Content") { SYSTEM } else { "VirtualHardwareSection" }]).to_owned();
        key.children.retain(|child| !child.is("type"));
    }
    let children = std::mem::take(&mut key.children).into_iter().map(simplified);
    key.with(
        children.filter(|child| !child.value.is_empty() || !child.children.is_empty() || child.is(SYSTEM)).collect(),
    )
}

/// Moves the machines out of a key, and the sections of their collections. The hardware becomes a direct part of its machine.
fn separate(parent: &mut Key, systems: &mut Vec<Key>, collections: &mut Vec<Key>) {
    for mut child in std::mem::take(&mut parent.children) {
        if child.is(SYSTEM) {
            // Further sections are variants for other platforms.
            let hardware: Vec<Key> = child.children.extract_if(.., |part| part.is("VirtualHardwareSection")).collect();
            child.children.extend(hardware.into_iter().take(1).flat_map(|section| section.children));
            systems.push(child);
        } else if child.is("VirtualSystemCollection") {
            separate(&mut child, systems, collections);
            collections.append(&mut child.children);
        } else {
            parent.children.push(child);
        }
    }
}

/// Returns whether a machine has another processor than x86. Only the extensions of vendors tell.
fn is_foreign(system: &Key) -> bool {
    let sections = system.all("OperatingSystemSection");
    let mut guest_types = sections.flat_map(|section| section.all("osType")).chain(system.find("Machine/OSType"));
    // oVirt writes its type as the description, where others write free text.
    let description = system.peek("OperatingSystemSection/Description");
    guest_types.any(|guest_type| is_foreign_guest(&guest_type.value))
        || (description.contains('_') && is_foreign_guest(description))
        || !matches!(system.peek("Machine/Platform/architecture"), "" | "x86")
}

fn machine(envelope: &Key, system: &Key) -> Result<Machine, ImportError> {
    if is_foreign(system) {
        return Err(ImportError::not_x86());
    }
    let mut machine =
        Machine { name: first_of([system.take("Name"), system.take("id")]).to_owned(), ..Machine::default() };
    let items = items(envelope, system);
    // VirtualBox writes the MAC addresses only in its own section.
    let mut adapters = system.below("Adapter").into_iter().filter(|adapter| adapter.peek("enabled") == "true");
    for item in &items {
        match item.name.as_str() {
            "processor" => machine.cpus = processors(item),
            "memory" => {
                let key = ["AllocationUnits", "VirtualQuantityUnits"].into_iter().find(|key| item.find(key).is_some());
                let unit = key.map_or(Some(1 << 20), |key| item.read(key, unit_bytes));
                item.read("VirtualQuantityUnits", |text| unit_bytes(text).filter(|other| Some(*other) == unit));
                machine.memory_bytes =
                    item.read("VirtualQuantity", |text| text.parse::<u64>().ok()?.checked_mul(unit?));
            }
            "ethernet" => add_nic(&mut machine, item, adapters.next()),
            "cd" | "floppy" if item.find("HostResource").is_some() => drop(item.change("", CD)),
            "tpm" => machine.settings.vm.tpm = Some(item.change("", TPM)),
            _ if item.peek("ResourceSubType").contains("pci.passthrough") => {
                item.change("", crate::machine::DEVICE);
            }
            _ => {}
        }
    }
    read_disks(envelope, system, &items, &mut machine)?;
    read_settings(system, &mut machine);
    Ok(machine)
}

fn processors(item: &Key) -> Option<u32> {
    if !matches!(item.peek("Limit"), "" | "0" | "-1") {
        item.change("Limit", "a limit in MHz does not apply to other processors; to set one: system set --cpu-max");
    }
    let parts = ["num_of_sockets", "cpu_per_socket", "threads_per_cpu"].map(|key| item.parse::<u32>(key));
    let of_ovirt = parts.into_iter().flatten().reduce(u32::saturating_mul);
    item.parse("VirtualQuantity").or(of_ovirt)
}

fn add_nic(machine: &mut Machine, item: &Key, adapter: Option<&Key>) {
    let has_no_cable = adapter.is_some_and(|adapter| adapter.peek("cable") == "false");
    let states = ["AutomaticAllocation", "connectable.startConnected", "Linked"].map(|key| item.flag(key));
    let macs = [item.read("Address", Nic::mac), item.read("MACAddress", Nic::mac)];
    machine.nics.push(Nic {
        network: item.take("Connection").to_owned(),
        mac: macs.into_iter().flatten().next().or_else(|| adapter?.read("MACAddress", Nic::mac)),
        is_virtio: item.take("ResourceSubType").to_ascii_lowercase().contains("virtio"),
        is_disconnected: has_no_cable || states.contains(&Some(false)),
        guest_name: item.read("slotInfo.pciSlotNumber", vmx::interface_name),
        rate: None,
    });
}

/// Lists the hardware of the default configuration. Appliances offer several sizes.
fn items<'a>(envelope: &'a Key, system: &'a Key) -> Vec<&'a Key> {
    let offered =
        envelope.below("DeploymentOptionSection").into_iter().flat_map(|section| section.all("Configuration"));
    let offered: Vec<&Key> = offered.collect();
    let chosen = offered.iter().find(|option| matches!(option.peek("default"), "true" | "1")).or(offered.first());
    let applies = |item: &&Key| {
        let only_for = item.peek("configuration");
        (only_for.is_empty()
            || only_for.split_whitespace().any(|id| chosen.is_some_and(|chosen| chosen.peek("id") == id)))
            && !matches!(item.peek("bound"), "min" | "max")
    };
    let (items, others): (Vec<&Key>, _) =
        system.children.iter().filter(|child| child.find("ResourceType").is_some()).partition(applies);
    others.into_iter().for_each(Key::skip);
    items
}

/// Adds the disks in the order of their controllers and ports. Each is identified by its reference, never by its position.
fn read_disks(envelope: &Key, system: &Key, items: &[&Key], machine: &mut Machine) -> Result<(), ImportError> {
    let mut attached: Vec<&Key> = items.iter().copied().filter(|item| item.is("disk")).collect();
    if attached.len() > crate::DEVICES_MAX {
        return Err(ImportError::Unsupported(format!("it has more than {} disks", crate::DEVICES_MAX)));
    }
    attached.sort_by_cached_key(|disk| {
        let controller = items.iter().position(|item| item.peek("InstanceID") == disk.peek("Parent"));
        let controller = controller.map(|at| (items[at].peek("Address").parse::<u32>().unwrap_or(0), at));
        (controller, disk.peek("AddressOnParent").parse::<u32>().ok())
    });
    let declared = envelope.below("Disk");
    for item in &attached {
        let id = base_name(item.take("HostResource"));
        let source = match declared.iter().find(|disk| disk.peek("diskId") == id) {
            Some(disk) => source(envelope, system, disk)?,
            None => file(envelope, id)?,
        };
        if item.peek("backing.diskMode").contains("nonpersistent") {
            item.change("backing.diskMode", NONPERSISTENT);
        }
        machine.disks.push(Disk::new(id, source));
    }
    let order = system.all("BootOrderSection").map(|section| section.peek("instanceId"));
    let first = order.filter_map(|id| attached.iter().find(|item| item.peek("InstanceID") == id));
    machine.boot_from(first.map(|item| base_name(item.peek("HostResource"))));
    Ok(())
}

fn source(envelope: &Key, system: &Key, disk: &Key) -> Result<DiskSource, ImportError> {
    disk.take("diskId");
    if disk.find("parentRef").is_some() {
        return Err(ImportError::HasParent);
    } else if disk.find("fileRef").is_some() {
        return file(envelope, disk.take("fileRef"));
    }
    let mut capacity = disk.peek("capacity");
    // The capacity may be a property that the user is asked for.
    if let Some(key) = capacity.strip_prefix("${").and_then(|rest| rest.strip_suffix('}')) {
        let mut properties = [system, envelope].into_iter().flat_map(|part| part.below("Property"));
        capacity =
            properties.find(|property| property.peek("key") == key).map_or(capacity, |property| property.peek("value"));
    }
    let unit = unit_bytes(first_of([disk.peek("capacityAllocationUnits"), "byte"]));
    let size = capacity.parse::<u64>().ok().zip(unit).and_then(|(count, unit)| count.checked_mul(unit));
    size.map(DiskSource::Empty).ok_or_else(|| ImportError::setting("the capacity of a disk", capacity))
}

fn file(envelope: &Key, id: &str) -> Result<DiskSource, ImportError> {
    let file = envelope.find("References").and_then(|all| all.all("File").find(|file| file.peek("id") == id));
    let file = file.ok_or_else(|| ImportError::Damaged(format!("a disk refers to {id:?}, which is not declared")))?;
    Ok(DiskSource::File(FileReference {
        path: unescape(file.peek("href"), '%'),
        is_raw: false,
        file_bytes: file.parse("size"),
    }))
}

/// Reads a unit like `byte * 2^20`, `MegaBytes` or `MB`.
fn unit_bytes(unit: &str) -> Option<u64> {
    let Some((_byte, factor)) = unit.split_once('*') else { return 1024_u64.checked_pow(exponent(unit)?) };
    let (base, power) = factor.split_once('^').unwrap_or((factor, "1"));
    base.trim().parse::<u64>().ok()?.checked_pow(power.trim().parse().ok()?)
}

/// Reads what only the extensions of vendors describe.
fn read_settings(system: &Key, machine: &mut Machine) {
    let firmwares = [("efi", Firmware::Uefi), ("bios", Firmware::Bios)];
    let either =
        |key: &str, extra: &str| [system.flag(key), system.flag(&format!("ExtraConfig.{extra}"))].contains(&Some(true));
    machine.firmware = system.one_of("firmware", &firmwares).or(system.one_of("ExtraConfig.firmware", &firmwares));
    machine.settings.vm.secure_boot =
        either("bootOptions.efiSecureBootEnabled", "uefi.secureBoot.enabled").then_some(true);
    machine.settings.vm.hotplug =
        either("cpuHotAddEnabled", "vcpu.hotadd") | either("memoryHotAddEnabled", "mem.hotadd");
    if either("nestedHVEnabled", "vhv.enable") && !system.change("nestedHVEnabled", NESTED) {
        system.change("ExtraConfig.vhv.enable", NESTED);
    }
    if system.below("Firmware").iter().any(|firmware| firmware.peek("type").starts_with("EFI")) {
        machine.firmware = Some(Firmware::Uefi);
    }
    for module in
        system.below("TrustedPlatformModule").into_iter().filter(|module| !matches!(module.peek("type"), "" | "None"))
    {
        machine.settings.vm.tpm = Some(module.change("", TPM));
    }
    for disk in system.below("HardDisk").into_iter().filter(|disk| disk.peek("type") == "Immutable") {
        disk.change("", NONPERSISTENT);
    }
    for folder in system.below("SharedFolder") {
        folder.change("", crate::machine::SHARE);
    }
    let guest =
        ["osType", "Description"].map(|key| system.peek(&format!("OperatingSystemSection/{key}")).to_ascii_lowercase());
    if guest.iter().any(|text| text.starts_with("win") || text.contains("windows")) {
        machine.set_windows();
    }
    if system.below("RTC").iter().any(|clock| clock.peek("localOrUTC") == "UTC") {
        machine.clock = Clock::Utc;
    }
    let version = system.peek("System/VirtualSystemType").strip_prefix("vmx-").unwrap_or_default();
    let of_vmware = system.read("uuid", |text| vmx::identity(text, version, machine));
    machine.settings.identity = of_vmware.or_else(|| system.peek("Machine/uuid").parse().ok());
    machine.describe(system.peek("AnnotationSection/Annotation"));
}

/// Notes that the guest no longer gets its settings from the platform. Without a transport, it never did.
fn note_properties(envelope: &Key, system: &Key, machine: &mut Machine) {
    let has_properties = [system, envelope].iter().any(|part| !part.below("Property").is_empty());
    if has_properties
        && !system.change("transport", "the guest gets no OVF properties; configure the appliance on its console")
    {
        machine.omit("OVF properties");
    }
}
