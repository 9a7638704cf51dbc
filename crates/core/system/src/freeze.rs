//! QMP steps that put a new layer on top of each disk of a running machine, for a snapshot.
//!
//! The storage service creates and opens the files.
//!
//! **Invariant**: all disks are switched in one transaction, so the frozen layers are from the same moment.

use acp_wire_api::vmm::{BlockNode, Hardware, Step};
use acp_wire_model::image::DiskFormat;
use serde_json::json;

use crate::{
    change::{layer, plain, undone},
    command_line::{DiskLayer, LayerIo, file_node, format_node},
};

/// First descriptor set of new top layers. It is above all sets of disks at the start and of hot-plugged disks.
const FDSET_FIRST: usize = 10_000;

/// Returns the descriptor sets that new layers can use.
pub(crate) fn free_sets(has: &Hardware) -> std::ops::RangeFrom<usize> {
    let used = has.files.iter().filter_map(|file| usize::try_from(file.set).ok());
    used.map(|set| set + 1).fold(FDSET_FIRST, usize::max)..
}

/// Returns the top layer of the disk in this slot, which is the node that the guest writes to. Returns `None` if the
/// machine has no such disk.
pub fn top(has: &Hardware, slot: u32) -> Option<&BlockNode> {
    layers(has, slot).first().copied()
}

/// Returns the nodes of all layers of the disk, from the top down.
pub fn layers(has: &Hardware, slot: u32) -> Vec<&BlockNode> {
    let prefix = format!("disk{slot}.");
    let is_layer = |node: &&BlockNode| node.name.starts_with(&prefix) && !node.name.ends_with(".file");
    let mut layers: Vec<&BlockNode> = has.nodes.iter().filter(is_layer).collect();
    layers.sort_by_key(|node| layer(&node.name));
    layers
}

/// Returns the steps that put a new top layer on each of these disks, given by slot, volume and new descriptor. They take two
/// descriptors for each disk: the new layer, writable, and the current layer, read-only, because QEMU reopens it for
/// reading. The old writable descriptor of the current layer is then removed: as long as QEMU has it, it holds the
/// write lock.
pub fn steps(disks: &[(u32, String, LayerIo)], has: &Hardware) -> Option<Vec<Step>> {
    let (mut steps, mut actions, mut closed) = (Vec::new(), Vec::new(), Vec::new());
    for ((slot, volume, io), set) in disks.iter().zip(free_sets(has)) {
        let present = top(has, *slot).filter(|_top| !crate::fetch::is_incomplete(has, *slot))?.name.as_str();
        // The top layer at the start of the machine has the number 0, and layers above it have negative numbers.
        let number = layer(present) - 1;
        let node = format!("disk{slot}.{number}");
        let file = has.files.iter().find(|file| file.name.split('=').next() == Some(present))?;
        let (written, read) = (format!("{node}={volume}"), format!("{present}.read"));
        steps.push(Step {
            takes_fd: true,
            ..undone("add-fd", json!({ "fdset-id": set, "opaque": written }), "remove-fd", json!({ "fdset-id": set }))
        });
        steps.push(Step { takes_fd: true, ..plain("add-fd", json!({ "fdset-id": file.set, "opaque": read })) });
        let new = DiskLayer { format: DiskFormat::Qcow2, writable: true, io: *io };
        for options in [file_node(&node, set, new), format_node(&node, new, None)] {
            let name = json!({ "node-name": options["node-name"] });
            steps.push(undone("blockdev-add", options, "blockdev-del", name));
        }
        let written = json!({ "fdset-id": file.set, "fd": file.fd });
        // The transaction reopens only the node of the format. That of the file would keep its copy of the descriptor.
        let frozen = DiskLayer { writable: false, io: crate::merge::io_of(present, has), ..new };
        let reopen = json!({ "options": [file_node(present, usize::try_from(file.set).ok()?, frozen)] });
        closed.push(Step { may_fail: true, ..plain("blockdev-reopen", reopen) });
        closed.push(Step { may_fail: true, ..plain("remove-fd", written) });
        actions.push(json!({ "type": "blockdev-snapshot", "data": { "node": present, "overlay": node } }));
    }
    steps.push(plain("transaction", json!({ "actions": actions })));
    steps.append(&mut closed);
    Some(steps)
}

#[cfg(test)]
mod tests {
    use acp_wire_api::vmm::GivenFile;

    use super::*;

    #[test]
    fn descriptor_sets_of_disks_do_not_collide_after_many_snapshots() {
        let file = |set, name: &str| GivenFile { set, fd: 0, name: name.into() };
        let has = Hardware {
            nodes: vec![BlockNode { name: "disk1.-100".into(), size_bytes: 1 }],
            files: vec![file(10_200, "disk1.-100=default/web"), file(10_201, "disk2.-1.read")],
            ..Hardware::default()
        };
        let steps = steps(&[(1, "default/web".into(), LayerIo::Cached)], &has).expect("the disk is there");
        assert_eq!(steps[0].command.arguments["fdset-id"], 10_202);
    }

    #[test]
    fn each_freeze_adds_a_layer() {
        let node = |name: &str| BlockNode { name: name.into(), size_bytes: 1 };
        let mut has = Hardware {
            nodes: ["disk1.0", "disk1.0.file", "disk1.1", "disk1.1.file", "disk10.0"].map(node).into(),
            files: vec![GivenFile { set: 3, fd: 0, name: "disk1.0=default/web".into() }],
            ..Hardware::default()
        };
        for (present, next) in [("disk1.0", "disk1.-1"), ("disk1.-1", "disk1.-2")] {
            assert_eq!(top(&has, 1).map(|node| node.name.as_str()), Some(present));
            let steps = steps(&[(1, "default/web".into(), LayerIo::Cached)], &has).expect("the disk is there");
            let [.., switch, _reopen, close] = steps.as_slice() else { panic!("{steps:?}") };
            let switch = &switch.command.arguments["actions"][0]["data"];
            assert_eq!(*switch, json!({ "node": present, "overlay": next }));
            assert_eq!(close.command.arguments["fd"], has.files.last().expect("the top").fd, "it would keep the lock");
            assert_eq!(steps.iter().filter(|step| step.takes_fd).count(), 2);
            assert_eq!(steps[3].command.arguments["backing"], json!(null), "QEMU puts it there itself");
            has.nodes.extend([node(next), node(&format!("{next}.file"))]);
            let set = steps[0].command.arguments["fdset-id"].as_u64().and_then(|set| u32::try_from(set).ok());
            has.files.push(GivenFile { set: set.expect("a number"), fd: 7, name: format!("{next}=default/web") });
        }
        assert_eq!(steps(&[(2, "default/data".into(), LayerIo::Cached)], &has), None);
    }
}
