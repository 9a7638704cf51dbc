//! QMP steps that merge two frozen layers below a disk of a running machine, whose QEMU has them open.
//!
//! The storage service selects the layers and renames the files. A merge has four parts: [`commit`], [`remove_upper`],
//! [`restore`] and [`close`]. The last three follow from the state of QEMU alone, so they also complete a merge that was
//! interrupted at any step.
//!
//! **Invariant**: no step changes the content of the disk. At the end of a merge, QEMU writes the header of the layer
//! above both. If it cannot, it exits, and the guest with it. So that layer is opened for writing first. Afterwards the
//! writable descriptors are removed: as long as QEMU has them, it holds the write lock, and nobody can open the layer
//! for writing again, not even QEMU.

use acp_wire_api::{
    storage::Merge,
    vmm::{GivenFile, Hardware, Step},
};
use acp_wire_model::image::DiskFormat;
use serde_json::json;

use crate::{
    change::plain,
    command_line::{DiskLayer, LayerIo, file_node, format_node},
    freeze,
};

/// ID of the job. There is never more than one, since only one operation at a time changes the disks of a system.
const JOB: &str = "merge";

/// Suffix of the descriptors that are open for writing. For the lower layer, the fields of [`PendingMerge`] follow.
const WRITTEN: &str = ".write";

/// File of the chain, as QEMU has it.
struct File<'a> {
    node: &'a str,
    set: usize,
    io: LayerIo,
    /// Version of QEMU.
    qemu: &'a str,
    /// Node of the layer below it.
    below: Option<&'a str>,
}

impl File<'_> {
    /// Returns the options that reopen the file, read-only or writable.
    fn reopened(&self, writable: bool) -> serde_json::Value {
        let layer = DiskLayer { format: DiskFormat::Qcow2, writable, io: self.io };
        json!({ "options": [file_node(self.node, self.set, layer), format_node(self.node, layer, self.below, self.qemu)] })
    }
}

pub(crate) fn io_of(node: &str, has: &Hardware) -> LayerIo {
    match format!("{node}.file") {
        file if has.device_nodes.contains(&file) => LayerIo::Device,
        file if has.direct_nodes.contains(&file) => LayerIo::Direct,
        _ => LayerIo::Cached,
    }
}

/// Returns the descriptor set of a node.
fn set_of(node: &str, has: &Hardware) -> Option<u32> {
    let is_its =
        |name: &str| name.strip_prefix(node).is_some_and(|rest| rest.is_empty() || rest.starts_with(['=', '.']));
    has.files.iter().find(|file| is_its(&file.name)).map(|file| file.set)
}

/// Returns the files of a disk, from the top down.
fn chain(slot: u32, has: &Hardware) -> Option<Vec<File<'_>>> {
    let nodes = freeze::layers(has, slot);
    let files = nodes.iter().enumerate().map(|(at, node)| {
        let set = usize::try_from(set_of(&node.name, has)?).ok()?;
        Some(File {
            node: &node.name,
            set,
            io: io_of(&node.name, has),
            qemu: &has.qemu,
            below: nodes.get(at + 1).map(|below| below.name.as_str()),
        })
    });
    files.collect()
}

/// Returns the descriptors that were opened for writing by merges, each with its node and the text after the suffix.
fn written(slot: u32, has: &Hardware) -> impl Iterator<Item = (&GivenFile, &str, &str)> {
    let prefix = format!("disk{slot}.");
    let files = has.files.iter().filter(move |file| file.name.starts_with(&prefix));
    files.filter_map(|file| file.name.split_once(WRITTEN).map(|(node, rest)| (file, node, rest)))
}

/// Merge that has begun and was not closed. QEMU stores it in the name of a descriptor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PendingMerge<'a> {
    /// Name of the upper layer in its pool.
    pub upper: &'a str,
    /// Name of the lower layer in its pool.
    pub lower: &'a str,
    upper_node: &'a str,
    lower_node: &'a str,
}

impl PendingMerge<'_> {
    /// Returns whether the lower layer has all data of the upper one. QEMU refuses to remove the node of the upper
    /// layer before that, so this is known after [`remove_upper`].
    pub fn is_committed(&self, has: &Hardware) -> bool {
        let exists = |name| has.nodes.iter().any(|node| node.name == name);
        exists(self.lower_node) && !exists(self.upper_node)
    }
}

/// Lists the merges of a disk that have begun and were not closed.
pub fn pending(slot: u32, has: &Hardware) -> Vec<PendingMerge<'_>> {
    let merges = written(slot, has).filter_map(|(_file, lower_node, rest)| {
        let mut names = rest.strip_prefix('=')?.split(' ');
        Some(PendingMerge { upper: names.next()?, lower: names.next()?, upper_node: names.next()?, lower_node })
    });
    merges.collect()
}

/// Returns the steps that write the upper layer to the lower one. They take all descriptors that the storage service
/// provides for it. Returns `None` if the machine and the volume have different numbers of layers. The next start of
/// the machine corrects this.
pub fn commit(slot: u32, merge: &Merge, has: &Hardware) -> Option<Vec<Step>> {
    let (chain, at) = (chain(slot, has)?, usize::try_from(merge.at).ok()?);
    if u32::try_from(chain.len()) != Ok(merge.files) || at < 2 {
        return None;
    }
    let (lower, upper, above) = (chain.get(at)?, &chain[at - 1], &chain[at - 2]);
    let written: Vec<&File<'_>> = std::iter::once(lower).chain((at > 2).then_some(above)).collect();
    let names = [format!("={} {} {}", merge.upper, merge.lower, upper.node), String::new()];
    let mut steps: Vec<Step> = written.iter().zip(&names).map(|(file, names)| given(file, names)).collect();
    steps.extend(written.iter().map(|file| plain("blockdev-reopen", file.reopened(true))));
    let job = json!({
        "job-id": JOB, "device": chain[0].node, "top-node": upper.node, "base-node": lower.node,
        "backing-file": merge.backing, "auto-dismiss": false,
    });
    steps.push(Step { until_ended: Some(JOB.to_owned()), ..plain("block-commit", job) });
    Some(steps)
}

/// Returns the steps that wait for the job of an interrupted merge, and remove the upper layer if it is no longer part
/// of the chain.
pub fn remove_upper(merges: &[PendingMerge<'_>]) -> Vec<Step> {
    let wait = Step { may_fail: true, until_ended: Some(JOB.to_owned()), ..plain("query-jobs", json!({})) };
    std::iter::once(wait).chain(merges.iter().map(|merge| remove_node(merge.upper_node))).collect()
}

/// Returns the steps that make the frozen layers read-only again, and close the files of removed layers.
pub fn restore(slot: u32, has: &Hardware) -> Vec<Step> {
    let is_written = |file: &&File<'_>| written(slot, has).any(|(_file, node, _rest)| node == file.node);
    let chain = chain(slot, has).unwrap_or_default();
    let reopened = chain.iter().rev().filter(is_written);
    let mut steps: Vec<Step> = reopened.map(|file| plain("blockdev-reopen", file.reopened(false))).collect();
    for merge in pending(slot, has).iter().filter(|merge| merge.is_committed(has)) {
        steps.push(remove_node(&format!("{}.file", merge.upper_node)));
        let set = set_of(merge.upper_node, has);
        steps.extend(set.map(|set| Step { may_fail: true, ..plain("remove-fd", json!({ "fdset-id": set })) }));
    }
    steps
}

/// Removes the descriptors that merges have opened for writing. If QEMU keeps them ([`freeze::keeps_files`]), the merge stays
/// pending, and the next one repeats this. The one that stores the [`PendingMerge`] is removed last.
pub fn close(slot: u32, has: &Hardware) -> Vec<Step> {
    let mut files: Vec<_> = written(slot, has).collect();
    files.sort_by_key(|(_file, _node, rest)| !rest.is_empty());
    files.iter().map(|(file, ..)| plain("remove-fd", json!({ "fdset-id": file.set, "fd": file.fd }))).collect()
}

fn remove_node(node: &str) -> Step {
    Step { may_fail: true, ..plain("blockdev-del", json!({ "node-name": node })) }
}

/// Cancels the current merge, if any. The content of the disk stays the same, and the next merge starts from the
/// beginning.
pub fn cancel() -> Vec<Step> {
    vec![Step { may_fail: true, ..plain("job-cancel", json!({ "id": JOB })) }]
}

fn given(file: &File<'_>, names: &str) -> Step {
    let name = format!("{}{WRITTEN}{names}", file.node);
    Step { takes_fd: true, ..plain("add-fd", json!({ "fdset-id": file.set, "opaque": name })) }
}

#[cfg(test)]
mod tests {
    use acp_wire_api::vmm::BlockNode;

    use super::*;

    fn has(nodes: &[&str]) -> Hardware {
        let all = nodes.iter().flat_map(|node| [(*node).to_owned(), format!("{node}.file")]);
        let file = |(at, node): (usize, &&str)| {
            let name = if *node == "disk1.0" { format!("{node}=default/web") } else { (*node).to_owned() };
            GivenFile { set: u32::try_from(at).expect("few") + 10, fd: 0, name }
        };
        Hardware {
            nodes: all.map(|name| BlockNode { name, size_bytes: 1 }).collect(),
            files: nodes.iter().enumerate().map(file).collect(),
            ..Hardware::default()
        }
    }

    fn merge(files: u32, at: u32) -> Merge {
        let (upper, lower) = ("web@00000002".to_owned(), "web@00000001".to_owned());
        Merge { files, at, backing: "../volumes/web@00000002.qcow2".to_owned(), upper, lower }
    }

    fn told(steps: &[Step]) -> Vec<String> {
        let node = |arguments: &serde_json::Value| {
            let node = [
                &arguments["options"][1]["node-name"],
                &arguments["node-name"],
                &arguments["opaque"],
                &arguments["id"],
            ];
            node.into_iter().find_map(|name| name.as_str()).unwrap_or_default().to_owned()
        };
        let steps = steps.iter().map(|step| &step.command);
        steps.map(|command| format!("{} {}", command.execute, node(&command.arguments)).trim_end().to_owned()).collect()
    }

    /// Returns the machine after the descriptors of a merge of `disk1.1` into `disk1.2` were added.
    fn merging() -> Hardware {
        let mut has = has(&["disk1.-1", "disk1.0", "disk1.1", "disk1.2", "disk1.3"]);
        has.files.push(GivenFile { set: 13, fd: 40, name: "disk1.2.write=web@00000002 web@00000001 disk1.1".into() });
        has.files.push(GivenFile { set: 11, fd: 41, name: "disk1.0.write".into() });
        has
    }

    #[test]
    fn descriptors_are_writable_only_during_a_merge() {
        let has = has(&["disk1.-1", "disk1.0", "disk1.1", "disk1.2", "disk1.3"]);
        let steps = commit(1, &merge(5, 3), &has).expect("the machine has them");
        let (lower, above) = ("add-fd disk1.2.write=web@00000002 web@00000001 disk1.1", "add-fd disk1.0.write");
        assert_eq!(told(&steps), [lower, above, "blockdev-reopen disk1.2", "blockdev-reopen disk1.0", "block-commit"]);
        let job = &steps[4].command.arguments;
        assert_eq!([&job["device"], &job["top-node"], &job["base-node"]], ["disk1.-1", "disk1.1", "disk1.2"]);
        let closed: Vec<_> = close(1, &merging()).iter().map(|step| step.command.arguments["fd"].clone()).collect();
        assert_eq!(closed, [41, 40]);
        assert!(close(2, &merging()).is_empty());
    }

    #[test]
    fn an_unreported_merge_is_detected_in_qemu() {
        let (before, mut after) = (merging(), merging());
        after.nodes.retain(|node| node.name != "disk1.1");
        let merges = pending(1, &before);
        assert_eq!((merges.len(), merges[0].upper, merges[0].lower), (1, "web@00000002", "web@00000001"));
        assert_eq!(told(&remove_upper(&merges)), ["query-jobs", "blockdev-del disk1.1"]);
        assert!(!merges[0].is_committed(&before) && merges[0].is_committed(&after) && pending(2, &after).is_empty());

        let reopened = ["blockdev-reopen disk1.2", "blockdev-reopen disk1.0"];
        let (undone, done) = (restore(1, &before), restore(1, &after));
        assert_eq!(told(&undone), reopened);
        assert_eq!(told(&done), [reopened, ["blockdev-del disk1.1.file", "remove-fd"]].concat());
        let backing = |steps: &[Step]| steps[1].command.arguments["options"][1]["backing"].clone();
        assert_eq!([backing(&undone), backing(&done)], ["disk1.1", "disk1.2"]);
    }

    #[test]
    fn only_the_matching_chain_changes() {
        let has = has(&["disk1.0", "disk1.1", "disk1.2"]);
        let steps = commit(1, &merge(3, 2), &has).expect("the machine has them");
        assert!(!told(&steps).iter().any(|step| step.ends_with("disk1.0")), "{:?}", told(&steps));
        assert!(commit(1, &merge(4, 2), &has).is_none() && commit(2, &merge(3, 2), &has).is_none());
    }
}
