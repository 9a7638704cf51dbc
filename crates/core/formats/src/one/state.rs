//! The layout of a state directory of format 1, and how it differs from one of format 2.

use acp_wire_model::format::Format;
use serde_json::Value;

/// Directories and files that the migration may change.
pub const CONVERTED: &[&str] = &[
    "agent",
    "api",
    "backup",
    "cluster",
    "framework",
    "hub",
    "hypervisor",
    "monitor",
    "network",
    "storage",
    "telemetry/progress.json",
];

/// The other entries that belong to the copy of the old state.
pub const COPIED: &[&str] = &[
    "auth",
    "backup-worker",
    "dns",
    "ingress",
    "pipeline",
    "root.key",
    "storage-worker",
    "telemetry",
    "vmm",
    "webapi",
];

/// Paths below these that are not copied: disks, images, uploads and packages. `*` stands for any name.
pub const DISKS: &[&str] =
    &[UPLOADS, "cluster/packages", "framework/packages", "storage/pools", "storage-worker/*/scratch"];

/// Uploads for imports. They have ended: format 1 deleted them after a day, and the orchestrator has its own.
pub const UPLOADS: &str = "backup/uploads";

/// Directory with the unpacked images of containers. Podman's store is now in the same place.
pub const UNPACKED_IMAGES: &str = "containers/images";

/// Time series of the monitor.
pub const HISTORY: &str = "monitor/series.sqlite";

/// Record of the framework with the name and the roles of the node. Every node writes it at its first start.
pub const ASSIGNMENT: &str = "framework/node.json";

/// Returns the format of a state directory without a mark, given the content of [`ASSIGNMENT`].
///
/// Format 2 replaces that record even if it then fails on a log of format 1. The daemons that wait for the log have never
/// run in this case, so their directories decide.
pub fn format(assignment: Option<&[u8]>, exists: impl Fn(&str) -> bool) -> Format {
    let assignment = assignment.and_then(|bytes| serde_json::from_slice::<Value>(bytes).ok());
    let has_old_assignment = assignment.is_some_and(|record| record.get("withheld").is_some());
    let has_old_daemons = exists("storage/users") && !exists("storage/mirrors") && !exists("orchestrator/jobs");
    if has_old_assignment || has_old_daemons { Format::One } else { Format::Two }
}

/// Returns whether an entry of [`UNPACKED_IMAGES`] is an image of format 1, which is named after the inode and the time of its archive.
pub fn is_unpacked_image(name: &str) -> bool {
    let is_number = |part: &str| u64::from_str_radix(part, 16).is_ok();
    name == ".half" || name.split('-').count() == 3 && name.split('-').all(is_number)
}

/// Returns the new name of a field in the time series of an object, if it has changed.
pub fn history_field(object: &str, field: &str) -> Option<&'static str> {
    // Only pools and networks have a node in their key. Users choose the fields of sources.
    (object.contains('@') && field == "promised_bytes").then_some("provisioned_bytes")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_store_of_podman_is_no_unpacked_image() {
        let names = ["1f-65a1b2c3-0", ".half", "ready", "overlay-layers", "overlay", "db.sql"];
        assert_eq!(names.map(is_unpacked_image), [true, true, false, false, false, false]);
    }

    #[test]
    fn unmarked_directories_are_told_apart_by_their_content() {
        let (old, new) = (r#"{"withheld":[]}"#, r#"{"disabled_units":[]}"#);
        let cases: [(Option<&str>, &[&str], Format); 7] = [
            (None, &[], Format::Two),
            (Some(old), &[], Format::One),
            (Some(new), &[], Format::Two),
            (Some(new), &["storage/users", "storage/mirrors", "orchestrator/jobs"], Format::Two),
            (Some(new), &["storage/users"], Format::One),
            (Some("{"), &["storage/users"], Format::One),
            (Some("{"), &["storage/users", "storage/mirrors"], Format::Two),
        ];
        for (assignment, paths, expected) in cases {
            let found = format(assignment.map(str::as_bytes), |path| paths.contains(&path));
            assert_eq!(found, expected, "{assignment:?} {paths:?}");
        }
    }
}
