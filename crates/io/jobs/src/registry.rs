//! Manages all jobs of a service.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
};

use acp_base::{Code, Failure, Mutex, Uid};
use acp_io_daemon::{new_uid, wall_now};
use acp_io_failpoint::point;
use acp_io_rpc::Reporter;
use acp_io_state_file::RecordError;
use acp_wire_model::{
    Kind,
    job::{Job, JobError, JobState},
    object::Facet,
};
use serde_json::Value;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::{
    JobHandle,
    file::{self, Record},
};

/// Maximum number of running jobs. Further ones are rejected. Each job may need file descriptors and a process.
const RUNNING_MAX: usize = 512;
/// Maximum number of ended jobs that are kept. The oldest are deleted first.
const ENDED_MAX: usize = 256;
/// Number of the last unsuccessful jobs among them that later jobs do not displace. `health` looks for what they have left off.
const UNSUCCESSFUL_KEPT: usize = 64;

/// A job that was interrupted by a restart of the service, with its stored data.
pub type InterruptedJob = (JobHandle, Value);

/// All jobs of a service. It is cheap to clone.
#[derive(Clone, Debug)]
pub struct Jobs {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    directory: PathBuf,
    owner: String,
    reporter: Reporter,
    live: Mutex<BTreeMap<Uid, ActiveJob>>,
}

#[derive(Debug)]
struct ActiveJob {
    record: Record,
    cancel: CancellationToken,
    changed: watch::Sender<Job>,
}

impl Jobs {
    /// Reads the jobs in `directory`, which is created if it does not exist. Returns the interrupted ones.
    pub fn open(directory: &Path, owner: &str, reporter: Reporter) -> Result<(Self, Vec<InterruptedJob>), Failure> {
        let records = file::read_all(directory).map_err(unusable)?;
        let shared =
            Shared { directory: directory.to_owned(), owner: owner.to_owned(), reporter, live: Mutex::default() };
        let jobs = Self { shared: Arc::new(shared) };
        let mut interrupted = Vec::new();
        for record in records {
            let (id, is_final, detail) = (record.job.id, record.job.state.is_final(), record.detail.clone());
            let handle = jobs.insert(record);
            if !is_final {
                tracing::info!(job = %id, "found an interrupted job");
                interrupted.push((handle, detail));
            }
        }
        jobs.forget_old();
        Ok((jobs, interrupted))
    }

    /// Starts a job on an object. It is on disk when this method returns. Fails if another job is working on the
    /// object.
    pub fn begin(
        &self,
        verb: &str,
        kind: Kind,
        name: &str,
        detail: Value,
        cancellable: bool,
    ) -> Result<JobHandle, Failure> {
        self.begin_job(Job { cancellable, ..self.draft(new_uid(), verb, kind, name) }, detail)
    }

    /// Describes a job that has not begun.
    pub fn draft(&self, id: Uid, verb: &str, kind: Kind, name: &str) -> Job {
        Job {
            id,
            verb: verb.to_owned(),
            owner: self.shared.owner.clone(),
            object_kind: kind,
            object_name: name.to_owned(),
            state: JobState::Running,
            step: String::new(),
            percent: None,
            cancellable: true,
            started_ms: wall_now().0,
            ended_ms: None,
            error: None,
            request_id: acp_io_rpc::current_request().map(|id| id.to_string()).filter(|id| !id.is_empty()),
            actor: None,
            steps: Vec::new(),
            result: None,
        }
    }

    pub(crate) fn begin_job(&self, job: Job, detail: Value) -> Result<JobHandle, Failure> {
        self.admit(job.object_kind, &job.object_name)?;
        let record = Record { job, detail };
        if let Err(failure) = self.store(&record) {
            // The record may have been written in spite of the error. Delete it, so that the rejected job is not
            // resumed after a restart.
            self.discard(record.job.id);
            return Err(failure);
        }
        tracing::info!(job = %record.job.id, verb = record.job.verb, object = record.job.object_name, "job started");
        Ok(self.insert(record))
    }

    /// Returns the job that is working on an object, if there is one.
    pub fn running_on(&self, kind: Kind, name: &str) -> Option<JobHandle> {
        let live = self.shared.live.lock();
        let (id, live) = live.iter().find(|(_, live)| works_on(&live.record.job, kind, name))?;
        Some(JobHandle { jobs: self.clone(), id: *id, cancel: live.cancel.clone() })
    }

    /// Returns all jobs without their results, oldest first.
    pub fn list(&self) -> Vec<Job> {
        let mut jobs: Vec<Job> =
            self.shared.live.lock().values().map(|live| without_result(&live.record.job)).collect();
        jobs.sort_by_key(|job| (job.started_ms, job.id));
        jobs
    }

    /// Returns one job.
    pub fn get(&self, id: Uid) -> Option<Job> {
        self.shared.live.lock().get(&id).map(|live| live.record.job.clone())
    }

    /// Watches one job: returns its current state and notifications of changes.
    pub fn watch(&self, id: Uid) -> Option<watch::Receiver<Job>> {
        self.shared.live.lock().get(&id).map(|live| live.changed.subscribe())
    }

    /// Cancels a job, and returns its current state.
    pub fn cancel(&self, id: Uid) -> Result<Job, Failure> {
        let live = self.shared.live.lock();
        let job = live.get(&id).ok_or_else(|| no_job(id))?;
        let state = &job.record.job;
        if state.state.is_final() {
            return Err(Failure::precondition(format!("the job has already ended: {:?}", state.state)));
        }
        if !state.cancellable {
            return Err(Failure::precondition(format!("{} cannot be cancelled at this point", state.verb)));
        }
        job.cancel.cancel();
        Ok(state.clone())
    }

    pub(crate) fn change(&self, id: Uid, change: impl FnOnce(&mut Job)) {
        let mut live = self.shared.live.lock();
        let Some(entry) = live.get_mut(&id).filter(|live| !live.record.job.state.is_final()) else { return };
        let before = entry.record.job.clone();
        change(&mut entry.record.job);
        let job = &entry.record.job;
        if *job == before {
            return;
        }
        if is_next_step(&before.step, &job.step) {
            tracing::info!(job = %id, step = job.step, "job step");
        }
        entry.changed.send_replace(job.clone());
        self.publish(job);
    }

    pub(crate) fn store_detail(&self, id: Uid, detail: &Value) -> Result<(), Failure> {
        let mut live = self.shared.live.lock();
        let entry = live.get_mut(&id).ok_or_else(|| no_job(id))?;
        let record = Record { job: entry.record.job.clone(), detail: detail.clone() };
        self.store(&record)?;
        point("jobs.detail.recorded")?;
        entry.record = record;
        Ok(())
    }

    pub(crate) fn store_job(&self, id: Uid) -> Result<(), Failure> {
        self.store(&self.shared.live.lock().get(&id).ok_or_else(|| no_job(id))?.record)
    }

    pub(crate) fn end(&self, id: Uid, result: Result<(), Failure>) {
        let mut live = self.shared.live.lock();
        let Some(entry) = live.get_mut(&id).filter(|live| !live.record.job.state.is_final()) else { return };
        let job = &mut entry.record.job;
        job.ended_ms = Some(wall_now().0);
        job.cancellable = false;
        job.step.clear();
        match &result {
            Ok(()) => {
                job.state = JobState::Succeeded;
                job.percent = Some(100);
            }
            Err(failure) => {
                job.state = if failure.code == Code::Cancelled { JobState::Cancelled } else { JobState::Failed };
                job.error = Some(JobError::from(failure));
            }
        }
        // Delete the data for resuming the job, which is no longer needed and may contain secrets.
        entry.record.detail = Value::Null;
        // If the result cannot be stored, delete the record. Otherwise, the job would be resumed after a restart,
        // although it was completed and its effects may already have been reverted.
        if let Err(failure) = self.store_end(&entry.record) {
            tracing::error!(job = %id, reason = %failure, "cannot store the result of a job");
            self.discard(id);
        }
        let job = entry.record.job.clone();
        entry.changed.send_replace(job.clone());
        drop(live);
        log_end(&job);
        self.publish(&job);
        self.forget_old();
    }

    /// Checks that a job can begin on an object.
    ///
    /// # Errors
    /// `Conflict` if another job works on it, `ResourceExhausted` if too many jobs run.
    pub fn admit(&self, kind: Kind, name: &str) -> Result<(), Failure> {
        let live = self.shared.live.lock();
        let running = live.values().filter(|live| !live.record.job.state.is_final());
        if running.count() >= RUNNING_MAX {
            let text = format!("{RUNNING_MAX} jobs are running, the maximum: wait until some have ended");
            return Err(Failure::new(Code::ResourceExhausted, text));
        }
        match live.values().find(|live| works_on(&live.record.job, kind, name)) {
            None => Ok(()),
            Some(other) => Err(Failure::new(
                Code::Conflict,
                format!(
                    "job {} ({}) is working on {kind} {name:?}; to wait for it: acpctl job watch {}",
                    other.record.job.id, other.record.job.verb, other.record.job.id
                ),
            )),
        }
    }

    fn insert(&self, record: Record) -> JobHandle {
        let (id, cancel) = (record.job.id, CancellationToken::new());
        self.publish(&record.job);
        let (changed, _receiver) = watch::channel(record.job.clone());
        self.shared.live.lock().insert(id, ActiveJob { record, cancel: cancel.clone(), changed });
        JobHandle { jobs: self.clone(), id, cancel }
    }

    fn store(&self, record: &Record) -> Result<(), Failure> {
        let directory = &self.shared.directory;
        acp_io_state_file::with_reserve(directory, || file::write(directory, record))
            .map_err(|error| broken(directory, &error))
    }

    fn store_end(&self, record: &Record) -> Result<(), Failure> {
        point("jobs.end.due")?;
        self.store(record)?;
        Ok(point("jobs.end.recorded")?)
    }

    fn discard(&self, id: Uid) {
        if let Err(error) = file::remove(&self.shared.directory, id) {
            tracing::error!(
                job = %id, %error,
                "cannot delete the file of a job; it will be resumed at the next start"
            );
        }
    }

    fn publish(&self, job: &Job) {
        self.shared.reporter.put(Kind::Job, job.id, Some(job.id.to_string()), Facet::Status, &without_result(job));
    }

    fn forget_old(&self) {
        let mut live = self.shared.live.lock();
        let mut ended: Vec<(u64, Uid, bool)> = live
            .values()
            .map(|live| &live.record.job)
            .filter(|job| job.state.is_final())
            .map(|job| (job.ended_ms.unwrap_or(0), job.id, job.state == JobState::Succeeded))
            .collect();
        ended.sort_unstable();
        let surplus = ended.len().saturating_sub(ENDED_MAX);
        let unsuccessful = ended.iter().rev().filter(|(_ended_ms, _id, has_succeeded)| !has_succeeded);
        let kept: Vec<Uid> = unsuccessful.take(UNSUCCESSFUL_KEPT).map(|(_ended_ms, id, _)| *id).collect();
        for id in ended.into_iter().map(|(_ended_ms, id, _)| id).filter(|id| !kept.contains(id)).take(surplus) {
            live.remove(&id);
            self.shared.reporter.remove(Kind::Job, id);
            if let Err(error) = file::remove(&self.shared.directory, id) {
                tracing::warn!(job = %id, %error, "cannot delete the file of an old job");
            }
        }
    }
}

/// Copies a job without its result, which can be too large for lists and slots.
fn without_result(job: &Job) -> Job {
    Job { result: None, ..job.clone() }
}

fn works_on(job: &Job, kind: Kind, name: &str) -> bool {
    !job.state.is_final() && job.object_kind == kind && job.object_name == name
}

/// Returns whether a job has begun another step. A number that grows in the text, like transferred bytes, is progress.
fn is_next_step(before: &str, now: &str) -> bool {
    let words = |text: &str| text.replace(|letter: char| letter.is_ascii_digit() || letter == '.', "");
    !now.is_empty() && words(before) != words(now)
}

fn log_end(job: &Job) {
    match &job.error {
        None => tracing::info!(job = %job.id, verb = job.verb, object = job.object_name, "job succeeded"),
        Some(error) => {
            tracing::info!(job = %job.id, verb = job.verb, object = job.object_name, reason = error.message, "job failed");
        }
    }
}

pub(crate) fn no_job(id: Uid) -> Failure {
    Failure::not_found(format!("there is no job {id}"))
}

/// A file of a newer version is reported as `FailedPrecondition`, because a retry cannot help.
fn unusable(error: RecordError) -> Failure {
    let code = if error.is_for_the_operator() { Code::FailedPrecondition } else { Code::Unavailable };
    Failure::new(code, format!("cannot load the stored jobs: {error}")).responsible(acp_base::Party::Operator)
}

fn broken(directory: &Path, error: &std::io::Error) -> Failure {
    let code = match error.kind() {
        std::io::ErrorKind::StorageFull | std::io::ErrorKind::QuotaExceeded => Code::ResourceExhausted,
        _ => Code::Unavailable,
    };
    Failure::new(code, format!("cannot store jobs in {}: {error}", directory.display()))
        .responsible(acp_base::Party::Operator)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(directory: &Path) -> (Jobs, Vec<InterruptedJob>) {
        let reporter = Reporter::new(acp_io_rpc::Client::new(directory), 1);
        Jobs::open(&directory.join("jobs"), "test", reporter).expect("a writable directory")
    }

    #[test]
    fn one_job_runs_per_object_and_its_result_is_persisted() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let (jobs, interrupted) = open(directory.path());
        assert!(interrupted.is_empty());
        let job = jobs.begin("system-start", Kind::System, "a", Value::Null, true).expect("nothing runs");
        let refused = jobs.begin("system-stop", Kind::System, "a", Value::Null, true).expect_err("one runs");
        assert_eq!(refused.code, Code::Conflict);
        jobs.begin("system-start", Kind::System, "b", Value::Null, true).expect("another object");
        job.detail(&serde_json::json!({"url": "http://me:secret@host/"})).expect("stored");
        job.finish(Err(Failure::precondition("no")));
        job.finish(Ok(()));
        let path = directory.path().join(format!("jobs/{}.json", job.id()));
        assert!(!std::fs::read_to_string(&path).expect("kept").contains("secret"), "an ended job keeps its detail");
        let mode = std::os::unix::fs::PermissionsExt::mode(&std::fs::metadata(&path).expect("kept").permissions());
        assert_eq!(mode & 0o777, 0o600);
        let (jobs, interrupted) = open(directory.path());
        let ended = jobs.get(job.id()).expect("remembered");
        assert_eq!((ended.state, ended.error.map(|error| error.message)), (JobState::Failed, Some("no".into())));
        assert_eq!(interrupted.len(), 1);
    }

    #[test]
    fn changing_progress_numbers_are_not_a_new_step() {
        assert!(is_next_step("", "copying"));
        assert!(is_next_step("copying, 1.5 GiB so far", "checking"));
        assert!(!is_next_step("copying, 1.5 GiB so far", "copying, 12 GiB so far"));
        assert!(!is_next_step("copying", ""));
    }

    #[test]
    fn an_interrupted_job_is_recovered_with_its_detail() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let (jobs, _) = open(directory.path());
        let job = jobs.begin("image-import", Kind::Image, "i", Value::Null, true).expect("nothing runs");
        job.detail(&serde_json::json!({"staged": "x"})).expect("stored");
        std::fs::write(directory.path().join("jobs/half.new"), b"{").expect("a torn write");
        std::fs::write(directory.path().join("jobs/bad.json"), b"{").expect("a damaged file");
        let (jobs, interrupted) = open(directory.path());
        assert_eq!(interrupted.len(), 1);
        assert_eq!(interrupted[0].1, serde_json::json!({"staged": "x"}));
        assert!(!directory.path().join("jobs/half.new").exists());
        assert!(directory.path().join("jobs/bad.damaged").exists());
        interrupted[0].0.finish(Ok(()));
        assert_eq!(jobs.get(job.id()).map(|job| job.state), Some(JobState::Succeeded));
    }

    #[test]
    fn a_file_of_a_newer_version_is_rejected_and_not_modified() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let (jobs, _) = open(directory.path());
        let job = jobs.begin("x", Kind::System, "a", Value::Null, false).expect("nothing runs");
        let path = file::path(&directory.path().join("jobs"), job.id());
        let newer = std::fs::read_to_string(&path).expect("there").replace("\"version\":1", "\"version\":7");
        std::fs::write(&path, &newer).expect("written");
        let reporter = Reporter::new(acp_io_rpc::Client::new(directory.path()), 1);
        let failure = Jobs::open(&directory.path().join("jobs"), "test", reporter).expect_err("newer");
        assert_eq!(failure.code, Code::FailedPrecondition);
        assert!(failure.message.contains("has layout 7, but this version of ACP supports up to 1"), "{failure}");
        assert_eq!(std::fs::read_to_string(&path).expect("there"), newer);
    }

    #[test]
    fn only_cancellable_jobs_can_be_cancelled() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let (jobs, _) = open(directory.path());
        let job = jobs.begin("x", Kind::System, "a", Value::Null, false).expect("nothing runs");
        assert_eq!(jobs.cancel(job.id()).expect_err("not cancellable").code, Code::FailedPrecondition);
        job.set_cancellable(true);
        jobs.cancel(job.id()).expect("cancellable now");
        assert!(job.is_cancelled());
        assert_eq!(jobs.cancel(new_uid()).expect_err("unknown").code, Code::NotFound);
    }

    #[test]
    fn finished_jobs_beyond_the_limit_are_pruned() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let (jobs, _) = open(directory.path());
        let failed = jobs.begin("x", Kind::System, "a", Value::Null, false).expect("nothing runs");
        failed.finish(Err(Failure::precondition("no")));
        for number in 0..ENDED_MAX + 3 {
            let job = jobs.begin("x", Kind::System, &number.to_string(), Value::Null, false).expect("nothing runs");
            job.finish(Ok(()));
        }
        assert_eq!(jobs.list().len(), ENDED_MAX);
        assert!(failed.job().is_some(), "successful jobs do not displace a failed one");
        assert_eq!(std::fs::read_dir(directory.path().join("jobs")).expect("readable").count(), ENDED_MAX);
    }
}
