//! Runs the real orchestrator against a fake site, from any checkpoint.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use acp_base::{Failure, Mutex};
use acp_dev_fakes::site::{Facts, Rights, Site, SiteServer};
use acp_io_daemon::{Context, Daemon as _, NodeFile, new_uid};
use acp_io_jobs::{
    Jobs,
    steps::{self, Command, CommandRequest},
};
use acp_io_rpc::{Conversation, Reporter};
use acp_io_varlink::CallContext;
use acp_orchestrator::{Config, Orchestrator};
use acp_wire_api::{
    Scope,
    daemon::{ActFor, ActForRequest},
    principal::{Principal, PrincipalKind},
};
use acp_wire_model::job::{Job, JobState};
use serde_json::Value;
use tempfile::TempDir;
use tokio::sync::{mpsc, oneshot, watch};

use crate::{
    injection::{Injector, RecordedStep, Run},
    outcomes::Outcome,
    scenario::Request,
    verdict::View,
};

/// Time after which a job counts as hanging. It is longer than the retries of a step.
const LIMIT: Duration = Duration::from_mins(20);

/// Directory for the files of jobs, if it exists. A job syncs its file before each step, which takes a disk too long.
const MEMORY: &str = "/dev/shm";

/// Files by their names.
type Files = BTreeMap<String, Vec<u8>>;

/// Everything that survives a crash of the orchestrator.
#[derive(Clone)]
pub(crate) struct Checkpoint {
    pub(crate) site: Site,
    pub(crate) uploads: Files,
    jobs: Files,
}

impl Checkpoint {
    pub(crate) const fn new(site: Site) -> Self {
        Self { site, uploads: Files::new(), jobs: Files::new() }
    }

    pub(crate) fn facts(&self) -> Facts {
        let uploads = self.uploads.keys().map(|name| (format!("upload {name}"), "exists".to_owned()));
        self.site.facts().into_iter().chain(uploads).collect()
    }
}

/// The state directory of the orchestrator.
#[derive(Clone)]
pub(crate) struct Disk(PathBuf);

impl Disk {
    pub(crate) fn checkpoint(&self, site: &Site) -> Checkpoint {
        Checkpoint { jobs: read_files(&self.jobs()), ..self.without_job(site) }
    }

    pub(crate) fn without_job(&self, site: &Site) -> Checkpoint {
        Checkpoint { uploads: read_files(&self.uploads()), ..Checkpoint::new(site.clone()) }
    }

    fn restore(&self, checkpoint: &Checkpoint) {
        replace_files(&self.jobs(), &checkpoint.jobs);
        replace_files(&self.uploads(), &checkpoint.uploads);
    }

    fn jobs(&self) -> PathBuf {
        self.0.join("jobs")
    }

    fn uploads(&self) -> PathBuf {
        self.0.join("uploads")
    }
}

pub(crate) struct Rig {
    folder: TempDir,
    _jobs: TempDir,
    disk: Disk,
    server: SiteServer,
}

impl Rig {
    pub(crate) fn new() -> Self {
        let folder = tempfile::tempdir().expect("a directory");
        let jobs = tempfile::tempdir_in(MEMORY).or_else(|_missing| tempfile::tempdir()).expect("a directory");
        let disk = Disk(context(folder.path()).paths.state);
        fs::create_dir_all(disk.uploads()).expect("a directory");
        std::os::unix::fs::symlink(jobs.path(), disk.jobs()).expect("a link");
        Self { server: SiteServer::start(folder.path()), folder, _jobs: jobs, disk }
    }

    /// Sends a request to the daemon. Returns the state before the first step of its job, or `None` if it has nothing to do.
    pub(crate) async fn begin(&self, from: &Checkpoint, request: &Request) -> Result<Option<Checkpoint>, Failure> {
        self.disk.restore(&Checkpoint { jobs: Files::new(), ..from.clone() });
        let (sender, first_call) = oneshot::channel();
        let mut sender = Some(sender);
        let disk = self.disk.clone();
        self.server.serve(from.site.clone(), move |site, call| {
            if call.rights != Rights::Job {
                return site.answer(call);
            }
            if let Some(sender) = sender.take() {
                drop(sender.send(disk.checkpoint(site)));
            }
            Err(Failure::unavailable("the job is held"))
        });
        let context = context(self.folder.path());
        let begin = async {
            let started = request.send(connect_as_root(&context).await?).await?;
            Ok::<_, Failure>(if started.job.is_some() { first_call.await.ok() } else { None })
        };
        let begun = tokio::select! {
            biased;
            ended = Orchestrator::run(Config {}, context.clone()) => panic!("the daemon has ended: {ended:?}"),
            begun = tokio::time::timeout(LIMIT, begin) => begun.expect("the job makes a call"),
        };
        context.drain.cancel();
        assert!(context.tasks.join(LIMIT).await, "the daemon stops");
        begun.map(|checkpoint| checkpoint.map(rewind))
    }

    /// Returns the sentences in the plan of a request.
    pub(crate) async fn plan(&self, from: &Checkpoint, request: &Request) -> Result<Vec<String>, Failure> {
        self.disk.restore(&Checkpoint { jobs: Files::new(), ..from.clone() });
        self.server.serve(from.site.clone(), |site, call| site.answer(call));
        let context = context(self.folder.path());
        let plan = tokio::select! {
            biased;
            ended = Orchestrator::run(Config {}, context.clone()) => panic!("the daemon has ended: {ended:?}"),
            plan = async { request.plan(connect_as_root(&context).await?).await } => plan,
        };
        context.drain.cancel();
        assert!(context.tasks.join(LIMIT).await, "the daemon stops");
        plan
    }

    /// Continues the job of a checkpoint to its end, as after a restart. The fault hits the open step.
    pub(crate) async fn resume(&self, from: &Checkpoint, run: Run) -> (Arc<Outcome>, Vec<RecordedStep>) {
        self.disk.restore(from);
        let context = context(self.folder.path());
        let reporter = Reporter::new(context.client.clone(), 1);
        let (jobs, mut interrupted) = Jobs::open(&self.disk.jobs(), Orchestrator::NOUN, reporter).expect("a job file");
        let job = interrupted.pop().expect("a job that has not ended");
        let id = job.0.id();
        let (commands, received) = mpsc::channel(1);
        let (shortcut, known_outcome) = oneshot::channel();
        let injector = Arc::new(Mutex::new(Injector::new(run, self.disk.clone(), commands.clone(), shortcut)));
        let shared = Arc::clone(&injector);
        self.server.serve(from.site.clone(), move |site, call| shared.lock().answer(site, call));
        let executor = acp_orchestrator::executor(&context, &jobs, &job).expect("a directory for uploads");
        let executor = Injector::wrap(&injector, executor, &self.server);
        let may_pause = || injector.lock().has_failed_an_undo();
        let known_outcome = tokio::select! {
            _ended = tokio::time::timeout(LIMIT, Box::pin(steps::run(&executor, job, received))) => None,
            () = until_stuck(jobs.watch(id).expect("the job"), &commands, may_pause) => None,
            outcome = known_outcome => outcome.ok(),
        };
        context.drain.cancel();
        let outcome = known_outcome.unwrap_or_else(|| {
            self.server.site().settle();
            let checkpoint = self.disk.without_job(&self.server.site());
            Arc::new(Outcome { job: jobs.get(id).expect("the job"), view: View::of(&checkpoint), checkpoint })
        });
        let steps = injector.lock().finish(&outcome);
        (outcome, steps)
    }
}

/// Returns when a job stays paused. If it `may_pause`, an operator resumes it once.
async fn until_stuck(
    mut job: watch::Receiver<Job>,
    commands: &mpsc::Sender<CommandRequest>,
    may_pause: impl Fn() -> bool,
) {
    let is_paused = |job: &Job| job.state == JobState::Paused;
    drop(job.wait_for(is_paused).await);
    if may_pause() {
        let (reply, stored) = oneshot::channel();
        commands.send((Command::Resume(1), reply)).await.expect("the job is paused");
        stored.await.expect("a reply").expect("it is stored");
        drop(job.wait_for(is_paused).await);
    }
}

fn context(folder: &Path) -> Context {
    let mut context = Context::for_test(Orchestrator::NOUN, folder, Vec::new());
    context.node_file = NodeFile::for_test(Site::NODE, Site::here());
    context
}

/// Connects as the agent does for a caller.
async fn connect_as_root(context: &Context) -> Result<Conversation, Failure> {
    let mut conversation = context.client.own(Orchestrator::NOUN).conversation().await?;
    let root = Principal::of_kind(PrincipalKind::Root);
    let principal = Principal { scope: Some(Scope::Admin), handle: Some(new_uid()), ..root };
    conversation.call::<ActFor>(&ActForRequest { principal }, CallContext::default()).await?;
    Ok(conversation)
}

/// Takes a job back from its first call to its beginning. It has changed nothing yet.
fn rewind(mut checkpoint: Checkpoint) -> Checkpoint {
    for file in checkpoint.jobs.values_mut() {
        let mut record: Value = serde_json::from_slice(file).expect("a job file");
        record["detail"]["position"] = 0.into();
        record["job"]["result"] = Value::Null;
        for step in record["job"]["steps"].as_array_mut().expect("its steps") {
            step["state"] = "pending".into();
        }
        *file = record.to_string().into_bytes();
    }
    checkpoint
}

fn read_files(directory: &Path) -> Files {
    let read = |entry: fs::DirEntry| {
        (entry.file_name().to_string_lossy().into_owned(), fs::read(entry.path()).expect("a file"))
    };
    fs::read_dir(directory).expect("a directory").flatten().map(read).collect()
}

fn replace_files(directory: &Path, files: &Files) {
    for entry in fs::read_dir(directory).expect("a directory").flatten() {
        fs::remove_file(entry.path()).expect("a file");
    }
    for (name, content) in files {
        fs::write(directory.join(name), content).expect("a directory");
    }
}
