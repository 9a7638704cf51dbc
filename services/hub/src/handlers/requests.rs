//! Handlers for join requests without a token, and the answers of operators.

use std::{sync::Arc, time::Duration};

use acp_base::{Failure, Uid};
use acp_core_membership::{Command, Digest};
use acp_io_daemon::{Call, PreparedCall, Sink, new_uid, wall_now};
use acp_io_pki::Request;
use acp_wire_api::{
    Empty,
    hub::{self as api, JoinAnswer, JoinOutcome},
};
use tokio::time::{Instant, timeout_at};

use super::App;
use crate::{joining_node::VerifiedNewcomer, snapshot::Snapshot};

/// A node that requests to join.
struct Applicant {
    uid: Uid,
    key: Digest,
    request: Request,
}

/// Stores the request, reports that it waits, and finally returns the operator's answer.
pub(super) async fn ask(
    app: Arc<App>,
    call: Call<api::RequestJoin>,
    sink: Sink<api::RequestJoin>,
) -> Result<JoinAnswer, Failure> {
    let outcome = |outcome, request| JoinAnswer { outcome, request, admitted: None };
    let id = new_uid();
    if !app.config.requests {
        return Ok(outcome(JoinOutcome::Disabled, id));
    }
    app.snapshot().authority()?;
    let VerifiedNewcomer { node, request } = VerifiedNewcomer::read(call.request.node)?;
    let asking = Applicant { uid: node.uid, key: node.key, request };
    let until = Instant::now() + Duration::from_millis(call.request.wait_ms);
    let command = Command::Ask { request: id, node, wait_ms: call.request.wait_ms };
    let snapshot = app.command(command, &call.caller, &call.context).await?;
    if asking.is_member(&snapshot) {
        return asking.admitted(&app, &snapshot, JoinOutcome::AlreadyJoined, id).await;
    }
    // A repeated request continues the first one.
    let id = asking.waiting(&snapshot).unwrap_or(id);
    sink.send(outcome(JoinOutcome::Waiting, id)).await?;
    let mut snapshots = app.replica.snapshots();
    // A hub that is no longer a controller does not learn the answer. The node repeats its request at another one.
    let is_dismissed = |snapshot: &Snapshot| !snapshot.here().is_ok_and(|here| snapshot.is_controller(here));
    let answered = snapshots.wait_for(|snapshot| {
        asking.is_member(snapshot) || asking.waiting(snapshot).is_none() || is_dismissed(snapshot)
    });
    let answered = timeout_at(until, answered).await.map(|answered| answered.map(|snapshot| Arc::clone(&snapshot)));
    match answered {
        Err(_late) => Ok(outcome(JoinOutcome::TimedOut, id)),
        Ok(Err(_ending)) => Err(Failure::unavailable("the hub is stopping")),
        Ok(Ok(snapshot)) if is_dismissed(&snapshot) => Err(Failure::unavailable("this node is no longer a controller")),
        Ok(Ok(snapshot)) if asking.is_member(&snapshot) => {
            asking.admitted(&app, &snapshot, JoinOutcome::Admitted, id).await
        }
        Ok(Ok(_snapshot)) => Ok(outcome(JoinOutcome::Rejected, id)),
    }
}

pub(super) async fn list(app: Arc<App>, _call: Call<api::ListRequests>) -> Result<api::ListRequestsReply, Failure> {
    let snapshot = app.snapshot();
    snapshot.directory()?;
    Ok(api::ListRequestsReply { requests: snapshot.state.waiting(wall_now().0) })
}

pub(super) async fn approve(app: Arc<App>, call: Call<api::Approve>) -> Result<PreparedCall<Empty>, Failure> {
    call.caller.check_recent_sign_in("approving a node")?;
    let request = call.request.uid;
    app.prepare(Command::Approve { request }, format!("request {request} is approved"), call.caller, call.context).await
}

pub(super) async fn reject(app: Arc<App>, call: Call<api::Reject>) -> Result<PreparedCall<Empty>, Failure> {
    let request = call.request.uid;
    app.prepare(Command::Reject { request }, format!("request {request} is rejected"), call.caller, call.context).await
}

impl Applicant {
    fn is_member(&self, snapshot: &Snapshot) -> bool {
        snapshot.is_key_of(self.uid, &self.key)
    }

    /// Returns the id of the node's request while it waits for an answer.
    fn waiting(&self, snapshot: &Snapshot) -> Option<Uid> {
        let mut requests = snapshot.state.requests().iter();
        requests.find(|(_, request)| request.node.uid == self.uid && request.node.key == self.key).map(|(uid, _)| *uid)
    }

    async fn admitted(
        &self,
        app: &App,
        snapshot: &Snapshot,
        outcome: JoinOutcome,
        request: Uid,
    ) -> Result<JoinAnswer, Failure> {
        let admitted = Some(app.admitted(snapshot, self.uid, &self.request).await?);
        Ok(JoinAnswer { outcome, request, admitted })
    }
}
