//! Task of the leader that creates the log entries and proposes them to Raft in batches.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use acp_base::{Change, Code, Failure, WallTime};
use acp_core_cdb::State;
use acp_io_failpoint::point;
use acp_io_raft::ProposeError;
use acp_wire_model::entry::{Action, Entry};
use tokio::{sync::mpsc, time::timeout};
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

/// Size of a batch with its rulings, in bytes, after which the other entries go into the next one. A ruling can be much
/// larger than its action, for example with the template of an image.
const RULED_BYTES_MAX: usize = 2 * BYTES_MAX;

/// Time without proposals after which the trial state is freed. Copying the state takes milliseconds.
const TRIAL_IDLE: Duration = Duration::from_secs(10);

/// Proposes entries, one batch at a time.
#[derive(Debug)]
pub(crate) struct Proposer {
    queue: mpsc::Receiver<PendingOrder>,
    /// Proposals from the queue that did not fit into the previous batch.
    waiting: VecDeque<PendingOrder>,
    replica: Replica,
    local_voter: Arc<LocalVoter>,
    clocks: Clocks,
    /// Copy of the state on which entries are decided before they are proposed.
    trial: Option<State>,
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
        Self { queue, waiting: VecDeque::new(), replica, local_voter, clocks, trial: None }
    }

    /// Runs until the daemon is drained.
    pub(crate) async fn run(mut self, drain: CancellationToken) {
        loop {
            let next = match self.waiting.pop_front() {
                Some(next) => Some(next),
                None => tokio::select! {
                    () = drain.cancelled() => return,
                    next = self.next_order() => next,
                },
            };
            let Some(first) = next else { return };
            let round = self.gather(first);
            self.settle(round).await;
        }
    }

    /// Waits for a proposal. Cancel-safe.
    async fn next_order(&mut self) -> Option<PendingOrder> {
        if let Ok(next) = timeout(TRIAL_IDLE, self.queue.recv()).await {
            return next;
        }
        self.trial = None;
        self.queue.recv().await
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
    async fn settle(&mut self, mut round: Round) {
        round.orderings = round.orderings.into_iter().filter_map(|ordering| self.admitted(ordering)).collect();
        if round.orderings.is_empty() {
            return;
        }
        let drafts: Vec<Draft> = round.orderings.iter().flat_map(|ordering| ordering.drafts.iter().cloned()).collect();
        let ordered = self.propose_all(&drafts).await;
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

    async fn propose_all(&mut self, drafts: &[Draft]) -> Result<Vec<Decision>, OrderError> {
        let mut decisions = self.propose(drafts).await?;
        while let Some(rest) = drafts.get(decisions.len()..).filter(|rest| !rest.is_empty()) {
            decisions.extend(self.propose(rest).await.map_err(|_error| {
                let text = "the leader has committed only a part of the changes";
                OrderError::Failed(Failure::unavailable(text).changed(Change::Unknown))
            })?);
        }
        Ok(decisions)
    }

    /// Proposes as many of the first entries as fit into a batch.
    async fn propose(&mut self, drafts: &[Draft]) -> Result<Vec<Decision>, OrderError> {
        let failed = |failure| OrderError::Failed(failure);
        let local_voter = Arc::clone(&self.local_voter);
        let raft = local_voter.raft().ok_or(OrderError::NotLeader)?;
        for _attempt in 0..ATTEMPTS_MAX {
            point("hub.batch.taken").map_err(|injected| failed(injected.into()))?;
            let now = self.now().await;
            let batch = self.stamp(drafts, now)?;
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

    /// Encodes the next batch. Each entry gets its index, its time and its ruling.
    fn stamp(&mut self, drafts: &[Draft], now: WallTime) -> Result<Vec<u8>, OrderError> {
        let previous = self.trial.take();
        let mut trial = self.replica.read(|state| {
            let is_current = |trial: &State| trial.hash() == state.hash() && trial.stalled() == state.stalled();
            previous.filter(is_current).unwrap_or_else(|| state.clone())
        });
        // Time in the log never goes back, whatever the clocks of the leaders show.
        let time = now.max(trial.time());
        let (first, current) = (trial.index() + 1, trial.epoch());
        let (mut entries, mut bytes) = (Vec::with_capacity(drafts.len()), 0);
        for (draft, index) in drafts.iter().zip(first..) {
            let no_epoch = || OrderError::Failed(Failure::precondition("this node's hub has no cluster log"));
            let epoch = draft.epoch.or(current).ok_or_else(no_epoch)?;
            let Draft { actor, request, action, .. } = draft.clone();
            let (entry, _outcome) =
                trial.rule_on_proposal(Entry { index, epoch, time, actor, request, action, ruling: None });
            bytes += entry.len();
            entries.push(Blob(entry));
            if bytes > RULED_BYTES_MAX {
                break;
            }
        }
        self.trial = Some(trial);
        Ok(Batch { first, entries, amendment: None }.encode())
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
