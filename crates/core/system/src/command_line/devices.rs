//! Devices for disks and network interfaces: virtio, or emulated hardware for guests without virtio drivers.

use std::collections::BTreeSet;

use acp_wire_api::network::VHOST_SOCKET;
use acp_wire_model::system::{DiskSpec, NicModel, SlotNumber, SystemSpec};

use super::{Disk, Line, Machine, Nic, ON_ERROR, disk_fd, tap_fds};

/// QEMU's device for a SATA disk.
pub(crate) const SATA_DISK: &str = "ide-hd";

/// QEMU's device for [`NicModel::E1000e`].
pub(crate) const E1000E: &str = "e1000e";

/// Feature of virtio cards that is switched off. Only newer kernels offer it with vhost-net, and a guest that uses it could
/// not migrate to the others.
pub(crate) const QUEUE_RESET: &str = "queue_reset";

/// PCI slot of the first SATA controller; the others follow. The controller of the chipset is not used: it has too few
/// ports, and guests would find its disks after those of the others.
const SLOT_SATA: u32 = 0x13;

/// Size of the boot ROM of a network card. It is fixed, because a migration fails if the ROM on the target is larger.
pub(crate) const ROM_BYTES: u32 = 512 << 10;

/// Number of ports of a SATA controller.
const SATA_PORTS: u32 = 6;

/// Returns whether the spec has a SATA disk in this slot.
pub(crate) fn is_sata(spec: &SystemSpec, slot: u32) -> bool {
    spec.disks.0.values().find(|disk| disk.slot == SlotNumber::new(slot)).is_some_and(DiskSpec::is_sata)
}

/// Returns QEMU's device for the network interface in this slot.
pub(crate) fn nic_driver(spec: &SystemSpec, slot: u32) -> &'static str {
    let nic = spec.nics.0.values().find(|nic| nic.slot == SlotNumber::new(slot));
    match nic.and_then(|nic| nic.model).unwrap_or_default() {
        NicModel::Virtio | NicModel::VhostUser => "virtio-net-pci",
        NicModel::E1000e => E1000E,
    }
}

/// Returns the boot index of a device. Those that the spec does not list follow in their usual order.
pub(super) fn boot_index(spec: &SystemSpec, device: &str, usual: usize) -> usize {
    spec.boot_position(device).unwrap_or(spec.vm.boot.len() + usual)
}

/// Returns the boot index of the network interface in this slot, if the spec lists it. It then has the ROM of iPXE.
pub(crate) fn network_boot(spec: &SystemSpec, slot: u32) -> Option<usize> {
    let (name, _nic) = spec.nics.0.iter().find(|(_name, nic)| nic.slot == SlotNumber::new(slot))?;
    spec.boot_position(&format!("nic.{name}"))
}

/// Returns the SATA controller and its port for a disk.
fn sata_port(disk: &Disk) -> (u32, u32) {
    let index = disk.slot.saturating_sub(1);
    (index / SATA_PORTS, index % SATA_PORTS)
}

impl Line {
    /// Adds the disks in boot order, and the SATA controllers that they need.
    pub(super) fn disks(&mut self, machine: &Machine<'_>, fdset: &mut usize) {
        let on_sata = machine.disks.iter().filter(|disk| is_sata(machine.spec, disk.slot));
        for controller in on_sata.map(|disk| sata_port(disk).0).collect::<BTreeSet<u32>>() {
            self.option("-device", format!("ich9-ahci,id=sata{controller},addr={:#04x}", SLOT_SATA + controller));
        }
        for (boot, disk) in (1..).zip(machine.disks) {
            self.layers(disk, fdset);
            let slot = disk.slot;
            let (driver, place) = if is_sata(machine.spec, slot) {
                let (controller, port) = sata_port(disk);
                (SATA_DISK, format!("bus=sata{controller}.{port}"))
            } else {
                ("virtio-blk-pci", format!("bus=disks,addr={slot:#04x}"))
            };
            let boot = boot_index(machine.spec, &format!("disk.{}", disk.name), boot);
            let (drive, serial) = (disk_fd(slot, 0), disk.serial());
            self.option(
                "-device",
                format!(
                    "{driver},id=disk{slot},drive={drive},serial={serial},bootindex={boot},{place},\
                     werror={ON_ERROR},rerror={ON_ERROR}"
                ),
            );
        }
    }

    pub(super) fn nic(&mut self, nic: &Nic, spec: &SystemSpec) {
        let Nic { slot, mac, has_vhost, queues } = nic;
        let fds: Vec<String> = tap_fds(*slot, *queues).iter().map(|tap| format!("{{fd:{tap}}}")).collect();
        let (key, multiqueue) =
            if *queues > 1 { ("fds", format!(",mq=on,vectors={}", nic.vectors())) } else { ("fd", String::new()) };
        let driver = nic_driver(spec, *slot);
        let vhost = if *has_vhost && driver != E1000E { ",vhost=on" } else { "" };
        let features = if driver == E1000E { String::new() } else { format!(",{QUEUE_RESET}=off{multiqueue}") };
        if spec.nics.0.values().any(|nic| nic.slot == SlotNumber::new(*slot) && nic.is_vhost_user()) {
            // The descriptor is a directory. QEMU waits until the switch has connected.
            let path = format!("/proc/self/fd/{}/{VHOST_SOCKET}", fds[0]);
            self.option("-chardev", format!("socket,id=net{slot},path={path},server=on,wait=off"));
            self.option("-netdev", format!("vhost-user,id=net{slot},chardev=net{slot},queues={queues}"));
        } else {
            self.option("-netdev", format!("tap,id=net{slot},{key}={}{vhost}", fds.join(":")));
        }
        let rom = network_boot(spec, *slot)
            .map_or_else(|| "romfile=".to_owned(), |boot| format!("romsize={ROM_BYTES},bootindex={boot}"));
        self.option(
            "-device",
            format!("{driver},id=nic{slot},netdev=net{slot},mac={mac},{rom},bus=nics,addr={slot:#04x}{features}"),
        );
    }
}
