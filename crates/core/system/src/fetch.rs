//! QMP steps for a disk that reads from a backup, and copies it while the guest runs.

use acp_wire_api::vmm::{Hardware, Step};
use acp_wire_model::image::DiskFormat;
use serde_json::{Value, json};

use crate::{
    change::plain,
    command_line::{DiskLayer, LayerIo, disk_fd, format_node},
};

/// Time in seconds for which requests wait while the backup cannot be reached. Afterwards, they fail and pause the guest.
const RECONNECT_S: u32 = 24 * 3_600;

/// Time in seconds for which a starting QEMU waits for the backup.
const OPEN_S: u32 = 20;

/// Returns the block node for the backup below a disk. It is a part of the disk's node, so QEMU removes it when the copy
/// is complete.
pub(crate) fn backup_node(slot: u32, socket: &str) -> Value {
    json!({
        "driver": "nbd", "node-name": node(slot), "read-only": true, "server": { "type": "unix", "path": socket },
        "reconnect-delay": RECONNECT_S, "open-timeout": OPEN_S,
    })
}

pub(crate) fn node(slot: u32) -> String {
    format!("backup-disk{slot}")
}

/// Returns whether the disk in this slot still reads from a backup.
pub fn is_incomplete(has: &Hardware, slot: u32) -> bool {
    has.nodes.iter().any(|found| found.name == node(slot))
}

/// Returns the id of the job that copies the backup of the disk in this slot.
pub fn job(slot: u32) -> String {
    format!("fetch-disk{slot}")
}

/// Starts to copy the data that the disk lacks. QEMU crashes if the disk is frozen meanwhile.
pub fn begin(slot: u32) -> Vec<Step> {
    vec![plain("block-stream", json!({ "job-id": job(slot), "device": disk_fd(slot, 0), "auto-dismiss": false }))]
}

/// Removes a job that has failed.
pub fn dismiss(slot: u32) -> Vec<Step> {
    vec![plain("job-dismiss", json!({ "id": job(slot) }))]
}

/// Writes the copied data to disk, and removes the job that has succeeded. Fails if the disk still reads from its backup,
/// because QEMU has been restarted since.
pub fn finish(slot: u32) -> Vec<Step> {
    // QMP has no command that only flushes a node. Reopening it does, and reports errors.
    let layer = DiskLayer { format: DiskFormat::Qcow2, writable: true, io: LayerIo::Cached };
    let mut node = format_node(&disk_fd(slot, 0), layer, None, "");
    // QEMU keeps the values of these options if they are absent.
    if let Some(options) = node.as_object_mut() {
        options.retain(|option, _value| !["backing", "discard"].contains(&option.as_str()));
    }
    [plain("blockdev-reopen", json!({ "options": [node] }))].into_iter().chain(dismiss(slot)).collect()
}
