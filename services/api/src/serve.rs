//! HTTP server: accepts connections, limits their number, and closes those of slow clients.

pub(crate) mod stream;

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::{Arc, Weak},
};

use acp_base::Mutex;
use acp_io_daemon::{Fatal, Tasks, accept};
use axum::Router;
use hyper::server::conn::http1;
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    service::TowerToHyperService,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpStream, UnixListener},
    task::AbortHandle,
};
use tokio_util::sync::CancellationToken;

use crate::{
    limits::{
        BUFFER_BYTES_MAX, CONNECTIONS_MAX, HEAD_BYTES_MAX, HEAD_TIMEOUT, HEADERS_MAX, SEND_BUFFER_BYTES, WRITE_TIMEOUT,
    },
    metrics, routes,
};

/// A connection as seen by its requests.
#[derive(Debug, Default)]
pub struct Connection {
    work: Arc<()>,
    /// Whether it is to the Unix socket, where the web interface's server names the address of its client.
    pub(crate) is_local: bool,
}

/// Marks a connection as busy with an authenticated request while this value exists.
#[derive(Clone, Debug)]
pub struct BusyGuard {
    _work: Arc<()>,
}

impl Connection {
    pub fn work(self: &Arc<Self>) -> BusyGuard {
        BusyGuard { _work: Arc::clone(&self.work) }
    }

    fn is_working(&self) -> bool {
        Arc::strong_count(&self.work) > 1
    }
}

/// The open connections, oldest first.
#[derive(Debug)]
pub struct OpenConnections {
    max: usize,
    pub connections: BTreeMap<u64, (Weak<Connection>, Option<AbortHandle>)>,
    next: u64,
}

impl OpenConnections {
    /// Creates a list with room for `max` connections.
    pub const fn new(max: usize) -> Self {
        Self { max, connections: BTreeMap::new(), next: 0 }
    }

    /// Reserves a place for a new connection. If all are taken, closes the oldest connection without an authenticated
    /// request, so that clients without a key cannot block others.
    pub fn admit(&mut self, connection: &Arc<Connection>) -> Option<u64> {
        if self.connections.len() >= self.max {
            metrics::displaced();
            let mut all = self.connections.iter();
            let idle = all.find(|(_, (connection, _))| connection.upgrade().is_none_or(|one| !one.is_working()));
            let number = *idle?.0;
            if let Some((_, Some(task))) = self.connections.remove(&number) {
                task.abort();
            }
        }
        let number = self.next;
        self.next += 1;
        self.connections.insert(number, (Arc::downgrade(connection), None));
        metrics::connections(self.connections.len());
        Some(number)
    }
}

/// Place of a connection. It is released on drop.
#[derive(Debug)]
struct ConnectionSlot {
    open: Arc<Mutex<OpenConnections>>,
    number: u64,
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let mut open = self.open.lock();
        open.connections.remove(&self.number);
        metrics::connections(open.connections.len());
    }
}

/// Shared state of the listeners.
#[derive(Clone)]
struct Server {
    router: TowerToHyperService<Router>,
    http: http1::Builder,
    open: Arc<Mutex<OpenConnections>>,
    tasks: Tasks,
    drain: CancellationToken,
}

/// Starts the server and returns its address. With `local`, it also listens on the Unix socket for the web interface's
/// server. It stops when `drain` is cancelled.
///
/// # Errors
/// If the address cannot be bound.
pub(crate) async fn start(
    address: SocketAddr,
    local: Option<std::os::unix::net::UnixListener>,
    router: Router,
    tasks: &Tasks,
    drain: &CancellationToken,
) -> Result<SocketAddr, Fatal> {
    let cannot = |error: std::io::Error| Fatal::temporary(format!("cannot listen on {address}: {error}"));
    let listener = TcpListener::bind(address).await.map_err(cannot)?;
    let bound = listener.local_addr().map_err(cannot)?;
    let open = OpenConnections::new(CONNECTIONS_MAX);
    let server = Server {
        router: TowerToHyperService::new(router),
        http: http(),
        open: Arc::new(Mutex::new(open)),
        tasks: tasks.clone(),
        drain: drain.clone(),
    };
    if let Some(local) = local {
        let local = local.set_nonblocking(true).and_then(|()| UnixListener::from_std(local)).map_err(cannot)?;
        tasks.spawn("accept local HTTP", server.clone().accept_local(local));
    }
    // `localhost` can resolve to an IPv4 or an IPv6 address, so listen on both. The host may have no IPv6.
    if bound.ip() == Ipv4Addr::LOCALHOST
        && let Ok(other) = TcpListener::bind((Ipv6Addr::LOCALHOST, bound.port())).await
    {
        tasks.spawn("accept HTTP by IPv6", server.clone().accept(other));
    }
    tasks.spawn("accept HTTP", server.accept(listener));
    Ok(bound)
}

fn http() -> http1::Builder {
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT);
    http.max_buf_size(BUFFER_BYTES_MAX).max_header_size(HEAD_BYTES_MAX).max_headers(HEADERS_MAX);
    http
}

impl Server {
    async fn accept(self, listener: TcpListener) {
        accept(&self.drain, || listener.accept(), |(stream, _peer)| self.spawn_connection(prepared(stream), false))
            .await;
    }

    async fn accept_local(self, listener: UnixListener) {
        accept(&self.drain, || listener.accept(), |(stream, _peer)| self.spawn_connection(stream, true)).await;
    }

    fn spawn_connection<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(&self, stream: S, is_local: bool) {
        let connection = Arc::new(Connection { is_local, ..Connection::default() });
        let Some(number) = self.open.lock().admit(&connection) else { return };
        let place = ConnectionSlot { open: Arc::clone(&self.open), number };
        let server = self.clone();
        let task = self.tasks.spawn("HTTP connection", async move {
            let _place = place;
            server.serve_connection(stream, connection).await;
        });
        if let Some((_, handle)) = self.open.lock().connections.get_mut(&number) {
            *handle = Some(task);
        }
    }

    async fn serve_connection<S: AsyncRead + AsyncWrite + Unpin>(self, stream: S, connection: Arc<Connection>) {
        let router = self.router.clone();
        let service =
            hyper::service::service_fn(move |request| routes::serve(router.clone(), Arc::clone(&connection), request));
        let io = TokioIo::new(stream::WriteTimeoutStream::new(stream, WRITE_TIMEOUT));
        let mut serving = std::pin::pin!(self.http.serve_connection(io, service));
        let ended = tokio::select! {
            ended = serving.as_mut() => ended,
            () = self.drain.cancelled() => {
                serving.as_mut().graceful_shutdown();
                serving.await
            }
        };
        if let Err(error) = ended {
            tracing::debug!(%error, "a connection was closed early");
        }
    }
}

/// Limits the kernel's send buffer of a connection and disables Nagle's algorithm.
fn prepared(stream: TcpStream) -> TcpStream {
    let bounded = rustix::net::sockopt::set_socket_send_buffer_size(&stream, SEND_BUFFER_BYTES);
    let prompt = stream.set_nodelay(true);
    if let Err(error) = bounded.map_err(std::io::Error::from).and(prompt) {
        tracing::debug!(%error, "cannot set the socket options of a connection");
    }
    stream
}
