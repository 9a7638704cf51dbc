//! The commands `undo` and `proposal approve`: each shows the plan that the cluster has made, asks, and runs its job.

use acp_base::{Failure, Name};
use acp_wire_api::{
    Method,
    cluster::{ApproveProposalRequest, UndoChangesRequest},
    jobs::StartedJob,
    orchestrator::{ApproveProposal, ORCHESTRATOR, UndoChanges},
};

use super::procedure;
use crate::{args::UndoArgs, error, plan, session::Session};

pub(super) async fn undo(
    session: &mut Session,
    UndoArgs { by, since, partial, data }: UndoArgs,
) -> Result<u8, Failure> {
    let (question, nothing) =
        (format!("undo these changes of {by}"), format!("{by} has no changes to undo in this time"));
    run::<UndoChanges>(session, UndoChangesRequest { by, since_ms: since.millis(), partial, data }, &question, &nothing)
        .await
}

pub(super) async fn approve(session: &mut Session, name: Name) -> Result<u8, Failure> {
    let question = format!("approve proposal {name}");
    run::<ApproveProposal>(session, ApproveProposalRequest { name }, &question, "there is nothing to do").await
}

async fn run<M: Method<Request: Clone, Reply = StartedJob>>(
    session: &mut Session,
    request: M::Request,
    question: &str,
    nothing: &str,
) -> Result<u8, Failure> {
    let (acp, mut lines) = (session.patient(), Vec::new());
    if !session.is_plan() {
        lines = plan::lines(&acp.service(ORCHESTRATOR)?.plan::<M>(request.clone()).await?);
        lines.iter().for_each(|line| error::say(line));
        if lines.iter().any(|line| !line.starts_with("note: ")) {
            session.confirm(question)?;
        }
    }
    let started = session.patiently(&acp).call::<M>(ORCHESTRATOR, request).await?;
    let notes = started.notes.iter().map(|note| format!("note: {note}"));
    notes.filter(|note| !lines.contains(note)).for_each(|note| error::say(&note));
    match started.job {
        Some(id) => {
            let job = procedure::succeeded(procedure::follow(session, &acp, id).await?)?;
            session.out.done(procedure::summary(&job), &job)
        }
        None => session.out.done(nothing, &serde_json::json!({})),
    }
    .map(|()| crate::DONE)
}
