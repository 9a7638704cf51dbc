//! Validation of disks that move to another pool.
//!
//! **Invariants**: a disk changes its pool only in the entry that ends its move. `leftover_in` never names the pool that
//! the disk uses, so the volume there can be deleted.

use acp_base::Name;
use acp_wire_model::system::{DiskSpec, SystemSpec};

use super::{Subject, floating::is_shared, system::old_spec};
use crate::{refusal::Refusal, state::State};

/// Checks the changes of all disks. A moved volume of a floating system still counts as created for it.
pub(super) fn admit(state: &State, subject: Subject<'_>, spec: &mut SystemSpec) -> Result<(), Refusal> {
    let old = old_spec(subject);
    for (name, disk) in &mut spec.disks.0 {
        // The spec of a new system may come from a backup or from another system.
        if old.is_none_or(|old| !old.disks.0.contains_key(name)) {
            (disk.moving_to, disk.leftover_in) = (None, None);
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
            return Err(unfinished(subject, name, before));
        }
        let Some(after) = after else { continue };
        check_change(subject, name, before, after)?;
        if let (true, Some((from, volume)), Some(to)) = (is_moved(before, after), before.place(), &after.pool) {
            let made = spec.made.iter_mut().flatten().filter(|made| **made == format!("{from}/{volume}"));
            made.for_each(|made| *made = format!("{to}/{volume}"));
        }
    }
    Ok(())
}

/// Returns whether this change completes a move.
pub(super) fn is_moved(before: &DiskSpec, after: &DiskSpec) -> bool {
    let (pool, leftover_in) = (before.moving_to.clone(), before.pool.clone());
    pool.is_some() && *after == DiskSpec { pool, leftover_in, ..before.without_progress() }
}

fn check_change(subject: Subject<'_>, name: &Name, before: &DiskSpec, after: &DiskSpec) -> Result<(), Refusal> {
    if before.second_place().is_none() {
        return check_idle(subject, name, before, after).map_err(|refusal| refusal.at(format!("disks.{name}")));
    }
    // A cancelled move leaves its copy behind. Once a leftover is deleted, both fields are empty.
    let next = DiskSpec { leftover_in: before.moving_to.clone(), ..before.without_progress() };
    if after == before || *after == next || is_moved(before, after) {
        Ok(())
    } else {
        Err(unfinished(subject, name, before))
    }
}

/// Checks a disk that is not moving. Its pool alone cannot change, because the volume there would be empty. A different
/// volume name is a deliberate change: this is how a system is installed again from an image.
fn check_idle(subject: Subject<'_>, name: &Name, before: &DiskSpec, after: &DiskSpec) -> Result<(), Refusal> {
    if after.leftover_in.is_some() || (after.moving_to.is_some() && after.moving_to == after.pool) {
        return Err(Refusal::invalid("only a move to another pool sets moving_to and leftover_in"));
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

fn unfinished(subject: Subject<'_>, name: &Name, disk: &DiskSpec) -> Refusal {
    Refusal::precondition(match &disk.leftover_in {
        None => format!("disk {name} is being moved to another pool: wait until that is done, or cancel the job"),
        Some(pool) => format!(
            "a move has not deleted the copy of disk {name} in pool {pool} yet; if that pool is lost: acpctl system set \
             {} --unset disk.{name}.leftover-in",
            subject.name
        ),
    })
}
