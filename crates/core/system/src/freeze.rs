//! QMP steps that put a new layer on top of each disk of a running machine, for a snapshot.
//!
//! The storage service creates and opens the files.
//!
//! **Invariant**: all disks are switched in one transaction, so the frozen layers are from the same moment.

use acp_base::{Name, Uid, WallTime};
use acp_wire_api::{
    storage::FrozenLayer,
    vmm::{BlockNode, Hardware, Step},
};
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
        for options in [file_node(&node, set, new), format_node(&node, new, None, &has.qemu)] {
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

/// Returns whether QEMU keeps removed descriptors open, with their locks. Before 9.1, it closes them only while its guest runs, and only
/// when one is removed again. So no layers can be merged during a pause.
pub fn keeps_files(has: &Hardware) -> bool {
    has.is_paused && crate::migrate::release(&has.qemu).is_some_and(|release| release < (9, 1))
}

/// Returns the steps that remove the writable descriptors which the frozen layers of a disk still have. Their locks prevent a merge.
pub fn close(slot: u32, has: &Hardware) -> Vec<Step> {
    let named = |start: String| has.files.iter().find(|file| file.name.starts_with(&start));
    let left = layers(has, slot).into_iter().skip(1).filter_map(|node| {
        named(format!("{}.read", node.name))?;
        named(format!("{}=", node.name))
    });
    left.map(|file| plain("remove-fd", json!({ "fdset-id": file.set, "fd": file.fd }))).collect()
}

/// Returns the restore point of a backup or replica that was taken during the current pause and still is the state of all these
/// disks, given by slot, pool and volume. A QEMU that [`keeps_files`] uses it again, because the layers of new ones would pile up.
pub fn unchanged_point(
    disks: &[(u32, Name, Name)],
    frozen: &[FrozenLayer],
    has: &Hardware,
    paused_at: WallTime,
) -> Option<Uid> {
    let point = |(slot, pool, volume): &(u32, Name, Name)| {
        // A layer that QEMU has had from its start may contain the writes of an earlier run.
        let top = top(has, *slot).filter(|top| layer(&top.name) < 0)?;
        let is_below_top = |layer: &&FrozenLayer| {
            layer.depth == Some(1) && layer.volume == *volume && layer.pool.to_string() == pool.as_str()
        };
        let label = &frozen.iter().find(is_below_top)?.label;
        let is_base = label.snapshot.is_none() && label.started_ms.is_none();
        let is_empty = has.unwritten_nodes.contains(&format!("{}.file", top.name));
        (is_base && is_empty && label.taken_ms >= paused_at.0).then_some(label.restore_point)
    };
    let first = point(disks.first()?)?;
    disks.iter().all(|disk| point(disk) == Some(first)).then_some(first)
}

#[cfg(test)]
mod tests {
    use acp_base::ByteSize;
    use acp_wire_api::vmm::GivenFile;
    use acp_wire_model::snapshot::Label;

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
    fn a_restore_point_is_used_again_only_while_no_disk_has_changed() {
        let (pool, point) = (Uid::from_u128(9), Uid::from_u128(3));
        let name = |text: &str| text.parse::<Name>().expect("a name");
        let disks = [(1, "a"), (2, "b")].map(|(slot, volume)| (slot, name(&pool.to_string()), name(volume)));
        let label = Label { restore_point: point, snapshot: None, taken_ms: 50, ..Label::for_test("base") };
        let frozen = ["a", "b"].map(|volume| FrozenLayer {
            pool,
            volume: name(volume),
            size_bytes: ByteSize(1),
            label: label.clone(),
            depth: Some(1),
        });
        let nodes = ["disk1.-1", "disk1.0", "disk2.-1", "disk2.0"];
        let has = Hardware {
            nodes: nodes.map(|name| BlockNode { name: name.into(), size_bytes: 1 }).into(),
            unwritten_nodes: nodes.map(|node| format!("{node}.file")).into(),
            ..Hardware::default()
        };
        let after = |change: fn(&mut FrozenLayer, &mut Hardware)| {
            let (mut frozen, mut has) = (frozen.clone(), has.clone());
            change(&mut frozen[1], &mut has);
            unchanged_point(&disks, &frozen, &has, WallTime(40))
        };
        assert_eq!(after(|_layer, _has| {}), Some(point));
        assert_eq!(after(|_layer, has| has.unwritten_nodes.retain(|node| node != "disk2.-1.file")), None);
        assert_eq!(after(|_layer, has| has.nodes.retain(|node| node.name != "disk2.-1")), None);
        assert_eq!(after(|layer, _has| layer.label.taken_ms = 30), None, "the firmware state may have changed");
        assert_eq!(after(|layer, _has| layer.depth = Some(2)), None);
        assert_eq!(after(|layer, _has| layer.label.restore_point = Uid::from_u128(4)), None);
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
