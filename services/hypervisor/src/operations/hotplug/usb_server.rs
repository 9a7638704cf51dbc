//! Serves USB devices of this node to guests of other nodes, each with a unit that runs `acp-usb-server`.
//!
//! The standard input of that program is the locked device. Its standard output is a socket, to which it writes one line:
//! a reason, or an empty line before the usbredir stream.
//!
//! **Invariant**: a node gets a device only for a system that the log has assigned to it.

use std::{
    collections::BTreeMap,
    io::{self, Write as _},
    os::fd::AsFd as _,
    process::ExitCode,
    sync::Arc,
    time::Duration,
};

use acp_base::{Code, Failure, Mutex, Uid};
use acp_io_daemon::{Call, Context, Router};
use acp_io_rpc::{Unit, UpgradedStream, persistently, socket_pair};
use acp_io_usbredir::UsbServer;
use acp_wire_api::{
    Empty,
    cluster::{Get, GetRequest},
    framework::{ListUnits, SpawnUnitRequest},
    hypervisor::{ConnectUsb, ConnectUsbRequest},
};
use acp_wire_model::{Kind, system::SystemSpec};
use futures_util::future::BoxFuture;
use tokio::{
    io::AsyncReadExt as _,
    net::UnixStream,
    sync::{OnceCell, oneshot},
    time::{MissedTickBehavior, interval, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::{
    host::passthrough::{device_id, mapping_of},
    operations::hotplug::{usb::take_free, usb_client::forward},
};

const TEMPLATE: &str = "usb-server";

/// Interval of the checks whether a node may still use a device.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Time limit for the program to reset its device, and maximum length of its first line.
const START_LIMIT: Duration = Duration::from_secs(15);
const LINE_BYTES_MAX: usize = 512;

/// Time that the program gets to return its device to the host, and the interval at which that is checked.
const END_LIMIT: Duration = Duration::from_secs(5);
const END_INTERVAL: Duration = Duration::from_millis(100);

/// The devices that this node serves. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct UsbServers {
    context: Context,
    /// Set when the units of an earlier process are gone.
    swept: Arc<OnceCell<()>>,
    sessions: Arc<Mutex<BTreeMap<ConnectUsbRequest, Session>>>,
}

/// Use of a device by one connection.
#[derive(Clone, Debug, Default)]
struct Session {
    stop: CancellationToken,
    released: CancellationToken,
}

impl UsbServers {
    pub(crate) fn start(context: &Context, router: &mut Router) {
        let servers = Self { context: context.clone(), swept: Arc::default(), sessions: Arc::default() };
        router.with(&servers).upgrade::<ConnectUsb, _, _, _>(|servers, call| servers.connect(call));
        context.spawn("usb", async move {
            persistently(CHECK_INTERVAL, "the release of USB devices", || servers.sweep()).await;
        });
    }

    /// Removes the units of an earlier process, which have lost their connections.
    async fn sweep(&self) -> Result<(), Failure> {
        let client = &self.context.client;
        let sweep = || async {
            for unit in client.service("framework").call::<ListUnits>(Empty {}).await?.units {
                if let Some((TEMPLATE, instance)) = unit.name.split_once('@') {
                    Unit::new(client, TEMPLATE, instance).remove().await?;
                }
            }
            Ok(())
        };
        self.swept.get_or_try_init(sweep).await.copied()
    }

    async fn connect(
        self,
        call: Call<ConnectUsb>,
    ) -> Result<(Empty, impl FnOnce(UpgradedStream) -> BoxFuture<'static, ()> + Send), Failure> {
        let (request, node) = (call.request, call.caller.node());
        let mut allowed = self.allowed(&request, node, false).await?;
        if allowed.is_empty() {
            // The copy of the log on this node may be behind.
            allowed = self.allowed(&request, node, true).await?;
        }
        if allowed.is_empty() {
            return Err(Failure::precondition("this node has no remote device for that system of the calling node"));
        }
        self.sweep().await?;
        let (session, (reply, started)) = (Session::default(), oneshot::channel());
        let (stop, connected) = (session.stop.clone(), session.stop.clone().drop_guard());
        // A separate task releases the device even if the caller gives up.
        self.context.clone().spawn("usb", async move {
            let _released = session.released.clone().drop_guard();
            self.replace(&request, &session).await;
            let unit = self.unit(&request);
            match self.spawn(&unit, &allowed).await {
                Ok((device, socket)) => {
                    drop(reply.send(Ok(socket)));
                    session.stop.run_until_cancelled(self.watch(&request, node, &device)).await;
                }
                Err(failure) => drop(reply.send(Err(failure))),
            }
            session.stop.cancel();
            release(&unit).await;
        });
        let socket = started.await.map_err(|_dropped| Failure::unavailable("the hypervisor is ending"))??;
        Ok((Empty {}, move |stream: UpgradedStream| -> BoxFuture<'static, ()> {
            Box::pin(async move {
                stop.run_until_cancelled(forward(stream, socket)).await;
                drop(connected);
            })
        }))
    }

    /// Returns the devices of this node from which the request may get one.
    async fn allowed(
        &self,
        request: &ConnectUsbRequest,
        node: Option<Uid>,
        linearizable: bool,
    ) -> Result<Vec<String>, Failure> {
        let client = &self.context.client;
        let get =
            GetRequest { linearizable, local: Some(true), uids: true, ..GetRequest::of(Kind::System, request.system) };
        let system = match client.service("cluster").call::<Get>(get).await {
            Ok(system) if node.is_some() && system.node == node => system.object,
            Err(failure) if failure.code != Code::NotFound => return Err(failure),
            _ => return Ok(Vec::new()),
        };
        let spec: SystemSpec = system.spec_as().map_err(|error| Failure::internal(error.to_string()))?;
        let Some(device) = spec.devices.0.get(&request.device) else { return Ok(Vec::new()) };
        let mapping = mapping_of(client, &request.device, device).await?.spec;
        Ok(if mapping.remote { mapping.on(&self.context.node()).to_vec() } else { Vec::new() })
    }

    /// Ends the previous connection of the same device of a system, whose node may be lost.
    async fn replace(&self, request: &ConnectUsbRequest, session: &Session) {
        self.sessions.lock().retain(|_request, session| !session.released.is_cancelled());
        let previous = self.sessions.lock().insert(request.clone(), session.clone());
        if let Some(previous) = previous {
            previous.stop.cancel();
            previous.released.cancelled().await;
        }
    }

    fn unit(&self, request: &ConnectUsbRequest) -> Unit {
        Unit::new(&self.context.client, TEMPLATE, device_id(request.system, request.device.as_str()).simple())
    }

    /// Starts the program for a free device. Returns the name of the device, and its stream.
    async fn spawn(&self, unit: &Unit, allowed: &[String]) -> Result<(String, UnixStream), Failure> {
        let (device, (mut ours, theirs)) = (take_free(&self.context.client, allowed).await?, socket_pair()?);
        let request =
            SpawnUnitRequest { fds: vec!["device".to_owned(), "guest".to_owned()], ..SpawnUnitRequest::default() };
        unit.spawn_fds(request, vec![device.fd, theirs]).await?;
        match timeout(START_LIMIT, read_line(&mut ours)).await {
            Ok(Ok(line)) if line.is_empty() => Ok((device.name, ours)),
            Ok(Ok(reason)) => Err(Failure::precondition(format!("{}: {reason}", device.name))),
            _ => Err(Failure::precondition(format!("{} does not answer: plug it in again", device.name))),
        }
    }

    /// Returns when the caller may no longer use the device. A check that fails does not end the use.
    async fn watch(&self, request: &ConnectUsbRequest, node: Option<Uid>, device: &String) {
        let mut checks = interval(CHECK_INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while !self.allowed(request, node, false).await.is_ok_and(|all| !all.contains(device)) {
            checks.tick().await;
        }
    }
}

/// Removes a unit whose socket is closed.
async fn release(unit: &Unit) {
    let mut looks = interval(END_INTERVAL);
    let ended = async {
        while unit.status().await.is_ok_and(|status| status.pid.is_some()) {
            looks.tick().await;
        }
    };
    let _elapsed = timeout(END_LIMIT, ended).await;
    // Without the framework, no other guest could get the device either.
    persistently(CHECK_INTERVAL, "the release of a USB device", || unit.remove()).await;
}

/// Reads a line, and nothing after it.
async fn read_line(socket: &mut UnixStream) -> io::Result<String> {
    let mut line = Vec::new();
    while line.len() < LINE_BYTES_MAX {
        match socket.read_u8().await? {
            b'\n' => break,
            byte => line.push(byte),
        }
    }
    Ok(String::from_utf8_lossy(&line).into_owned())
}

/// Entry point of `acp-usb-server`.
pub fn main() -> ExitCode {
    // If the hypervisor has ended, nobody needs the answer.
    let answer = |line: &str| drop(writeln!(io::stdout(), "{line}"));
    if std::env::args().nth(1).as_deref() == Some("--version") {
        answer(concat!("acp-usb-server ", env!("CARGO_PKG_VERSION")));
        return ExitCode::SUCCESS;
    }
    let served =
        UsbServer::load().and_then(|server| server.serve(io::stdin().as_fd(), io::stdout().as_fd(), || answer("")));
    served.unwrap_or_else(|reason| answer(&reason));
    ExitCode::SUCCESS
}
