//! Validation of disks that move to another pool.
//!
//! **Invariant**: a disk changes its pool only in the entry that ends its move.

use acp_base::Name;
use acp_wire_model::system::{DiskSpec, SystemSpec};

use super::{Subject, floating::is_shared, system::old_spec};
use crate::{refusal::Refusal, state::State};

/// Checks the changes of all disks.
pub(super) fn admit(state: &State, subject: Subject<'_>, spec: &mut SystemSpec) -> Result<(), Refusal> {
    let old = old_spec(subject);
    for (name, disk) in &mut spec.disks.0 {
        // The spec of a new system may come from a backup or from another system.
        if old.is_none_or(|old| !old.disks.0.contains_key(name)) {
            disk.moving_to = None;
        }
        if let Some(pool) = disk.moving_to.as_ref().filter(|pool| spec.floating && !is_shared(state, pool)) {
            let system = subject.name;
            return Err(Refusal::precondition(format!(
                "{system} is floating, and pool {pool} is not shared: choose a shared pool"
            )));
        }
    }
    let Some(old) = old else { return Ok(()) };
    for (name, before) in &old.disks.0 {
        let after = spec.disks.0.get(name);
        if before.second_place().is_some() && (after.is_none() || old.floating != spec.floating) {
            return Err(unfinished(name));
        }
        let Some(after) = after else { continue };
        check_change(subject, name, before, after)?;
    }
    Ok(())
}

/// Returns whether this change completes a move.
pub(super) fn is_moved(before: &DiskSpec, after: &DiskSpec) -> bool {
    let pool = before.moving_to.clone();
    pool.is_some() && *after == DiskSpec { pool, ..before.without_progress() }
}

fn check_change(subject: Subject<'_>, name: &Name, before: &DiskSpec, after: &DiskSpec) -> Result<(), Refusal> {
    if before.second_place().is_none() {
        return check_idle(subject, name, before, after).map_err(|refusal| refusal.at(format!("disks.{name}")));
    }
    // The move continues, is cancelled, or is completed.
    if after == before || *after == before.without_progress() || is_moved(before, after) {
        Ok(())
    } else {
        Err(unfinished(name))
    }
}

/// Checks a disk that is not moving. Its pool alone cannot change, because the volume there would be empty. A different
/// volume name is a deliberate change: this is how a system is installed again from an image.
fn check_idle(subject: Subject<'_>, name: &Name, before: &DiskSpec, after: &DiskSpec) -> Result<(), Refusal> {
    if after.moving_to.is_some() && after.moving_to == after.pool {
        return Err(Refusal::invalid("only a move to another pool sets moving_to"));
    }
    match before.place().zip(after.place()) {
        Some(((from, old_volume), (to, volume))) if old_volume == volume && from != to => {
            Err(Refusal::precondition(format!(
                "the disk uses the volume {from}/{volume}, and its data is not in pool {to}; to move it there: \
                 acpctl system move-disk {} {name} {to}",
                subject.name
            )))
        }
        _ => Ok(()),
    }
}

fn unfinished(name: &Name) -> Refusal {
    Refusal::precondition(format!(
        "disk {name} is being moved to another pool: wait until that is done, or cancel the job"
    ))
}
