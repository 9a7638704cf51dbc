//! Client of the REST API. Each request has its own connection, and none is repeated.

use std::{error::Error, net::IpAddr, time::Duration};

use acp_base::{Code, Failure};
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

use crate::tls;

/// Settings of the provider, each with its description. The environment variable is `ACP_` and the name in capitals.
pub(crate) const SETTINGS: [(&str, &str); 5] = [
    ("url", "Address of a node, like https://n1:9943. Default: ACP_URL."),
    ("key", "API key. Default: ACP_KEY."),
    ("key_file", "File with the API key. Default: ACP_KEY_FILE."),
    ("fingerprint", "SHA-256 of the node's certificate. Default: ACP_FINGERPRINT."),
    ("ca_file", "File with the authorities that may sign the node's certificate. Default: ACP_CA_FILE."),
];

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

/// The API of one node.
pub(crate) struct Api {
    url: String,
    authority: String,
    host: String,
    port: u16,
    authorization: HeaderValue,
    /// `None` for plain HTTP on the loopback address.
    tls: Option<TlsConnector>,
}

impl Api {
    /// Reads the settings from the provider's configuration and the environment.
    pub(crate) fn configure(config: &Value) -> Result<Self, String> {
        let from_env = |name: &str| std::env::var(format!("ACP_{}", name.to_ascii_uppercase())).ok();
        // Of two alternatives, the one in the configuration wins over the other in the environment.
        let either = |names: [&str; 2]| match names.map(|name| config[name].as_str().map(str::to_owned)) {
            [None, None] => names.map(|name| from_env(name).filter(|text| !text.is_empty())),
            given => given,
        };
        if crate::value::has_unknown(config) {
            return Err("its settings depend on resources that do not exist yet: create them first with -target".into());
        }
        let url = config["url"].as_str().map(str::to_owned).or_else(|| from_env("url"));
        let url = url.ok_or("url is missing: set it or ACP_URL to an address like https://n1:9943")?;
        let wrong = || "url: write it like https://n1:9943".to_owned();
        let uri: Uri = url.parse().map_err(|_error| wrong())?;
        let authority = uri.authority().filter(|_| matches!(uri.path(), "/" | "/v1")).ok_or_else(wrong)?;
        let host = authority.host().trim_matches(['[', ']']).to_owned();
        let is_loopback = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
        let tls = match (uri.scheme_str(), either(["fingerprint", "ca_file"])) {
            (Some("http"), _) if is_loopback => None,
            (Some("https"), [Some(fingerprint), _]) => Some(tls::pinned_connector(&fingerprint)?),
            (Some("https"), [None, Some(file)]) => Some(tls::verifying_connector(&file)?),
            (Some("https"), _) => {
                return Err("set fingerprint, which `acpctl web` prints on the node, or ca_file".into());
            }
            _ => return Err("url: use https, because the key must not be sent unencrypted to another host".into()),
        };
        let key = match either(["key", "key_file"]) {
            [Some(key), _] => key,
            [None, Some(file)] => {
                std::fs::read_to_string(&file).map_err(|error| format!("cannot read {file}: {error}"))?
            }
            [None, None] => {
                return Err("set key_file or key; to get a key: acpctl key create terraform --scope write".into());
            }
        };
        let authorization = format!("Bearer {}", key.trim()).parse().or(Err("the key must be one line of text"))?;
        let port = authority.port_u16().unwrap_or(if tls.is_some() { 443 } else { 80 });
        Ok(Self { authority: authority.to_string(), url, host, port, authorization, tls })
    }

    /// Sends a request to a path below `/v1`, and returns the body of the response. The code `NotFound` always comes from
    /// the cluster, never from a proxy.
    pub(crate) async fn send(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Value, Failure> {
        let limit = if method == Method::GET || path.ends_with("plan=true") { READ_MAX } else { CHANGE_MAX };
        let request = Request::builder().method(method).uri(format!("/v1/{path}"));
        let request = request.header(HOST, &self.authority).header(AUTHORIZATION, &self.authorization);
        let request = request.header(CONTENT_TYPE, "application/json");
        let request = request.header("x-request-timeout", limit.as_millis().to_string());
        let request = request.body(Full::from(body.map(Value::to_string).unwrap_or_default()));
        let request = request.map_err(|error| Failure::invalid(format!("{path}: {error}")))?;
        let answer = timeout(limit + MARGIN, self.exchange(request)).await.unwrap_or_else(|late| Err(late.into()));
        let (status, bytes) =
            answer.map_err(|error| Failure::unavailable(format!("cannot reach {}: {error}", self.url)))?;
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
            _ => Err(Failure::unavailable(format!("{} answered {status}, but not as ACP's API: check url", self.url))),
        }
    }

    async fn exchange(&self, request: Request<Full<Bytes>>) -> Result<(StatusCode, Bytes), TransportError> {
        let stream = timeout(CONNECT_MAX, TcpStream::connect((self.host.as_str(), self.port))).await??;
        stream.set_nodelay(true)?;
        match &self.tls {
            Some(tls) => exchange(tls.connect(ServerName::try_from(self.host.clone())?, stream).await?, request).await,
            None => exchange(stream, request).await,
        }
    }
}

async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin,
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
