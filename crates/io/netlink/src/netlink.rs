//! Sends requests to the kernel and receives the answers.

use std::{
    fmt,
    future::Future,
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    pin::Pin,
    time::Duration,
};

use futures_util::StreamExt;
use rtnetlink::{
    AddressMessageBuilder, LinkBridge, LinkBridgePort, LinkMessageBuilder, LinkUnspec, LinkVeth,
    packet_core::{
        NLM_F_ACK, NLM_F_CREATE, NLM_F_DUMP, NLM_F_DUMP_INTR, NLM_F_EXCL, NLM_F_REPLACE, NLM_F_REQUEST, NetlinkMessage,
        NetlinkPayload,
    },
    packet_route::{
        AddressFamily, RouteNetlinkMessage,
        address::{AddressHeaderFlags, AddressMessage},
        link::{BridgeStpState, InfoData, InfoVeth, LinkMessage},
        route,
    },
    proto::{
        ConnectionHandle, NetlinkProtoError,
        sys::{SocketAddr, TokioSocket},
    },
};
use rustix::io::Errno;
use tokio::time::timeout;

use crate::{
    decode,
    link::{Link, Route},
    message::RouteMessage,
};

/// Time limit for a request. The kernel usually answers immediately, but may have to wait for a lock while another
/// namespace is being removed.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(5);

/// Maximum number of attempts to get a listing during which no link changes.
const DUMP_ATTEMPTS_MAX: u32 = 5;

/// Transfers the data of a connection. It must run in its own task, and ends when all its [`Netlink`]s are dropped.
pub struct Driver(Pin<Box<dyn Future<Output = ()> + Send>>);

impl Driver {
    pub(crate) fn new(connection: impl Future<Output = Result<(), NetlinkProtoError>> + Send + 'static) -> Self {
        Self(Box::pin(async {
            if let Err(error) = connection.await {
                tracing::error!(%error, "the netlink connection has failed");
            }
        }))
    }

    /// Runs until the connection ends.
    pub async fn run(self) {
        self.0.await;
    }
}

impl fmt::Debug for Driver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Driver")
    }
}

/// A request to the kernel has failed. Nothing was changed, but a request without an answer may have been executed.
#[derive(Debug, thiserror::Error)]
pub enum NetlinkError {
    /// The kernel has rejected the request, for example because of a missing permission, a duplicate name or a missing
    /// link.
    #[error("the kernel refused: {0}")]
    Refused(Errno),
    /// The kernel has not answered in time. A retry can help.
    #[error("the kernel did not answer within {} s", REQUEST_TIME_MAX.as_secs())]
    TimedOut,
    /// The driver of the connection is not running. This is a bug, or the daemon is stopping.
    #[error("the netlink connection is closed")]
    Closed,
    /// Links have changed during every attempt to list them. A retry can help.
    #[error("the interfaces changed while they were listed, {DUMP_ATTEMPTS_MAX} times in a row")]
    Restless,
}

impl NetlinkError {
    /// Returns whether the kernel has rejected the request with this error.
    pub fn is(&self, errno: Errno) -> bool {
        matches!(self, Self::Refused(refused) if *refused == errno)
    }

    /// Returns whether the link does not exist (any more).
    pub fn is_missing(&self) -> bool {
        self.is(Errno::NODEV) || self.is(Errno::NXIO) || self.is(Errno::ADDRNOTAVAIL)
    }
}

/// Creates an address message. Duplicate address detection is disabled for IPv6, so that the address can be used
/// immediately.
fn address_message(index: u32, address: IpAddr, prefix: u8) -> AddressMessage {
    match address {
        IpAddr::V4(address) => AddressMessageBuilder::<Ipv4Addr>::new().ifindex(index).address(address, prefix).build(),
        IpAddr::V6(address) => {
            let mut message = AddressMessageBuilder::<Ipv6Addr>::new().ifindex(index).address(address, prefix).build();
            message.header.flags.insert(AddressHeaderFlags::NoDad);
            message
        }
    }
}

/// Connection to the kernel for links.
#[derive(Clone, Debug)]
pub struct Netlink {
    handle: ConnectionHandle<RouteMessage>,
}

impl Netlink {
    /// Connects in the network namespace of the calling thread.
    pub fn open() -> io::Result<(Self, Driver)> {
        let (connection, handle, unsolicited) =
            rtnetlink::proto::new_connection_with_socket::<RouteMessage, TokioSocket>(nix::libc::NETLINK_ROUTE)
                .map_err(io::Error::other)?;
        drop(unsolicited);
        Ok((Self { handle }, Driver::new(connection)))
    }

    /// Lists all links with their addresses and counters, sorted by index.
    pub async fn links(&self) -> Result<Vec<Link>, NetlinkError> {
        let mut links = Vec::new();
        for message in self.dump(RouteNetlinkMessage::GetLink(LinkMessage::default())).await? {
            match message {
                RouteMessage::Known(RouteNetlinkMessage::NewLink(message)) => links.push(decode::link(message)),
                RouteMessage::UnknownLink { index, name } => links.push(decode::unknown_link(index, name)),
                RouteMessage::Known(_) | RouteMessage::Unknown => {}
            }
        }
        for message in self.dump(RouteNetlinkMessage::GetAddress(AddressMessage::default())).await? {
            let RouteMessage::Known(RouteNetlinkMessage::NewAddress(message)) = message else { continue };
            let Some((index, address, prefix)) = decode::address(&message) else { continue };
            let Some(link) = links.iter_mut().find(|link| link.index == index) else { continue };
            match address {
                IpAddr::V4(address) => link.addresses.push((address, prefix)),
                IpAddr::V6(address) if address.is_unicast_link_local() => {}
                IpAddr::V6(address) => link.addresses6.push((address, prefix)),
            }
        }
        links.sort_by_key(|link| link.index);
        Ok(links)
    }

    /// Lists the IPv4 routes of the main table.
    pub async fn routes(&self) -> Result<Vec<Route>, NetlinkError> {
        let mut request = route::RouteMessage::default();
        request.header.address_family = AddressFamily::Inet;
        let messages = self.dump(RouteNetlinkMessage::GetRoute(request)).await?;
        Ok(messages
            .iter()
            .filter_map(|message| match message {
                RouteMessage::Known(RouteNetlinkMessage::NewRoute(message)) => decode::route(message),
                RouteMessage::Known(_) | RouteMessage::UnknownLink { .. } | RouteMessage::Unknown => None,
            })
            .collect())
    }

    /// Creates a bridge, which is down. Spanning tree is disabled because there are no other switches to coordinate
    /// with. Multicast snooping is disabled because multicast from guests would be lost without a querier.
    pub async fn create_bridge(&self, name: &str, mac: [u8; 6]) -> Result<(), NetlinkError> {
        let message = LinkMessageBuilder::<LinkBridge>::new(name)
            .address(mac.to_vec())
            .stp_state(BridgeStpState::Disabled)
            .mcast_snooping(false)
            .build();
        self.request(RouteNetlinkMessage::NewLink(message), NLM_F_CREATE | NLM_F_EXCL).await
    }

    /// Creates a pair of connected links, which are down.
    pub async fn create_patch(&self, [name, other]: [&str; 2]) -> Result<(), NetlinkError> {
        let message = LinkMessageBuilder::<LinkVeth>::new(name, other).build();
        self.request(RouteNetlinkMessage::NewLink(message), NLM_F_CREATE | NLM_F_EXCL).await
    }

    /// Creates a pair of connected links, which are down: `name` in this network namespace, and `inside` with this MAC
    /// address in the namespace of the process. They carry packets of up to `mtu` bytes. Deleting one deletes both.
    pub async fn create_pair(
        &self,
        name: &str,
        inside: &str,
        mac: [u8; 6],
        process: u32,
        mtu: u32,
    ) -> Result<(), NetlinkError> {
        let peer = LinkMessageBuilder::<LinkUnspec>::new().name(inside.to_owned()).address(mac.to_vec()).mtu(mtu);
        let peer = InfoData::Veth(vec![InfoVeth::Peer(peer.setns_by_pid(process).build())]);
        let message = LinkMessageBuilder::<LinkVeth>::new(name, inside).mtu(mtu).set_info_data(peer).build();
        self.request(RouteNetlinkMessage::NewLink(message), NLM_F_CREATE | NLM_F_EXCL).await
    }

    /// Sets the alias of a link.
    pub async fn set_alias(&self, index: u32, alias: &str) -> Result<(), NetlinkError> {
        self.change(LinkUnspec::new_with_ifindex(index).alias(alias).build()).await
    }

    /// Sets a link up.
    pub async fn set_up(&self, index: u32) -> Result<(), NetlinkError> {
        self.change(LinkUnspec::new_with_ifindex(index).up().build()).await
    }

    /// Adds a link to the bridge or bond `master`.
    pub async fn set_master(&self, index: u32, master: u32) -> Result<(), NetlinkError> {
        self.change(LinkUnspec::new_with_ifindex(index).controller(master).build()).await
    }

    /// Lets the bridge of a link send frames back through the port on which they have arrived.
    pub async fn set_hairpin(&self, index: u32) -> Result<(), NetlinkError> {
        self.change(LinkBridgePort::new(index).hairpin(true).build()).await
    }

    /// Removes a link from its bridge or bond.
    pub async fn release(&self, index: u32) -> Result<(), NetlinkError> {
        self.change(LinkUnspec::new_with_ifindex(index).nocontroller().build()).await
    }

    /// Sets the MTU of a link, in bytes.
    pub async fn set_mtu(&self, index: u32, mtu: u32) -> Result<(), NetlinkError> {
        self.change(LinkUnspec::new_with_ifindex(index).mtu(mtu).build()).await
    }

    /// Sets the MAC address of a link.
    pub async fn set_mac(&self, index: u32, mac: [u8; 6]) -> Result<(), NetlinkError> {
        self.change(LinkUnspec::new_with_ifindex(index).address(mac.to_vec()).build()).await
    }

    /// Deletes a link.
    pub async fn delete(&self, index: u32) -> Result<(), NetlinkError> {
        let message = LinkUnspec::new_with_ifindex(index).build();
        self.request(RouteNetlinkMessage::DelLink(message), 0).await
    }

    /// Adds an address to a link, together with the route to its subnet.
    pub async fn add_address(&self, index: u32, address: IpAddr, prefix: u8) -> Result<(), NetlinkError> {
        let message = address_message(index, address, prefix);
        self.request(RouteNetlinkMessage::NewAddress(message), NLM_F_CREATE | NLM_F_EXCL).await
    }

    /// Replaces an address with itself, so that the kernel tells all listeners about it again. Traffic is not interrupted.
    pub async fn renew_address(&self, index: u32, address: IpAddr, prefix: u8) -> Result<(), NetlinkError> {
        self.request(RouteNetlinkMessage::NewAddress(address_message(index, address, prefix)), NLM_F_REPLACE).await
    }

    /// Removes an address from a link.
    pub async fn remove_address(&self, index: u32, address: IpAddr, prefix: u8) -> Result<(), NetlinkError> {
        let message = address_message(index, address, prefix);
        self.request(RouteNetlinkMessage::DelAddress(message), 0).await
    }

    async fn change(&self, message: LinkMessage) -> Result<(), NetlinkError> {
        self.request(RouteNetlinkMessage::NewLink(message), 0).await
    }

    pub(crate) async fn request(&self, message: RouteNetlinkMessage, flags: u16) -> Result<(), NetlinkError> {
        self.exchange(message, NLM_F_REQUEST | NLM_F_ACK | flags).await.map(drop)
    }

    pub(crate) async fn dump(&self, message: RouteNetlinkMessage) -> Result<Vec<RouteMessage>, NetlinkError> {
        for _attempt in 0..DUMP_ATTEMPTS_MAX {
            match self.exchange(message.clone(), NLM_F_REQUEST | NLM_F_DUMP).await {
                Ok((messages, true)) => return Ok(messages),
                Ok((_torn, false)) => {}
                // The kernel is still processing a previous listing of this connection that was cancelled.
                Err(error) if error.is(Errno::BUSY) => {}
                Err(error) => return Err(error),
            }
        }
        Err(NetlinkError::Restless)
    }

    /// Sends a request, and returns the answers and a flag whether they are complete and consistent.
    async fn exchange(
        &self,
        message: RouteNetlinkMessage,
        flags: u16,
    ) -> Result<(Vec<RouteMessage>, bool), NetlinkError> {
        let mut request = NetlinkMessage::from(RouteMessage::Known(message));
        request.header.flags = flags;
        let kernel = SocketAddr::new(0, 0);
        let mut answers = self.handle.request(request, kernel).map_err(|_closed| NetlinkError::Closed)?;
        let collect = async {
            let (mut messages, mut is_whole) = (Vec::new(), true);
            while let Some(answer) = answers.next().await {
                let answer = answer.map_err(|_failed| NetlinkError::Closed)?;
                is_whole &= answer.header.flags & NLM_F_DUMP_INTR == 0;
                match answer.payload {
                    NetlinkPayload::InnerMessage(message) => messages.push(message),
                    NetlinkPayload::Error(error) if error.code != 0 => {
                        return Err(NetlinkError::Refused(Errno::from_raw_os_error(error.code.abs())));
                    }
                    NetlinkPayload::Done(done) if done.code.is_some_and(|code| code != 0) => is_whole = false,
                    NetlinkPayload::Overrun(_) => is_whole = false,
                    _ => {}
                }
            }
            Ok((messages, is_whole))
        };
        timeout(REQUEST_TIME_MAX, collect).await.map_err(|_elapsed| NetlinkError::TimedOut)?
    }
}
