//! Client of the REST API. Each request has its own connection, to the first node that accepts it. None is repeated.

use std::{
    error::Error,
    net::IpAddr,
    sync::atomic::{AtomicBool, AtomicUsize, Ordering},
    time::Duration,
};

use acp_base::{Code, Failure};
use acp_wire_model::project::{DEFAULT, suffix};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::{
    Method, Request, StatusCode, Uri,
    client::conn::http1,
    header::{AUTHORIZATION, CONTENT_TYPE, HOST, HeaderValue},
};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::{TlsConnector, rustls::pki_types::ServerName};

use crate::{acpctl::Acpctl, tls};

/// Maximum time to open a connection.
const CONNECT_MAX: Duration = Duration::from_secs(10);

/// Time that the cluster gets for a change. A start may have to copy an image first.
const CHANGE_MAX: Duration = Duration::from_secs(300);

/// Time that the cluster gets for a read or a plan.
const READ_MAX: Duration = Duration::from_secs(30);

/// Additional time for the connection and the response.
const MARGIN: Duration = Duration::from_secs(20);

/// Maximum size of a response: an object with the reports of many nodes.
const RESPONSE_BYTES_MAX: usize = 16 << 20;

type TransportError = Box<dyn Error + Send + Sync>;

trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

/// A node.
pub(crate) struct Server {
    authority: String,
    host: String,
    port: u16,
    /// `None` for plain HTTP on the loopback address.
    tls: Option<TlsConnector>,
}

impl Server {
    /// Without a fingerprint or a file with authorities, this machine must trust the certificate.
    pub(crate) fn new(url: &str, fingerprint: Option<&str>, ca_file: Option<&str>) -> Result<Self, String> {
        let wrong = || "url: write it like https://n1:9943".to_owned();
        let uri: Uri = url.parse().map_err(|_error| wrong())?;
        let authority = uri.authority().filter(|_| matches!(uri.path(), "/" | "/v1")).ok_or_else(wrong)?;
        let host = authority.host().trim_matches(['[', ']']).to_owned();
        let is_loopback = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
        let tls = match (uri.scheme_str(), fingerprint) {
            (Some("http"), _) if is_loopback => None,
            (Some("https"), Some(fingerprint)) => Some(tls::pinned_connector(fingerprint)?),
            (Some("https"), None) => Some(tls::verifying_connector(ca_file)?),
            _ => return Err("url: use https, because the key must not be sent unencrypted to another host".into()),
        };
        let port = authority.port_u16().unwrap_or(if tls.is_some() { 443 } else { 80 });
        Ok(Self { authority: authority.to_string(), host, port, tls })
    }

    async fn connect(&self) -> Result<Box<dyn Stream>, TransportError> {
        let stream = TcpStream::connect((self.host.as_str(), self.port)).await?;
        stream.set_nodelay(true)?;
        let Some(tls) = &self.tls else { return Ok(Box::new(stream)) };
        match tls.connect(ServerName::try_from(self.host.clone())?, stream).await {
            Ok(stream) => Ok(Box::new(stream)),
            Err(error) if error.to_string().starts_with("invalid peer certificate") => {
                Err(format!("{error}; set fingerprint, which `acpctl web` prints on the node, or ca_file").into())
            }
            Err(error) => Err(error.into()),
        }
    }
}

/// The API of a cluster.
pub(crate) struct Api {
    servers: Vec<Server>,
    /// Index of the server that has accepted the last connection.
    current: AtomicUsize,
    authorization: HeaderValue,
    pub(crate) acpctl: Acpctl,
    /// Whether the user has interrupted Terraform.
    pub(crate) is_stopping: AtomicBool,
}

impl Api {
    pub(crate) fn new(servers: Vec<Server>, secret: &str, acpctl: Acpctl) -> Result<Self, String> {
        let authorization = format!("Bearer {}", secret.trim()).parse().or(Err("the key must be one line of text"))?;
        Ok(Self { servers, current: AtomicUsize::new(0), authorization, acpctl, is_stopping: AtomicBool::new(false) })
    }

    async fn connect(&self) -> Result<(&Server, Box<dyn Stream>), Failure> {
        let (first, mut errors) = (self.current.load(Ordering::Relaxed), Vec::new());
        for (index, server) in self.servers.iter().enumerate().cycle().skip(first).take(self.servers.len()) {
            match timeout(CONNECT_MAX, server.connect()).await.unwrap_or_else(|_late| Err("it does not answer".into()))
            {
                Ok(stream) => {
                    self.current.store(index, Ordering::Relaxed);
                    return Ok((server, stream));
                }
                Err(error) => errors.push(format!("cannot reach {}: {error}", server.authority)),
            }
        }
        Err(Failure::unavailable(errors.join("; ")))
    }

    /// Fails if the caller has no scope in the project of a name. The cluster then answers as if the object were deleted.
    pub(crate) async fn check_visible(&self, name: &str) -> Result<(), Failure> {
        let rights = &self.send(Method::GET, "whoami", None).await?["rights"];
        let projects = [DEFAULT, suffix(name).unwrap_or(DEFAULT)].map(|project| &rights["projects"][project]);
        match rights.is_null()
            || projects.into_iter().chain([&rights["cluster"], &rights["systems"][name]]).any(Value::is_string)
        {
            true => Ok(()),
            false => Err(Failure::new(
                Code::PermissionDenied,
                "you have no scope in its project, so it may still exist; see: acpctl whoami",
            )),
        }
    }

    /// Sends a request to a path below `/v1`, and returns the body of the response. The code `NotFound` always comes from
    /// the cluster, never from a proxy.
    pub(crate) async fn send(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Value, Failure> {
        let limit = if method == Method::GET || path.ends_with("plan=true") { READ_MAX } else { CHANGE_MAX };
        let (Server { authority, .. }, stream) = self.connect().await?;
        let request = Request::builder().method(method).uri(format!("/v1/{path}"));
        let request = request.header(HOST, authority).header(AUTHORIZATION, &self.authorization);
        let request = request.header(CONTENT_TYPE, "application/json");
        let request = request.header("x-request-timeout", limit.as_millis().to_string());
        let request = request.body(Full::from(body.map(Value::to_string).unwrap_or_default()));
        let request = request.map_err(|error| Failure::invalid(format!("{path}: {error}")))?;
        let answer = timeout(limit + MARGIN, exchange(stream, request)).await.unwrap_or_else(|late| Err(late.into()));
        let (status, bytes) =
            answer.map_err(|error| Failure::unavailable(format!("{authority} has not answered: {error}")))?;
        let body: Value = serde_json::from_slice(&bytes).unwrap_or_default();
        match (status, serde_json::from_value::<Code>(body["code"].clone())) {
            (StatusCode::ACCEPTED, _) => {
                let job = body["job"].as_str().unwrap_or_default();
                let text = format!("the operation is still running after {limit:?}; follow it: acpctl job watch {job}");
                Err(Failure::new(Code::DeadlineExceeded, text))
            }
            (StatusCode::NO_CONTENT, _) => Ok(body),
            _ if status.is_success() && body.is_object() => Ok(body),
            (_, Ok(code)) => Err(Failure::new(code, body["detail"].as_str().unwrap_or_default())),
            _ => Err(Failure::unavailable(format!("{authority} answered {status}, but not as ACP's API: check url"))),
        }
    }
}

async fn exchange(
    stream: Box<dyn Stream>,
    request: Request<Full<Bytes>>,
) -> Result<(StatusCode, Bytes), TransportError> {
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    let response = async move {
        let (head, body) = sender.send_request(request).await?.into_parts();
        Ok((head.status, Limited::new(body, RESPONSE_BYTES_MAX).collect().await?.to_bytes()))
    };
    // The connection ends when the sender is dropped. The response reports its errors.
    tokio::join!(response, connection).0
}
