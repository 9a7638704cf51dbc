//! Validation of systems whose disks are still being fetched from a backup.

use acp_base::Name;
use acp_wire_model::{
    Kind,
    entry::Action,
    system::{DiskSpec, SystemSpec},
};

use crate::{Preview, Spec, State, refusal::Refusal};

/// Checks that only a new, pinned virtual machine has such disks, and that it keeps them until they are complete.
pub(super) fn admit(system: &Name, old: Option<&SystemSpec>, spec: &SystemSpec) -> Result<(), Refusal> {
    if spec.is_restoring() && (spec.floating || spec.is_container()) {
        return Err(Refusal::precondition("only a pinned virtual machine can run while its disks are being restored"));
    }
    let omitted = spec.disks.0.iter().filter(|(_name, disk)| disk.backup == Some(false) && spec.is_container());
    let omitted: Vec<&Name> = omitted.map(|(name, _disk)| name).collect();
    let is_stored =
        |name: &Name| old.and_then(|old| old.disks.0.get(name)).is_some_and(|disk| disk.backup == Some(false));
    if let Some(name) = omitted.iter().find(|name| is_stored(name)) {
        let others = omitted.iter().filter(|other| *other != name);
        let words = others.map(|other| format!(" --disk {other},backup=yes")).collect::<Vec<_>>().concat();
        let text = format!(
            "backup: a container cannot be changed while its backups omit a disk; to include it, first: \
             acpctl system set {system} --disk {name},backup=yes{words}"
        );
        return Err(Refusal::invalid(text).at(format!("disks.{name}")));
    }
    if let Some(name) = omitted.first() {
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

impl Preview {
    /// Checks the disks of a new system against its final type. The rules of the log check them before the image makes it a
    /// container, and must keep doing so (ADR 0054).
    ///
    /// # Errors
    /// If a disk has an option that only virtual machines support.
    pub fn check_new_disks(&self) -> Result<(), Refusal> {
        let (None, Some(new)) = (&self.before, &self.after) else { return Ok(()) };
        let Spec::System(spec) = &new.spec else { return Ok(()) };
        admit(&new.name, None, spec)
    }
}

impl State {
    /// Makes the check of [`Preview::check_new_disks`] before a proposal.
    ///
    /// # Errors
    /// If a disk has an option that only virtual machines support. The log refuses an action that is otherwise invalid.
    pub fn check_new_disks(&self, action: &Action) -> Result<(), Refusal> {
        if !matches!(action, Action::Create { kind: Kind::System, .. }) {
            return Ok(());
        }
        self.preview(action).ok().flatten().map_or(Ok(()), |preview| preview.check_new_disks())
    }
}
