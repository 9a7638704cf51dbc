//! Sends openraft's requests to other nodes.

use std::{sync::Arc, time::Duration};

use acp_base::Uid;
use openraft::{
    AnyError, EmptyNode, RaftNetwork, RaftNetworkFactory,
    error::{InstallSnapshotError, RPCError, RaftError, RemoteError},
    network::{Backoff, RPCOption},
    raft::{
        AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse, VoteRequest,
        VoteResponse,
    },
};
use tokio::time::{Instant, sleep_until};

use crate::{
    frame::{self, Answer, Piece, Request, RequestBody},
    links::Links,
    store::Durable,
    transport::{AnyTransport, Unreachable},
    types::{LogId, Types, Voter},
};

/// Fraction of a heartbeat that a commit message may wait for this node's disk. If the disk is slower, the next message
/// contains the commit index. A follower does not give up its leader because of this delay.
const STORED_WAIT_SHARE: u32 = 4;

/// Minimum interval between messages that contain only the commit index, unless a client waits for it. The next entries
/// also contain the commit index, and such a message costs both nodes as much as entries do.
const COMMITTED_PAUSE: Duration = Duration::from_millis(5);

type RpcFailure<E = openraft::error::Infallible> = RPCError<Voter, EmptyNode, RaftError<Voter, E>>;

/// Connections to all other nodes.
#[derive(Clone)]
pub(crate) struct Network {
    pub(crate) transport: Arc<dyn AnyTransport>,
    pub(crate) links: Arc<Links>,
    pub(crate) me: Uid,
    /// Time limit for an answer while answers are fast, and delay before a node that is unreachable is contacted again.
    pub(crate) heartbeat: Duration,
}

impl Network {
    /// Sends a request to a node, and records its response time.
    pub(crate) async fn ask(&self, to: Uid, body: RequestBody, limit: Duration) -> Result<Answer, Unreachable> {
        let group = self.links.lock().group.ok_or_else(|| Unreachable("this node has no group".into()))?;
        let frame = frame::encode(&Request { group, body }).map_err(Unreachable)?;
        let asked = Instant::now();
        let answer = self.transport.call(to, frame, limit).await?;
        self.links.lock().lags.insert(to, asked.elapsed());
        match frame::decode(&answer).map_err(Unreachable)? {
            Answer::Refused(reason) => Err(Unreachable(format!("node {to} refused the message: {reason}"))),
            answer => Ok(answer),
        }
    }
}

/// Creates connections to other nodes, for one run of the openraft core.
pub(crate) struct ConnectionFactory {
    pub(crate) network: Network,
    /// Position up to which the log is on this node's disk.
    pub(crate) durable: Durable,
}

impl RaftNetworkFactory<Types> for ConnectionFactory {
    type Network = PeerConnection;

    async fn new_client(&mut self, target: Voter, _node: &EmptyNode) -> PeerConnection {
        PeerConnection { to: target.0, network: self.network.clone(), durable: self.durable.clone(), told: None }
    }
}

/// Connection to one other node.
pub(crate) struct PeerConnection {
    to: Uid,
    network: Network,
    durable: Durable,
    /// Last commit index that was sent on this connection, and the time at which it was new.
    told: Option<(LogId, Instant)>,
}

impl PeerConnection {
    /// Delays a message that contains only the commit index if the last one was sent a moment ago. Returns whether new
    /// entries are available, which contain the commit index too. In this case, the message is not needed.
    async fn is_overtaken(&self, message: &AppendEntriesRequest<Types>) -> bool {
        let just_now =
            |(told, at): &(LogId, Instant)| message.leader_commit > Some(*told) && at.elapsed() < COMMITTED_PAUSE;
        let Some((_, at)) = self.told.filter(just_now) else { return false };
        tokio::select! {
            biased;
            () = self.durable.given_after(message.prev_log_id) => true,
            () = self.network.links.hurried(self.to) => false,
            () = sleep_until(at + COMMITTED_PAUSE) => false,
        }
    }

    /// Returns the time limit for the next answer. It is short enough to repeat a lost message soon, and long enough
    /// for a node whose host is overloaded.
    fn patience(&self, most: Duration) -> Duration {
        let last = self.network.links.lock().lags.get(&self.to).copied().unwrap_or_default();
        (last * 2).max(self.network.heartbeat).min(most)
    }

    /// Sends a request as leader, unless this node has stopped sending.
    async fn send_as_leader(
        &self,
        limit: Duration,
        body: impl FnOnce(bool, Option<u64>) -> RequestBody,
    ) -> Result<Answer, Unreachable> {
        let (silent, learner, quorum) = {
            let heard = self.network.links.lock();
            (heard.silent, heard.learners.contains(&self.to), heard.majority(self.network.me))
        };
        if silent {
            return Err(Unreachable("this leader has no majority and sends nothing".into()));
        }
        let age = quorum.map(|quorum| u64::try_from(quorum.elapsed().as_millis()).unwrap_or(u64::MAX));
        let answer = self.network.ask(self.to, body(learner, age), limit).await?;
        self.network.links.lock().peers.insert(self.to, Instant::now());
        Ok(answer)
    }
}

fn unreachable<E: std::error::Error>(reason: &Unreachable) -> RpcFailure<E> {
    RPCError::Unreachable(openraft::error::Unreachable::new(&AnyError::error(&reason.0)))
}

/// Creates the error for a node that is late. Unlike an unreachable node, it is contacted again without a delay.
fn late<E: std::error::Error>(reason: &Unreachable) -> RpcFailure<E> {
    RPCError::Network(openraft::error::NetworkError::new(&AnyError::error(&reason.0)))
}

fn unexpected<E: std::error::Error>(answer: &Answer) -> RpcFailure<E> {
    unreachable(&Unreachable(format!("an unexpected answer: {answer:?}")))
}

impl RaftNetwork<Types> for PeerConnection {
    async fn append_entries(
        &mut self,
        mut entries: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<Voter>, RpcFailure> {
        if entries.entries.is_empty() && self.is_overtaken(&entries).await {
            return Ok(AppendEntriesResponse::Success);
        }
        // Openraft considers an entry as stored on this node before it is on disk. Entries are sent immediately, but a
        // message with only the commit index waits a moment for the disk.
        let wait = if entries.entries.is_empty() { self.network.heartbeat / STORED_WAIT_SHARE } else { Duration::ZERO };
        entries.leader_commit = self.durable.as_far_as(entries.leader_commit, wait).await;
        let committed = entries.leader_commit;
        let append = |learner, quorum_age_ms| RequestBody::Append { entries, learner, quorum_age_ms };
        let (limit, asked) = (self.patience(option.hard_ttl()), Instant::now());
        let answer = self.send_as_leader(limit, append).await;
        let is_late = answer.is_err() && asked.elapsed() >= limit;
        if is_late {
            self.network.links.lock().lags.insert(self.to, limit);
        }
        match answer.map_err(|error| if is_late { late(&error) } else { unreachable(&error) })? {
            Answer::Append(answer) => {
                if committed > self.told.map(|(told, _)| told) {
                    self.told = committed.map(|committed| (committed, Instant::now()));
                }
                Ok(answer)
            }
            other => Err(unexpected(&other)),
        }
    }

    async fn install_snapshot(
        &mut self,
        request: InstallSnapshotRequest<Types>,
        option: RPCOption,
    ) -> Result<InstallSnapshotResponse<Voter>, RpcFailure<InstallSnapshotError>> {
        let InstallSnapshotRequest { vote, meta, offset, data, done } = request;
        let piece = Piece { vote, meta, offset, data, done };
        let snapshot = |learner, _age| RequestBody::Snapshot { piece, learner };
        match self.send_as_leader(option.hard_ttl(), snapshot).await.map_err(|error| unreachable(&error))? {
            Answer::Snapshot(vote) => Ok(InstallSnapshotResponse { vote }),
            Answer::Mismatch(mismatch) => {
                let mismatch = RaftError::APIError(InstallSnapshotError::SnapshotMismatch(mismatch));
                Err(RPCError::RemoteError(RemoteError::new(Voter(self.to), mismatch)))
            }
            other => Err(unexpected(&other)),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Voter>,
        option: RPCOption,
    ) -> Result<VoteResponse<Voter>, RpcFailure> {
        let answer = self.network.ask(self.to, RequestBody::Vote(request), option.hard_ttl()).await;
        match answer.map_err(|error| unreachable(&error))? {
            Answer::Vote(answer) => Ok(answer),
            other => Err(unexpected(&other)),
        }
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(self.network.heartbeat))
    }
}
