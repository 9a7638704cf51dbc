//! Decides the next log entry of an upgrade.

use std::{collections::BTreeMap, time::Duration};

use acp_base::{BootInstant, Name, WallTime, listed};
use acp_core_placement::View;
use acp_wire_model::{
    entry::NodeVerdict,
    maintenance::{Maintenance, MaintenanceAction, MaintenanceState},
    upgrade::{UpgradeNode, UpgradeNodeState, UpgradeSpec, UpgradeState, UpgradeTurn},
};

use super::request::paused;
use crate::{OpenWindows, plan::missing_voters, procedure::with};

/// Maximum time for which a node other than the first is watched.
const LATER_WATCH: Duration = Duration::from_secs(60);

/// Time after which the upgrade pauses if a node with a turn is offline, or a new error has not ended. Large servers
/// test their memory for several minutes.
const PROBLEM_LIMIT: Duration = Duration::from_secs(15 * 60);

/// Time after which nodes that could not begin are skipped, in milliseconds.
const WAITING_MS_MAX: u64 = 30 * 86_400_000;

/// Maximum number of old errors that are stored for a node.
const OLD_ERRORS_MAX: usize = 100;

/// Maximum number of reasons and of names in a sentence.
const NAMES_MAX: usize = 5;

/// An error in the health of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HealthError {
    /// Text that identifies the error for as long as it lasts, and when it comes back.
    pub key: String,
    /// The affected node; `None` for the cluster as a whole.
    pub node: Option<Name>,
    /// The object and its problem, as a sentence.
    pub text: String,
}

/// Observations of the cluster.
#[derive(Clone, Copy, Debug)]
pub struct Facts<'a> {
    /// Version of the upgrade in the log.
    pub version: u64,
    /// Specs of all nodes, from the same state of the log as the upgrade.
    pub specs: &'a BTreeMap<Name, MaintenanceState>,
    /// Nodes and systems of the cluster.
    pub view: &'a View,
    /// Current errors; `None` if no monitor answers.
    pub errors: Option<&'a [HealthError]>,
    /// The maintenance windows that are open.
    pub windows: &'a OpenWindows,
    /// Current time.
    pub now: WallTime,
    /// Current time of a clock that is never set.
    pub instant: BootInstant,
}

/// The next log entry.
#[derive(Clone, Debug, PartialEq)]
pub enum Decision {
    /// Replace the spec of the upgrade.
    Upgrade(Box<UpgradeSpec>),
    /// Replace the spec of a node.
    Node(Name, Box<MaintenanceState>),
}

/// Measures how long the current node has been well or unwell. If this is lost, the wait begins again.
#[derive(Clone, Debug, Default)]
pub struct Coordinator {
    current: Option<Watch>,
}

#[derive(Clone, Debug)]
struct Watch {
    /// The turn, and the state of its node.
    key: (Option<u64>, UpgradeNodeState),
    /// Start of the watch.
    began: BootInstant,
    /// Whether the node is well, and since when that is so.
    state: (bool, BootInstant),
}

impl Coordinator {
    /// Returns the next entry, or `None` if there is nothing to do now.
    pub fn next(&mut self, upgrade: &UpgradeSpec, facts: &Facts<'_>) -> Option<Decision> {
        let mut next = upgrade.clone();
        next.nodes.0.retain(|name, _node| facts.specs.contains_key(name));
        let is_active = matches!(next.state, UpgradeState::Running | UpgradeState::Waiting);
        if !is_active {
            self.current = None;
        }
        let first = |state| next.nodes_in(state).first().map(|name| ((*name).clone(), next.nodes.0[*name].clone()));
        let next = match (first(UpgradeNodeState::Working), first(UpgradeNodeState::Watching)) {
            (Some((name, node)), _) => {
                if let Some(spec) = begun(&next, &name, &node, facts) {
                    return Some(Decision::Node(name, Box::new(spec)));
                }
                self.follow(next, &name, &node, facts)
            }
            _ if !is_active => next,
            (None, Some((name, node))) => self.watch(next, &name, &node, facts),
            (None, None) => choose(next, facts),
        };
        (next != *upgrade).then(|| Decision::Upgrade(Box::new(next)))
    }

    /// Waits for the end of a turn.
    fn follow(&mut self, upgrade: UpgradeSpec, name: &Name, node: &UpgradeNode, facts: &Facts<'_>) -> UpgradeSpec {
        let spec = &facts.specs[name];
        if spec.last_upgrade_turn == node.turn {
            return match &spec.maintenance_failure {
                Some(reason) => paused(set(upgrade, name, UpgradeNodeState::Failed), format!("{name}: {reason}")),
                None => set(upgrade, name, UpgradeNodeState::Watching),
            };
        }
        let is_online = is_online(facts.view, name);
        let (lasted, _watched) = self.observe(node, is_online, facts.instant);
        if is_online || lasted < PROBLEM_LIMIT {
            return upgrade;
        }
        let minutes = PROBLEM_LIMIT.as_secs() / 60;
        paused(upgrade, format!("{name} has been offline for {minutes} minutes in its turn; look at its console"))
    }

    /// The health gate: waits until a node has been without new errors for its time.
    fn watch(&mut self, upgrade: UpgradeSpec, name: &Name, node: &UpgradeNode, facts: &Facts<'_>) -> UpgradeSpec {
        let is_done = |other: &UpgradeNode| other.state == UpgradeNodeState::Done && other.turn.is_some();
        let is_first = !upgrade.work.rollback && !upgrade.nodes.0.values().any(is_done);
        let has_followers = !upgrade.nodes_in(UpgradeNodeState::Waiting).is_empty();
        let time = Duration::from_secs(upgrade.watch_s.into());
        let time = if is_first && has_followers { time } else { time.min(LATER_WATCH) };
        let problem = new_error(name, node, facts).filter(|_| !time.is_zero());
        let (lasted, watched) = self.observe(node, problem.is_none(), facts.instant);
        match problem {
            None if lasted >= time => UpgradeSpec { reason: None, ..set(upgrade, name, UpgradeNodeState::Done) },
            None => UpgradeSpec { reason: None, ..upgrade },
            // An error that comes and goes must not keep the upgrade waiting forever.
            Some(reason) if lasted >= PROBLEM_LIMIT || watched >= PROBLEM_LIMIT + time => paused(upgrade, reason),
            // The first text is kept, because figures in it change all the time.
            Some(reason) => UpgradeSpec { reason: upgrade.reason.clone().or(Some(reason)), ..upgrade },
        }
    }

    /// Returns how long the node has been well or unwell without interruption, and how long it has been observed.
    fn observe(&mut self, node: &UpgradeNode, is_well: bool, now: BootInstant) -> (Duration, Duration) {
        let key = (node.turn, node.state);
        self.current.take_if(|watch| watch.key != key);
        let watch = self.current.get_or_insert(Watch { key, began: now, state: (is_well, now) });
        if watch.state.0 != is_well {
            watch.state = (is_well, now);
        }
        (now.since(watch.state.1), now.since(watch.began))
    }
}

/// Returns the spec with which a node begins its turn, unless it has begun.
fn begun(upgrade: &UpgradeSpec, name: &Name, node: &UpgradeNode, facts: &Facts<'_>) -> Option<MaintenanceState> {
    let spec = &facts.specs[name];
    let work = if upgrade.automatic { facts.windows.work_on(&upgrade.work, name) } else { upgrade.work.clone() };
    let number = node.turn.filter(|number| spec.last_upgrade_turn != Some(*number))?;
    match &spec.maintenance {
        Some(own) if own.turn.as_ref().is_some_and(|turn| turn.number == number) => None,
        // An operator was faster.
        Some(other) => Some(MaintenanceState {
            maintenance_failure: Some(format!("the upgrade has met the {} by {}", other.action.word(), other.by)),
            last_upgrade_turn: Some(number),
            ..spec.clone()
        }),
        None => Some(with(Maintenance {
            move_all: upgrade.work.move_all,
            stop: upgrade.work.stop,
            turn: Some(UpgradeTurn { number, work }),
            ..Maintenance::new(MaintenanceAction::Upgrade, upgrade.by.clone(), facts.now.0)
        })),
    }
}

/// Gives the next node its turn, or says why none can begin.
fn choose(mut upgrade: UpgradeSpec, facts: &Facts<'_>) -> UpgradeSpec {
    let waiting: Vec<Name> = upgrade.nodes_in(UpgradeNodeState::Waiting).into_iter().cloned().collect();
    if waiting.is_empty() {
        return UpgradeSpec { state: UpgradeState::Done, reason: None, ..upgrade };
    }
    let skip_all =
        |upgrade| waiting.iter().fold(upgrade, |upgrade, name| set(upgrade, name, UpgradeNodeState::Skipped));
    if upgrade.automatic && !facts.windows.allows(&upgrade.work) {
        let reason = Some("the maintenance window has closed; the next one continues".to_owned());
        return UpgradeSpec { state: UpgradeState::Done, reason, ..skip_all(upgrade) };
    }
    if let Some(closed) = waiting.iter().find(|name| upgrade.automatic && !facts.windows.maintains(name)) {
        return set(upgrade, closed, UpgradeNodeState::Skipped);
    }
    if upgrade.state == UpgradeState::Waiting && facts.now.0.saturating_sub(upgrade.started_ms) > WAITING_MS_MAX {
        return skip_all(upgrade);
    }
    let is_busy = |(name, spec): &(&Name, &MaintenanceState)| {
        let is_working = spec.is_going_down() || (spec.maintenance.is_some() && !spec.is_drained());
        is_working && is_online(facts.view, name)
    };
    let busy = facts.specs.iter().find(is_busy).map(|(name, _spec)| format!("{name} is in maintenance"));
    let is_free = |name: &&Name| facts.specs[*name].maintenance.is_none() && obstacle(facts.view, name).is_none();
    let Some(name) = waiting.iter().find(is_free).filter(|_| busy.is_none()) else {
        let obstacles = waiting.iter().filter_map(|name| obstacle(facts.view, name)).take(NAMES_MAX);
        let reason = busy.unwrap_or_else(|| obstacles.collect::<Vec<_>>().join("; "));
        return UpgradeSpec { state: UpgradeState::Waiting, reason: Some(reason), ..upgrade };
    };
    // A rollback must work when the new version has broken the monitors.
    if facts.errors.is_none() && upgrade.watch_s > 0 && !upgrade.work.rollback {
        return UpgradeSpec { state: UpgradeState::Running, reason: Some(NO_MONITOR.to_owned()), ..upgrade };
    }
    if let Some(node) = upgrade.nodes.0.get_mut(name) {
        // Errors from a failed turn are not old ones.
        if node.turn.replace(facts.version).is_none() {
            let errors = facts.errors.into_iter().flatten().filter(|error| concerns(error, name));
            node.old_errors = errors.map(|error| error.key.clone()).take(OLD_ERRORS_MAX).collect();
        }
        node.state = UpgradeNodeState::Working;
    }
    UpgradeSpec { state: UpgradeState::Running, reason: None, ..upgrade }
}

/// Reason for waiting when the health of the cluster is unknown.
const NO_MONITOR: &str = "no monitor reports the health of the cluster; see: acpctl health";

/// Returns why a node cannot have its turn now, as a sentence.
pub(super) fn obstacle(view: &View, name: &Name) -> Option<String> {
    let node = view.node(name)?;
    let state = match node {
        _ if node.parked => "parked",
        _ if node.standing != NodeVerdict::Online => "offline",
        _ if node.drained => "drained",
        _ if node.is_going_down => "in maintenance",
        _ => {
            let absent = missing_voters(view, name).filter(|absent| !absent.is_empty())?;
            return Some(format!("the quorum needs {name} until {} is back", listed(&absent, NAMES_MAX)));
        }
    };
    Some(format!("{name} is {state}"))
}

fn new_error(name: &Name, node: &UpgradeNode, facts: &Facts<'_>) -> Option<String> {
    if !is_online(facts.view, name) {
        return Some(format!("{name} is offline after its turn"));
    }
    let Some(errors) = facts.errors else { return Some(NO_MONITOR.to_owned()) };
    let new = errors.iter().find(|error| concerns(error, name) && !node.old_errors.contains(&error.key))?;
    Some(format!("new error after the turn of {name}: {}", new.text))
}

fn concerns(error: &HealthError, name: &Name) -> bool {
    error.node.as_ref().is_none_or(|node| node == name)
}

fn is_online(view: &View, name: &Name) -> bool {
    view.node(name).is_some_and(|node| node.standing == NodeVerdict::Online)
}

fn set(mut upgrade: UpgradeSpec, name: &Name, state: UpgradeNodeState) -> UpgradeSpec {
    upgrade.nodes.0.entry(name.clone()).and_modify(|node| node.state = state);
    upgrade
}
