//! Operations on jobs.

use acp_base::{Code, Failure, Uid};
use acp_client::until_end;
use acp_wire_api::{
    Method,
    jobs::JobReply,
    orchestrator::{AbandonJob, ORCHESTRATOR, ResumeJob},
};
use acp_wire_api::{
    cluster,
    daemons::with_jobs,
    framework::{ReadLog, ReadLogRequest},
    jobs::{Cancel, Get, JobRequest, Watch},
};
use acp_wire_model::{Kind, job::Job};
use tokio::time::timeout_at;

use super::{
    services::LogTail,
    views::{self, list},
};
use crate::{
    call::Call,
    events::{EventText, Events},
    limits::{ANSWER_RESERVE, LINES_OF_JOBS},
    operation::Operation,
    parameter,
    response::OkResponse,
};

pub(super) fn operations() -> Vec<Operation> {
    let all = vec![
        Operation::get(
            "/jobs",
            "listJobs",
            "Lists the jobs of all nodes, or of the one in the path.",
            list::<views::Job>,
        )
        .selected()
        .takes(&[&parameter::FIELDS])
        .calls::<cluster::List>(),
        Operation::of::<Get, _, _, _>(|call, _job| show(call)),
        Operation::get(
            "/jobs/{uid}/log",
            "getJobLog",
            "Returns the lines about a job and its object in the log of the service that executes it.",
            log,
        )
        .calls::<ReadLog>(),
        Operation::of::<Cancel, _, _, _>(cancel),
        Operation::of::<ResumeJob, _, _, _>(decide::<ResumeJob>),
        Operation::of::<AbandonJob, _, _, _>(decide::<AbandonJob>),
        Operation::get("/jobs/{uid}/watch", "watchJob", "Streams the progress of a job until it has finished.", watch)
            .watch()
            .calls::<Watch>(),
    ];
    all.into_iter().map(Operation::of_node).collect()
}

async fn show(mut call: Call) -> Result<OkResponse<Job>, Failure> {
    Ok(OkResponse(find(&mut call).await?.1))
}

async fn log(mut call: Call) -> Result<OkResponse<LogTail>, Failure> {
    let (owner, job) = find(&mut call).await?;
    let words = [job.id.to_string(), format!("\"{}\"", job.object_name)];
    let request = ReadLogRequest { name: owner.to_owned(), lines: LINES_OF_JOBS, follow: false, log: None };
    LogTail::read(&call, request, |line| words.iter().any(|word| line.contains(word))).await.map(OkResponse)
}

/// Returns the job after it has undone its changes, or its state shortly before the timeout of the request.
async fn cancel(mut call: Call, request: JobRequest) -> Result<OkResponse<Job>, Failure> {
    let (owner, _job) = find(&mut call).await?;
    let job = call.service(owner).call::<Cancel>(request).await?.job;
    if !call.wait()? {
        return Ok(OkResponse(job));
    }
    let until = call.until.checked_sub(ANSWER_RESERVE).unwrap_or(call.until);
    let ended = timeout_at(until, until_end(&call.service(owner), job.id, |_news| {})).await;
    ended.unwrap_or(Ok(job)).map(OkResponse)
}

/// Resumes or abandons a procedure, and returns the job without waiting for it.
async fn decide<M: Method<Request = JobRequest, Reply = JobReply>>(
    mut call: Call,
    request: JobRequest,
) -> Result<OkResponse<Job>, Failure> {
    if find(&mut call).await?.0 != ORCHESTRATOR {
        return Err(Failure::precondition(format!("job {} is not a procedure: it can only be cancelled", request.id)));
    }
    call.ask::<M>(request).await.map(|reply| OkResponse(reply.job))
}

async fn watch(mut call: Call) -> Result<Events, Failure> {
    let permit = call.app.watches.open(call.identity.as_deref())?;
    let (owner, job) = find(&mut call).await?;
    let replies = call.service(owner).stream::<Watch>(JobRequest { id: job.id }).await?;
    let render = |reply: &JobReply, out: &mut EventText| {
        out.event("job", None, &reply.job);
        if reply.job.state.is_final() {
            out.event("ended", None, &reply.job.state);
        }
    };
    Events::start(&call, permit, replies, render).await
}

/// Finds a job and the service that runs it. The services are asked directly, because a new job may not be in the
/// cluster database yet. Unless the request names a node, it goes to the node of the job from now on.
async fn find(call: &mut Call) -> Result<(&'static str, Job), Failure> {
    let id: Uid = call.path("uid")?;
    if call.node.is_none()
        && let Some(node) = call.acp().objects().node_of(Kind::Job, &id.to_string()).await?
    {
        call.go_to(node);
    }
    let mut silent = None;
    for owner in with_jobs() {
        match call.service(owner).call::<Get>(JobRequest { id }).await {
            Ok(reply) => return Ok((owner, reply.job)),
            Err(failure) if failure.code == Code::NotFound => {}
            Err(failure) => silent = Some(failure),
        }
    }
    Err(silent.unwrap_or_else(|| Failure::not_found(format!("there is no job {id}"))))
}
