//! The server inside a test, with a stand-in for the node's API.

use std::{
    io::{Read as _, Write as _},
    os::unix::net::UnixListener,
    path::Path,
    sync::Arc,
    thread,
    time::Duration,
};

use acp_io_daemon::Context;
use acp_webapi::{Config, start};
use acp_wire_api::webapi::{self, CreateLink, CreateLinkRequest};
use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, ServerName, pem::PemObject as _},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};
use tokio_rustls::{TlsConnector, client::TlsStream};

const KEY: &str = "acpk.0000";

/// Events that a watch has at once.
const EVENTS: usize = 20_000;

/// Answers every request at the API's socket: who has the key is `ci`, everybody else nobody. A watch tells all events and ends.
fn play_api(run: &Path) {
    let listener = UnixListener::bind(run.join("http.sock")).expect("bound");
    thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.expect("accepted");
            let mut head = Vec::new();
            let mut byte = [0];
            while !head.ends_with(b"\r\n\r\n") && stream.read(&mut byte).is_ok_and(|count| count == 1) {
                head.push(byte[0]);
            }
            let head = String::from_utf8_lossy(&head).to_ascii_lowercase();
            let is_known = head.contains(&format!("authorization: bearer {KEY}"));
            let (status, body) = match is_known {
                true if head.starts_with("get /v1/watch") => ("200 OK", "event: put\ndata: {}\n\n".repeat(EVENTS)),
                true => ("200 OK", r#"{"name":"ci"}"#.to_owned()),
                false => ("401 Unauthorized", "{}".to_owned()),
            };
            let answer =
                format!("HTTP/1.1 {status}\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{body}", body.len());
            drop(stream.write_all(answer.as_bytes()));
        }
    });
}

struct World {
    folder: tempfile::TempDir,
    context: Context,
    port: u16,
    connector: TlsConnector,
}

impl World {
    async fn start() -> Self {
        acp_io_pki::install_provider();
        let folder = tempfile::tempdir().expect("a folder");
        let context = Context::for_test("webapi", folder.path(), vec![webapi::interface()]);
        std::fs::create_dir_all(&context.paths.state).expect("made");
        play_api(folder.path());
        let listen = "127.0.0.1:0".parse().expect("an address");
        let config = Config { listen, docs_dir: folder.path().join("book"), ..Config::default() };
        let port = start(&config, &context).await.expect("it starts").port();
        let mut roots = RootCertStore::empty();
        let made = CertificateDer::from_pem_file(context.paths.state.join("certificate.pem")).expect("it was made");
        roots.add(made).expect("it vouches for itself");
        let builder = ClientConfig::builder_with_provider(acp_io_pki::provider()).with_safe_default_protocol_versions();
        let client = builder.expect("ring supports them").with_root_certificates(roots).with_no_client_auth();
        Self { folder, context, port, connector: TlsConnector::from(Arc::new(client)) }
    }

    async fn connect(&self) -> TlsStream<TcpStream> {
        let stream = TcpStream::connect(("127.0.0.1", self.port)).await.expect("it listens");
        let name = ServerName::try_from("localhost").expect("a name");
        self.connector.connect(name, stream).await.expect("it is who it says")
    }

    /// A WebSocket that was opened with these headers.
    async fn open(&self, path: &str, more: &str) -> TlsStream<TcpStream> {
        let mut stream = self.connect().await;
        let upgrade = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n{UPGRADE}{more}\r\n");
        stream.write_all(upgrade.as_bytes()).await.expect("sent");
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(stream.read_u8().await.expect("a head"));
        }
        assert!(head.starts_with(b"HTTP/1.1 101"), "{}", String::from_utf8_lossy(&head));
        stream
    }

    /// Sends a request as a page of `origin` does, and answers all that came back.
    async fn ask(&self, method: &str, path: &str, origin: &str, more: &str, body: &str) -> String {
        let mut stream = self.connect().await;
        let length = body.len();
        let request = format!(
            "{method} {path} HTTP/1.1\r\nHost: localhost\r\nOrigin: {origin}\r\nConnection: close\r\nContent-Length: {length}\r\n{more}\r\n{body}"
        );
        stream.write_all(request.as_bytes()).await.expect("sent");
        let mut answer = Vec::new();
        // A server that closes without saying so is fine: the length is said.
        drop(stream.read_to_end(&mut answer).await);
        String::from_utf8_lossy(&answer).into_owned()
    }
}

const OWN: &str = "https://localhost";
const FOREIGN: &str = "https://example.org";
/// Headers that ask for a WebSocket.
const UPGRADE: &str = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n";
/// How long a condition may take on a loaded machine.
const LIMIT: Duration = Duration::from_secs(20);

fn cookie(answer: &str) -> String {
    let line = answer.lines().find(|line| line.to_ascii_lowercase().starts_with("set-cookie: ")).expect("a cookie");
    for part in ["HttpOnly", "Secure", "SameSite=Strict"] {
        assert!(line.contains(part), "{line}");
    }
    format!("Cookie: {}\r\n", line.split_once(": ").and_then(|(_, cookie)| cookie.split(';').next()).expect("a value"))
}

/// A volume's file.
const VOLUME: &str = "/v1/nodes/n1/volumes/default/data/file";

#[tokio::test]
async fn rejected_upload_gets_an_early_response_and_its_body_is_drained() {
    let world = World::start().await;
    let mut stream = world.connect().await;
    let parts = vec![7; 1 << 20];
    let head = format!("POST {VOLUME} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {}\r\n\r\n", parts.len() * 16);
    stream.write_all(head.as_bytes()).await.expect("sent");
    let mut status = [0; 12];
    stream.read_exact(&mut status).await.expect("answered");
    assert_eq!(&status, b"HTTP/1.1 401");
    for _ in 0..16 {
        stream.write_all(&parts).await.expect("it is taken, as browsers need it");
    }
    let mut rest = [0; 1024];
    assert!(stream.read(&mut rest).await.is_ok_and(|count| count > 0), "the answer is there");
}

#[tokio::test]
async fn sign_in_requires_a_valid_key_or_link() {
    let world = World::start().await;
    assert!(world.ask("GET", "/session", OWN, "", "").await.starts_with("HTTP/1.1 401"));
    assert!(world.ask("POST", "/session", OWN, "", r#"{"key":"acpk.1"}"#).await.starts_with("HTTP/1.1 401"));
    let begun = world.ask("POST", "/session", OWN, "", &format!(r#"{{"key":"{KEY}"}}"#)).await;
    assert!(begun.starts_with("HTTP/1.1 204"), "{begun}");
    let cookie = cookie(&begun);
    assert!(!begun.contains(KEY), "the browser never has the key");
    assert!(world.ask("GET", "/session", OWN, &cookie, "").await.contains(r#""name":"ci""#));
    assert!(world.ask("DELETE", "/session", OWN, &cookie, "").await.starts_with("HTTP/1.1 204"));
    assert!(world.ask("GET", "/session", OWN, &cookie, "").await.starts_with("HTTP/1.1 401"));

    let request = CreateLinkRequest { key: KEY.to_owned() };
    let link = world.context.client.service("webapi").call::<CreateLink>(request).await.expect("root may");
    assert_eq!(link.port, world.port);
    let secret = link.path.strip_prefix("/#link=").expect("an address");
    let body = format!(r#"{{"link":"{secret}"}}"#);
    let follow = async || world.ask("POST", "/session", OWN, "", &body).await;
    assert!(follow().await.starts_with("HTTP/1.1 204"));
    assert!(follow().await.starts_with("HTTP/1.1 401"), "it works once");
}

#[tokio::test]
async fn stolen_cookie_is_rejected_without_the_page_secret() {
    let world = World::start().await;
    let begun = world.ask("POST", "/session", OWN, "", &format!(r#"{{"key":"{KEY}","page":"5ec4e7"}}"#)).await;
    let cookie = cookie(&begun);
    for page in ["", "X-Page: 5ec4e8\r\n"] {
        let stolen = format!("{cookie}{page}");
        assert!(world.ask("GET", "/session", OWN, &stolen, "").await.starts_with("HTTP/1.1 401"));
        assert!(world.ask("GET", "/ws", OWN, &format!("{UPGRADE}{stolen}"), "").await.starts_with("HTTP/1.1 401"));
        assert!(world.ask("GET", VOLUME, OWN, &stolen, "").await.starts_with("HTTP/1.1 401"));
    }
    let shown = format!("{cookie}X-Page: 5ec4e7\r\n");
    assert!(world.ask("GET", "/session", OWN, &shown, "").await.starts_with("HTTP/1.1 200"));
    assert!(world.ask("GET", "/session?page=5ec4e7", OWN, &cookie, "").await.starts_with("HTTP/1.1 200"));
}

#[tokio::test]
async fn sign_out_closes_the_websockets_of_the_session() {
    let world = World::start().await;
    let begun = world.ask("POST", "/session", OWN, "", &format!(r#"{{"key":"{KEY}"}}"#)).await;
    let cookie = cookie(&begun);
    let mut window = world.open("/ws", &format!("Origin: {OWN}\r\n{cookie}")).await;
    assert!(world.ask("DELETE", "/session", OWN, &cookie, "").await.starts_with("HTTP/1.1 204"));
    let ended = tokio::time::timeout(LIMIT, window.read_u8()).await.expect("it ends");
    assert!(ended.is_err(), "nothing was asked, and nothing is said any more");
}

#[tokio::test]
async fn initial_watch_state_is_sent_in_frames_of_bounded_size() {
    let world = World::start().await;
    let begun = world.ask("POST", "/session", OWN, "", &format!(r#"{{"key":"{KEY}"}}"#)).await;
    let mut page = world.open("/ws", &format!("Origin: {OWN}\r\n{}", cookie(&begun))).await;
    let asked = br#"{"id":1,"watch":"/v1/watch"}"#;
    let masked = [0x81, 0x80 | u8::try_from(asked.len()).expect("it is short"), 0, 0, 0, 0];
    page.write_all(&[&masked[..], asked].concat()).await.expect("sent");
    let mut told = 0;
    while told < EVENTS {
        let length = match page.read_u16().await.expect("a frame") & 0x7f {
            0x7e => page.read_u16().await.map(u64::from),
            0x7f => page.read_u64().await,
            short => Ok(short.into()),
        };
        let mut text = vec![0; usize::try_from(length.expect("a length")).expect("it fits")];
        page.read_exact(&mut text).await.expect("a text");
        let count = String::from_utf8_lossy(&text).matches("\"put\"").count();
        assert!(count > 0 && text.len() <= 32 << 10, "{count} events in {} bytes", text.len());
        told += count;
    }
}

#[tokio::test]
async fn programs_with_a_key_send_messages_in_requests_and_frames() {
    let world = World::start().await;
    let with_key = format!("Authorization: Bearer {KEY}\r\n");
    assert!(world.ask("POST", "/v1/messages", FOREIGN, "", "{}").await.starts_with("HTTP/1.1 401"));
    let taken = world.ask("POST", "/v1/messages", FOREIGN, &with_key, "{}").await;
    assert!(taken.starts_with("HTTP/1.1 200") && taken.contains("ci"), "{taken}");
    let mut stream = world.open("/v1/messages", &with_key).await;
    // A text frame of two bytes, masked with zeros; the answer is a text frame, too.
    stream.write_all(&[0x81, 0x82, 0, 0, 0, 0, b'{', b'}']).await.expect("sent");
    let mut answer = [0; 15];
    stream.read_exact(&mut answer).await.expect("an answer");
    assert_eq!(&answer, b"\x81\x0d{\"name\":\"ci\"}");
}

#[tokio::test]
async fn another_site_can_neither_use_a_session_nor_frame_a_page() {
    let world = World::start().await;
    let begun = world.ask("POST", "/session", OWN, "", &format!(r#"{{"key":"{KEY}"}}"#)).await;
    let with_cookie = format!("{UPGRADE}{}", cookie(&begun));
    assert!(world.ask("GET", "/ws", FOREIGN, &with_cookie, "").await.starts_with("HTTP/1.1 403"));
    assert!(world.ask("GET", "/ws", OWN, UPGRADE, "").await.starts_with("HTTP/1.1 401"));
    assert!(
        world.ask("POST", "/session", FOREIGN, "", &format!(r#"{{"key":"{KEY}"}}"#)).await.starts_with("HTTP/1.1 403")
    );
    assert!(world.ask("POST", VOLUME, FOREIGN, &cookie(&begun), "").await.starts_with("HTTP/1.1 401"));
    assert!(world.ask("GET", VOLUME, OWN, "", "").await.starts_with("HTTP/1.1 401"));
    let page = world.ask("GET", "/systems", OWN, "", "").await;
    assert!(
        page.starts_with("HTTP/1.1 200") && page.contains("frame-ancestors 'none'"),
        "{}",
        page.lines().next().unwrap_or_default()
    );
    assert!(!page.contains("script-src 'self' 'unsafe-inline'"));
}

#[tokio::test]
async fn the_manual_needs_no_session_and_serves_only_its_own_files() {
    let world = World::start().await;
    let get = async |path: &str| world.ask("GET", path, OWN, "", "").await;
    let missing = get("/docs/").await;
    assert!(missing.starts_with("HTTP/1.1 404") && missing.contains("cargo xtask docs"), "{missing}");

    let (book, secret) = (world.folder.path().join("book"), world.folder.path().join("secret.html"));
    std::fs::create_dir_all(book.join("how-to")).expect("created");
    std::fs::write(book.join("index.html"), "first page").expect("written");
    std::fs::write(book.join("how-to/search.js"), "a script").expect("written");
    std::fs::write(&secret, "private").expect("written");

    let page = get("/docs/?search=pool").await;
    assert!(page.starts_with("HTTP/1.1 200") && page.ends_with("first page"), "{page}");
    assert!(page.contains("text/html") && page.contains("script-src 'self';"), "{page}");
    assert!(!page.contains("connect-src"), "a page of the manual cannot call the API");
    let script = get("/docs/how-to/search.js").await;
    assert!(script.contains("text/javascript") && script.ends_with("a script"), "{script}");
    assert!(get("/docs").await.contains("location: /docs/\r\n"));

    let absolute = secret.display().to_string();
    let outside =
        ["../secret.html", "how-to/../../secret.html", "%2e%2e/secret.html", "..%2fsecret.html", absolute.as_str()];
    for path in outside.into_iter().chain(["how-to", "how-to/", "none.html"]) {
        let answer = get(&format!("/docs/{path}")).await;
        assert!(answer.starts_with("HTTP/1.1 404") && answer.contains("no such page"), "{path}: {answer}");
    }
}
