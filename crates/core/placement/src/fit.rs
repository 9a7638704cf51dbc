//! Decides whether a node can run a system at all, whatever its load.
//!
//! **Invariant**: ranking, plans, `health`, the start of a guest and the target of a migration all ask [`fit`]. They differ only in
//! how fresh their facts are.

use acp_core_system::{command_line::Accelerator, cpu, migrate::release};
use acp_wire_api::hypervisor::MachineHost;
use acp_wire_model::{cpu_model::CpuModel, device::DeviceClass, node::NodeStatus, system::SystemSpec};

use crate::{RejectReason, System, View};

/// Oldest version of QEMU with which vhost-user was tested. Version 7.2 crashes under emulation.
const VHOST_USER_QEMU_MIN: u32 = 10;

/// How a system gets to a node.
#[derive(Clone, Copy, Debug)]
pub enum Way<'a> {
    /// The guest boots there: at its start, after a cold migration, or in a failover.
    Boot,
    /// Its guest continues there. It runs with these properties now.
    Live(&'a MachineHost),
}

/// Lists the reasons why a node with this status cannot run a system. Facts that the node has not reported are no obstacle.
pub fn fit(spec: &SystemSpec, node: &NodeStatus, way: Way<'_>) -> Vec<RejectReason> {
    let mut found = Vec::new();
    let (wants, has) = (spec.cpus.get(), node.cpus);
    found.extend((has > 0 && wants > has).then_some(RejectReason::Processors { has, wants }));
    found.extend(
        spec.cpu_set
            .iter()
            .flat_map(|set| set.numbers())
            .find(|number| has > 0 && *number >= has)
            .map(RejectReason::NoProcessor),
    );
    if spec.is_container() {
        return found;
    }
    found.extend(node.is_kvm_broken.then_some(RejectReason::NoKvm));
    let lacks = |name: &str| node.cpu_model.is_some() && !node.cpu_features.iter().any(|feature| feature == name);
    let accelerator = if node.accelerator == Accelerator::Kvm.name() { Accelerator::Kvm } else { Accelerator::Tcg };
    let missing = spec.vm.cpu_features.iter().find(|feature| cpu::flags(feature, accelerator).any(lacks));
    found.extend(missing.cloned().map(RejectReason::CpuFeature));
    found.extend(
        node.cpu_model
            .filter(|has| *has < spec.cpu_model())
            .map(|has| RejectReason::CpuModel { has, wants: spec.cpu_model() }),
    );
    if let Some((wants, (oldest, newest))) = spec.vm.machine.zip(node.machine_oldest.zip(node.machine_newest)) {
        found.extend(
            (!(oldest..=newest).contains(&wants)).then_some(RejectReason::Machine { wants, has: [oldest, newest] }),
        );
    }
    found.extend(
        node.hardware_newest.filter(|has| *has < spec.hardware()).map(|_has| RejectReason::Hardware(spec.hardware())),
    );
    let qemu = release(&node.qemu);
    found.extend(
        (spec.has_vhost_user() && qemu.is_some_and(|(major, _minor)| major < VHOST_USER_QEMU_MIN))
            .then(|| RejectReason::VhostUser(node.qemu.clone())),
    );
    let Way::Live(guest) = way else { return found };
    let is_kvm = accelerator == Accelerator::Kvm;
    let difference = if guest.accelerator != node.accelerator {
        format!("runs guests with {}, the current node with {}", node.accelerator, guest.accelerator)
    } else if let Some(((major, minor), _newer)) = qemu.zip(release(&guest.qemu)).filter(|(ours, theirs)| ours < theirs)
    {
        format!("has QEMU {major}.{minor}, which is older than that of the current node")
    } else if is_kvm && guest.cpu_vendor != node.cpu_vendor {
        "has processors of another maker than the current node".to_owned()
    } else if is_kvm && spec.cpu_model() == CpuModel::Host && guest.cpu_name != node.cpu_name {
        format!("has the processor {}, the current node {}", node.cpu_name, guest.cpu_name)
    } else if let Some(feature) = guest.cpu_features.iter().find(|feature| lacks(feature)) {
        format!("lacks the CPU feature {feature}, which the guest uses")
    } else {
        return found;
    };
    found.push(RejectReason::NotLive(difference));
    found
}

/// Lists the reasons why a system cannot leave its node, whatever the target. `spec` is that of its guest, if it has one.
pub fn departure_obstacles(name: &str, spec: &SystemSpec, has_guest: bool) -> Vec<String> {
    if spec.is_container() && !spec.floating {
        return vec![format!(
            "{name} is a pinned container, and only floating containers can be moved; restore a backup of it on the other node"
        )];
    } else if spec.is_container() && has_guest {
        return vec![format!(
            "{name} is a container, and can only be moved while it is off: acpctl system stop {name}"
        )];
    }
    let all = [
        (has_guest && !spec.shares.is_empty())
            .then(|| format!("{name} has shares, which cannot be migrated while it runs: stop it first")),
        (has_guest && spec.has_device(DeviceClass::Pci)).then(|| {
            format!("{name} has PCI devices, and can only be moved while it is off: acpctl system stop {name}")
        }),
    ];
    all.into_iter().flatten().collect()
}

/// A system that is on the wrong node, or that no other node could take.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Misfit {
    /// Its node could not start it again, and another one could. Contains the obstacle.
    Misplaced(String),
    /// No other node could run it. Contains the obstacle of the first one.
    Stuck(String),
}

/// Judges a system by the lasting properties of the nodes. Load, outages and maintenance do not count, and neither do tags.
pub fn misfit(view: &View, system: &System) -> Option<Misfit> {
    let needs = system.needs();
    let obstacle = |node| {
        let is_missing = |needed: &&_| {
            view.thing(needed).and_then(|thing| thing.nodes.as_ref()).is_some_and(|nodes| !nodes.contains(node))
        };
        let lacks = needs.iter().find(is_missing).map(|(kind, name)| RejectReason::Lacks(*kind, name.clone()));
        // The rule `emulated` reports a node without KVM.
        let found = view.status(node).into_iter().flat_map(|status| fit(&system.spec, status, Way::Boot));
        found.chain(lacks).find(|reason| *reason != RejectReason::NoKvm).map(|reason| format!("{node} {reason}"))
    };
    let mut others =
        view.nodes().map(|(name, _node)| name).filter(|name| **name != system.spec.node).map(obstacle).peekable();
    let first = others.peek()?.clone();
    if others.any(|obstacle| obstacle.is_none()) {
        return obstacle(&system.spec.node).map(Misfit::Misplaced);
    }
    let is_tied = system.spec.placement.node_selector.is_some() || !system.spec.devices.is_empty();
    first.filter(|_| !is_tied).map(Misfit::Stuck)
}
