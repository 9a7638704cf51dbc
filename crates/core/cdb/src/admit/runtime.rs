//! Validates changes of the runtime state, and adapts it to a new spec.
//!
//! **Invariants**: only a floating system has the power intent `on` or created volumes. No disk uses a stale copy, so
//! that volume can be deleted.

use acp_base::Name;
use acp_wire_model::{
    Kind, merge,
    resource::Claim,
    runtime::{Power, Runtime},
    system::{PowerIntent, SystemSpec},
};
use serde_json::{Value, json};

use super::disk_move::is_moved;
use crate::{Record, Refusal, Spec, State};

/// Gives a new or changed object its runtime state: the old one with `patch`, adapted to the new spec.
pub(crate) fn complete(
    state: &State,
    old: Option<&Record>,
    patch: Option<&Value>,
    mut new: Record,
) -> Result<Record, Refusal> {
    new.runtime = old.map(|old| old.runtime.clone()).unwrap_or_default();
    if let Some(patch) = patch {
        new.runtime = patched(state, &new.runtime, patch).map_err(|refusal| refusal.at("runtime"))?;
    }
    if let (Some(Spec::System(before)), Spec::System(after)) = (old.map(|old| &old.spec), &new.spec)
        && before.node != after.node
    {
        super::mirror::follow_move(state, before, &mut new, false)?;
    }
    let Spec::System(spec) = &new.spec else {
        let mut others = Runtime { protected: false, ..new.runtime.clone() };
        match new.kind {
            Kind::Node => {
                (others.maintenance_failure, others.last_upgrade_turn) = (None, None);
                others.is_witness ^= old.is_some_and(|old| old.runtime.is_witness);
            }
            Kind::Pool => (others.volumes, others.purged_early_ms, others.capacity) = Default::default(),
            _ => {}
        }
        return match others.is_empty() {
            true => Ok(new),
            false => Err(Refusal::invalid(format!("runtime: {} has no such field", new.kind.one()))),
        };
    };
    if let Some((old, Spec::System(before))) = old.map(|old| (old, &old.spec)) {
        let is_kept = |volume: &Name| spec.disks.0.values().any(|disk| disk.volume.as_ref() == Some(volume));
        let detached =
            before.disks.0.iter().find(|(_name, disk)| disk.volume.as_ref().is_some_and(|volume| !is_kept(volume)));
        detached.map_or(Ok(()), |(name, _disk)| old.check_unprotected(&format!("detach or replace disk {name} of")))?;
    }
    let runtime = &mut new.runtime;
    if !spec.is_container() && (runtime.hold || runtime.previous_image.is_some()) {
        return Err(Refusal::invalid(format!(
            "{} is a virtual machine, and only containers can be on hold or have a previous image",
            new.name
        )));
    }
    if let Some(Spec::System(before)) = old.map(|old| &old.spec) {
        follow_disk_moves(&new.name, before, spec, runtime)?;
        let is_update = patch.is_some_and(|patch| patch.get("rollbacks").is_some());
        let earlier = old.map_or(&[][..], |old| &old.runtime.rollbacks);
        let is_change = !runtime.rollbacks.is_empty()
            && !is_update
            && outdates_rollbacks(before, spec, reverted_image(state, runtime));
        for rollback in &mut runtime.rollbacks {
            // A job writes the list as it has read it, which may have been before a change.
            rollback.is_outdated |= is_change || earlier.iter().any(|one| one.job == rollback.job && one.is_outdated);
        }
        if before.node != spec.node {
            runtime.power = runtime.power.map(|power| state.in_epoch(power.after_failover()));
        }
    }
    for (pool, volume) in runtime.stale_volumes(spec) {
        if let Some(holder) =
            state.claims().holder(&Claim::Volume(pool.clone(), volume.clone())).filter(|holder| *holder != new.uid)
        {
            return Err(Refusal::invalid(format!(
                "runtime: the volume {pool}/{volume} belongs to {}",
                state.describe(holder)
            )));
        }
    }
    if spec.floating {
        runtime.power.get_or_insert(Power::NEW);
    } else {
        runtime.power.iter_mut().for_each(|power| power.intent = PowerIntent::Off);
    }
    let volumes = spec.disks.0.values().filter_map(|disk| disk.place()).filter(|_| spec.floating);
    let volumes: Vec<String> = volumes.map(|(pool, volume)| format!("{pool}/{volume}")).collect();
    runtime.created_volumes.retain(|volume| volumes.contains(volume));
    Ok(new)
}

/// Returns the image that a container on trial gets when the job reverts its disks.
fn reverted_image<'a>(state: &'a State, runtime: &Runtime) -> Option<&'a Name> {
    let rollback = runtime.trial.as_ref().and(runtime.rollbacks.last())?;
    state.get(rollback.image).map(|image| &image.name)
}

/// Returns whether a container differs in more than where and when it runs, where and how large its disks are, and a
/// return to the image `reverted`.
fn outdates_rollbacks(before: &SystemSpec, after: &SystemSpec, reverted: Option<&Name>) -> bool {
    let is_reverted = reverted.is_some() && after.image() == reverted;
    let program = |spec: &SystemSpec| {
        let mut spec = SystemSpec { node: before.node.clone(), placement: before.placement.clone(), ..spec.clone() };
        (spec.autostart, spec.start_order, spec.floating, spec.copies, spec.partner) = Default::default();
        for disk in spec.disks.0.values_mut() {
            (disk.pool, disk.moving_to, disk.size_bytes) = Default::default();
            disk.image.take_if(|_image| is_reverted);
        }
        spec
    };
    program(before) != program(after)
}

/// Applies a patch. References can be names or IDs; the result contains names.
fn patched(state: &State, old: &Runtime, patch: &Value) -> Result<Runtime, Refusal> {
    let mut value = json!(old);
    merge(&mut value, patch);
    let mut runtime: Runtime = acp_base::lenient::read(&value).map_err(|error| Refusal::invalid(error.to_string()))?;
    if runtime.mirror != old.mirror {
        return Err(Refusal::invalid("a patch cannot change a mirror"));
    }
    let mut missing = None;
    runtime.names(&mut |kind: Kind, name| match state.find(kind, name.as_str()) {
        Some(record) => name.clone_from(&record.name),
        None => missing = Some(Refusal::not_found(kind, name.as_str())),
    });
    missing.map_or(Ok(runtime), Err)
}

/// Records the copy that the end of a move leaves behind, and keeps its disk as it is until that copy is deleted.
fn follow_disk_moves(system: &Name, old: &SystemSpec, new: &SystemSpec, runtime: &mut Runtime) -> Result<(), Refusal> {
    let blocked = |(disk, pool): &(&Name, &Name)| {
        let before = old.disks.0.get(*disk);
        let copy = before.and_then(|before| Some((*pool, before.volume.as_ref()?)));
        let is_used = new.disks.0.values().flat_map(|disk| disk.places()).any(|place| Some(place) == copy);
        copy.is_none() || is_used || before != new.disks.0.get(*disk) || old.floating != new.floating
    };
    if let Some((disk, pool)) = runtime.stale_copies.0.iter().find(blocked) {
        return Err(Refusal::precondition(format!(
            "a move has not deleted the copy of disk {disk} in pool {pool} yet; if that pool is lost: acpctl system \
             forget-copy {system} {disk}"
        )));
    }
    for (name, before) in &old.disks.0 {
        let after = new.disks.0.get(name).filter(|after| after.moving_to.is_none());
        let (Some(after), Some((from, volume)), Some(to)) = (after, before.place(), &before.moving_to) else {
            continue;
        };
        let is_moved = is_moved(before, after);
        runtime.stale_copies.0.insert(name.clone(), if is_moved { from } else { to }.clone());
        let created =
            runtime.created_volumes.iter_mut().filter(|created| is_moved && **created == format!("{from}/{volume}"));
        created.for_each(|created| *created = format!("{to}/{volume}"));
    }
    Ok(())
}
