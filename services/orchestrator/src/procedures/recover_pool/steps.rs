//! Steps of the recovery of a pool. After the reset, a part that fails does not stop the others; the last step names it.

use std::fmt;

use acp_base::{Code, Failure, Name, Uid, WallTime};
use acp_wire_api::{
    backup::{RestoreBackup, RestoreBackupRequest},
    storage::{PoolRequest, ResetPool},
};
use acp_wire_model::repository::BackupKind;
use serde::{Deserialize, Serialize};

use super::marks::LossMark;
use crate::{
    calls::{STORAGE, StepCalls},
    procedures::{
        copies::{Source, run_job},
        recover::{lost_shares, record},
    },
};

/// Time limit for a reset, which may create a file system.
const RESET_LIMIT: std::time::Duration = std::time::Duration::from_secs(600);

/// A system with disks or shares in the pool.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct PoolUser {
    pub(super) system: Uid,
    pub(crate) name: Name,
    pub(super) node: Name,
    /// Its shares in the pool.
    pub(super) shares: Vec<Name>,
}

/// A step with its parameters.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum PoolStep {
    Reset {
        pool: Name,
        node: Name,
        /// The marks that are wrong if the reset is refused.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        marks: Vec<LossMark>,
    },
    /// Only stored jobs have this step; new ones have `Mark`.
    MarkLost(Name),
    /// Records a loss. No system starts with a share that has a mark.
    Mark(LossMark),
    /// Removes the mark of the pool, unless a volume has failed.
    FinishVolumes(LossMark),
    Stop(PoolUser),
    /// Restores a share or an image.
    RestoreData {
        node: Name,
        source: Source,
    },
    /// `problem` says why the system cannot run afterwards; empty if it can.
    RestoreDisks {
        user: PoolUser,
        backup: Option<Source>,
        problem: String,
    },
    Start(PoolUser),
}

impl fmt::Display for PoolStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Reset { node, .. } => write!(f, "begin empty on {node}"),
            Self::MarkLost(share) => write!(f, "mark share/{share} as lost"),
            Self::Mark(mark) => write!(f, "mark {}/{} as lost", mark.kind, mark.name),
            Self::FinishVolumes(_mark) => write!(f, "finish volumes"),
            Self::Stop(user) => write!(f, "stop {}", user.name),
            Self::RestoreData { source, .. } => write!(f, "recover {}", source.path()),
            Self::RestoreDisks { user, .. } => write!(f, "recover {}", user.name),
            Self::Start(user) => write!(f, "start {}", user.name),
        }
    }
}

impl PoolStep {
    pub(crate) async fn run(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        let has_failed = |name: &str| calls.run.output("failed").get(name).is_some();
        let (name, result) = match self {
            Self::Reset { pool, node, marks } => return reset(calls, pool, node, marks).await,
            Self::Mark(mark) => return mark.set(calls).await,
            Self::FinishVolumes(_mark) if has_failed_volume(calls) => return Ok(()),
            Self::FinishVolumes(mark) => return mark.remove(calls).await,
            Self::MarkLost(share) => return lost_shares::mark(calls, share.as_str(), None).await,
            Self::Stop(user) => match calls.stop(user.system).await {
                Ok(()) => return Ok(()),
                Err(failure) => (user.name.to_string(), Err(failure.context("it was not stopped"))),
            },
            Self::RestoreData { node, source } => (source.path(), restore_data(calls, node, source).await),
            Self::RestoreDisks { user, .. } | Self::Start(user) if has_failed(user.name.as_str()) => return Ok(()),
            Self::RestoreDisks { user, backup, problem } => {
                let restored = match backup {
                    Some(backup) => restore(calls, &user.node, backup).await,
                    None => Ok("was stopped for its shares".to_owned()),
                };
                let check =
                    |text| if problem.is_empty() { Ok(text) } else { Err(Failure::precondition(problem.clone())) };
                (user.name.to_string(), restored.and_then(check))
            }
            Self::Start(user) => {
                let result = match user.shares.iter().find(|share| has_failed(&BackupKind::Share.path(share))) {
                    Some(share) => {
                        Err(Failure::precondition(format!("it stays off, because share {share} is not back")))
                    }
                    None => start(calls, user).await,
                };
                (user.name.to_string(), result)
            }
        };
        match result {
            Err(failure) if matches!(failure.code, Code::Cancelled | Code::PermissionDenied) => return Err(failure),
            result => record(calls, &name, result.map_err(|failure| failure.message)),
        }
        Ok(())
    }
}

async fn reset(calls: &StepCalls<'_>, pool: &Name, node: &Name, marks: &[LossMark]) -> Result<(), Failure> {
    let storage = calls.acp.on(Some(node)).service(STORAGE)?.deadline(RESET_LIMIT);
    let result = storage.call::<ResetPool>(PoolRequest { name: pool.clone() }).await.map(drop);
    // The pool may have its data again. After any other error, it may have begun empty.
    if result.as_ref().is_err_and(|failure| failure.code == Code::FailedPrecondition) {
        for mark in marks {
            mark.remove(calls).await?;
        }
    }
    result
}

fn has_failed_volume(calls: &StepCalls<'_>) -> bool {
    let prefix = BackupKind::Volume.path("");
    calls.run.output("failed").as_object().is_some_and(|rows| rows.keys().any(|name| name.starts_with(&prefix)))
}

async fn start(calls: &StepCalls<'_>, PoolUser { system, name, .. }: &PoolUser) -> Result<String, Failure> {
    let started = async {
        for (other, wanted) in &calls.system(*system).await?.spec.container.depends_on.0 {
            let met = async { calls.wait_for(calls.acp.systems().get(other).await?.uid, wanted.condition, None).await };
            met.await.or_else(|failure| if wanted.optional { Ok(()) } else { Err(failure) })?;
        }
        calls.start(*system).await
    };
    started.await.map_err(|failure| Failure {
        message: format!(
            "its data is back, but it has not started: {}; to try again: acpctl start {name}",
            failure.message
        ),
        ..failure
    })?;
    let restored = calls.run.output("recovered")[name.as_str()].as_str().unwrap_or_default().to_owned();
    Ok(format!("{restored}; it runs again"))
}

async fn restore_data(calls: &StepCalls<'_>, node: &Name, source: &Source) -> Result<String, Failure> {
    match restore(calls, node, source).await {
        Err(failure) if failure.code == Code::AlreadyExists => Ok(format!("keeps the files that it has on {node}")),
        restored => restored.map_err(|failure| {
            let command = format!("acpctl backup restore {}/{} --on {node}", source.repository, source.path());
            Failure { message: format!("{}; to try again: {command}", failure.message), ..failure }
        }),
    }
}

/// Restores what a node lacks of a system, a share or an image.
async fn restore(calls: &StepCalls<'_>, node: &Name, source: &Source) -> Result<String, Failure> {
    let (repository, is_system) = (&source.repository, source.kind == BackupKind::System);
    let request = RestoreBackupRequest {
        at: Some(source.id.clone()),
        kind: Some(source.kind),
        if_empty: source.kind != BackupKind::Image,
        ..RestoreBackupRequest::new(repository.clone(), source.name.clone())
    };
    let object = format!("{repository}/{}{}", source.path(), if is_system { "" } else { " (restore)" });
    run_job::<RestoreBackup>(calls, &calls.acp.on(Some(node)), &object, request).await?;
    let gap = source.gap().map(|gap| format!("; {gap}")).unwrap_or_default();
    Ok(format!("has the data of {}{gap}", WallTime(source.taken_ms)))
}
