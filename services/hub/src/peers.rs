//! Connections to the other voters' hubs. Each stays open and carries Raft messages, requests to the leader, reports,
//! and their answers.
//!
//! Only the hub that opens a connection sends requests on it. If both send requests, there are two connections.

mod dial;
mod frame;
mod serve;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use acp_base::{Failure, Mutex, Uid};
use acp_io_daemon::Tasks;
use acp_io_raft::{Transport, Unreachable};
use acp_io_rpc::Client;
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::{Instant, timeout, timeout_at},
};
use tokio_util::sync::CancellationToken;

pub(crate) use frame::Kind;
pub(crate) use serve::{PeerHandler, serve};

use crate::{
    log::Replica,
    peer_request::{PeerReply, PeerRequest},
};

/// Maximum number of messages that wait for one peer. Raft has a few in progress, and each waiting caller has one.
const OUTGOING_MAX: usize = 256;

/// Reason why a peer has not answered.
#[derive(Debug)]
pub(crate) enum AskError {
    /// The request was not sent.
    NotSent,
    /// The request was sent, but it is unknown whether it had an effect.
    Lost(String),
    /// The peer has rejected the request.
    Answered(Failure),
}

/// Epoch of a peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct PeerEpoch {
    /// ID of the cluster, or `None` if no other epoch was found yet.
    pub(crate) cluster: Option<Uid>,
    /// Number of the epoch.
    pub(crate) epoch: u64,
}

/// A message for a peer.
#[derive(Debug)]
pub(crate) struct OutgoingMessage {
    kind: Kind,
    body: Vec<u8>,
    /// Receives the answer. `None` for messages without an answer.
    answer: Option<oneshot::Sender<Result<Vec<u8>, AskError>>>,
}

/// Connections to the other voters' hubs. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Peers {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    client: Client,
    replica: Replica,
    tasks: Tasks,
    drain: CancellationToken,
    known: Mutex<BTreeMap<Uid, mpsc::Sender<OutgoingMessage>>>,
    /// Newest epoch of a peer that has rejected this hub.
    newest: watch::Sender<PeerEpoch>,
}

impl Peers {
    /// Creates an empty list. A connection is opened when there is a message for the peer.
    pub(crate) fn new(client: Client, replica: Replica, tasks: Tasks, drain: CancellationToken) -> Self {
        let (known, newest) = (Mutex::default(), watch::Sender::default());
        Self { shared: Arc::new(Shared { client, replica, tasks, drain, known, newest }) }
    }

    /// Sends a request to a peer and waits for the answer until the deadline.
    pub(crate) async fn ask(&self, to: Uid, ask: &PeerRequest, deadline: Instant) -> Result<PeerReply, AskError> {
        let internal = |error: serde_json::Error| AskError::Answered(Failure::internal(error.to_string()));
        let body = serde_json::to_vec(ask).map_err(internal)?;
        let late = |_late| AskError::Lost("no answer in time".to_owned());
        let answer = timeout_at(deadline, self.send(to, Kind::Ask, body)).await.map_err(late)??;
        let unread = |error: serde_json::Error| AskError::Lost(format!("the answer is malformed: {error}"));
        let answer: Result<PeerReply, Failure> = serde_json::from_slice(&answer).map_err(unread)?;
        answer.map_err(AskError::Answered)
    }

    /// Sends a message without an answer. If it cannot be sent now, it is dropped, because the next one contains more.
    pub(crate) fn notify(&self, to: Uid, kind: Kind, body: Vec<u8>) {
        drop(self.peer(to).try_send(OutgoingMessage { kind, body, answer: None }));
    }

    /// Opens the connection to a peer and keeps it open.
    pub(crate) fn open(&self, to: Uid) {
        drop(self.peer(to));
    }

    /// Returns the newest epoch of a controller that has rejected this hub, and each newer one.
    pub(crate) fn newest_epoch(&self) -> watch::Receiver<PeerEpoch> {
        self.shared.newest.subscribe()
    }

    /// Closes the connections to all peers that are not wanted.
    pub(crate) fn keep(&self, wanted: impl Fn(Uid) -> bool) {
        self.shared.known.lock().retain(|uid, _| wanted(*uid));
    }

    async fn send(&self, to: Uid, kind: Kind, body: Vec<u8>) -> Result<Vec<u8>, AskError> {
        let (answer, answered) = oneshot::channel();
        let outgoing = OutgoingMessage { kind, body, answer: Some(answer) };
        self.peer(to).try_send(outgoing).map_err(|_full_or_gone| AskError::NotSent)?;
        // The connection was closed when the daemon was drained. The message may have been sent.
        answered.await.unwrap_or_else(|_dropped| Err(AskError::Lost("this hub is stopping".to_owned())))
    }

    fn peer(&self, uid: Uid) -> mpsc::Sender<OutgoingMessage> {
        let mut known = self.shared.known.lock();
        if let Some(sender) = known.get(&uid).filter(|sender| !sender.is_closed()) {
            return sender.clone();
        }
        let (sender, outgoing) = mpsc::channel(OUTGOING_MAX);
        known.insert(uid, sender.clone());
        let Shared { client, replica, tasks, drain, newest, .. } = &*self.shared;
        let dialler = dial::Dialler::new(uid, client.clone(), replica.clone(), newest.clone(), outgoing);
        tasks.spawn("peer", dialler.run(drain.clone()));
        sender
    }
}

impl Transport for Peers {
    async fn call(&self, to: Uid, frame: Vec<u8>, limit: Duration) -> Result<Vec<u8>, Unreachable> {
        let unreachable = |error| match error {
            AskError::NotSent => Unreachable(format!("the hub on node {to} is not connected")),
            AskError::Lost(reason) => Unreachable(format!("the hub on node {to}: {reason}")),
            AskError::Answered(failure) => Unreachable(failure.to_string()),
        };
        match timeout(limit, self.send(to, Kind::Raft, frame)).await {
            Ok(sent) => sent.map_err(unreachable),
            Err(_late) => Err(Unreachable(format!("the hub on node {to} did not answer within {limit:?}"))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends a request to a peer whose connection handles it as given.
    async fn asked(meanwhile: impl FnOnce(OutgoingMessage)) -> Result<PeerReply, AskError> {
        let (tasks, to) = (Tasks::default(), Uid::from_u128(7));
        let peers = Peers::new(Client::new("/nonexistent"), Replica::new(), tasks, CancellationToken::new());
        let (sender, mut outgoing) = mpsc::channel(1);
        peers.shared.known.lock().insert(to, sender);
        let deadline = Instant::now() + Duration::from_secs(30);
        let conversation = async { meanwhile(outgoing.recv().await.expect("a question")) };
        tokio::join!(peers.ask(to, &PeerRequest::ReadIndex, deadline), conversation).0
    }

    #[tokio::test]
    async fn a_sent_request_without_an_answer_has_an_unknown_result() {
        let dropped = asked(drop).await;
        assert!(matches!(dropped, Err(AskError::Lost(_))), "{dropped:?}");
        let answer = |bytes: &'static [u8]| {
            move |question: OutgoingMessage| {
                question.answer.expect("it is answered").send(Ok(bytes.to_vec())).expect("waited for")
            }
        };
        let unread = asked(answer(b"")).await;
        assert!(matches!(unread, Err(AskError::Lost(_))), "{unread:?}");
        let read = asked(answer(br#"{"Ok":{"index":7}}"#)).await;
        assert!(matches!(read, Ok(PeerReply::Index(7))), "{read:?}");
    }
}
