//! Task that starts and stops the pipelines of this node according to their declaration.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use acp_base::{Failure, Mutex, Name, Uid};
use acp_io_daemon::{Context, Pace, boot_now, wall_now};
use acp_io_rpc::{Change, Mirror, Reporter};
use acp_wire_model::{
    Kind,
    pipeline::{PipelineSpec, PipelineState, Start},
};
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

use crate::{
    dashboard::Dashboard,
    events::EventSender,
    intake::Intake,
    pipelines::{Pipeline, PipelineMap, known},
    process::{self, Process},
    producer::Producer,
    progress::Progresses,
    queue::{Cursor, bounds, read},
    receiver::Receiver,
    report::{Part, Report},
    target::Target,
};

/// Number of messages before the end of the queue with which a dashboard starts. They contain the last values of all
/// active sources.
const LAST_VALUES: u64 = 5_000;

/// Interval of the checks for processes that must not run. Usually, there are none.
const CHECK_PERIOD: Duration = Duration::from_secs(60);

/// Pause before a failed request to the framework is repeated.
const RETRY: Duration = Duration::from_secs(5);

/// Targets of all pipelines that take messages, here or on other nodes, with the report of the result.
pub(crate) type Targets = Arc<Mutex<BTreeMap<Uid, (Target, Report)>>>;

/// Request to deliver the messages since a point in time again.
#[derive(Debug)]
pub(crate) struct Replay {
    pub(crate) uid: Uid,
    pub(crate) since_ms: u64,
    pub(crate) answer: oneshot::Sender<Result<(), Failure>>,
}

/// Running pipeline.
#[derive(Debug)]
struct RunningPipeline {
    pipeline: Arc<Pipeline>,
    ended: CancellationToken,
}

/// Task that starts and stops pipelines.
#[derive(Debug)]
pub(crate) struct Service {
    pub(crate) context: Context,
    pub(crate) intake: Intake,
    pub(crate) progress: Progresses,
    pub(crate) reporter: Reporter,
    pub(crate) targets: Targets,
    pub(crate) known: watch::Sender<Option<PipelineMap>>,
    /// Name of this node in the latest specs.
    here: Name,
    working: BTreeMap<Uid, RunningPipeline>,
    /// Units that the framework still has to stop, and whether their pipelines were deleted.
    leaving: BTreeMap<Uid, bool>,
    /// Whether `leaving` contains the units of pipelines that were deleted while this service did not run.
    has_found_left: bool,
}

impl Service {
    pub(crate) fn new(
        context: Context,
        intake: Intake,
        progress: Progresses,
        reporter: Reporter,
        known: watch::Sender<Option<PipelineMap>>,
    ) -> Self {
        let (targets, working, leaving) = (Targets::default(), BTreeMap::new(), BTreeMap::new());
        let here = context.node();
        Self { here, context, intake, progress, reporter, targets, known, working, leaving, has_found_left: false }
    }

    /// Runs until the daemon stops. The processes of the pipelines keep running.
    pub(crate) async fn run(mut self, mut replays: mpsc::Receiver<Replay>) {
        let mut pipelines = Mirror::new(self.context.client.clone(), vec![Kind::Pipeline]);
        let (mut deleted, pace) = (BTreeSet::new(), Pace::every(CHECK_PERIOD).retry(RETRY, RETRY));
        let mut reconciler = self.context.reconciler("processes of stopped pipelines", pace);
        loop {
            tokio::select! {
                change = pipelines.next() => {
                    // A pipeline that is only missing may come back, for example after a restore.
                    if let Change::Ended(pipeline) = &change {
                        deleted.insert(pipeline.uid);
                    }
                    if pipelines.is_whole() {
                        self.here = pipelines.here().cloned().unwrap_or_else(|| self.here.clone());
                        self.follow(known(&pipelines), &std::mem::take(&mut deleted)).await;
                        reconciler.trigger();
                    }
                }
                Some(replay) = replays.recv() => {
                    let result = self.replay(replay.uid, replay.since_ms).await;
                    if replay.answer.send(result).is_err() {
                        tracing::debug!("the caller of a replay has disconnected");
                    }
                    reconciler.trigger();
                }
                is_due = reconciler.due() => {
                    if !is_due {
                        return;
                    }
                    let drain = self.context.drain.clone();
                    let Some(result) = drain.run_until_cancelled(self.clear_up()).await else { return };
                    reconciler.done(result);
                }
            }
        }
    }

    /// Starts and stops pipelines until they match the declared ones.
    async fn follow(&mut self, known: PipelineMap, deleted: &BTreeSet<Uid>) {
        let gone: Vec<Uid> = self.working.keys().copied().filter(|uid| !known.contains_key(uid)).collect();
        for uid in gone {
            self.end(uid);
            self.reporter.remove(Kind::Pipeline, uid);
            self.leaving.insert(uid, deleted.contains(&uid));
        }
        for pipeline in known.values() {
            let is_same = self.working.get(&pipeline.uid).is_some_and(|working| working.pipeline == *pipeline);
            if !is_same {
                self.end(pipeline.uid);
                self.begin(Arc::clone(pipeline)).await;
            }
        }
        deleted.iter().for_each(|uid| self.progress.forget(*uid));
        self.known.send_replace(Some(known));
    }

    /// Finds units of pipelines that were deleted while this service did not run.
    async fn find_left(&mut self) -> Result<(), Failure> {
        let Some(known) = self.known.borrow().clone() else { return Ok(()) };
        let units = process::units(&self.context.client).await?;
        self.has_found_left = true;
        self.leaving.extend(units.into_iter().filter(|uid| !known.contains_key(uid)).map(|uid| (uid, false)));
        Ok(())
    }

    async fn begin(&mut self, pipeline: Arc<Pipeline>) {
        let (uid, ended) = (pipeline.uid, CancellationToken::new());
        self.working.insert(uid, RunningPipeline { pipeline: Arc::clone(&pipeline), ended: ended.clone() });
        let kept = bounds(&self.intake.segments.borrow());
        let from = self.progress.begin(uid, kept).await.next;
        let (is_here, is_on) = (pipeline.is_on(&self.here), is_on(&pipeline.spec));
        let report = Report::new(self.reporter.clone(), Arc::clone(&pipeline));
        if !is_here {
            self.reporter.remove(Kind::Pipeline, uid);
        }
        if !is_here || !pipeline.spec.takes_events() {
            self.progress.set_cursor(uid, None);
        }
        if !is_on || !is_here {
            self.leaving.insert(uid, false);
        }
        if !is_on {
            if is_here {
                report.set_state(Part::Program, PipelineState::Off, "");
            }
            return;
        }
        if is_here {
            self.work_here(&pipeline, &report, from, &ended);
        } else if !pipeline.spec.inputs.is_empty() {
            let nodes = pipeline.spec.nodes.as_deref().unwrap_or_default();
            let target = Target::elsewhere(self.context.client.clone(), &self.here, nodes);
            self.receive(&pipeline, target, report, from, false, &ended);
        }
    }

    fn work_here(&mut self, pipeline: &Arc<Pipeline>, report: &Report, from: u64, ended: &CancellationToken) {
        let spec = &pipeline.spec;
        if spec.to.as_ref().is_some_and(|to| to.reveal() == "dashboard") {
            let dashboard = Dashboard::new(Arc::clone(pipeline), self.reporter.clone(), self.intake.clone());
            self.spawn("dashboard", ended, dashboard.clone().run());
            self.leaving.insert(pipeline.uid, false);
            return self.receive(pipeline, Target::Dashboard(dashboard), report.clone(), from, false, ended);
        }
        let process = Arc::new(Process::new(self.context.client.clone(), Arc::clone(pipeline), Some(report.clone())));
        let is_kept = spec.run.is_some() && (spec.inputs.is_empty() || spec.to.is_some() || spec.output_type.is_some());
        if is_kept {
            let giver = Producer {
                pipeline: Arc::clone(pipeline),
                context: self.context.clone(),
                process: Arc::clone(&process),
                intake: self.intake.clone(),
                progress: self.progress.clone(),
                report: report.clone(),
            };
            self.spawn("program", ended, giver.run());
        }
        if spec.takes_events() {
            let sender = EventSender {
                pipeline: Arc::clone(pipeline),
                target: Target::Process(Arc::clone(&process)),
                client: self.context.client.clone(),
                intake: self.intake.clone(),
                progress: self.progress.clone(),
                report: report.clone(),
            };
            self.spawn("events", ended, sender.run(self.here.clone()));
        }
        if !spec.inputs.is_empty() {
            self.receive(pipeline, Target::Process(process), report.clone(), from, !is_kept, ended);
        }
    }

    fn receive(
        &self,
        pipeline: &Arc<Pipeline>,
        target: Target,
        report: Report,
        from: u64,
        ends_idle: bool,
        ended: &CancellationToken,
    ) {
        self.targets.lock().insert(pipeline.uid, (target.clone(), report.clone()));
        let oldest = bounds(&self.intake.segments.borrow()).0;
        let is_dashboard = matches!(target, Target::Dashboard(_));
        let first = if is_dashboard { from.saturating_sub(LAST_VALUES).max(oldest) } else { from };
        let receiver = Receiver {
            pipeline: Arc::clone(pipeline),
            target,
            segments: self.intake.segments.clone(),
            progress: self.progress.clone(),
            report,
            fresh: from,
            ends_idle,
        };
        self.spawn("receiver", ended, receiver.run(first));
    }

    /// Starts a part of a pipeline. It runs until the pipeline or the daemon stops.
    fn spawn(&self, name: &'static str, ended: &CancellationToken, work: impl Future<Output = ()> + Send + 'static) {
        let ended = ended.clone();
        self.context.spawn(name, async move {
            let _ended = ended.run_until_cancelled(work).await;
        });
    }

    /// Stops the tasks of a pipeline. Its process is not stopped here: it is configured again, or stopped by
    /// [`Self::clear_up`].
    fn end(&mut self, uid: Uid) {
        let Some(working) = self.working.remove(&uid) else { return };
        working.ended.cancel();
        self.targets.lock().remove(&uid);
        self.leaving.remove(&uid);
    }

    /// Lets the framework stop the units that must not run. For deleted pipelines, this also deletes their files.
    async fn clear_up(&mut self) -> Result<(), Failure> {
        let mut result = if self.has_found_left { Ok(()) } else { self.find_left().await };
        for (uid, is_gone) in self.leaving.clone() {
            let unit = process::unit(&self.context.client, uid);
            match if is_gone { unit.erase().await } else { unit.remove().await } {
                Ok(()) => drop(self.leaving.remove(&uid)),
                Err(failure) => result = Err(failure.context(format!("cannot stop {}", unit.name()))),
            }
        }
        result
    }

    async fn replay(&mut self, uid: Uid, since_ms: u64) -> Result<(), Failure> {
        let working = self.working.get(&uid).map(|working| Arc::clone(&working.pipeline));
        let pipeline = working.ok_or_else(|| Failure::not_found("there is no such pipeline"))?;
        if pipeline.spec.inputs.is_empty() {
            return Err(Failure::precondition(format!("pipeline {} takes no messages", pipeline.name)));
        }
        if pipeline.spec.inputs.len() == 1 && pipeline.spec.takes_events() {
            return Err(Failure::precondition("events cannot be replayed; to read them again: acpctl event list"));
        }
        let segments = Arc::clone(&self.intake.segments.borrow());
        let found = tokio::task::spawn_blocking(move || {
            let (_, end) = bounds(&segments);
            let first = segments.iter().find(|segment| segment.newest_ms >= since_ms).map_or(end, |first| first.first);
            let mut place = Cursor::at(first);
            while place.next < end {
                let page = read(&segments, &mut place, 1_000, 1 << 20)?;
                if let Some((number, _)) = page.messages.iter().find(|(_, stored)| stored.taken_ms >= since_ms) {
                    return Ok(*number);
                }
            }
            Ok(end)
        });
        let found: std::io::Result<u64> = found.await.map_err(|error| Failure::internal(error.to_string()))?;
        let next = found.map_err(|error| Failure::unavailable(format!("the queue cannot be read: {error}")))?;
        self.end(uid);
        self.progress.update(uid, |progress| progress.next = next);
        self.begin(pipeline).await;
        Ok(())
    }
}

/// Returns whether a pipeline should run now. A pipeline with manual start runs if it was started since the last boot
/// of this node.
fn is_on(spec: &PipelineSpec) -> bool {
    let up_ms = boot_now().as_nanos() / 1_000_000;
    spec.on && (spec.start == Start::Automatic || spec.started_ms > wall_now().0.saturating_sub(up_ms))
}
