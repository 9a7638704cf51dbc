//! Appends entries to the log, directly if this hub leads, otherwise through the leader.
//!
//! **Invariants**: one batch is in progress at a time, so the index of an entry is known when it is created. A failure
//! always states correctly whether anything may have changed: nothing if no leader has accepted the entries, unknown if
//! one has accepted but not confirmed them.

mod proposer;

use std::sync::Arc;

use acp_base::{Change, Code, EpochId, Failure};
use acp_wire_api::hub::{Proposal, ProposeRequest};
use acp_wire_model::entry::Action;
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, timeout_at},
};

pub(crate) use proposer::Proposer;

use crate::{
    degraded::DegradationMonitor,
    local_voter::{Leader, LocalVoter},
    log::Decision,
    peer_request::{PeerReply, PeerRequest},
    peers::AskError,
};

/// Maximum number of entries in a proposal or batch.
pub(crate) const ENTRIES_MAX: usize = 512;

/// Maximum size of the entries in a proposal or batch, in bytes.
pub(crate) const BYTES_MAX: usize = 1 << 20;

/// Maximum number of proposals that wait for a batch. Beyond that, callers wait. A thousand writers fill two batches.
pub(crate) const QUEUE_MAX: usize = 1_024;

/// A log entry without index, time and epoch.
#[derive(Clone, Debug)]
pub(crate) struct Draft {
    /// User or service that requested the change.
    pub(crate) actor: String,
    /// ID of the request that caused it.
    pub(crate) request: String,
    /// The action of the entry.
    pub(crate) action: Action,
    /// New epoch, only for the entry that creates a cluster.
    pub(crate) epoch: Option<EpochId>,
    /// Approximate size in bytes.
    pub(crate) bytes: usize,
}

impl Draft {
    /// Creates an entry for the current epoch.
    pub(crate) fn new(actor: &str, request: &str, action: Action) -> Self {
        let bytes = serde_json::to_vec(&action).map_or(0, |text| text.len());
        Self::of_size(actor.to_owned(), request.to_owned(), action, bytes)
    }

    /// Does the same with an action whose size as JSON is known.
    pub(crate) const fn of_size(actor: String, request: String, action: Action, bytes: usize) -> Self {
        Self { actor, request, action, epoch: None, bytes }
    }

    /// Converts the entry to the form that is sent to the leader.
    fn proposal(&self) -> Result<Proposal, Failure> {
        let action = serde_json::to_value(&self.action).map_err(|error| Failure::internal(error.to_string()))?;
        Ok(Proposal { actor: self.actor.clone(), request: self.request.clone(), action })
    }
}

/// Reason why entries were not appended here.
#[derive(Debug)]
pub(crate) enum OrderError {
    /// This hub does not lead. Nothing was changed.
    NotLeader,
    /// The failure states whether anything was changed.
    Failed(Failure),
}

/// Entries with the caller that waits for the result.
#[derive(Debug)]
pub(crate) struct PendingOrder {
    drafts: Vec<Draft>,
    answer: oneshot::Sender<Result<Vec<Decision>, OrderError>>,
}

/// Appends entries to the log. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Orders {
    queue: mpsc::Sender<PendingOrder>,
    local_voter: Arc<LocalVoter>,
    degraded: DegradationMonitor,
}

impl Orders {
    pub(crate) const fn new(
        queue: mpsc::Sender<PendingOrder>,
        local_voter: Arc<LocalVoter>,
        degraded: DegradationMonitor,
    ) -> Self {
        Self { queue, local_voter, degraded }
    }

    /// Returns the leader. Waits for one until the deadline, but only while one can be expected.
    pub(crate) async fn leader(&self, deadline: Instant) -> Result<Leader, Failure> {
        self.unless_hopeless(self.local_voter.leader(deadline)).await
    }

    /// Waits a moment for another leader, but only while one can be expected.
    pub(crate) async fn pause(&self, deadline: Instant) -> Result<(), Failure> {
        self.unless_hopeless(self.local_voter.pause(deadline)).await
    }

    async fn unless_hopeless<T>(&self, waiting: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
        tokio::select! {
            biased;
            done = waiting => done,
            hopeless = self.degraded.lasting() => Err(hopeless),
        }
    }

    /// Appends entries through the leader, and waits for one if necessary. Returns a decision for each entry.
    pub(crate) async fn order(&self, drafts: Vec<Draft>, deadline: Instant) -> Result<Vec<Decision>, Failure> {
        loop {
            let leader = self.leader(deadline).await?;
            let tried = match leader.elsewhere {
                None => self.order_here(drafts.clone()).await,
                Some(to) => {
                    let entries = drafts.iter().map(Draft::proposal).collect::<Result<_, _>>()?;
                    let ask = PeerRequest::Propose(ProposeRequest { entries });
                    match self.local_voter.peers().ask(to, &ask, deadline).await {
                        Ok(PeerReply::Proposed(reply)) => return crate::peer_request::decisions(reply),
                        Ok(_other) => return Err(Failure::internal("unexpected answer from the leader's hub")),
                        Err(error) => Err(passed(error)),
                    }
                }
            };
            match tried {
                Ok(decisions) => return Ok(decisions),
                Err(OrderError::Failed(failure)) => return Err(failure),
                Err(OrderError::NotLeader) => self.pause(deadline).await?,
            }
        }
    }

    /// Appends one entry. Returns its index, or why it was rejected.
    pub(crate) async fn order_one(&self, draft: Draft, deadline: Instant) -> Result<u64, Failure> {
        let decisions = self.order(vec![draft], deadline).await?;
        let decision =
            decisions.into_iter().next().ok_or_else(|| Failure::internal("the result of an entry is missing"))?;
        match decision.refused {
            None => Ok(decision.index),
            Some(refusal) => Err(Failure::new(refusal.code, refusal.message)),
        }
    }

    /// Appends entries if this hub leads.
    pub(crate) async fn order_here(&self, drafts: Vec<Draft>) -> Result<Vec<Decision>, OrderError> {
        let ending = |change| OrderError::Failed(Failure::unavailable("the hub is stopping").changed(change));
        let (answer, answered) = oneshot::channel();
        let sent = self.queue.send(PendingOrder { drafts, answer }).await;
        sent.map_err(|_unsent| ending(Change::None))?;
        answered.await.map_err(|_dropped| ending(Change::Unknown))?
    }
}

/// Converts the error of a forwarded proposal.
fn passed(error: AskError) -> OrderError {
    match error {
        AskError::NotSent => OrderError::NotLeader,
        AskError::Lost(reason) => {
            let text = format!("the leader did not confirm the change: {reason}");
            OrderError::Failed(Failure::unavailable(text).changed(Change::Unknown))
        }
        AskError::Answered(failure) if is_not_leader(&failure) => OrderError::NotLeader,
        AskError::Answered(failure) => OrderError::Failed(failure),
    }
}

/// Failure for callers that take this hub for the leader.
pub(crate) fn not_leader() -> Failure {
    Failure::new(Code::Conflict, "this hub is not the leader")
}

fn is_not_leader(failure: &Failure) -> bool {
    failure.code == Code::Conflict && failure.changed == Change::None
}

/// Waits for a result until the deadline.
pub(crate) async fn until<T>(deadline: Instant, what: &str, work: impl Future<Output = T>) -> Result<T, Failure> {
    timeout_at(deadline, work)
        .await
        .map_err(|_late| Failure::new(Code::DeadlineExceeded, format!("{what} within the time limit")))
}
