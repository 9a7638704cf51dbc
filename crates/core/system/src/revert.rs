//! Rules for a revert: the snapshot that keeps the state before it, and the image of a container.

use acp_base::{Failure, Name};
use acp_wire_api::hypervisor::{BEFORE_REVERT, REVERTS_MAX};
use acp_wire_model::{snapshot::SnapshotStatus, system::SystemSpec};

/// Returns the possible names. A revert takes the first one that no snapshot of its system has.
pub fn kept_state_names() -> impl Iterator<Item = Name> {
    let numbered = (2..=REVERTS_MAX).map(|number| format!("{BEFORE_REVERT}-{number}"));
    [BEFORE_REVERT.to_owned()].into_iter().chain(numbered).filter_map(|name| name.parse().ok())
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
