//! `acpctl tunnel`: connects standard input and output, or a local port, to a TCP port of a guest.
//!
//! **Invariant**: a node only connects to addresses that ACP has assigned. A guest on a physical network can claim any
//! address, so this program connects to it, from the machine of the user.

use std::{
    io,
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

use acp_base::{Code, Failure, Name};
use acp_io_platform::{socket_pair, unbuffered_output};
use acp_wire_api::network::{OpenTunnel, OpenTunnelRequest};
use acp_wire_model::Kind;
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use serde_json::json;
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, BufReader, copy_bidirectional_with_sizes},
    net::{TcpListener, TcpStream},
    time::timeout,
};

use super::{BUFFER_BYTES, pump};
use crate::{args::TunnelArgs, error, session::Session};

/// In the node's answer for a guest that it does not connect to, this text comes before the addresses that it has checked.
const NOT_ROUTED: &str = "has no address in a network of ACP; connect directly to ";

/// Time limit for a guest on a physical network to accept the connection.
const CONNECT_LIMIT: Duration = Duration::from_secs(5);

/// Maximum number of connections through a local port; further ones wait. Each needs two to a node while it is opened, and a
/// node allows 128 for one user.
const CONNECTIONS_MAX: usize = 48;

trait Stream: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> Stream for T {}

pub(crate) async fn run(
    session: &mut Session,
    TunnelArgs { name, port, listen, check }: TunnelArgs,
) -> Result<u8, Failure> {
    if let Some(local) = listen {
        return serve(session, &name, port, local).await;
    }
    let guest = connect(session, &name, port).await?;
    if !check {
        return use_standard_streams(guest).await;
    }
    session.out.done(&format!("port {port} of {name} accepts connections"), &json!({ "name": name, "port": port }))?;
    Ok(crate::DONE)
}

/// Connects to a guest. Its node always checks the permission and logs the request.
async fn connect(session: &Session, name: &Name, port: u16) -> Result<Box<dyn Stream>, Failure> {
    let request = OpenTunnelRequest { name: name.clone(), port };
    let open = async |acp: &acp_client::Connection| {
        acp.service("network")?.bulk().upgrade::<OpenTunnel>(request.clone()).await
    };
    match session.at_home(name, open).await {
        Ok((_acp, (_empty, stream))) => Ok(Box::new(stream)),
        Err(failure) => match failure.message.split_once(NOT_ROUTED).and_then(|(_name, rest)| rest.split_once("; ")) {
            Some((addresses, remedy)) if failure.code == Code::FailedPrecondition => {
                let stream = connect_directly(addresses, port).await.map_err(|errors| {
                    Failure::unavailable(format!(
                        "cannot connect to port {port} of {name}: {errors}; this machine must reach its network; {remedy}"
                    ))
                })?;
                Ok(Box::new(stream))
            }
            Some(_) | None => Err(failure),
        },
    }
}

/// Tries addresses like `192.0.2.1 or 2001:db8::1`. Fails with the error for each.
async fn connect_directly(addresses: &str, port: u16) -> Result<TcpStream, String> {
    let mut errors = Vec::new();
    for address in addresses.split(" or ").filter_map(|address| address.parse::<IpAddr>().ok()) {
        let connected = timeout(CONNECT_LIMIT, TcpStream::connect((address, port))).await;
        match connected.unwrap_or_else(|_late| Err(io::ErrorKind::TimedOut.into())) {
            Ok(stream) if stream.set_nodelay(true).is_ok() => return Ok(stream),
            other => errors.extend(other.err().map(|error| format!("{address}: {error}"))),
        }
    }
    Err(errors.join(", "))
}

/// Forwards each connection to a port on the loopback address, until the system or the permission is gone.
async fn serve(session: &mut Session, name: &Name, port: u16, local: u16) -> Result<u8, Failure> {
    // The name may later belong to another system.
    let uid = session.get(Kind::System, name.as_str()).await?.uid.to_string();
    let uid: Name = uid.parse().map_err(|error| Failure::internal(format!("{uid}: {error}")))?;
    let unusable = |error: io::Error| {
        Failure::precondition(format!("cannot listen on port {local}: {error}; --listen 0 chooses a free port"))
    };
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, local)).await.map_err(unusable)?;
    let address = listener.local_addr().map_err(unusable)?;
    session
        .out
        .done(&format!("{address} leads to port {port} of {name}; Ctrl-C ends"), &json!({ "address": address }))?;
    let (session, uid, mut connections) = (&*session, &uid, FuturesUnordered::new());
    loop {
        tokio::select! {
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => {
                let (client, peer) = accepted.map_err(unusable)?;
                error::say(&format!("{peer}: connected"));
                connections.push(async move { (peer, forward(session, uid, port, client).await) });
            }
            Some((peer, ended)) = connections.next() => match ended {
                Ok((sent, received)) => error::say(&format!("{peer}: closed, {sent} bytes sent, {received} received")),
                Err(failure) if matches!(failure.code, Code::PermissionDenied | Code::NotFound) => return Err(failure),
                Err(failure) => error::say(&format!("{peer}: {failure}")),
            },
        }
    }
}

async fn forward(session: &Session, name: &Name, port: u16, mut client: TcpStream) -> Result<(u64, u64), Failure> {
    // A tunnel can outlast the node through which it was started.
    let mut guest = connect(&session.reopen().await?, name, port).await?;
    client.set_nodelay(true).map_err(broken)?;
    copy_bidirectional_with_sizes(&mut client, &mut guest, BUFFER_BYTES, BUFFER_BYTES).await.map_err(broken)
}

fn broken(error: io::Error) -> Failure {
    Failure::unavailable(format!("the tunnel has ended: {error}"))
}

/// Connects standard input and output to a port. Ends when the guest closes the connection.
async fn use_standard_streams(guest: Box<dyn Stream>) -> Result<u8, Failure> {
    let (from_guest, mut to_guest) = tokio::io::split(guest);
    // Standard input and output may be files, which only threads can wait for.
    let (mut near, far) = socket_pair().map_err(broken)?;
    let (mut input, mut output) = (far.try_clone().map_err(broken)?, far);
    std::thread::spawn(move || {
        drop(pump(io::stdin().lock(), &mut input));
        drop(input.shutdown(std::net::Shutdown::Write));
    });
    let mut stdout = unbuffered_output().map_err(broken)?;
    let printing = tokio::task::spawn_blocking(move || {
        let copied = pump(&mut output, &mut stdout);
        drop(output.shutdown(std::net::Shutdown::Read));
        copied
    });
    let (from_input, mut to_output) = near.split();
    let sending = async {
        // The guest may still answer after the end of the input, or after it has stopped reading.
        drop(tokio::io::copy_buf(&mut BufReader::with_capacity(BUFFER_BYTES, from_input), &mut to_guest).await);
        drop(to_guest.shutdown().await);
        std::future::pending().await
    };
    let mut from_guest = BufReader::with_capacity(BUFFER_BYTES, from_guest);
    let received: io::Result<u64> = tokio::select! {
        received = tokio::io::copy_buf(&mut from_guest, &mut to_output) => received,
        never = sending => never,
    };
    drop(to_output.shutdown().await);
    match printing.await.unwrap_or_else(|error| Err(io::Error::other(error))).and(received) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(broken(error)),
        Ok(_) | Err(_) => Ok(crate::DONE),
    }
}
