//! A SOCKS 5 proxy (RFC 1928) for `skopeo`, which follows a registry to its servers for tokens and layers. The proxy checks
//! their addresses like those of any download.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    time::Duration,
};

use acp_io_command::Command;
use rustix::net::sockopt::{set_socket_keepalive, set_tcp_keepidle, set_tcp_keepintvl};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional_with_sizes},
    net::{TcpListener, TcpStream},
    task::JoinSet,
    time::timeout,
};

use super::download::resolve;
use crate::worker::WorkerError;

const SOCKS: u8 = 5;
const NO_AUTHENTICATION: u8 = 0;
const CONNECT: u8 = 1;

/// Types of addresses.
const IPV4: u8 = 1;
const DOMAIN: u8 = 3;
const IPV6: u8 = 4;

/// Codes of replies.
const SUCCEEDED: u8 = 0;
const HOST_UNREACHABLE: u8 = 4;
const CONNECTION_REFUSED: u8 = 5;

/// Maximum number of connections. `skopeo` downloads six layers at a time.
const CONNECTIONS_MAX: usize = 64;

/// Interval of the probes that detect a server that has disappeared.
const KEEPALIVE: Duration = Duration::from_secs(30);

const BUFFER_BYTES: usize = 256 << 10;

/// The proxy of one download.
#[derive(Debug)]
pub(super) struct Proxy {
    listener: TcpListener,
    allow_local: bool,
    /// Time limit for resolving a name, and for connecting to each of its addresses.
    limit: Duration,
}

impl Proxy {
    pub(super) async fn open(allow_local: bool, limit: Duration) -> io::Result<Self> {
        Ok(Self { listener: TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?, allow_local, limit })
    }

    /// Makes a program that is written in Go use this proxy.
    pub(super) fn configure(&self, command: Command) -> io::Result<Command> {
        let address = format!("socks5://{}", self.listener.local_addr()?);
        Ok(command.env("HTTP_PROXY", &address).env("HTTPS_PROXY", &address))
    }

    /// Serves connections until one asks for an address that is not allowed, and returns that error.
    pub(super) async fn serve(&self) -> WorkerError {
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                accepted = self.listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                    Ok((client, _address)) => drop(connections.spawn(relay(client, self.allow_local, self.limit))),
                    Err(error) => return WorkerError::io("accept a connection of the download")(error),
                },
                Some(ended) = connections.join_next() => {
                    // The client notices other failures, and may try again.
                    if let Ok(Ok(Some(refusal))) = ended {
                        return refusal;
                    }
                }
            }
        }
    }
}

/// Serves one connection. Returns the refusal if its address is not allowed.
async fn relay(mut client: TcpStream, allow_local: bool, limit: Duration) -> io::Result<Option<WorkerError>> {
    let (host, port) = timeout(limit, read_request(&mut client)).await??;
    let addresses = match resolve(&host, port, allow_local, limit).await {
        Err(refusal @ WorkerError::Local { .. }) => return Ok(Some(refusal)),
        resolved => resolved.unwrap_or_default(),
    };
    let mut code = HOST_UNREACHABLE;
    for address in addresses {
        match timeout(limit, TcpStream::connect(SocketAddr::new(address, port))).await {
            Ok(Ok(server)) => return forward(client, server).await.map(|()| None),
            Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => code = CONNECTION_REFUSED,
            Ok(Err(_)) | Err(_) => {}
        }
    }
    reply(&mut client, code).await.map(|()| None)
}

/// Copies in both directions. `skopeo` repeats a download after a reset, but not after an early end, so an error becomes a reset.
async fn forward(mut client: TcpStream, mut server: TcpStream) -> io::Result<()> {
    set_socket_keepalive(&server, true)?;
    set_tcp_keepidle(&server, KEEPALIVE)?;
    set_tcp_keepintvl(&server, KEEPALIVE)?;
    reply(&mut client, SUCCEEDED).await?;
    match copy_bidirectional_with_sizes(&mut client, &mut server, BUFFER_BYTES, BUFFER_BYTES).await {
        Ok(_bytes) => Ok(()),
        Err(_broken) => client.set_zero_linger(),
    }
}

/// Returns the host and the port to which a client wants to connect.
async fn read_request(client: &mut TcpStream) -> io::Result<(String, u16)> {
    let _version = client.read_u8().await?;
    let _methods = read_counted(client).await?;
    client.write_all(&[SOCKS, NO_AUTHENTICATION]).await?;
    let host = match client.read_u32().await?.to_be_bytes() {
        [SOCKS, CONNECT, _, IPV4] => IpAddr::from(client.read_u32().await?.to_be_bytes()).to_string(),
        [SOCKS, CONNECT, _, IPV6] => IpAddr::from(client.read_u128().await?.to_be_bytes()).to_string(),
        [SOCKS, CONNECT, _, DOMAIN] => String::from_utf8(read_counted(client).await?).map_err(io::Error::other)?,
        _ => return Err(io::ErrorKind::InvalidData.into()),
    };
    Ok((host, client.read_u16().await?))
}

/// Reads bytes that follow their number.
async fn read_counted(client: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; client.read_u8().await?.into()];
    client.read_exact(&mut bytes).await.map(|_length| bytes)
}

async fn reply(client: &mut TcpStream, code: u8) -> io::Result<()> {
    client.write_all(&[SOCKS, code, 0, IPV4, 0, 0, 0, 0, 0, 0]).await
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Answers all requests with this head, and an empty body.
    async fn answer(listener: &TcpListener, head: &str) {
        loop {
            let (mut stream, _address) = listener.accept().await.expect("a connection");
            let _length = stream.read(&mut [0; 4096]).await.expect("a request");
            let response = format!("HTTP/1.1 {head}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
            stream.write_all(response.as_bytes()).await.expect("sent");
        }
    }

    #[tokio::test]
    async fn a_reset_by_the_server_reaches_the_client_as_a_reset() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a free port");
        let pair = async || {
            let near = TcpStream::connect(listener.local_addr().expect("an address")).await.expect("connected");
            (near, listener.accept().await.expect("a connection").0)
        };
        let ((mut client, to_client), (to_server, server)) = (pair().await, pair().await);
        server.set_zero_linger().expect("an option");
        drop(server);
        forward(to_client, to_server).await.expect("it ends");
        let error = client.read_to_end(&mut Vec::new()).await.expect_err("no orderly end");
        assert_eq!(error.kind(), io::ErrorKind::ConnectionReset);
    }

    #[tokio::test]
    #[ignore = "needs skopeo; run `cargo xtask test`"]
    async fn a_registry_cannot_send_a_download_to_this_node_for_its_token() {
        for allow_local in [false, true] {
            let listen = async || TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a free port");
            let (registry, tokens) = (listen().await, listen().await);
            let port = |listener: &TcpListener| listener.local_addr().expect("an address").port();
            let challenge =
                format!("401 Unauthorized\r\nWWW-Authenticate: Bearer realm=\"http://0.0.0.0:{}/\"", port(&tokens));
            let proxy = Proxy::open(allow_local, Duration::from_secs(60)).await.expect("a free port");
            let image = format!("docker://127.0.0.1:{}/app", port(&registry));
            let command = Command::new("skopeo").args(["inspect", "--no-creds", "--tls-verify=false", &image]);
            let is_reached = tokio::select! {
                ended = proxy.configure(command).expect("an address").run() => panic!("skopeo has ended: {ended:?}"),
                () = answer(&registry, &challenge) => unreachable!("it serves for ever"),
                connection = tokens.accept() => connection.is_ok(),
                refusal = proxy.serve() => !matches!(refusal, WorkerError::Local { .. }),
            };
            assert_eq!(is_reached, allow_local);
        }
    }
}
