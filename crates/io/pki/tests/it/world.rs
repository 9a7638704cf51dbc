//! Clusters, nodes and handshakes for tests.

use std::{io, sync::Arc, time::Duration};

use acp_base::Uid;
use acp_io_pki::{Authority, Certificate, NodeCredentials, NodeKey, Side, Trust, Validity, peers, server_name};
use rustls::{ClientConfig, ServerConfig, pki_types::UnixTime};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};
use tokio_rustls::{TlsAcceptor, TlsConnector};

/// Buffer size of an in-memory connection. It is larger than a handshake.
const PIPE_BYTES: usize = 64 * 1024;
/// Protocol that both ends offer.
pub(crate) const PROTOCOL: &[&[u8]] = &[b"acp-test"];

pub(crate) fn now() -> UnixTime {
    UnixTime::now()
}

/// Returns the time this number of seconds from now. Negative numbers are in the past.
pub(crate) fn moment(seconds: i64) -> UnixTime {
    let at = now().as_secs().checked_add_signed(seconds).expect("after 1970");
    UnixTime::since_unix_epoch(Duration::from_secs(at))
}

/// A cluster with its authority.
pub(crate) struct Cluster {
    pub(crate) uid: Uid,
    pub(crate) authority: Authority,
    _dir: tempfile::TempDir,
}

impl Cluster {
    pub(crate) fn new(uid: u128) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let uid = Uid::from_u128(uid);
        let authority = Authority::ensure(dir.path(), uid, now()).expect("made");
        Self { uid, authority, _dir: dir }
    }

    /// Creates a node whose certificate is valid for 48 hours from now.
    pub(crate) fn node(&self, node: u128) -> Node {
        self.node_at(node, Validity::of_node(now()))
    }

    pub(crate) fn node_at(&self, node: u128, validity: Validity) -> Node {
        let key = NodeKey::generate().expect("a key");
        let certificate = self.sign(&key, node, validity);
        let held = NodeCredentials::new(&key, certificate, self.authority.certificate()).expect("its own key");
        let trust = Trust::new(self.uid, self.authority.certificate().clone()).expect("an authority");
        Node { uid: Uid::from_u128(node), key, held, trust }
    }

    pub(crate) fn sign(&self, key: &NodeKey, node: u128, validity: Validity) -> Certificate {
        let request = key.request().expect("a request");
        self.authority.sign(&request, Uid::from_u128(node), validity).expect("signed")
    }
}

/// A node with its certificate and its trusted authority.
pub(crate) struct Node {
    pub(crate) uid: Uid,
    pub(crate) key: NodeKey,
    pub(crate) held: NodeCredentials,
    pub(crate) trust: Trust,
}

impl Node {
    pub(crate) fn peers(&self) -> Side {
        peers(&self.trust, &self.held, PROTOCOL).expect("configured")
    }
}

/// Result of a handshake: the certificate that each side has received, or its error.
pub(crate) struct HandshakeResult {
    pub(crate) server: io::Result<Option<Certificate>>,
    pub(crate) client: io::Result<Option<Certificate>>,
}

/// Connects with these configurations and sends one byte in each direction. In TLS 1.3, a client notices a rejection
/// only when it reads.
pub(crate) async fn meet(server: Arc<ServerConfig>, client: Arc<ClientConfig>, to: Uid) -> HandshakeResult {
    let (near, far) = duplex(PIPE_BYTES);
    let accept = async {
        let mut stream = TlsAcceptor::from(server).accept(far).await?;
        stream.write_all(b"!").await?;
        stream.read_u8().await?;
        Ok(certificate(stream.get_ref().1.peer_certificates()))
    };
    let dial = async {
        let mut stream = TlsConnector::from(client).connect(server_name(to), near).await?;
        stream.read_u8().await?;
        stream.write_all(b"!").await?;
        stream.flush().await?;
        let seen = certificate(stream.get_ref().1.peer_certificates());
        // Wait until the server has read the data and closed the connection.
        drop(stream.read_u8().await);
        Ok(seen)
    };
    let (server, client) = tokio::join!(accept, dial);
    HandshakeResult { server, client }
}

fn certificate(shown: Option<&[rustls::pki_types::CertificateDer<'_>]>) -> Option<Certificate> {
    let der = shown?.first()?.clone().into_owned();
    Some(Certificate::read(der).expect("of a node"))
}

/// Connects two nodes as members.
pub(crate) async fn peers_meet(server: &Node, client: &Node) -> HandshakeResult {
    meet(server.peers().server, client.peers().client, server.uid).await
}
