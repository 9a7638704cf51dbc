//! Handlers for keep-alives and failure detection reports of nodes.

use std::sync::Arc;

use acp_base::{Code, Failure, Uid};
use acp_io_daemon::{Call, Caller};
use acp_wire_api::{Empty, hub as api};
use tokio::time::Instant;

use super::App;
use crate::{
    peer_request::{PeerReply, PeerRequest},
    peers::AskError,
};

/// Maximum number of other nodes in a ring.
const STATES_MAX: usize = 63;

pub(super) async fn report_ring(app: Arc<App>, call: Call<api::ReportRing>) -> Result<Empty, Failure> {
    let (node, request) = (app.member(&call.caller)?, call.request);
    if request.states.len() > STATES_MAX {
        return Err(Failure::invalid(format!("states: at most {STATES_MAX} are allowed")));
    }
    app.pass_on(PeerRequest::Ring { node, request }, call.context.deadline).await.map(|_done| Empty {})
}

pub(super) async fn keep_alive(app: Arc<App>, call: Call<api::KeepAlive>) -> Result<Empty, Failure> {
    let node = app.member(&call.caller)?;
    app.presence.heard(node);
    Ok(Empty {})
}

impl App {
    /// Returns the calling member.
    pub(super) fn member(&self, caller: &Caller) -> Result<Uid, Failure> {
        let snapshot = self.snapshot();
        let node = Self::calling_node(&snapshot, caller)?;
        match snapshot.state.members().contains_key(&node) {
            true => Ok(node),
            false => {
                Err(Failure::new(Code::PermissionDenied, format!("{} is not a member of the cluster", caller.actor())))
            }
        }
    }

    /// Answers the request if this hub leads, otherwise forwards it to the leader. There is only one attempt, because
    /// the node repeats its report soon.
    pub(super) async fn pass_on(&self, ask: PeerRequest, deadline: Instant) -> Result<PeerReply, Failure> {
        let Some(to) = self.local_voter.leader(deadline).await?.elsewhere else { return self.answer(ask).await };
        self.local_voter.peers().ask(to, &ask, deadline).await.map_err(|error| match error {
            AskError::NotSent => Failure::unavailable("cannot reach the leader's hub"),
            AskError::Lost(reason) => Failure::unavailable(format!("the leader did not answer: {reason}")),
            AskError::Answered(failure) => failure,
        })
    }
}
