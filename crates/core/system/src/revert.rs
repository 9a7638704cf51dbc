//! Rules for a revert: the snapshot that keeps the state before it, and the image of a container.

use acp_base::{Failure, Name, WallTime};
use acp_wire_api::hypervisor::{BEFORE_REVERT, REVERTS_MAX};
use acp_wire_model::{snapshot::SnapshotStatus, system::SystemSpec};

/// Number of digits of a date with a time in the name of a snapshot.
const TIME_DIGITS: usize = 14;

/// Returns the possible names. A revert takes the first one that no snapshot of its system has.
pub fn kept_state_names() -> impl Iterator<Item = Name> {
    let numbered = (2..=REVERTS_MAX).map(|number| format!("{BEFORE_REVERT}-{number}"));
    [BEFORE_REVERT.to_owned()].into_iter().chain(numbered).filter_map(|name| name.parse().ok())
}

/// Returns the name of the snapshot that a backup becomes when it is fetched, and its name if that one is taken.
pub fn restored_state_names(prefix: &str, taken_ms: u64, backup: &str) -> [String; 2] {
    let digits: String =
        WallTime(taken_ms).to_string().chars().filter(char::is_ascii_digit).take(TIME_DIGITS).collect();
    [format!("{prefix}-{digits}"), format!("{prefix}-{backup:.8}")]
}

/// Returns the sentence of a plan for a snapshot that precedes a change of the disks.
pub fn describe_kept_state(system: &Name, snapshot: &str) -> String {
    format!("snapshot {system}/{snapshot} keeps the present state for 7 days")
}

/// Returns the sentence of a plan for the snapshot that a restore in place fetches.
pub fn describe_restored_state(system: &Name, snapshot: &str) -> String {
    format!("snapshot {system}/{snapshot} keeps the restored state for 7 days")
}

/// Checks that the snapshot of a container names its image. With another image, the restored files would be hidden, and a
/// newer program would get older data.
///
/// # Errors
/// `FailedPrecondition`, with the commands by which the user chooses the image.
pub fn check_image_known(spec: &SystemSpec, status: &SnapshotStatus) -> Result<(), Failure> {
    if !spec.is_container() || status.image.is_some() {
        return Ok(());
    }
    let SnapshotStatus { system, snapshot, .. } = status;
    let disks = spec.disks.0.iter().filter(|(_name, disk)| disk.volume.is_some());
    let restores = disks.map(|(disk, _spec)| format!("acpctl snapshot restore {system} {snapshot} --disk {disk}"));
    Err(Failure::precondition(format!(
        "snapshot {system}/{snapshot} does not say which image its files belong to, and the log no longer reaches back \
         to it; stop the container, give it the image of that time if it has another one now, and restore each disk: {}; for a \
         copy, create a container of that image with --disk DISK,mount=PATH,snapshot=VOLUME@{snapshot}",
        restores.collect::<Vec<_>>().join("; ")
    )))
}
