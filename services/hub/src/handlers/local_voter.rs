//! Handlers for this hub's log: creating, preparing and retiring it, and connections from other voters.

use std::sync::Arc;

use acp_base::{Code, Failure, Uid};
use acp_io_daemon::{Call, Caller};
use acp_io_varlink::UpgradedStream;
use acp_wire_api::{Empty, hub as api};
use tokio::time::Instant;

use super::App;
use crate::{
    commit_progress::Report,
    founding::epoch_number,
    log::Replica,
    orders::{OrderError, not_leader},
    peer_request::{PeerReply, PeerRequest, proposed},
    peers::{self, PeerHandler},
};

/// Time limit for processing a request of another hub. The caller has its own deadline.
const ASK_LIMIT: std::time::Duration = std::time::Duration::from_secs(30);

pub(super) async fn found(app: Arc<App>, call: Call<api::Bootstrap>) -> Result<api::BootstrapReply, Failure> {
    app.founding.found(call.request).await
}

pub(super) async fn retire(app: Arc<App>, _call: Call<api::Retire>) -> Result<Empty, Failure> {
    app.founding.retire().await.map(|()| Empty {})
}

pub(super) async fn prepare(app: Arc<App>, call: Call<api::Prepare>) -> Result<api::PrepareReply, Failure> {
    let caller = node(&call.caller)?;
    app.founding.prepare(call.request, caller).await
}

/// Accepts the connection of another controller's hub.
pub(super) async fn raft(
    app: Arc<App>,
    call: Call<api::Raft>,
) -> Result<(Empty, impl FnOnce(UpgradedStream) -> std::pin::Pin<Box<dyn Future<Output = ()> + Send>>), Failure> {
    let from = node(&call.caller)?;
    app.admit(from, &call.request).await?;
    let (tasks, drain) = (app.tasks.clone(), app.drain.clone());
    Ok((Empty {}, move |way: UpgradedStream| -> std::pin::Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(peers::serve(app, from, way, tasks, drain))
    }))
}

fn node(caller: &Caller) -> Result<Uid, Failure> {
    let text = || format!("{} is not a node: only controllers can call this method", caller.actor());
    caller.node().ok_or_else(|| Failure::new(Code::PermissionDenied, text()))
}

impl App {
    /// Checks that a node may connect as a voter: it must be a controller of the same cluster, and not be in an older
    /// epoch.
    async fn admit(&self, from: Uid, request: &api::RaftRequest) -> Result<(), Failure> {
        let denied = |text: &str| Failure::new(Code::PermissionDenied, format!("node {from}: {text}"));
        let (cluster, epoch) = self.part(&self.replica).await?;
        if request.cluster != cluster {
            return Err(denied("it belongs to another cluster"));
        }
        let is_same = request.epoch == epoch;
        if !is_same && epoch_number(&request.epoch) <= epoch_number(&epoch) {
            return Err(denied("its epoch has ended or is not the current one"));
        }
        let snapshot = self.snapshot();
        if snapshot.state.members().is_empty() || !snapshot.is_controller(from) {
            // A prepared hub has no log yet, and one that was offline has an old one. In these cases, the agent's
            // directory decides.
            return self.founding.is_controller_of(cluster, from).await;
        }
        Ok(())
    }

    /// Returns the cluster and epoch of this hub's log, or those that it was prepared for.
    async fn part(&self, replica: &Replica) -> Result<(Uid, String), Failure> {
        let at = *replica.position().borrow();
        if let Some(cluster) = at.cluster {
            return Ok((cluster, at.epoch_text()));
        }
        let prepared = self.local_voter.take().await.prepared.clone();
        prepared.map(|prepared| (prepared.cluster, prepared.epoch)).ok_or_else(crate::local_voter::no_log)
    }

    pub(super) async fn answer(&self, ask: PeerRequest) -> Result<PeerReply, Failure> {
        let deadline = Instant::now() + ASK_LIMIT;
        if !self.local_voter.leads()
            && !matches!(ask, PeerRequest::Keys | PeerRequest::Reach | PeerRequest::RelaySession { .. })
        {
            return Err(not_leader());
        }
        match ask {
            PeerRequest::Propose(request) => self.order(request).await.map(PeerReply::Proposed),
            PeerRequest::ReadIndex => self.linear_here(deadline).await.map(PeerReply::Index),
            PeerRequest::Nodes => self.nodes(&self.snapshot()).map(PeerReply::Nodes),
            PeerRequest::Session { node, request } => {
                self.leases.renew(self, node, request, deadline).await.map(PeerReply::Session)
            }
            PeerRequest::RelaySession { node, request } => {
                super::session::relay(self, node, request).await.map(PeerReply::Session)
            }
            PeerRequest::Transfer { to } => self.transfer_here(to).await.map(|()| PeerReply::Done),
            PeerRequest::Reach => self.reach_voters(deadline).await.map(|()| PeerReply::Done),
            PeerRequest::Time => Ok(PeerReply::Time(self.time_here().await)),
            PeerRequest::Keys => Ok(PeerReply::Keys(self.keys.kept(self).await)),
            PeerRequest::SyncKeys { node, installed } => self.keys_for(node, installed).await.map(PeerReply::Keys),
            PeerRequest::Ring { node, request } => {
                self.verdicts.report(node, &request);
                Ok(PeerReply::Done)
            }
        }
    }

    /// Appends entries. Another hub has already checked the permissions.
    async fn order(&self, request: api::ProposeRequest) -> Result<api::ProposeReply, Failure> {
        let drafts = request.entries.into_iter().map(crate::peer_request::draft).collect::<Result<_, _>>()?;
        match self.orders.order_here(drafts).await {
            Ok(decisions) => Ok(api::ProposeReply { outcomes: decisions.into_iter().map(proposed).collect() }),
            Err(OrderError::NotLeader) => Err(not_leader()),
            Err(OrderError::Failed(failure)) => Err(failure),
        }
    }
}

impl PeerHandler for App {
    async fn raft(&self, from: Uid, frame: Vec<u8>) -> Vec<u8> {
        match self.local_voter.raft() {
            Some(raft) => raft.serve(from, frame).await,
            None => Vec::new(),
        }
    }

    async fn ask(&self, from: Uid, question: Vec<u8>) -> Vec<u8> {
        let unreadable = |error: serde_json::Error| Failure::invalid(format!("malformed request: {error}"));
        let answer = match serde_json::from_slice(&question).map_err(unreadable) {
            // The connection may be older than the removal of its sender from the control plane.
            Ok(PeerRequest::Keys | PeerRequest::SyncKeys { .. }) if !self.snapshot().is_controller(from) => {
                Err(Failure::new(Code::PermissionDenied, format!("node {from} is not a controller")))
            }
            Ok(ask) => self.answer(ask).await,
            Err(failure) => Err(failure),
        };
        // The entries have to be applied there before the caller can continue.
        if let Some(raft) = self.local_voter.raft() {
            raft.hurry(from);
        }
        serde_json::to_vec(&answer).unwrap_or_default()
    }

    fn report(&self, from: Uid, report: &[u8]) {
        match rmp_serde::from_slice::<Report>(report) {
            Ok(report) => self.commit_progress.report(from, report),
            Err(error) => tracing::warn!(%from, %error, "cannot decode the report of a voter"),
        }
    }

    fn checkpoint(&self, from: Uid, checkpoint: &[u8]) {
        match serde_json::from_slice(checkpoint) {
            Ok(checkpoint) => self.commit_progress.receive_checkpoint(checkpoint),
            Err(error) => tracing::warn!(%from, %error, "cannot decode a checkpoint"),
        }
    }
}
