//! Starts the backups that schedules request for the systems of this node.

use std::time::Duration;

use acp_base::{Code, Failure, Name, WallTime};
use acp_client::conditions;
use acp_core_system::schedule::{is_due, last};
use acp_io_daemon::{Pace, wall_now};
use acp_io_rpc::Mirror;
use acp_wire_api::backup::worker::StoredBackup;
use acp_wire_model::{
    Kind, Object,
    object::DeclaredObject,
    schedule::{ScheduleSpec, ScheduleStatus},
    system::{SystemSpec, SystemState, SystemStatus},
};

use crate::{
    api::Api,
    create,
    schedule_status::{ScheduleReports, Statuses},
};

/// Interval between two checks.
const PERIOD: Duration = Duration::from_secs(30);

/// Pause before a failed backup is attempted again. A repository may be unreachable for a while.
const RETRY_MS: u64 = 40 * 60_000;

/// Runs until the daemon shuts down.
pub(crate) async fn run(api: Api) {
    let mut schedules = Mirror::new(api.client().clone(), vec![Kind::Schedule]);
    let mut rounds = api.context.reconciler("scheduled backups", Pace::every(PERIOD).retry(PERIOD, PERIOD));
    let mut reports = ScheduleReports::default();
    while rounds.due_on(&mut schedules).await {
        let all = schedules.all();
        let started = start_due(&api, &all).await;
        let reported = statuses(&api, &all).await.map(|statuses| reports.replace(&api, &statuses));
        rounds.done(started.and(reported));
    }
}

/// Returns the time of the last backup of each schedule on this node, and its first problem.
async fn statuses(api: &Api, schedules: &[DeclaredObject<ScheduleSpec>]) -> Result<Statuses, Failure> {
    let (repositories, mut statuses) = (api.repositories().await?, Statuses::new());
    for schedule in schedules {
        let is_it = |name: &Name| schedule.spec.backup.as_ref() == Some(name);
        let Some(repository) = repositories.values().find(|repository| is_it(&repository.name)) else { continue };
        // The hypervisor reports a filter that cannot be read.
        let Ok(filter) = conditions(Kind::System, &schedule.spec.systems) else { continue };
        let (systems, stored) = (api.systems(filter).await?, repository.listed());
        let is_own = |backup: &&StoredBackup| {
            backup.state.schedule.as_ref() == Some(&schedule.name)
                && systems.iter().any(|system| system.uid == backup.state.system)
        };
        let taken_ms = stored.iter().flatten().rfind(is_own).map(|backup| backup.state.taken_ms);
        let mut failures = systems.iter().map(|system| (&system.name, repository.failure(system.uid)));
        let reason = match failures.find(|(_system, failure)| !failure.is_empty()) {
            Some((system, failure)) => format!("the last backup of {system} failed: {failure}"),
            None if stored.is_none() && !systems.is_empty() => {
                format!(
                    "makes no backups until repository {0} can be read; see: acpctl repository show {0}",
                    repository.name
                )
            }
            None => String::new(),
        };
        statuses.insert(schedule.uid, ScheduleStatus { taken_ms, reason, observed: schedule.version });
    }
    Ok(statuses)
}

async fn start_due(api: &Api, schedules: &[DeclaredObject<ScheduleSpec>]) -> Result<(), Failure> {
    for schedule in schedules {
        let Some(name) = &schedule.spec.backup else { continue };
        let repositories = api.repositories().await?;
        // A schedule can include systems of nodes without the repository. Those are backed up as soon as their node has it.
        let Some(repository) = repositories.values().find(|repository| repository.name == *name) else { continue };
        let Some(stored) = repository.listed() else { continue };
        // A filter that cannot be read must not stop the other schedules. The hypervisor reports it.
        let Ok(filter) = conditions(Kind::System, &schedule.spec.systems) else { continue };
        for system in api.systems(filter).await? {
            let mut own = stored.iter().filter(|backup| backup.state.system == system.uid);
            // Only the backup that was made last counts. If its time is in the future, the next one is due.
            let previous = own.rfind(|backup| backup.state.schedule.as_ref() == Some(&schedule.name));
            let now = wall_now();
            let newest = last(now, previous.iter().map(|backup| WallTime(backup.state.taken_ms)));
            // A disk can be added while the system is off.
            let has_all = |backup: &StoredBackup| has_all_disks(backup, &system);
            let unchanged_since = newest.filter(|_newest| previous.is_some_and(has_all));
            // Counted from its end: it may have waited for hours until others were done.
            let has_failed = repository.failed_at(system.uid).is_some_and(|failed| now.0.abs_diff(failed.0) < RETRY_MS);
            if has_failed || !is_due(&schedule.spec, now, newest) || !can_change(&system, unchanged_since) {
                continue;
            }
            let Ok(system_name) = system.name.parse::<Name>() else { continue };
            let order = create::JobDetail {
                repository: repository.uid,
                system: system.uid,
                schedule: Some(schedule.name.clone()),
                until_ms: None,
            };
            match create::start(api, repository, &system_name, order) {
                Ok(_started) => {}
                // There are more systems than jobs can wait. The others follow when some have ended.
                Err(failure) if failure.code == Code::ResourceExhausted => return Ok(()),
                // Its last job is still waiting or running.
                Err(failure) if failure.code == Code::Conflict => {}
                Err(failure) => {
                    tracing::info!(schedule = %schedule.name, system = %system_name, %failure, "cannot start a scheduled backup yet");
                }
            }
        }
    }
    Ok(())
}

/// Returns whether a backup contains every disk that a system has now.
fn has_all_disks(backup: &StoredBackup, system: &Object) -> bool {
    let disks = system.spec_as::<SystemSpec>().map(|spec| spec.disks.0).unwrap_or_default();
    disks.iter().all(|(name, disk)| disk.volume.is_none() || backup.disks.0.contains_key(name))
}

/// Returns whether a system has complete disks that may have changed since this time.
pub(crate) fn can_change(system: &Object, newest: Option<WallTime>) -> bool {
    let has_disks = system.spec_as::<SystemSpec>().is_ok_and(|spec| spec.has_volumes() && !spec.is_restoring());
    let status = system.status_as::<SystemStatus>();
    let is_off = status.is_some_and(|status| {
        status.state == SystemState::Stopped && newest.is_some_and(|newest| status.since_ms < newest.0)
    });
    has_disks && !is_off
}
