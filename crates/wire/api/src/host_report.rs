//! The parts of a support bundle that a host provides. These lists are the only ones, so nothing else gets into a bundle.

use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

/// The reports by their file names, each with its command. None of them prints a secret.
pub const REPORTS: [(&str, &[&str]); 11] = [
    ("kernel.log", &["dmesg", "--time-format=iso"]),
    ("framework.log", &["journalctl", "--unit=acp", "--lines=2000", "--no-pager"]),
    ("versions.txt", &["dpkg-query", "--show", "acp*", "linux-image-*", "qemu-*", "podman", "systemd"]),
    ("links.txt", &["ip", "-details", "address"]),
    ("routes.txt", &["ip", "route", "show", "table", "all"]),
    ("nftables.txt", &["nft", "list", "ruleset"]),
    ("disks.txt", &["lsblk", "--output=NAME,TYPE,SIZE,FSTYPE,FSUSE%,MOUNTPOINTS,ROTA,MODEL"]),
    // A host without RAID has no such file.
    ("raid.txt", &["sh", "-c", "test ! -e /proc/mdstat || cat /proc/mdstat"]),
    ("processors.txt", &["lscpu"]),
    ("memory.txt", &["cat", "/proc/meminfo"]),
    ("system.txt", &["cat", "/etc/os-release", "/proc/version", "/proc/uptime", "/proc/loadavg"]),
];

/// Templates whose logs never contain the output of a guest or of a user's program.
const HELPERS: [&str; 8] = [
    "storage-worker",
    "storage-mount",
    "block-store",
    "backup-worker",
    "thin-pool",
    "mirror",
    "host-network",
    "switch-ports",
];

/// Time limit of a report, in seconds. A failed disk can block `lsblk`.
pub const REPORT_LIMIT_S: u64 = 10;

/// Returns whether the log of a unit belongs in a bundle.
pub fn is_reported(unit: &str) -> bool {
    unit.split_once('@').is_none_or(|(template, _instance)| HELPERS.contains(&template))
}

/// See [`ReadHostReport`](crate::framework::ReadHostReport).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct HostReportRequest {
    /// Name of the report, like `routes.txt`.
    pub name: String,
}

/// See [`ReadHostReport`](crate::framework::ReadHostReport).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
pub struct HostReport {
    /// The last 192 KiB of the output.
    pub text: String,
}

/// Returns the last lines of a text that fit into this size.
pub fn tail(text: &str, bytes_max: usize) -> &str {
    let Some(start) = text.len().checked_sub(bytes_max).filter(|start| *start > 0) else { return text };
    text.as_bytes()[start - 1..].iter().position(|byte| *byte == b'\n').map_or("", |end| &text[start + end..])
}
