//! Incoming migrations of systems whose spec changes during the migration.

use acp_base::Failure;
use acp_wire_model::system::{DiskSpec, SystemSpec};

use super::IncomingMigrations;
use crate::{guest::disks, persist::Record};

impl IncomingMigrations {
    /// Accepts a changed spec only if its disks are those that were received.
    pub(super) async fn check_disks(&self, record: &Record, version: u64) -> Result<(), Failure> {
        if record.comes.is_some_and(|comes| comes.version == version) {
            return Ok(());
        }
        let object = self.look(record.uid, Some(version)).await?.object;
        let unreadable = |error| Failure::internal(format!("the spec of {} cannot be read: {error}", object.name));
        let spec: SystemSpec = object.spec_as().map_err(unreadable)?;
        let have = |spec: &SystemSpec| -> Vec<_> {
            let disks = spec.disks.0.iter();
            disks.map(|(name, disk)| (name.clone(), disk.slot, disks::key(disk))).collect()
        };
        if have(&spec) == have(&record.spec)
            && (spec.floating, spec.copies) == (record.spec.floating, record.spec.copies)
        {
            return Ok(());
        }
        Err(Failure::precondition(format!("the disks of {} were changed meanwhile: try again", object.name)))
    }
}

/// Returns the spec with which the received guest is running, if the declaration has changed since. Fields that the log
/// changes in every migration are taken from the new spec, so that they do not count as pending changes.
pub(super) fn run_of(came: &SystemSpec, now: &SystemSpec) -> SystemSpec {
    let mut run = SystemSpec { node: now.node.clone(), partner: now.partner.clone(), ..came.clone() };
    run.vm.cloud_init.clone_from(&now.vm.cloud_init);
    for (name, disk) in &mut run.disks.0 {
        if let Some(now) = now.disks.0.get(name) {
            *disk = DiskSpec { size_bytes: disk.size_bytes, bus: disk.bus, ..now.clone() };
        }
    }
    run
}
