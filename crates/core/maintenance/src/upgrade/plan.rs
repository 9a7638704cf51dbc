//! The plan of an upgrade: which nodes have work, in which order, and what prevents it.

use std::collections::BTreeMap;

use acp_base::{Name, WallTime, by_reason, listed};
use acp_core_placement::View;
use acp_wire_model::{
    maintenance::{Maintenance, MaintenanceAction},
    upgrade::{RebootPolicy, UpgradeNode, UpgradeNodeState, UpgradeSpec, UpgradeState, UpgradeWork},
};

use super::coordinator::obstacle;
use crate::{leaves, plan::missing_voters, quorum_obstacle};

/// Maximum number of names in a sentence.
const NAMES_MAX: usize = 12;

/// Result of fetching the packages on a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodePackages {
    /// Installed version of ACP's package.
    pub installed: String,
    /// Number of other packages with an update.
    pub updates: u32,
    /// Whether the host needs a reboot.
    pub needs_reboot: bool,
}

/// Choices for an upgrade.
#[derive(Clone, Debug)]
pub struct Options<'a> {
    /// User or window that starts it.
    pub by: &'a str,
    /// The work of each node.
    pub work: UpgradeWork,
    /// See [`UpgradeSpec::watch_s`].
    pub watch_s: u32,
    /// The node that comes first.
    pub first: Option<&'a Name>,
    /// The node that comes last.
    pub leader: Option<&'a Name>,
    /// Nodes to leave out.
    pub skip: &'a [Name],
}

/// An upgrade before it starts.
#[derive(Clone, Debug, PartialEq)]
pub struct Plan {
    /// The upgrade.
    pub upgrade: UpgradeSpec,
    /// Effects that an operator should know beforehand, as sentences.
    pub effects: Vec<String>,
    /// Obstacles that prevent the upgrade, as sentences.
    pub obstacles: Vec<String>,
}

/// Plans an upgrade. `found` has an entry for each node that was asked: its packages, or why it cannot be upgraded.
///
/// Nodes that do not vote come first, those with few running systems before others. The leader comes last.
pub fn plan(
    view: &View,
    found: &BTreeMap<Name, Result<NodePackages, String>>,
    options: Options<'_>,
    now: WallTime,
) -> Plan {
    let Options { by, mut work, watch_s, first, leader, skip } = options;
    let packages = |name: &Name| found.get(name).and_then(|found| found.as_ref().ok());
    let has_version = |name: &Name| packages(name).map(|packages| &packages.installed) == work.version.as_ref();
    // An upgrade that changes ACP on no node must not offer a rollback.
    if view.nodes().all(|(name, _node)| skip.contains(name) || has_version(name)) {
        (work.version, work.sha256) = (None, None);
    }
    let mut order: Vec<_> = view.nodes().collect();
    order.sort_by_cached_key(|(name, node)| {
        let running = view.systems_on(name).filter(|system| system.is_on).count();
        (Some(*name) != first, Some(*name) == leader, node.is_controller, running)
    });
    let nodes = order.into_iter().zip(0..).map(|((name, _node), order)| {
        let state = match packages(name) {
            _ if skip.contains(name) => UpgradeNodeState::Skipped,
            Some(packages) if !has_work(&work, packages) => UpgradeNodeState::Done,
            _ => UpgradeNodeState::Waiting,
        };
        let from = packages(name).map(|packages| packages.installed.clone());
        (name.clone(), UpgradeNode { order, state, from, turn: None, old_errors: Vec::new() })
    });
    let (nodes, by) = (nodes.collect(), by.to_owned());
    let upgrade = UpgradeSpec {
        by,
        automatic: false,
        started_ms: now.0,
        state: UpgradeState::Running,
        reason: None,
        earlier_version: None,
        work,
        watch_s,
        nodes,
    };
    let failures = found.iter().filter_map(|(name, found)| Some((name, found.as_ref().err()?)));
    let failures =
        by_reason(failures).into_iter().map(|(names, reason)| format!("{}: {reason}", listed(&names, NAMES_MAX)));
    let waiting = upgrade.nodes_in(UpgradeNodeState::Waiting);
    let rebooting: Vec<&Name> =
        waiting.iter().copied().filter(|name| may_reboot(&upgrade.work, packages(name))).collect();
    let stopped = rebooting.iter().filter(|name| missing_voters(view, name).is_some_and(|absent| absent.is_empty()));
    let stopped = stopped.filter_map(|name| quorum_obstacle(view, name));
    let stopped = stopped.map(|reason| format!("{reason}; leave out the reboot, or stop these systems"));
    let obstacles = failures.chain(stopped).collect();
    let effects = effects(view, &upgrade.work, &waiting, &rebooting);
    Plan { upgrade, effects, obstacles }
}

fn has_work(work: &UpgradeWork, packages: &NodePackages) -> bool {
    work.version.as_ref().is_some_and(|version| *version != packages.installed)
        || packages.updates > 0
        || may_reboot(work, Some(packages))
}

fn may_reboot(work: &UpgradeWork, packages: Option<&NodePackages>) -> bool {
    match work.reboot {
        RebootPolicy::Never => false,
        RebootPolicy::Needed => packages.is_none_or(|packages| packages.needs_reboot || packages.updates > 0),
        RebootPolicy::Always => true,
    }
}

fn effects(view: &View, work: &UpgradeWork, waiting: &[&Name], rebooting: &[&Name]) -> Vec<String> {
    let late = waiting.iter().filter_map(|name| obstacle(view, name));
    let mut effects: Vec<String> = late.map(|reason| format!("{reason}; the upgrade waits for this")).collect();
    let reboot =
        Maintenance { move_all: work.move_all, ..Maintenance::new(MaintenanceAction::Reboot, String::new(), 0) };
    let is_alone = view.nodes().count() == 1;
    let systems = rebooting.iter().flat_map(|name| view.systems_on(name));
    let stops = systems.filter(|system| system.is_on && (is_alone || !leaves(&reboot, system)));
    let stops: Vec<&Name> = stops.map(|system| &system.name).collect();
    if !stops.is_empty() {
        effects.push(format!("a reboot shuts down these systems and starts them again: {}", listed(&stops, NAMES_MAX)));
    }
    let is_needed = |name: &&&Name| missing_voters(view, name).is_some_and(|absent| absent.is_empty());
    let needed: Vec<&Name> = waiting.iter().filter(is_needed).copied().collect();
    if !needed.is_empty() {
        effects.push(format!("the cluster accepts no changes while {} restarts", listed(&needed, NAMES_MAX)));
    }
    effects
}
