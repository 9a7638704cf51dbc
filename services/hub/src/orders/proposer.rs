//! Task of the leader that creates the log entries and proposes them to Raft in batches.

use std::{collections::VecDeque, sync::Arc};

use acp_base::{Change, Code, Failure, WallTime};
use acp_core_cdb::encode;
use acp_io_failpoint::point;
use acp_io_raft::ProposeError;
use acp_wire_model::entry::{Action, Entry};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::{BYTES_MAX, Draft, ENTRIES_MAX, OrderError, PendingOrder};
use crate::{
    clocks::Clocks,
    local_voter::LocalVoter,
    log::{Batch, BatchOutcome, Blob, Decision, Replica},
    metrics,
};

/// Maximum number of attempts for a batch. It is created again if an earlier leader's last batch came first. Each such
/// leader has one batch in progress.
const ATTEMPTS_MAX: usize = 8;

/// Proposes entries, one batch at a time.
#[derive(Debug)]
pub(crate) struct Proposer {
    queue: mpsc::Receiver<PendingOrder>,
    /// Proposals from the queue that did not fit into the previous batch.
    waiting: VecDeque<PendingOrder>,
    replica: Replica,
    local_voter: Arc<LocalVoter>,
    clocks: Clocks,
}

/// Content of one batch.
struct Round {
    orderings: Vec<PendingOrder>,
    entries: usize,
    bytes: usize,
}

impl Proposer {
    pub(crate) const fn new(
        queue: mpsc::Receiver<PendingOrder>,
        replica: Replica,
        local_voter: Arc<LocalVoter>,
        clocks: Clocks,
    ) -> Self {
        Self { queue, waiting: VecDeque::new(), replica, local_voter, clocks }
    }

    /// Runs until the daemon is drained.
    pub(crate) async fn run(mut self, drain: CancellationToken) {
        loop {
            let next = match self.waiting.pop_front() {
                Some(next) => Some(next),
                None => tokio::select! {
                    () = drain.cancelled() => return,
                    next = self.queue.recv() => next,
                },
            };
            let Some(first) = next else { return };
            let round = self.gather(first);
            self.settle(round).await;
        }
    }

    /// Collects waiting proposals, up to the limits of a batch.
    fn gather(&mut self, first: PendingOrder) -> Round {
        let mut round = Round { orderings: Vec::new(), entries: 0, bytes: 0 };
        let mut next = Some(first);
        while let Some(ordering) = next {
            let bytes: usize = ordering.drafts.iter().map(|draft| draft.bytes).sum();
            let is_full = round.entries + ordering.drafts.len() > ENTRIES_MAX || round.bytes + bytes > BYTES_MAX;
            if is_full && !round.orderings.is_empty() {
                self.waiting.push_front(ordering);
                break;
            }
            round.entries += ordering.drafts.len();
            round.bytes += bytes;
            // The following entries belong to another epoch, and so to another batch.
            let ends_epoch = ordering.drafts.iter().any(|draft| matches!(draft.action, Action::EndEpoch { .. }));
            round.orderings.push(ordering);
            if ends_epoch {
                break;
            }
            next = self.waiting.pop_front().or_else(|| self.queue.try_recv().ok());
        }
        round
    }

    /// Proposes one batch and answers its callers.
    async fn settle(&self, mut round: Round) {
        round.orderings = round.orderings.into_iter().filter_map(|ordering| self.admitted(ordering)).collect();
        if round.orderings.is_empty() {
            return;
        }
        let drafts: Vec<Draft> = round.orderings.iter().flat_map(|ordering| ordering.drafts.iter().cloned()).collect();
        let ordered = self.propose(&drafts).await;
        if let Ok(decisions) = &ordered {
            metrics::ordered(decisions);
        }
        let mut decisions = ordered.map(Vec::into_iter);
        for PendingOrder { drafts, answer } in round.orderings {
            let result = match &mut decisions {
                Ok(decisions) => Ok(decisions.by_ref().take(drafts.len()).collect()),
                Err(OrderError::NotLeader) => Err(OrderError::NotLeader),
                Err(OrderError::Failed(failure)) => Err(OrderError::Failed(failure.clone())),
            };
            // The caller may have stopped waiting.
            drop(answer.send(result));
        }
    }

    /// Checks that the entries are allowed at the current feature level. Otherwise they are rejected here, because
    /// older versions would stall at them.
    fn admitted(&self, ordering: PendingOrder) -> Option<PendingOrder> {
        let may_occur = |draft: &Draft| self.replica.read(|state| state.may_occur(&draft.action));
        match ordering.drafts.iter().try_for_each(may_occur) {
            Ok(()) => Some(ordering),
            Err(refusal) => {
                let failure = Failure::new(refusal.code, refusal.message);
                // The caller may have stopped waiting.
                drop(ordering.answer.send(Err(OrderError::Failed(failure))));
                None
            }
        }
    }

    async fn propose(&self, drafts: &[Draft]) -> Result<Vec<Decision>, OrderError> {
        let failed = |failure| OrderError::Failed(failure);
        let raft = self.local_voter.raft().ok_or(OrderError::NotLeader)?;
        for _attempt in 0..ATTEMPTS_MAX {
            point("hub.batch.taken").map_err(|injected| failed(injected.into()))?;
            let batch = self.stamp(drafts, self.now().await)?;
            let applied = raft.propose(batch).await.map_err(refused)?;
            point("hub.batch.applied").map_err(|injected| failed(Failure::from(injected).changed(Change::Unknown)))?;
            match applied {
                BatchOutcome::Decided(decisions) => return Ok(decisions),
                BatchOutcome::Void => {}
                BatchOutcome::Stalled(reason) => {
                    let text = format!("the control plane has stopped applying the log: {reason}");
                    return Err(failed(Failure::unavailable(text).changed(Change::Unknown)));
                }
            }
        }
        Err(failed(Failure::unavailable("the entries of other leaders were committed first each time; try again")))
    }

    /// Returns the current time according to a majority of the voters.
    async fn now(&self) -> WallTime {
        let voters = self.local_voter.status().borrow().voters.clone();
        self.clocks.now(self.replica.here(), &voters).await
    }

    fn stamp(&self, drafts: &[Draft], now: WallTime) -> Result<Vec<u8>, OrderError> {
        let at = *self.replica.position().borrow();
        // Time in the log never goes back, whatever the clocks of the leaders show.
        let time = now.max(at.time);
        let first = at.index + 1;
        let entries = drafts.iter().zip(first..).map(|(draft, index)| {
            let no_epoch = || OrderError::Failed(Failure::precondition("this node's hub has no cluster log"));
            let epoch = draft.epoch.or(at.epoch).ok_or_else(no_epoch)?;
            let Draft { actor, request, action, .. } = draft.clone();
            Ok(Blob(encode(&Entry { index, epoch, time, actor, request, action })))
        });
        Ok(Batch { first, entries: entries.collect::<Result<_, _>>()? }.encode())
    }
}

fn refused(error: ProposeError) -> OrderError {
    let failure = |change| Failure::unavailable(error.to_string()).changed(change);
    match &error {
        ProposeError::NotLeader { .. } => OrderError::NotLeader,
        ProposeError::Unknown(_) => OrderError::Failed(failure(Change::Unknown)),
        ProposeError::Full(_) => OrderError::Failed(Failure::new(Code::ResourceExhausted, error.to_string())),
        ProposeError::Failed(_) | ProposeError::Ended => OrderError::Failed(failure(Change::None)),
    }
}
