//! Requests of operators to begin and to end a maintenance.

use acp_base::{Failure, Name, WallTime};
use acp_wire_model::maintenance::{Maintenance, MaintenanceAction, MaintenanceState, MaintenanceStep};

use crate::procedure::with;

/// Words between the user and the action in the failure of a cancelled maintenance.
const CANCELLED: &str = " has cancelled the ";

/// Returns whether the failure of a maintenance only says that an operator has cancelled it.
pub fn is_cancellation(failure: &str) -> bool {
    failure.split_once(CANCELLED).is_some_and(|(_by, action)| !action.contains(' '))
}

/// Returns the spec of a node on which the `asked` maintenance begins. A drained node can be drained again, rebooted and
/// shut down.
///
/// # Errors
/// `FailedPrecondition` if the node is busy with another maintenance, or is offline and would have to go down.
pub fn begin(
    node: &Name,
    spec: &MaintenanceState,
    is_online: bool,
    asked: Maintenance,
) -> Result<MaintenanceState, Failure> {
    let verb = match asked.action {
        MaintenanceAction::Shutdown => "shut down",
        action => action.word(),
    };
    let is_drain = asked.action == MaintenanceAction::Drain;
    let maintenance = match spec.maintenance.clone() {
        Some(other) if other.action != MaintenanceAction::Drain || other.step == MaintenanceStep::Restore => {
            let state = if other.step == MaintenanceStep::Restore { "is ending" } else { "is in progress" };
            return Err(Failure::precondition(format!(
                "cannot {verb} {node}: the {} that {} has started {state} since {}; see: acpctl node show {node}",
                other.action.word(),
                other.by,
                WallTime(other.since_ms)
            )));
        }
        _ if !is_drain && !is_online => {
            return Err(Failure::precondition(format!("cannot {verb} {node}: it is offline; see: acpctl node list")));
        }
        Some(drain) if is_drain => Maintenance { stop: drain.stop || asked.stop, ..drain },
        Some(drain) => Maintenance { stays_drained: true, stopped: drain.stopped, ..asked },
        None => asked,
    };
    Ok(with(maintenance))
}

/// Returns the spec of a node after `by` has ended its drain, or has cancelled its reboot or shutdown.
///
/// # Errors
/// `FailedPrecondition` if the host is already going down. Systems must not return to it, and other voters must not count
/// on it.
pub fn end(
    node: &Name,
    spec: &MaintenanceState,
    is_online: bool,
    by: &str,
    now: WallTime,
) -> Result<MaintenanceState, Failure> {
    let Some(maintenance) = spec.maintenance.clone() else {
        // A turn whose failure is dismissed must not look like a success.
        let last_upgrade_turn = spec.last_upgrade_turn.filter(|_| spec.maintenance_failure.is_none());
        return Ok(MaintenanceState { last_upgrade_turn, ..MaintenanceState::default() });
    };
    let word = maintenance.action.word();
    let maintenance_failure = match (maintenance.action, maintenance.step) {
        (_, MaintenanceStep::Down) if is_online => {
            return Err(Failure::precondition(format!(
                "cannot cancel the {word} of {node}: its host is already shutting down"
            )));
        }
        (_, MaintenanceStep::Install) if is_online => {
            return Err(Failure::precondition(format!(
                "cannot cancel the upgrade of {node}: a package manager is never interrupted; to stop after this node: \
                 acpctl upgrade abort"
            )));
        }
        (MaintenanceAction::Drain, _) | (_, MaintenanceStep::Restore) => spec.maintenance_failure.clone(),
        _ => Some(format!("{by}{CANCELLED}{word}")),
    };
    let has_work = !maintenance.stopped.is_empty() || !maintenance.moved.is_empty();
    let last_upgrade_turn = maintenance.turn.as_ref().map(|turn| turn.number).filter(|_| !has_work);
    let since_ms = if maintenance.step == MaintenanceStep::Restore { maintenance.since_ms } else { now.0 };
    let restoring = Maintenance { step: MaintenanceStep::Restore, since_ms, stays_drained: false, ..maintenance };
    Ok(MaintenanceState { maintenance: has_work.then_some(restoring), maintenance_failure, last_upgrade_turn })
}
