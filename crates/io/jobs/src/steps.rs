//! Runs a job that is a list of steps. After a failure or a cancellation, undoes them in reverse order.
//!
//! **Invariants**: the job's file records each step and each undo before it starts, and a restart repeats the open one.
//! So steps and undos must be idempotent, and an undo must accept a step that did nothing or only a part. A job that has
//! lost its rights, or cannot undo a step, is paused until an operator decides.

use std::{fmt::Display, time::Duration};

use acp_base::{Code, Failure, Retry, Uid};
use acp_io_failpoint::point;
use acp_io_rpc::Backoff;
use acp_wire_api::delegation::JobAccess;
use acp_wire_model::job::{Job, JobError, JobState, JobStep, StepState};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};
use tokio_util::sync::CancellationToken;

use crate::{InterruptedJob, JobHandle, Jobs};

/// Version of the stored steps. A job of another version can only be abandoned.
const VERSION: u64 = 1;

/// Time for which a step is repeated while a service does not answer. It is longer than the reboot of a server.
const RETRY_MAX: Duration = Duration::from_secs(600);

/// First and longest pause between these attempts.
const RETRY_PAUSES: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(2));

/// Interval at which a running job checks its rights.
const RIGHTS_INTERVAL: Duration = Duration::from_secs(1);

/// Performs the steps of jobs.
pub trait Executor: Send + Sync + 'static {
    /// A step with all its parameters. It is displayed as its name.
    type Step: Clone + Display + Serialize + DeserializeOwned + Send + Sync;

    /// Performs a step.
    fn run(&self, step: &Self::Step, run: &StepRun) -> impl Future<Output = Result<Flow, Failure>> + Send;

    /// Undoes a step. Returns `false` if such a step is never undone.
    fn undo(&self, step: &Self::Step, run: &StepRun) -> impl Future<Output = Result<bool, Failure>> + Send;

    /// Returns the reason if the job is known to have lost its rights.
    fn lost_rights(&self, access: JobAccess) -> impl Future<Output = Option<Failure>> + Send;

    /// Returns whether the cluster accepts no changes. That time does not count for the retries of a step; the delegation of
    /// the job limits it.
    fn lacks_quorum(&self) -> impl Future<Output = bool> + Send;

    /// Releases the rights and the objects of a job before its end is reported.
    fn release(&self, job: Uid) -> impl Future<Output = ()> + Send;
}

/// The continuation after a successful step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flow {
    /// The next step follows.
    Continue,
    /// The remaining steps are not needed.
    Finish,
}

/// Decision of an operator. A revision is that of a new delegation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Command {
    /// Continues a paused job.
    Resume(u64),
    /// Undoes all steps.
    Cancel(Option<u64>),
    /// Ends the job as it is.
    Abandon,
}

/// A command with the channel for its result, which is sent when the command is on disk.
pub type CommandRequest = (Command, oneshot::Sender<Result<(), Failure>>);

/// One attempt of a step or an undo.
#[derive(Debug)]
pub struct StepRun {
    /// The job.
    pub job: JobHandle,
    /// Its rights.
    pub access: JobAccess,
    cancelled: CancellationToken,
}

impl StepRun {
    /// Returns an output of this step or an earlier one; null if there is none.
    pub fn output(&self, key: &str) -> Value {
        self.job.job().and_then(|job| job.result?.get(key).cloned()).unwrap_or_default()
    }

    /// Adds an output to the result of the job. It is stored when the step has ended.
    pub fn set_output(&self, key: &str, value: impl Serialize) {
        self.job.jobs.change(self.job.id, |job| job.result.get_or_insert_with(|| json!({}))[key] = json!(value));
    }

    /// Adds an item to an output that is a list.
    pub fn push_output(&self, key: &str, item: impl Serialize) {
        let mut items = self.output(key).as_array().cloned().unwrap_or_default();
        items.push(json!(item));
        self.set_output(key, items);
    }

    /// Stores the outputs now, for a step that could not find them again after a restart.
    pub fn store_outputs(&self) -> Result<(), Failure> {
        self.job.jobs.store_job(self.job.id)
    }

    /// Waits for something, unless the job is cancelled. Nothing else interrupts a step, so that its undo does not
    /// overtake a call.
    pub async fn wait<T>(&self, future: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
        self.cancelled.run_until_cancelled(future).await.unwrap_or_else(|| Err(cancelled()))
    }
}

/// The steps of a job and its position in them.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Progress<S> {
    version: u64,
    steps: Vec<S>,
    /// Number of steps that are done. While they are undone: number of steps that are not undone yet.
    position: usize,
    /// Reason for undoing the steps.
    failure: Option<Failure>,
    /// Beginning of the error message after all steps are undone.
    undone: Option<String>,
    min_revision: u64,
}

impl<S> Progress<S> {
    /// Returns the step to run or to undo.
    fn open_step(&self) -> Option<usize> {
        match self.failure {
            None => (self.position < self.steps.len()).then_some(self.position),
            Some(_) => self.position.checked_sub(1),
        }
    }

    /// Begins to undo the open step and all earlier ones.
    fn fail(&mut self, failure: Failure) {
        if self.failure.is_none() {
            (self.position, self.failure) = ((self.position + 1).min(self.steps.len()), Some(failure));
        }
    }
}

/// Starts a job with these steps. It is on disk when this function returns; [`run`] performs it.
///
/// `undone` begins its error message after a rollback.
pub fn begin<S: Display + Serialize>(
    jobs: &Jobs,
    mut job: Job,
    steps: Vec<S>,
    undone: Option<String>,
    min_revision: u64,
) -> Result<InterruptedJob, Failure> {
    job.steps = steps.iter().map(|step| JobStep { name: step.to_string(), state: StepState::Pending }).collect();
    let detail = json!(Progress { version: VERSION, steps, position: 0, failure: None, undone, min_revision });
    Ok((jobs.begin_job(job, detail.clone())?, detail))
}

/// Runs a new or interrupted job to its end.
pub async fn run<E: Executor>(executor: &E, (job, detail): InterruptedJob, commands: mpsc::Receiver<CommandRequest>) {
    let progress = serde_json::from_value(detail).ok().filter(|progress: &Progress<_>| progress.version == VERSION);
    let result = match progress {
        Some(progress) => Runner { executor, job: job.clone(), progress, commands }.run().await,
        None => Err(wait_until_abandoned(&job, commands).await),
    };
    executor.release(job.id).await;
    job.finish(result);
}

/// Pauses a job whose steps cannot be read, and leaves its file as it is.
async fn wait_until_abandoned(job: &JobHandle, mut commands: mpsc::Receiver<CommandRequest>) -> Failure {
    let failure = Failure::precondition(format!(
        "another version of ACP has started this job; install that version again, or give the job up: acpctl job \
         cancel {} --force",
        job.id
    ));
    set_pause(job, Some(&failure));
    loop {
        match next_command(&mut commands).await {
            (Command::Abandon, reply) => return abandoned(job, reply),
            // The caller may have ended the call.
            (_, reply) => drop(reply.send(Err(failure.clone()))),
        }
    }
}

async fn next_command(commands: &mut mpsc::Receiver<CommandRequest>) -> CommandRequest {
    match commands.recv().await {
        Some(request) => request,
        None => std::future::pending().await,
    }
}

fn set_pause(job: &JobHandle, reason: Option<&Failure>) {
    job.jobs.change(job.id, |job| {
        job.state = if reason.is_some() { JobState::Paused } else { JobState::Running };
        job.error = reason.map(JobError::from);
    });
}

fn cancelled() -> Failure {
    Failure::new(Code::Cancelled, "the job was cancelled")
}

/// Confirms that a job is abandoned, and returns its error.
fn abandoned(job: &JobHandle, reply: oneshot::Sender<Result<(), Failure>>) -> Failure {
    // The caller may have ended the call.
    drop(reply.send(Ok(())));
    let steps = job.job().map(|job| job.steps).unwrap_or_default();
    let remain = steps.iter().filter(|step| !matches!(step.state, StepState::Pending | StepState::Undone));
    let names: Vec<&str> = remain.map(|step| step.name.as_str()).collect();
    let names = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
    Failure::new(Code::Cancelled, format!("the job was given up; steps whose changes may remain: {names}"))
}

struct Runner<'a, E: Executor> {
    executor: &'a E,
    job: JobHandle,
    progress: Progress<E::Step>,
    commands: mpsc::Receiver<CommandRequest>,
}

/// Result of a step or an undo.
enum StepOutcome {
    Ran(Flow),
    Undone(bool),
    Failed(Failure),
    LostRights(Failure),
}

impl<E: Executor> Runner<'_, E> {
    async fn run(mut self) -> Result<(), Failure> {
        while let Some(index) = self.progress.open_step() {
            if self.is_paused() {
                let request = next_command(&mut self.commands).await;
                self.obey(request)?;
                continue;
            }
            let is_undo = self.progress.failure.is_some();
            let outcome = self.perform(index, is_undo).await?;
            self.advance(index, is_undo, outcome);
        }
        // Without this, a restart would repeat the last step after the job has released its rights.
        self.store_or_warn();
        let has_undone = self.job.job().is_some_and(|job| job.steps.iter().any(|step| step.state == StepState::Undone));
        match (self.progress.failure, self.progress.undone.filter(|_| has_undone)) {
            (None, _) => Ok(()),
            (Some(failure), Some(undone)) => Err(failure.context(undone)),
            (Some(failure), None) => Err(failure),
        }
    }

    /// Runs or undoes a step, and accepts commands meanwhile. Fails if the job is abandoned.
    async fn perform(&mut self, index: usize, is_undo: bool) -> Result<StepOutcome, Failure> {
        let (executor, step) = (self.executor, self.progress.steps[index].clone());
        let access = JobAccess { job: self.job.id, min_revision: self.progress.min_revision };
        let run = StepRun { job: self.job.clone(), access, cancelled: CancellationToken::new() };
        self.job.step(&format!("{}{step}", if is_undo { "undoing: " } else { "" }), None);
        if !is_undo {
            self.set_state(index, StepState::Running);
        }
        let mut work = Box::pin(with_retries(executor, &step, &run, is_undo, json!(self.progress)));
        let mut lost = Box::pin(until_rights_are_lost(executor, access));
        loop {
            tokio::select! {
                // The first poll stores the position, which a command may change.
                biased;
                outcome = &mut work => return Ok(outcome),
                failure = &mut lost => return Ok(StepOutcome::LostRights(failure)),
                request = next_command(&mut self.commands) => {
                    self.obey(request)?;
                    if !is_undo && self.progress.failure.is_some() {
                        run.cancelled.cancel();
                    }
                }
            }
        }
    }

    fn advance(&mut self, index: usize, is_undo: bool, outcome: StepOutcome) {
        match outcome {
            StepOutcome::Ran(flow) => {
                self.set_state(index, StepState::Done);
                if self.progress.failure.is_none() {
                    self.progress.position = if flow == Flow::Finish { self.progress.steps.len() } else { index + 1 };
                }
            }
            StepOutcome::Undone(is_undone) => {
                self.progress.position = index;
                self.job.jobs.change(self.job.id, |job| {
                    job.steps[index].state = match job.steps[index].state {
                        StepState::Done if is_undone => StepState::Undone,
                        StepState::Running => StepState::Failed,
                        state => state,
                    };
                });
            }
            StepOutcome::Failed(failure) if is_undo => {
                let reason = self.progress.failure.as_ref().map(|failure| failure.message.as_str()).unwrap_or_default();
                self.pause(&format!("{reason}; cannot undo the step \"{}\": {failure}", self.progress.steps[index]));
            }
            StepOutcome::Failed(failure) => {
                self.set_state(index, StepState::Failed);
                self.progress.fail(failure);
            }
            StepOutcome::LostRights(failure) => self.pause(&format!("it has lost the rights of its caller: {failure}")),
        }
    }

    /// Applies a command. Fails if the job is abandoned.
    fn obey(&mut self, (command, reply): CommandRequest) -> Result<(), Failure> {
        let (before, pause) = (self.progress.clone(), self.job.job().and_then(|job| job.error));
        match command {
            Command::Abandon => return Err(abandoned(&self.job, reply)),
            Command::Resume(revision) => self.progress.min_revision = revision,
            Command::Cancel(revision) => {
                self.progress.min_revision = revision.unwrap_or(self.progress.min_revision);
                self.progress.fail(cancelled());
            }
        }
        set_pause(&self.job, None);
        let stored = self.job.detail(&json!(self.progress));
        if stored.is_err() {
            self.progress = before;
            set_pause(&self.job, pause.map(|error| error.to_failure()).as_ref());
        }
        // The caller may have ended the call.
        drop(reply.send(stored));
        Ok(())
    }

    fn pause(&self, reason: &str) {
        let id = self.job.id;
        let text = format!(
            "job {id} is paused: {reason}; to continue: acpctl job resume {id}; to roll it back: acpctl job cancel {id}; \
             to give it up: acpctl job cancel {id} --force"
        );
        tracing::warn!(job = %id, reason, "job paused");
        set_pause(&self.job, Some(&Failure::precondition(text)));
        self.store_or_warn();
    }

    fn is_paused(&self) -> bool {
        self.job.job().is_some_and(|job| job.state == JobState::Paused)
    }

    fn set_state(&self, index: usize, state: StepState) {
        self.job.jobs.change(self.job.id, |job| job.steps[index].state = state);
    }

    fn store_or_warn(&self) {
        if let Err(failure) = self.job.detail(&json!(self.progress)) {
            tracing::warn!(job = %self.job.id, %failure, "cannot store a job; a restart repeats its last step");
        }
    }
}

/// Records a step or an undo, and repeats it while its error is temporary.
async fn with_retries<E: Executor>(
    executor: &E,
    step: &E::Step,
    run: &StepRun,
    is_undo: bool,
    progress: Value,
) -> StepOutcome {
    if let Err(failure) = run.job.detail(&progress) {
        return StepOutcome::Failed(failure);
    }
    let (mut pause, mut until) = (Backoff::new(RETRY_PAUSES.0, RETRY_PAUSES.1), None);
    loop {
        let failure = match attempt(executor, step, run, is_undo).await {
            Ok(outcome) => return outcome,
            Err(failure) => failure,
        };
        if let Some(reason) = executor.lost_rights(run.access).await {
            return StepOutcome::LostRights(reason);
        }
        let is_temporary = matches!(failure.code, Code::Unavailable | Code::DeadlineExceeded | Code::Conflict);
        if !is_temporary || failure.retry == Retry::Never {
            return StepOutcome::Failed(failure);
        }
        run.job.step(&format!("{step}: waiting, because {failure}"), None);
        if executor.lacks_quorum().await {
            until = None;
        }
        let until = *until.get_or_insert_with(|| Instant::now() + RETRY_MAX);
        if run.cancelled.run_until_cancelled(pause.until(until)).await != Some(true) {
            return StepOutcome::Failed(failure);
        }
    }
}

async fn attempt<E: Executor>(
    executor: &E,
    step: &E::Step,
    run: &StepRun,
    is_undo: bool,
) -> Result<StepOutcome, Failure> {
    if is_undo {
        point("jobs.undo.recorded")?;
        let is_undone = executor.undo(step, run).await?;
        point("jobs.undo.ran")?;
        return Ok(StepOutcome::Undone(is_undone));
    }
    point("jobs.step.recorded")?;
    let flow = executor.run(step, run).await?;
    point("jobs.step.ran")?;
    // Unlike the others, this error is not temporary.
    point("jobs.step.checked").map_err(|injected| Failure::precondition(injected.to_string()))?;
    Ok(StepOutcome::Ran(flow))
}

async fn until_rights_are_lost<E: Executor>(executor: &E, access: JobAccess) -> Failure {
    let mut pause = Backoff::new(RIGHTS_INTERVAL, RIGHTS_INTERVAL);
    loop {
        pause.wait().await;
        if let Some(reason) = executor.lost_rights(access).await {
            return reason;
        }
    }
}

#[cfg(test)]
mod tests;
