//! Tests with steps that only record their calls.

use std::{path::Path, sync::Arc};

use acp_base::Mutex;
use acp_io_rpc::{Client, Reporter};
use acp_wire_model::Kind;

use super::*;

const ID: Uid = Uid::from_u128(1);

/// Records each call as `+step` or `-step`.
#[derive(Default)]
struct Recorder {
    calls: Mutex<Vec<String>>,
    /// Calls that fail once, with their codes.
    errors: Mutex<Vec<(&'static str, Code)>>,
    /// Call that only ends if the job is cancelled.
    blocks: Mutex<&'static str>,
    has_lost_rights: Mutex<bool>,
    lacks_quorum: Mutex<bool>,
}

impl Recorder {
    async fn call(&self, call: String, run: &StepRun) -> Result<(), Failure> {
        self.calls.lock().push(call.clone());
        let blocks = *self.blocks.lock() == call;
        if blocks {
            return run.wait(std::future::pending()).await;
        }
        let mut errors = self.errors.lock();
        let found = errors.iter().position(|(failing, _code)| *failing == call);
        found.map_or(Ok(()), |index| Err(Failure::new(errors.remove(index).1, "it has failed")))
    }

    fn calls(&self) -> String {
        self.calls.lock().join(" ")
    }
}

impl Executor for Recorder {
    type Step = String;

    async fn run(&self, step: &String, run: &StepRun) -> Result<Flow, Failure> {
        self.call(format!("+{step}"), run).await.map(|()| Flow::Continue)
    }

    async fn undo(&self, step: &String, run: &StepRun) -> Result<bool, Failure> {
        self.call(format!("-{step}"), run).await.map(|()| true)
    }

    fn lost_rights(&self, _access: JobAccess) -> impl Future<Output = Option<Failure>> + Send {
        std::future::ready(self.has_lost_rights.lock().then(|| Failure::new(Code::PermissionDenied, "revoked")))
    }

    fn lacks_quorum(&self) -> impl Future<Output = bool> + Send {
        std::future::ready(*self.lacks_quorum.lock())
    }

    fn release(&self, _job: Uid) -> impl Future<Output = ()> + Send {
        self.calls.lock().push("release".to_owned());
        std::future::ready(())
    }
}

/// One run of the daemon. Dropping it is a crash.
struct Daemon {
    jobs: Jobs,
    commands: mpsc::Sender<CommandRequest>,
    _task: tokio::task::JoinSet<()>,
}

impl Daemon {
    /// Resumes the job in the directory, or begins one with the steps a, b and c.
    fn start(directory: &Path, recorder: &Arc<Recorder>) -> Self {
        let reporter = Reporter::new(Client::new(directory), 1);
        let (jobs, mut interrupted) = Jobs::open(directory, "test", reporter).expect("the directory can be read");
        let steps = ["a", "b", "c"].map(str::to_owned).to_vec();
        let new = || begin(&jobs, jobs.draft(ID, "test", Kind::System, "web"), steps, None, 0).expect("it begins");
        let (job, recorder) = (interrupted.pop().unwrap_or_else(new), Arc::clone(recorder));
        let ((commands, received), mut task) = (mpsc::channel(1), tokio::task::JoinSet::new());
        task.spawn(async move { run(&*recorder, job, received).await });
        Self { jobs, commands, _task: task }
    }

    async fn wait(&self, is_reached: impl FnMut(&Job) -> bool) -> Job {
        let mut changes = self.jobs.watch(ID).expect("the job exists");
        let reached = tokio::time::timeout(Duration::from_secs(10), changes.wait_for(is_reached)).await;
        reached.expect("it is reached in time").expect("the job exists").clone()
    }

    async fn halted(&self) -> Job {
        self.wait(|job| job.state != JobState::Running).await
    }

    async fn send(&self, command: Command) -> Result<(), Failure> {
        let (reply, result) = oneshot::channel();
        self.commands.send((command, reply)).await.expect("the job runs");
        result.await.expect("the job replies")
    }
}

fn setup(errors: &[(&'static str, Code)], blocks: &'static str) -> (tempfile::TempDir, Arc<Recorder>) {
    let recorder = Recorder { errors: Mutex::new(errors.to_vec()), blocks: Mutex::new(blocks), ..Recorder::default() };
    (tempfile::tempdir().expect("a directory"), Arc::new(recorder))
}

#[tokio::test]
async fn a_temporary_error_repeats_the_step_and_another_one_undoes_all() {
    let (directory, recorder) = setup(&[("+a", Code::Unavailable), ("+b", Code::NotFound)], "");
    let job = Daemon::start(directory.path(), &recorder).halted().await;
    assert_eq!(recorder.calls(), "+a +a +b -b -a release");
    let states: Vec<_> = job.steps.iter().map(|step| step.state).collect();
    assert_eq!((job.state, states), (JobState::Failed, vec![StepState::Undone, StepState::Failed, StepState::Pending]));
}

#[tokio::test(start_paused = true)]
async fn a_step_waits_longer_than_its_retries_only_without_a_quorum() {
    for (lacks_quorum, end) in [(true, JobState::Succeeded), (false, JobState::Failed)] {
        let (directory, recorder) = setup(&[("+a", Code::Unavailable); 700], "");
        *recorder.lacks_quorum.lock() = lacks_quorum;
        let daemon = Daemon::start(directory.path(), &recorder);
        let mut changes = daemon.jobs.watch(ID).expect("the job exists");
        let ended =
            tokio::time::timeout(Duration::from_secs(7_200), changes.wait_for(|job| job.state.is_final())).await;
        assert_eq!(ended.expect("it ends in time").expect("the job exists").state, end);
    }
}

#[tokio::test]
async fn a_restart_repeats_only_the_open_step() {
    let (directory, recorder) = setup(&[], "+b");
    Daemon::start(directory.path(), &recorder).wait(|job| job.step == "b").await;
    *recorder.blocks.lock() = "";
    assert_eq!(Daemon::start(directory.path(), &recorder).halted().await.state, JobState::Succeeded);
    assert_eq!(recorder.calls(), "+a +b +b +c release");
}

#[tokio::test]
async fn a_confirmed_cancellation_survives_a_restart() {
    let (directory, recorder) = setup(&[], "+b");
    let daemon = Daemon::start(directory.path(), &recorder);
    daemon.wait(|job| job.step == "b").await;
    *recorder.blocks.lock() = "-b";
    daemon.send(Command::Cancel(None)).await.expect("it is cancelled");
    daemon.wait(|job| job.step == "undoing: b").await;
    drop(daemon);
    *recorder.blocks.lock() = "";
    assert_eq!(Daemon::start(directory.path(), &recorder).halted().await.state, JobState::Cancelled);
    assert_eq!(recorder.calls(), "+a +b -b -b -a release");
}

#[tokio::test]
async fn a_failed_undo_pauses_the_job_also_after_a_restart() {
    let (directory, recorder) = setup(&[("+c", Code::NotFound), ("-b", Code::NotFound), ("-a", Code::NotFound)], "");
    assert_eq!(Daemon::start(directory.path(), &recorder).halted().await.state, JobState::Paused);
    let daemon = Daemon::start(directory.path(), &recorder);
    daemon.send(Command::Resume(1)).await.expect("it is resumed");
    assert_eq!(daemon.halted().await.state, JobState::Paused);
    daemon.send(Command::Abandon).await.expect("it is abandoned");
    let error = daemon.wait(|job| job.state.is_final()).await.error.expect("it has an error");
    assert_eq!(recorder.calls(), "+a +b +c -c -b -b -a release");
    assert!(error.message.ends_with("may remain: a, c"), "{error:?}");
}

#[tokio::test]
async fn lost_rights_pause_the_job_without_an_undo() {
    let (directory, recorder) = setup(&[("+b", Code::PermissionDenied)], "");
    *recorder.has_lost_rights.lock() = true;
    let daemon = Daemon::start(directory.path(), &recorder);
    assert_eq!(daemon.halted().await.state, JobState::Paused);
    *recorder.has_lost_rights.lock() = false;
    daemon.send(Command::Resume(1)).await.expect("it is resumed");
    assert_eq!(daemon.halted().await.error, None);
    assert_eq!(recorder.calls(), "+a +b +b +c release");
}

#[tokio::test]
async fn a_job_of_another_version_can_only_be_abandoned() {
    let (directory, recorder) = setup(&[], "+a");
    let daemon = Daemon::start(directory.path(), &recorder);
    daemon.wait(|job| job.step == "a").await;
    daemon.jobs.store_detail(ID, &json!({ "version": VERSION + 1 })).expect("it is stored");
    drop(daemon);
    let daemon = Daemon::start(directory.path(), &recorder);
    assert!(daemon.send(Command::Cancel(None)).await.is_err());
    daemon.send(Command::Abandon).await.expect("it is abandoned");
    assert_eq!(daemon.wait(|job| job.state.is_final()).await.state, JobState::Cancelled);
}
