//! The job `backup-test`: tests a backup for a schedule, and records the result in the repository.
//!
//! A copy of a system is started without networks, and deleted. Of other backups, random files are read.

use std::time::Duration;

use acp_base::{Code, Failure, Name, Uid};
use acp_client::Connection;
use acp_io_daemon::{new_uid, wall_now};
use acp_io_jobs::JobHandle;
use acp_wire_api::{
    backup::{
        RestoreBackupRequest, STEP_RUNNING,
        worker::{ReadSample, ReadSampleRequest, RecordTest, RecordTestRequest, StoredBackup},
    },
    hypervisor::{DeleteSystem, DeleteSystemRequest},
    jobs::StartedJob,
};
use acp_wire_model::{
    Kind,
    repository::{BackupKind, BackupTestResult},
};
use serde::{Deserialize, Serialize};

use crate::{
    api::{Api, to_name, unless_cancelled},
    new_system::backed_up,
    repository::Repository,
    restore,
    selection::Selection,
};

pub(crate) const VERB: &str = "backup-test";
/// Time that a guest gets. Nobody waits for it, and it has the lowest priority.
const GUEST_LIMIT: Duration = Duration::from_secs(900);
/// Time limit for each other call.
const CALL_LIMIT: Duration = Duration::from_secs(180);
/// Beginning of the step of an instant restore whose system has not started.
const NOT_STARTED: &str = "waiting: the restore continues when the system runs; ";

/// Stored detail of the job.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct JobDetail {
    repository: Uid,
    backup: StoredBackup,
    /// Id of the copy.
    copy: Uid,
}

impl JobDetail {
    fn copy_name(&self) -> String {
        // The copy needs the images of the system's project.
        let project =
            acp_wire_model::project::suffix(self.backup.state.system_name.as_str()).filter(|end| end.len() <= 20);
        acp_wire_model::project::qualify(&format!("test-{}", self.copy.tail(8)), project.unwrap_or("default"))
    }
}

pub(crate) fn start(api: &Api, repository: &Repository, backup: &StoredBackup) -> Result<StartedJob, Failure> {
    let order = JobDetail { repository: repository.uid, backup: backup.clone(), copy: new_uid() };
    api.start((VERB, Kind::Backup, &format!("{}/{} (test)", repository.name, backup.state.path())), order, run)
}

async fn run(api: Api, job: JobHandle, order: JobDetail) {
    let _alone = api.shared.testing.lock().await;
    let result = unless_cancelled(&job, perform(&api, &job, &order)).await;
    let cleaned = delete_copy(&api, &order).await;
    if let Ok(repository) = api.repository_by_id(order.repository).await {
        repository.shared.changed.notify_one();
    }
    job.finish(result.and(cleaned));
}

/// Ends a test that a restart of the daemon has interrupted. Its schedule repeats it.
pub(crate) async fn give_up(api: Api, job: JobHandle, order: JobDetail) {
    let cleaned = acp_io_rpc::persistently(CALL_LIMIT, "the copy of a test", || delete_copy(&api, &order));
    cleaned.await;
    job.finish(Err(Failure::unavailable("the backup service has restarted")));
}

async fn perform(api: &Api, job: &JobHandle, order: &JobDetail) -> Result<(), Failure> {
    // The result of a test is recorded for all versions, and this one cannot judge a newer backup.
    crate::format::of(&order.backup)?;
    let (repository, backup) = (api.repository_by_id(order.repository).await?, order.backup.id.clone());
    repository.open().await?;
    job.step("reading random files", None);
    let mut result =
        repository.worker().call::<ReadSample>(ReadSampleRequest { backup: backup.clone() }).await.map(drop);
    if result.is_ok() && order.backup.state.kind == BackupKind::System {
        job.step("starting a copy", None);
        result = start_copy(api, &repository, order).await;
    }
    // A lack of memory or space says nothing about the backup.
    if !result
        .as_ref()
        .is_err_and(|failure| matches!(failure.code, Code::ResourceExhausted | Code::Unavailable | Code::AlreadyExists))
    {
        let error = result.as_ref().err().map(|failure| failure.message.clone()).unwrap_or_default();
        repository
            .worker()
            .call::<RecordTest>(RecordTestRequest {
                backup,
                result: BackupTestResult { tested_ms: wall_now().0, error },
            })
            .await?;
    }
    result
}

async fn start_copy(api: &Api, repository: &Repository, order: &JobDetail) -> Result<(), Failure> {
    let (state, spec) = (&order.backup.state, backed_up(repository, &order.backup).await?.1);
    let copy: Name = to_name(&order.copy_name())?;
    let request = RestoreBackupRequest {
        at: Some(order.backup.id.clone()),
        r#as: Some(copy.clone()),
        // A system that was off may never have been able to boot.
        start: state.was_running,
        isolated: true,
        uid: Some(order.copy),
        ..RestoreBackupRequest::new(repository.name.clone(), to_name(&state.identity().to_string())?)
    };
    let detail = restore::JobDetail::new(&Selection::find(api, &request).await?, &request, "backup".to_owned());
    let lost = || Failure::unavailable("the restore has no job");
    let mut states = restore::start(api, repository, &request.system, detail)?
        .job
        .and_then(|job| api.jobs.watch(job))
        .ok_or_else(lost)?;
    let has_halted = |job: &acp_wire_model::job::Job| {
        job.state.is_final() || job.step == STEP_RUNNING || job.step.starts_with(NOT_STARTED)
    };
    let job = states.wait_for(has_halted).await.map_err(|_closed| lost())?.clone();
    if let Some(reason) = job.step.strip_prefix(NOT_STARTED).filter(|_| !job.state.is_final()) {
        let code = if reason.contains("memory") { Code::ResourceExhausted } else { Code::FailedPrecondition };
        return Err(Failure::new(code, format!("the copy did not start: {reason}")));
    }
    job.error.map_or(Ok(()), |error| Err(error.to_failure()))?;
    // The program of a container may end at once without its network and its shares.
    if !state.was_running || spec.is_container() {
        return Ok(());
    }
    let acp = Connection::over(api.client().clone(), api.context.node(), CALL_LIMIT);
    acp_client::sign_of_life(&acp, &copy, None, GUEST_LIMIT).await.map(drop)
}

async fn delete_copy(api: &Api, order: &JobDetail) -> Result<(), Failure> {
    let restore = api.jobs.running_on(Kind::System, &order.copy_name());
    // One that has not declared the copy yet can be cancelled.
    if let Some(restore) = restore.filter(|restore| restore.cancel().is_ok()) {
        drop(api.wait(restore.id()).await);
    }
    if !api.exists(&order.copy.to_string()).await? {
        return Ok(());
    }
    let request = DeleteSystemRequest { purge: true, name: to_name(&order.copy_name())?, force: true };
    match api.service("hypervisor").deadline(CALL_LIMIT).call::<DeleteSystem>(request).await?.job {
        Some(job) => restore::follow(api, job).await,
        None => Ok(()),
    }
}
