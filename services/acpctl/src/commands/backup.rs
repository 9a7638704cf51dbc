//! `acpctl repository` and `acpctl backup`.

pub(super) mod boot_test;
pub(super) mod files;
mod takeover;

use crate::args::Wait;
use acp_base::{Failure, Name, Uid, WallTime};
use acp_client::{Connection, home};
use acp_wire_api::backup::{ListSeries, ListSeriesRequest, SeriesSummary};
use acp_wire_api::{
    backup::{BackupsRequest, DiskAction, ListBackups, RestoreBackup, RestoreBackupRequest, RestorePlan, STEP_RUNNING},
    jobs::{JobRequest, Watch},
    plan::Plan,
};
use acp_wire_model::Kind;
use acp_wire_model::repository::BackupKind;
use serde_json::json;

use super::in_turn;
use crate::{
    args::{BackupName, BackupPattern, ListFilter, RestoreArgs},
    columns,
    error::say,
    output::to_value,
    session::Session,
    wait,
};

/// Name of the service.
const BACKUP: &str = "backup";

/// Prints the systems with backups, or all backups of one system.
pub(super) async fn list(
    session: &mut Session,
    name: Option<BackupPattern>,
    from: Option<String>,
    which: &ListFilter,
) -> Result<u8, Failure> {
    match name {
        None => super::list(session, Kind::Backup, which).await,
        Some(BackupPattern::One(name)) => list_one(session, name, from).await,
        Some(BackupPattern::Stack(repository, stack)) if from.is_none() => {
            let members = super::stack::members(session, &stack, &[]).await?;
            let names: Vec<String> = members.iter().map(|system| format!("{repository}/{}", system.name)).collect();
            let conditions = vec![format!("name={}", names.join(","))];
            super::list(session, Kind::Backup, &ListFilter { conditions, ..which.clone() }).await
        }
        Some(_several) => Err(Failure::invalid("name one system, like nas/web; for all: acpctl backup list")),
    }
}

/// Returns a connection to a node that can read the backups of a system, unless `--node` is given.
pub(super) async fn reader_of(session: &Session, repository: &Name, system: &Name) -> Connection {
    let acp = session.acp();
    if acp.node().is_some() {
        return acp.clone();
    }
    home::of_backups(acp, repository, system).await.map_or_else(|| acp.clone(), |node| acp.on(Some(&node)))
}

/// Prints all backups of a system.
async fn list_one(session: &mut Session, name: BackupName, from: Option<String>) -> Result<u8, Failure> {
    let BackupName { repository, kind, system } = name;
    let acp = session.patiently(&reader_of(session, &repository, &system).await);
    let reply = acp.call::<ListBackups>(BACKUP, BackupsRequest { repository, system, from, kind }).await?;
    let rows = reply.backups.iter().map(to_value).collect::<Result<Vec<_>, _>>()?;
    session.out.list(&rows, &columns::of_list("backup list"))?;
    Ok(crate::DONE)
}

/// Restores backups, or prints what would happen.
pub(super) async fn restore(session: &mut Session, arguments: RestoreArgs) -> Result<u8, Failure> {
    let mut names = Vec::new();
    for pattern in &arguments.names {
        match pattern {
            BackupPattern::One(name) => names.push(name.clone()),
            BackupPattern::Stack(repository, stack) => {
                return super::stack::restore(session, repository, (stack.clone(), None), &arguments).await;
            }
            BackupPattern::All(repository) => {
                names.extend(all_in(session, repository, arguments.from.as_deref()).await?)
            }
        }
    }
    if let [BackupName { repository, kind: None, system }] = names.as_slice()
        && super::stack::is_in_place(&arguments)
        && let Some(stack) = super::stack::of_sharing(session, system.as_str()).await
    {
        return super::stack::restore(session, repository, (stack, Some(system.clone())), &arguments).await;
    }
    if names.len() > 1 && arguments.new_name.is_some() {
        return Err(Failure::invalid("--as: give only one system"));
    }
    let restore = async |session: &mut Session, name: &BackupName| restore_one(session, name, arguments.clone()).await;
    in_turn(session, "backup", &names, restore).await
}

/// Asks a repository what it has: from this cluster, or from the cluster `from`.
async fn all_in(session: &Session, repository: &Name, from: Option<&str>) -> Result<Vec<BackupName>, Failure> {
    let request = ListSeriesRequest { name: repository.clone(), from: from.map(str::to_owned) };
    let all = session
        .patiently(&reader_of(session, repository, repository).await)
        .call::<ListSeries>(BACKUP, request)
        .await?
        .series;
    let name = |one: SeriesSummary| BackupName {
        repository: repository.clone(),
        kind: Some(one.kind).filter(|kind| *kind != BackupKind::System),
        system: one.name,
    };
    let names: Vec<BackupName> = all
        .into_iter()
        .filter(|one| !(matches!(one.kind, BackupKind::Image | BackupKind::Volume) && one.exists))
        .map(name)
        .collect();
    if names.is_empty() {
        Err(Failure::not_found(format!("repository {repository} has no backups to restore")))
    } else {
        Ok(names)
    }
}

/// Restores a share, a volume or an image on the node of the call.
async fn restore_data(
    session: &mut Session,
    request: RestoreBackupRequest,
    is_plan: bool,
    wait: Wait,
) -> Result<u8, Failure> {
    let (acp, noun) = (session.patient(), request.kind.unwrap_or_default().name());
    let plan = acp.service(BACKUP)?.plan::<RestoreBackup>(request.clone()).await?;
    let (details, effect) = (plan.details::<RestoreBackup>()?, plan.effects.join("; "));
    details.notes.iter().for_each(|note| say(note));
    if is_plan {
        return session.out.done(&effect, &details).map(|()| crate::DONE);
    } else if !details.is_new {
        session.confirm(&format!("restore the backup: {effect}"))?;
    }
    let started =
        acp.call::<RestoreBackup>(BACKUP, RestoreBackupRequest { at: Some(details.backup), ..request }).await?;
    wait::conclude_there(session, &acp, BACKUP, started, wait, &format!("{noun} {} is restored", details.system)).await
}

async fn restore_one(session: &mut Session, name: &BackupName, arguments: RestoreArgs) -> Result<u8, Failure> {
    let RestoreArgs { names: _, plan, at, from, disk, restart, start, new_name, on, pool, salvage, wait } = arguments;
    let BackupName { repository, kind, system } = name.clone();
    let request = RestoreBackupRequest {
        repository,
        system: system.clone(),
        at,
        from,
        disk,
        restart,
        start,
        isolated: false,
        kind,
        salvage,
        if_empty: false,
        uid: None,
        r#as: new_name,
        pool,
    };
    if let Some(node) = &on {
        session.go_to(node).await?;
    }
    if kind.is_some() {
        return restore_data(session, request, plan, wait).await;
    }
    // A new system is created on the node of the call, and an existing one is restored on its own, unless that has failed.
    let is_free = on.is_some() || request.r#as.is_some() || request.from.is_some();
    let is_free = is_free || home::is_offline(session.acp(), &system).await;
    let acp = if is_free { session.acp().clone() } else { session.home_of(&system).await };
    let acp = session.patiently(&acp);
    let planned = acp.service(BACKUP)?.plan::<RestoreBackup>(request.clone()).await;
    let effects = planned.as_ref().map(|plan| plan.effects.clone()).unwrap_or_default();
    let planned = match planned {
        Ok(plan) => plan.details::<RestoreBackup>()?,
        // The system can be taken over from a failed node.
        Err(failure) => {
            let details = Plan::in_failure(&failure).and_then(|plan| plan.details::<RestoreBackup>().ok());
            details.filter(|details| details.failed_node.is_some()).ok_or(failure)?
        }
    };
    planned.notes.iter().for_each(|note| say(note));
    if let Some(failed) = planned.failed_node.as_ref().filter(|_failed| plan || on.is_none()) {
        let text = format!(
            "system {system} is on node {failed}, which is offline; to restore it on another node, add --on NODE"
        );
        match &on {
            None => return Err(Failure::precondition(text)),
            Some(node) => say(&format!("{node} would take over system {system} from {failed}, which is offline")),
        }
    }
    if plan {
        let how = if planned.is_new { "created" } else { "restored" };
        say(&format!("system {} is {how} from its backup of {}", planned.system, WallTime(planned.taken_ms)));
        // The first effects are those on the disks, which the table shows.
        effects.iter().skip(planned.disks.len()).for_each(|effect| say(effect));
        let rows = planned.disks.iter().map(to_value).collect::<Result<Vec<_>, _>>()?;
        session.out.list(&rows, &columns::of_list("backup restore"))?;
        return Ok(crate::DONE);
    }
    if let (Some(failed), Some(target)) = (&planned.failed_node, &on) {
        if salvage {
            return Err(Failure::invalid("--salvage: this works for a copy; add --as NAME"));
        } else if wait.no_wait {
            return Err(Failure::invalid(
                "--no-wait: this command has to assign the system after its backup is fetched",
            ));
        }
        return takeover::run(session, name, &planned, (failed, target), start || restart).await;
    }
    if !planned.is_new {
        let stop = if restart || start { ", and power it off first if it runs" } else { "" };
        session.confirm(&format!("replace disks of system {system} by those of backup {name}{stop}"))?;
    }
    // Exactly the planned backup is restored, even if there is a newer one by now.
    let request = RestoreBackupRequest { at: Some(planned.backup.clone()), ..request };
    let started = acp.call::<RestoreBackup>(BACKUP, request).await?;
    if let Some(job) = started.job.filter(|_job| start && !salvage && planned.is_new && !wait.no_wait)
        && !until_running(&acp, job).await?
    {
        let (name, follow) = (&planned.system, wait::how_to_follow(&acp, job));
        let sentence = format!("system {name} is running, and fetches the rest of its data from the backup; {follow}");
        session.out.done(&sentence, &json!({ "job": job }))?;
        return Ok(crate::DONE);
    }
    let mut done = match planned.is_new {
        _ if start => format!("system {} is restored and running", planned.system),
        true => format!("system {0} is created from the backup; to start it: acpctl system start {0}", planned.system),
        false => format!("system {system} is restored"),
    };
    done.push_str(&skipped(&planned));
    if let Some(job) = started.job.filter(|_job| salvage && !wait.no_wait) {
        let ended = wait::follow_there(session, &acp, BACKUP, job).await?;
        let lost = super::procedure::output(&ended, "note").as_str().unwrap_or("nothing was lost");
        return session.out.done(&format!("{done}\n{lost}"), &ended).map(|()| crate::DONE);
    }
    wait::conclude_there(session, &acp, BACKUP, started, wait, &done).await
}

/// Returns a line for each disk of the backup that is not restored.
fn skipped(planned: &RestorePlan) -> String {
    let skipped = planned.disks.iter().filter(|disk| disk.action == DiskAction::Skip);
    skipped.map(|disk| format!("\ndisk {} is not restored: {}", disk.disk, disk.reason)).collect()
}

/// Waits until the system of a restore job runs. Returns whether the job is complete.
async fn until_running(acp: &Connection, id: Uid) -> Result<bool, Failure> {
    let mut states = acp.service(BACKUP)?.stream::<Watch>(JobRequest { id }).await?;
    while let Some(state) = states.next().await {
        let job = state?.job;
        if job.state.is_final() {
            return job.error.map_or(Ok(true), |error| Err(error.to_failure()));
        }
        if job.step == STEP_RUNNING {
            return Ok(false);
        }
        // The job does not end, because the system needs it as soon as it can start.
        if let Some(reason) = job.step.strip_prefix("waiting: the restore continues when the system runs; ") {
            return Err(Failure::precondition(format!("the system was created, but did not start: {reason}")));
        }
    }
    Err(Failure::unavailable(format!("the backup service has restarted; {}", wait::how_to_follow(acp, id))))
}
