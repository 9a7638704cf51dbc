//! Finds the PCI and USB devices of the host. Needs no privileges, and wakes up no device.
//!
//! A name contains the IDs of a device and its position, like `pci-10de:2204@40:01.1-00.0`. The position lists the slots from
//! the root bus down. It has no other bus numbers, because these change when another card is added.

use std::{
    fs,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use acp_wire_model::device::DeviceClass;

use super::host_use::HostUse;

/// Driver of PCI devices that guests can use.
pub(crate) const VFIO: &str = "vfio-pci";

/// Directory with a link to each USB device, below the root directory.
pub(crate) const USB_DEVICES: &str = "sys/bus/usb/devices";

/// Classes that are internal parts of processors and chipsets if Intel or AMD makes them. A server has hundreds.
const INTERNAL_CLASSES: [&str; 8] = ["00", "05", "08", "0c05", "0c80", "11", "13", "ff"];

/// Maximum length of a text that a USB device reports about itself.
const TEXT_LEN_MAX: usize = 64;

/// A PCI or USB device.
#[derive(Clone, Debug, Default)]
pub(crate) struct HostDevice {
    pub(crate) class: DeviceClass,
    /// Name with the position.
    positional_name: String,
    /// Name of a USB device with its serial number.
    serial_name: Option<String>,
    /// Whether another device has the same serial number.
    is_ambiguous: bool,
    /// Vendor and product ID, like `10de:2204`.
    pub(crate) id: String,
    /// Model of a USB device.
    pub(crate) model: String,
    /// Directories in sysfs: one for each function of a PCI device in its IOMMU group.
    pub(crate) functions: Vec<PathBuf>,
    /// Device file that QEMU uses.
    pub(crate) node: String,
    /// Number that changes each time that a USB device is plugged in.
    pub(crate) connection: u64,
    /// Why the device cannot be passed through.
    pub(crate) obstacle: Option<String>,
}

impl HostDevice {
    pub(crate) fn name(&self) -> &str {
        self.serial_name.as_ref().filter(|_| !self.is_ambiguous).unwrap_or(&self.positional_name)
    }

    pub(crate) fn has_name(&self, name: &str) -> bool {
        self.name() == name || self.positional_name == name
    }

    /// Like [`Self::has_name`], but also accepts an ambiguous name. A guest keeps its device when a second one is plugged in.
    pub(crate) fn matches(&self, name: &str) -> bool {
        self.has_name(name) || self.serial_name.as_deref() == Some(name)
    }

    /// Returns the kernel's names of its functions, like `0000:41:00.0`.
    pub(crate) fn addresses(&self) -> Vec<String> {
        self.functions.iter().map(|function| file_name(function)).collect()
    }

    /// Whether all its functions have the driver for guests.
    pub(crate) fn is_bound(&self) -> bool {
        self.functions.iter().all(|function| driver(function) == VFIO)
    }

    pub(crate) fn lacks_reset(&self) -> bool {
        self.class == DeviceClass::Pci && !self.functions.iter().any(|function| function.join("reset").exists())
    }
}

/// Lists all devices. `root` contains `sys`, `proc` and `run`.
pub(crate) fn scan(root: &Path) -> Vec<HostDevice> {
    let pci = linked(&root.join("sys/bus/pci/devices")).into_iter().filter_map(|path| pci(&path));
    let usb = linked(&root.join(USB_DEVICES)).into_iter().filter_map(|path| usb(&path));
    let mut devices: Vec<HostDevice> = pci.chain(usb).collect();
    let serials: Vec<String> = devices.iter().filter_map(|device| device.serial_name.clone()).collect();
    let host = HostUse::read(root);
    for device in &mut devices {
        device.is_ambiguous = serials.iter().filter(|serial| device.serial_name.as_ref() == Some(serial)).count() > 1;
        device.obstacle = host.of(device).or(device.obstacle.take());
    }
    devices
}

/// Returns the device with this name, or why it cannot be used.
pub(crate) fn find<'a>(devices: &'a [HostDevice], name: &str) -> Result<&'a HostDevice, String> {
    if let Some(device) = devices.iter().find(|device| device.has_name(name)) {
        return device.obstacle.clone().map_or(Ok(device), Err);
    }
    let is_similar = |device: &&HostDevice| name.get(4..).is_some_and(|rest| rest.starts_with(&device.id));
    Err(match devices.iter().find(is_similar) {
        Some(other) => format!("it is missing; plug it in, or change the mapping if it is now {}", other.name()),
        None => "it is missing; plug it in, or remove it from the mapping".to_owned(),
    })
}

/// Describes a PCI function if it is the first one of its slot in its IOMMU group.
fn pci(path: &Path) -> Option<HostDevice> {
    let hex = |path: &Path, file| text(&path.join(file)).trim_start_matches("0x").to_owned();
    let (class, vendor) = (hex(path, "class"), hex(path, "vendor"));
    let is_internal = INTERNAL_CLASSES.iter().any(|internal| class.starts_with(internal));
    if class.starts_with("06") || is_internal && ["8086", "1022"].contains(&vendor.as_str()) {
        return None;
    }
    let group = link_name(&path.join("iommu_group"));
    let members = if group.is_empty() { vec![path.to_owned()] } else { linked(&path.join("iommu_group/devices")) };
    // Bridges to PCI buses may stay with the host. Other bridges belong to the chipset, and must never be taken.
    let members = members.into_iter().filter(|member| !hex(member, "class").starts_with("0604"));
    let is_own = |member: &PathBuf| member.file_stem() == path.file_stem() && !hex(member, "class").starts_with("06");
    let (functions, others): (Vec<_>, Vec<_>) = members.partition(is_own);
    functions.first().filter(|first| *first == path)?;
    let obstacle = if group.is_empty() {
        Some(
            "the host has no IOMMU; enable VT-d or AMD-Vi in its firmware, and boot Intel hosts with intel_iommu=on"
                .to_owned(),
        )
    } else {
        others.first().map(|other| {
            format!(
                "it shares IOMMU group {group} with {}; use another slot, or enable ACS in the firmware",
                file_name(other)
            )
        })
    };
    let id = format!("{vendor}:{}", hex(path, "device"));
    Some(HostDevice {
        class: DeviceClass::Pci,
        positional_name: format!("pci-{id}@{}", position(path)),
        node: format!("/dev/vfio/{group}"),
        id,
        functions,
        obstacle,
        ..HostDevice::default()
    })
}

/// Describes a USB device, unless it is a hub or an interface.
fn usb(path: &Path) -> Option<HostDevice> {
    let read = |file| text(&path.join(file));
    let (bus, number) = (read("busnum").parse::<u32>().ok()?, read("devnum").parse::<u32>().ok()?);
    if read("bDeviceClass") == "09" {
        return None;
    }
    let id = format!("{}:{}", read("idVendor"), read("idProduct"));
    let serial: String = read("serial").chars().filter(char::is_ascii_alphanumeric).take(TEXT_LEN_MAX).collect();
    let model = format!("{} {}", read("manufacturer"), read("product"));
    // A controller numbers its ports for USB 2 and for USB 3 separately.
    let port = if read("speed").parse().is_ok_and(|mbit: u32| mbit >= 5_000) { "ss" } else { "port" };
    Some(HostDevice {
        class: DeviceClass::Usb,
        positional_name: format!("usb-{id}@{}-{port}{}", position(path), read("devpath")),
        serial_name: (!serial.is_empty()).then(|| format!("usb-{id}-{serial}")),
        id,
        model: model.trim().chars().filter(|character| !character.is_control()).take(TEXT_LEN_MAX).collect(),
        functions: vec![path.to_owned()],
        node: format!("/dev/bus/usb/{bus:03}/{number:03}"),
        connection: fs::metadata(path).ok()?.ino(),
        ..HostDevice::default()
    })
}

/// Returns the position of the last PCI function in a path.
fn position(path: &Path) -> String {
    let addresses = path.iter().filter_map(|part| part.to_str()).filter(|part| part.matches(':').count() == 2);
    let bus = |address: &str| address.rsplit(':').nth(1).and_then(|bus| u8::from_str_radix(bus, 16).ok());
    let mut parts = Vec::new();
    for address in addresses {
        parts.push(match address.rsplit_once(':') {
            Some((_bus, slot)) if !parts.is_empty() => slot.to_owned(),
            _ => address.trim_start_matches("0000:").to_owned(),
        });
    }
    // The virtual functions of one card can fill several buses, and then have the same slots.
    let buses = bus(&file_name(path)).zip(bus(&link_name(&path.join("physfn"))));
    parts.extend(buses.filter(|(own, card)| own > card).map(|(own, card)| format!("bus{}", own - card)));
    parts.join("-")
}

/// Returns the name of a device's driver; empty if it has none.
pub(crate) fn driver(path: &Path) -> String {
    link_name(&path.join("driver"))
}

fn link_name(link: &Path) -> String {
    file_name(&fs::read_link(link).unwrap_or_default())
}

pub(crate) fn file_name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

/// Returns the content of a file; empty if it cannot be read.
pub(crate) fn text(path: &Path) -> String {
    String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).trim().to_owned()
}

/// Lists a directory; empty if it cannot be read.
pub(crate) fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}

/// Returns the targets of the links in a directory, sorted.
pub(crate) fn linked(directory: &Path) -> Vec<PathBuf> {
    let mut targets: Vec<PathBuf> = entries(directory).filter_map(|link| link.canonicalize().ok()).collect();
    targets.sort();
    targets
}

#[cfg(test)]
mod tests;
