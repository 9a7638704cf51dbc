//! Nodes that an operator has rebooted or shut down, maintenance that has failed, and upgrades that are held up.

use acp_base::WallTime;
use acp_core_maintenance::is_cancellation;
use acp_wire_model::{
    Kind,
    maintenance::{MaintenanceAction, MaintenanceStep},
    upgrade::{UpgradeNodeState, UpgradeState},
};

use super::{AWAY, Finding, Rule, RuleInput, Strength, is_online, of_node, rule};
use crate::remedy;

/// A node has been shut down for some time, and is not parked.
const SHUT_DOWN: Rule = rule("shutdown", 0, [1, 5]);

/// The last maintenance of a node has failed.
const FAILED: Rule = rule("maintenance", 0, [2, 10]);

/// An upgrade is paused. The nodes run different versions meanwhile.
const PAUSED: Rule = rule("upgrade", 0, [2, 10]);

/// A maintenance window could not start its upgrade. The hosts get no updates meanwhile.
const REFUSED: Rule = rule("upgrade", 0, [2, 10]);

/// An upgrade has been waiting for a week.
const WAITING: Rule = rule("upgrade", 7 * 86_400, [1, 5]);

/// Returns a finding if the upgrade needs an operator.
pub(super) fn upgrade(known: &RuleInput<'_>) -> Option<Finding> {
    let (subject, spec) = known.subjects.values().find_map(|subject| Some((subject, subject.upgrade.as_ref()?)))?;
    let (title, reason) = (spec.work.title(), spec.reason.as_deref().unwrap_or_default());
    let (rule, text, remedy) = match spec.state {
        UpgradeState::Paused => (PAUSED, format!("the {title} is paused: {reason}"), vec![remedy::resume_upgrade()]),
        UpgradeState::Waiting => {
            let skips = spec.nodes_in(UpgradeNodeState::Waiting).into_iter().take(1).map(remedy::skip_upgrade);
            (WAITING, format!("the {title} is waiting: {reason}"), skips.collect())
        }
        UpgradeState::Aborted if spec.is_refused() => {
            (REFUSED, format!("{} could not start the {title}: {reason}", spec.by), vec![remedy::upgrade_hosts()])
        }
        UpgradeState::Running | UpgradeState::Aborted | UpgradeState::Done => return None,
    };
    Some(Finding {
        rule,
        strength: Strength::Raises,
        kind: Kind::Upgrade,
        name: subject.name.clone(),
        uid: subject.uid,
        node: None,
        text,
        since_ms: None,
        about: None,
        lies_on: Vec::new(),
        remedy,
    })
}

/// Minutes that a host may be down without a finding. Large servers test their memory for several minutes.
const DOWN_MINUTES: u64 = 15;

/// Removes the findings on nodes that are down as planned, and adds one for each node that is down for too long,
/// or whose maintenance has failed.
pub(super) fn with_downtimes(wall: WallTime, known: &RuleInput<'_>, mut found: Vec<Finding>) -> Vec<Finding> {
    for node in known.nodes {
        let Some(spec) = known.subjects.get(&node.node.uid).and_then(|subject| subject.node_spec.as_deref()) else {
            continue;
        };
        let name = &node.node.name;
        // The upgrade reports the failure of a turn.
        let is_own = spec.maintenance.is_none() && spec.last_upgrade_turn.is_none();
        let failure = spec.maintenance_failure.as_ref().filter(|reason| is_own && !is_cancellation(reason));
        found.extend(failure.map(|reason| Finding {
            lies_on: Vec::new(),
            remedy: vec![remedy::undrain(name)],
            ..of_node(FAILED, Strength::Raises, (node.node.uid, name), format!("{reason}; try again, or dismiss this"))
        }));
        let is_down = |step| !matches!(step, MaintenanceStep::Migrate | MaintenanceStep::Restore);
        let Some(maintenance) = spec.maintenance.as_ref().filter(|one| is_down(one.step)) else { continue };
        let by = &maintenance.by;
        let is_late = wall.0.saturating_sub(maintenance.since_ms) > DOWN_MINUTES * 60_000;
        if is_late && is_online(node) {
            continue;
        }
        // A lost quorum is attached to some node, but concerns all of them.
        found.retain(|finding| finding.node.as_ref() != Some(name) || finding.rule.name == super::MAJORITY);
        let (rule, text, remedy) = match maintenance.action {
            _ if !is_late || node.node.parked => continue,
            MaintenanceAction::Shutdown => {
                let text = format!("{by} has shut it down; switch it on, or park it if it should stay off");
                (SHUT_DOWN, text, vec![remedy::park(name)])
            }
            MaintenanceAction::Upgrade => {
                (AWAY, "it went offline during its upgrade; look at its console".to_owned(), Vec::new())
            }
            _ => {
                let text =
                    format!("it is not back {DOWN_MINUTES} minutes after {by} has rebooted it; look at its console");
                (AWAY, text, Vec::new())
            }
        };
        found.push(Finding {
            lies_on: Vec::new(),
            remedy,
            ..of_node(rule, Strength::Raises, (node.node.uid, name), text)
        });
    }
    found
}
