//! Devices for disks and network interfaces: virtio, or emulated hardware for guests without virtio drivers.

use std::collections::BTreeSet;

use acp_wire_api::network::VHOST_SOCKET;
use acp_wire_model::system::{DiskBus, DiskSpec, NicModel, SlotNumber, SystemSpec};
use serde_json::{Value, json};

use super::{Disk, Line, Machine, Nic, ON_ERROR, SLOT_SCSI, disc_fd, disc_name, disk_fd, drive_id, tap_fds};

/// QEMU's device for a SATA disk.
pub(crate) const SATA_DISK: &str = "ide-hd";

/// QEMU's device for a SCSI disk.
const SCSI_DISK: &str = "scsi-hd";

/// The thread that serves the virtio disks, so that they wait neither for the display nor for a migration.
const IO_THREAD: &str = "disks-thread";

/// Default boot index of the first drive. It comes after every disk, so an installer's disc only starts while nothing is installed.
const BOOT_CD: usize = 17;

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

/// Returns QEMU's device for a disk.
pub(crate) fn disk_driver(disk: &DiskSpec) -> &'static str {
    match disk.bus.unwrap_or_default() {
        DiskBus::Virtio => "virtio-blk-pci",
        DiskBus::Sata => SATA_DISK,
        DiskBus::Scsi => SCSI_DISK,
    }
}

/// Returns QEMU's device for a disk, and the properties that depend on its bus.
pub(crate) fn disk_device(
    spec: &SystemSpec,
    disk: &Disk,
    has_io_thread: bool,
) -> (&'static str, Vec<(&'static str, Value)>) {
    let declared =
        spec.disks.0.values().find(|declared| declared.slot == SlotNumber::new(disk.slot)).cloned().unwrap_or_default();
    let ssd = declared.ssd.unwrap_or(true).then(|| ("rotation_rate", json!(1)));
    let thread = has_io_thread.then(|| ("iothread", json!(IO_THREAD)));
    let (controller, port) = sata_port(disk);
    let properties = match declared.bus.unwrap_or_default() {
        DiskBus::Virtio => [("bus", json!("disks")), ("addr", json!(format!("{:#04x}", disk.slot)))]
            .into_iter()
            .chain(thread)
            .collect(),
        DiskBus::Sata => [("bus", json!(format!("sata{controller}.{port}")))].into_iter().chain(ssd).collect(),
        DiskBus::Scsi => [("bus", json!("scsi0.0")), ("scsi-id", json!(disk.slot))].into_iter().chain(ssd).collect(),
    };
    (disk_driver(&declared), properties)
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
        if machine.additions.has_io_thread {
            self.option("-object", format!("iothread,id={IO_THREAD}"));
        }
        // It always exists, so that the first SCSI disk can be hot-plugged. Its queues must not depend on the number of processors.
        self.option("-device", format!("virtio-scsi-pci,id=scsi0,num_queues=1,addr={SLOT_SCSI:#04x}"));
        let on_sata = machine.disks.iter().filter(|disk| is_sata(machine.spec, disk.slot));
        for controller in on_sata.map(|disk| sata_port(disk).0).collect::<BTreeSet<u32>>() {
            self.option("-device", format!("ich9-ahci,id=sata{controller},addr={:#04x}", SLOT_SATA + controller));
        }
        for (boot, disk) in (1..).zip(machine.disks) {
            self.layers(disk, machine.qemu, fdset);
            let slot = disk.slot;
            let (driver, properties) = disk_device(machine.spec, disk, machine.additions.has_io_thread);
            let text = |(key, value): &(&str, Value)| {
                format!("{key}={}", value.as_str().map_or_else(|| value.to_string(), str::to_owned))
            };
            let place = properties.iter().map(text).collect::<Vec<_>>().join(",");
            let boot = boot_index(machine.spec, &format!("disk.{}", disk.name), boot);
            let drive = if disk.placeholder.is_some() { crate::placeholder::name(slot) } else { disk_fd(slot, 0) };
            let serial = disk.serial();
            self.option(
                "-device",
                format!(
                    "{driver},id=disk{slot},drive={drive},serial={serial},bootindex={boot},{place},\
                     werror={ON_ERROR},rerror={ON_ERROR}"
                ),
            );
        }
    }

    /// Adds the CD drives. The first one always exists, because a drive cannot be hot-plugged, but a disc can be inserted later.
    pub(super) fn drives(&mut self, machine: &Machine<'_>, fdset: usize) {
        let spec = machine.spec;
        for drive in 0..spec.drives() {
            let mut device = format!("ide-cd,id={},bus=ide.{drive}", drive_id(drive));
            device.extend((drive == 0).then(|| format!(",bootindex={}", boot_index(spec, "cd", BOOT_CD))));
            if let Some(disc) = spec.vm.cd.get(drive) {
                self.read_only(&disc_fd(drive), &disc_name(drive, disc), fdset + drive, machine.io_of(&disc_fd(drive)));
                device.push_str(&format!(",drive={}", disc_fd(drive)));
            }
            self.option("-device", device);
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
