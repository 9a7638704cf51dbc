//! Open Virtualization Format (DMTF DSP0243), with the extensions of VMware and VirtualBox.

use acp_wire_model::system::{Clock, Firmware};
use roxmltree::Node;

use crate::{
    Disk, DiskSource, FileReference, ImportError, Machine,
    machine::{CD, SECURE_BOOT, TPM},
    text::{base_name, bytes, exponent, first_of, number, unescape},
    xml::{all, attribute, child_attribute, text},
};

/// Values of `ResourceType` (CIM_ResourceAllocationSettingData).
const PROCESSOR: &str = "3";
const MEMORY: &str = "4";
const ETHERNET: &str = "10";
const DRIVES: [&str; 2] = ["15", "16"];
const DISKS: [&str; 2] = ["17", "31"];

pub(crate) fn read(envelope: Node<'_, '_>) -> Result<Machine, ImportError> {
    let system = only_system(envelope)?;
    let name = first_of([text(system, "Name"), attribute(system, "id")]).to_owned();
    let mut machine = Machine { name, ..Machine::default() };
    let items = items(envelope, system);
    // VirtualBox writes the MAC addresses only in its own section.
    let adapters = all(system, "Adapter").filter(|adapter| attribute(*adapter, "enabled") == "true");
    let mut macs = adapters.map(|adapter| attribute(adapter, "MACAddress"));
    for item in items.iter().copied() {
        let (quantity, subtype) = (text(item, "VirtualQuantity"), text(item, "ResourceSubType").to_ascii_lowercase());
        match text(item, "ResourceType") {
            PROCESSOR => machine.cpus = Some(number("the number of processors", quantity)?),
            MEMORY => {
                let unit = unit_bytes(first_of([text(item, "AllocationUnits"), "MB"]));
                machine.memory_bytes = Some(bytes("the memory", quantity, unit)?);
            }
            ETHERNET => {
                let mac = first_of([text(item, "Address"), text(item, "MACAddress"), macs.next().unwrap_or_default()]);
                machine.add_nic(text(item, "Connection"), mac, subtype.contains("virtio"));
            }
            kind if DRIVES.contains(&kind) && !text(item, "HostResource").is_empty() => machine.omit(CD),
            _ if subtype.contains("tpm") => machine.omit(TPM),
            _ if subtype.contains("passthrough") && subtype.contains("pci") => machine.omit("PCI device of the host"),
            _ => {}
        }
    }
    read_disks(envelope, &items, &mut machine)?;
    read_settings(system, &mut machine);
    Ok(machine)
}

fn only_system<'a>(envelope: Node<'a, 'a>) -> Result<Node<'a, 'a>, ImportError> {
    // Version 0.9 and oVirt call the element `Content`.
    let systems: Vec<_> = all(envelope, "VirtualSystem").chain(all(envelope, "Content")).collect();
    match systems[..] {
        [system] => Ok(system),
        [] => Err(ImportError::Damaged("it describes no virtual machine".to_owned())),
        _ => Err(ImportError::Unsupported(format!(
            "it describes {} virtual machines; export each one separately, or import their disk files",
            systems.len()
        ))),
    }
}

/// Lists the hardware of the default configuration. Appliances offer several sizes, and several variants of hardware
/// for different platforms, of which the first is used.
fn items<'a>(envelope: Node<'a, 'a>, system: Node<'a, 'a>) -> Vec<Node<'a, 'a>> {
    let offered = || all(envelope, "DeploymentOptionSection").flat_map(|section| all(section, "Configuration"));
    let chosen = offered().find(|option| matches!(attribute(*option, "default"), "true" | "1"));
    let chosen = chosen.or_else(|| offered().next()).map_or("", |option| attribute(option, "id"));
    let is_item = |node: &Node<'_, '_>| matches!(node.tag_name().name(), "Item" | "StorageItem" | "EthernetPortItem");
    let applies = |item: &Node<'a, 'a>| {
        let only_for = attribute(*item, "configuration");
        (only_for.is_empty() || only_for.split_whitespace().any(|id| id == chosen))
            && !matches!(attribute(*item, "bound"), "min" | "max")
    };
    let hardware = all(system, "VirtualHardwareSection").next().unwrap_or(system);
    hardware.descendants().filter(is_item).filter(applies).collect()
}

/// Adds the disks in the order of their controllers and ports. Each is identified by its reference, never by its position.
fn read_disks<'a>(envelope: Node<'a, 'a>, items: &[Node<'a, 'a>], machine: &mut Machine) -> Result<(), ImportError> {
    let instance = |item: Node<'a, 'a>| first_of([text(item, "InstanceID"), text(item, "InstanceId")]);
    let mut attached: Vec<_> =
        items.iter().copied().filter(|item| DISKS.contains(&text(*item, "ResourceType"))).collect();
    attached.sort_by_cached_key(|disk| {
        let controller = items.iter().find(|item| instance(**item) == text(*disk, "Parent"));
        let controller =
            controller.map(|item| (text(*item, "Address").parse::<u32>().unwrap_or(0), item.range().start));
        (controller, text(*disk, "AddressOnParent").parse::<u32>().ok())
    });
    let declared: Vec<_> = all(envelope, "Disk").filter(|disk| !attribute(*disk, "diskId").is_empty()).collect();
    let id_of = |item: Node<'a, 'a>| base_name(text(item, "HostResource"));
    for id in attached.iter().map(|item| id_of(*item)) {
        let source = match declared.iter().find(|disk| attribute(**disk, "diskId") == id) {
            Some(disk) => source(envelope, *disk)?,
            None => file(envelope, id)?,
        };
        machine.disks.push(Disk { id: id.to_owned(), source, bus: None });
    }
    for id in declared.iter().map(|disk| attribute(*disk, "diskId")) {
        if !machine.disks.iter().any(|disk| disk.id == id) {
            machine.omit(format!("disk {id}, which is not attached to the machine"));
        }
    }
    let order = all(envelope, "BootOrderSection").map(|section| attribute(section, "instanceId"));
    machine.boot_from(order.filter_map(|id| attached.iter().copied().find(|item| instance(*item) == id)).map(id_of));
    Ok(())
}

fn source(envelope: Node<'_, '_>, disk: Node<'_, '_>) -> Result<DiskSource, ImportError> {
    if !attribute(disk, "parentRef").is_empty() {
        return Err(ImportError::HasParent);
    }
    let reference = attribute(disk, "fileRef");
    if !reference.is_empty() {
        return file(envelope, reference);
    }
    let mut capacity = attribute(disk, "capacity");
    // The capacity may be a property that the user is asked for.
    if let Some(key) = capacity.strip_prefix("${").and_then(|rest| rest.strip_suffix('}')) {
        let property = all(envelope, "Property").find(|property| attribute(*property, "key") == key);
        capacity = property.map_or(capacity, |property| attribute(property, "value"));
    }
    let unit = unit_bytes(first_of([attribute(disk, "capacityAllocationUnits"), "byte"]));
    bytes("the capacity of a disk", capacity, unit).map(DiskSource::Empty)
}

fn file(envelope: Node<'_, '_>, id: &str) -> Result<DiskSource, ImportError> {
    let file = all(envelope, "File").find(|file| attribute(*file, "id") == id);
    let file = file.ok_or_else(|| ImportError::Damaged(format!("a disk refers to {id:?}, which is not declared")))?;
    Ok(DiskSource::File(FileReference {
        path: unescape(attribute(file, "href"), '%'),
        is_raw: false,
        file_bytes: attribute(file, "size").parse().ok(),
    }))
}

/// Reads a unit like `byte * 2^20`, `MegaBytes` or `MB`.
fn unit_bytes(unit: &str) -> Option<u64> {
    let Some((_byte, factor)) = unit.split_once('*') else { return 1024_u64.checked_pow(exponent(unit)?) };
    let (base, power) = factor.split_once('^').unwrap_or((factor, "1"));
    base.trim().parse::<u64>().ok()?.checked_pow(power.trim().parse().ok()?)
}

/// Reads firmware and clock, which only the extensions of vendors describe.
fn read_settings(system: Node<'_, '_>, machine: &mut Machine) {
    for setting in all(system, "Config").chain(all(system, "ExtraConfig")) {
        match (attribute(setting, "key"), attribute(setting, "value").to_ascii_lowercase().as_str()) {
            ("firmware", "efi") => machine.firmware = Some(Firmware::Uefi),
            ("firmware", "bios") => machine.firmware = Some(Firmware::Bios),
            ("bootOptions.efiSecureBootEnabled" | "uefi.secureBoot.enabled", "true") => machine.omit(SECURE_BOOT),
            _ => {}
        }
    }
    if all(system, "Firmware").any(|firmware| attribute(firmware, "type").starts_with("EFI")) {
        machine.firmware = Some(Firmware::Uefi);
    }
    if all(system, "TrustedPlatformModule").any(|module| !matches!(attribute(module, "type"), "" | "None")) {
        machine.omit(TPM);
    }
    let description = all(system, "OperatingSystemSection").next().map_or("", |section| text(section, "Description"));
    let guest =
        first_of([child_attribute(system, "OperatingSystemSection", "osType"), description]).to_ascii_lowercase();
    let is_windows = guest.starts_with("win") || guest.contains("windows");
    if is_windows && !all(system, "RTC").any(|clock| attribute(clock, "localOrUTC") == "UTC") {
        machine.clock = Clock::Local;
    }
    if all(system, "Property").any(|property| attribute(property, "userConfigurable") == "true") {
        machine.omit("OVF properties: configure the appliance on its console");
    }
}
