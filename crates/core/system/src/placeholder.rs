//! QMP steps for a guest that arrives before its files, because only one node can mount a mirror (ADR 0052).
//!
//! **Invariant**: the machine monitor does not start the processors while there is a placeholder. So the disks are replaced last.

use acp_base::ByteSize;
use acp_wire_api::vmm::{Hardware, PLACEHOLDER, Step};
use acp_wire_model::image::DiskFormat;
use serde_json::{Value, json};

use crate::{
    change::{disk_id, give_disk, give_file, plain, take_nodes},
    command_line::{Disk, DiskLayer, FDS_FIRMWARE, LayerIo, disk_fd},
};

/// Node and descriptor set of the UEFI variables that replace those in memory.
const VARIABLES: &str = "variables-stored";
const VARIABLES_SET: usize = 999;

/// Returns the name of the node that stands in for the disk in this slot.
pub(crate) fn name(slot: u32) -> String {
    format!("{PLACEHOLDER}{slot}")
}

/// Returns that node. Devices learn the size of their disk when they are created.
pub(crate) fn node(slot: u32, size: ByteSize) -> Value {
    json!({ "driver": "null-co", "node-name": name(slot), "size": size.0, "read-zeroes": true, "discard": "unmap" })
}

/// Returns whether the disk in this slot is still missing.
pub fn is_there(has: &Hardware, slot: u32) -> bool {
    has.nodes.iter().any(|node| node.name == name(slot))
}

/// Gives a device its disk. Takes a descriptor for each layer, the lowest first.
pub fn replace(disk: &Disk, has: &Hardware) -> Vec<Step> {
    let set = set_drive(&format!("/machine/peripheral/{}", disk_id(disk.slot)), &disk_fd(disk.slot, 0));
    [give_disk(disk, has), vec![set, plain("blockdev-del", json!({ "node-name": name(disk.slot) }))]].concat()
}

/// Gives the flash chip the file of the UEFI variables, and takes its descriptor. Returns `None` if there is nothing to replace. QEMU
/// writes the migrated content when the guest continues.
pub fn replace_variables(has: &Hardware) -> Option<Vec<Step>> {
    let is_in_memory = |name: &str| name.trim_end_matches(".file") == FDS_FIRMWARE[1];
    has.nodes.iter().find(|node| is_in_memory(&node.name))?;
    let layer = DiskLayer { format: DiskFormat::Raw, writable: true, io: LayerIo::Cached };
    let mut steps = give_file(VARIABLES, VARIABLES, VARIABLES_SET, layer, None, has).to_vec();
    steps.push(set_drive("/machine/system.flash1", VARIABLES));
    Some([steps, take_nodes(has, is_in_memory)].concat())
}

/// Returns whether the machine already has the top layer of this disk, and with it the write lock.
pub fn has_file(has: &Hardware, slot: u32) -> bool {
    has.files.iter().any(|file| file.name.split('=').next() == Some(&disk_fd(slot, 0)))
}

/// Leaves out the steps that an interrupted attempt has done, with their descriptors. Nothing is undone after a failure, because QEMU
/// closes no descriptor while its guest is paused.
pub fn remaining<T>(steps: Vec<Step>, fds: Vec<T>, has: &Hardware) -> (Vec<Step>, Vec<T>) {
    let (mut fds, mut left) = (fds.into_iter(), (Vec::new(), Vec::new()));
    for step in steps {
        let (fd, arguments) = (if step.takes_fd { fds.next() } else { None }, &step.command.arguments);
        let is_done = match step.command.execute.as_str() {
            "add-fd" => has.files.iter().any(|file| arguments["opaque"] == file.name),
            "blockdev-add" => has.nodes.iter().any(|node| arguments["node-name"] == node.name),
            _ => false,
        };
        if !is_done {
            left.1.extend(fd);
            left.0.push(Step { undo: None, ..step });
        }
    }
    left
}

fn set_drive(device: &str, node: &str) -> Step {
    plain("qom-set", json!({ "path": device, "property": "drive", "value": node }))
}
