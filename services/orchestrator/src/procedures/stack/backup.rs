//! Backs up and restores a stack. Its volumes are of one moment, and its directories come after them, so
//! that each file that a database names is in the backup.

mod choice;

use std::{fmt, path::Path};

use acp_base::{Code, Failure, Name, WallTime};
use acp_client::Connection;
use acp_core_system::coverage::outside_holders;
use acp_wire_api::{
    backup::{CreateBackup, CreateBackupRequest, DiskAction, RestoreBackup, RestoreBackupRequest},
    orchestrator::stack::{BackUpStackRequest, RestoreStackRequest},
    plan::Plan,
};
use acp_wire_model::{
    Object,
    notes::NOTES,
    repository::{BackupKind, NO_BACKUP},
    share::{ShareSpec, disk_with},
    stack::StackSpec,
};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{
    StackStep,
    snapshot::{Selection, Snapshots},
};
use crate::{
    calls::{StepCalls, System, result_of, spec_of, to_name},
    procedures::{
        Procedure,
        update::snapshots::{PlannedSnapshots, check_room_for_reverts},
    },
    steps::Step,
};

const BACKUP: &str = "backup";

/// Time after which the snapshots of an abandoned backup are deleted, in milliseconds.
const SNAPSHOT_KEEP_MS: u64 = acp_wire_api::delegation::LIFETIME_MS;

/// A backup or a restore of one container or share.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Transfer {
    node: Name,
    of: CreateBackupRequest,
    /// ID of the backup to restore; absent: a backup is made.
    restores: Option<String>,
    /// The only disk to restore.
    disk: Option<Name>,
}

impl fmt::Display for Transfer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", if self.restores.is_some() { "restore" } else { "back up" }, self.path())
    }
}

impl Transfer {
    fn path(&self) -> String {
        let path = self.of.kind.unwrap_or_default().path(&self.of.system);
        self.disk.as_ref().map_or_else(|| path.clone(), |disk| format!("disk {disk} of {path}"))
    }

    fn restore_request(&self, at: &str) -> Result<RestoreBackupRequest, Failure> {
        let CreateBackupRequest { repository, system, kind, .. } = &self.of;
        serde_json::from_value(
            json!({ "repository": repository, "system": system, "kind": kind, "at": at, "disk": self.disk }),
        )
        .map_err(|error| Failure::internal(error.to_string()))
    }

    pub(super) async fn run(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        let (acp, key) = (calls.acp.on(Some(&self.node)), self.to_string());
        if calls.run.output(&key).is_null() {
            let job = match &self.restores {
                Some(at) => acp.call::<RestoreBackup>(BACKUP, self.restore_request(at)?).await?.job,
                None => {
                    let object = format!("{}/{}", self.of.repository, self.path());
                    Some(calls.start_child_for::<CreateBackup>(&acp, BACKUP, &object, self.of.clone()).await?)
                }
            };
            calls.run.set_output(&key, job);
            calls.run.store_outputs()?;
        }
        if let Ok(id) = serde_json::from_value(calls.run.output(&key)) {
            result_of(&calls.follow(&acp, BACKUP, id).await?)
                .map_err(|failure| failure.context(format!("cannot {self}")))?;
        }
        let earlier = calls.run.output("summary").as_str().unwrap_or_default().to_owned();
        let deed = if self.restores.is_some() { "restored" } else { "backed up" };
        calls.summarize(format!("{earlier}\n{} is {deed}", self.path()).trim_start().to_owned());
        Ok(())
    }

    pub(super) async fn cancel(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        let acp = calls.acp.on(Some(&self.node));
        let child = calls.child(&acp, BACKUP).await?;
        if let Some(job) = child { calls.cancel(&acp, &job).await } else { Ok(()) }
    }
}

/// Returns the backups of some containers and of the directories, and sentences about the mounts that they leave out. A restore
/// leaves out the directories that are only read, because their changes are the user's own work.
fn parts<'a>(
    chosen: &'a Selection,
    systems: impl Iterator<Item = (&'a Object, Option<Name>)>,
    repository: &Name,
    (is_restore, keep_ms): (bool, Option<u64>),
) -> Result<(Vec<Transfer>, Vec<String>), Failure> {
    let transfer = |object: &Object, kind, user: &Object, disk| {
        let of = CreateBackupRequest {
            repository: repository.clone(),
            system: to_name(&object.name)?,
            keep_ms,
            kind,
            snapshot: None,
        };
        Ok::<_, Failure>(Transfer { node: spec_of(user)?.node, of, restores: None, disk })
    };
    let (mut all, mut containers) = (Vec::new(), Vec::new());
    for (member, disk) in systems {
        all.push(transfer(member, None, member, disk)?);
        containers.push(member);
    }
    let mut directories = chosen.directories()?;
    for (member, _disk) in chosen.parts.iter().filter(|(_member, disk)| disk.is_none() && !is_restore) {
        let mounted = spec_of(member)?.shares.0;
        for share in chosen.stack.shares.iter().filter(|share| mounted.keys().any(|name| name.as_str() == share.name)) {
            if directories.iter().all(|(known, _user)| known.uid != share.uid) {
                directories.push((share, member));
            }
        }
    }
    directories
        .retain(|(share, _writer)| share.spec[NOTES]["tags"][NO_BACKUP].is_null() && share.spec["volume"].is_null());
    for (share, writer) in &directories {
        all.push(transfer(share, Some(BackupKind::Share), writer, None)?);
    }
    let is_left_out = |share: &&Object| {
        chosen.parts.iter().any(|(member, disk)| disk.is_none() && !member.spec["shares"][&share.name].is_null())
            && directories.iter().all(|(one, _writer)| one.uid != share.uid)
            && containers.iter().all(|member| disk_with(member, share).is_none())
    };
    let warning = |share: &Object| {
        let read = if is_restore { "is only read, " } else { "" };
        format!("share {} is left out: it {read}has the tag {NO_BACKUP}, or is a disk outside the stack", share.name)
    };
    Ok((all, chosen.stack.shares.iter().filter(is_left_out).map(warning).collect()))
}

pub(crate) async fn prepare_backup(acp: Connection, request: BackUpStackRequest) -> Result<Procedure, Failure> {
    let chosen = Selection::read(&acp, &request.name, request.system.as_ref()).await?;
    let whole = chosen.parts.iter().filter(|(_member, disk)| disk.is_none());
    let writers: Vec<Object> = whole.map(|(member, _disk)| member.clone()).collect();
    let systems = acp.systems().list().await?;
    let mut outside = outside_holders(&writers, &chosen.stack.shares, &systems);
    outside.retain(|holder| chosen.stack.members.iter().all(|member| member.uid != holder.uid));
    let containers: Vec<&Object> = chosen.systems().chain(&outside).collect();
    let (mut all, mut warnings) =
        parts(&chosen, containers.iter().map(|member| (*member, None)), &request.repository, (false, request.keep_ms))?;
    for transfer in &all {
        acp.on(Some(&transfer.node)).service(BACKUP)?.plan::<CreateBackup>(transfer.of.clone()).await?;
    }
    let name = to_name(&format!("backup-{}", acp_io_daemon::new_uid().simple()))?;
    let mut snapshots = Snapshots { systems: Vec::new(), name, keep_ms: Some(SNAPSHOT_KEEP_MS) };
    for (member, transfer) in containers.into_iter().zip(&mut all) {
        let spec = spec_of(member)?;
        if spec.container.layered_disks {
            warnings.push(format!("{} has layered disks, so its backup is of a later moment", member.name));
        } else if spec.has_volumes() {
            snapshots.systems.push(member.uid);
            transfer.of.snapshot = Some(snapshots.name.clone());
        }
    }
    let plan = Plan { effects: all.iter().map(ToString::to_string).collect(), warnings, ..Plan::default() };
    let steps =
        [StackStep::TakeSnapshots(snapshots.clone())].into_iter().chain(all.into_iter().map(StackStep::Transfer));
    let steps = steps.chain([StackStep::DeleteSnapshots(snapshots)]).map(Step::Stack).collect();
    let mut procedure = chosen.stack.procedure("stack-backup", steps, plan);
    procedure.objects.extend(outside.iter().map(|holder| holder.uid));
    Ok(procedure)
}

pub(crate) async fn prepare_restore(acp: Connection, request: RestoreStackRequest) -> Result<Procedure, Failure> {
    let RestoreStackRequest { name, repository, system: only, at, restart } = request;
    let chosen = Selection::read(&acp, &name, only.as_ref()).await?;
    let (stack, shares, mut effects) = (&chosen.stack, chosen.directories()?, Vec::new());
    let (mut all, mut warnings) =
        parts(&chosen, chosen.parts.iter().map(|(member, disk)| (member, disk.clone())), &repository, (true, None))?;
    if !restart && !chosen.users.active(&acp, None).await?.groups.is_empty() {
        return Err(Failure::precondition(format!(
            "stack {name} runs; add --restart, or first: acpctl stack stop {name}"
        )));
    }
    let directory = stack.object.as_ref().and_then(|stack| stack.spec_as::<StackSpec>().ok());
    let directory = directory.map(|stack| stack.directory).unwrap_or_default();
    let granted = |transfer: &Transfer| {
        let is_it =
            |(share, _node): &&(&Object, _)| transfer.of.kind.is_some() && share.name == transfer.of.system.as_str();
        shares.iter().find(is_it).map(|(share, _node)| share.spec_as::<ShareSpec>().ok()?.path)
    };
    all.retain(|transfer| {
        // The directory of the project has the user's own work.
        let Some(granted) = granted(transfer).flatten().filter(|granted| Path::new(&directory).starts_with(granted)) else {
            return true;
        };
        let path = transfer.path();
        warnings.push(format!("{granted} contains the project, and stays as it is; to restore it: acpctl backup restore {repository}/{path}"));
        false
    });
    let mut all = choice::choose(&acp, &chosen, (all, &at.unwrap_or_default()), &mut warnings).await?;
    for member in chosen.systems() {
        let is_its = |(one, _backup): &&(Transfer, _)| one.of.kind.is_none() && one.of.system.as_str() == member.name;
        check_room_for_reverts(&System::read(&acp, &member.uid).await?, all.iter().filter(is_its).count()).await?;
    }
    let mut snapshots = PlannedSnapshots::default();
    for (transfer, found) in &mut all {
        let (path, is_container) = (transfer.path(), transfer.of.kind.is_none() && transfer.disk.is_none());
        let kept = granted(transfer).map(|granted| {
            format!("; the present files in {} are kept as a backup for a week", granted.as_deref().unwrap_or("it"))
        });
        effects.push(format!("{path} gets the data of {}{}", WallTime(found.state.taken_ms), kept.unwrap_or_default()));
        transfer.restores = Some(found.id.clone());
        let request =
            RestoreBackupRequest { restart: transfer.of.kind.is_none(), ..transfer.restore_request(&found.id)? };
        match acp.on(Some(&transfer.node)).service(BACKUP)?.plan::<RestoreBackup>(request).await {
            // A share is in use until the job has stopped its containers.
            Err(failure) if transfer.of.kind.is_none() || failure.code != Code::FailedPrecondition => {
                return Err(failure);
            }
            Ok(plan) if is_container => {
                // The disk `root` is the image.
                let (image, disks): (Vec<_>, Vec<_>) =
                    plan.details::<RestoreBackup>()?.disks.into_iter().partition(|disk| disk.disk.as_str() == "root");
                effects.extend(image.into_iter().map(|image| image.reason));
                let kept = disks.into_iter().filter(|disk| disk.action == DiskAction::Keep);
                warnings.extend(
                    kept.map(|disk| format!("disk {} of {path} is not in that backup, and keeps its data", disk.disk)),
                );
            }
            Ok(_) | Err(_) => {}
        }
        if transfer.of.kind.is_none() {
            let system = System::read(&acp, &transfer.of.system).await?;
            if system.spec.has_volumes() {
                effects.extend(snapshots.add_restore(&system, &repository, found.state.taken_ms, &found.id).await?);
            }
        }
    }
    let mut plan = Plan { effects, warnings, ..Plan::default() };
    let transfers = all.into_iter().map(|(transfer, _backup)| StackStep::Transfer(transfer));
    let steps = chosen.while_stopped(&acp, transfers.collect(), &mut plan).await?;
    Ok(stack.procedure("stack-restore", steps, plan))
}
