//! `acpctl job`: follows, resumes and cancels jobs.

use acp_wire_api::{
    Empty,
    agent::ListDelegations,
    hub::EndDelegation,
    jobs::JobRequest,
    orchestrator::{AbandonJob, ORCHESTRATOR, ResumeJob},
};
use serde_json::json;
use std::time::Duration;

use acp_base::{Code, Failure, Uid};
use acp_wire_api::daemons::with_jobs;
use acp_wire_model::Kind;

use super::{in_turn, short_id::select};
use crate::{args::JobVerb, session::Session, wait};

/// Timeout for one service to answer whether a job belongs to it. Then the next service is asked.
const OWNER_LIMIT: Duration = Duration::from_secs(3);

pub(super) async fn run(session: &mut Session, verb: JobVerb) -> Result<u8, Failure> {
    match verb {
        JobVerb::Watch(jobs) => {
            in_turn(session, Kind::Job, &jobs.ids, async |session, one| watch(session, one).await).await
        }
        JobVerb::Cancel { jobs, force: false } => {
            in_turn(session, Kind::Job, &jobs.ids, async |session, one| cancel(session, one).await).await
        }
        JobVerb::Cancel { jobs, force: true } => {
            in_turn(session, Kind::Job, &jobs.ids, async |session, one| abandon(session, one).await).await
        }
        JobVerb::Resume(jobs) => {
            in_turn(session, Kind::Job, &jobs.ids, async |session, one| resume(session, one).await).await
        }
    }
}

async fn resume(session: &mut Session, id: &str) -> Result<u8, Failure> {
    let id = find(session, id).await?;
    session.go_to_object(Kind::Job, &id.to_string()).await?;
    if owner(session, id).await? != ORCHESTRATOR {
        return Err(Failure::precondition(format!("job {id} is not paused")));
    }
    session.call::<ResumeJob>(ORCHESTRATOR, JobRequest { id }).await?;
    watch(session, &id.to_string()).await
}

/// Gives up a procedure. If its node does not answer, only its delegation ends, which frees its objects.
async fn abandon(session: &mut Session, id: &str) -> Result<u8, Failure> {
    let (id, here) = (find(session, id).await?, session.acp().clone());
    let delegations = session.call::<ListDelegations>("agent", Empty {}).await?.delegations;
    let node = delegations
        .iter()
        .find(|delegation| delegation.job == id)
        .and_then(|delegation| delegation.node.to_string().parse().ok());
    session.confirm(&format!("give up job {id} without undoing its steps"))?;
    let there = match &node {
        Some(node) => here.on(Some(node)),
        None => session.go_to_object(Kind::Job, &id.to_string()).await.map(|()| session.acp().clone())?,
    };
    match there.call::<AbandonJob>(ORCHESTRATOR, JobRequest { id }).await {
        Ok(reply) => session
            .out
            .done(reply.job.error.as_ref().map_or("the job has ended", |error| &error.message), &reply.job)?,
        Err(failure)
            if node.is_some()
                && matches!(failure.code, Code::Unavailable | Code::DeadlineExceeded | Code::NotFound) =>
        {
            here.call::<EndDelegation>("hub", JobRequest { id }).await?;
            let text =
                format!("job {id} has lost its rights and its objects; it is not known which steps remain: {failure}");
            session.out.done(&text, &json!({ "id": id }))?;
        }
        Err(failure) => return Err(failure.context("--force only ends procedures, such as an update")),
    }
    Ok(crate::DONE)
}

async fn watch(session: &mut Session, id: &str) -> Result<u8, Failure> {
    let id = find(session, id).await?;
    session.go_to_object(Kind::Job, &id.to_string()).await?;
    let owner = owner(session, id).await?;
    let job = wait::follow(session, owner, id).await?;
    let lines = [format!("{} {} succeeded", job.verb, job.object_name), super::procedure::summary(&job).to_owned()];
    session.out.done(lines.join("\n").trim_end(), &job)?;
    Ok(crate::DONE)
}

async fn cancel(session: &mut Session, id: &str) -> Result<u8, Failure> {
    let id = find(session, id).await?;
    session.go_to_object(Kind::Job, &id.to_string()).await?;
    let owner = owner(session, id).await?;
    let job = session.acp().jobs(owner).cancel(id).await?;
    session.out.done(&format!("{} {} is being cancelled", job.verb, job.object_name), &job)?;
    Ok(crate::DONE)
}

/// Returns the job with this ID, or the only one whose ID begins or ends with this text.
pub(super) async fn find(session: &Session, text: &str) -> Result<Uid, Failure> {
    if let Ok(id) = text.parse() {
        return Ok(id);
    }
    let jobs = session.list(Kind::Job, Vec::new()).await?;
    let names: Vec<_> = jobs.iter().map(|job| job.name.as_str()).collect();
    select(&names, text, "job", "job list")?
        .parse()
        .map_err(|error| Failure::internal(format!("a job's id is none: {error}")))
}

/// Returns the service that runs a job. The services are asked directly, because a new job may not be in the cluster
/// database yet.
async fn owner(session: &Session, id: Uid) -> Result<&'static str, Failure> {
    let limit = session.timeout().map_or(OWNER_LIMIT, |given| given.min(OWNER_LIMIT));
    let (mut silent, acp) = (None, session.acp().timeout(limit));
    for owner in with_jobs() {
        match acp.jobs(owner).get(id).await {
            Ok(_) => return Ok(owner),
            Err(failure) if failure.code == Code::NotFound => {}
            Err(failure) => silent = Some(failure),
        }
    }
    Err(silent.unwrap_or_else(|| Failure::not_found(format!("there is no job {id}; see: acpctl job list"))))
}
