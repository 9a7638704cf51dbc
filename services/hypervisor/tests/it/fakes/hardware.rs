//! Devices of a fake QEMU, from its arguments and from QMP commands.

use std::collections::BTreeMap;

use acp_wire_api::vmm::{BlockJob, BlockNode, Command, Device, GivenFile, Hardware, Progress};
use serde_json::{Value, json};

/// Hardware of one machine.
#[derive(Debug, Default)]
pub(crate) struct Devices {
    pub(crate) seen: Hardware,
    /// Copies of disks and memory. They are ready immediately.
    pub(crate) progress: Progress,
    /// Whether a reset ends QEMU.
    pub(crate) ends_at_reset: bool,
    /// Node above each frozen layer. QEMU does not remove a layer while that node exists.
    overlays: BTreeMap<String, Value>,
}

/// Reads the hardware from the arguments of QEMU.
pub(crate) fn of(arguments: &[String]) -> Devices {
    let mut plugged = Devices::default();
    for pair in arguments.windows(2) {
        let options: Value =
            pair[1].split(',').filter_map(|part| part.split_once('=')).map(|(k, v)| (k, json!(v))).collect();
        let mut options =
            if pair[1].starts_with("{\"") { serde_json::from_str(&pair[1]).expect("JSON") } else { options };
        if pair[0] == "-device" && options["driver"].is_null() {
            options["driver"] = json!(pair[1].split(',').next());
        }
        let command = match pair[0].as_str() {
            "-device" if options["id"].is_string() => "device_add",
            "-blockdev" => "blockdev-add",
            "-add-fd" => "add-fd",
            _ => continue,
        };
        plugged.carry_out(&Command { execute: command.to_owned(), arguments: options });
    }
    plugged
}

impl Devices {
    /// Applies a QMP command to the hardware.
    pub(crate) fn carry_out(&mut self, command: &Command) {
        let text = |key: &str| command.arguments[key].as_str().unwrap_or_default().to_owned();
        let seen = &mut self.seen;
        match command.execute.as_str() {
            "device_add" => {
                let mac = command.arguments["mac"].as_str().map(str::to_owned);
                seen.devices.push(Device { id: text("id"), mac, driver: text("driver") });
            }
            "device_del" => seen.devices.retain(|device| device.id != text("id")),
            "blockdev-add" => seen.nodes.push(BlockNode { name: text("node-name"), size_bytes: 64 << 20 }),
            "blockdev-del" => {
                let overlay = self.overlays.get(&text("node-name"));
                if !overlay.is_some_and(|overlay| seen.nodes.iter().any(|node| *overlay == node.name)) {
                    seen.nodes.retain(|node| node.name != text("node-name"));
                }
            }
            "transaction" => {
                for action in command.arguments["actions"].as_array().into_iter().flatten() {
                    let node = action["data"]["node"].as_str().unwrap_or_default();
                    self.overlays.insert(node.to_owned(), action["data"]["overlay"].clone());
                }
            }
            "block-commit" => drop(self.overlays.remove(&text("top-node"))),
            "block_resize" => {
                let size_bytes = command.arguments["size"].as_u64().expect("a size");
                let node = seen.nodes.iter_mut().find(|node| node.name == text("node-name"));
                node.expect("it is there").size_bytes = size_bytes;
            }
            "add-fd" => {
                let set = command.arguments["fdset-id"].as_u64().or_else(|| text("set").parse().ok()).expect("a set");
                let fd = u32::try_from(seen.files.len()).expect("few") + 100;
                seen.files.push(GivenFile { set: u32::try_from(set).expect("small"), fd, name: text("opaque") });
            }
            "remove-fd" => {
                let is_other = |fd: u64, file: &GivenFile| fd != u64::from(file.fd);
                seen.files.retain(|file| {
                    Some(u64::from(file.set)) != command.arguments["fdset-id"].as_u64()
                        || command.arguments["fd"].as_u64().is_some_and(|fd| is_other(fd, file))
                })
            }
            "set-action" => self.ends_at_reset = text("reboot") == "shutdown",
            "blockdev-mirror" => {
                let job = BlockJob { id: text("job-id"), status: "ready".to_owned(), ..BlockJob::default() };
                // The real monitor dismisses the earlier mirror when it has ended.
                self.progress.jobs.retain(|earlier| earlier.id != job.id);
                self.progress.jobs.push(job);
            }
            "block-job-cancel" | "job-complete" => {
                let job = self.progress.jobs.iter_mut().find(|job| job.id == text("device") || job.id == text("id"));
                "concluded".clone_into(&mut job.expect("it is there").status);
            }
            "job-dismiss" => self.progress.jobs.retain(|job| job.id != text("id")),
            "migrate" => "pre-switchover".clone_into(&mut self.progress.migration),
            "migrate-continue" => "completed".clone_into(&mut self.progress.migration),
            "getfd" | "closefd" | "netdev_add" | "netdev_del" | "query-jobs" => {}
            "migrate_cancel" | "migrate-set-capabilities" | "migrate-set-parameters" => {}
            "job-cancel" | "blockdev-reopen" | "block_set_io_throttle" | "set_link" => {}
            "blockdev-open-tray" | "blockdev-remove-medium" | "blockdev-insert-medium" | "blockdev-close-tray" => {}
            other => panic!("{other} is not expected"),
        }
    }
}
