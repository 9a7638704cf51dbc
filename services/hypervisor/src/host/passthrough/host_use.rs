//! Finds out whether the host uses a PCI or USB device.

use std::path::{Path, PathBuf};

use acp_wire_model::device::DeviceClass;

use super::sysfs::{HostDevice, VFIO, driver, entries, file_name, linked, text};

/// Flag of a network interface that is up.
const IFF_UP: u32 = 1;

/// The disks, network interfaces and claimed USB interfaces of the host, by their directories in sysfs.
#[derive(Debug)]
pub(super) struct HostUse {
    root: PathBuf,
    disks: Vec<PathBuf>,
    links: Vec<PathBuf>,
    claimed: Vec<PathBuf>,
}

impl HostUse {
    pub(super) fn read(root: &Path) -> Self {
        let [disks, links, claimed] =
            ["sys/block", "sys/class/net", "sys/bus/usb/drivers/usbfs"].map(|directory| linked(&root.join(directory)));
        Self { root: root.to_owned(), disks, links, claimed }
    }

    /// Returns how the host uses a device, and how to end that.
    pub(super) fn of(&self, device: &HostDevice) -> Option<String> {
        let mut volumes = self.disks_of(device).into_iter().flat_map(|disk| self.with_partitions(&disk));
        if let Some(volume) = volumes.find(|volume| self.is_used(volume)) {
            return Some(disk_in_use(&file_name(&volume)));
        }
        if let Some(link) = below(device, &self.links).find(|link| is_link_used(link)) {
            let link = file_name(link);
            return Some(format!(
                "the host uses its network interface {link}; remove that from the host's configuration, and set it down"
            ));
        }
        if device.class == DeviceClass::Pci && below(device, &self.claimed).next().is_some() {
            return Some("a guest or a program uses a USB device on this controller; detach that first".to_owned());
        }
        device.functions.iter().find_map(|function| {
            if text(&function.join("sriov_numvfs")).parse().is_ok_and(|count: u32| count > 0) {
                return Some("it has virtual functions; map these instead".to_owned());
            }
            (text(&function.join("boot_vga")) == "1" && driver(function) != VFIO).then(|| {
                format!("it shows the host's console; to give that up, boot the host with vfio-pci.ids={}", device.id)
            })
        })
    }

    /// Returns the names of the disks that are connected through a device.
    pub(super) fn disks_of(&self, device: &HostDevice) -> Vec<String> {
        // With NVMe multipath, the controller has only the hidden path `nvme0c1n2` of the disk `nvme0n2`.
        let of_path = |name: &str| {
            let (subsystem, rest) = name.strip_prefix("nvme")?.split_once('c')?;
            Some(format!("nvme{subsystem}n{}", rest.split_once('n')?.1))
        };
        below(device, &self.disks).map(|disk| file_name(disk)).map(|name| of_path(&name).unwrap_or(name)).collect()
    }

    fn with_partitions(&self, disk: &str) -> Vec<PathBuf> {
        let directory = self.root.join("sys/block").join(disk);
        entries(&directory).filter(|entry| file_name(entry).starts_with(disk)).chain([directory]).collect()
    }

    /// Returns whether a disk or a partition is in use. The mount table alone would miss pools, which have no mount point.
    fn is_used(&self, volume: &Path) -> bool {
        let (name, number, at) = (file_name(volume), text(&volume.join("dev")), |path: &str| self.root.join(path));
        let (node, udev) = (format!("/dev/{name}"), text(&at(&format!("run/udev/data/b{number}"))));
        let is_listed = |table| text(&at(table)).split_whitespace().any(|word| word == number || word == node);
        let label = udev.lines().find_map(|line| line.strip_prefix("E:ID_FS_LABEL="));
        let zpool = label.filter(|_| udev.contains("E:ID_FS_TYPE=zfs_member"));
        entries(&volume.join("holders")).next().is_some()
            || ["proc/self/mountinfo", "proc/swaps"].into_iter().any(is_listed)
            || entries(&at("sys/fs")).any(|driver| driver.join(&name).exists())
            || entries(&at("sys/fs/btrfs")).any(|mounted| mounted.join("devices").join(&name).exists())
            || zpool.is_some_and(|zpool| at("proc/spl/kstat/zfs").join(zpool).exists())
    }
}

pub(super) fn disk_in_use(disk: &str) -> String {
    format!("the host uses its disk {disk}; unmount that, or remove it from its pool, array or volume group")
}

fn below<'a>(device: &'a HostDevice, paths: &'a [PathBuf]) -> impl Iterator<Item = &'a PathBuf> {
    paths.iter().filter(|path| device.functions.iter().any(|function| path.starts_with(function)))
}

fn is_link_used(link: &Path) -> bool {
    let flags = u32::from_str_radix(text(&link.join("flags")).trim_start_matches("0x"), 16);
    flags.unwrap_or(IFF_UP) & IFF_UP != 0 || link.join("master").exists()
}
