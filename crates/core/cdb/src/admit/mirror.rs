//! Validation of systems with two copies.
//!
//! **Invariants**: only the disks of its own system are in the pool of a mirror. That system is floating exactly when all its disks
//! are there, and only then can it change to its partner.

use acp_base::Name;
use acp_core_storage::mirror::MirrorRecord;
use acp_wire_model::{
    Kind,
    entry::NodeVerdict,
    mirror::{MIRRORS_MAX, SystemMirror},
    notes::NOTES,
    pool::PoolDriver,
    stack::STACK_TAG,
    system::{DiskSpec, SystemSpec},
};

use super::{Subject, floating::is_shared, is_needed_beside, refuse_witness, share, system::old_spec};
use crate::{Record, Refusal, Spec, State};

/// Returns the present mirror of a system.
pub(super) fn of<'a>(state: &'a State, subject: Subject<'_>) -> Option<&'a SystemMirror> {
    state.get(subject.uid)?.runtime.mirror.as_ref()
}

pub(crate) fn is_mirror(record: &Record) -> bool {
    matches!(&record.spec, Spec::Pool(pool) if pool.driver == PoolDriver::Mirror)
}

/// Refuses the pool of a mirror for any other object.
pub(super) fn check_user(state: &State, subject: Subject<'_>, pool: &Record) -> Result<(), Refusal> {
    if !is_mirror(pool) || of(state, subject).is_some_and(|own| own.uid == pool.uid) {
        return Ok(());
    }
    Err(Refusal::precondition(format!(
        "pool {} is the mirror of a system, and cannot contain anything else; to copy that system, restore a backup of it with --as",
        pool.name
    )))
}

/// Puts disks into the mirror for which the user has named the local pool, and derives `floating` and `partner`.
pub(super) fn complete(state: &State, subject: Subject<'_>, spec: &mut SystemSpec) -> Result<(), Refusal> {
    let old = old_spec(subject);
    if !spec.wants_mirror() {
        spec.floating &= of(state, subject).is_none();
        let is_asked = spec.partner.is_some() && old.is_none_or(|old| old.partner != spec.partner);
        if is_asked {
            return Err(Refusal::invalid("partner: only a system with two copies has one; add --copies 2"));
        }
        spec.partner = old.and_then(|old| old.partner.clone()).filter(|_| of(state, subject).is_some());
        return Ok(());
    }
    let (Some(old), Some(mirror)) = (old, of(state, subject)) else {
        spec.floating = old.is_some_and(|old| old.floating);
        return Ok(());
    };
    for (name, disk) in &mut spec.disks.0 {
        let is_there = old
            .disks
            .0
            .get(name)
            .map_or(disk.is_own() || disk.image.is_some(), |old| old.pool.as_ref() == Some(&mirror.pool));
        if is_there && disk.pool.as_ref().is_none_or(|pool| *pool == mirror.local_pool) {
            disk.pool = Some(mirror.pool.clone());
        }
    }
    if spec.partner.is_none() || (spec.partner == old.partner && old.partner.as_ref() == Some(&spec.node)) {
        spec.partner = if spec.node == old.node { old.partner.clone() } else { Some(old.node.clone()) };
    }
    let is_clean = state.get(subject.uid).is_some_and(|old| old.runtime.stale_copies.is_empty());
    let is_filled = old.wants_mirror() && is_clean && old.disks_to_move(&mirror.pool).next().is_none();
    spec.floating = old.floating || is_filled;
    Ok(())
}

/// Checks that two nodes can store and run the system. Selects the partner of a new mirror.
pub(super) fn admit(state: &State, subject: Subject<'_>, spec: &mut SystemSpec) -> Result<(), Refusal> {
    let (old, mirror, name) = (old_spec(subject), of(state, subject), subject.name);
    let is_left = |disk: &DiskSpec| {
        disk.place().is_some_and(|(pool, volume)| {
            mirror.is_some_and(|mirror| mirror.pool == *pool)
                && spec.disks.0.values().all(|kept| kept.volume.as_ref() != Some(volume))
        })
    };
    if let Some((disk, _spec)) = old.into_iter().flat_map(|old| &old.disks.0).find(|(_name, disk)| is_left(disk)) {
        return Err(Refusal::precondition(format!(
            "the volume of disk {disk} would stay in the mirror, and be deleted with it; first run: acpctl system set {name} --copies 1"
        )));
    }
    if !spec.wants_mirror() {
        return Ok(());
    }
    let mut reasons = obstacles(state, name, spec, mirror);
    if mirror.is_none() && state.all_objects(Kind::Pool).filter(|pool| is_mirror(pool)).count() >= MIRRORS_MAX as usize
    {
        reasons.push(format!("the cluster has {MIRRORS_MAX} mirrors, the maximum"));
    }
    let lacks = |spec: &SystemSpec, node: &Name| lacks(state, spec, mirror, node);
    if mirror.is_none() && spec.partner.is_none() {
        let is_other = |node: &&std::sync::Arc<Record>| node.name != spec.node && !node.runtime.is_witness;
        let order = |node: &&std::sync::Arc<Record>| {
            let mirrors = state.all_objects(Kind::Pool).filter(|pool| is_mirror(pool) && pool.nodes.is_on(&node.name));
            let is_able = lacks(spec, &node.name).is_empty() && state.verdict(node.uid) == NodeVerdict::Online;
            (!is_able, !partners_of_group(state, subject, spec).any(|partner| *partner == node.name), mirrors.count())
        };
        spec.partner = state.objects(Kind::Node).filter(is_other).min_by_key(order).map(|node| node.name.clone());
        reasons.extend(spec.partner.is_none().then(|| "it needs a second server: acpctl node token create".to_owned()));
    }
    match &spec.partner {
        Some(partner) if *partner == spec.node => {
            reasons.push(format!("{partner} is its own node: choose another --partner"))
        }
        Some(partner) => {
            reasons.extend(refuse_witness(state, partner).err().map(|refusal| refusal.message));
            // What the partner has lost in the meantime must not prevent other changes.
            let known =
                old.filter(|old| mirror.is_some() && old.partner == spec.partner).map(|old| lacks(old, partner));
            reasons.extend(
                lacks(spec, partner).into_iter().filter(|reason| !known.iter().flatten().any(|old| old == reason)),
            );
        }
        None => {}
    }
    match reasons.is_empty() {
        true => Ok(()),
        false => Err(Refusal::precondition(format!("{name} cannot have two copies: {}", reasons.join("; ")))),
    }
}

/// Lists the nodes with copies of the other systems in the same stack or affinity group, with which a system should fail over.
fn partners_of_group<'a>(
    state: &'a State,
    subject: Subject<'_>,
    spec: &'a SystemSpec,
) -> impl Iterator<Item = &'a Name> {
    let stack = |record: &'a Record| record.value[NOTES]["tags"][STACK_TAG].as_str();
    let own = state.get(subject.uid).and_then(|record| stack(record));
    let nodes = move |record: &'a std::sync::Arc<Record>| {
        let Spec::System(other) = &record.spec else { return None };
        let is_near = spec.placement.affinity.is_some() && spec.placement.affinity == other.placement.affinity;
        (is_near || (own.is_some() && stack(record) == own)).then_some([&other.node, other.partner.as_ref()?])
    };
    state.objects(Kind::System).filter_map(nodes).flatten()
}

/// Returns the pool that stores a new mirror: that of the first disk with a volume.
pub(crate) fn local_pool(spec: &SystemSpec) -> Option<&Name> {
    let disks = spec.disks.0.iter().filter(|(_name, disk)| disk.place().is_some());
    disks.min_by_key(|(name, disk)| disk.boot_order(name))?.1.pool.as_ref()
}

/// Lists the parts of a system that a mirror cannot contain.
fn obstacles(state: &State, system: &Name, spec: &SystemSpec, mirror: Option<&SystemMirror>) -> Vec<String> {
    let own = mirror.map(|mirror| &mirror.pool);
    let of_disk = |(name, disk): (&Name, &DiskSpec)| {
        let (pool, _volume) = disk.place()?;
        Some(if is_shared(state, pool) {
            format!(
                "its disk {name} is in the shared pool {pool}: use --floating instead, or run: acpctl system move-disk {system} {name} POOL"
            )
        } else if spec.floating && Some(pool) != own
            || disk.moving_to.is_some() && disk.moving_to.as_ref() != own && mirror.is_none_or(|_| spec.floating)
        {
            format!(
                "its disk {name} would be outside the mirror: give it no pool, or first run: acpctl system set {system} --copies 1"
            )
        } else if !disk.is_own() {
            format!(
                "its disk {name} is only attached, and would be deleted with the mirror: acpctl system set {system} --unset disk.{name}"
            )
        } else if disk.reserve {
            format!("a mirror cannot reserve space: give its disk {name} reserve=no")
        } else if disk.cache == Some(acp_wire_model::system::DiskCache::None) {
            format!("with direct I/O, the copies could differ: give its disk {name} cache=writeback")
        } else if disk.is_restoring() {
            format!("its disk {name} is still being restored: wait until that is done")
        } else {
            return None;
        })
    };
    let is_local = |name: &&Name| share::place(state, name).is_some_and(|pool| !is_shared(state, pool));
    let shares = spec.shares.0.keys().filter(is_local);
    let mut all: Vec<String> = spec.disks.0.iter().filter_map(of_disk).collect();
    all.extend(shares.map(|name| format!("its share {name} is not in a shared pool: use a disk instead")));
    if spec.is_container() && !spec.has_own_disk() {
        all.push("its files would stay on its node: add `--disk own,size=10GiB,mount=/`".to_owned());
    } else if !spec.has_volumes() {
        all.push("it has no disks: use --floating instead".to_owned());
    }
    all
}

/// Lists the objects of a system that a node does not have.
fn lacks(state: &State, spec: &SystemSpec, mirror: Option<&SystemMirror>, node: &Name) -> Vec<String> {
    let local = mirror.map(|mirror| &mirror.local_pool).or(local_pool(spec));
    let images = spec.disks.0.values().filter(|disk| disk.volume.is_none()).filter_map(|disk| disk.pool.as_ref());
    let pools = local.into_iter().chain(images).map(|pool| (Kind::Pool, pool.clone()));
    let mut needed = Spec::System(spec.clone()).references();
    needed.retain(|(kind, _name)| is_needed_beside(*kind) && ![Kind::Image, Kind::Pool].contains(kind));
    needed.extend(pools);
    needed.retain(|(kind, name)| state.find(*kind, name.as_str()).is_some_and(|found| !found.nodes.is_on(node)));
    needed
        .iter()
        .map(|(kind, name)| format!("{node} has no {kind} {name}: add it there, or choose another --partner"))
        .collect()
}

/// Gives the mirror of a system to its partner, if that copy counts. `new` has the new spec and the old runtime state.
pub(crate) fn follow_move(
    state: &State,
    old: &SystemSpec,
    new: &mut Record,
    is_migration: bool,
) -> Result<(), Refusal> {
    let (Some(mirror), Spec::System(spec)) = (&mut new.runtime.mirror, &new.spec) else { return Ok(()) };
    let (name, from, to) = (&new.name, &old.node, &spec.node);
    let refuse = |reason: String| Err(Refusal::precondition(format!("{name} cannot move to {to}: {reason}")));
    let target = state.require(Kind::Node, to)?.uid;
    if !old.floating {
        return refuse("its disks are still moving into its mirror or out of it; see: acpctl mirror list".to_owned());
    } else if mirror.partner != Some(target) || spec.partner.as_ref() != Some(from) {
        return refuse(format!("that is not its partner; first run: acpctl system set {name} --partner {to}"));
    }
    let Ok(moved) = MirrorRecord::of(mirror).after_move(mirror.version, target) else {
        return refuse(format!("only the copy on {from} is current; see: acpctl mirror list"));
    };
    (mirror.partner, mirror.owner, mirror.version) = (Some(mirror.owner), moved.owner, moved.version);
    mirror.is_handed_over = is_migration;
    Ok(())
}
