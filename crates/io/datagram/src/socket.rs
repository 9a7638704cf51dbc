//! UDP sockets: one at the node's address, and one that receives the cluster's multicast on the same network interface.
//!
//! All datagrams are sent from the first socket, so that their source address is the address of the node. When the
//! node's address changes, the owner drops the endpoint and creates a new one.

use std::{
    io,
    net::{IpAddr, SocketAddr},
};

use acp_base::Uid;
use nix::{ifaddrs::getifaddrs, net::if_::if_nametoindex};
use rustix::net::sockopt::{Ipv4PathMtuDiscovery, Ipv6PathMtuDiscovery, set_ip_mtu_discover, set_ipv6_mtu_discover};
use socket2::{Domain, Protocol, SockRef, Socket, Type};
use tokio::net::UdpSocket;

use crate::{
    batch::{Batch, drain},
    group::group_address,
    limits::RECEIVE_BUFFER_BYTES,
    path::Path,
};

/// A socket could not be created. This is a problem of the host or of the configuration. A retry helps when the address
/// is available.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// The address cannot be used.
    #[error("cannot listen at {at}")]
    Address {
        /// Address of the socket.
        at: SocketAddr,
        /// Error of the operating system.
        source: io::Error,
    },
    /// No network interface of this host has the address.
    #[error("no interface of this host has the address {0}")]
    NoLink(IpAddr),
    /// Joining the multicast group has failed.
    #[error("cannot join the multicast group {group} at {at}")]
    Group {
        /// Multicast address and port.
        group: SocketAddr,
        /// Address of this node.
        at: SocketAddr,
        /// Error of the operating system.
        source: io::Error,
    },
}

/// A datagram was not sent. For the protocols, it is the same as if the network had lost it.
#[derive(Debug, thiserror::Error)]
pub enum SendError {
    /// The endpoint has not joined a multicast group.
    #[error("no multicast group was joined")]
    NotJoined,
    /// The queue of the socket or of the network interface is full.
    #[error("the queue is full")]
    Full(#[source] io::Error),
    /// There is no route to the address, or its host has reported that the port is closed.
    #[error("the address is unreachable")]
    Unreachable(#[source] io::Error),
    /// The firewall of this host drops the datagram.
    #[error("the firewall of this host blocks it")]
    Denied(#[source] io::Error),
    /// Any other error, for example because the address or the network interface was removed.
    #[error("it cannot be sent")]
    Other(#[source] io::Error),
}

impl SendError {
    fn of(error: io::Error) -> Self {
        use io::ErrorKind as Kind;
        match error.kind() {
            Kind::WouldBlock => Self::Full(error),
            Kind::HostUnreachable | Kind::NetworkUnreachable | Kind::ConnectionRefused | Kind::NetworkDown => {
                Self::Unreachable(error)
            }
            Kind::PermissionDenied => Self::Denied(error),
            _ if error.raw_os_error() == Some(nix::errno::Errno::ENOBUFS as i32) => Self::Full(error),
            _ => Self::Other(error),
        }
    }

    /// Returns the name for metrics.
    const fn name(&self) -> &'static str {
        match self {
            Self::NotJoined => "not-joined",
            Self::Full(_) => "full",
            Self::Unreachable(_) => "unreachable",
            Self::Denied(_) => "denied",
            Self::Other(_) => "other",
        }
    }
}

/// Whether multicast messages of a node also return to its own host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loopback {
    /// They do not. Use this if each node has its own host.
    Off,
    /// They do. Use this if several nodes share a host and its network. Openers reject a node's own datagrams.
    On,
}

/// Sockets of one node at one address.
#[derive(Debug)]
pub struct Endpoint {
    at: SocketAddr,
    unicast: UdpSocket,
    group: Option<(SocketAddr, UdpSocket)>,
}

impl Endpoint {
    /// Binds the node's address, in the network namespace of the calling thread. Must be called within a Tokio runtime.
    ///
    /// # Errors
    /// The address cannot be used.
    pub fn bind(at: SocketAddr) -> Result<Self, BindError> {
        let bound = || {
            let socket = datagram_socket(at)?;
            socket.bind(&at.into())?;
            UdpSocket::from_std(socket.into())
        };
        let failed = |source| BindError::Address { at, source };
        let unicast = bound().map_err(failed)?;
        let at = unicast.local_addr().map_err(failed)?;
        Ok(Self { at, unicast, group: None })
    }

    /// Joins the cluster's multicast group, on the network interface that has the node's address and with the same
    /// port. Without this call, the endpoint only uses unicast.
    ///
    /// # Errors
    /// The network interface does not support multicast.
    pub fn join(&mut self, cluster: Uid, loopback: Loopback) -> Result<SocketAddr, BindError> {
        let at = self.at;
        let group = SocketAddr::new(group_address(cluster, at.ip()), at.port());
        let link = link_of(at.ip())?;
        let joined = || {
            send_by(&SockRef::from(&self.unicast), at.ip(), link, loopback)?;
            UdpSocket::from_std(group_socket(group, at.ip(), link)?.into())
        };
        let socket = joined().map_err(|source| BindError::Group { group, at, source })?;
        self.group = Some((group, socket));
        Ok(group)
    }

    /// Returns the address of this endpoint.
    pub const fn address(&self) -> SocketAddr {
        self.at
    }

    /// Returns the size of each socket's receive buffer. The kernel reports twice the granted size, because it includes
    /// its own overhead.
    ///
    /// # Errors
    /// The operating system does not return the size.
    pub fn receive_buffer_bytes(&self) -> io::Result<usize> {
        SockRef::from(&self.unicast).recv_buffer_size()
    }

    /// Sends a datagram to one node without waiting.
    ///
    /// # Errors
    /// The reason for which it was not sent. Errors are counted. The endpoint can be used after any error.
    pub fn send(&self, datagram: &[u8], to: SocketAddr) -> Result<(), SendError> {
        let socket = SockRef::from(&self.unicast);
        let to = to.into();
        let sent = socket.send_to(datagram, &to).or_else(|error| match error.kind() {
            // This error was caused by an earlier datagram. The kernel reports it only once, so try again.
            io::ErrorKind::ConnectionRefused | io::ErrorKind::Interrupted => socket.send_to(datagram, &to),
            _ => Err(error),
        });
        sent.map(drop).map_err(|error| counted(SendError::of(error)))
    }

    /// Sends a datagram to one node without fragmentation. If it is too large for a link, this host or a router drops
    /// it.
    ///
    /// # Errors
    /// Same as [`Self::send`]. A datagram that is too large for the first link is not an error and is not counted,
    /// because this method is used to test the size.
    pub fn send_whole(&self, datagram: &[u8], to: SocketAddr) -> Result<(), SendError> {
        let refused = |error: rustix::io::Errno| counted(SendError::of(error.into()));
        fragment(&self.unicast, to, Fragments::Never).map_err(refused)?;
        let sent = SockRef::from(&self.unicast).send_to(datagram, &to.into());
        fragment(&self.unicast, to, Fragments::AsNeeded).map_err(refused)?;
        match sent {
            Err(error) if error.raw_os_error() != Some(nix::errno::Errno::EMSGSIZE as i32) => {
                Err(counted(SendError::of(error)))
            }
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Sends a datagram to the multicast group.
    ///
    /// # Errors
    /// Same as [`Self::send`], and an error if no group was joined.
    pub fn multicast(&self, datagram: &[u8]) -> Result<(), SendError> {
        match &self.group {
            Some((group, _)) => self.send(datagram, *group),
            None => Err(counted(SendError::NotJoined)),
        }
    }

    /// Waits until datagrams have arrived, and reads them from both sockets, as many as the batch can hold.
    /// Cancel-safe: datagrams that were not returned stay in the socket.
    ///
    /// # Errors
    /// A socket can no longer be used. The owner must create a new endpoint after a delay.
    pub async fn receive(&self, batch: &mut Batch) -> io::Result<()> {
        batch.clear();
        loop {
            self.readable().await?;
            drain(&self.unicast, Path::Unicast, batch)?;
            if let Some((_, socket)) = &self.group {
                drain(socket, Path::Multicast, batch)?;
            }
            if !batch.is_empty() {
                return Ok(());
            }
        }
    }

    async fn readable(&self) -> io::Result<()> {
        match &self.group {
            Some((_, socket)) => tokio::select! {
                ready = self.unicast.readable() => ready,
                ready = socket.readable() => ready,
            },
            None => self.unicast.readable().await,
        }
    }
}

/// Treatment of a datagram that is larger than a link allows.
#[derive(Clone, Copy, Debug)]
enum Fragments {
    /// The datagram is dropped, even if this host assumes that the path can carry it.
    Never,
    /// The datagram is fragmented if necessary, as usual.
    AsNeeded,
}

fn fragment(socket: &UdpSocket, to: SocketAddr, fragments: Fragments) -> rustix::io::Result<()> {
    match (to, fragments) {
        (SocketAddr::V4(_), Fragments::Never) => set_ip_mtu_discover(socket, Ipv4PathMtuDiscovery::PROBE),
        (SocketAddr::V4(_), Fragments::AsNeeded) => set_ip_mtu_discover(socket, Ipv4PathMtuDiscovery::WANT),
        (SocketAddr::V6(_), Fragments::Never) => set_ipv6_mtu_discover(socket, Ipv6PathMtuDiscovery::PROBE),
        (SocketAddr::V6(_), Fragments::AsNeeded) => set_ipv6_mtu_discover(socket, Ipv6PathMtuDiscovery::WANT),
    }
}

fn counted(error: SendError) -> SendError {
    metrics::counter!("acp_datagrams_unsent_total", "reason" => error.name()).increment(1);
    error
}

fn datagram_socket(like: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(like), Type::DGRAM, Some(Protocol::UDP))?;
    socket.set_nonblocking(true)?;
    socket.set_recv_buffer_size(RECEIVE_BUFFER_BYTES)?;
    if like.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    Ok(socket)
}

/// Configures the socket to send multicast on this network interface, and not across routers.
fn send_by(socket: &Socket, at: IpAddr, link: u32, loopback: Loopback) -> io::Result<()> {
    let is_looped = loopback == Loopback::On;
    match at {
        IpAddr::V4(at) => {
            socket.set_multicast_if_v4(&at)?;
            socket.set_multicast_ttl_v4(1)?;
            socket.set_multicast_loop_v4(is_looped)
        }
        IpAddr::V6(_) => {
            socket.set_multicast_if_v6(link)?;
            socket.set_multicast_hops_v6(1)?;
            socket.set_multicast_loop_v6(is_looped)
        }
    }
}

/// Creates a socket that receives only this multicast group on this network interface. It does not receive other groups
/// that were joined on this host (`IP_MULTICAST_ALL`), nor unicast. Several nodes on one host can receive the same
/// group.
fn group_socket(group: SocketAddr, at: IpAddr, link: u32) -> io::Result<Socket> {
    let socket = datagram_socket(group)?;
    socket.set_reuse_address(true)?;
    match (group.ip(), at) {
        (IpAddr::V4(address), IpAddr::V4(at)) => {
            socket.set_multicast_all_v4(false)?;
            socket.bind(&group.into())?;
            socket.join_multicast_v4(&address, &at)?;
        }
        (IpAddr::V6(address), _) => {
            socket.set_multicast_all_v6(false)?;
            socket.bind(&group.into())?;
            socket.join_multicast_v6(&address, link)?;
        }
        (IpAddr::V4(_), IpAddr::V6(_)) => return Err(io::ErrorKind::InvalidInput.into()),
    }
    Ok(socket)
}

/// Returns the index of the network interface that has this address.
fn link_of(address: IpAddr) -> Result<u32, BindError> {
    let failed = |source| BindError::Address { at: SocketAddr::new(address, 0), source };
    let links = getifaddrs().map_err(|error| failed(error.into()))?;
    let has = |shown: &nix::sys::socket::SockaddrStorage| match address {
        IpAddr::V4(address) => shown.as_sockaddr_in().is_some_and(|shown| shown.ip() == address),
        IpAddr::V6(address) => shown.as_sockaddr_in6().is_some_and(|shown| shown.ip() == address),
    };
    let mut names = links.filter(|link| link.address.as_ref().is_some_and(&has)).map(|link| link.interface_name);
    let name = names.next().ok_or(BindError::NoLink(address))?;
    // Remove the label: `eth0:1` is not the name of a network interface.
    let name = name.split(':').next().unwrap_or_default();
    if_nametoindex(name).map_err(|error| failed(error.into()))
}
