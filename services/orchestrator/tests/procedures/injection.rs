//! Injects one fault into the first step of a run, and records the steps of a run with their checkpoints.

use std::sync::Arc;

use acp_base::{Change, Failure, Mutex, Retry, Uid};
use acp_dev_fakes::site::{Call, Reply, Rights, Site, SiteServer};
use acp_io_jobs::steps::{Command, CommandRequest, Executor, Flow, StepRun};
use acp_wire_api::delegation::JobAccess;
use acp_wire_model::job::Job;
use serde_json::json;
use tokio::sync::{mpsc, oneshot};

use crate::{
    outcomes::{Outcome, Outcomes, Situation},
    rig::{Checkpoint, Disk},
};

/// A fault in a step or an undo. A crash needs none: the next run begins at a checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The step fails with a temporary error after all its work, so it is repeated.
    Repetition,
    /// The step fails for good after all its work.
    Error,
    /// The job is cancelled as the step begins, so the step ends where it first waits.
    Cancellation,
    /// A fault in its change with this index.
    Call(usize, CallFault),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallFault {
    /// The service refuses the change.
    Refusal,
    /// The service makes the change, but its reply is lost.
    LostReply,
    /// The same, and the job is cancelled before it tries again.
    LostReplyAndCancellation,
}

/// A step or an undo of a run.
pub(crate) struct RecordedStep {
    pub(crate) name: String,
    pub(crate) is_undo: bool,
    pub(crate) before: Checkpoint,
    /// The calls that can change the site: each method, with the state after it.
    pub(crate) changes: Vec<(String, Checkpoint)>,
    /// The state before the job records the end of the step.
    pub(crate) after: Checkpoint,
}

/// The way in which a job is run.
#[derive(Default)]
pub(crate) struct Run {
    pub(crate) fault: Option<Fault>,
    /// Whether its steps are recorded. Such a run does not end early.
    pub(crate) is_recorded: bool,
    pub(crate) outcomes: Outcomes,
}

pub(crate) struct Injector {
    run: Run,
    disk: Disk,
    commands: mpsc::Sender<CommandRequest>,
    /// Receives the outcome if the run has reached a known situation.
    shortcut: Option<oneshot::Sender<Arc<Outcome>>>,
    has_fired: bool,
    /// Whether the first step of the run is an undo; `None` until it begins.
    hits_undo: Option<bool>,
    /// Number of changes so far.
    changes: usize,
    steps: Vec<RecordedStep>,
    /// The situations after the fault.
    situations: Vec<Situation>,
}

impl Injector {
    pub(crate) const fn new(
        run: Run,
        disk: Disk,
        commands: mpsc::Sender<CommandRequest>,
        shortcut: oneshot::Sender<Arc<Outcome>>,
    ) -> Self {
        Self {
            run,
            disk,
            commands,
            shortcut: Some(shortcut),
            has_fired: false,
            hits_undo: None,
            changes: 0,
            steps: Vec::new(),
            situations: Vec::new(),
        }
    }

    /// Returns an executor that passes each step through the injector.
    pub(crate) fn wrap<E: Executor>(injector: &Arc<Mutex<Self>>, inner: E, server: &SiteServer) -> FaultyExecutor<E> {
        FaultyExecutor { inner, injector: Arc::clone(injector), server: server.clone() }
    }

    /// Answers a call in place of the site.
    pub(crate) fn answer(&mut self, site: &mut Site, call: &Call) -> Result<Reply, Failure> {
        if call.rights != Rights::Job || !call.is_change() {
            return site.answer(call);
        }
        let index = self.changes;
        self.changes += 1;
        if self.fires(Fault::Call(index, CallFault::Refusal)) {
            return Err(lasting_error());
        }
        let reply = site.answer(call);
        if let Some(step) = self.steps.last_mut() {
            step.changes.push((call.method.clone(), self.disk.checkpoint(site)));
        }
        if self.fires(Fault::Call(index, CallFault::LostReplyAndCancellation)) {
            drop(self.cancel());
            return Err(temporary_error());
        }
        if self.fires(Fault::Call(index, CallFault::LostReply)) { Err(temporary_error()) } else { reply }
    }

    /// Returns whether an undo has got an error that pauses its job.
    pub(crate) fn has_failed_an_undo(&self) -> bool {
        self.hits_undo == Some(true)
            && matches!(self.run.fault, Some(Fault::Error | Fault::Call(_, CallFault::Refusal)))
    }

    /// Remembers the outcome of the run. Returns the recorded steps.
    pub(crate) fn finish(&mut self, outcome: &Arc<Outcome>) -> Vec<RecordedStep> {
        assert_eq!(self.has_fired, self.run.fault.is_some(), "{:?} was not reached", self.run.fault);
        self.run.outcomes.lock().extend(self.situations.drain(..).map(|situation| (situation, Arc::clone(outcome))));
        std::mem::take(&mut self.steps)
    }

    fn fires(&mut self, fault: Fault) -> bool {
        let fires = !self.has_fired && self.run.fault == Some(fault);
        self.has_fired |= fires;
        fires
    }

    /// Returns the confirmation of the job.
    fn cancel(&self) -> oneshot::Receiver<Result<(), Failure>> {
        let (reply, stored) = oneshot::channel();
        self.commands.try_send((Command::Cancel(None), reply)).expect("the only command");
        stored
    }

    /// Returns whether an earlier run has been in the same situation, which ends this one.
    fn is_known(&mut self, step: String, is_undo: bool, job: Job, site: &Site) -> bool {
        if self.run.fault.is_some() && !self.has_fired {
            return false;
        }
        let situation = Situation::new(step, is_undo, job, &self.disk.without_job(site));
        let known = self.run.outcomes.lock().get(&situation).filter(|_outcome| !self.run.is_recorded).cloned();
        self.situations.push(situation);
        known.is_some_and(|outcome| self.shortcut.take().is_some_and(|shortcut| shortcut.send(outcome).is_ok()))
    }

    /// Returns the confirmation if it cancels the job.
    fn begin_step(
        &mut self,
        name: String,
        is_undo: bool,
        site: &Site,
    ) -> Option<oneshot::Receiver<Result<(), Failure>>> {
        self.hits_undo.get_or_insert(is_undo);
        if self.run.is_recorded {
            let before = self.disk.checkpoint(site);
            self.steps.push(RecordedStep { name, is_undo, after: before.clone(), before, changes: Vec::new() });
        }
        self.fires(Fault::Cancellation).then(|| self.cancel())
    }

    /// Returns the error that replaces the result of the step.
    fn end_step(&mut self, site: &Site) -> Option<Failure> {
        if let Some(step) = self.steps.last_mut() {
            step.after = self.disk.checkpoint(site);
        }
        let repetition = self.fires(Fault::Repetition).then(temporary_error);
        repetition.or_else(|| self.fires(Fault::Error).then(lasting_error))
    }
}

pub(crate) struct FaultyExecutor<E> {
    inner: E,
    injector: Arc<Mutex<Injector>>,
    server: SiteServer,
}

impl<E: Executor> FaultyExecutor<E> {
    async fn perform<T>(
        &self,
        step: &E::Step,
        run: &StepRun,
        is_undo: bool,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let job = run.job.job().expect("it runs");
        if self.injector.lock().is_known(json!(step).to_string(), is_undo, job, &self.server.site()) {
            return std::future::pending().await;
        }
        let cancellation = self.injector.lock().begin_step(step.to_string(), is_undo, &self.server.site());
        if let Some(stored) = cancellation {
            stored.await.expect("a reply").expect("it is stored");
        }
        let result = work.await;
        let error = self.injector.lock().end_step(&self.server.site());
        error.map_or(result, Err)
    }
}

impl<E: Executor> Executor for FaultyExecutor<E> {
    type Step = E::Step;

    async fn run(&self, step: &E::Step, run: &StepRun) -> Result<Flow, Failure> {
        self.perform(step, run, false, Box::pin(self.inner.run(step, run))).await
    }

    async fn undo(&self, step: &E::Step, run: &StepRun) -> Result<bool, Failure> {
        self.perform(step, run, true, Box::pin(self.inner.undo(step, run))).await
    }

    async fn lost_rights(&self, access: JobAccess) -> Option<Failure> {
        self.inner.lost_rights(access).await
    }

    async fn lacks_quorum(&self) -> bool {
        self.inner.lacks_quorum().await
    }

    async fn release(&self, job: Uid) {
        self.inner.release(job).await;
    }
}

fn temporary_error() -> Failure {
    Failure::unavailable("an injected temporary error").changed(Change::Unknown)
}

/// Steps give the other codes a meaning, such as "it is gone already".
fn lasting_error() -> Failure {
    Failure { retry: Retry::Never, ..Failure::internal("an injected error") }
}
