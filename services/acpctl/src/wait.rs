//! Waiting for jobs, with a progress display.

use acp_base::{Change, Code, Failure, Uid};
use acp_client::{Connection, JOB_LIMIT, JobNews};
use acp_wire_api::jobs::StartedJob;
use acp_wire_model::job::Job;
use serde_json::json;
use tokio::time::interval;

use crate::{
    args::Wait,
    progress::{Progress, TICK},
    session::{Session, advice},
};

/// Finishes a command that has started a job of `owner`. Waits for the job unless `--no-wait` is given, and prints the
/// result or how to follow the job.
pub(crate) async fn conclude(
    session: &mut Session,
    owner: &str,
    started: StartedJob,
    wait: Wait,
    done: &str,
) -> Result<u8, Failure> {
    let acp = session.acp().clone();
    conclude_there(session, &acp, owner, started, wait, done).await
}

/// Same as [`conclude`], for a job on the node of this connection.
pub(crate) async fn conclude_there(
    session: &mut Session,
    acp: &Connection,
    owner: &str,
    started: StartedJob,
    wait: Wait,
    done: &str,
) -> Result<u8, Failure> {
    let Some(id) = started.job else {
        session.out.done(done, &json!({ "job": null }))?;
        return Ok(crate::DONE);
    };
    if !wait.no_wait {
        let job = follow_there(session, acp, owner, id).await?;
        session.out.done(done, &job)?;
    } else {
        let sentence = format!("job {id} started; {}", how_to_follow(acp, id));
        session.out.done(&sentence, &json!({ "job": id }))?;
    }
    Ok(crate::DONE)
}

/// Waits for the end of a job. Returns an error if the job fails.
pub(crate) async fn follow(session: &Session, owner: &str, id: Uid) -> Result<Job, Failure> {
    follow_there(session, session.acp(), owner, id).await
}

/// Same as [`follow`], for a job on the node of this connection.
pub(crate) async fn follow_there(session: &Session, acp: &Connection, owner: &str, id: Uid) -> Result<Job, Failure> {
    let progress = Progress::new();
    let jobs = acp.jobs(owner);
    let ended = jobs.follow(id, session.timeout().unwrap_or(JOB_LIMIT), |news| match news {
        JobNews::Running(job) => progress.show(job),
        JobNews::Waiting => progress.say("waiting for its daemon"),
    });
    tokio::pin!(ended);
    let mut ticks = interval(TICK);
    let ended = loop {
        tokio::select! {
            result = &mut ended => break result,
            _instant = ticks.tick() => progress.tick(),
        }
    };
    ended.map_err(|failure| match (failure.code, failure.changed) {
        (Code::DeadlineExceeded, Change::Partial) => {
            let message = format!("{}; {}", failure.message, how_to_follow(acp, id));
            Failure { message, ..failure }
        }
        _ => failure,
    })
}

/// Returns a hint how to follow a job.
pub(crate) fn how_to_follow(acp: &Connection, id: Uid) -> String {
    format!("follow it with: {}", advice(acp, &format!("job watch {id}")))
}
