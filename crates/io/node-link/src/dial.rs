//! Connects to other nodes.

use std::{net::SocketAddr, sync::Arc};

use acp_base::Uid;
use acp_io_pki::{
    Fingerprint, NodeCredentials, PkiError, Trust, asking, authority_shown, joining, peers, renewing, server_name,
};
use rustls::ClientConfig;
use socket2::SockRef;
use tokio::{net::TcpStream, time::timeout};
use tokio_rustls::{TlsConnector, client::TlsStream};

use crate::{
    Class, LinkError,
    error::timed_out,
    limits::{BULK_UNSENT_BYTES_MAX, CONNECT_LIMIT, HANDSHAKE_LIMIT},
    socket::{Socket, unbuffered},
};

/// Connects to nodes of the cluster, with the certificate of this node.
#[derive(Clone, Debug)]
pub struct Dialer {
    trust: Trust,
    held: NodeCredentials,
}

impl Dialer {
    /// Creates a dialer with this certificate and these trusted authorities.
    pub const fn new(trust: Trust, held: NodeCredentials) -> Self {
        Self { trust, held }
    }

    /// Connects to the node at this address. Fails if another node answers there.
    pub async fn dial(&self, address: SocketAddr, node: Uid, class: Class) -> Result<TlsStream<Socket>, LinkError> {
        let make = if class == Class::Renewal { renewing } else { peers };
        let side = make(&self.trust, &self.held, &[class.protocol()]);
        connect(address, node, class, side.map(|side| side.client)).await
    }
}

/// Connects to any member of the cluster whose authority has this fingerprint. Does not need a certificate.
pub async fn dial_to_join(address: SocketAddr, authority: Fingerprint) -> Result<TlsStream<Socket>, LinkError> {
    // Any member is accepted, so the name is not checked.
    let anyone = Uid::from_u128(0);
    connect(address, anyone, Class::Join, joining(authority, &[Class::Join.protocol()])).await
}

/// Connects to a member of any cluster, like [`dial_to_join`], and returns the fingerprint of its authority. The caller
/// must verify the fingerprint before it uses the connection.
pub async fn dial_to_ask(address: SocketAddr) -> Result<(TlsStream<Socket>, Fingerprint), LinkError> {
    let stream = connect(address, Uid::from_u128(0), Class::Join, asking(&[Class::Join.protocol()])).await?;
    let shown = stream.get_ref().1.peer_certificates().and_then(authority_shown);
    shown.map(|authority| (stream, authority)).ok_or(LinkError::Garbage)
}

async fn connect(
    address: SocketAddr,
    node: Uid,
    class: Class,
    config: Result<Arc<ClientConfig>, PkiError>,
) -> Result<TlsStream<Socket>, LinkError> {
    let config = config.map_err(|error| LinkError::Handshake(std::io::Error::other(error)))?;
    let connecting = timeout(CONNECT_LIMIT, TcpStream::connect(address));
    let tcp = connecting.await.map_err(|_late| timed_out(CONNECT_LIMIT))?.map_err(LinkError::Unreachable)?;
    tcp.set_nodelay(true).map_err(LinkError::Unreachable)?;
    if class == Class::Bulk {
        SockRef::from(&tcp).set_tcp_notsent_lowat(BULK_UNSENT_BYTES_MAX).map_err(LinkError::Unreachable)?;
    }
    let shaking = timeout(HANDSHAKE_LIMIT, TlsConnector::from(config).connect(server_name(node), unbuffered(tcp)));
    let stream = shaking.await.map_err(|_late| timed_out(HANDSHAKE_LIMIT))?.map_err(LinkError::of_handshake)?;
    if stream.get_ref().1.alpn_protocol() == Some(class.protocol()) { Ok(stream) } else { Err(LinkError::Protocol) }
}
