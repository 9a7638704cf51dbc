//! QMP steps that switch a disk of a running machine to its copy in another pool.
//!
//! QEMU runs two mirrors, one after the other. The first one fills the top layer of the copy, and ends while the guest is
//! paused. Both volumes are then complete, so the log can choose either. The second one has nothing to copy: completing
//! it switches the guest to the copy.
//!
//! **Invariant**: the layers of the copy have lower numbers than those of the original. So the two chains can be told
//! apart after any crash, and the copy is an ordinary disk once the original is closed.

use acp_wire_api::vmm::{BlockJob, Hardware, Step};
use acp_wire_model::image::DiskFormat;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::{
    change::{give_file, is_of, layer, plain, take_nodes},
    command_line::{Disk, DiskLayer, FDS_FIRMWARE, LayerIo},
    freeze, migrate,
};

/// Prefix of the nodes with UEFI variables.
const VARIABLES: &str = FDS_FIRMWARE[1];

/// One of the two volumes of a disk that is moved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// The volume in the source pool.
    Original,
    /// The volume in the target pool.
    Copy,
}

/// Identifies the nodes of a disk that is moved.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirroredDisk {
    slot: u32,
    /// Number of the top layer of the original.
    top: i64,
    /// Whether the UEFI variables are stored with this disk.
    pub has_variables: bool,
}

impl MirroredDisk {
    /// Describes a disk before its move. Returns `None` if the machine has no such disk.
    pub fn new(slot: u32, has_variables: bool, has: &Hardware) -> Option<Self> {
        Some(Self { slot, top: layer(&freeze::top(has, slot)?.name), has_variables })
    }

    /// Opens the copy. Takes a descriptor for each layer, the lowest first, and then one for the UEFI variables.
    pub fn open_copy(self, copy: &Disk, has: &Hardware) -> Vec<Step> {
        let (mut steps, mut below, mut set) = (Vec::new(), None, freeze::free_sets(has).start);
        for (layer, height) in copy.layers.iter().rev().zip(1..) {
            let node = self.node(self.top - height);
            let name = if layer.writable { format!("{node}={}", copy.volume) } else { node.clone() };
            steps.extend(give_file(&node, &name, set, *layer, below.as_deref(), has));
            (below, set) = (Some(node), set + 1);
        }
        if self.has_variables {
            let is_device = copy.layers.iter().any(|layer| matches!(layer.io, LayerIo::Device | LayerIo::ThickDevice));
            let (node, io) = (self.copied_variables(), if is_device { LayerIo::Device } else { LayerIo::Cached });
            steps.extend(give_file(
                &node,
                &node,
                set,
                DiskLayer { format: DiskFormat::Raw, writable: true, io },
                None,
                has,
            ));
        }
        steps
    }

    /// Starts the mirror that fills the top layer of the copy.
    pub fn fill_copy(self, has: &Hardware) -> Vec<Step> {
        self.mirror("top", has)
    }

    /// Ends that mirror, which flushes the copy, and starts the one for [`switch`]. The guest must be paused.
    pub fn prepare_switch(self, jobs: &[BlockJob], has: &Hardware) -> Vec<Step> {
        [migrate::finish(jobs, false), self.mirror("none", has)].concat()
    }

    /// Returns whether QEMU still has the top layer of the original.
    pub fn has_original(self, has: &Hardware) -> bool {
        has.nodes.iter().any(|node| node.name == self.node(self.top))
    }

    /// Closes the volume that the guest does not use. The mirrors are dismissed last, because they show whether the
    /// switch has succeeded.
    pub fn close(self, unused: Side, jobs: &[BlockJob], has: &Hardware) -> Vec<Step> {
        [take_nodes(has, |name| self.side_of(name) == Some(unused)), migrate::forget_copies(jobs, has)].concat()
    }

    fn mirror(self, sync: &str, has: &Hardware) -> Vec<Step> {
        let is_variables = |name: &&String| {
            name.starts_with(VARIABLES) && !name.ends_with(".file") && self.side_of(name) == Some(Side::Original)
        };
        let disk = freeze::top(has, self.slot).map(|copy| (self.node(self.top), copy.name.clone()));
        let variables = has.nodes.iter().map(|node| &node.name).find(is_variables);
        let pairs = disk.into_iter().chain(variables.map(|original| (original.clone(), self.copied_variables())));
        let start = |(original, copy): (String, String)| {
            let job = json!({
                "job-id": format!("{}-{original}", migrate::PREFIX), "device": original, "target": copy, "sync": sync,
                "auto-dismiss": false, "on-source-error": "report", "on-target-error": "report",
            });
            plain("blockdev-mirror", job)
        };
        pairs.map(start).collect()
    }

    /// Returns the volume to which a node or file belongs.
    fn side_of(self, name: &str) -> Option<Side> {
        let name = name.split('=').next()?;
        let is_copy = if is_of(name, self.slot) {
            layer(name) < self.top
        } else if self.has_variables && name.starts_with(VARIABLES) {
            name.trim_end_matches(".file") == self.copied_variables()
        } else {
            return None;
        };
        Some(if is_copy { Side::Copy } else { Side::Original })
    }

    fn node(self, number: i64) -> String {
        format!("disk{}.{number}", self.slot)
    }

    fn copied_variables(self) -> String {
        format!("{VARIABLES}{}_{}", self.slot, self.top)
    }
}

/// Switches the guest to the copy. It is done when all mirrors have concluded.
pub fn switch(jobs: &[BlockJob]) -> Vec<Step> {
    let ready = migrate::copies(jobs).filter(|job| job.status == "ready");
    ready.map(|job| plain("job-complete", json!({ "id": job.id }))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn block_nodes_and_files_are_attributed_to_the_original_or_the_copy() {
        let disk = MirroredDisk { slot: 1, top: -2, has_variables: true };
        let cases = [
            (
                Some(Side::Original),
                &["disk1.-2=a/web", "disk1.0.read", "disk1.1.file", "variables", "variables1_0.file"][..],
            ),
            (Some(Side::Copy), &["disk1.-3", "disk1.-10=b/web", "disk1.-10.file", "variables1_-2.file"]),
            (None, &["disk10.-3", "disk2.0", "firmware", "seed.0"]),
        ];
        for (side, names) in cases {
            names.iter().for_each(|name| assert_eq!(disk.side_of(name), side, "{name}"));
        }
        assert_eq!(MirroredDisk { has_variables: false, ..disk }.side_of("variables"), None);
    }
}
