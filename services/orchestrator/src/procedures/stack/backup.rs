//! Backs up and restores a stack. Its containers come before its shares, so that each file that a database names is in the backup.

use std::{fmt, path::Path};

use acp_base::{Code, Failure, Name, WallTime};
use acp_client::Connection;
use acp_wire_api::{
    backup::{
        BackupsRequest, CreateBackup, CreateBackupRequest, ListBackups, RestoreBackup, RestoreBackupRequest,
        worker::StoredBackup,
    },
    orchestrator::stack::{BackUpStackRequest, RestoreStackRequest},
    plan::Plan,
};
use acp_wire_model::{
    Object,
    notes::NOTES,
    repository::{BackupKind, NO_BACKUP},
};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{Containers, Stack, StackStep};
use crate::{
    calls::{StepCalls, optional, result_of, spec_of, to_name},
    procedures::Procedure,
    steps::Step,
};

const BACKUP: &str = "backup";

/// A backup or a restore of one container or share.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Transfer {
    node: Name,
    of: CreateBackupRequest,
    /// ID of the backup to restore; absent: a backup is made.
    restores: Option<String>,
}

impl fmt::Display for Transfer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", if self.restores.is_some() { "restore" } else { "back up" }, self.path())
    }
}

impl Transfer {
    fn path(&self) -> String {
        self.of.kind.unwrap_or_default().path(&self.of.system)
    }

    fn restore_request(&self, at: &str) -> Result<RestoreBackupRequest, Failure> {
        let CreateBackupRequest { repository, system, kind, .. } = &self.of;
        serde_json::from_value(json!({ "repository": repository, "system": system, "kind": kind, "at": at }))
            .map_err(|error| Failure::internal(error.to_string()))
    }

    pub(super) async fn run(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        let (acp, key) = (calls.acp.on(Some(&self.node)), self.to_string());
        if calls.run.output(&key).is_null() {
            let started = match &self.restores {
                Some(at) => acp.call::<RestoreBackup>(BACKUP, self.restore_request(at)?).await?,
                None => acp.call::<CreateBackup>(BACKUP, self.of.clone()).await?,
            };
            calls.run.set_output(&key, started.job);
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

/// Reads a stack. Returns it with only one container if that is wanted, and with the containers that use the same data.
async fn select(acp: &Connection, name: &Name, only: Option<&Name>) -> Result<(Stack, Stack), Failure> {
    let (mut chosen, mut users) = (Stack::with_members(acp, name).await?, Stack::with_members(acp, name).await?);
    if let Some(only) = only {
        chosen.members.retain(|member| member.name == only.as_str());
        if chosen.members.is_empty() {
            return Err(Failure::not_found(format!("stack {name} has no container {only}")));
        }
        let shares = chosen.written_shares(acp).await?;
        users.members.retain(|member| {
            member.name == only.as_str()
                || shares.iter().any(|(share, _node)| !member.spec["shares"][&share.name].is_null())
        });
    }
    Ok((chosen, users))
}

/// Returns the backups of a stack, and sentences about the mounts that they leave out.
async fn parts(
    acp: &Connection,
    stack: &Stack,
    repository: &Name,
    keep_ms: Option<u64>,
) -> Result<(Vec<Transfer>, Vec<String>), Failure> {
    let transfer = |object: &Object, kind, node| {
        let of = CreateBackupRequest { repository: repository.clone(), system: to_name(&object.name)?, keep_ms, kind };
        Ok::<_, Failure>(Transfer { node, of, restores: None })
    };
    let (mut all, mut shares) = (Vec::new(), std::collections::BTreeSet::new());
    for member in &stack.members {
        let spec = spec_of(member)?;
        shares.extend(spec.shares.0.into_keys());
        all.push(transfer(member, None, spec.node)?);
    }
    for (share, node) in stack
        .written_shares(acp)
        .await?
        .into_iter()
        .filter(|(share, _node)| share.spec[NOTES]["tags"][NO_BACKUP].is_null())
    {
        shares.retain(|name| name.as_str() != share.name);
        all.push(transfer(&share, Some(BackupKind::Share), node)?);
    }
    Ok((
        all,
        shares
            .iter()
            .map(|share| format!("share {share} is left out: the stack only reads it, or it has the tag {NO_BACKUP}"))
            .collect(),
    ))
}

pub(crate) async fn prepare_backup(acp: Connection, request: BackUpStackRequest) -> Result<Procedure, Failure> {
    let (stack, _users) = select(&acp, &request.name, request.system.as_ref()).await?;
    let (all, warnings) = parts(&acp, &stack, &request.repository, request.keep_ms).await?;
    for transfer in &all {
        acp.on(Some(&transfer.node)).service(BACKUP)?.plan::<CreateBackup>(transfer.of.clone()).await?;
    }
    let plan = Plan { effects: all.iter().map(ToString::to_string).collect(), warnings, ..Plan::default() };
    Ok(stack.procedure("stack-backup", all.into_iter().map(StackStep::Transfer).map(Step::Stack).collect(), plan))
}

pub(crate) async fn prepare_restore(acp: Connection, request: RestoreStackRequest) -> Result<Procedure, Failure> {
    let RestoreStackRequest { name, repository, system: only, at, restart } = request;
    let (chosen, stack) = select(&acp, &name, only.as_ref()).await?;
    let ((mut all, mut warnings), active, mut effects) =
        (parts(&acp, &chosen, &repository, None).await?, stack.active(&acp, None).await?, Vec::new());
    if !restart && !active.groups.is_empty() {
        return Err(Failure::precondition(format!(
            "stack {name} runs; add --restart, or first: acpctl stack stop {name}"
        )));
    }
    effects.extend(
        active.groups.iter().flatten().map(|(name, _uid)| format!("container {name} is stopped, and started again")),
    );
    let shares = chosen.written_shares(&acp).await?;
    let directory = stack.object.as_ref().and_then(|stack| stack.spec["directory"].as_str()).unwrap_or_default();
    let (at, mut newest_ms) = (at.unwrap_or_default(), 0);
    for transfer in &mut all {
        let share = shares
            .iter()
            .find(|(share, _node)| transfer.of.kind.is_some() && share.name == transfer.of.system.as_str());
        let granted = share.and_then(|(share, _node)| share.spec["path"].as_str());
        // The directory of the project has the user's own work.
        if let Some(granted) = granted.filter(|granted| Path::new(directory).starts_with(granted)) {
            let path = transfer.path();
            warnings.push(format!("{granted} contains the project, and stays as it is; to restore it: acpctl backup restore {repository}/{path}"));
            continue;
        }
        let request = BackupsRequest {
            repository: repository.clone(),
            system: transfer.of.system.clone(),
            from: None,
            kind: transfer.of.kind,
        };
        let backups = acp.on(Some(&transfer.node)).call::<ListBackups>(BACKUP, request).await;
        let backups = optional(backups)?.map(|reply| reply.backups).unwrap_or_default();
        // It was added after the last backup.
        if backups.is_empty() && only.is_none() {
            warnings.push(format!("{} has no backup, and keeps its data", transfer.path()));
            continue;
        }
        // A share gets the backup that is nearest in time to those of the containers. Unless its pool is shared, each node has its own.
        let is_here = |one: &StoredBackup| one.state.identity.is_none() || one.node == transfer.node.as_str();
        let found = match transfer.of.kind {
            None => backups
                .iter()
                .rfind(|one| one.id.starts_with(&at) || WallTime(one.state.taken_ms).to_string().starts_with(&at)),
            Some(_share) => {
                backups.iter().filter(|one| is_here(one)).min_by_key(|one| one.state.taken_ms.abs_diff(newest_ms))
            }
        };
        newest_ms = newest_ms.max(found.filter(|_| transfer.of.kind.is_none()).map_or(0, |one| one.state.taken_ms));
        let path = transfer.path();
        let found = found.ok_or_else(|| {
            Failure::not_found(format!("{path} has no such backup; see: acpctl backup list {repository}/{path}"))
        })?;
        let loss =
            share.map(|_| format!("; the present files in {} are lost", granted.unwrap_or("it"))).unwrap_or_default();
        effects.push(format!("{path} gets the data of {}{loss}", WallTime(found.state.taken_ms)));
        transfer.restores = Some(found.id.clone());
        let request =
            RestoreBackupRequest { restart: transfer.of.kind.is_none(), ..transfer.restore_request(&found.id)? };
        match acp.on(Some(&transfer.node)).service(BACKUP)?.plan::<RestoreBackup>(request).await {
            // A share is in use until the job has stopped its containers.
            Err(failure) if transfer.of.kind.is_none() || failure.code != Code::FailedPrecondition => {
                return Err(failure);
            }
            Ok(_) | Err(_) => {}
        }
    }
    all.retain(|transfer| transfer.restores.is_some());
    if all.iter().all(|transfer| transfer.of.kind.is_some()) {
        return Err(Failure::not_found(format!(
            "repository {repository} has no backup of a container of stack {name}"
        )));
    }
    let start = (!active.groups.is_empty()).then_some(StackStep::Start(active));
    let steps = [StackStep::Stop(Containers::of(&stack.members, None)?)]
        .into_iter()
        .chain(all.into_iter().map(StackStep::Transfer))
        .chain(start);
    Ok(stack.procedure(
        "stack-restore",
        steps.map(Step::Stack).collect(),
        Plan { effects, warnings, ..Plan::default() },
    ))
}
