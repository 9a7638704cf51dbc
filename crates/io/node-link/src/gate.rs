//! Accepts all connections from other nodes.

use std::{
    collections::{BTreeMap, VecDeque},
    net::IpAddr,
    sync::Arc,
};

use acp_base::Mutex;
use acp_io_pki::{Certificate, NodeCredentials, PkiError, Trust, newcomers, peers, renewing};
use rustls::{ServerConfig, server::Acceptor};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::{LazyConfigAcceptor, server::TlsStream};
use tokio_util::sync::CancellationToken;

use crate::{
    Class, LinkError,
    error::timed_out,
    limits::{HANDSHAKE_LIMIT, HANDSHAKES_MAX, HANDSHAKES_PER_ADDRESS_MAX, PARTING_BYTES_MAX, PARTING_LIMIT},
    socket::{Socket, unbuffered},
};

/// An accepted connection.
#[derive(Debug)]
pub struct AcceptedConnection {
    /// Class of the connection.
    pub class: Class,
    /// Certificate of the peer. It is always present, except for [`Class::Join`]. For [`Class::Renewal`], it may have
    /// expired, and its key must still be compared with the key of the node.
    pub peer: Option<Certificate>,
    /// The TLS connection.
    pub stream: TlsStream<Socket>,
}

/// Accepts connections, with a limited number of concurrent handshakes.
#[derive(Clone, Debug)]
pub struct Gate(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    members: Arc<ServerConfig>,
    renewals: Arc<ServerConfig>,
    newcomers: Arc<ServerConfig>,
    waiting: Mutex<PendingHandshakes>,
}

/// Pending handshakes, oldest first.
#[derive(Debug, Default)]
struct PendingHandshakes {
    number: u64,
    queue: VecDeque<(u64, IpAddr, CancellationToken)>,
    by_address: BTreeMap<IpAddr, usize>,
}

impl Gate {
    /// Creates a gate with this node's certificate and the trusted authorities.
    pub fn new(trust: &Trust, held: &NodeCredentials) -> Result<Self, PkiError> {
        let members = [Class::Control, Class::Calls, Class::Reverse, Class::Bulk].map(Class::protocol);
        Ok(Self(Arc::new(Inner {
            members: peers(trust, held, &members)?.server,
            renewals: renewing(trust, held, &[Class::Renewal.protocol()])?.server,
            newcomers: newcomers(held, &[Class::Join.protocol()])?,
            waiting: Mutex::default(),
        })))
    }

    /// Completes the handshake of a connection. Call this in a separate task for each connection.
    pub async fn admit(&self, tcp: TcpStream, from: IpAddr) -> Result<AcceptedConnection, LinkError> {
        let place = HandshakePermit::take(&self.0, from)?;
        tcp.set_nodelay(true).map_err(LinkError::Handshake)?;
        tokio::select! {
            () = place.given_up.cancelled() => Err(LinkError::Crowded),
            shaken = timeout(HANDSHAKE_LIMIT, self.handshake(tcp)) => shaken.map_err(|_late| timed_out(HANDSHAKE_LIMIT))?,
        }
    }

    /// Returns the number of pending handshakes.
    pub fn waiting(&self) -> usize {
        self.0.waiting.lock().queue.len()
    }

    async fn handshake(&self, tcp: TcpStream) -> Result<AcceptedConnection, LinkError> {
        let start =
            LazyConfigAcceptor::new(Acceptor::default(), unbuffered(tcp)).await.map_err(LinkError::Handshake)?;
        let class = start.client_hello().alpn().and_then(|mut offered| offered.find_map(Class::of));
        let class = class.ok_or(LinkError::Protocol)?;
        let config = match class {
            Class::Join => &self.0.newcomers,
            Class::Renewal => &self.0.renewals,
            Class::Control | Class::Calls | Class::Reverse | Class::Bulk => &self.0.members,
        };
        let stream = match start.into_stream(config.clone()).into_fallible().await {
            Ok(stream) => stream,
            Err((error, tcp)) => {
                linger(tcp).await;
                return Err(LinkError::of_handshake(error));
            }
        };
        let shown = stream.get_ref().1.peer_certificates().and_then(|shown| shown.first());
        let peer = shown.and_then(|der| Certificate::read(der.clone().into_owned()).ok());
        // The agreed class must be the first offered one, because the class determines the TLS configuration.
        if stream.get_ref().1.alpn_protocol() != Some(class.protocol()) || (peer.is_none() && class != Class::Join) {
            return Err(LinkError::Protocol);
        }
        Ok(AcceptedConnection { class, peer, stream })
    }
}

/// Waits until a rejected peer has received the TLS alert. If the connection were closed while the peer is still
/// sending, the alert would be lost.
async fn linger(mut tcp: Socket) {
    let parting = async {
        tcp.shutdown().await?;
        tokio::io::copy(&mut tcp.take(PARTING_BYTES_MAX), &mut tokio::io::sink()).await
    };
    if !matches!(timeout(PARTING_LIMIT, parting).await, Ok(Ok(_))) {
        tracing::debug!("the rejected peer did not read the reason");
    }
}

/// Permit for a pending handshake. It is released when this value is dropped.
struct HandshakePermit<'a> {
    gate: &'a Inner,
    number: u64,
    given_up: CancellationToken,
}

impl<'a> HandshakePermit<'a> {
    /// Reserves a place for a connection from this address. If all places are in use, the oldest handshake is aborted.
    fn take(gate: &'a Inner, from: IpAddr) -> Result<Self, LinkError> {
        let mut waiting = gate.waiting.lock();
        let count = waiting.by_address.entry(from).or_default();
        if *count >= HANDSHAKES_PER_ADDRESS_MAX {
            return Err(LinkError::Crowded);
        }
        *count += 1;
        if waiting.queue.len() >= HANDSHAKES_MAX
            && let Some((_, oldest, given_up)) = waiting.queue.pop_front()
        {
            waiting.leave(oldest);
            given_up.cancel();
        }
        waiting.number += 1;
        let (number, given_up) = (waiting.number, CancellationToken::new());
        waiting.queue.push_back((number, from, given_up.clone()));
        Ok(Self { gate, number, given_up })
    }
}

impl Drop for HandshakePermit<'_> {
    fn drop(&mut self) {
        let mut waiting = self.gate.waiting.lock();
        // It is already removed if the handshake was aborted.
        if let Ok(at) = waiting.queue.binary_search_by_key(&self.number, |(number, ..)| *number)
            && let Some((_, from, _)) = waiting.queue.remove(at)
        {
            waiting.leave(from);
        }
    }
}

impl PendingHandshakes {
    fn leave(&mut self, from: IpAddr) {
        if let Some(count) = self.by_address.get_mut(&from) {
            *count -= 1;
            if *count == 0 {
                self.by_address.remove(&from);
            }
        }
    }
}
