//! Serves a site at the sockets of `n1`. Calls to other nodes and services come through the socket of the agent.

use std::{
    fmt,
    os::{fd::OwnedFd, unix::net::UnixListener},
    path::Path,
    sync::{Arc, MutexGuard},
    time::Duration,
};

use acp_base::{Failure, Mutex, Name};
use acp_io_daemon::{Tasks, accept};
use acp_io_varlink::{IncomingCall, Listener, OutgoingReply, Writer};
use acp_wire_api::{Method as _, agent::Open, error, plan::PLAN_PARAMETER};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt as _},
    net::UnixStream,
};
use tokio_util::sync::CancellationToken;

use super::{Call, Reply, Rights, Site, call::Channel};

/// Services that the orchestrator calls without the agent.
const SOCKETS: [&str; 4] = ["agent", "cluster", "framework", "hypervisor"];

const MESSAGE_BYTES_MAX: usize = 1 << 20;

/// Largest jumps of the paused clock while calls arrive, and while none do.
const TICK_BUSY: Duration = Duration::from_millis(1);
const TICK_IDLE: Duration = Duration::from_millis(128);

type Interceptor = Box<dyn FnMut(&mut Site, &Call) -> Result<Reply, Failure> + Send>;

/// Server of a [`Site`], for a runtime whose clock is paused. It runs until the runtime ends.
#[derive(Clone)]
pub struct SiteServer {
    site: Arc<Mutex<Site>>,
    control: Arc<Mutex<Control>>,
    tasks: Tasks,
}

struct Control {
    interceptor: Interceptor,
    /// Closes the open connections.
    cut: CancellationToken,
    tick: Duration,
}

/// Target and rights of a connection.
struct Route {
    node: Name,
    service: String,
    rights: Rights,
}

impl fmt::Debug for SiteServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SiteServer")
    }
}

impl SiteServer {
    /// Creates the sockets in a directory.
    ///
    /// # Panics
    /// If they cannot be created.
    pub fn start(directory: &Path) -> Self {
        let control = Control { interceptor: Box::new(Site::answer), cut: CancellationToken::new(), tick: TICK_BUSY };
        let server = Self { site: Arc::default(), control: Arc::new(Mutex::new(control)), tasks: Tasks::default() };
        for service in SOCKETS {
            let socket = UnixListener::bind(directory.join(format!("{service}.sock"))).expect("a free path");
            socket.set_nonblocking(true).expect("a socket");
            let listener = Listener::new(socket.into()).expect("a socket");
            server.tasks.spawn("accept", server.clone().listen(listener, service));
        }
        server.tasks.spawn("clock", server.clone().limit_clock());
        server
    }

    /// Replaces the site, and closes all connections. `interceptor` gets each later call in place of [`Site::answer`].
    pub fn serve(
        &self,
        site: Site,
        interceptor: impl FnMut(&mut Site, &Call) -> Result<Reply, Failure> + Send + 'static,
    ) {
        let mut control = self.control.lock();
        std::mem::take(&mut control.cut).cancel();
        control.interceptor = Box::new(interceptor);
        *self.site.lock() = site;
    }

    /// Returns the present site.
    pub fn site(&self) -> MutexGuard<'_, Site> {
        self.site.lock()
    }

    /// Keeps a near timer pending. A paused clock jumps to the next timer whenever all tasks wait, also for a socket.
    /// Otherwise that would be the deadline of the call.
    async fn limit_clock(self) {
        loop {
            let tick = self.control.lock().tick;
            self.control.lock().tick = TICK_IDLE.min(tick * 2);
            tokio::time::sleep(tick).await;
        }
    }

    async fn listen(self, listener: Listener, service: &'static str) {
        let welcome = |socket| {
            let cut = self.control.lock().cut.clone();
            let conversation = cut.run_until_cancelled_owned(self.clone().converse(socket, service));
            self.tasks.spawn("connection", async move {
                conversation.await;
            });
        };
        accept(&CancellationToken::new(), || listener.accept(), welcome).await;
    }

    /// Answers calls until the connection ends.
    async fn converse(self, socket: OwnedFd, service: &str) -> Option<()> {
        let (mut reader, mut writer) = acp_io_varlink::split(socket, MESSAGE_BYTES_MAX, None).ok()?;
        let mut route = Route { node: Site::here(), service: service.to_owned(), rights: Rights::Own };
        loop {
            let (incoming, mut fds) = reader.call().await.ok()?;
            let reply = self.answer(&mut route, incoming);
            send(&mut writer, &reply).await?;
            match reply.ok().and_then(|reply| reply.output) {
                None => {}
                Some((Channel::Connection, bytes)) => {
                    write_and_drain(reader.into_upgraded(writer), bytes).await;
                    return Some(());
                }
                Some((Channel::Descriptor(index), bytes)) => {
                    let stream = std::os::unix::net::UnixStream::from(fds.swap_remove(index));
                    stream.set_nonblocking(true).ok()?;
                    self.tasks.spawn("unit", write_and_drain(UnixStream::from_std(stream).ok()?, bytes));
                }
            }
        }
    }

    fn answer(&self, route: &mut Route, incoming: IncomingCall) -> Result<Reply, Failure> {
        let text = incoming.parameters.as_ref().map_or("{}", |parameters| parameters.get());
        let mut parameters: Value = serde_json::from_str(text).map_err(|error| Failure::invalid(error.to_string()))?;
        let is_plan = parameters.as_object_mut().and_then(|fields| fields.remove(PLAN_PARAMETER)).is_some();
        let call = Call {
            method: incoming.method,
            rights: route.rights,
            node: route.node.clone(),
            service: route.service.clone(),
            request_id: incoming.context.id,
            is_plan,
            parameters,
        };
        let mut control = self.control.lock();
        control.tick = TICK_BUSY;
        if call.method != Open::NAME {
            return (control.interceptor)(&mut self.site.lock(), &call);
        }
        let request = call.request::<Open>()?;
        let rights = match (request.job, request.on_behalf) {
            (Some(_access), _) => Rights::Job,
            (None, Some(_handle)) => Rights::Caller,
            (None, None) => Rights::Own,
        };
        *route = Route { node: request.node.unwrap_or_else(Site::here), service: request.service, rights };
        Ok(json!({ "node": route.node, "local": false, "hops": [] }).into())
    }
}

async fn send(writer: &mut Writer, reply: &Result<Reply, Failure>) -> Option<()> {
    let refusal = reply.as_ref().err().map(|failure| (error::error_name(failure.code), error::parameters(failure)));
    let (error, parameters) = match &refusal {
        Some((name, parameters)) => (Some(name.as_str()), parameters),
        None => (None, &reply.as_ref().ok()?.parameters),
    };
    writer.send(&OutgoingReply { error, parameters, continues: false, trace: None }, &[]).await.ok()
}

/// Writes the whole output, and discards the input.
async fn write_and_drain(mut stream: impl AsyncRead + AsyncWrite + Unpin, bytes: Vec<u8>) {
    // The caller notices an incomplete output.
    drop(stream.write_all(&bytes).await);
    drop(stream.shutdown().await);
    drop(tokio::io::copy(&mut stream, &mut tokio::io::sink()).await);
}
