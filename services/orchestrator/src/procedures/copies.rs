//! The backups from which a recovery takes systems, shares and images.

use acp_base::{Code, Failure, Name, Uid};
use acp_client::Connection;
use acp_wire_api::{
    Empty, Method,
    backup::{BackupsRequest, ListBackups, RestoreBackup, RestoreBackupRequest},
    jobs::{self, StartedJob},
};
use acp_wire_model::{
    Kind, Object,
    repository::{BackupKind, share_identity},
};
use serde::{Deserialize, Serialize};

use super::recover::shares::{Share, was_restored_from};
use crate::calls::{StepCalls, result_of, to_name};

const BACKUP: &str = "backup";

/// A backup.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Source {
    pub(super) repository: Name,
    pub(super) kind: BackupKind,
    pub(super) name: Name,
    pub(super) id: String,
    pub(super) taken_ms: u64,
    pub(super) identity: Uid,
    pub(super) is_empty: bool,
    pub(super) was_running: bool,
    /// The files that a partial backup lacks.
    pub(super) unreadable: Vec<String>,
    /// The node that has made it, and the name of the data there. Only plans need them.
    #[serde(skip)]
    pub(super) origin: Option<(String, Name)>,
}

/// All repositories, up to a time.
pub(super) struct Copies<'a> {
    pub(super) acp: &'a Connection,
    pub(super) repositories: Vec<Name>,
    at: String,
}

/// Returns whether a failure leaves open what a repository contains.
pub(super) const fn is_silence(failure: &Failure) -> bool {
    matches!(failure.code, Code::Unavailable | Code::DeadlineExceeded | Code::Conflict | Code::Internal)
}

impl<'a> Copies<'a> {
    pub(super) async fn new(acp: &'a Connection, at: Option<String>) -> Result<Self, Failure> {
        let repositories = acp.objects().list(Kind::Repository, Vec::new()).await?;
        // One that no node can open would delay each system.
        let ready = repositories.iter().filter(|one| one.slots.iter().any(|slot| slot.data["state"] == "ready"));
        Ok(Self {
            acp,
            repositories: ready.map(|one| to_name(&one.name)).collect::<Result<_, _>>()?,
            at: at.unwrap_or_default(),
        })
    }

    /// Returns the same view of one repository.
    pub(super) fn only(&self, repository: &Name) -> Self {
        Self { acp: self.acp, repositories: vec![repository.clone()], at: self.at.clone() }
    }

    /// Lists the backups without known damage that a node can read, the newest first.
    ///
    /// # Errors
    /// If none is found, and a repository has not responded.
    pub(super) async fn of(&self, node: &Name, kind: BackupKind, name: &Name) -> Result<Vec<Source>, Failure> {
        let (mut lists, mut silent) = (Vec::new(), None);
        for repository in &self.repositories {
            let request =
                BackupsRequest { repository: repository.clone(), system: name.clone(), from: None, kind: Some(kind) };
            let all = self.acp.on(Some(node)).call::<ListBackups>(BACKUP, request).await.map_or_else(
                |failure| {
                    if is_silence(&failure) {
                        silent = Some(failure.context(format!("cannot list {repository}/{}", kind.path(name))));
                    }
                    Vec::new()
                },
                |reply| reply.backups,
            );
            let usable = all.into_iter().filter(|backup| !backup.state.is_before_restore).filter(|backup| {
                backup.damage.is_none() && (kind == BackupKind::Image || backup.is_not_after(&self.at))
            });
            let source = |backup: acp_wire_api::backup::worker::StoredBackup| Source {
                repository: repository.clone(),
                kind,
                name: name.clone(),
                taken_ms: backup.state.taken_ms,
                identity: backup.state.identity(),
                is_empty: backup.statistics.data_bytes.0 == 0,
                was_running: backup.state.was_running,
                unreadable: backup.unreadable,
                origin: Some((backup.node, backup.state.system_name)),
                id: backup.id,
            };
            lists.push(usable.map(source).collect::<Vec<_>>());
        }
        // Within a repository, the order does not depend on clocks.
        let found: Vec<Source> =
            std::iter::from_fn(|| lists.iter_mut().max_by_key(|list| list.last().map(|last| last.taken_ms))?.pop())
                .collect();
        silent.filter(|_| found.is_empty()).map_or(Ok(found), Err)
    }

    /// Returns the newest backup of the files that a lost node had in a share.
    pub(super) async fn of_share(&self, node: &Name, share: &Object, lost: &Name) -> Result<Option<Source>, Failure> {
        let own = [share.uid, share_identity(share.uid, self.acp.objects().get(Kind::Node, lost.as_str()).await?.uid)];
        Ok(self
            .of(node, BackupKind::Share, &to_name(&share.name)?)
            .await?
            .into_iter()
            .find(|source| own.contains(&source.identity) || was_restored_from(share, &source.id)))
    }
}

impl Source {
    pub(crate) fn path(&self) -> String {
        self.kind.path(&self.name)
    }

    /// Names what a partial backup lacks.
    pub(super) fn gap(&self) -> Option<String> {
        (!self.unreadable.is_empty())
            .then(|| format!("the backup of {} lacks {}", self.path(), self.unreadable.join(", ")))
    }

    /// Restores it on a node. If a share has other files there, it gets the name of the lost node as a suffix, which is returned.
    pub(super) async fn restore(
        &self,
        calls: &StepCalls<'_>,
        target: &Name,
        lost: &Name,
    ) -> Result<Option<Name>, Failure> {
        match self.kind {
            BackupKind::System if crate::calls::System::find(&calls.acp, &self.name).await?.is_some() => Ok(None),
            BackupKind::Share => {
                match Share::read(&calls.acp, &self.name).await?.restore(calls, self, lost, target).await {
                    Err(failure) if failure.code == Code::AlreadyExists => {
                        let other = to_name(&format!("{}-{}", self.name, lost.as_str().trim_end_matches("-lost")))?;
                        self.fetch(calls, target, Some(other.clone()), true).await.map(|()| Some(other))
                    }
                    restored => restored.map(|()| None),
                }
            }
            _ => self.fetch(calls, target, None, false).await.map(|()| None),
        }
    }

    /// Runs its restore on a node.
    pub(super) async fn fetch(
        &self,
        calls: &StepCalls<'_>,
        target: &Name,
        r#as: Option<Name>,
        if_empty: bool,
    ) -> Result<(), Failure> {
        let (repository, name) = (&self.repository, r#as.as_ref().unwrap_or(&self.name));
        let object = match self.kind {
            BackupKind::System => name.to_string(),
            kind => format!("{repository}/{} (restore)", kind.path(name)),
        };
        let request = RestoreBackupRequest {
            at: Some(self.id.clone()),
            kind: Some(self.kind),
            r#as,
            if_empty,
            ..RestoreBackupRequest::new(repository.clone(), self.name.clone())
        };
        run_job::<RestoreBackup>(calls, &calls.acp.on(Some(target)), &object, request).await
    }
}

/// Runs a job of the backup service. An earlier attempt may still be at work, and what it has fetched is not fetched again.
pub(super) async fn run_job<M: Method<Reply = StartedJob>>(
    calls: &StepCalls<'_>,
    there: &Connection,
    object: &str,
    request: M::Request,
) -> Result<(), Failure> {
    let jobs = there.call::<jobs::List>(BACKUP, Empty {}).await?.jobs;
    if let Some(job) = jobs.iter().find(|job| job.object_name == object && !job.state.is_final()) {
        calls.follow(there, BACKUP, job.id).await?;
    }
    match there.call::<M>(BACKUP, request).await?.job {
        Some(job) => result_of(&calls.follow(there, BACKUP, job).await?),
        None => Ok(()),
    }
}
