//! Disks whose file systems the shim could not extend before this process started.

use std::sync::OnceLock;

use acp_io_supervised_process::ungrown::UNGROWN;
use acp_wire_model::{container::Container, system::UngrownDisk};

static DISKS: OnceLock<Vec<UngrownDisk>> = OnceLock::new();

/// Reads the report of the shim.
pub(crate) fn note(container: &Container) {
    DISKS.get_or_init(|| read(&std::env::var(UNGROWN).unwrap_or_default(), container));
}

/// Returns the disks that are smaller than their volumes.
pub(crate) fn ungrown_disks() -> &'static [UngrownDisk] {
    DISKS.get().map_or(&[], Vec::as_slice)
}

fn read(report: &str, container: &Container) -> Vec<UngrownDisk> {
    let disk = |line: &str| {
        let mut words = line.splitn(3, ' ');
        let (position, size_bytes): (usize, _) =
            (words.next()?.parse().ok()?, serde_json::from_str(words.next()?).ok()?);
        let name = match container.mounts.get(position) {
            Some(mount) => container.spec.disks.0.iter().find(|(_name, disk)| disk.mount.as_ref() == Some(mount))?.0,
            None => &container.shares.get(position - container.mounts.len())?.0,
        };
        Some(UngrownDisk { name: name.clone(), size_bytes, reason: words.next()?.to_owned() })
    };
    report.lines().filter_map(disk).collect()
}
