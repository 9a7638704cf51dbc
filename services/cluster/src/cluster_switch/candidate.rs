//! Follows another log into a second state, next to the one that is served.

use std::time::Duration;

use acp_base::{Failure, Uid};
use acp_core_cdb::{Outcome, State};
use acp_io_rpc::{Client, ServiceClient};
use acp_wire_api::{
    Empty,
    cluster::{ControllerKey, FollowReply},
    hub::ReadIndex,
};
use tokio::time::timeout;

use crate::{
    entry_verifier::{EntryVerifier, Position, VerifiedBatch, VerifiedEntry, VerifyError},
    follower::{OpenSource, choice, restore},
    keys::Keys,
    source::{Source, Stream},
};

/// Time limit without any progress in the log.
const PROGRESS_MAX: Duration = Duration::from_secs(10);

/// The same limit while there is another source to try: a hub that is just joining or leaving the quorum may answer
/// without sending entries.
const ALTERNATIVE_MAX: Duration = Duration::from_secs(2);

/// Time limit for a controller's answer to `ReadIndex`.
const READ_MAX: Duration = Duration::from_secs(5);

/// A state that is built from another log.
#[derive(Debug)]
pub(super) struct Candidate {
    state: State,
    verifier: EntryVerifier,
    keys: Keys,
    source: Source,
    stream: Stream,
    patience: Duration,
}

impl Candidate {
    /// Follows the first of these sources that answers and sends the log, up to the log's end at the time of the
    /// request. If the node is a `member` there, it continues until the state contains all confirmed changes.
    pub(super) async fn follow(
        client: &Client,
        sources: &[Source],
        start: Position,
        controllers: &[ControllerKey],
        member: Option<Uid>,
    ) -> Result<Self, Failure> {
        let mut left = sources.to_vec();
        loop {
            let opened = choice::first(client, &left, &start.request(false)).await.map_err(Failure::unavailable)?;
            left.retain(|source| *source != *opened.source());
            let patience = if left.is_empty() { PROGRESS_MAX } else { ALTERNATIVE_MAX };
            let following = async {
                let mut candidate = Self::follow_to_head(opened, start.clone(), controllers, patience).await?;
                if let Some(node) = member {
                    candidate.catch_up(client, node).await?;
                }
                candidate.patience = PROGRESS_MAX;
                Ok(candidate)
            };
            match following.await {
                Err(failure) if !left.is_empty() => {
                    tracing::info!(reason = %failure, "trying another source of the log");
                }
                followed => return followed,
            }
        }
    }

    async fn follow_to_head(
        opened: OpenSource,
        start: Position,
        controllers: &[ControllerKey],
        patience: Duration,
    ) -> Result<Self, Failure> {
        let (source, stream, first) = opened.into_parts();
        let mut keys = Keys::default();
        keys.extend(controllers);
        let verifier = EntryVerifier::new(source.trust(true), start);
        let mut candidate = Self { state: State::default(), verifier, keys, source, stream, patience };
        let head = first.head;
        candidate.take(first).await?;
        candidate.reach(head.max(1)).await?;
        Ok(candidate)
    }

    /// Follows the log until this index.
    pub(super) async fn reach(&mut self, index: u64) -> Result<(), Failure> {
        while self.state.index() < index {
            let Ok(advanced) = timeout(self.patience, self.advance()).await else { return Err(self.stuck()) };
            advanced?;
        }
        Ok(())
    }

    /// Follows the log until the state contains all confirmed changes, including the admission of this node.
    async fn catch_up(&mut self, client: &Client, node: Uid) -> Result<(), Failure> {
        let reply = self.service(client).deadline(READ_MAX).call::<ReadIndex>(Empty {}).await?;
        self.reach(reply.index).await?;
        let gone = || Failure::precondition(format!("node {node} is not a member of the cluster that it is joining"));
        self.state.get(node).map(drop).ok_or_else(gone)
    }

    /// Follows the log until a new entry is verified.
    async fn advance(&mut self) -> Result<(), Failure> {
        let before = self.state.index();
        while self.state.index() <= before {
            let reply = self.stream.next().await?;
            self.take(reply).await?;
        }
        Ok(())
    }

    fn stuck(&self) -> Failure {
        Failure::unavailable(format!("{} has sent no valid log data within {:?}", self.source, self.patience))
    }

    /// Returns the state as far as it is built.
    pub(super) const fn state(&self) -> &State {
        &self.state
    }

    /// Returns the completed state.
    pub(super) fn into_state(self) -> State {
        self.state
    }

    /// Returns a client for the source.
    pub(super) fn service(&self, client: &Client) -> ServiceClient {
        self.source.service(client)
    }

    async fn take(&mut self, reply: FollowReply) -> Result<(), Failure> {
        let source = self.source.clone();
        let refused =
            |refused: VerifyError| Failure::unavailable(format!("rejected the data from {source}: {refused}"));
        if let Some(bytes) = self.verifier.take(reply).map_err(&refused)? {
            let restored = restore(bytes).await.map_err(&refused)?;
            self.verifier.restored(restored).map_err(&refused)?;
        }
        let VerifiedBatch { snapshot, entries, .. } = self.verifier.release(&self.keys).map_err(&refused)?;
        if let Some(restored) = snapshot {
            self.state = restored.state;
        }
        for VerifiedEntry { entry, hash, .. } in entries {
            if let Outcome::Stalled(stall) = self.state.follow(entry, hash) {
                return Err(Failure::precondition(stall.to_string()));
            }
        }
        Ok(())
    }
}
