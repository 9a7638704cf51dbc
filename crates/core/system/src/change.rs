//! Hot-plugging: compares the hardware of a running machine with its spec, and creates the QMP steps for each
//! difference.
//!
//! The driver opens volumes and taps and executes the steps. If a step fails, it undoes the previous ones.
//!
//! **Invariant**: nothing is remembered. The remains of an interrupted change are visible in [`Hardware`], and are
//! removed before anything is added in their place.

use std::collections::BTreeSet;

use acp_base::Name;
use acp_wire_api::vmm::{Command, Hardware, PROBE_SLOT, Step};
use acp_wire_model::{
    resource::BoundedU32,
    system::{DRIVES_MAX, DiskSpec, SystemSpec},
};
use serde_json::{Value, json};

use crate::{
    command_line::{
        Disk, DiskLayer, LayerIo, Nic, ON_ERROR, READ_ONLY,
        devices::{
            E1000E, QUEUE_RESET, ROM_BYTES, SATA_DISK, disk_device, disk_driver, is_sata, network_boot, nic_driver,
        },
        disc_fd, disc_name, disk_fd, drive_id, file_node, format_node, tap_fd, tap_fds,
    },
    freeze,
    write_limit::WriteLimit,
};

/// First descriptor set of hot-plugged disks. It is far above those that the machine was started with.
const FDSET_FIRST: usize = 1_000;

/// Number of descriptor sets that are reserved for a disk. A chain never has that many layers.
const FDSETS_OF_DISK: usize = 100;

/// Change of one part of a machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Remove the disk in this slot, or its remains.
    TakeDisk(u32),
    /// Remove the network interface in this slot, or its remains.
    TakeNic(u32),
    /// Add the disk with this name.
    PlugDisk(Name),
    /// Add the network interface with this name.
    PlugNic(Name),
    /// Show the guest the new size of the disk with this name.
    GrowDisk(Name),
    /// Insert another disc into the drive with this number, or remove the disc.
    ChangeDisc(usize),
}

/// Returns the differences between the hardware and the spec. Removals come first, because a new device may need the
/// slot.
pub fn changes(spec: &SystemSpec, has: &Hardware) -> Vec<Change> {
    let (mut taken, mut plugged) = (Vec::new(), Vec::new());
    let mut disks_kept = Vec::new();
    for (name, disk) in &spec.disks.0 {
        let Some((slot, (pool, volume))) = disk.slot.zip(disk.place()) else { continue };
        let slot = slot.get();
        // The name of the top layer's file contains the volume. The number of the top layer changes with each snapshot.
        let (node, volume) = (format!("disk{slot}."), format!("{pool}/{volume}"));
        let is_its = |name: &str| name.split_once('=').is_some_and(|(at, of)| at.starts_with(&node) && of == volume);
        let is_there =
            has.devices.iter().any(|device| device.id == disk_id(slot) && device.driver == disk_driver(disk));
        if !is_there || !has.files.iter().any(|given| is_its(&given.name)) {
            plugged.push(Change::PlugDisk(name.clone()));
            continue;
        }
        disks_kept.push(slot);
        let shown = freeze::top(has, slot).map_or(0, |node| node.size_bytes);
        if disk.size_bytes.is_some_and(|size| size.bytes() > shown) {
            plugged.push(Change::GrowDisk(name.clone()));
        }
    }
    let mut nics_kept = Vec::new();
    for (name, nic) in &spec.nics.0 {
        let Some(slot) = nic.slot.map(BoundedU32::get) else { continue };
        let is_there = |device: &acp_wire_api::vmm::Device| {
            device.id == nic_id(slot)
                && (device.driver == E1000E) == (nic_driver(spec, slot) == E1000E)
                && device.mac.as_deref().map(str::to_lowercase) == nic.mac.as_deref().map(str::to_lowercase)
        };
        if has.devices.iter().any(is_there) {
            nics_kept.push(slot);
        } else {
            plugged.push(Change::PlugNic(name.clone()));
        }
    }
    taken.extend(has.disk_slots().filter(|slot| !disks_kept.contains(slot)).map(Change::TakeDisk));
    taken.extend(has.slots("nic").filter(|slot| !nics_kept.contains(slot)).map(Change::TakeNic));
    taken.dedup();
    taken.extend(plugged);
    let drives = (0..DRIVES_MAX).filter(|drive| *drive == 0 || has.has_device(&drive_id(*drive)));
    taken.extend(drives.filter(|drive| !has_disc(has, *drive, spec.vm.cd.get(*drive))).map(Change::ChangeDisc));
    taken
}

/// Returns whether a change must wait for a restart because its slot has a SATA disk, now or in the spec. QEMU cannot
/// hot-plug those. A disk that changes its bus stays as it is, so that the guest does not lose it in the meantime.
pub fn concerns_sata(change: &Change, spec: &SystemSpec, has: &Hardware) -> bool {
    let slot = match change {
        Change::TakeDisk(slot) => Some(*slot),
        Change::PlugDisk(name) => spec.disks.0.get(name).and_then(|disk| Some(disk.slot?.get())),
        _ => None,
    };
    let changes_bus = |slot: u32| {
        let declared = spec.disks.0.values().find(|disk| disk.slot.map(BoundedU32::get) == Some(slot));
        let present = has.devices.iter().find(|device| device.id == disk_id(slot));
        declared.zip(present).is_some_and(|(disk, device)| device.driver != disk_driver(disk))
    };
    slot.is_some_and(|slot| is_sata(spec, slot) || has.has_sata_disk(slot) || changes_bus(slot))
}

fn has_disc(has: &Hardware, drive: usize, wanted: Option<&Name>) -> bool {
    let there = has.files.iter().find(|file| file.name.starts_with(&disc_fd(drive))).map(|file| &file.name);
    there == wanted.map(|image| disc_name(drive, image)).as_ref()
}

/// Replaces the disc in the drive, even if the guest has locked it. Takes the descriptor of the new image.
pub fn change_disc(number: usize, disc: Option<(&Name, LayerIo)>, has: &Hardware) -> Vec<Step> {
    let node = disc_fd(number);
    let drive = |execute: &str, more: Value| {
        let mut arguments = json!({ "id": drive_id(number) });
        acp_wire_model::merge(&mut arguments, &more);
        plain(execute, arguments)
    };
    let mut steps =
        vec![drive("blockdev-open-tray", json!({ "force": true })), drive("blockdev-remove-medium", json!({}))];
    steps.extend(take_nodes(has, |name| name.starts_with(&node)));
    if let Some((disc, io)) = disc {
        steps.extend(give_file(
            &node,
            &disc_name(number, disc),
            FDSET_FIRST + number,
            DiskLayer { io, ..READ_ONLY },
            None,
            has,
        ));
        steps.push(drive("blockdev-insert-medium", json!({ "node-name": node })));
    }
    steps.push(drive("blockdev-close-tray", json!({})));
    steps
}

/// Adds a file to the machine, with the driver for its format. Takes its descriptor.
pub(crate) fn give_file(
    node: &str,
    name: &str,
    set: usize,
    layer: DiskLayer,
    below: Option<&str>,
    has: &Hardware,
) -> [Step; 3] {
    let give = json!({ "fdset-id": set, "opaque": name });
    let add = |options: Value| {
        let name = json!({ "node-name": options["node-name"] });
        undone("blockdev-add", options, "blockdev-del", name)
    };
    [
        Step { takes_fd: true, ..undone("add-fd", give, "remove-fd", json!({ "fdset-id": set })) },
        add(file_node(node, set, layer)),
        add(format_node(node, layer, below, &has.qemu)),
    ]
}

/// Removes the selected nodes from the top down, then their files.
pub(crate) fn take_nodes(has: &Hardware, is_such: impl Fn(&str) -> bool) -> Vec<Step> {
    let mut nodes: Vec<&str> = has.nodes.iter().map(|node| node.name.as_str()).filter(|name| is_such(name)).collect();
    // For example `disk1.0`, `disk1.0.file`, `disk1.1`: each node before the one below it.
    nodes.sort_by_key(|name| (layer(name), name.len()));
    let nodes = nodes.into_iter().map(|name| plain("blockdev-del", json!({ "node-name": name })));
    let files: BTreeSet<u32> = has.files.iter().filter(|file| is_such(&file.name)).map(|file| file.set).collect();
    nodes.chain(files.into_iter().map(|set| plain("remove-fd", json!({ "fdset-id": set })))).collect()
}

/// Removes the disk in this slot: the device, then the nodes from the top down, then the files.
pub fn take_disk(slot: u32, has: &Hardware) -> Vec<Step> {
    let id = disk_id(slot);
    let device = has.has_device(&id).then(|| unplug(&id));
    device.into_iter().chain(take_nodes(has, |name| is_of(name, slot))).collect()
}

/// Adds a disk. Takes a descriptor for each of its layers, the lowest first.
pub fn plug_disk(disk: &Disk, spec: &SystemSpec, has: &Hardware) -> Vec<Step> {
    let (slot, (driver, properties)) = (disk.slot, disk_device(spec, disk, has.has_io_thread));
    let mut device = json!({
        "driver": driver, "id": disk_id(slot), "drive": disk_fd(slot, 0), "serial": disk.serial(), "werror": ON_ERROR, "rerror": ON_ERROR,
    });
    properties.into_iter().for_each(|(key, value)| device[key] = value);
    [give_disk(disk, has), vec![plain("device_add", device)]].concat()
}

/// Adds the layers of a disk without its device.
pub(crate) fn give_disk(disk: &Disk, has: &Hardware) -> Vec<Step> {
    let (slot, mut steps) = (disk.slot, Vec::new());
    let place = usize::try_from(slot).unwrap_or_default();
    for (depth, layer) in disk.layers.iter().enumerate().rev() {
        let node = disk_fd(slot, depth);
        let set = FDSET_FIRST + place * FDSETS_OF_DISK + depth;
        let below = disk.layers.get(depth + 1).map(|_| disk_fd(slot, depth + 1));
        steps.extend(give_file(&node, &disk.file_name(depth), set, *layer, below.as_deref(), has));
    }
    steps
}

/// Adds a small virtio disk that contains zeros and stores nothing, unless the machine has it.
pub fn plug_probe(has: &Hardware) -> Vec<Step> {
    let (id, node) = (disk_id(PROBE_SLOT), disk_fd(PROBE_SLOT, 0));
    if has.has_device(&id) {
        return Vec::new();
    }
    let zeros = json!({ "driver": "null-co", "node-name": node, "size": 1 << 20, "read-zeroes": true });
    let device =
        json!({ "driver": "virtio-blk-pci", "id": id, "drive": node, "bus": "disks", "addr": address(PROBE_SLOT) });
    [take_disk(PROBE_SLOT, has), vec![plain("blockdev-add", zeros), plain("device_add", device)]].concat()
}

/// Shows the guest the new size of a disk.
pub fn grow_disk(slot: u32, size_bytes: u64, has: &Hardware) -> Vec<Step> {
    let top = freeze::top(has, slot).map_or_else(|| disk_fd(slot, 0), |node| node.name.clone());
    vec![plain("block_resize", json!({ "node-name": top, "size": size_bytes }))]
}

/// Sets or removes the limits of all disks of a machine. They apply to the devices, so backups and copies are not limited.
/// `writes` is a lower limit for a migration.
pub fn limit_disks(spec: &SystemSpec, has: &Hardware, writes: Option<WriteLimit>) -> Vec<Step> {
    let limit = |disk: &DiskSpec| {
        let slot = disk.slot.map(BoundedU32::get).filter(|slot| has.has_device(&disk_id(*slot)))?;
        let inner =
            if has.devices.iter().any(|device| device.id == disk_id(slot) && device.driver.starts_with("virtio")) {
                "/virtio-backend"
            } else {
                ""
            };
        let mut limits = json!({ "id": format!("/machine/peripheral/{}{inner}", disk_id(slot)) });
        for (name, own, lower) in [
            ("iops", disk.iops.map(|iops| u64::from(iops.get())), writes.map(|limit| limit.requests_per_s)),
            ("bps", disk.rate_bytes.map(|rate| rate.0), writes.map(|limit| limit.bytes_per_s)),
        ] {
            // QEMU takes either a total, or one limit for each direction. 0 is no limit.
            let apart = lower.map(|lower| [0, own.unwrap_or(0), own.unwrap_or(lower).min(lower)]);
            for (suffix, value) in ["", "_rd", "_wr"].into_iter().zip(apart.unwrap_or_else(|| [own.unwrap_or(0), 0, 0]))
            {
                limits[format!("{name}{suffix}")] = json!(value);
            }
        }
        Some(plain("block_set_io_throttle", limits))
    };
    spec.disks.0.values().filter_map(limit).collect()
}

/// Plugs the virtual cable of each network interface in, or pulls it.
pub fn set_links(spec: &SystemSpec, has: &Hardware) -> Vec<Step> {
    let slots = spec.nics.0.values().filter_map(|nic| Some((nic.slot?.get(), nic.is_connected())));
    slots.filter(|(slot, _is_up)| has.has_device(&nic_id(*slot))).map(|(slot, is_up)| set_link(slot, is_up)).collect()
}

fn set_link(slot: u32, is_up: bool) -> Step {
    plain("set_link", json!({ "name": nic_id(slot), "up": is_up }))
}

/// Removes the network interface in this slot.
pub fn take_nic(slot: u32, has: &Hardware) -> Vec<Step> {
    let id = nic_id(slot);
    let device = has.has_device(&id).then(|| unplug(&id));
    device.into_iter().chain(forget_tap(slot)).collect()
}

/// Adds a network interface. Takes a descriptor of its tap for each queue.
pub fn plug_nic(nic: &Nic, spec: &SystemSpec) -> Vec<Step> {
    let Nic { slot, mac, has_vhost, queues } = nic;
    let (taps, back, driver) = (tap_fds(*slot, *queues), format!("net{slot}"), nic_driver(spec, *slot));
    let mut netdev = json!({ "type": "tap", "id": back });
    netdev[if *queues > 1 { "fds" } else { "fd" }] = json!(taps.join(":"));
    let mut device = json!({
        "driver": driver, "id": nic_id(*slot), "netdev": back, "mac": mac, "bus": "nics", "addr": address(*slot),
    });
    match network_boot(spec, *slot) {
        Some(_index) => device["romsize"] = json!(ROM_BYTES),
        None => device["romfile"] = json!(""),
    }
    if driver != E1000E {
        (netdev["vhost"], device[QUEUE_RESET]) = (json!(has_vhost), json!(false));
    }
    if *queues > 1 {
        (device["mq"], device["vectors"]) = (json!(true), json!(nic.vectors()));
    }
    let give =
        |tap| Step { takes_fd: true, ..undone("getfd", json!({ "fdname": tap }), "closefd", json!({ "fdname": tap })) };
    let add = [undone("netdev_add", netdev, "netdev_del", json!({ "id": back })), plain("device_add", device)];
    let is_pulled = spec.nics.0.values().any(|nic| nic.slot.map(BoundedU32::get) == Some(*slot) && !nic.is_connected());
    taps.into_iter().map(give).chain(add).chain(is_pulled.then(|| set_link(*slot, false))).collect()
}

/// Like [`forget_tap`], for a tap with several queues.
pub fn forget_queues(slot: u32, queues: u32) -> Vec<Step> {
    let close = |tap| Step { may_fail: true, ..plain("closefd", json!({ "fdname": tap })) };
    forget_tap(slot).into_iter().chain(tap_fds(slot, queues).into_iter().skip(1).map(close)).collect()
}

/// Sets whether a reset of the machine ends QEMU. Then the hypervisor starts it again, with pending changes applied.
pub fn end_at_reset(ends: bool) -> Vec<Step> {
    vec![plain("set-action", json!({ "reboot": if ends { "shutdown" } else { "reset" } }))]
}

/// Removes the remains of a network interface without a device. Until then, its tap cannot be opened again.
pub fn forget_tap(slot: u32) -> Vec<Step> {
    let steps = [
        plain("netdev_del", json!({ "id": format!("net{slot}") })),
        plain("closefd", json!({ "fdname": tap_fd(slot) })),
    ];
    steps.map(|step| Step { may_fail: true, ..step }).into()
}

pub(crate) fn unplug(id: &str) -> Step {
    Step { until_gone: Some(id.to_owned()), ..plain("device_del", json!({ "id": id })) }
}

pub(crate) fn plain(execute: &str, arguments: Value) -> Step {
    Step {
        command: command(execute, arguments),
        takes_fd: false,
        may_fail: false,
        until_gone: None,
        until_ended: None,
        until_migrated: false,
        undo: None,
    }
}

pub(crate) fn undone(execute: &str, arguments: Value, undo: &str, undo_arguments: Value) -> Step {
    Step { undo: Some(command(undo, undo_arguments)), ..plain(execute, arguments) }
}

fn command(execute: &str, arguments: Value) -> Command {
    Command { execute: execute.to_owned(), arguments }
}

pub(crate) fn disk_id(slot: u32) -> String {
    format!("disk{slot}")
}

fn nic_id(slot: u32) -> String {
    format!("nic{slot}")
}

fn address(slot: u32) -> String {
    format!("{slot:#04x}")
}

/// Returns whether a node or file belongs to the disk in this slot.
pub(crate) fn is_of(name: &str, slot: u32) -> bool {
    name.strip_prefix(&disk_id(slot)).is_some_and(|rest| rest.starts_with('.'))
}

/// Returns the number of the layer that a node belongs to. The top layer at the start of the machine is 0, and layers
/// that were added above it later have negative numbers.
pub(crate) fn layer(node: &str) -> i64 {
    node.split('.').nth(1).and_then(|layer| layer.parse().ok()).unwrap_or(i64::MAX)
}

/// Finds devices and slots in the hardware of a machine.
trait Slots {
    fn has_device(&self, id: &str) -> bool;
    fn has_sata_disk(&self, slot: u32) -> bool;
    fn slots(&self, prefix: &'static str) -> impl Iterator<Item = u32>;
    fn disk_slots(&self) -> impl Iterator<Item = u32>;
}

impl Slots for Hardware {
    fn has_device(&self, id: &str) -> bool {
        self.devices.iter().any(|device| device.id == id)
    }

    fn has_sata_disk(&self, slot: u32) -> bool {
        self.devices.iter().any(|device| device.id == disk_id(slot) && device.driver == SATA_DISK)
    }

    fn slots(&self, prefix: &'static str) -> impl Iterator<Item = u32> {
        self.devices.iter().filter_map(move |device| device.id.strip_prefix(prefix)?.parse().ok())
    }

    /// Also contains slots where only a node or a file remains.
    fn disk_slots(&self) -> impl Iterator<Item = u32> {
        let ids = self.devices.iter().map(|device| device.id.as_str());
        let names = ids.chain(self.nodes.iter().map(|node| node.name.as_str()));
        let names = names.chain(self.files.iter().map(|file| file.name.as_str()));
        let slot = |name: &str| name.strip_prefix("disk")?.split('.').next()?.parse().ok();
        names.filter_map(slot).collect::<BTreeSet<u32>>().into_iter()
    }
}

#[cfg(test)]
mod tests;
