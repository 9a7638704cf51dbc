//! Starts jobs, passes commands to them, and ends their delegations.
//!
//! **Invariant**: a job has its delegation before it has its file. A delegation without a running job is ended.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use acp_base::{Code, Failure, Mutex, Name, Uid};
use acp_client::Connection;
use acp_io_daemon::{Caller, Context};
use acp_io_jobs::{
    InterruptedJob, Jobs,
    steps::{self, Command, CommandRequest, Executor, Flow, StepRun},
};
use acp_io_rpc::{Backoff, Client};
use acp_wire_api::{
    Empty,
    agent::{CheckDelegation, ListDelegations},
    cluster::GetStatus,
    delegation::{DelegateRequest, Delegation, JobAccess},
    hub::{Delegate, EndDelegation},
    jobs::{JobRequest, StartedJob},
};
use acp_wire_model::job::{Job, procedure_request_id};
use tokio::sync::{mpsc, oneshot};

use crate::{calls::StepCalls, left_off, procedures::Procedure, steps::Step, uploads::Uploads};

/// Time limit of a call. Snapshots and reverts reply when they are done.
const CALL_LIMIT: Duration = Duration::from_secs(180);

/// Time limit for checking or ending a delegation.
const DELEGATION_LIMIT: Duration = Duration::from_secs(3);

/// Interval at which delegations without a job are ended. They remain after a crash, or while there is no quorum.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(10);

/// State that handlers and jobs share.
#[derive(Clone, Debug)]
pub(crate) struct Service {
    context: Context,
    pub(crate) jobs: Jobs,
    pub(crate) uploads: Uploads,
    /// Command channels of the jobs that have not ended; `None` while a job gets its delegation.
    active: Arc<Mutex<BTreeMap<Uid, Option<mpsc::Sender<CommandRequest>>>>>,
}

/// Marks a job as active until it is dropped.
struct ActiveJob(Service, Uid);

impl Drop for ActiveJob {
    fn drop(&mut self) {
        self.0.active.lock().remove(&self.1);
    }
}

impl Service {
    pub(crate) fn new(context: Context, jobs: Jobs, uploads: Uploads) -> Self {
        Self { context, jobs, uploads, active: Arc::default() }
    }

    /// Returns a connection with the rights of a caller who is still connected.
    pub(crate) fn on_behalf(&self, caller: &Caller) -> Result<Connection, Failure> {
        let handle = caller.principal().and_then(|principal| principal.handle);
        let handle = handle.ok_or_else(|| {
            Failure::precondition("a procedure needs a connection through the agent, opened with needs_handle")
        })?;
        // A client of its own closes its connections when the call ends.
        Ok(Connection::delegated(Client::new(&self.context.paths.run).on_behalf(handle), CALL_LIMIT))
    }

    /// Builds the request for the delegation of a job.
    pub(crate) fn delegation(&self, job: Uid, verb: &str, objects: Vec<Uid>) -> Result<DelegateRequest, Failure> {
        let node = self.context.node_uid().ok_or_else(|| Failure::unavailable("this node has no ID yet"))?;
        let procedure: Name = verb.parse().map_err(|error| Failure::internal(format!("{verb}: {error}")))?;
        Ok(DelegateRequest { job, procedure, node, objects })
    }

    /// Gets the delegation of a new job, and starts it.
    pub(crate) async fn start(
        self,
        acp: Connection,
        id: Uid,
        procedure: Procedure,
        actor: String,
    ) -> Result<StartedJob, Failure> {
        let Procedure { verb, object: (kind, name), objects, steps, undone, plan } = procedure;
        self.active.lock().insert(id, None);
        let active = ActiveJob(self.clone(), id);
        let access = acp.call::<Delegate>("hub", self.delegation(id, verb, objects)?).await?;
        let job = Job { actor: Some(actor), ..self.jobs.draft(id, verb, kind, &name) };
        self.run(steps::begin(&self.jobs, job, steps, undone, access.min_revision)?, active);
        Ok(StartedJob { job: Some(id), notes: plan.warnings })
    }

    /// Continues a job after a restart.
    pub(crate) fn spawn(&self, job: InterruptedJob) {
        let active = ActiveJob(self.clone(), job.0.id());
        self.run(job, active);
    }

    fn run(&self, job: InterruptedJob, active: ActiveJob) {
        let (commands, received) = mpsc::channel(1);
        self.active.lock().insert(active.1, Some(commands));
        let executor = self.executor(&job);
        self.context.spawn("job", async move {
            steps::run(&executor, job, received).await;
            drop(active);
        });
    }

    pub(crate) fn executor(&self, (_job, detail): &InterruptedJob) -> impl Executor + use<> {
        JobExecutor {
            service: self.clone(),
            client: Client::new(&self.context.paths.run),
            to_start: left_off::to_start(detail),
            undo_access: Mutex::default(),
        }
    }

    /// Returns a job that has not ended.
    pub(crate) fn unfinished(&self, id: Uid) -> Result<Job, Failure> {
        let job = self.jobs.get(id).ok_or_else(|| Failure::not_found(format!("there is no job {id}")))?;
        if job.state.is_final() { Err(has_ended(id)) } else { Ok(job) }
    }

    /// Gives a job the rights of this caller. Returns the revision of the new delegation.
    pub(crate) async fn delegate_again(&self, job: &Job, caller: &Caller) -> Result<u64, Failure> {
        let old = self.delegations().await?.into_iter().find(|delegation| delegation.job == job.id);
        // Another procedure may have changed the objects since, which the steps would not expect.
        let old = old.ok_or_else(|| {
            Failure::precondition(format!(
                "job {0} has no delegation any more; to give it up: acpctl job cancel {0} --force",
                job.id
            ))
        })?;
        let request = self.delegation(job.id, &job.verb, old.objects)?;
        Ok(self.on_behalf(caller)?.call::<Delegate>("hub", request).await?.min_revision)
    }

    /// Passes a command to a job, and waits until it is on disk.
    pub(crate) async fn command(&self, id: Uid, command: Command) -> Result<(), Failure> {
        let commands = self.active.lock().get(&id).cloned().flatten().ok_or_else(|| has_ended(id))?;
        let (reply, result) = oneshot::channel();
        commands.send((command, reply)).await.map_err(|_ended| has_ended(id))?;
        result.await.map_err(|_ended| has_ended(id))?
    }

    async fn delegations(&self) -> Result<Vec<Delegation>, Failure> {
        let agent = self.context.client.own("agent").deadline(DELEGATION_LIMIT);
        Ok(agent.call::<ListDelegations>(Empty {}).await?.delegations)
    }

    async fn end_delegation(&self, id: Uid) {
        let hub = self.context.client.service("hub").deadline(DELEGATION_LIMIT);
        if let Err(failure) = hub.call::<EndDelegation>(JobRequest { id }).await {
            tracing::info!(job = %id, %failure, "cannot end the delegation of a job yet");
        }
    }

    /// Ends the delegations of this node that have no job.
    pub(crate) async fn end_unused_delegations(self) {
        let mut pause = Backoff::new(CLEANUP_INTERVAL, CLEANUP_INTERVAL);
        loop {
            for delegation in self.delegations().await.unwrap_or_default() {
                let is_active = self.active.lock().contains_key(&delegation.job);
                if Some(delegation.node) == self.context.node_uid() && !is_active {
                    self.end_delegation(delegation.job).await;
                }
            }
            pause.wait().await;
        }
    }
}

fn has_ended(id: Uid) -> Failure {
    Failure::precondition(format!("job {id} has already ended"))
}

/// Performs the steps of one job.
struct JobExecutor {
    service: Service,
    /// Client of this job alone, so that its connections end with it.
    client: Client,
    /// Systems that the job is to start.
    to_start: Vec<Name>,
    /// Rights with which the job has last undone a step. Every failure and cancellation undoes at least one.
    undo_access: Mutex<Option<JobAccess>>,
}

impl JobExecutor {
    fn calls<'a>(&'a self, run: &'a StepRun) -> StepCalls<'a> {
        let client = self.client.for_job(run.access).with_request_id(&procedure_request_id(run.job.id()));
        StepCalls { acp: Connection::delegated(client, CALL_LIMIT), run, uploads: &self.service.uploads }
    }
}

impl Executor for JobExecutor {
    type Step = Step;

    async fn run(&self, step: &Step, run: &StepRun) -> Result<Flow, Failure> {
        step.run(&self.calls(run)).await
    }

    async fn undo(&self, step: &Step, run: &StepRun) -> Result<bool, Failure> {
        *self.undo_access.lock() = Some(run.access);
        step.undo(&self.calls(run)).await
    }

    async fn lost_rights(&self, access: JobAccess) -> Option<Failure> {
        let agent = self.client.own("agent").deadline(DELEGATION_LIMIT);
        agent.call::<CheckDelegation>(access).await.err().filter(|failure| failure.code == Code::PermissionDenied)
    }

    async fn lacks_quorum(&self) -> bool {
        let cluster = self.service.context.client.own("cluster").deadline(DELEGATION_LIMIT);
        cluster.call::<GetStatus>(Empty {}).await.is_ok_and(|status| !status.degraded.is_empty())
    }

    async fn release(&self, job: Uid) {
        let undo_access = *self.undo_access.lock();
        if let Some((access, failed)) = undo_access.zip(self.service.jobs.get(job)) {
            let client = self.client.for_job(access).with_request_id(&procedure_request_id(job));
            let acp = Connection::delegated(client, left_off::CALL_LIMIT);
            if let Err(failure) = left_off::report(&acp, &failed, &self.to_start).await {
                tracing::warn!(%job, %failure, "cannot report the systems that a failed job leaves off");
            }
        }
        self.service.end_delegation(job).await;
    }
}
