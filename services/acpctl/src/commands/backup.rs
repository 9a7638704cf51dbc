//! `acpctl repository` and `acpctl backup`.

pub(super) mod boot_test;
pub(super) mod files;

use acp_base::{Failure, Name, Uid};
use acp_client::Connection;
use acp_wire_api::{
    backup::{BackupsRequest, DiskAction, ListBackups, PlanRestore, RestoreBackup, RestoreBackupRequest, STEP_RUNNING},
    jobs::{JobRequest, Watch},
};
use acp_wire_model::{Kind, Object, notes::NOTES, repository::BackupStatus, resource::CONCEALED};
use serde_json::json;

use crate::{
    args::{BackupName, BackupPattern, ListFilter, RestoreArgs},
    columns,
    output::to_value,
    session::Session,
    wait,
};

use super::in_turn;

/// Tag of a repository whose key was printed. `health` reminds people until it has this tag.
const EXPORTED: &str = "key-exported";

/// Name of the service.
const BACKUP: &str = "backup";

/// Prints the systems with backups, or all backups of one system.
pub(super) async fn list(session: &mut Session, name: Option<BackupName>, which: &ListFilter) -> Result<u8, Failure> {
    match name {
        None => super::list(session, Kind::Backup, which).await,
        Some(name) => list_one(session, name).await,
    }
}

/// Prints all backups of a system.
async fn list_one(session: &mut Session, name: BackupName) -> Result<u8, Failure> {
    let BackupName { repository, system } = name;
    let request = BackupsRequest { repository, system: system.clone() };
    let call = async |acp: &Connection| session.patiently(acp).call::<ListBackups>(BACKUP, request.clone()).await;
    let (_acp, reply) = session.at_home(&system, call).await?;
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
            BackupPattern::All(repository) => names.extend(all_in(session, repository).await?),
        }
    }
    if names.len() > 1 && arguments.new_name.is_some() {
        return Err(Failure::invalid("--as: give only one system"));
    }
    let restore = async |session: &mut Session, name: &BackupName| restore_one(session, name, arguments.clone()).await;
    in_turn(session, "backup", &names, restore).await
}

/// Returns the systems that have backups in a repository.
async fn all_in(session: &mut Session, repository: &Name) -> Result<Vec<BackupName>, Failure> {
    let listed = session.list(Kind::Backup, Vec::new()).await?;
    let has_backups = |object: &Object| object.status_as::<BackupStatus>().is_some_and(|status| status.backups > 0);
    let names = listed.iter().filter(|object| has_backups(object)).filter_map(|object| object.name.parse().ok());
    let names: Vec<BackupName> = names.filter(|name: &BackupName| name.repository == *repository).collect();
    if names.is_empty() {
        return Err(Failure::not_found(format!("repository {repository} has no backups")));
    }
    Ok(names)
}

async fn restore_one(session: &mut Session, name: &BackupName, arguments: RestoreArgs) -> Result<u8, Failure> {
    let RestoreArgs { names: _, plan, at, disk, restart, start, new_name, on, pool, wait } = arguments;
    let BackupName { repository, system } = name.clone();
    let request = RestoreBackupRequest {
        repository,
        system: system.clone(),
        at,
        disk,
        restart,
        start,
        isolated: false,
        r#as: new_name,
        pool,
    };
    if let Some(node) = &on {
        session.go_to(node).await?;
    }
    // A new system is created on the node of the call, and an existing one is restored on its own.
    let is_free = on.is_some() || request.r#as.is_some();
    let acp = if is_free { session.acp().clone() } else { session.home_of(&system).await };
    let acp = session.patiently(&acp);
    let planned = acp.call::<PlanRestore>(BACKUP, request.clone()).await?;
    if plan {
        let rows = planned.disks.iter().map(to_value).collect::<Result<Vec<_>, _>>()?;
        session.out.list(&rows, &columns::of_list("backup restore"))?;
        return Ok(crate::DONE);
    }
    if !planned.is_new {
        let stop = if restart || start { ", and power it off first if it runs" } else { "" };
        session.confirm(&format!("replace disks of system {system} by those of backup {name}{stop}"))?;
    }
    // Exactly the planned backup is restored, even if there is a newer one by now.
    let request = RestoreBackupRequest { at: Some(planned.backup), ..request };
    let started = acp.call::<RestoreBackup>(BACKUP, request).await?;
    if let Some(job) = started.job.filter(|_job| start && planned.is_new && !wait.no_wait)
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
    let skipped = planned.disks.iter().filter(|disk| disk.action == DiskAction::Skip);
    done.extend(skipped.map(|disk| format!("\ndisk {} is not restored: {}", disk.disk, disk.reason)));
    wait::conclude_there(session, &acp, BACKUP, started, wait, &done).await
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

/// Prints the key of a repository.
pub(super) async fn key(session: &mut Session, name: &Name) -> Result<u8, Failure> {
    let object = session.get(Kind::Repository, name.as_str()).await?;
    match object.spec["key"].as_str() {
        Some(key) if key != CONCEALED => {
            session.out.done(key, &json!({ "name": name, "key": key }))?;
            if object.spec[NOTES]["tags"][EXPORTED].is_null() {
                // The key was printed, so the command has succeeded. If this fails, `health` continues to remind people.
                let patch = json!({ NOTES: { "tags": { EXPORTED: "" } } });
                drop(session.acp().objects().change(Kind::Repository, object.uid, patch, None).await);
            }
            Ok(crate::DONE)
        }
        _ => Err(Failure::new(
            acp_base::Code::PermissionDenied,
            "only root and keys with the scope admin can read this key",
        )),
    }
}
