//! Handlers that begin and end the delegations of jobs.
//!
//! **Invariant**: the principal of a delegation comes from the connection, never from the request.

use std::sync::Arc;

use acp_base::{Code, Failure};
use acp_core_membership::Command;
use acp_io_daemon::{Call, PreparedCall, wall_now};
use acp_wire_api::{
    Empty,
    delegation::{DelegateRequest, Delegation, JobAccess, LIFETIME_MS},
    hub as api,
    plan::Plan,
};

use super::App;

pub(super) async fn delegate(app: Arc<App>, call: Call<api::Delegate>) -> Result<PreparedCall<JobAccess>, Failure> {
    let DelegateRequest { job, procedure, node, objects } = call.request;
    let principal = call.caller.principal().filter(|principal| principal.is_delegated && principal.job.is_none());
    let principal =
        principal.ok_or_else(|| denied("only the orchestrator can delegate, with the handle of its caller"))?;
    if principal.via.or_else(|| app.replica.here()) != Some(node) {
        return Err(denied("an orchestrator can only delegate to jobs of its own node"));
    }
    let delegation = Delegation {
        job,
        procedure: procedure.to_string(),
        node,
        principal_kind: principal.kind,
        principal: principal.uid,
        generation: principal.session.map_or(0, |session| session.generation),
        objects,
        expires_ms: wall_now().0.saturating_add(LIFETIME_MS),
    };
    let command = Command::Delegate { delegation };
    app.check_for_plan(&command, &call.context).await?;
    Ok(PreparedCall::new(Plan::default(), async move {
        let after = app.command(command, &call.caller, &call.context).await?;
        Ok(JobAccess { job, min_revision: after.state.revision() })
    }))
}

pub(super) async fn end(app: Arc<App>, call: Call<api::EndDelegation>) -> Result<Empty, Failure> {
    let job = call.request.id;
    let delegations = app.newest(&call.context).await?.state.delegations();
    let Some(delegation) = delegations.iter().find(|delegation| delegation.job == job) else { return Ok(Empty {}) };
    let node = call.caller.node().or_else(|| call.caller.daemon().and(app.replica.here()));
    if node.is_some_and(|node| node != delegation.node) {
        return Err(denied("a node can only end the delegations of its own jobs"));
    }
    app.command(Command::EndDelegation { job }, &call.caller, &call.context).await.map(|_snapshot| Empty {})
}

fn denied(text: &str) -> Failure {
    Failure::new(Code::PermissionDenied, text)
}
