//! Command line of QEMU for a system: a q35 machine with virtio devices by default. Every file and socket is an
//! inherited descriptor.
//!
//! The unit's template defines the binary, its sandbox, its user and the option against default devices. Descriptor
//! numbers are not known here: `{fd:NAME}` stands for the number of the inherited descriptor with that name, and is
//! replaced when QEMU is started.
//!
//! **Invariant**: QEMU opens only devices, so it needs no access to any other directory.

mod board;
pub(crate) mod devices;
mod discards;

use std::fmt;

use acp_base::{ByteSize, Name, Uid};
use acp_wire_model::{
    image::DiskFormat,
    system::{Firmware, SlotNumber, SystemSpec},
};
use serde_json::{Value, json};

pub use self::discards::frees_zeroed_clusters;
use crate::additions::Additions;

/// Size of TCG's translation buffer. QEMU's default is 1 GiB, which would exceed the memory limit of every small guest.
/// With 200 MiB, 150 MiB of the overhead in [`crate::limits`] remain for QEMU itself.
pub const TRANSLATION_BUFFER_MIB: u32 = 200;

/// Name of the inherited listening socket for QMP.
pub const FD_QMP: &str = "qmp";
/// Name of the inherited listening socket for the serial console.
pub const FD_CONSOLE: &str = "console";
/// Name of the inherited listening socket for the guest agent, and of its character device in QEMU.
pub const FD_AGENT: &str = "agent";
/// Name of the inherited descriptor of the console log. It must be open for appending only, because QEMU compares the
/// access mode.
pub const FD_CONSOLE_LOG: &str = "consolelog";
/// Names of the inherited descriptors of a system with UEFI: the firmware, and its variables, which are writable.
pub const FDS_FIRMWARE: [&str; 2] = ["firmware", "variables"];
/// Name of the inherited connection to the TPM.
pub const FD_TPM: &str = "tpm";

/// Name of the inherited descriptor of the disk for cloud-init.
pub const FD_SEED: &str = "seed.0";
/// Returns the name of the inherited descriptor of the disc in a drive, counted from 0.
pub fn disc_fd(drive: usize) -> String {
    format!("{}.0", drive_id(drive))
}

/// Additional arguments of a QEMU that receives a guest by migration.
pub const INCOMING: [&str; 2] = ["-incoming", "defer"];

/// Descriptor set of the console log. Those of disks follow.
const FDSET_CONSOLE_LOG: usize = 1;

/// PCI slots on the root complex. They are fixed, so that a guest finds its devices in the same place when others are
/// added or removed. Disks and network interfaces are behind one bridge each, in the permanent slots from the spec.
const SLOT_VGA: usize = 0x01;
const SLOT_SERIAL: usize = 0x02;
const SLOT_USB: usize = 0x03;
const SLOT_RNG: usize = 0x04;
const SLOT_BALLOON: usize = 0x05;
const SLOT_WATCHDOG: usize = 0x06;
const SLOT_SCSI: usize = 0x07;
const BRIDGES: [(&str, usize); 2] = [("disks", 0x10), ("nics", 0x11)];
/// Bridge of shares. It only exists in machines with shares.
const BRIDGE_SHARES: (&str, usize) = ("shares", 0x12);

/// Resources that each bridge reserves for hot-plugged devices. Without this, a bridge that is empty at boot has none,
/// and the guest cannot use devices that are added later.
const RESERVED: &str = "io-reserve=4K,mem-reserve=1M,pref64-reserve=1M";

/// Slot of the disk for cloud-init. It comes after all other disks, so that it does not change their names in the
/// guest.
const SLOT_SEED: usize = 0x1f;

/// Policy for read and write errors of a disk: the guest is paused before it sees the error, and the operation is
/// retried when it continues.
pub(crate) const ON_ERROR: &str = "stop";

/// Maximum number of bytes of a disk's name that the guest sees as its serial number.
const SERIAL_LEN_MAX: usize = 20;

/// Accelerator that executes the guest's instructions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Accelerator {
    /// KVM, which uses the host's processors.
    Kvm,
    /// TCG, QEMU's translator.
    Tcg,
    /// None: the system is a container and uses the host's processors and kernel directly.
    Native,
}

impl Accelerator {
    /// Returns the name that QEMU uses.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Kvm => "kvm",
            Self::Tcg => "tcg",
            Self::Native => "native",
        }
    }

    /// Describes the program that runs in addition to the guest and needs memory.
    pub(crate) const fn companion_program(self) -> &'static str {
        match self {
            Self::Kvm => "QEMU under kvm",
            Self::Tcg => "QEMU under tcg",
            Self::Native => "its monitor",
        }
    }
}

impl fmt::Display for Accelerator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// Layer of a disk: one file of its chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskLayer {
    /// File format.
    pub format: DiskFormat,
    /// Whether its descriptor is open for writing.
    pub writable: bool,
    /// Kind of its descriptor.
    pub io: LayerIo,
}

/// Kind of the descriptor of a layer. QEMU's options must match it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LayerIo {
    /// A file with the page cache.
    Cached,
    /// A file with direct I/O.
    Direct,
    /// A block device with direct I/O.
    Device,
    /// The same, with no more space than its disk needs. Discards would leave gaps in a qcow2 file, and so make it outgrow the device.
    ThickDevice,
}

/// Disk with its layers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Disk {
    /// Name in the spec. The guest finds it in `/dev/disk/by-id`.
    pub name: Name,
    /// Slot of the disk.
    pub slot: u32,
    /// Volume, as `POOL/VOLUME`.
    pub volume: String,
    /// Layers from the top down. Only a placeholder has none.
    pub layers: Vec<DiskLayer>,
    /// Socket of an NBD server with the backup that lies below the lowest layer, while the disk is being restored.
    pub backup: Option<String>,
    /// Size of the placeholder that the machine gets instead of the layers, if their files are still on another node.
    pub placeholder: Option<ByteSize>,
}

impl Disk {
    /// Returns the name of a layer's file in QEMU. For the top layer, it contains the volume, so that the disk can be
    /// identified.
    pub(crate) fn file_name(&self, layer: usize) -> String {
        let node = disk_fd(self.slot, layer);
        if layer == 0 { format!("{node}={}", self.volume) } else { node }
    }

    /// Returns the serial number that the guest sees.
    pub(crate) fn serial(&self) -> &str {
        let name = self.name.as_str();
        &name[..name.len().min(SERIAL_LEN_MAX)]
    }
}

/// Network interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Nic {
    /// Slot of the interface.
    pub slot: u32,
    /// MAC address.
    pub mac: String,
    /// Whether the kernel moves the packets of a virtio card (vhost-net). The guest cannot tell the difference.
    pub has_vhost: bool,
    /// Number of queues, each with a descriptor of the tap.
    pub queues: u32,
}

impl Nic {
    /// Returns the number of interrupts that a card with several queues needs: two for each, and two for control.
    pub(crate) const fn vectors(&self) -> u32 {
        2 * self.queues + 2
    }
}

/// Input for the command line.
#[derive(Clone, Debug)]
pub struct Machine<'a> {
    /// Name of the system.
    pub name: &'a Name,
    /// UID of the system.
    pub uid: Uid,
    /// Spec of the system.
    pub spec: &'a SystemSpec,
    /// Accelerator.
    pub accelerator: Accelerator,
    /// Version of QEMU; empty if it is unknown.
    pub qemu: &'a str,
    /// Processors and memory that were hot-plugged into the guest that this machine takes over.
    pub additions: &'a Additions,
    /// Current time in the time zone of the spec, like `2026-12-22T15:04:05`. Absent if the spec has no time zone.
    pub local_time: Option<&'a str>,
    /// Disks.
    pub disks: &'a [Disk],
    /// Network interfaces.
    pub nics: &'a [Nic],
    /// Names of the descriptors of discs and firmware files that are block devices.
    pub block_devices: &'a [String],
}

impl Machine<'_> {
    /// Returns the kind of the descriptor of a disc or a firmware file.
    fn io_of(&self, name: &str) -> LayerIo {
        if self.block_devices.iter().any(|device| device == name) { LayerIo::Device } else { LayerIo::Cached }
    }
}

/// Returns the name of the inherited descriptor for a layer of the disk in this slot. Layer 0 is the top.
pub fn disk_fd(disk: u32, layer: usize) -> String {
    format!("disk{disk}.{layer}")
}

/// Returns the ID of a drive in the machine.
pub(crate) fn drive_id(drive: usize) -> String {
    if drive == 0 { "cd".to_owned() } else { format!("cd{drive}") }
}

/// Access to the image of a disc.
pub(crate) const READ_ONLY: DiskLayer = DiskLayer { format: DiskFormat::Raw, writable: false, io: LayerIo::Cached };

/// Returns the name of a disc's file in QEMU. It contains the image, so that the disc can be identified.
pub(crate) fn disc_name(drive: usize, image: &Name) -> String {
    format!("{}={image}", disc_fd(drive))
}

/// Returns the name of the inherited descriptor for the tap of the interface in this slot.
pub fn tap_fd(nic: u32) -> String {
    format!("tap{nic}")
}

/// The same for each of its queues.
pub fn tap_fds(nic: u32, queues: u32) -> Vec<String> {
    std::iter::once(tap_fd(nic)).chain((1..queues).map(|queue| format!("tap{nic}.{queue}"))).collect()
}

/// Returns the name of the inherited connection to the server of the share in this slot.
pub fn share_fd(share: u32) -> String {
    format!("share{share}")
}

/// Returns QEMU's arguments without the binary. The processors are stopped until they are started with QMP.
pub fn arguments(machine: &Machine<'_>) -> Vec<String> {
    let mut line = Line(Vec::with_capacity(64));
    line.identity(machine);
    line.board(machine);
    line.channels();
    line.extras(machine.spec);
    let mut fdset = FDSET_CONSOLE_LOG + 1;
    if machine.spec.firmware() == Firmware::Uefi {
        line.firmware(machine, &mut fdset);
    }
    if machine.spec.has_tpm() {
        line.tpm();
    }
    if machine.spec.vm.watchdog {
        line.option("-device", format!("i6300esb,id=watchdog0,addr={SLOT_WATCHDOG:#04x}"));
    }
    if machine.additions.has_no_write_zeroes {
        discards::NO_WRITE_ZEROES.into_iter().for_each(|property| line.option("-global", property));
    }
    line.disks(machine, &mut fdset);
    if machine.spec.is_seeded() {
        line.seed(&mut fdset);
    }
    line.drives(machine, fdset);
    for nic in machine.nics {
        line.nic(nic, machine.spec);
    }
    if !machine.spec.shares.is_empty() {
        line.shares(machine.spec);
    }
    line.0
}

/// Returns the arguments of a QEMU that has a system's disks but no machine. It is used to copy the disks while the
/// system is off.
pub fn disks_alone(machine: &Machine<'_>) -> Vec<String> {
    let mut line = Line(Vec::with_capacity(32));
    line.identity(machine);
    line.option("-machine", "none");
    line.option("-accel", "tcg,tb-size=1");
    line.option("-display", "none");
    line.flag("-S");
    line.monitor();
    let mut fdset = FDSET_CONSOLE_LOG + 1;
    for disk in machine.disks {
        line.layers(disk, machine.qemu, &mut fdset);
    }
    line.0
}

struct Line(Vec<String>);

impl Line {
    fn option(&mut self, name: &str, value: impl Into<String>) {
        self.0.push(name.to_owned());
        self.0.push(value.into());
    }

    fn flag(&mut self, name: &str) {
        self.0.push(name.to_owned());
    }

    fn identity(&mut self, machine: &Machine<'_>) {
        self.option("-name", machine.name.as_str());
        self.option("-uuid", machine.spec.identity(machine.uid).to_string());
    }

    /// QEMU waits for its first client. Otherwise its main thread may accept the client while the thread of the monitor takes
    /// the socket over. Then one of them blocks in `accept`, or both read, and a later command gets no answer.
    fn monitor(&mut self) {
        self.option("-chardev", format!("socket,id=qmp,fd={{fd:{FD_QMP}}},server=on,wait=on"));
        self.option("-mon", "chardev=qmp,mode=control");
    }

    fn channels(&mut self) {
        self.monitor();
        self.fd_in_set(FD_CONSOLE_LOG, FDSET_CONSOLE_LOG);
        self.option(
            "-chardev",
            format!(
                "socket,id=console,fd={{fd:{FD_CONSOLE}}},server=on,wait=off,\
                 logfile=/dev/fdset/{FDSET_CONSOLE_LOG},logappend=on"
            ),
        );
        self.option("-serial", "chardev:console");
        self.option("-chardev", format!("socket,id={FD_AGENT},fd={{fd:{FD_AGENT}}},server=on,wait=off"));
        self.option("-device", format!("virtio-serial-pci,id=serial0,addr={SLOT_SERIAL:#04x}"));
        let port = "virtserialport,bus=serial0.0,name=org.qemu.guest_agent.0";
        self.option("-device", format!("{port},chardev={FD_AGENT}"));
    }

    fn extras(&mut self, spec: &SystemSpec) {
        self.option("-device", format!("VGA,id=vga0,addr={SLOT_VGA:#04x}"));
        // A tablet reports absolute positions. With a mouse, the guest's pointer would differ from the viewer's.
        self.option("-device", format!("qemu-xhci,id=usb0,addr={SLOT_USB:#04x}"));
        self.option("-device", "usb-tablet,bus=usb0.0");
        self.option("-object", "rng-builtin,id=rng0");
        self.option("-device", format!("virtio-rng-pci,rng=rng0,addr={SLOT_RNG:#04x}"));
        // Another program could take a huge page that the guest has returned. QEMU would crash when it needs the page again.
        let reporting = if spec.vm.hugepages { "off" } else { "on" };
        let balloon = "virtio-balloon-pci,id=balloon0,deflate-on-oom=on";
        self.option("-device", format!("{balloon},free-page-reporting={reporting},addr={SLOT_BALLOON:#04x}"));
        for (number, (name, slot)) in (1..).zip(BRIDGES) {
            self.option(
                "-device",
                format!("pci-bridge,id={name},chassis_nr={number},shpc=off,{RESERVED},addr={slot:#04x}"),
            );
        }
    }

    /// Adds the flash chips that [`Self::board`] uses for UEFI.
    fn firmware(&mut self, machine: &Machine<'_>, fdset: &mut usize) {
        for (node, writable) in FDS_FIRMWARE.into_iter().zip([false, true]) {
            let layer = DiskLayer { format: DiskFormat::Raw, writable, io: machine.io_of(node) };
            self.fd_in_set(node, *fdset);
            self.option("-blockdev", file_node(node, *fdset, layer).to_string());
            self.option("-blockdev", raw_node(node, writable).to_string());
            *fdset += 1;
        }
    }

    /// Adds the chain from its lowest layer up. Each layer names the node below it, and the lowest one explicitly has
    /// none, so QEMU never follows a file name in a header.
    fn layers(&mut self, disk: &Disk, qemu: &str, fdset: &mut usize) {
        let slot = disk.slot;
        if let Some(size) = disk.placeholder {
            self.option("-blockdev", crate::placeholder::node(slot, size).to_string());
        }
        for (depth, layer) in disk.layers.iter().enumerate().rev() {
            let node = disk_fd(slot, depth);
            self.option("-add-fd", format!("fd={{fd:{node}}},set={fdset},opaque={}", disk.file_name(depth)));
            self.option("-blockdev", file_node(&node, *fdset, *layer).to_string());
            let below = disk.layers.get(depth + 1).map(|_| disk_fd(slot, depth + 1));
            let mut format = format_node(&node, *layer, below.as_deref(), qemu);
            if let (None, Some(socket)) = (below, &disk.backup) {
                format["backing"] = crate::fetch::backup_node(slot, socket);
            }
            self.option("-blockdev", format.to_string());
            *fdset += 1;
        }
    }

    /// Adds the disk for cloud-init. It uses virtio, because cloud kernels have no drivers for other kinds of drives.
    fn seed(&mut self, fdset: &mut usize) {
        self.read_only(FD_SEED, FD_SEED, *fdset, LayerIo::Cached);
        self.option("-device", format!("virtio-blk-pci,id=seed,drive={FD_SEED},bus=disks,addr={SLOT_SEED:#04x}"));
        *fdset += 1;
    }

    /// Adds a raw, read-only file with a name by which it can be identified.
    fn read_only(&mut self, node: &str, name: &str, fdset: usize, io: LayerIo) {
        self.option("-add-fd", format!("fd={{fd:{node}}},set={fdset},opaque={name}"));
        self.option("-blockdev", file_node(node, fdset, DiskLayer { io, ..READ_ONLY }).to_string());
        self.option("-blockdev", raw_node(node, false).to_string());
    }

    /// Adds the shared directories. Each one uses a connection to its server.
    fn shares(&mut self, spec: &SystemSpec) {
        let (bridge, addr) = BRIDGE_SHARES;
        let number = BRIDGES.len() + 1;
        self.option(
            "-device",
            format!("pci-bridge,id={bridge},chassis_nr={number},shpc=off,{RESERVED},addr={addr:#04x}"),
        );
        for (name, share) in &spec.shares.0 {
            let Some(slot) = share.slot.map(SlotNumber::get) else { continue };
            let fd = share_fd(slot);
            self.option("-chardev", format!("socket,id={fd},fd={{fd:{fd}}}"));
            self.option(
                "-device",
                format!("vhost-user-fs-pci,id={fd}.0,chardev={fd},tag={name},bus={bridge},addr={slot:#04x}"),
            );
        }
    }

    fn fd_in_set(&mut self, name: &str, set: usize) {
        self.option("-add-fd", format!("fd={{fd:{name}}},set={set},opaque={name}"));
    }
}

/// Returns the block node for a layer's file, which is in this descriptor set.
pub(crate) fn file_node(node: &str, fdset: usize, layer: DiskLayer) -> Value {
    json!({
        "driver": if matches!(layer.io, LayerIo::Device | LayerIo::ThickDevice) { "host_device" } else { "file" },
        "node-name": format!("{node}.file"),
        "filename": format!("/dev/fdset/{fdset}"),
        "read-only": !layer.writable,
        "locking": "on",
        "discard": "unmap",
        "cache": {"direct": layer.io != LayerIo::Cached, "no-flush": false},
    })
}

/// Returns the block node for the format of a raw file.
fn raw_node(node: &str, writable: bool) -> Value {
    json!({
        "driver": "raw",
        "node-name": node,
        "file": format!("{node}.file"),
        "read-only": !writable,
        "discard": "unmap",
        "cache": {"direct": false, "no-flush": false},
    })
}

/// Returns the block node for a layer's format, on top of the node `below`, for this version of QEMU.
pub(crate) fn format_node(node: &str, layer: DiskLayer, below: Option<&str>, qemu: &str) -> Value {
    let mut options = raw_node(node, layer.writable);
    match layer.format {
        // The image of a container is not used as a layer.
        DiskFormat::Raw | DiskFormat::Oci => {}
        DiskFormat::Qcow2 => {
            options["driver"] = json!("qcow2");
            options["backing"] = json!(below);
            options["discard"] = json!(discards::of_qcow2(layer.io, qemu));
            // Zeros become a flag in the tables. `unmap` would also give up reserved space.
            options["detect-zeroes"] = json!("on");
            // QEMU uses only as much of it as the size of the disk needs.
            options["l2-cache-size"] = json!(crate::limits::TABLE_CACHE_MAX.0);
            // A scattered read then loads 4 KiB of tables instead of 64. The lowest layer may be an image with smaller clusters.
            if below.is_some() {
                options["l2-cache-entry-size"] = json!(4096);
            }
        }
    }
    options
}

#[cfg(test)]
mod tests;
