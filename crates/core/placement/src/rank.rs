//! Ranking of nodes for a system.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use acp_base::{ByteSize, Name, by_reason, listed};
use acp_core_system::{command_line::Accelerator, priority::reservable_cpu};
use acp_wire_api::hypervisor::MachineHost;
use acp_wire_model::{
    Kind,
    cpu_model::CpuModel,
    entry::NodeVerdict,
    machine_type::MachineType,
    system::{Priority, SystemSpec},
};

use crate::{
    Way, fit,
    local_shares::ShareHomes,
    reject_reason::{RejectReason, Share},
    view::{Host, Load, Node, System, View},
};

/// A node with its usage after placing the system, or with the reason why it is not suitable.
pub type RankedNode = (Name, Result<Share, RejectReason>);

/// Maximum number of nodes listed when no node is suitable.
const REFUSALS_MAX: usize = 16;

/// Returns all nodes, starting with the best one for the system; unsuitable nodes are last. Nodes are compared by the
/// number of systems with the same anti-affinity group, then with the same affinity group, then KVM before emulation,
/// then the lowest usage of memory or processors, then the name. If the system is already on a node, its resources are only
/// counted once.
pub fn rank(view: &View, system: &System) -> Vec<RankedNode> {
    let needs = system.needs();
    let (apart, together) = (
        members(view, system, |spec| &spec.placement.anti_affinity),
        members(view, system, |spec| &spec.placement.affinity),
    );
    let there = view.system(&system.name);
    // Disks cannot be copied from a node that is offline.
    let is_away = |node: &&Name| view.node(node).is_some_and(|node| node.standing != NodeVerdict::Online);
    let stranded = there.filter(|there| !there.spec.floating).map(|there| &there.spec.node).filter(is_away);
    let is_live = |there: &&System| there.is_on && system.is_on && !there.spec.is_container() && !view.is_failover;
    let source = there.filter(is_live).map(|there| &there.spec.node).filter(|node| !is_away(node));
    let guest = source.and_then(|node| view.status(node)).map(|status| MachineHost::of(status, &system.spec));
    let way = guest.as_ref().map_or(Way::Boot, Way::Live);
    let homes = ShareHomes::of(view, system);
    let judged = view.loads().map(|(name, node, load)| {
        let own = there.filter(|there| there.spec.node == *name);
        let load = own.map_or(load, |there| load.minus(there));
        let [apart, together] = [&apart, &together].map(|counts| counts.get(name).copied().unwrap_or_default());
        // The disks of a floating system are in shared pools, so they need no space on the new node.
        let brings_disks = own.is_none() && there.is_none_or(|there| !there.spec.floating);
        let needs = (&needs, brings_disks);
        let share = match (stranded, homes.obstacle(name)) {
            (Some(home), _) if home != name => Err(RejectReason::Disks(home.clone())),
            (_, Some(reason)) => Err(reason),
            _ => judge(view, (system, way), needs, (name, node, load)).map(|share| Share { apart, together, ..share }),
        };
        (name.clone(), share)
    });
    let mut ranked: Vec<RankedNode> = judged.collect();
    ranked.sort_by_cached_key(|(name, share)| {
        let place = share
            .as_ref()
            .ok()
            .map(|share| (share.apart, Reverse(share.together), share.is_emulated, share.fullness()));
        (place.is_none(), place, name.clone())
    });
    ranked
}

/// Returns why a failover could not start the system on this node, even without the systems of low priority there.
pub fn failover_obstacle(view: &View, system: &System, node: &Name) -> Option<RejectReason> {
    let obstacle = |view: &View| rank(view, system).into_iter().find(|(name, _share)| name == node)?.1.err();
    let first = obstacle(view)?;
    view.after_preemption(system).map_or(Some(first), |emptier| obstacle(&emptier))
}

/// Sort key for placing several systems when there may not be room for all: the highest priority first, then the lowest
/// start order, then the largest memory.
pub fn turn(spec: &SystemSpec) -> (Reverse<Priority>, u32, Reverse<ByteSize>) {
    (Reverse(spec.priority()), spec.start_order(), Reverse(spec.memory_bytes))
}

/// Returns the best CPU model that all possible nodes of a new system support, or `None` if none has reported its model.
pub fn common_cpu_model(view: &View, system: &System) -> Option<CpuModel> {
    possible_nodes(view, system).into_iter().filter_map(|node| view.status(node)?.cpu_model).min()
}

/// Returns the newest machine type that all possible nodes of a new system support, or `None` if none has reported its types.
pub fn common_machine_type(view: &View, system: &System) -> Option<MachineType> {
    possible_nodes(view, system).into_iter().filter_map(|node| view.status(node)?.machine_newest).min()
}

/// Returns the newest version of the virtual hardware that all possible nodes of a system support.
pub fn common_hardware(view: &View, system: &System) -> u32 {
    possible_nodes(view, system).into_iter().filter_map(|node| view.status(node)?.hardware_newest).min().unwrap_or(1)
}

/// Lists the node of a system, and all others that have its tags, pools and networks. They may be offline, drained or full now.
fn possible_nodes<'a>(view: &'a View, system: &System) -> Vec<&'a Name> {
    let needs = system.needs();
    let is_possible = |node: &&Name| {
        let mut places = needs.iter().filter_map(|needed| view.thing(needed)?.nodes.as_ref());
        **node == system.spec.node
            || view.mismatch(system, node).is_none()
                && view.status(node).is_none_or(|status| {
                    !fit(&system.spec, status, Way::Boot)
                        .iter()
                        .any(|reason| matches!(reason, RejectReason::CpuFeature(_)))
                })
                && places.all(|nodes| nodes.contains(*node))
    };
    view.nodes().filter(|(_name, node)| !node.is_witness).map(|(name, _node)| name).filter(is_possible).collect()
}

/// Returns the first node of a ranking, if it is suitable.
pub fn best(ranked: &[RankedNode]) -> Option<(&Name, &Share)> {
    ranked.first().and_then(|(name, share)| Some((name, share.as_ref().ok()?)))
}

/// Returns a sentence for each reason why nodes are not suitable, with the names of these nodes.
pub fn refusals(ranked: &[RankedNode]) -> Vec<String> {
    let refused: Vec<(&Name, &RejectReason)> =
        ranked.iter().filter_map(|(name, share)| Some((name, share.as_ref().err()?))).collect();
    let reasons = by_reason(refused.iter().take(REFUSALS_MAX).copied()).into_iter().map(|(names, reason)| {
        let each = if names.len() > 1 { "each of " } else { "" };
        format!("{each}{} {reason}", listed(&names, REFUSALS_MAX))
    });
    let more = refused.len().saturating_sub(REFUSALS_MAX);
    reasons.chain((more > 0).then(|| format!("and {more} more nodes are not suitable"))).collect()
}

/// Counts the other systems on each node that are in the same group as this one.
fn members<'a>(view: &'a View, system: &System, group: fn(&SystemSpec) -> &Option<Name>) -> BTreeMap<&'a Name, usize> {
    let (mut counts, own) = (BTreeMap::new(), group(&system.spec));
    if own.is_some() {
        for other in view.systems().filter(|other| group(&other.spec) == own && other.name != system.name) {
            *counts.entry(&other.spec.node).or_default() += 1;
        }
    }
    counts
}

fn judge(
    view: &View,
    (system, way): (&System, Way<'_>),
    (needs, brings_disks): (&BTreeSet<(Kind, Name)>, bool),
    (name, node, load): (&Name, &Node, Load),
) -> Result<Share, RejectReason> {
    match node {
        Node { is_witness: true, .. } => return Err(RejectReason::Witness),
        Node { standing, .. } if *standing != NodeVerdict::Online => return Err(RejectReason::Away(*standing)),
        Node { parked: true, .. } => return Err(RejectReason::Parked(name.clone())),
        Node { is_going_down: true, .. } => return Err(RejectReason::GoingDown),
        Node { drained: true, .. } => return Err(RejectReason::Drained(name.clone())),
        _ => {}
    }
    if let Some(reason) = view.mismatch(system, name) {
        return Err(RejectReason::Tags(reason));
    }
    if let Some(reason) = view.status(name).and_then(|status| fit(&system.spec, status, way).into_iter().next()) {
        return Err(reason);
    }
    for needed in needs {
        let Some(thing) = view.thing(needed).filter(|thing| !thing.is_remote) else { continue };
        let (kind, of) = needed.clone();
        if thing.nodes.as_ref().is_some_and(|nodes| !nodes.contains(name)) {
            return Err(RejectReason::Lacks(kind, of));
        }
        let full = thing.full.get(name).filter(|_| brings_disks);
        if let Some(reason) = thing.broken.get(name).or(full) {
            return Err(RejectReason::Broken(kind, of, reason.clone()));
        }
        // Containers share their devices.
        if kind == Kind::Mapping && !system.spec.is_container() {
            let others = view.systems_on(name).filter(|other| system.is_on && other.is_on && other.name != system.name);
            let used = others.map(|other| other.spec.devices_from(&of)).sum();
            let free = thing.devices.get(name).map_or(0, |all| all.saturating_sub(used));
            let wants = system.spec.devices_from(&of);
            if free < wants {
                return Err(RejectReason::Devices { mapping: of, free, wants });
            }
        }
    }
    fits(system, node.host.ok_or(RejectReason::Silent)?, load)
}

/// Checks whether the node has enough processors and free memory.
fn fits(system: &System, host: Host, load: Load) -> Result<Share, RejectReason> {
    let wants = system.spec.cpus.get();
    if wants > host.cpus {
        return Err(RejectReason::Processors { has: host.cpus, wants });
    }
    let (free, wants) = (reservable_cpu(host.cpus, load.cpu_reserved), system.spec.cpu_reserve());
    if system.is_on && u64::from(wants) > free {
        return Err(RejectReason::CpuReserve { free, wants });
    }
    let (running, with) = (load.running(host), load.plus(system));
    if system.is_on && with.running(host) > host.memory {
        let free = ByteSize(host.memory.0.saturating_sub(running.0));
        return Err(RejectReason::Memory { free, takes: ByteSize(with.running(host).0 - running.0) });
    }
    let (free, takes) = (ByteSize(host.hugepages.0.saturating_sub(load.huge_running.0)), system.spec.huge_memory());
    // A system that is off needs no pages now, but it must be able to start on its node.
    if takes > if system.is_on { free } else { host.hugepages } {
        return Err(RejectReason::HugePages { free, takes });
    }
    let is_emulated = host.accelerator == Accelerator::Tcg && !system.spec.is_container();
    let (memory, memory_most) =
        if system.spec.vm.hugepages { (with.huge_asked, host.hugepages) } else { (with.asked, host.memory) };
    Ok(Share { apart: 0, together: 0, is_emulated, memory, memory_most, cpus: with.cpus, cpus_most: host.cpus })
}
