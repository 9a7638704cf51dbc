//! Sends writes to a hub.
//!
//! Proposals wait in one bounded queue. A few lanes take everything that waits there as one batch. Each lane sends one
//! batch at a time, so the next batch is collected while a hub processes the previous one. The preferred hub is the one
//! that the follower uses.
//!
//! Not part of this module: waiting until this node's replica has applied the entry, which the handler does.
//!
//! **Invariant**: a batch is sent again only if it is certainly not in the log. Otherwise, its callers learn that the
//! result is unknown.

use std::{sync::Arc, time::Duration};

use acp_base::{Change, Code, Failure, Party};
use acp_io_daemon::Tasks;
use acp_io_failpoint::point;
use acp_io_rpc::{Client, Conversation};
use acp_io_varlink::CallContext;
use acp_wire_api::{
    Method,
    hub::{Proposal, ProposalResult, Propose, ProposeReply, ProposeRequest, ReadIndex},
};
use tokio::{
    sync::{Mutex, mpsc, oneshot, watch},
    time::{Instant, sleep, timeout_at},
};
use tokio_util::sync::CancellationToken;

use crate::{
    follower_status::FollowerHandle,
    peers::Peers,
    source::{Source, hubs},
};

/// Maximum number of waiting proposals. Beyond that, callers wait. A slow disk needs a second for a thousand writes.
pub(crate) const PROPOSALS_MAX: usize = 1_024;

/// Maximum number of proposals in one batch, which needs one sync of the disk. This is the limit of the hub.
const BATCH_MAX: usize = 512;

/// Size in bytes as JSON at which a batch is closed. With the largest possible proposal added, a call stays below 1
/// MiB.
const BATCH_BYTES: usize = 512 << 10;

/// Maximum number of batches at once: one is processed, one is being sent, and one is answered. More lanes would only
/// make the batches smaller.
const LANES: usize = 3;

/// Time limit to connect to a hub.
const REACH_MAX: Duration = Duration::from_secs(2);

/// The same limit after one hub has reported that there is no quorum. Another hub may still have one, but is not waited
/// for as long.
const REACH_HOPELESS_MAX: Duration = Duration::from_millis(250);

/// Time limit until a batch is in the log: enough for an election and a slow disk.
const ORDER_MAX: Duration = Duration::from_secs(10);

/// Pause before the hubs are tried again after none of them could process the batch.
const ROUND_PAUSE: Duration = Duration::from_millis(100);

/// Time that must be left for another round. A round that runs into the deadline would replace the reason for the refusal
/// with a timeout, whose outcome is unknown.
const ROUND_MIN: Duration = Duration::from_secs(1);

/// A proposal and its caller.
#[derive(Debug)]
pub(crate) struct PendingProposal {
    /// The proposed action.
    pub(crate) proposal: Proposal,
    /// Size as JSON, in bytes.
    pub(crate) bytes: usize,
    /// Receives the index of the entry.
    pub(crate) answer: ProposalReplySender,
}

/// Result of a proposal.
#[derive(Clone, Debug)]
pub(crate) struct ProposalOutcome {
    /// Index of the entry, or 0 if the proposal is not in the log.
    pub(crate) index: u64,
    /// Reason why it was rejected.
    pub(crate) refused: Option<Failure>,
}

/// Receives the result. A failure means that the proposal is not in the log, or that this is unknown.
type ProposalReplySender = oneshot::Sender<Result<ProposalOutcome, Failure>>;

/// Client for the hubs. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Hubs {
    client: Client,
    peers: watch::Receiver<Arc<Peers>>,
    following: FollowerHandle,
}

/// An open connection to a hub, reused for the next batch.
pub(crate) type CachedConnection = Option<(Source, Conversation)>;

impl Hubs {
    pub(crate) const fn new(client: Client, peers: watch::Receiver<Arc<Peers>>, following: FollowerHandle) -> Self {
        Self { client, peers, following }
    }

    /// Returns all hubs. The one that the follower uses comes first, because it answers.
    fn all(&self) -> Vec<Source> {
        let mut hubs = hubs(&self.peers.borrow());
        if let Some(followed) = self.following.status().source.filter(Source::is_hub) {
            hubs.retain(|hub| *hub != followed);
            hubs.insert(0, followed);
        }
        hubs
    }

    /// Returns an index that includes all confirmed changes.
    pub(crate) async fn read_index(&self) -> Result<u64, Failure> {
        self.ask::<ReadIndex>(acp_wire_api::Empty {}).await.map(|reply| reply.index)
    }

    /// Returns the answer of the first hub that answers.
    pub(crate) async fn ask<M: Method>(&self, request: M::Request) -> Result<M::Reply, Failure>
    where
        M::Request: Clone,
    {
        let mut failure = nobody();
        for hub in self.all() {
            match hub.service(&self.client).deadline(REACH_MAX).call::<M>(request.clone()).await {
                Ok(reply) => return Ok(reply),
                Err(refusal) => failure = refusal,
            }
        }
        Err(failure)
    }

    /// Proposes entries to one of the hubs.
    pub(crate) async fn propose(
        &self,
        request: &ProposeRequest,
        kept: &mut CachedConnection,
    ) -> Result<ProposeReply, Failure> {
        let deadline = Instant::now() + ORDER_MAX;
        loop {
            let (mut failure, mut hopeless) = (nobody(), None);
            for hub in self.all() {
                let reach = if hopeless.is_none() { REACH_MAX } else { REACH_HOPELESS_MAX };
                match self.propose_to(hub, request, kept, reach, deadline).await {
                    Err(refusal) if may_be_asked_elsewhere(&refusal) => {
                        hopeless =
                            hopeless.or_else(|| (refusal.responsible == Party::Operator).then(|| refusal.clone()));
                        failure = refusal;
                    }
                    settled => return settled,
                }
            }
            if let Some(hopeless) = hopeless {
                return Err(hopeless);
            }
            if Instant::now() + ROUND_PAUSE + ROUND_MIN >= deadline {
                return Err(failure);
            }
            sleep(ROUND_PAUSE).await;
        }
    }

    async fn propose_to(
        &self,
        hub: Source,
        request: &ProposeRequest,
        kept: &mut CachedConnection,
        reach: Duration,
        deadline: Instant,
    ) -> Result<ProposeReply, Failure> {
        let mut conversation = match kept.take().filter(|(of, _)| *of == hub) {
            Some((_, conversation)) if !is_closed(&conversation).await => conversation,
            _ => {
                let left = deadline.saturating_duration_since(Instant::now()).min(reach);
                hub.service(&self.client).deadline(left).conversation().await?
            }
        };
        let left_ms = deadline.saturating_duration_since(Instant::now()).as_millis();
        let deadline_ms = Some(u64::try_from(left_ms).unwrap_or(u64::MAX));
        let context = CallContext { deadline_ms, ..CallContext::default() };
        match timeout_at(deadline, conversation.call::<Propose>(request, context)).await {
            Ok(Ok(reply)) => {
                *kept = Some((hub, conversation));
                Ok(reply)
            }
            Ok(Err(failure)) => Err(failure),
            Err(_elapsed) => {
                let text = format!("{hub} has not committed the change within {ORDER_MAX:?}; it may still do so");
                Err(Failure::new(Code::DeadlineExceeded, text).changed(Change::Unknown))
            }
        }
    }
}

/// Returns whether this hub has certainly not processed the batch but another one may.
fn may_be_asked_elsewhere(refusal: &Failure) -> bool {
    refusal.changed == Change::None && matches!(refusal.code, Code::Unavailable | Code::DeadlineExceeded)
}

/// Returns whether the hub has closed the idle connection.
async fn is_closed(conversation: &Conversation) -> bool {
    tokio::select! {
        biased;
        () = conversation.closed() => true,
        () = std::future::ready(()) => false,
    }
}

fn nobody() -> Failure {
    Failure::unavailable("this node knows no controller")
}

/// Sends proposals in batches.
#[derive(Debug)]
pub(crate) struct Proposer {
    hubs: Hubs,
    queue: Mutex<mpsc::Receiver<PendingProposal>>,
}

impl Proposer {
    /// Starts the lanes. They run until the daemon is drained.
    pub(crate) fn start(hubs: Hubs, queue: mpsc::Receiver<PendingProposal>, tasks: &Tasks, drain: &CancellationToken) {
        let proposer = Arc::new(Self { hubs, queue: Mutex::new(queue) });
        for _lane in 0..LANES {
            tasks.spawn("proposer", Arc::clone(&proposer).run(drain.clone()));
        }
    }

    async fn run(self: Arc<Self>, drain: CancellationToken) {
        let mut kept = None;
        loop {
            let batch = tokio::select! {
                () = drain.cancelled() => return,
                batch = self.gather() => batch,
            };
            if batch.is_empty() {
                return;
            }
            self.settle(batch, &mut kept).await;
        }
    }

    /// Collects waiting proposals, up to the limits of a batch.
    async fn gather(&self) -> Vec<PendingProposal> {
        let mut queue = self.queue.lock().await;
        let Some(first) = queue.recv().await else { return Vec::new() };
        let mut bytes = first.bytes;
        let mut batch = vec![first];
        while batch.len() < BATCH_MAX
            && bytes < BATCH_BYTES
            && let Ok(next) = queue.try_recv()
        {
            bytes += next.bytes;
            batch.push(next);
        }
        batch
    }

    /// Sends one batch and answers its callers. A caller may have stopped waiting.
    async fn settle(&self, batch: Vec<PendingProposal>, kept: &mut CachedConnection) {
        let (entries, answers): (Vec<_>, Vec<_>) =
            batch.into_iter().map(|asked| (asked.proposal, asked.answer)).unzip();
        let taken = point("cluster.write.taken").map_err(Failure::from);
        let reply = match taken {
            Ok(()) => self.hubs.propose(&ProposeRequest { entries }, kept).await,
            Err(failure) => Err(failure),
        };
        match reply {
            Ok(reply) if reply.outcomes.len() == answers.len() => {
                for (answer, outcome) in answers.into_iter().zip(reply.outcomes) {
                    drop(answer.send(Ok(settled(outcome))));
                }
            }
            Ok(reply) => {
                let text = format!("the hub answered {} of {} proposals", reply.outcomes.len(), answers.len());
                turn_away(answers, &Failure::internal(text).changed(Change::Unknown));
            }
            Err(failure) => turn_away(answers, &failure),
        }
    }
}

fn turn_away(answers: Vec<ProposalReplySender>, failure: &Failure) {
    for answer in answers {
        drop(answer.send(Err(failure.clone())));
    }
}

/// Converts the hub's answer to the result of a proposal.
pub(crate) fn settled(outcome: ProposalResult) -> ProposalOutcome {
    let ProposalResult { index, code, refused } = outcome;
    let refused = match refused {
        None if index > 0 => None,
        None => {
            let text = "the hub's answer to a proposal contains no result";
            Some(Failure::internal(text).changed(Change::Unknown))
        }
        Some(reason) => {
            let code = code.as_deref().and_then(Code::from_name).unwrap_or(Code::Internal);
            Some(Failure::new(code, reason))
        }
    };
    ProposalOutcome { index, refused }
}
