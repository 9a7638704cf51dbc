//! Follows jobs until they end, across restarts of their daemons and of agents.

use std::time::Duration;

use acp_base::{Change, Code, Failure, Uid};
use acp_io_rpc::ServiceClient;
use acp_wire_api::jobs::{Cancel, Get, JobRequest, Watch};
use acp_wire_model::job::{Job, JobState};
use tokio::time::{Instant, sleep, timeout_at};

use crate::Connection;

/// Default time limit for waiting for a job. It is longer than any copy takes, but it ends programs that would wait
/// forever.
pub const JOB_LIMIT: Duration = Duration::from_secs(3600);

/// Delay before a daemon that does not answer is called again.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The jobs of a service.
#[derive(Clone, Copy, Debug)]
pub struct Jobs<'a> {
    connection: &'a Connection,
    owner: &'a str,
}

/// Progress report of a job that is being followed.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum JobNews<'a> {
    /// Current state of the job.
    Running(&'a Job),
    /// The daemon does not answer. The client waits for it to restart.
    Waiting,
}

impl<'a> Jobs<'a> {
    pub(crate) const fn new(connection: &'a Connection, owner: &'a str) -> Self {
        Self { connection, owner }
    }

    /// Returns the current state of a job.
    pub async fn get(self, id: Uid) -> Result<Job, Failure> {
        self.connection.call::<Get>(self.owner, JobRequest { id }).await.map(|reply| reply.job)
    }

    /// Cancels a job. Its changes are reverted.
    pub async fn cancel(self, id: Uid) -> Result<Job, Failure> {
        self.connection.call::<Cancel>(self.owner, JobRequest { id }).await.map(|reply| reply.job)
    }

    /// Waits until the job ends, and returns it if it succeeded. `heard` receives its progress.
    ///
    /// # Errors
    /// The error of the job; `Cancelled`; `DeadlineExceeded` if the job still runs after `limit`.
    pub async fn follow(self, id: Uid, limit: Duration, heard: impl FnMut(JobNews<'_>)) -> Result<Job, Failure> {
        let service = self.connection.service(self.owner)?;
        let ended = timeout_at(Instant::now() + limit, until_end(&service, id, heard)).await;
        let job = ended.unwrap_or_else(|_elapsed| {
            let message = format!("job {id} is still running after {limit:?}");
            Err(Failure::new(Code::DeadlineExceeded, message).changed(Change::Partial))
        })?;
        outcome(job)
    }
}

/// Waits until the job ends or is paused, without a time limit, and returns it whatever its result is. `heard` receives its
/// progress.
///
/// # Errors
/// Errors of the service except `Unavailable`: the job continues when the service has restarted.
pub async fn until_end(service: &ServiceClient, id: Uid, mut heard: impl FnMut(JobNews<'_>)) -> Result<Job, Failure> {
    loop {
        match watch(service, id, &mut heard).await {
            Err(failure) if failure.code == Code::Unavailable => {
                heard(JobNews::Waiting);
                sleep(RETRY_PAUSE).await;
            }
            result => return result,
        }
    }
}

async fn watch(service: &ServiceClient, id: Uid, heard: &mut impl FnMut(JobNews<'_>)) -> Result<Job, Failure> {
    let mut replies = service.stream::<Watch>(JobRequest { id }).await?;
    while let Some(reply) = replies.next().await {
        let job = reply?.job;
        if job.state != JobState::Running {
            return Ok(job);
        }
        heard(JobNews::Running(&job));
    }
    Err(Failure::unavailable("the connection ended before the job was finished"))
}

fn outcome(job: Job) -> Result<Job, Failure> {
    let what = || format!("{} {}", job.verb, job.object_name);
    match job.state {
        JobState::Succeeded => Ok(job),
        JobState::Cancelled => Err(Failure::new(Code::Cancelled, format!("{} was cancelled", what()))),
        JobState::Failed | JobState::Paused => match &job.error {
            Some(error) => Err(error.to_failure().about(&format!("{} {}", job.object_kind, job.object_name))),
            None => Err(Failure::internal(format!("{} failed without a reason", what()))),
        },
        JobState::Running => {
            Err(Failure::internal(format!("{} was reported as finished, but it is still running", what())))
        }
    }
}

#[cfg(test)]
mod tests {
    use acp_wire_model::{Kind, job::JobError};

    use super::*;

    fn job(state: JobState, error: Option<JobError>) -> Job {
        Job {
            id: Uid::from_u128(1),
            verb: "system-start".into(),
            owner: "hypervisor".into(),
            object_kind: Kind::System,
            object_name: "demo".into(),
            state,
            step: String::new(),
            percent: None,
            cancellable: false,
            started_ms: 0,
            ended_ms: None,
            error,
            request_id: None,
            actor: None,
            steps: Vec::new(),
            result: None,
        }
    }

    #[test]
    fn job_state_maps_to_the_result_of_following_it() {
        assert!(outcome(job(JobState::Succeeded, None)).is_ok());
        let lacking = JobError { code: "ResourceExhausted".into(), message: "no memory".into() };
        let failure = outcome(job(JobState::Failed, Some(lacking))).expect_err("failed");
        assert_eq!((failure.code, failure.message.as_str()), (Code::ResourceExhausted, "system demo: no memory"));
        assert_eq!(outcome(job(JobState::Cancelled, None)).expect_err("cancelled").code, Code::Cancelled);
        assert_eq!(outcome(job(JobState::Failed, None)).expect_err("failed").code, Code::Internal);
    }
}
