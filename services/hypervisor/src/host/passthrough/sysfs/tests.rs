use super::*;

const CARD: &str = "sys/devices/pci0000:40/0000:40:01.1/0000:41:00.0";
const NAME: &str = "pci-10de:2204@40:01.1-00.0";

/// The files of a host.
struct Host(tempfile::TempDir);

impl Host {
    fn with_card(card: &str) -> Self {
        let host = Self(tempfile::tempdir().expect("a directory"));
        host.function("sys/devices/pci0000:40/0000:40:01.1", "0x060400");
        host.function(card, "0x030000");
        host
    }

    fn path(&self, path: &str) -> PathBuf {
        let path = self.0.path().join(path);
        fs::create_dir_all(path.parent().expect("a parent")).expect("created");
        path
    }

    fn write(&self, path: &str, content: &str) {
        fs::write(self.path(path), content).expect("written");
    }

    fn list(&self, directory: &str, target: &str) {
        let link = self.path(&format!("{directory}/{}", file_name(Path::new(target))));
        fs::create_dir_all(self.path(target)).expect("created");
        std::os::unix::fs::symlink(self.path(target), link).expect("linked");
    }

    /// Adds a PCI function to IOMMU group 7.
    fn function(&self, path: &str, class: &str) {
        for (file, content) in [("class", class), ("vendor", "0x10de"), ("device", "0x2204")] {
            self.write(&format!("{path}/{file}"), content);
        }
        self.list("sys/bus/pci/devices", path);
        self.list("groups/7/devices", path);
        std::os::unix::fs::symlink(self.path("groups/7"), self.path(path).join("iommu_group")).expect("linked");
    }

    fn find(&self, name: &str) -> Result<Vec<String>, String> {
        find(&scan(self.0.path()), name).map(HostDevice::addresses)
    }
}

#[test]
fn a_name_survives_new_bus_numbers_and_never_matches_another_model() {
    let moved = CARD.replace(":41:", ":43:");
    let host = Host::with_card(&moved);
    host.function(&moved.replace("00.0", "00.1"), "0x040300");
    assert_eq!(host.find(NAME).expect("found"), ["0000:43:00.0", "0000:43:00.1"]);
    assert_eq!(scan(host.0.path()).len(), 1);
    host.function(&moved.replace("00.0", "01.0"), "0x020000");
    assert!(host.find(NAME).expect_err("not isolated").contains("shares IOMMU group 7 with 0000:43:01.0"));
    fs::remove_file(host.path(&moved).join("iommu_group")).expect("removed");
    assert!(host.find(NAME).expect_err("no group").contains("no IOMMU"));
    host.write(&format!("{moved}/device"), "0x2205");
    assert!(host.find(NAME).expect_err("replaced").contains("it is missing"));
}

#[test]
fn every_use_by_the_host_is_found() {
    let uses = [
        ("proc/self/mountinfo", "22 1 259:2 / / rw - ext4 /dev/root rw", "nvme3n1p2"),
        ("proc/swaps", "/dev/nvme3n1p2 partition", "nvme3n1p2"),
        ("sys/block/nvme3n1/nvme3n1p2/holders/dm-0", "", "nvme3n1p2"),
        ("sys/fs/xfs/nvme3n1", "", "nvme3n1"),
        ("sys/fs/btrfs/1234/devices/nvme3n1", "", "nvme3n1"),
        ("proc/spl/kstat/zfs/tank", "", "nvme3n1p2"),
        ("sys/class/net/eth1/flags", "0x1003", "eth1"),
        ("sys/class/net/eth1/master", "", "eth1"),
        ("sys/bus/pci/devices/0000:41:00.0/boot_vga", "1", "console"),
        ("sys/bus/pci/devices/0000:41:00.0/sriov_numvfs", "4", "virtual functions"),
    ];
    for (file, content, named) in uses {
        let host = Host::with_card(CARD);
        host.list("sys/block", &format!("{CARD}/nvme/nvme0/nvme3c0n1"));
        host.list("sys/class/net", &format!("{CARD}/net/eth1"));
        host.write("sys/class/net/eth1/flags", "0x1002");
        host.write("sys/block/nvme3n1/nvme3n1p2/dev", "259:2");
        host.write("run/udev/data/b259:2", "E:ID_FS_TYPE=zfs_member\nE:ID_FS_LABEL=tank");
        host.find(NAME).expect("unused");
        host.write(file, content);
        assert!(host.find(NAME).expect_err(file).contains(named), "{file}");
    }
}

#[test]
fn usb_devices_with_the_same_serial_number_are_named_by_their_ports() {
    let host = Host::with_card(CARD);
    let plug = |port: &str| {
        let path = format!("{CARD}/usb3/3-{port}");
        let ids = [("idVendor", "10c4"), ("idProduct", "ea60"), ("serial", "../00 01")];
        for (file, content) in [("busnum", "3"), ("devnum", port), ("devpath", port)].into_iter().chain(ids) {
            host.write(&format!("{path}/{file}"), content);
        }
        host.list(USB_DEVICES, &path);
    };
    plug("2");
    assert_eq!(host.find("usb-10c4:ea60-0001").expect("unique"), ["3-2"]);
    plug("4");
    assert!(host.find("usb-10c4:ea60-0001").expect_err("ambiguous").contains("-port2"));
    assert_eq!(host.find("usb-10c4:ea60@40:01.1-00.0-port4").expect("found"), ["3-4"]);
}
