//! Files of a repository on a server, through restic's REST protocol.

use std::{io, sync::Arc, time::Duration};

use acp_base::to_base64;
use backon::BlockingRetryable as _;
use bytes::Bytes;
use serde::Deserialize;
use ureq::{
    Agent, AsSendBody as _, SendBody,
    http::{Method, Request},
    tls::{PemItem, RootCerts, TlsConfig, parse_pem},
};

use super::{Accesses, Kind, PacedReader, is_id, present, rclone::Rclone};

/// Time limit for resolving the server's name, and for connecting.
const CONNECT_LIMIT: Duration = Duration::from_secs(15);

/// Time limit for a whole request. A pack file of 32 MiB needs this time at 300 kbit/s.
const REQUEST_LIMIT: Duration = Duration::from_secs(900);

/// Time limit for the requests that find out whether the server works. A user waits for their result.
const PROBE_LIMIT: Duration = Duration::from_secs(45);

/// Pauses in seconds before a failed request is repeated. Their sum is longer than a restart of the server process.
const RETRY_PAUSES_S: [u64; 6] = [1, 2, 4, 8, 15, 30];

/// Maximum size of a response. Pack files are much smaller.
const RESPONSE_BYTES_MAX: u64 = 1 << 30;

/// Debian's file with the certificate authorities that the node trusts.
const AUTHORITIES: &str = "/etc/ssl/certs/ca-certificates.crt";

/// Remedy for a certificate that is rejected.
pub(super) const UNTRUSTED: &str = "the certificate must name the server, and its authority must be in \
                                    /usr/local/share/ca-certificates of this node; then run update-ca-certificates";

/// Version 2 of the protocol lists files with their sizes.
const PROTOCOL: &str = "application/vnd.x.restic.rest.v2";

/// Server with a repository.
#[derive(Debug)]
pub(super) struct Server {
    agent: Agent,
    route: Route,
    accesses: Arc<Accesses>,
}

#[derive(Debug)]
enum Route {
    Direct(Endpoint),
    Rclone(Rclone),
}

/// URL of a repository, and the value of the header `Authorization`.
#[derive(Clone)]
pub(super) struct Endpoint {
    url: String,
    authorization: Option<String>,
}

impl Endpoint {
    pub(super) fn new(url: &str, login: Option<&str>) -> Self {
        let authorization =
            login.map(|login| format!("Basic {}", to_base64(login.trim_end_matches(['\r', '\n']).as_bytes())));
        Self { url: url.to_owned(), authorization }
    }
}

impl std::fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.url)
    }
}

/// A request to the server.
#[derive(Debug)]
struct Query<'a> {
    method: Method,
    path: String,
    /// Offset and length.
    range: Option<(u32, u32)>,
    body: &'a [u8],
    limit: Duration,
}

impl Query<'_> {
    const fn new(method: Method, path: String) -> Self {
        Self { method, path, range: None, body: &[], limit: REQUEST_LIMIT }
    }

    fn probe(method: Method, path: &str) -> Self {
        Self { limit: PROBE_LIMIT, ..Self::new(method, path.to_owned()) }
    }
}

#[derive(Debug, Deserialize)]
struct ListEntry {
    name: String,
    size: u64,
}

impl Server {
    /// Uses a REST server.
    pub(super) fn at(url: &str, login: Option<&str>, accesses: Arc<Accesses>) -> Self {
        Self::new(Route::Direct(Endpoint::new(url, login)), accesses)
    }

    /// Uses another server through rclone.
    pub(super) fn through(rclone: Rclone, accesses: Arc<Accesses>) -> Self {
        Self::new(Route::Rclone(rclone), accesses)
    }

    fn new(route: Route, accesses: Arc<Accesses>) -> Self {
        // Without this file, every certificate is rejected.
        let file = std::fs::read(AUTHORITIES).unwrap_or_default();
        let authorities = parse_pem(&file).filter_map(|item| match item {
            Ok(PemItem::Certificate(certificate)) => Some(certificate),
            _ => None,
        });
        #[expect(deprecated, reason = "ACP uses ring (ADR 0037), which has no post-quantum key exchange")]
        let tls = TlsConfig::builder()
            .root_certs(RootCerts::Specific(Arc::new(authorities.collect())))
            .unversioned_rustls_crypto_provider(Arc::new(rustls::crypto::ring::default_provider()));
        let config = Agent::config_builder()
            .tls_config(tls.build())
            .http_status_as_error(false)
            .max_redirects(0)
            .proxy(None)
            .timeout_resolve(Some(CONNECT_LIMIT))
            .timeout_connect(Some(CONNECT_LIMIT));
        Self { agent: config.build().into(), route, accesses }
    }

    /// Returns whether there is a repository. Fails at once if the server does not work.
    pub(super) fn exists(&self) -> io::Result<bool> {
        if present(self.send(&Query::probe(Method::GET, "config")))?.is_some() {
            return Ok(true);
        }
        // Rclone reports all errors as a missing file. But it lists a missing folder as empty.
        match self.send(&Query::probe(Method::GET, "keys/")) {
            Err(error) if error.kind() == io::ErrorKind::NotFound && matches!(self.route, Route::Direct(_)) => {
                Ok(false)
            }
            listed => listed.map(|_keys| false),
        }
    }

    pub(super) fn create(&self) -> io::Result<()> {
        self.send(&Query::probe(Method::POST, "?create=true")).map(drop)
    }

    pub(super) fn list(&self, kind: Kind) -> io::Result<Vec<(String, u64)>> {
        if kind == Kind::Config {
            let config = present(self.read(kind, ""))?;
            return Ok(config.into_iter().map(|content| ("config".to_owned(), content.len() as u64)).collect());
        }
        self.entries(kind)
    }

    /// Lists the files in a folder with their sizes, including incomplete ones.
    fn entries(&self, kind: Kind) -> io::Result<Vec<(String, u64)>> {
        Self::parse_list(&retry(|| self.send_list(kind))?)
    }

    /// Requests a list once. The folders of a repository exist, so a missing one is an error of rclone.
    fn send_list(&self, kind: Kind) -> io::Result<Vec<u8>> {
        self.send(&Query::new(Method::GET, format!("{}/", kind.folder()))).map_err(not_missing)
    }

    fn parse_list(list: &[u8]) -> io::Result<Vec<(String, u64)>> {
        let entries: Option<Vec<ListEntry>> = serde_json::from_slice(list)
            .map_err(|error| io::Error::other(format!("the server does not speak restic's REST protocol: {error}")))?;
        let files = entries.into_iter().flatten().filter(|entry| is_id(&entry.name));
        Ok(files.map(|entry| (entry.name, entry.size)).collect())
    }

    /// Tests whether the server refuses to delete a pack that does not exist.
    pub(super) fn refuses_deletion(&self, name: &str) -> io::Result<bool> {
        match present(self.send(&Query::probe(Method::DELETE, &path(Kind::Pack, name)))) {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(true),
            deleted => deleted.map(|_body| false),
        }
    }

    /// Sends a request about a file, and repeats it after temporary errors. Rclone reports an outage of its server as a missing
    /// file, so only a file that is not listed either counts as missing. Otherwise a repair or prune would delete intact data.
    fn send_about(&self, kind: Kind, name: &str, query: &Query<'_>) -> io::Result<Vec<u8>> {
        retry(|| match self.send(query) {
            Err(error) if error.kind() == io::ErrorKind::NotFound && kind != Kind::Config => {
                let is_listed = Self::parse_list(&self.send_list(kind)?)?.iter().any(|(file, _bytes)| file == name);
                let text = format!("the server lists {}, but cannot access it", query.path);
                Err(if is_listed { io::Error::other(text) } else { error })
            }
            sent => sent,
        })
    }

    pub(super) fn read(&self, kind: Kind, name: &str) -> io::Result<Vec<u8>> {
        self.send_about(kind, name, &Query::new(Method::GET, path(kind, name)))
    }

    pub(super) fn read_part(&self, kind: Kind, name: &str, offset: u32, length: u32) -> io::Result<Vec<u8>> {
        if length == 0 {
            return Ok(Vec::new());
        }
        let query = Query { range: Some((offset, length)), ..Query::new(Method::GET, path(kind, name)) };
        let part = self.send_about(kind, name, &query)?;
        match (part.len() as u64).cmp(&length.into()) {
            std::cmp::Ordering::Equal => Ok(part),
            std::cmp::Ordering::Less => Err(io::ErrorKind::UnexpectedEof.into()),
            std::cmp::Ordering::Greater => Err(io::Error::other("the server does not support requests for ranges")),
        }
    }

    /// Writes a file. The configuration is not replaced.
    pub(super) fn write(&self, kind: Kind, name: &str, content: &[Bytes]) -> io::Result<()> {
        if kind == Kind::Config && self.exists()? {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        let body = content.concat();
        match retry(|| self.send(&Query { body: &body, ..Query::new(Method::POST, path(kind, name)) })) {
            // REST servers refuse to replace a file. The response to an earlier attempt may have been lost.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                if self.read(kind, name).is_ok_and(|stored| stored == body) { Ok(()) } else { Err(error) }
            }
            written => written.map(drop),
        }
    }

    pub(super) fn remove(&self, kind: Kind, name: &str) -> io::Result<()> {
        let query = Query::new(Method::DELETE, path(kind, name));
        present(self.send_about(kind, name, &query)).map(drop)
    }

    /// Sends a request once, and returns the body of a successful response.
    fn send(&self, query: &Query<'_>) -> io::Result<Vec<u8>> {
        let _access = self.accesses.begin();
        match &self.route {
            Route::Direct(endpoint) => self.send_to(endpoint, query),
            Route::Rclone(rclone) => rclone.call(|endpoint| self.send_to(endpoint, query)),
        }
    }

    fn send_to(&self, endpoint: &Endpoint, query: &Query<'_>) -> io::Result<Vec<u8>> {
        let (url, mut plain) = (format!("{}/{}", endpoint.url, query.path), query.body);
        let mut request = Request::builder().method(query.method.clone()).uri(url).header("Accept", PROTOCOL);
        if let Some(authorization) = &endpoint.authorization {
            request = request.header("Authorization", authorization);
        }
        if let Some((offset, length)) = query.range {
            request = request.header("Range", format!("bytes={offset}-{}", u64::from(offset) + u64::from(length) - 1));
        }
        let (mut paced, rate_bytes) = (PacedReader(query.body, &self.accesses), self.accesses.pacer.rate_bytes());
        let body = match query.path.starts_with(Kind::Pack.folder()) && !query.body.is_empty() {
            true => {
                request = request.header("Content-Length", query.body.len());
                SendBody::from_reader(&mut paced)
            }
            false => plain.as_body(),
        };
        // The rate falls when other nodes begin to send.
        let limit = query.limit
            + Duration::from_secs((4 * query.body.len() as u64).checked_div(rate_bytes).unwrap_or_default());
        let request = request.body(body).map_err(io::Error::other)?;
        let request = self.agent.configure_request(request).timeout_global(Some(limit)).build();
        let mut response = self.agent.run(request).map_err(transport_error)?;
        let status = response.status();
        let (kind, text) = match status.as_u16() {
            200..=299 => {
                return response
                    .body_mut()
                    .with_config()
                    .limit(RESPONSE_BYTES_MAX)
                    .read_to_vec()
                    .map_err(transport_error);
            }
            401 => (io::ErrorKind::PermissionDenied, "it rejects the login; set another one with --login"),
            403 if query.method == Method::DELETE => {
                (io::ErrorKind::PermissionDenied, "if it is append-only, set --append-only for the repository too")
            }
            403 => (io::ErrorKind::PermissionDenied, "check the permissions of the login for this path"),
            404 => (io::ErrorKind::NotFound, "the file does not exist"),
            413 => (io::ErrorKind::InvalidInput, "raise the size limit for requests in its reverse proxy"),
            416 => (io::ErrorKind::UnexpectedEof, "the file is cut off"),
            507 => (io::ErrorKind::StorageFull, "it is full"),
            408 | 429 | 500..=599 => (io::ErrorKind::Other, "see its log"),
            _ => (io::ErrorKind::InvalidInput, "check that the location is the URL of a REST server for restic"),
        };
        Err(io::Error::new(kind, format!("the server responds with {status}: {text}")))
    }
}

fn path(kind: Kind, name: &str) -> String {
    if kind == Kind::Config { "config".to_owned() } else { format!("{}/{name}", kind.folder()) }
}

/// Repeats a request after errors that may be temporary, which have the kind `Other`.
fn retry<T>(send: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    send.retry(RETRY_PAUSES_S.map(Duration::from_secs).into_iter())
        .when(|error| error.kind() == io::ErrorKind::Other)
        .notify(|error, pause| tracing::info!(%error, ?pause, "repeating a request to the server of the repository"))
        .call()
}

fn transport_error(error: ureq::Error) -> io::Error {
    let text = error.to_string();
    let text = text.strip_prefix("io: ").unwrap_or(&text);
    if text.contains("CaUsedAsEndEntity") {
        let text = "the server uses the certificate of an authority as its own: create its certificate with \
                    basicConstraints=CA:FALSE";
        return io::Error::new(io::ErrorKind::PermissionDenied, text);
    }
    if text.contains("invalid peer certificate") {
        return io::Error::new(io::ErrorKind::PermissionDenied, format!("{text}; {UNTRUSTED}"));
    }
    // A server that rejects a large upload closes the connection before its response can be read.
    if matches!(&error, ureq::Error::Io(error) if error.kind() == io::ErrorKind::BrokenPipe) {
        let remedy = "check whether it is full, and the size limit of its reverse proxy";
        return io::Error::other(format!("the server has closed the connection during an upload: {remedy}"));
    }
    io::Error::other(format!("no response from the server: {text}"))
}

fn not_missing(error: io::Error) -> io::Error {
    if error.kind() == io::ErrorKind::NotFound { io::Error::other(error.to_string()) } else { error }
}

#[cfg(test)]
mod tests {
    use std::{
        io::{BufRead as _, BufReader, Write as _},
        net::TcpListener,
    };

    use super::*;

    /// Makes a call to a server that sends these responses, one for each request. Fails unless all were requested.
    fn with_responses<T>(responses: &[(u16, &str)], call: impl FnOnce(&Server) -> T) -> T {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let url = format!("http://{}", listener.local_addr().expect("its address"));
        let (send, left) = std::sync::mpsc::sync_channel(responses.len());
        for (status, body) in responses {
            let head = format!("HTTP/1.1 {status} X\r\nConnection: close\r\nContent-Length: {}", body.len());
            send.send(format!("{head}\r\n\r\n{body}")).expect("there is room");
        }
        let (left, count) = (Arc::new(acp_base::Mutex::new(left)), responses.len());
        let own = Arc::clone(&left);
        std::thread::spawn(move || {
            for mut stream in listener.incoming().take(count).flatten() {
                BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
                stream.write_all(own.lock().recv().expect("a response").as_bytes()).expect("sent");
            }
        });
        let result = call(&Server::at(&url, None, Arc::default()));
        assert_eq!(left.lock().try_iter().count(), 0, "requests are missing");
        result
    }

    fn pack() -> (String, String) {
        let name = "ab".repeat(32);
        (format!(r#"[{{"name": "{name}", "size": 4}}]"#), name)
    }

    #[test]
    fn a_range_is_read_again_if_the_list_fails_too() {
        let responses = [(404, ""), (404, ""), (206, "data")];
        let part = with_responses(&responses, |server| server.read_part(Kind::Pack, &pack().1, 0, 4));
        assert_eq!(part.expect("the outage is over"), b"data");
    }

    #[test]
    fn the_deletion_of_a_listed_file_is_repeated() {
        let (list, name) = pack();
        let responses = [(404, ""), (200, list.as_str()), (200, "")];
        with_responses(&responses, |server| server.remove(Kind::Pack, &name)).expect("deleted");
    }

    #[test]
    fn a_file_that_is_not_listed_is_missing() {
        let part = with_responses(&[(404, ""), (200, "[]")], |server| server.read_part(Kind::Pack, &pack().1, 0, 4));
        assert_eq!(part.expect_err("it is missing").kind(), io::ErrorKind::NotFound);
    }
}
