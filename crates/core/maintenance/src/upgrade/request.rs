//! Requests of operators that change an upgrade. Each returns the new spec, or `FailedPrecondition` with the reason.

use acp_base::{Code, Failure, Name, WallTime};
use acp_wire_model::{
    maintenance::MaintenanceState,
    upgrade::{UpgradeNode, UpgradeNodeState, UpgradeSpec, UpgradeState, UpgradeWork},
};

/// Checks that a new upgrade may replace this one.
///
/// # Errors
/// The upgrade is running or paused, or a node still has its turn.
pub fn may_start(last: &UpgradeSpec) -> Result<(), Failure> {
    let (title, by) = (last.work.title(), &last.by);
    let state = match last.state {
        UpgradeState::Running => "is in progress; see: acpctl upgrade show",
        UpgradeState::Paused => "is paused; to continue it: acpctl upgrade resume; to end it: acpctl upgrade abort",
        UpgradeState::Waiting | UpgradeState::Aborted | UpgradeState::Done => return has_no_turn(last),
    };
    Err(Failure::precondition(format!("the {title} that {by} has started {state}")))
}

/// Checks that an operator may change the maintenance of a node. Otherwise the record that its turn has ended could be
/// lost, and the turn would be repeated.
///
/// # Errors
/// `Conflict` if the turn of the node is just beginning or ending.
pub fn may_maintain(upgrade: &UpgradeSpec, name: &Name, spec: &MaintenanceState) -> Result<(), Failure> {
    let has_turn = upgrade.nodes.0.get(name).is_some_and(|node| node.state == UpgradeNodeState::Working);
    if has_turn && spec.maintenance.is_none() {
        let text = format!("{name} has its turn in the {}; see: acpctl upgrade show", upgrade.work.title());
        return Err(Failure::new(Code::Conflict, text));
    }
    Ok(())
}

/// Pauses an upgrade.
///
/// # Errors
/// The upgrade has ended.
pub fn pause(upgrade: &UpgradeSpec, by: &str) -> Result<UpgradeSpec, Failure> {
    match upgrade.state {
        UpgradeState::Paused => Ok(upgrade.clone()),
        UpgradeState::Aborted | UpgradeState::Done => Err(has_ended(upgrade)),
        UpgradeState::Running | UpgradeState::Waiting => Ok(paused(upgrade.clone(), format!("{by} has paused it"))),
    }
}

/// Continues an upgrade. Nodes that have failed wait for another turn.
///
/// # Errors
/// The upgrade is done.
pub fn resume(upgrade: &UpgradeSpec) -> Result<UpgradeSpec, Failure> {
    if upgrade.state == UpgradeState::Done {
        return Err(has_ended(upgrade));
    }
    let mut resumed = UpgradeSpec { state: UpgradeState::Running, reason: None, ..upgrade.clone() };
    let failed = resumed.nodes.0.values_mut().filter(|node| node.state == UpgradeNodeState::Failed);
    failed.for_each(|node| node.state = UpgradeNodeState::Waiting);
    Ok(resumed)
}

/// Ends an upgrade early.
///
/// # Errors
/// The upgrade is done.
pub fn abort(upgrade: &UpgradeSpec) -> Result<UpgradeSpec, Failure> {
    if upgrade.state == UpgradeState::Done {
        return Err(has_ended(upgrade));
    }
    Ok(UpgradeSpec { state: UpgradeState::Aborted, reason: None, ..upgrade.clone() })
}

/// Leaves a node out.
///
/// # Errors
/// The node is done or not part of the upgrade, or it is online and has its turn.
pub fn skip(upgrade: &UpgradeSpec, name: &Name, is_online: bool) -> Result<UpgradeSpec, Failure> {
    let (mut changed, title) = (upgrade.clone(), upgrade.work.title());
    let Some(node) = changed.nodes.0.get_mut(name) else {
        return Err(Failure::not_found(format!("node {name} is not part of the {title}; see: acpctl upgrade show")));
    };
    let reason = match node.state {
        UpgradeNodeState::Done => "it is already done",
        UpgradeNodeState::Working if is_online => "it has its turn; wait until that has ended",
        _ => {
            node.state = UpgradeNodeState::Skipped;
            return Ok(changed);
        }
    };
    Err(Failure::precondition(format!("cannot skip {name}: {reason}")))
}

/// Turns an upgrade into its rollback. The nodes that may have the new version go back, the last one first.
///
/// A rollback watches no node: it must also end if one of the two versions cannot read the health of the cluster.
///
/// # Errors
/// The upgrade has not changed ACP's package, it is a rollback itself, or a node has its turn.
pub fn back(upgrade: &UpgradeSpec, by: &str, now: WallTime) -> Result<UpgradeSpec, Failure> {
    let title = upgrade.work.title();
    if upgrade.work.rollback {
        let text = format!("only one step back is possible; to see the {title}: acpctl upgrade show");
        return Err(Failure::precondition(text));
    }
    let Some(version) = upgrade.reversible_version().cloned() else {
        let text = format!("the {title} has not changed ACP's package, and only that can be rolled back");
        return Err(Failure::precondition(text));
    };
    has_no_turn(upgrade)?;
    let may_have_it = |node: &UpgradeNode| {
        upgrade.work.version.is_none() || node.turn.is_some() || node.state == UpgradeNodeState::Done
    };
    let nodes = upgrade.in_order().into_iter().rev().zip(0..).map(|((name, node), order)| {
        let state = if may_have_it(node) { UpgradeNodeState::Waiting } else { UpgradeNodeState::Done };
        let from = node.from.clone().filter(|from| *from != version);
        (name.clone(), UpgradeNode { order, state, from, turn: None, old_errors: node.old_errors.clone() })
    });
    Ok(UpgradeSpec {
        by: by.to_owned(),
        automatic: false,
        started_ms: now.0,
        state: UpgradeState::Running,
        reason: None,
        earlier_version: None,
        watch_s: 0,
        nodes: nodes.collect(),
        work: UpgradeWork { version: Some(version), rollback: true, ..UpgradeWork::default() },
    })
}

/// Returns the upgrade paused for this reason. An aborted upgrade stays aborted.
pub(super) fn paused(upgrade: UpgradeSpec, reason: String) -> UpgradeSpec {
    let state = if upgrade.state == UpgradeState::Aborted { upgrade.state } else { UpgradeState::Paused };
    UpgradeSpec { state, reason: Some(reason), ..upgrade }
}

fn has_no_turn(upgrade: &UpgradeSpec) -> Result<(), Failure> {
    let Some(node) = upgrade.nodes_in(UpgradeNodeState::Working).first().copied() else { return Ok(()) };
    Err(Failure::precondition(format!(
        "{node} still has its turn in the {}; to stop after it: acpctl upgrade pause; if it stays offline: acpctl \
         upgrade skip {node}",
        upgrade.work.title()
    )))
}

fn has_ended(upgrade: &UpgradeSpec) -> Failure {
    Failure::precondition(format!("the {} has ended; see: acpctl upgrade show", upgrade.work.title()))
}
