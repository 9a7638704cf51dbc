//! Nodes for tests, each with a key, a certificate, a gate and a handler that echoes data.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use acp_base::{Code, Failure, Uid};
use acp_io_daemon::Tasks;
use acp_io_node_link::{
    AcceptedConnection, Class, Conversation, ConversationHeader, Dialer, Gate, Handler, Link, LinkError, SpliceTotals,
    serve, splice,
};
use acp_io_pki::{Authority, NodeCredentials, NodeKey, Trust, Validity};
use tokio::{
    io::{DuplexStream, duplex},
    net::TcpListener,
    sync::mpsc,
};
use tokio_util::sync::CancellationToken;

/// Time limit for all waits in these tests, on a busy machine.
pub(crate) const LIMIT: Duration = Duration::from_secs(20);
/// Source address of the connections in these tests.
pub(crate) const HERE: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// A cluster with an authority.
pub(crate) struct Cluster {
    pub(crate) authority: Authority,
    pub(crate) uid: Uid,
    _dir: tempfile::TempDir,
}

impl Cluster {
    pub(crate) fn new(uid: u128) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let uid = Uid::from_u128(uid);
        let authority = Authority::ensure(dir.path(), uid, rustls::pki_types::UnixTime::now()).expect("made");
        Self { authority, uid, _dir: dir }
    }

    /// Creates a node that accepts connections.
    pub(crate) async fn node(&self, uid: u128) -> Node {
        let (uid, key) = (Uid::from_u128(uid), NodeKey::generate().expect("a key"));
        let validity = Validity::of_node(rustls::pki_types::UnixTime::now());
        let certificate = self.authority.sign(&key.request().expect("made"), uid, validity).expect("signed");
        let held = NodeCredentials::new(&key, certificate, self.authority.certificate()).expect("its own key");
        let trust = Trust::new(self.uid, self.authority.certificate().clone()).expect("an authority");
        let listener = TcpListener::bind((HERE, 0)).await.expect("bound");
        let address = listener.local_addr().expect("bound");
        let gate = Gate::new(&trust, &held).expect("configured");
        Node { uid, held, trust, gate, listener, address, tasks: Tasks::default() }
    }
}

/// A node with a listening socket.
pub(crate) struct Node {
    pub(crate) uid: Uid,
    pub(crate) held: NodeCredentials,
    pub(crate) trust: Trust,
    pub(crate) gate: Gate,
    pub(crate) listener: TcpListener,
    pub(crate) address: SocketAddr,
    pub(crate) tasks: Tasks,
}

impl Node {
    pub(crate) fn dialer(&self) -> Dialer {
        Dialer::new(self.trust.clone(), self.held.clone())
    }

    /// Accepts the next connection.
    pub(crate) async fn admit(&self) -> Result<AcceptedConnection, LinkError> {
        let (tcp, from) = self.listener.accept().await.expect("a connection");
        self.gate.admit(tcp, from.ip()).await
    }

    /// Accepts all connections from now on, and answers conversations with `service`. The result of each handshake is
    /// sent to the receiver.
    pub(crate) fn open_door(self, service: Arc<Service>) -> (Open, mpsc::Receiver<Result<Class, LinkError>>) {
        let (told, doors) = mpsc::channel(1_024);
        let drain = CancellationToken::new();
        let open = Open { uid: self.uid, address: self.address, gate: self.gate.clone(), drain: drain.clone() };
        let tasks = self.tasks.clone();
        tasks.clone().spawn("door", async move {
            while let Ok((tcp, from)) = self.listener.accept().await {
                let (gate, told, service) = (self.gate.clone(), told.clone(), service.clone());
                let (inner, drain) = (tasks.clone(), drain.clone());
                tasks.spawn("caller", async move {
                    let admitted = gate.admit(tcp, from.ip()).await;
                    match admitted {
                        Ok(accepted) => {
                            drop(told.send(Ok(accepted.class)).await);
                            // The tests check how it ends on the other side.
                            drop(serve(accepted.stream, service, inner, drain).await);
                        }
                        Err(error) => drop(told.send(Err(error)).await),
                    }
                });
            }
        });
        (open, doors)
    }
}

/// A node that accepts connections.
pub(crate) struct Open {
    pub(crate) uid: Uid,
    pub(crate) address: SocketAddr,
    pub(crate) gate: Gate,
    pub(crate) drain: CancellationToken,
}

/// Creates a link for calls from one node to another.
pub(crate) async fn link(from: &Node, to: &Open) -> Link {
    let stream = from.dialer().dial(to.address, to.uid, Class::Calls).await.expect("dialled");
    Link::over(stream, &from.tasks).await.expect("linked")
}

pub(crate) fn to(service: &str) -> ConversationHeader {
    ConversationHeader { service: service.to_owned(), instance: None, context: serde_json::Value::Null }
}

/// Services for tests: `echo`, `silent` (never reads or writes) and `brief` (sends one word and ends).
#[derive(Debug, Default)]
pub(crate) struct Service {
    /// Number of running conversations.
    pub(crate) running: AtomicUsize,
    /// Results of the finished conversations.
    pub(crate) ended: std::sync::Mutex<Vec<Result<SpliceTotals, std::io::ErrorKind>>>,
}

impl Handler for Service {
    type Target = String;

    async fn open(&self, opening: ConversationHeader) -> Result<(String, serde_json::Value), Failure> {
        match opening.service.as_str() {
            "echo" | "silent" | "brief" => Ok((opening.service, serde_json::json!({ "taken": "é" }))),
            other => Err(Failure::new(Code::NotFound, format!("there is no service {other} — none"))),
        }
    }

    async fn run(&self, target: String, conversation: Conversation) {
        self.running.fetch_add(1, Ordering::SeqCst);
        match target.as_str() {
            "silent" => std::future::pending::<()>().await,
            service => {
                let (near, far) = duplex(1 << 16);
                let (spliced, ()) = tokio::join!(splice(conversation, near), play(service, far));
                self.ended.lock().expect("no panic").push(spliced.map_err(|error| error.kind()));
            }
        }
        self.running.fetch_sub(1, Ordering::SeqCst);
    }
}

/// Runs a local service at its end of a socket.
async fn play(service: &str, mut socket: DuplexStream) {
    use tokio::io::AsyncWriteExt as _;
    if service == "brief" {
        socket.write_all(b"bye").await.expect("heard");
        return;
    }
    let (mut reader, mut writer) = tokio::io::split(socket);
    // The service ends together with the caller.
    drop(tokio::io::copy(&mut reader, &mut writer).await);
    drop(writer.shutdown().await);
}
