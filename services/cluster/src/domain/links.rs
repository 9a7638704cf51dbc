//! Link of a relay to another domain: a stream from one of its nodes, and requests to that node. If the stream ends,
//! the link switches to the next node.

use std::{sync::Arc, time::Duration};

use acp_base::{Failure, Name, Uid, from_base64, to_base64};
use acp_io_daemon::Tasks;
use acp_io_rpc::{Client, Replies};
use acp_wire_api::cluster::{AskRelay, AskRelayRequest, Relay, RelayPosition, RelayReply, RelayRequest};
use tokio::{
    sync::{mpsc, oneshot, watch},
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_util::sync::{CancellationToken, DropGuard};

/// Time limit for a node to open the stream. After that, the next node is tried.
const OPEN_MAX: Duration = Duration::from_millis(1_500);

/// Time without a message after which a stream counts as lost. The sender sends something twice per second, so an
/// interruption is noticed before the transport detects it.
const SILENCE_MAX: Duration = Duration::from_secs(2);

/// Pause before the next node is tried.
const PAUSE: Duration = Duration::from_millis(200);

/// Maximum number of requests that wait, and that are being sent. Others are repeated later.
const ASKS_MAX: usize = 16;
const ASKING_MAX: usize = 4;

/// Maximum number of events that wait for the domain's task. Beyond that, the links wait.
pub(super) const NEWS_MAX: usize = 16;

/// Event of a link.
#[derive(Debug)]
pub(super) struct LinkEvent {
    /// Number of the link. Events of earlier links are ignored.
    pub(super) number: u64,
    pub(super) domain: Arc<str>,
    pub(super) what: LinkEventKind,
}

#[derive(Debug)]
pub(super) enum LinkEventKind {
    /// The link needs to know up to which position each node of the domain is followed.
    Begins(oneshot::Sender<Vec<RelayPosition>>),
    /// This node sends the domain's slots from now on, or no node does.
    Told(Option<Name>),
    /// Messages have arrived.
    Heard(Vec<Vec<u8>>),
}

/// Link to a domain. It ends when this value is dropped.
#[derive(Debug)]
pub(super) struct Link {
    pub(super) number: u64,
    asks: mpsc::Sender<Arc<[u8]>>,
    candidates: watch::Sender<Vec<Name>>,
    /// Node that sends the domain's slots.
    pub(super) teller: Option<Name>,
    pub(super) since: acp_base::BootInstant,
    _stop: DropGuard,
}

impl Link {
    /// Starts with the candidate at position `first`.
    pub(super) fn start(
        (number, domain): (u64, Arc<str>),
        first: usize,
        (candidates, client): (Vec<Name>, Client),
        news: mpsc::Sender<LinkEvent>,
        (tasks, drain): (&Tasks, &CancellationToken),
    ) -> Self {
        let (candidates, candidates_told) = watch::channel(candidates);
        let (asks, asked) = mpsc::channel(ASKS_MAX);
        let stop = drain.child_token();
        let task = Task { number, domain, client, news, asked, candidates: candidates_told };
        let ending = stop.clone();
        tasks.spawn("relay", async move {
            let _ended = ending.run_until_cancelled(task.run(first)).await;
        });
        Self { number, asks, candidates, teller: None, since: acp_io_daemon::boot_now(), _stop: stop.drop_guard() }
    }

    /// Replaces the list of candidates.
    pub(super) fn set_candidates(&self, candidates: &[Name]) {
        self.candidates.send_if_modified(|known| {
            let is_new = known != candidates;
            if is_new {
                candidates.clone_into(known);
            }
            is_new
        });
    }

    /// Sends a request. If there is no room, the replication repeats it later.
    pub(super) fn ask(&self, message: Arc<[u8]>) {
        if self.asks.try_send(message).is_err() {
            tracing::debug!("too many pending requests to another domain");
        }
    }
}

struct Task {
    number: u64,
    domain: Arc<str>,
    client: Client,
    news: mpsc::Sender<LinkEvent>,
    asked: mpsc::Receiver<Arc<[u8]>>,
    candidates: watch::Receiver<Vec<Name>>,
}

impl Task {
    /// Runs until the domain's task ends.
    async fn run(mut self, first: usize) {
        let mut turn = first;
        while !self.news.is_closed() {
            let candidates = self.candidates.borrow_and_update().clone();
            if let Some(teller) = candidates.get(turn % candidates.len().max(1)) {
                let failure = match self.open(teller).await {
                    Ok(stream) => self.receive_messages(teller, stream).await,
                    Err(failure) => failure,
                };
                tracing::info!(domain = &*self.domain, node = %teller, reason = %failure, "the link to a domain was lost");
            }
            turn += 1;
            sleep(PAUSE).await;
        }
    }

    async fn send_event(&self, what: LinkEventKind) -> Result<(), Failure> {
        let news = LinkEvent { number: self.number, domain: Arc::clone(&self.domain), what };
        self.news.send(news).await.map_err(|_ended| Failure::unavailable("the cluster service is stopping"))
    }

    async fn open(&self, teller: &Name) -> Result<Replies<Relay>, Failure> {
        let (answer, known) = oneshot::channel();
        self.send_event(LinkEventKind::Begins(answer)).await?;
        let known = known.await.map_err(|_ended| Failure::unavailable("the cluster service is stopping"))?;
        let request = RelayRequest { domain: self.domain.to_string(), known };
        let service = self.client.on(Some(teller)).service("cluster").deadline(OPEN_MAX);
        let opening = timeout(OPEN_MAX, service.stream::<Relay>(request));
        opening.await.unwrap_or_else(|_elapsed| Err(Failure::unavailable("the relay does not answer")))
    }

    /// Receives messages. Returns the reason why the stream ended.
    async fn receive_messages(&mut self, teller: &Name, mut stream: Replies<Relay>) -> Failure {
        let (mut answers, mut is_told) = (JoinSet::new(), false);
        let failure = loop {
            let come = tokio::select! {
                reply = timeout(SILENCE_MAX, stream.next()) => match reply {
                    Ok(Some(Ok(reply))) => Some(reply),
                    Ok(Some(Err(failure))) => break failure,
                    Ok(None) => break Failure::unavailable("the relay has closed the stream"),
                    Err(_elapsed) => break Failure::unavailable(format!("the relay was silent for {SILENCE_MAX:?}")),
                },
                Some(message) = self.asked.recv(), if answers.len() < ASKING_MAX => {
                    answers.spawn(ask(self.client.clone(), teller.clone(), message));
                    None
                }
                Some(answer) = answers.join_next() => answer.ok().flatten(),
            };
            if !is_told {
                is_told = true;
                if let Err(failure) = self.send_event(LinkEventKind::Told(Some(teller.clone()))).await {
                    break failure;
                }
            }
            let messages = come.map(|reply| read(&reply)).unwrap_or_default();
            if !messages.is_empty()
                && let Err(failure) = self.send_event(LinkEventKind::Heard(messages)).await
            {
                break failure;
            }
        };
        match self.send_event(LinkEventKind::Told(None)).await {
            Ok(()) => failure,
            Err(ending) => ending,
        }
    }
}

async fn ask(client: Client, teller: Name, message: Arc<[u8]>) -> Option<RelayReply> {
    let request = AskRelayRequest { message: to_base64(&message) };
    let service = client.on(Some(&teller)).service("cluster").deadline(OPEN_MAX);
    let answer = service.call::<AskRelay>(request).await;
    answer
        .inspect_err(|failure| tracing::debug!(node = %teller, reason = %failure, "a request to another domain failed"))
        .ok()
}

/// Decodes the messages. Invalid base64 is skipped; the replication counts invalid messages.
fn read(reply: &RelayReply) -> Vec<Vec<u8>> {
    reply.messages.iter().filter_map(|text| from_base64(text)).collect()
}

/// Converts a position to its form in `Relay` requests.
pub(super) fn known(node: Uid, incarnation: u64, contiguous: u64) -> RelayPosition {
    RelayPosition { node, incarnation, contiguous }
}
