//! Continues the systems of a lost node on other nodes, one after the other.
//!
//! **Invariants**: a recovery is never undone. A system that fails does not stop the others; the last step names it.

use std::time::Duration;

use acp_base::{Code, Failure, Name, Retry, Uid};
use acp_client::{Connection, conditions};
use acp_io_daemon::wall_now;
use acp_io_rpc::Backoff;
use acp_wire_api::{
    Empty,
    backup::{BackupsRequest, FetchBackup, FetchBackupRequest, ListBackups},
    cluster::{
        FindCopies, FindCopiesRequest, GetStatus, PromoteReplica, PromoteReplicaRequest, RecoverNodeRequest,
        RecoveredSystem, TakeOverSystem, TakeOverSystemRequest,
    },
    hypervisor::StartSystem,
    jobs,
    orchestrator::RecoverNode,
    plan::Plan,
};
use acp_wire_model::{
    Kind, Object,
    system::{PowerIntent, SystemStatus},
};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::Procedure;
use crate::{
    calls::{StepCalls, result_of, to_name},
    steps::Step,
};

const BACKUP: &str = "backup";

/// Time for which a system is tried again after a temporary error, while the others wait, and the pause between attempts.
const RETRY_MAX: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

pub(crate) async fn prepare(acp: Connection, request: RecoverNodeRequest) -> Result<Procedure, Failure> {
    let RecoverNodeRequest { name: node, systems: filter, on, no_start } = request;
    let selectors = filter.as_deref().map(|filter| conditions(Kind::System, filter)).transpose()?;
    let mut systems = acp.objects().list(Kind::System, selectors.unwrap_or_default()).await?;
    systems.retain(|system| system.spec["node"] == node.as_str());
    let names = systems.iter().map(|system| to_name(&system.name)).collect::<Result<_, _>>()?;
    let mut found =
        acp.call::<FindCopies>("cluster", FindCopiesRequest { node: node.clone(), systems: names, on }).await?;
    if !acp.nodes().offline().await.contains(&node) {
        return Err(Failure::precondition(format!(
            "node {node} is not known to be offline; to move its systems without losing data: acpctl node drain {node}; to see what a \
             recovery would do: acpctl what-if lose {node}"
        )));
    } else if let Some(filter) = filter.filter(|_| systems.is_empty()) {
        return Err(Failure::not_found(format!("no system of node {node} matches {filter}")));
    }
    let (mut plan, mut steps, mut objects) = (Plan::default(), Vec::new(), Vec::new());
    for row in &mut found.systems {
        let Some(system) = systems.iter().find(|system| system.name == row.name.as_str()) else { continue };
        row.start &=
            !no_start && system.status_as::<SystemStatus>().is_none_or(|status| status.intent == PowerIntent::On);
        if let Some(share) = lost_share(&acp, system).await?.filter(|_| row.start) {
            row.start = false;
            row.problem = format!(
                "it stays off, because the files of share {share} are not recovered; when they are back: acpctl start {}",
                row.name
            );
        }
        let backup = newest_backup(&acp, row).await.unwrap_or_else(|failure| {
            (row.target, row.start, row.problem) = (None, false, failure.message);
            None
        });
        if row.target.is_some() {
            plan.effects.push(format!("system {} {}", row.name, describe(row)));
        }
        objects.push(system.uid);
        steps.push(Step::Recover(Recovery { system: system.uid, lost: node.clone(), row: row.clone(), backup }));
    }
    let status = acp.call::<GetStatus>("cluster", Empty {}).await?;
    plan.warnings.extend(
        (!status.degraded.is_empty()).then(|| format!("there is no quorum, so {} becomes the only voter", status.node)),
    );
    let floating = systems.iter().filter(|system| system.spec["floating"] == true);
    plan.warnings.extend(
        floating.map(|one| format!("{} is floating, and fails over by itself; see: acpctl ha status", one.name)),
    );
    steps.extend((!steps.is_empty()).then(|| Step::FinishRecovery(node.clone())));
    let plan = plan.with_details::<RecoverNode>(&found).without_checking("the data in the copies");
    Ok(Procedure { verb: "node-recover", object: (Kind::Node, node.to_string()), objects, steps, undone: None, plan })
}

/// Returns the id of the backup that a system continues from, after the checks of its new node.
async fn newest_backup(acp: &Connection, row: &mut RecoveredSystem) -> Result<Option<String>, Failure> {
    let (Some(target), Some(source)) = (&row.target, &mut row.source) else { return Ok(None) };
    let Some(repository) = source.repository.clone() else { return Ok(None) };
    let (there, system) = (acp.on(Some(target)), row.name.clone());
    let request = BackupsRequest { repository: repository.clone(), system: system.clone(), from: None };
    let newest = there.call::<ListBackups>(BACKUP, request).await?.backups.pop().ok_or_else(|| {
        Failure::not_found(format!("{target} finds no backup of it in {repository}; choose another node with --on"))
    })?;
    source.taken_ms = newest.state.taken_ms;
    there
        .service(BACKUP)?
        .plan::<FetchBackup>(FetchBackupRequest { repository, system, backup: newest.id.clone() })
        .await?;
    Ok(Some(newest.id))
}

fn describe(row: &RecoveredSystem) -> String {
    let source = row.source.as_ref().map(|source| format!(" from {}", source.describe(wall_now().0)));
    let (verb, target) = (if row.start { "runs" } else { "is" }, row.target.as_ref().map_or("", Name::as_str));
    format!("{verb} on {target}{}", source.unwrap_or_default())
}

/// Returns a share of a system whose files are only on its own node.
async fn lost_share(acp: &Connection, system: &Object) -> Result<Option<String>, Failure> {
    for name in system.spec["shares"].as_object().into_iter().flat_map(|shares| shares.keys()) {
        let share = acp.objects().get(Kind::Share, name).await?;
        if acp.objects().get(Kind::Pool, share.spec["pool"].as_str().unwrap_or_default()).await?.spec["shared"] != true
        {
            return Ok(Some(name.clone()));
        }
    }
    Ok(None)
}

/// The recovery of one system.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Recovery {
    system: Uid,
    lost: Name,
    pub(crate) row: RecoveredSystem,
    /// Id of the backup.
    backup: Option<String>,
}

impl Recovery {
    pub(crate) async fn run(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        let (mut pause, mut until) = (Backoff::new(RETRY_PAUSE, RETRY_PAUSE), None);
        let problem = loop {
            let Some(target) = &self.row.target else { break self.row.problem.clone() };
            let Err(failure) = self.attempt(calls, target).await else { break self.row.problem.clone() };
            if matches!(failure.code, Code::Cancelled | Code::PermissionDenied) {
                return Err(failure);
            }
            let is_temporary = matches!(failure.code, Code::Unavailable | Code::DeadlineExceeded | Code::Conflict);
            let until = *until.get_or_insert_with(|| Instant::now() + RETRY_MAX);
            if !is_temporary
                || failure.retry == Retry::Never
                || !calls.run.wait(async { Ok(pause.until(until).await) }).await?
            {
                break failure.message;
            }
        };
        let (output, text) = if problem.is_empty() { ("recovered", describe(&self.row)) } else { ("failed", problem) };
        let mut rows = calls.run.output(output).as_object().cloned().unwrap_or_default();
        rows.insert(self.row.name.to_string(), text.into());
        calls.run.set_output(output, rows);
        Ok(())
    }

    async fn attempt(&self, calls: &StepCalls<'_>, target: &Name) -> Result<(), Failure> {
        let read = async || calls.acp.objects().get_consistent(Kind::System, &self.system.to_string()).await;
        let mut system = read().await?;
        if system.spec["node"] == self.lost.as_str() {
            // In a new epoch, the hub needs a moment to find out.
            if self.backup.is_some() && !calls.acp.nodes().offline().await.contains(&self.lost) {
                return Err(Failure::unavailable(format!("node {} is not known to be offline", self.lost)));
            }
            self.take_over(calls, to_name(&system.name)?, target).await?;
            system = read().await?;
        }
        calls.applied(self.system, system.version).await?;
        if self.row.start {
            let system = calls.system(self.system).await?;
            let started = calls.act::<StartSystem>(&system, system.name.clone().into()).await;
            started.map_err(|failure| Failure {
                message: format!(
                    "it is on {target}, but has not started: {}; to try again: acpctl start {}",
                    failure.message, system.name
                ),
                ..failure
            })?;
        }
        Ok(())
    }

    async fn take_over(&self, calls: &StepCalls<'_>, name: Name, target: &Name) -> Result<(), Failure> {
        let (source, target) = (self.row.source.as_ref(), target.clone());
        if let Some(restore_point) = source.and_then(|source| source.restore_point) {
            let powered_off = vec![self.lost.clone()];
            let request =
                PromoteReplicaRequest { target, system: name, restore_point: Some(restore_point), powered_off };
            return calls.acp.call::<PromoteReplica>("cluster", request).await.map(drop);
        }
        if let Some((repository, backup)) = source.and_then(|source| source.repository.clone()).zip(self.backup.clone())
        {
            let (there, object) = (calls.acp.on(Some(&target)), format!("{repository}/{name}"));
            // An earlier attempt may still be fetching. What it has fetched is not fetched again.
            let jobs = there.call::<jobs::List>(BACKUP, Empty {}).await?.jobs;
            if let Some(job) = jobs.iter().find(|job| job.object_name == object && !job.state.is_final()) {
                calls.follow(&there, BACKUP, job.id).await?;
            }
            let request = FetchBackupRequest { repository, system: name.clone(), backup };
            if let Some(job) = there.call::<FetchBackup>(BACKUP, request).await?.job {
                result_of(&calls.follow(&there, BACKUP, job).await?)?;
            }
        }
        let request = TakeOverSystemRequest { name, target, backup: self.backup.clone() };
        calls.acp.call::<TakeOverSystem>("cluster", request).await.map(drop)
    }
}

/// Sums the recovery up. Fails if a system is left.
pub(crate) fn finish(calls: &StepCalls<'_>, node: &Name) -> Result<(), Failure> {
    let lines = |output: &str, joint: &str| -> Vec<String> {
        let rows = calls.run.output(output).as_object().cloned().unwrap_or_default();
        rows.iter().map(|(name, text)| format!("{name}{joint}{}", text.as_str().unwrap_or_default())).collect()
    };
    let (recovered, failed) = (lines("recovered", " "), lines("failed", ": "));
    calls.summarize(recovered.join("\n"));
    if failed.is_empty() {
        return Ok(());
    }
    let (done, all) = (recovered.len(), recovered.len() + failed.len());
    let text = format!(
        "{done} of {all} systems are back; the others are not:\n  {}\nto continue with those that are still on {node}: acpctl recover node {node}",
        failed.join("\n  ")
    );
    Err(Failure { retry: Retry::Never, ..Failure::precondition(text) })
}
