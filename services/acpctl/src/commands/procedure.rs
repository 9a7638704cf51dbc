//! Starts procedures and follows their jobs. The orchestrator does the work.

use std::time::Duration;

use acp_base::{Code, Failure, Uid};
use acp_client::{Connection, JobNews, until_end};
use acp_wire_api::{
    Method,
    jobs::{Cancel, JobRequest, StartedJob},
    orchestrator::ORCHESTRATOR,
};
use acp_wire_model::job::{Job, JobState};
use serde_json::{Value, json};

use crate::{
    args::Wait,
    error,
    progress::{Progress, TICK},
    session::{Session, advice},
    wait,
};

/// Start of the error after Ctrl-C.
const INTERRUPTED: &str = "interrupted: ";

/// Time that a job gets beyond `--timeout` to report its own failure and to undo its steps.
const UNDO_RESERVE: Duration = Duration::from_secs(120);

/// Returns whether Ctrl-C has ended a command.
pub(super) fn is_interrupted(failure: &Failure) -> bool {
    failure.code == Code::Cancelled && failure.message.starts_with(INTERRUPTED)
}

/// Runs a procedure on the node of a connection, and prints its result.
pub(super) async fn run<M: Method<Reply = StartedJob>>(
    session: &mut Session,
    acp: &Connection,
    request: M::Request,
    wait: Wait,
) -> Result<u8, Failure> {
    let Some(job) = perform::<M>(session, acp, request, wait).await? else { return Ok(crate::DONE) };
    session.out.done(summary(&job), &job)?;
    Ok(crate::DONE)
}

/// Runs a procedure and returns its successful job. Returns `None` if it was not waited for, or had nothing to do.
pub(super) async fn perform<M: Method<Reply = StartedJob>>(
    session: &mut Session,
    acp: &Connection,
    request: M::Request,
    wait: Wait,
) -> Result<Option<Job>, Failure> {
    let Some(job) = until_halted::<M>(session, acp, request, wait).await? else { return Ok(None) };
    succeeded(job).map(Some)
}

/// Does the same, but also returns a job that has failed.
pub(super) async fn until_halted<M: Method<Reply = StartedJob>>(
    session: &mut Session,
    acp: &Connection,
    request: M::Request,
    wait: Wait,
) -> Result<Option<Job>, Failure> {
    let started = session.patiently(acp).call::<M>(ORCHESTRATOR, request).await?;
    started.notes.iter().for_each(|note| error::say(&format!("note: {note}")));
    let Some(id) = started.job else { return Ok(None) };
    if wait.no_wait {
        session.out.done(&format!("job {id} started; {}", wait::how_to_follow(acp, id)), &json!({ "job": id }))?;
        return Ok(None);
    }
    let job = follow(session, acp, id).await?;
    output(&job, "notes")
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
        .for_each(|note| error::say(&format!("note: {note}")));
    for (name, lines) in
        output(&job, "log").as_object().into_iter().flatten().filter(|_| job.state != JobState::Succeeded)
    {
        super::logs::say_last_lines(name, lines.as_array().into_iter().flatten().filter_map(Value::as_str));
    }
    Ok(Some(job))
}

/// Waits until a job has ended or is paused.
pub(super) async fn follow(session: &Session, acp: &Connection, id: Uid) -> Result<Job, Failure> {
    let (progress, service) = (Progress::new(), acp.service(ORCHESTRATOR)?);
    let ended = until_end(&service, id, |news| match news {
        JobNews::Running(job) => progress.show(job),
        JobNews::Waiting => progress.say("waiting for its daemon"),
    });
    let limit = session.timeout().map_or(Duration::MAX, |timeout| timeout.saturating_add(UNDO_RESERVE));
    let (ended, interrupted) = (tokio::time::timeout(limit, ended), tokio::signal::ctrl_c());
    tokio::pin!(ended, interrupted);
    let continues = || format!("job {id} continues; to roll it back: {}", advice(acp, &format!("job cancel {id}")));
    let mut ticks = tokio::time::interval(TICK);
    loop {
        tokio::select! {
            result = &mut ended => return result.unwrap_or_else(|_late| Err(Failure::new(Code::DeadlineExceeded, continues()))),
            _signal = &mut interrupted => return Err(Failure::new(Code::Cancelled, format!("{INTERRUPTED}{}", continues()))),
            _instant = ticks.tick() => progress.tick(),
        }
    }
}

/// Returns a job if it has succeeded, and its error otherwise.
pub(super) fn succeeded(job: Job) -> Result<Job, Failure> {
    match &job.error {
        Some(error) if job.state != JobState::Succeeded => Err(error.to_failure()),
        _ => Ok(job),
    }
}

/// Returns an output of a job; null if there is none.
pub(super) fn output<'a>(job: &'a Job, key: &str) -> &'a Value {
    job.result.as_ref().map_or(&Value::Null, |result| &result[key])
}

/// Returns the sentence that describes the result of a job.
pub(super) fn summary(job: &Job) -> &str {
    output(job, "summary").as_str().unwrap_or_default()
}

/// Cancels the job of an import whose disks could not be sent, and returns the failure.
pub(super) async fn cancel_import(session: &Session, job: Uid, failure: Failure) -> Failure {
    let acp = session.acp();
    let is_undone = acp.call::<Cancel>(ORCHESTRATOR, JobRequest { id: job }).await.is_ok()
        && follow(session, acp, job).await.is_ok_and(|job| job.state == JobState::Cancelled);
    let state =
        if is_undone { "nothing was imported".to_owned() } else { format!("to see the result: acpctl job show {job}") };
    Failure { message: format!("{}; {state}", failure.message), ..failure }
}
