//! `acpctl backup restore --on NODE` for a system whose node has failed.

use std::time::Duration;

use acp_base::{Failure, Name, WallTime};
use acp_wire_api::{
    backup::{FetchBackup, FetchBackupRequest, RestorePlan},
    cluster::{TakeOverSystem, TakeOverSystemRequest},
    hypervisor::StartSystem,
};
use acp_wire_model::Kind;
use serde_json::json;

use super::{BACKUP, skipped};
use crate::{
    args::{BackupName, Wait},
    commands::procedure,
    error,
    session::Session,
    wait,
};

/// Time limit for creating the disks. Those of a container are copied.
const DISKS_LIMIT: Duration = Duration::from_secs(600);

/// Fetches the planned backup to the target, and assigns the system to it. The session is directed to the target.
pub(super) async fn run(
    session: &mut Session,
    BackupName { repository, system, .. }: &BackupName,
    planned: &RestorePlan,
    (failed, target): (&Name, &Name),
    start: bool,
) -> Result<u8, Failure> {
    let (taken, backup) = (WallTime(planned.taken_ms), &planned.backup);
    session.confirm(&format!(
        "confirm that {failed} is powered off, and reset {system} to its backup of {taken} on {target}, losing all later \
         changes and its snapshots"
    ))?;
    let acp = session.patient();
    let request = FetchBackupRequest { repository: repository.clone(), system: system.clone(), backup: backup.clone() };
    if let Some(job) = acp.call::<FetchBackup>(BACKUP, request).await?.job {
        let ended = wait::follow_there(session, &acp, BACKUP, job).await?;
        if let Some(note) = procedure::output(&ended, "note").as_str() {
            error::say(&format!("note: {note}"));
        }
    }
    let request = TakeOverSystemRequest { name: system.clone(), target: target.clone(), backup: Some(backup.clone()) };
    acp.on(None).service("cluster")?.of_controller().call::<TakeOverSystem>(request).await?;
    let moved = acp.objects().get_consistent(Kind::System, system.as_str()).await?;
    acp.objects().settled(Kind::System, moved.uid, moved.version, DISKS_LIMIT).await?;
    let (restored, skipped) =
        (format!("system {system} is restored on {target}, from its backup of {taken}"), skipped(planned));
    if !start {
        let sentence = format!("{restored}; to start it: acpctl system start {system}{skipped}");
        session.out.done(&sentence, &json!({ "name": system, "node": target }))?;
        return Ok(crate::DONE);
    }
    let started = acp.systems().act::<StartSystem>(system).await?;
    let done = format!("{restored}, and running{skipped}");
    wait::conclude_there(session, &acp, "hypervisor", started, Wait::default(), &done).await
}
