//! Parts that source and target of a migration share: the connections between their QEMU processes, the progress, and the
//! location of the system in the log.

use std::{
    io::{self, Write as _},
    net::Shutdown,
    os::{fd::OwnedFd, unix::net::UnixStream},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use acp_base::{ByteSize, Code, Failure, Mutex};
use acp_core_system::{
    convergence::{STALL_MAX, in_words},
    migration_source::Location,
    work::Work,
};
use acp_io_rpc::UpgradedStream;
use acp_io_sparse_transfer::Pacer;
use acp_wire_api::cluster::GetReply;
use futures_util::future::try_join_all;
use rustix::{
    io::retry_on_intr,
    pipe::{SpliceFlags, fcntl_setpipe_size, splice},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader},
    sync::oneshot,
    time::{Instant, sleep_until, timeout},
};

/// Size of the buffers. Disks and memory are sent in large blocks.
const PIECE_BYTES: usize = 256 << 10;

/// Time for which a test of the rate sends data, and the time limit for that data to arrive.
const TEST_TIME: Duration = Duration::from_secs(1);
const TEST_MAX: Duration = Duration::from_secs(15);

/// Keeps all migrations from this node within its rate.
pub(crate) static SENT: Pacer = Pacer::new();

/// Takes a socket out of the runtime, for [`join`].
pub(crate) fn descriptor(socket: tokio::net::UnixStream) -> Result<OwnedFd, Failure> {
    socket.into_std().map(OwnedFd::from).map_err(|error| Failure::internal(format!("cannot use a socket: {error}")))
}

/// Time at which the connections of a migration last carried data. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Traffic {
    last: Arc<Mutex<Instant>>,
    /// The same for all connections, if these are only some of them.
    last_of_all: Option<Arc<Mutex<Instant>>>,
    /// Whether data was lost.
    is_broken: Arc<AtomicBool>,
    is_limited: bool,
}

impl Traffic {
    pub(crate) fn new() -> Self {
        Self {
            last: Arc::new(Mutex::new(Instant::now())),
            last_of_all: None,
            is_broken: Arc::default(),
            is_limited: false,
        }
    }

    /// The same for the source of a migration, which obeys the rate of its node.
    pub(crate) fn limited() -> Self {
        Self { is_limited: true, ..Self::new() }
    }

    /// Returns the traffic of some of the connections, whose stall the others do not hide.
    pub(crate) fn part(&self) -> Self {
        Self { last: Arc::new(Mutex::new(Instant::now())), last_of_all: Some(Arc::clone(&self.last)), ..self.clone() }
    }

    /// Notes progress.
    pub(crate) fn note(&self) {
        self.last_of_all.iter().chain([&self.last]).for_each(|last| *last.lock() = Instant::now());
    }

    /// Fails if data was lost.
    pub(crate) fn check_intact(&self) -> Result<(), Failure> {
        match self.is_broken.load(Ordering::Relaxed) {
            true => Err(Failure::unavailable("the copy failed: the connection to the other node was closed")),
            false => Ok(()),
        }
    }

    /// Also fails if there was no progress for this long.
    pub(crate) fn check(&self, limit: Duration) -> Result<(), Failure> {
        self.check_intact()?;
        let silent = self.last.lock().elapsed();
        match silent < limit {
            true => Ok(()),
            false => Err(Failure::unavailable(format!(
                "the copy failed: the other node has accepted no data for {}",
                in_words(limit)
            ))),
        }
    }

    /// Returns when there was no progress for [`STALL_MAX`].
    pub(crate) async fn stalled(&self) -> Failure {
        loop {
            let last = *self.last.lock();
            sleep_until(last + STALL_MAX).await;
            if let Err(failure) = self.check(STALL_MAX) {
                return failure;
            }
        }
    }
}

/// Forwards data in both directions until both sides have finished or one has failed. Each direction has a thread.
pub(crate) async fn join(stream: UpgradedStream, qemu: OwnedFd, traffic: Traffic) {
    let (early, node) = stream.into_parts();
    let [node, qemu] = [node, qemu].map(Socket::new);
    let received = splice_in_thread(&node.0, &qemu.0, early, Traffic { is_limited: false, ..traffic.clone() });
    if let Err(error) = tokio::try_join!(received, splice_in_thread(&qemu.0, &node.0, Vec::new(), traffic)) {
        tracing::debug!(%error, "the connection between two QEMU processes was interrupted");
    }
}

/// Sends the memory of a guest until QEMU has closed all connections, or one has failed. Never breaks a connection of QEMU: dropping `guard`
/// makes the machine monitor take over.
pub(crate) async fn send_memory(connections: Vec<(UpgradedStream, OwnedFd)>, guard: OwnedFd, traffic: Traffic) {
    let send = async |(stream, qemu): (UpgradedStream, OwnedFd)| {
        let node = Socket::new(stream.into_parts().1);
        splice_in_thread(&Arc::new(qemu.into()), &node.0, Vec::new(), traffic.clone()).await
    };
    if let Err(error) = try_join_all(connections.into_iter().map(send)).await {
        tracing::info!(%error, "a connection for the memory of a guest was interrupted");
        traffic.is_broken.store(true, Ordering::Relaxed);
    }
    drop(guard);
}

/// A socket that is shut down when this value is dropped, which ends the threads that use it.
struct Socket(Arc<UnixStream>);

impl Socket {
    fn new(socket: OwnedFd) -> Self {
        Self(Arc::new(socket.into()))
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        drop(self.0.shutdown(Shutdown::Both));
    }
}

async fn splice_in_thread(
    from: &Arc<UnixStream>,
    to: &Arc<UnixStream>,
    early: Vec<u8>,
    traffic: Traffic,
) -> io::Result<()> {
    let (from, to, (ended, has_ended)) = (Arc::clone(from), Arc::clone(to), oneshot::channel());
    std::thread::Builder::new()
        .name("migration".to_owned())
        .spawn(move || drop(ended.send(splice_all(&from, &to, &early, &traffic))))?;
    has_ended.await.map_err(io::Error::other)?
}

/// Sends `early`, and then all data of `from`, which the kernel passes on without a copy. Blocks the thread.
fn splice_all(from: &UnixStream, mut to: &UnixStream, early: &[u8], traffic: &Traffic) -> io::Result<()> {
    from.set_nonblocking(false)?;
    to.set_nonblocking(false)?;
    to.write_all(early)?;
    let (reader, writer) = io::pipe()?;
    // A smaller pipe is only slower.
    let _size = fcntl_setpipe_size(&writer, PIECE_BYTES);
    loop {
        let mut count = retry_on_intr(|| splice(from, None, &writer, None, PIECE_BYTES, SpliceFlags::empty()))?;
        if count == 0 {
            return to.shutdown(Shutdown::Write);
        }
        if traffic.is_limited {
            SENT.wait(count);
        }
        while count > 0 {
            count -= retry_on_intr(|| splice(&reader, None, to, None, count, SpliceFlags::empty()))?;
        }
        traffic.note();
    }
}

/// Copies data until its end, then shuts the writer down.
pub(crate) async fn forward(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    traffic: &Traffic,
) -> io::Result<()> {
    let mut piece = vec![0; PIECE_BYTES];
    loop {
        let count = from.read(&mut piece).await?;
        if count == 0 {
            return to.shutdown().await;
        }
        if traffic.is_limited {
            SENT.pause(count).await;
        }
        to.write_all(&piece[..count]).await?;
        to.flush().await?;
        traffic.note();
    }
}

/// Sends data for [`TEST_TIME`] to a node that [`discard`]s it. Returns the rate per second.
pub(crate) async fn measure(mut stream: UpgradedStream) -> io::Result<ByteSize> {
    let (begun, piece, mut sent) = (Instant::now(), vec![0; PIECE_BYTES], 0);
    let test = async {
        while begun.elapsed() < TEST_TIME {
            SENT.pause(PIECE_BYTES).await;
            stream.write_all(&piece).await?;
            sent += PIECE_BYTES as u64;
        }
        // Much of it is still in buffers. The other node closes the connection when it has everything.
        stream.shutdown().await?;
        stream.read(&mut [0]).await
    };
    timeout(TEST_MAX, test).await??;
    let rate = sent * 1000 / u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX).max(1);
    // After an idle time, the pacer allows a burst.
    Ok(ByteSize(if SENT.rate_bytes() > 0 { rate.min(SENT.rate_bytes()) } else { rate }))
}

/// The other end of [`measure`].
pub(crate) async fn discard(stream: UpgradedStream) {
    let mut stream = BufReader::with_capacity(PIECE_BYTES, stream);
    // The caller reports failures.
    drop(timeout(TEST_MAX, tokio::io::copy_buf(&mut stream, &mut tokio::io::sink())).await);
}

/// Reads the location of a system from the log's answer. `None`: the system was deleted, or its node was removed from
/// the cluster.
pub(crate) fn location(answer: Result<GetReply, Failure>) -> Result<Option<Location>, Failure> {
    match answer {
        Ok(GetReply { object, node: Some(node), moved_at_version, .. }) => {
            Ok(Some(Location { node, version: object.version, moved_at_version }))
        }
        Ok(_) => Err(Failure::unavailable("the log does not contain the node of the system")),
        Err(failure) if failure.code == Code::NotFound => Ok(None),
        Err(failure) => Err(failure),
    }
}

/// Name of the operation in `busy_with` of the failure of a node that cannot receive more systems at the moment.
pub(crate) const BUSY_RECEIVING: &str = Work::Come.name();

/// Time limit for a mirror to change its node while the guest is paused. After a minute, the target no longer waits for the source.
pub(crate) const HANDOVER_MAX: Duration = Duration::from_secs(180);

/// Part of the obstacle of a node that cleans up after a migration. That takes moments.
pub(crate) const REMOVING: &str = "data of an earlier migration";

/// Returns the progress in percent, or `None` if the total is not known yet.
pub(crate) fn percent(done: u64, total: u64) -> Option<u32> {
    let percent = u128::from(done.min(total)) * 100 / u128::from(total.max(1));
    u32::try_from(percent).ok().filter(|_| total > 0)
}
