//! Transport to a cluster from another host: a WebSocket over TLS for each connection to a service.
//!
//! **Invariant**: a secret is sent only to a server with the stored fingerprint, or with a certificate that this host
//! trusts for its name.

use std::{
    future::ready,
    sync::{Arc, OnceLock},
    time::Duration,
};

use acp_base::{Code, Failure, Mutex, Retry, to_hex};
use acp_io_platform::{OwnedFd, close, trusted_certificates};
use acp_io_rpc::{
    remote::{End, Remote, carry, tune},
    socket_pair,
};
use acp_wire_api::{agent::OpenReply, webapi::RemoteOpen};
use futures_util::{FutureExt as _, SinkExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use rustls::{
    ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    crypto::{CryptoProvider, ring, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use sha2::{Digest as _, Sha256};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::{TlsConnector, client::TlsStream};
use tokio_tungstenite::{WebSocketStream, client_async, tungstenite::Message};

/// Default port of the server.
const PORT: u16 = 9943;
/// Time limit for a connection, including TLS.
const CONNECT_LIMIT: Duration = Duration::from_secs(10);
/// Time after which the next node is tried in parallel.
const HEAD_START: Duration = Duration::from_millis(500);
/// Time in milliseconds after which a connection fails if the server acknowledges nothing.
const SILENCE_MS_MAX: u32 = 60_000;
/// Maximum duration and size of a download.
const DOWNLOAD_LIMIT: Duration = Duration::from_secs(600);
const DOWNLOAD_BYTES_MAX: u64 = 256 << 20;

/// A WebSocket to a server.
pub(crate) type Socket = WebSocketStream<TlsStream<TcpStream>>;

/// The HTTPS server of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Server {
    /// `HOST:PORT`.
    pub(crate) address: String,
    /// SHA-256 of its certificate in hexadecimal digits; absent: the certificate must be trusted by this host.
    pub(crate) fingerprint: Option<String>,
}

impl Server {
    /// Parses a URL such as `https://n1:9943`, or a host name. A fingerprint may contain colons and spaces.
    pub(crate) fn new(url: &str, fingerprint: Option<&str>) -> Result<Self, Failure> {
        let rest = url.strip_prefix("https://").unwrap_or(url);
        let authority = rest.split(['/', '#', '?']).next().unwrap_or_default();
        if authority.is_empty() || authority.contains('@') || rest.contains("://") {
            return Err(Failure::invalid("the address of a cluster has the form https://NODE:9943"));
        }
        let has_port = authority.rsplit_once(':').is_some_and(|(_host, port)| !port.ends_with(']'));
        let address = match (has_port, rest.len() < url.len()) {
            (true, _) => authority.to_owned(),
            // A reverse proxy has the port of HTTPS.
            (false, true) => format!("{authority}:443"),
            (false, false) => format!("{authority}:{PORT}"),
        };
        let fingerprint = fingerprint.map(|text| text.replace([':', ' '], "").to_ascii_lowercase());
        if fingerprint.as_ref().is_some_and(|digits| acp_base::from_hex(digits).is_none_or(|bytes| bytes.len() != 32)) {
            return Err(Failure::invalid(
                "a fingerprint has 64 hexadecimal digits; `acpctl web` on the node prints it",
            ));
        }
        Ok(Self { address, fingerprint })
    }

    /// Opens a WebSocket.
    pub(crate) async fn connect(&self, path: &str) -> Result<Socket, Failure> {
        self.try_connect(path).await?.map_err(|seen| self.refusal(&seen))
    }

    fn refusal(&self, seen: &str) -> Failure {
        let address = &self.address;
        let reason = match self.fingerprint {
            Some(_) => "is not the expected one; if the node has a new certificate",
            None => "is not trusted; if it is the right one, set ACP_FINGERPRINT, or",
        };
        let text = format!(
            "the certificate of {address}, with the fingerprint {seen}, {reason} log in: acpctl login {address}"
        );
        Failure::new(Code::PermissionDenied, text)
    }

    /// Downloads a file that needs no session.
    pub(crate) async fn get(&self, path: &str) -> Result<Vec<u8>, Failure> {
        let address = &self.address;
        let failed = |reason: &dyn std::fmt::Display| {
            Failure::precondition(format!("cannot fetch https://{address}{path}: {reason}"))
        };
        let (mut stream, mut response) =
            (self.open(|stream| ready(Ok(stream))).await?.map_err(|seen| self.refusal(&seen))?, Vec::new());
        // With HTTP/1.0, the body is not split into chunks.
        let request = format!("GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n");
        stream.write_all(request.as_bytes()).await.map_err(|error| failed(&error))?;
        let read = timeout(DOWNLOAD_LIMIT, stream.take(DOWNLOAD_BYTES_MAX).read_to_end(&mut response)).await;
        let end = response.windows(4).position(|bytes| bytes == b"\r\n\r\n").map_or(0, |position| position + 4);
        let (body, head) = (response.split_off(end), String::from_utf8_lossy(&response).to_ascii_lowercase());
        match head.split(' ').nth(1) {
            Some("200") if head.contains(&format!("\r\ncontent-length: {}\r\n", body.len())) => Ok(body),
            Some("404") => Err(failed(&"the node lacks this file, which is a part of the Debian package")),
            Some(status) if status != "200" => Err(failed(&format!("the status is {status}"))),
            _ => {
                Err(read.ok().and_then(Result::err).map_or_else(|| failed(&"it is incomplete"), |error| failed(&error)))
            }
        }
    }

    /// Opens a WebSocket, or returns the fingerprint of a certificate that is not accepted.
    pub(crate) async fn try_connect(&self, path: &str) -> Result<Result<Socket, String>, Failure> {
        let url = format!("wss://{}{path}", self.address);
        self.open(|stream| async move {
            match client_async(url, stream).await {
                Ok((socket, _response)) => Ok(socket),
                Err(error) => Err(format!("it refuses a WebSocket: {error}")),
            }
        })
        .await
    }

    /// Opens a TLS connection and prepares it, or returns the fingerprint of a certificate that is not accepted.
    async fn open<T, F: Future<Output = Result<T, String>>>(
        &self,
        prepare: impl FnOnce(TlsStream<TcpStream>) -> F,
    ) -> Result<Result<T, String>, Failure> {
        let address = &self.address;
        // Unlike a daemon that restarts, an unreachable host is not waited for.
        let failed = |error: &dyn std::fmt::Display| Failure {
            retry: Retry::Never,
            ..Failure::unavailable(format!("cannot connect to {address}: {error}"))
        };
        let host = address.rsplit_once(':').map_or("", |(host, _port)| host).trim_matches(['[', ']']);
        let name = ServerName::try_from(host.to_owned()).map_err(|error| failed(&error))?;
        #[expect(deprecated, reason = "ACP uses ring (ADR 0037), which has no post-quantum key exchange")]
        let provider = Arc::new(ring::default_provider());
        let verifier = Arc::new(Verifier {
            pinned: self.fingerprint.clone(),
            refused: OnceLock::new(),
            provider: Arc::clone(&provider),
        });
        let builder = ClientConfig::builder_with_provider(provider).with_protocol_versions(&[&rustls::version::TLS13]);
        let config =
            builder.map_err(|error| failed(&error))?.dangerous().with_custom_certificate_verifier(verifier.clone());
        let connector = TlsConnector::from(Arc::new(config.with_no_client_auth()));
        let connect = async {
            let stream = TcpStream::connect(address).await.map_err(|error| failed(&error))?;
            tune(&stream, SILENCE_MS_MAX).map_err(|error| failed(&error))?;
            let stream = connector.connect(name, stream).await.map_err(|error| failed(&error))?;
            prepare(stream).await.map_err(|reason| failed(&reason))
        };
        let connected = timeout(CONNECT_LIMIT, connect).await.map_err(|_late| failed(&"it does not answer"))?;
        match verifier.refused.get() {
            Some(seen) => Ok(Err(seen.clone())),
            None => connected.map(Ok),
        }
    }
}

/// Accepts the pinned certificate, or one that this host trusts.
#[derive(Debug)]
struct Verifier {
    pinned: Option<String>,
    /// Fingerprint of a certificate that was not accepted.
    refused: OnceLock<String>,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let seen = to_hex(&Sha256::digest(leaf));
        let is_trusted = || {
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(trusted_certificates());
            let usual =
                WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&self.provider)).build();
            usual.is_ok_and(|usual| usual.verify_server_cert(leaf, chain, name, ocsp, now).is_ok())
        };
        if self.pinned.as_ref().map_or_else(is_trusted, |pinned| *pinned == seen) {
            return Ok(ServerCertVerified::assertion());
        }
        self.refused.get_or_init(|| seen);
        Err(rustls::CertificateError::UnknownIssuer.into())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(rustls::PeerIncompatible::Tls12NotOffered.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, leaf, signature, &self.provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

/// Sends the first frame of a WebSocket.
pub(crate) async fn send(socket: &mut Socket, request: &impl Serialize) -> Result<(), Failure> {
    let text = serde_json::to_string(request).map_err(|error| Failure::internal(error.to_string()))?;
    socket
        .send(Message::text(text))
        .await
        .map_err(|error| Failure::unavailable(format!("cannot send to the server: {error}")))
}

/// Receives a reply.
pub(crate) async fn receive<T: DeserializeOwned>(socket: &mut Socket) -> Result<T, Failure> {
    loop {
        match socket.next().await {
            Some(Ok(Message::Ping(_) | Message::Pong(_))) => {}
            Some(Ok(Message::Text(text))) => {
                let unreadable =
                    |_error| Failure::precondition("cannot read the server's reply; use its version of acpctl");
                return serde_json::from_str(&text).map_err(unreadable)?;
            }
            _ => return Err(Failure::unavailable("the server has closed the connection")),
        }
    }
}

/// The nodes of a cluster. The first one that answers is used for all connections of this program.
#[derive(Debug)]
pub(crate) struct Servers {
    all: Vec<Server>,
    chosen: Mutex<Option<Server>>,
    choosing: tokio::sync::Mutex<()>,
}

impl Servers {
    pub(crate) fn new(all: Vec<Server>) -> Arc<Self> {
        Arc::new(Self { all, chosen: Mutex::default(), choosing: tokio::sync::Mutex::default() })
    }

    /// Returns the address of the node in use, or else of the first one.
    pub(crate) fn address(&self) -> Option<String> {
        self.chosen.lock().as_ref().or(self.all.first()).map(|server| server.address.clone())
    }

    /// Returns the node in use.
    pub(crate) fn chosen(&self) -> Option<Server> {
        self.chosen.lock().clone()
    }

    /// Connects to the node in use, or chooses one.
    pub(crate) async fn connect(&self) -> Result<Socket, Failure> {
        const PATH: &str = "/v1/open";
        let choosing = self.choosing.lock().await;
        let chosen = self.chosen.lock().clone();
        if let Some(server) = chosen {
            drop(choosing);
            // The server may be restarting, so the caller tries again.
            return server.connect(PATH).await.map_err(|failure| Failure::new(failure.code, failure.message));
        }
        let (mut waiting, mut attempts, mut failures) =
            (self.all.iter(), FuturesUnordered::new(), Vec::<Failure>::new());
        loop {
            attempts
                .extend(waiting.next().map(|server| server.connect(PATH).map(move |connected| (server, connected))));
            match timeout(HEAD_START, attempts.next()).await {
                Ok(Some((server, Ok(socket)))) => {
                    *self.chosen.lock() = Some(server.clone());
                    // A changed certificate may be an attack, even if another node answers.
                    failures
                        .iter()
                        .filter(|one| one.code == Code::PermissionDenied)
                        .for_each(|one| crate::error::say(&one.message));
                    return Ok(socket);
                }
                Ok(Some((_server, Err(failure)))) => failures.push(failure),
                Ok(None) => break,
                Err(_slow) => {}
            }
        }
        let message = failures.iter().map(|failure| failure.message.as_str()).collect::<Vec<_>>().join("; ");
        Err(failures
            .pop()
            .map_or_else(|| Failure::invalid("the context has no server"), |last| Failure { message, ..last }))
    }
}

impl Remote for Servers {
    fn open(&self, request: RemoteOpen) -> BoxFuture<'_, Result<(OpenReply, OwnedFd), Failure>> {
        Box::pin(async move {
            let mut socket = self.connect().await?;
            send(&mut socket, &request).await?;
            let (reply, (mut near, far)) = (receive(&mut socket).await?, socket_pair()?);
            let (output, input) = socket.split();
            let input = input.take_while(|frame| ready(matches!(frame, Ok(frame) if !frame.is_close())));
            let input = input.filter_map(|frame| {
                ready(frame.ok().filter(Message::is_binary).map(|frame| frame.into_data().to_vec()))
            });
            let output = output
                .with(|bytes: Vec<u8>| ready(Ok::<_, tokio_tungstenite::tungstenite::Error>(Message::binary(bytes))));
            #[expect(clippy::disallowed_methods, reason = "the task ends with its connection, or with this program")]
            tokio::spawn(async move {
                carry(End::Client, &mut near, input, output).await;
                close(near).await;
            });
            Ok((reply, far))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_addresses_are_parsed_with_default_ports() {
        let address = |url| Server::new(url, None).map(|server| server.address).unwrap_or_default();
        assert_eq!(["n1", "https://n1:9943/systems", "n1:9943/"].map(address), ["n1:9943"; 3]);
        assert_eq!(["[fd00::1]", "https://[fd00::1]:9943"].map(address), ["[fd00::1]:9943"; 2]);
        assert_eq!(address("https://acp.example.org"), "acp.example.org:443");
        assert_eq!(["http://n1:9943", "", "tom:secret@n1"].map(address), [""; 3]);
    }
}
