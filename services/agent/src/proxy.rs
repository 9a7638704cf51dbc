//! Forwards data between two streams until one ends, the requirements are no longer fulfilled, or the agent ends.
//!
//! When the agent is drained, a connection continues as long as the caller waits for an answer. For this, only the
//! direction of the last data matters, not its content.

use std::{
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    task::{Context, Poll},
};

use acp_io_node_link::{Socket, prepare_for_bulk, splice};
use acp_io_rpc::UpgradedStream;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    runtime::Builder,
    sync::oneshot,
};
use tokio_rustls::TlsStream;
use tokio_util::sync::CancellationToken;

use crate::{
    authority::{AccessBasis, Credential},
    guest_access::GuestAccess,
    limits::{CLOCK_LOOK, FIRST_WORD, QUIET},
    member::Member,
};

/// Forwards data between a caller and a service. The requirements are checked with each new directory.
pub(crate) async fn forward<C, S>(
    caller: C,
    service: S,
    member: &Member,
    ground: &AccessBasis,
    drain: &CancellationToken,
) where
    C: AsyncRead + AsyncWrite + Unpin,
    S: AsyncRead + AsyncWrite + Unpin,
{
    forward_until(caller, service, (lapsed(member, ground), ground.key.as_ref()), drain).await;
}

/// Does the same for a bulk connection, on a thread of its own. So several connections use several processors, and their encryption
/// delays no lease. `is_outgoing`: the caller is on this node.
pub(crate) async fn forward_bulk(
    (local, mut remote): (UpgradedStream, TlsStream<Socket>),
    is_outgoing: bool,
    member: &Member,
    ground: &AccessBasis,
    drain: &CancellationToken,
) {
    let (pace, (mut ended, has_ended)) = (Arc::new(Activity::default()), oneshot::channel::<io::Result<()>>());
    let tracked = Arc::clone(&pace);
    let copy = async move {
        prepare_for_bulk(remote.get_mut().0)?;
        let local = local.register_here()?;
        match is_outgoing {
            true => splice(TrackedStream { stream: local, pace: tracked }, remote).await.map(drop),
            false => splice(TrackedStream { stream: remote, pace: tracked }, local).await.map(drop),
        }
    };
    let thread = std::thread::Builder::new().name("bulk".to_owned()).spawn(move || {
        let until_dropped = async {
            tokio::select! {
                copied = copy => copied,
                () = ended.closed() => Ok(()),
            }
        };
        let copied =
            Builder::new_current_thread().enable_io().build().and_then(|runtime| runtime.block_on(until_dropped));
        drop(ended.send(copied));
    });
    let copied = async { thread.map(drop).and(has_ended.await.unwrap_or(Ok(()))) };
    supervise(copied, &pace, (lapsed(member, ground), ground.key.as_ref()), drain).await;
}

/// Does what [`forward`] does, with other requirements. They are no longer fulfilled when `lapsed` returns.
pub(crate) async fn forward_until<C, S>(
    caller: C,
    service: S,
    (lapsed, key): (impl Future<Output = ()>, Option<&Credential>),
    drain: &CancellationToken,
) where
    C: AsyncRead + AsyncWrite + Unpin,
    S: AsyncRead + AsyncWrite + Unpin,
{
    let pace = Arc::new(Activity::default());
    let caller = TrackedStream { stream: caller, pace: Arc::clone(&pace) };
    supervise(splice(caller, service), &pace, (lapsed, key), drain).await;
}

/// Returns when the copy has ended, or must end.
async fn supervise<T>(
    copy: impl Future<Output = io::Result<T>>,
    pace: &Activity,
    (lapsed, key): (impl Future<Output = ()>, Option<&Credential>),
    drain: &CancellationToken,
) {
    tokio::select! {
        copied = copy => {
            if let Err(error) = copied {
                tracing::debug!(%error, "a connection was interrupted");
            }
        }
        () = lapsed => {
            metrics::counter!("acp_agent_conversations_cut_total").increment(1);
            tracing::info!("closed a connection because its API key, session or node is no longer valid");
        }
        () = GuestAccess::revoked(key.and_then(|key| key.guest.as_ref())) => {
            tracing::info!("closed a connection because its caller has lost the scope on the system");
        }
        () = drained(pace, drain) => {}
    }
}

/// Waits until the requirements are no longer fulfilled, or this node has left the cluster.
async fn lapsed(member: &Member, ground: &AccessBasis) {
    let mut directories = member.watch();
    loop {
        if !ground.holds(&directories.borrow_and_update(), member.offline()) {
            return;
        }
        let left = ground.left();
        tokio::select! {
            changed = directories.changed() => if changed.is_err() { return },
            () = member.left.cancelled() => return,
            () = tokio::time::sleep(left.unwrap_or_default().min(CLOCK_LOOK)), if left.is_some() => {}
        }
    }
}

/// Waits until the agent is drained and no caller waits for an answer.
async fn drained(pace: &Activity, drain: &CancellationToken) {
    drain.cancelled().await;
    loop {
        let seen = pace.moves.load(Ordering::Relaxed);
        // The caller of a new connection is about to send its first request.
        tokio::time::sleep(if seen == 0 { FIRST_WORD } else { QUIET }).await;
        if !pace.is_asked.load(Ordering::Relaxed) && pace.moves.load(Ordering::Relaxed) == seen {
            return;
        }
    }
}

/// Direction of the last data, and the number of transfers.
#[derive(Debug, Default)]
struct Activity {
    is_asked: AtomicBool,
    moves: AtomicU64,
}

impl Activity {
    fn moved(&self, is_asked: bool) {
        self.is_asked.store(is_asked, Ordering::Relaxed);
        self.moves.fetch_add(1, Ordering::Relaxed);
    }
}

/// Stream of the caller that records each transfer.
struct TrackedStream<S> {
    stream: S,
    pace: Arc<Activity>,
}

impl<S: AsyncRead + Unpin> AsyncRead for TrackedStream<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(cx, buffer);
        if buffer.filled().len() > before {
            self.pace.moved(true);
        }
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for TrackedStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, bytes);
        if matches!(written, Poll::Ready(Ok(_))) {
            self.pace.moved(false);
        }
        written
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
