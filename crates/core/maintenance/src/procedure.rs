//! Steps that a node performs for its own maintenance.

use std::time::Duration;

use acp_base::{Name, WallTime};
use acp_core_placement::View;
use acp_wire_model::{
    maintenance::{Maintenance, MaintenanceAction, MaintenanceState, MaintenanceStep},
    upgrade::RebootPolicy,
};

use crate::quorum_obstacle;

/// Maximum age of a request that the node has not begun. A node that was away must not reboot days later.
const REQUEST_AGE_MAX: Duration = Duration::from_secs(600);

/// Time limit for the host to go down. Its guests are already off, and its services need up to 270 s.
const DOWN_LIMIT: Duration = Duration::from_secs(600);

/// Time limit for the services of the node to become ready after a boot.
const CHECK_LIMIT: Duration = Duration::from_secs(300);

/// Time limit for an installation, including the download of the host's updates.
const INSTALL_LIMIT: Duration = Duration::from_secs(2 * 3600);

/// Progress of the installation in the node's turn of an upgrade.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Installation {
    /// Not begun.
    New,
    /// In progress.
    Running,
    /// Succeeded.
    Done {
        /// Whether the host needs a reboot.
        needs_reboot: bool,
    },
    /// Failed for this reason.
    Failed(String),
}

/// Progress of the shutdown of the guests that remain on the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Guests {
    /// Some may still run.
    Running,
    /// All are off.
    Off,
    /// Some cannot be shut down, for this reason.
    Stuck(String),
}

/// Observations of the node.
#[derive(Clone, Copy, Debug)]
pub struct Facts<'a> {
    /// Name of the node.
    pub node: &'a Name,
    /// Nodes and systems of the cluster.
    pub view: &'a View,
    /// ID of the host's current boot, or why it is unknown.
    pub boot: Result<&'a str, &'a str>,
    /// Current time.
    pub now: WallTime,
    /// Time that this process has spent in the current step.
    pub waited: Duration,
    /// Systems that could not be migrated, as sentences; `None` until all have been tried.
    pub remaining: Option<&'a [String]>,
    /// State of the remaining guests. It is read only in the steps `Stop` and `Down`.
    pub guests: &'a Guests,
    /// Why the node cannot run systems yet; `None` if it is ready.
    pub unready: Option<&'a str>,
    /// Progress of the installation. It is read only in the step `Install`.
    pub installation: &'a Installation,
}

/// Time for which a reboot waits until the partner of a mirror can take over.
const RESYNC_LIMIT: Duration = Duration::from_secs(3_600);

/// Next action of the node.
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::large_enum_variant, reason = "there is one value at a time")]
pub enum Next {
    /// Write this spec to the log.
    Write(MaintenanceState),
    /// Fetch the packages and begin to install them. Repeating this does no harm.
    Install,
    /// Migrate the systems that have to leave.
    Migrate,
    /// Shut down the remaining guests, and report the progress. Repeating this does no harm.
    StopGuests,
    /// Tell the host to reboot or to power off. Repeating this does no harm.
    GoDown,
    /// Look again soon.
    Wait,
    /// Bring back the systems, then write the result of [`finish`].
    Restore,
}

/// Decides the next action for a maintenance.
pub fn next(maintenance: &Maintenance, facts: &Facts<'_>) -> Next {
    let failed = |reason: &str| Next::Write(fail(maintenance, reason, facts.now));
    let enter = |step| Next::Write(advance(maintenance, step, facts.now));
    let boot = match (maintenance.step, maintenance.action, facts.boot) {
        (MaintenanceStep::Restore, ..) => return Next::Restore,
        (_, MaintenanceAction::Drain, _) => return Next::Migrate,
        (MaintenanceStep::Check, ..) => {
            return match facts.unready {
                None => enter(MaintenanceStep::Restore),
                Some(reason) if facts.waited >= CHECK_LIMIT => failed(&format!("the host has booted, but {reason}")),
                Some(_reason) => Next::Wait,
            };
        }
        (.., Err(reason)) => return failed(reason),
        (.., Ok(boot)) => boot,
    };
    let is_down = maintenance.step == MaintenanceStep::Down;
    match &maintenance.boot {
        None if Duration::from_millis(facts.now.0.saturating_sub(maintenance.since_ms)) > REQUEST_AGE_MAX => {
            failed("the node has received the request too late, or its clock is wrong")
        }
        None => Next::Write(with(Maintenance { boot: Some(boot.to_owned()), ..maintenance.clone() })),
        Some(_began) if maintenance.step == MaintenanceStep::Install => install(maintenance, facts),
        Some(began) if began != boot && !is_down && maintenance.action == MaintenanceAction::Shutdown => {
            failed("the host has restarted before its systems had left")
        }
        Some(began) if began != boot => enter(MaintenanceStep::Check),
        Some(_same) if is_down && facts.waited >= DOWN_LIMIT => {
            failed(&format!("the host is still running after {} minutes", DOWN_LIMIT.as_secs() / 60))
        }
        // The quorum is checked until the last moment, because the guests can take long.
        Some(_same)
            if !is_down
                && !maintenance.force
                && let Some(reason) = quorum_obstacle(facts.view, facts.node) =>
        {
            failed(&reason)
        }
        Some(_same)
            if maintenance.step == MaintenanceStep::Migrate
                && !maintenance.force
                && let Some(system) = facts.view.syncing_from(facts.node) =>
        {
            match facts.waited < RESYNC_LIMIT {
                true => Next::Wait,
                false => failed(&format!("only this node has a current copy of {system}; see: acpctl mirror list")),
            }
        }
        Some(_same) if maintenance.step == MaintenanceStep::Migrate => match facts.remaining {
            None => Next::Migrate,
            Some(remaining) if remaining.is_empty() || maintenance.stop => enter(MaintenanceStep::Stop),
            Some(remaining) => failed(&remaining.join("; ")),
        },
        Some(_same) => match facts.guests {
            Guests::Running => Next::StopGuests,
            Guests::Stuck(reason) => failed(reason),
            Guests::Off if is_down => Next::GoDown,
            Guests::Off => enter(MaintenanceStep::Down),
        },
    }
}

fn install(maintenance: &Maintenance, facts: &Facts<'_>) -> Next {
    let policy = maintenance.turn.as_ref().map_or(RebootPolicy::Never, |turn| turn.work.reboot);
    match facts.installation {
        Installation::Failed(reason) => Next::Write(fail(maintenance, reason, facts.now)),
        Installation::Done { needs_reboot }
            if policy == RebootPolicy::Always || (policy == RebootPolicy::Needed && *needs_reboot) =>
        {
            let reboot = Maintenance { action: MaintenanceAction::Reboot, boot: None, ..maintenance.clone() };
            Next::Write(advance(&reboot, MaintenanceStep::Migrate, facts.now))
        }
        Installation::Done { .. } => Next::Write(advance(maintenance, MaintenanceStep::Restore, facts.now)),
        _ if facts.waited >= INSTALL_LIMIT => {
            let reason = format!("the installation has not ended after {} hours", INSTALL_LIMIT.as_secs() / 3600);
            Next::Write(fail(maintenance, &reason, facts.now))
        }
        Installation::New => Next::Install,
        Installation::Running => Next::Wait,
    }
}

/// Returns the spec with the maintenance in this step.
pub fn advance(maintenance: &Maintenance, step: MaintenanceStep, now: WallTime) -> MaintenanceState {
    with(Maintenance { step, since_ms: now.0, ..maintenance.clone() })
}

/// Returns the spec after the maintenance has failed for this reason. The systems return.
pub fn fail(maintenance: &Maintenance, reason: &str, now: WallTime) -> MaintenanceState {
    let maintenance_failure = Some(format!("the {} has failed: {reason}", maintenance.action.word()));
    MaintenanceState { maintenance_failure, ..advance(maintenance, MaintenanceStep::Restore, now) }
}

/// Returns the spec after the step `Restore`. `problem` says which systems could not be brought back, as sentences.
pub fn finish(spec: &MaintenanceState, problem: &[String], now: WallTime) -> MaintenanceState {
    let drained = spec.maintenance.clone().filter(|ended| ended.stays_drained).map(|ended| Maintenance {
        stopped: ended.stopped,
        ..Maintenance::new(MaintenanceAction::Drain, ended.by, now.0)
    });
    let failures: Vec<&str> = spec.maintenance_failure.iter().chain(problem).map(String::as_str).collect();
    MaintenanceState {
        maintenance: drained,
        maintenance_failure: (!failures.is_empty()).then(|| failures.join("; ")),
        last_upgrade_turn: spec.maintenance.as_ref().and_then(|ended| ended.turn.as_ref()).map(|turn| turn.number),
    }
}

pub(crate) const fn with(maintenance: Maintenance) -> MaintenanceState {
    MaintenanceState { maintenance: Some(maintenance), maintenance_failure: None, last_upgrade_turn: None }
}
