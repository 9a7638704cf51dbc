//! Calls from outside the cluster: the interface of the transport, and the forwarding that both of its ends need.

use std::{fmt, future::pending, pin::pin, time::Duration};

use acp_base::Failure;
use acp_io_platform::OwnedFd;
use acp_wire_api::{agent::OpenReply, webapi::RemoteOpen};
use futures_util::{Sink, SinkExt as _, Stream, StreamExt as _, future::BoxFuture};
use socket2::{SockRef, TcpKeepalive};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};

/// Maximum size of a frame in bytes.
pub const FRAME_BYTES_MAX: usize = 64 * 1024;

/// Time for the client to receive the last frames and close the connection.
const CLOSE_LIMIT: Duration = Duration::from_secs(30);

/// Idle time after which the kernel probes the peer.
const PROBE_PAUSE: Duration = Duration::from_secs(15);

/// Transport to the agent of a node, in place of its socket.
pub trait Remote: fmt::Debug + Send + Sync {
    /// Opens a connection to a service. Returns a stream socket that carries it.
    fn open(&self, request: RemoteOpen) -> BoxFuture<'_, Result<(OpenReply, OwnedFd), Failure>>;
}

/// Makes a TCP connection send small frames at once, and fail after the peer has acknowledged nothing for this time.
/// Probes keep an idle console open through NAT, and detect a laptop that has left the network.
pub fn tune(stream: &TcpStream, silence_ms: u32) -> std::io::Result<()> {
    stream.set_nodelay(true)?;
    let (socket, silence) = (SockRef::from(stream), Duration::from_millis(silence_ms.into()));
    let probes = TcpKeepalive::new().with_time(PROBE_PAUSE).with_interval(PROBE_PAUSE);
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(silence))?;
    // Windows gives up after ten probes. Not all of its versions have the option.
    #[cfg(windows)]
    let _unused = silence;
    #[cfg(target_os = "macos")]
    let probes = probes.with_retries(u32::try_from(silence.as_secs() / PROBE_PAUSE.as_secs()).unwrap_or(1).max(1));
    socket.set_tcp_keepalive(&probes)
}

/// One end of a remote connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The caller's end.
    Client,
    /// The end on the node.
    Server,
}

/// Forwards between a local stream and frames, until the service has ended its data or the connection is lost. An
/// empty frame ends the data in its direction.
pub async fn carry(
    end: End,
    local: impl AsyncRead + AsyncWrite,
    input: impl Stream<Item = Vec<u8>>,
    output: impl Sink<Vec<u8>>,
) {
    let (mut reader, mut writer) = tokio::io::split(local);
    let (mut input, mut output) = (pin!(input), pin!(output));
    let receive = async {
        while let Some(frame) = input.next().await.filter(|frame| end == End::Server || !frame.is_empty()) {
            // A service that has stopped reading may have sent the reason, which must still be forwarded.
            let _closed = if frame.is_empty() { writer.shutdown().await } else { writer.write_all(&frame).await };
        }
    };
    let send = async {
        let mut buffer = vec![0; FRAME_BYTES_MAX];
        loop {
            let count = reader.read(&mut buffer).await.unwrap_or(0);
            if output.send(buffer[..count].to_vec()).await.is_err() || count == 0 {
                break;
            }
        }
        match end {
            End::Client => pending().await,
            End::Server => drop(timeout(CLOSE_LIMIT, pending::<()>()).await),
        }
    };
    tokio::select! {
        () = receive => {}
        () = send => {}
    }
}
