//! Validation of systems whose disks are still being fetched from a backup.

use acp_wire_model::system::{DiskSpec, SystemSpec};

use crate::refusal::Refusal;

/// Checks that only a new, pinned virtual machine has such disks, and that it keeps them until they are complete.
pub(super) fn admit(old: Option<&SystemSpec>, spec: &SystemSpec) -> Result<(), Refusal> {
    if spec.is_restoring() && (spec.floating || spec.is_container()) {
        return Err(Refusal::precondition("only a pinned virtual machine can run while its disks are being restored"));
    }
    if let Some((name, _disk)) =
        spec.disks.0.iter().find(|(_name, disk)| disk.backup == Some(false) && spec.is_container())
    {
        let text = "backup: backups contain all disks of a container; put such files in a share with the tag no-backup";
        return Err(Refusal::invalid(text).at(format!("disks.{name}")));
    }
    let Some(old) = old else { return Ok(()) };
    for (name, _disk) in spec.disks.0.iter().filter(|(_name, disk)| disk.is_restoring()) {
        if !old.disks.0.get(name).is_some_and(DiskSpec::is_restoring) {
            return Err(Refusal::invalid("restoring: only a restore sets this").at(format!("disks.{name}")));
        }
    }
    let detached = old.disks.0.iter().find(|(name, disk)| disk.is_restoring() && !spec.disks.0.contains_key(*name));
    detached.map_or(Ok(()), |(name, _disk)| {
        Err(Refusal::precondition(format!("disk {name} is still being restored: wait until that is done")))
    })
}
