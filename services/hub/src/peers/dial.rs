//! Connection to one peer. It is opened again whenever it is lost.

use std::{
    collections::BTreeMap,
    io,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use acp_base::{Code, Failure, Mutex, Uid};
use acp_io_rpc::{Client, UpgradedStream};
use acp_wire_api::{
    Empty,
    hub::{GetQuorum, Raft, RaftRequest},
};
use tokio::{
    io::AsyncWrite,
    sync::{Notify, mpsc, oneshot, watch},
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    AskError, OutgoingMessage, PeerEpoch,
    frame::{Frame, Frames, Kind, write},
};
use crate::{founding::epoch_number, log::Replica};

/// Time limit for opening a connection. An election does not wait longer for any voter.
const DIAL_LIMIT: Duration = Duration::from_secs(2);

/// Pauses between attempts. They are short because a voter that returns is needed.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Time without any message after which a ping is sent, if answers are expected.
const PING_AFTER: Duration = Duration::from_secs(1);

/// Number of such pauses in a row after which the connection counts as lost.
const PINGS_MAX: u32 = 3;

/// Maximum number of unanswered requests on a connection. Further ones are not sent.
const IN_FLIGHT_MAX: usize = 256;

type ReplySender = oneshot::Sender<Result<Vec<u8>, AskError>>;

/// Task that keeps the connection to one peer open.
#[derive(Debug)]
pub(super) struct Dialler {
    peer: Uid,
    client: Client,
    replica: Replica,
    newest: watch::Sender<PeerEpoch>,
    outgoing: mpsc::Receiver<OutgoingMessage>,
}

impl Dialler {
    /// Creates the task. `newest` receives the epochs of peers.
    pub(super) const fn new(
        peer: Uid,
        client: Client,
        replica: Replica,
        newest: watch::Sender<PeerEpoch>,
        outgoing: mpsc::Receiver<OutgoingMessage>,
    ) -> Self {
        Self { peer, client, replica, newest, outgoing }
    }

    /// Runs until the peer is no longer wanted, or until the daemon is drained.
    pub(super) async fn run(mut self, drain: CancellationToken) {
        tokio::select! {
            () = drain.cancelled() => {}
            () = self.keep() => {}
        }
    }

    async fn keep(&mut self) {
        let mut pause = PAUSE_MIN;
        loop {
            let dialled = dial(self.peer, &self.client, &self.replica, &self.newest);
            let Some(dialled) = while_refusing(&mut self.outgoing, dialled).await else { return };
            match dialled {
                Ok(way) => {
                    tracing::debug!(peer = %self.peer, "connected to a voter");
                    pause = PAUSE_MIN;
                    let Some(error) = Conversation::default().hold(way, &mut self.outgoing).await else { return };
                    tracing::debug!(peer = %self.peer, %error, "the connection to a voter was closed");
                }
                Err(failure) => tracing::debug!(peer = %self.peer, reason = %failure, "cannot connect to a voter"),
            }
            if while_refusing(&mut self.outgoing, sleep(pause)).await.is_none() {
                return;
            }
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }
}

async fn dial(
    peer: Uid,
    client: &Client,
    replica: &Replica,
    newest: &watch::Sender<PeerEpoch>,
) -> Result<UpgradedStream, Failure> {
    let at = *replica.position().borrow();
    let cluster = at.cluster.ok_or_else(|| Failure::precondition("this node's hub has no cluster log"))?;
    let snapshot = replica.snapshot();
    let member = snapshot.state.members().get(&peer);
    let name = &member.ok_or_else(|| Failure::not_found("the node is no longer a member"))?.name;
    let request = RaftRequest { cluster, epoch: at.epoch_text() };
    let hub = client.on(Some(name)).service("hub").deadline(DIAL_LIMIT);
    let way = hub.upgrade::<Raft>(request).await.map(|(_reply, way)| way);
    if way.as_ref().is_err_and(|refused| refused.code == Code::PermissionDenied)
        && snapshot.is_controller(peer)
        && let Ok(status) = client.on(Some(name)).service("hub").deadline(DIAL_LIMIT).call::<GetQuorum>(Empty {}).await
    {
        // The peer may be in another epoch, in which this hub does not take part.
        let begun = PeerEpoch { cluster: Some(cluster), epoch: epoch_number(&status.epoch) };
        newest.send_if_modified(|known| {
            let is_news = known.cluster != begun.cluster || known.epoch < begun.epoch;
            *known = if is_news { begun } else { *known };
            is_news
        });
    }
    way
}

/// Runs `work` while nothing can be sent, and rejects messages meanwhile. Returns `None` if the peer is no longer
/// wanted.
async fn while_refusing<T>(outgoing: &mut mpsc::Receiver<OutgoingMessage>, work: impl Future<Output = T>) -> Option<T> {
    tokio::pin!(work);
    loop {
        tokio::select! {
            done = &mut work => return Some(done),
            refused = outgoing.recv() => {
                if let Some(answer) = refused?.answer {
                    drop(answer.send(Err(AskError::NotSent)));
                }
            }
        }
    }
}

/// Unanswered requests on one connection.
#[derive(Debug, Default)]
struct Conversation {
    waiting: Mutex<BTreeMap<u64, ReplySender>>,
    last: AtomicU64,
    ping: Notify,
}

impl Conversation {
    /// Sends and receives until the connection is lost, and returns the reason. Returns `None` if the peer is no longer
    /// wanted.
    async fn hold(self, way: UpgradedStream, outgoing: &mut mpsc::Receiver<OutgoingMessage>) -> Option<io::Error> {
        let (reader, mut writer) = tokio::io::split(way);
        let ended = tokio::select! {
            sent = self.send(&mut writer, outgoing) => sent.err(),
            received = self.receive(Frames::new(reader)) => received.err(),
        };
        let reason = ended.as_ref().map_or_else(|| "the node is no longer a voter".to_owned(), ToString::to_string);
        let left = std::mem::take(&mut *self.waiting.lock());
        for waiting in left.into_values() {
            drop(waiting.send(Err(AskError::Lost(reason.clone()))));
        }
        ended
    }

    async fn send<W: AsyncWrite + Unpin>(
        &self,
        writer: &mut W,
        outgoing: &mut mpsc::Receiver<OutgoingMessage>,
    ) -> io::Result<()> {
        loop {
            let next = tokio::select! {
                () = self.ping.notified() => {
                    write(writer, &Frame { kind: Kind::Ping, number: 0, body: Vec::new() }).await?;
                    continue;
                }
                next = outgoing.recv() => next,
            };
            let Some(OutgoingMessage { kind, body, answer }) = next else { return Ok(()) };
            let number = match answer {
                Some(answer) => match self.note(answer) {
                    Some(number) => number,
                    None => continue,
                },
                None => 0,
            };
            write(writer, &Frame { kind, number, body }).await?;
        }
    }

    async fn receive<R: tokio::io::AsyncRead + Unpin>(&self, mut frames: Frames<R>) -> io::Result<()> {
        let mut silent = 0;
        loop {
            match timeout(PING_AFTER, frames.next()).await {
                Ok(frame) => {
                    self.answer(frame?)?;
                    silent = 0;
                }
                Err(_silent) if self.waiting.lock().is_empty() => silent = 0,
                Err(_silent) if silent < PINGS_MAX => {
                    silent += 1;
                    self.ping.notify_one();
                }
                Err(_silent) => return Err(io::ErrorKind::TimedOut.into()),
            }
        }
    }

    fn answer(&self, frame: Frame) -> io::Result<()> {
        if frame.kind != Kind::Answer {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the called node may not send requests"));
        }
        let waiting = self.waiting.lock().remove(&frame.number);
        if let Some(waiting) = waiting {
            drop(waiting.send(Ok(frame.body)));
        }
        Ok(())
    }

    /// Assigns a number to a request that waits for an answer. If there are too many, the request fails and `None` is
    /// returned.
    fn note(&self, answer: ReplySender) -> Option<u64> {
        let mut waiting = self.waiting.lock();
        if waiting.len() >= IN_FLIGHT_MAX {
            waiting.retain(|_, answer| !answer.is_closed());
        }
        if waiting.len() >= IN_FLIGHT_MAX {
            drop(answer.send(Err(AskError::NotSent)));
            return None;
        }
        let number = self.last.fetch_add(1, Ordering::Relaxed) + 1;
        waiting.insert(number, answer);
        Some(number)
    }
}
