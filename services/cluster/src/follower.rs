//! Follows a log: verifies the received entries and passes them to the replica. This is a single task.
//!
//! The follower has one stream at a time, to the preferred source among those that answer: this node's own hub if it
//! has one, then another controller's hub, then another node. It leaves a source that is silent, ends the stream or
//! sends invalid data, and a source without a quorum if another one has a quorum. It returns to a preferred source as
//! soon as that answers.
//!
//! **Invariants**: there is one source at a time; the replica receives each entry once and in order; a failing disk
//! delays entries but loses none.

pub(crate) mod choice;
mod leave_reason;
mod search;
mod storing;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use acp_base::Failure;
use acp_core_cdb::{Hash, State};
use acp_io_log_store::StoreError;
use acp_io_rpc::Client;
use acp_wire_api::cluster::{Checkpoint, ControllerKey, FollowReply};
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep, sleep_until, timeout},
};
use tokio_util::sync::CancellationToken;

use self::{leave_reason::LeaveReason, search::Search};
use crate::{
    cluster_switch::{ClusterSwitch, Switch},
    departure,
    entry_verifier::{EntryVerifier, Position, RestoredSnapshot, VerifiedBatch, VerifyError},
    error::sentence,
    follower_status::FollowerHandle,
    founding,
    keys::Keys,
    peers::Peers,
    replica::Replica,
    source::{Source, Stream},
};

/// Maximum silence of a source. It sends something at least every 2 s.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// Interval at which better sources are tried.
const PREFER_EVERY: Duration = Duration::from_secs(3);

/// Time without a quorum after which another source is searched. An election is over by then.
const DEGRADED_MAX: Duration = Duration::from_secs(2);

/// Time for which a source is avoided after it has sent invalid data.
const AVOID: Duration = Duration::from_secs(60);

/// Pauses between rounds in which no source answered.
const ROUND_PAUSE_MIN: Duration = Duration::from_millis(50);
const ROUND_PAUSE_MAX: Duration = Duration::from_secs(1);

/// Minimum pause between requests to the agent for unknown controllers.
const DIRECTORY_EVERY: Duration = Duration::from_secs(5);

/// Message of a node that was removed from its cluster.
const DEPARTED: &str =
    "this node was removed from its cluster: nothing on it changes until the node leaves the cluster or rejoins it";

/// A source that has answered.
#[derive(Debug)]
pub(crate) struct OpenSource {
    source: Source,
    stream: Stream,
    first: FollowReply,
}

impl OpenSource {
    /// Returns whether the source has no quorum, so that nothing can be changed.
    pub(crate) const fn is_degraded(&self) -> bool {
        !self.first.degraded.is_empty()
    }

    /// Returns the source.
    pub(crate) const fn source(&self) -> &Source {
        &self.source
    }

    /// Returns the source, the stream and the first reply.
    pub(crate) fn into_parts(self) -> (Source, Stream, FollowReply) {
        (self.source, self.stream, self.first)
    }
}

/// Parts of the daemon that the follower needs.
#[derive(Debug)]
pub(crate) struct Dependencies {
    pub(crate) client: Client,
    pub(crate) peers: watch::Receiver<Arc<Peers>>,
    pub(crate) following: FollowerHandle,
    /// Receives the newest signed position.
    pub(crate) checkpoint: watch::Sender<Option<Checkpoint>>,
    /// Requests of `JoinLog` and `LeaveLog`.
    pub(crate) switches: mpsc::Receiver<Switch>,
    /// Receives the error if the store can no longer be trusted.
    pub(crate) failed: mpsc::Sender<StoreError>,
    /// Hash of the chain at which a migration has converted this replica from format 1.
    pub(crate) converted_at: Option<Hash>,
}

/// The task that follows the log.
#[derive(Debug)]
pub(crate) struct Follower {
    around: Dependencies,
    replica: Replica,
    switch: ClusterSwitch,
    /// Reason why the replica applies no further entries, if it has stalled.
    stalled: Option<String>,
    /// Whether the next log entry removes this node. Then nothing is followed.
    departed: bool,
    /// Start of the log that this node's hub has just created, until its first entry is here.
    start: Option<Position>,
    /// Whether it is certain that this node's hub has its log.
    handed_over: bool,
    avoided: BTreeMap<Source, Instant>,
    /// Controllers from the agent's directory, and the earliest time of the next request for them.
    directory: (Instant, Vec<ControllerKey>),
}

impl Follower {
    /// Creates a follower for this replica. `stalled` is the reason if the replica has stalled.
    pub(crate) fn new(around: Dependencies, replica: Replica, switch: ClusterSwitch, stalled: Option<String>) -> Self {
        Self {
            around,
            replica,
            switch,
            stalled,
            departed: false,
            start: None,
            handed_over: false,
            avoided: BTreeMap::new(),
            directory: (Instant::now(), Vec::new()),
        }
    }

    /// Runs until the daemon is drained, or until the store can no longer be trusted.
    pub(crate) async fn run(mut self, drain: CancellationToken) {
        tokio::select! {
            () = drain.cancelled() => {}
            error = self.follow_on() => return drop(self.around.failed.send(error).await),
        }
        if let Err(error) = self.replica.catch_up().await {
            tracing::warn!(
                reason = sentence(&error),
                "cannot store the last entries here; they are in the hub's log only"
            );
        }
    }

    /// Follows one source after another. Returns the error after which nothing can be stored any more.
    async fn follow_on(&mut self) -> StoreError {
        let mut pause = ROUND_PAUSE_MIN;
        loop {
            match self.switch.settle(&mut self.replica, &self.around).await {
                Ok(true) => (self.stalled, self.departed) = (None, false),
                Ok(false) => {}
                Err(error) => return error,
            }
            if let Some(reason) = self.stalled.clone() {
                self.stay_stalled(reason).await;
                continue;
            }
            if self.departed {
                self.stay_departed().await;
                continue;
            }
            let left = match self.next_source().await {
                Ok(opened) => {
                    pause = ROUND_PAUSE_MIN;
                    let source = opened.source.clone();
                    let left = self.follow(opened).await;
                    self.leave(&source, &left);
                    match left {
                        LeaveReason::Store(error) => return error,
                        left => match self.catch_up().await {
                            Ok(()) => left,
                            Err(error) => return error,
                        },
                    }
                }
                Err(reason) => {
                    self.handed_over = false;
                    self.around.following.lost(reason);
                    tokio::select! {
                        () = sleep(pause) => {}
                        switch = self.around.switches.recv() => self.switch.take(switch),
                    }
                    pause = (pause * 2).min(ROUND_PAUSE_MAX);
                    continue;
                }
            };
            match left {
                LeaveReason::Store(error) => return error,
                LeaveReason::Stalled(reason) => self.stalled = Some(reason),
                LeaveReason::Departed => self.departed = true,
                LeaveReason::Lost(_) | LeaveReason::Refused(_) | LeaveReason::Review => {}
            }
        }
    }

    /// Follows nothing: only a newer version, after a restart, can read the next entry. The node can still join another
    /// cluster.
    async fn stay_stalled(&mut self, reason: String) {
        tracing::error!(reason, "this version cannot apply the next log entry; upgrade this node");
        let closed = format!("this replica has stopped applying the log: {reason}");
        self.around.following.close(Some(Failure::unavailable(closed)));
        self.around.following.problem(reason);
        let switch = self.around.switches.recv().await;
        self.switch.take(switch);
    }

    /// Keeps the state of this node until it starts its own log or is a member of the cluster again.
    async fn stay_departed(&mut self) {
        self.around.following.close(Some(Failure::precondition(DEPARTED)));
        self.around.following.lost(DEPARTED.to_owned());
        // An unfinished switch is retried.
        if let Ok(switch) = timeout(PREFER_EVERY, self.around.switches.recv()).await {
            self.switch.take(switch);
        }
    }

    /// Returns the first source that answers, in the order of preference.
    async fn next_source(&mut self) -> Result<OpenSource, String> {
        let position = self.begin().await?;
        let peers = Arc::clone(&self.around.peers.borrow_and_update());
        let now = Instant::now();
        self.avoided.retain(|_, until| *until > now);
        let candidates = choice::all(&peers, &self.avoided);
        let request = position.request(peers.is_alone());
        choice::first(&self.around.client, &candidates, &request).await
    }

    /// Returns the position from which to continue. If there is no log, this node's hub creates one. If the hub has
    /// lost its log, it receives the replica's state.
    async fn begin(&mut self) -> Result<Position, String> {
        let Some(position) = self.position().await else {
            let founded = founding::found(&self.around.client, self.switch.identity()).await;
            return Ok(self.start.insert(founded).clone());
        };
        let is_sole = {
            let peers = self.around.peers.borrow();
            peers.is_controller && peers.controllers.is_empty()
        };
        if is_sole && !self.handed_over && position.index > 0 {
            let handed =
                founding::hand_over(&self.around.client, self.switch.identity(), self.replica.database()).await;
            handed.map_err(|failure| failure.message)?;
            self.handed_over = true;
        }
        Ok(position)
    }

    async fn position(&self) -> Option<Position> {
        let here = self.replica.database().look(Position::of).await.ok().flatten();
        here.or_else(|| self.start.clone())
    }

    /// Follows a source until there is a reason to leave it.
    async fn follow(&mut self, opened: OpenSource) -> LeaveReason {
        let (source, mut stream, first) = opened.into_parts();
        let Some(position) = self.position().await else { return LeaveReason::Review };
        let alone = self.around.peers.borrow().is_alone();
        let mut verifier =
            EntryVerifier::new(source.trust(alone), position).with_conversion_at(self.around.converted_at);
        tracing::info!(%source, "following");
        let mut reply = Ok(first);
        let mut review = Instant::now() + PREFER_EVERY;
        let mut is_degraded = false;
        let mut search = Search::default();
        loop {
            let was_degraded = std::mem::replace(&mut is_degraded, is_without_quorum(&reply));
            if is_degraded && !was_degraded {
                review = review.min(Instant::now() + DEGRADED_MAX);
            }
            if let Err(left) = self.take(&source, &mut verifier, reply).await {
                return left;
            }
            reply = loop {
                tokio::select! {
                    next = timeout(SILENCE_MAX, stream.next()) => break next.unwrap_or_else(|_elapsed| {
                        Err(Failure::unavailable(format!("{source} has sent nothing for {SILENCE_MAX:?}")))
                    }),
                    switch = self.around.switches.recv() => {
                        self.switch.take(switch);
                        return LeaveReason::Review;
                    }
                    stored = self.replica.keep_up() => {
                        if let Err(error) = self.kept_up(stored).await {
                            return LeaveReason::Store(error);
                        }
                    }
                    () = sleep_until(review) => {
                        if self.switch.is_due() {
                            return LeaveReason::Review;
                        }
                        review = Instant::now() + PREFER_EVERY;
                        if !search.is_under_way() {
                            search = self.search(&source, is_degraded).await;
                        }
                    }
                    is_better = search.found() => {
                        if is_better {
                            return LeaveReason::Review;
                        }
                    }
                }
            };
        }
    }

    /// Searches for a better source. If the current source has no quorum, every other one is a candidate, otherwise
    /// only the preferred ones.
    async fn search(&self, source: &Source, is_degraded: bool) -> Search {
        let candidates = choice::all(&self.around.peers.borrow(), &self.avoided);
        let better: Vec<_> = if is_degraded {
            candidates.into_iter().filter(|candidate| candidate != source).collect()
        } else {
            candidates.into_iter().take_while(|candidate| candidate != source).collect()
        };
        let Some(position) = self.position().await.filter(|_| !better.is_empty()) else { return Search::default() };
        Search::begin(self.around.client.clone(), better, position.request(false))
    }

    /// Processes one reply: verifies and applies its entries.
    async fn take(
        &mut self,
        source: &Source,
        verifier: &mut EntryVerifier,
        reply: Result<FollowReply, Failure>,
    ) -> Result<(), LeaveReason> {
        let reply = reply.map_err(LeaveReason::Lost)?;
        let (degraded, is_current) = (degraded(source, &reply), reply.degraded.is_empty());
        let head = reply.head;
        self.around.following.heard(source, degraded, is_current);
        if let Some(bytes) = verifier.take(reply)? {
            verifier.restored(restore(bytes).await?)?;
        }
        let keys = self.keys(verifier).await;
        let proven = verifier.release(&keys)?;
        let is_own = *source == Source::Own;
        self.apply(proven, is_own).await?;
        if is_own && self.replica.index() >= head {
            self.around.following.caught_up();
        }
        Ok(())
    }

    /// Applies verified entries. If they come from this node's own hub, they are already on this node's disk.
    async fn apply(&mut self, proven: VerifiedBatch, is_own: bool) -> Result<(), LeaveReason> {
        let VerifiedBatch { snapshot, mut entries, checkpoint } = proven;
        let node = self.switch.identity().node;
        if let Some(restored) = snapshot {
            if departure::is_in(self.replica.database(), node, &restored.state).await.map_err(LeaveReason::Lost)? {
                return Err(LeaveReason::Departed);
            }
            // An error in the installation ends the daemon. The next start repeats it.
            self.replica.install(restored).await?;
        }
        let departure = departure::before(self.replica.database(), node, &entries).await.map_err(LeaveReason::Lost)?;
        entries.truncate(departure.unwrap_or(entries.len()));
        let stalled = self.append(entries, is_own).await?;
        if departure.is_some() && stalled.is_none() {
            return Err(LeaveReason::Departed);
        }
        if let Some(checkpoint) = checkpoint {
            self.around.checkpoint.send_replace(Some(checkpoint));
        }
        stalled.map_or(Ok(()), |reason| Err(LeaveReason::Stalled(reason)))
    }

    /// Returns the keys that verify this stream: those of the controllers in the replica, those that the node was told
    /// when it joined, and, if the signer is in neither list, those in the agent's directory.
    async fn keys(&mut self, verifier: &EntryVerifier) -> Keys {
        let mut keys = self.around.peers.borrow().keys.clone();
        keys.extend(self.switch.controllers());
        keys.extend(&self.directory.1);
        let now = Instant::now();
        if let Some(signer) = verifier.signer().filter(|signer| !keys.know(*signer) && self.directory.0 <= now) {
            tracing::debug!(%signer, "a checkpoint is signed by an unknown controller; requesting the directory from the agent");
            self.directory = (now + DIRECTORY_EVERY, choice::directory_keys(&self.around.client).await);
            keys.extend(&self.directory.1);
        }
        keys
    }
}

/// Returns whether the sender of this reply has no quorum.
fn is_without_quorum(reply: &Result<FollowReply, Failure>) -> bool {
    reply.as_ref().is_ok_and(|reply| !reply.degraded.is_empty())
}

/// Returns why nothing can be changed, as this source reports it.
fn degraded(source: &Source, reply: &FollowReply) -> String {
    if source.is_hub() { reply.degraded.clone() } else { by_neighbour(&source.to_string(), &reply.degraded) }
}

/// Reason reported by a node that reaches no controller.
const NO_CONTROLLER: &str = "no controller can be reached";

/// Adds the neighbour to the reason that it reports. If the neighbour reaches no controller either, this is not
/// repeated: two nodes that follow each other would produce ever longer messages.
fn by_neighbour(source: &str, said: &str) -> String {
    let said = if said.is_empty() || said.contains(NO_CONTROLLER) { String::new() } else { format!(": {said}") };
    format!("{NO_CONTROLLER}; new entries come from {source}{said}")
}

/// Restores the state of a snapshot, on a separate thread, because this takes long in a full cluster.
pub(crate) async fn restore(bytes: Vec<u8>) -> Result<RestoredSnapshot, VerifyError> {
    let restoring =
        tokio::task::spawn_blocking(|| State::restore(&bytes).map(|state| RestoredSnapshot { state, bytes })).await;
    match restoring {
        Ok(Ok(restored)) => Ok(restored),
        Ok(Err(error)) => Err(VerifyError::Snapshot(sentence(&error))),
        Err(error) => Err(VerifyError::Snapshot(error.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use super::by_neighbour;

    #[test]
    fn nested_reasons_of_neighbours_are_not_repeated() {
        let first = by_neighbour("cluster@n3", "lost the connection to hub@n1");
        assert_eq!(
            first,
            "no controller can be reached; new entries come from cluster@n3: lost the connection to hub@n1"
        );
        let second = by_neighbour("cluster@n2", &first);
        assert_eq!(second, "no controller can be reached; new entries come from cluster@n2");
        assert_eq!(by_neighbour("cluster@n2", &second), second);
    }
}
