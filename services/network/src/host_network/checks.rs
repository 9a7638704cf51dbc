//! Checks of the host's connection. Those that pass before a change of a link must pass after it.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use acp_base::{Failure, Name};
use acp_core_network::host_links::{Change, RESOLV_CONF, Request};
use acp_io_daemon::new_uid;
use acp_io_netlink::Link;
use acp_io_rpc::{Backoff, until};
use acp_wire_api::{Empty, agent::ListMembers, cluster::ListRequest};
use acp_wire_model::{Kind, node::NodeLink, prefix::Prefix};
use futures_util::future::join_all;
use tokio::{
    net::{TcpStream, UdpSocket},
    time::{Instant, timeout},
};

use super::HostNetwork;
use crate::{host_helper::rows, resolver_probe::ask};

/// Time limit for one answer. On a local network, it needs milliseconds.
const ANSWER_MAX: Duration = Duration::from_secs(2);

/// Pause between two looks for the answer of a neighbour.
const LOOK_PAUSE: Duration = Duration::from_millis(50);

/// Pause between two rounds of checks.
const ROUND_PAUSE: Duration = Duration::from_millis(500);

/// Time for which a rollback waits until the host is connected again. A DHCP client may have to start.
const RETURN_MAX: Duration = Duration::from_secs(15);

/// Maximum number of other nodes, and of other neighbours, that are checked.
const HOSTS_MAX: usize = 16;

/// Response codes that show that a name server was reached: no error, and no such name (RFC 1035, section 4.1.1).
const ANSWERED: [u8; 2] = [0, 3];

/// UDP port on which no host listens (discard), and the size of the IPv4 and UDP headers.
const CLOSED_PORT: u16 = 9;
const HEADER_BYTES: u32 = 28;

/// A part of the host's connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Check {
    /// A link has this address, or with `None` any IPv4 address.
    Address(String, Option<IpAddr>),
    /// A link has this MTU.
    Mtu(String, u32),
    /// The first default gateway for IPv4, or for IPv6, answers.
    Gateway { is_ipv6: bool },
    /// A resolver answers for this domain.
    Resolver(Ipv4Addr, String),
    /// Another node accepts connections.
    Node(Name, SocketAddr),
    /// A host on the same link answers.
    Neighbour(IpAddr),
    /// A packet of this size reaches another node.
    Packet(Ipv4Addr, u32),
}

/// Returns the first default gateway of an IP version.
pub(super) async fn gateway(is_ipv6: bool) -> Option<(IpAddr, String)> {
    let routes =
        rows(if is_ipv6 { "ip -j -6 route show default" } else { "ip -j -4 route show default" }).await.ok()?;
    routes.iter().find_map(|route| Some((route["gateway"].as_str()?.parse().ok()?, route["dev"].as_str()?.to_owned())))
}

/// Returns the first IPv4 resolver of the host.
pub(super) fn resolver() -> Option<Ipv4Addr> {
    let text = std::fs::read_to_string(RESOLV_CONF).unwrap_or_default();
    text.lines().find_map(|line| line.strip_prefix("nameserver")?.trim().parse().ok())
}

/// Returns the address of this node in its cluster, and those of the others.
pub(super) async fn members(host: &HostNetwork) -> (Option<SocketAddr>, Vec<(Name, SocketAddr)>) {
    let reply = host.context.client.service("agent").deadline(ANSWER_MAX).call::<ListMembers>(Empty {}).await;
    let all = reply
        .into_iter()
        .flat_map(|reply| reply.nodes)
        .filter_map(|member| Some((member.uid, member.name, member.address.parse().ok()?)));
    let (own, others): (Vec<_>, Vec<_>) = all.partition(|(uid, ..)| Some(*uid) == host.context.node_uid());
    (
        own.first().map(|(.., address)| *address),
        others.into_iter().map(|(_uid, name, address)| (name, address)).collect(),
    )
}

async fn link(host: &HostNetwork, name: &str) -> Option<Link> {
    host.netlink.links().await.ok()?.into_iter().find(|link| link.name == name)
}

fn addresses(link: &Link) -> impl Iterator<Item = IpAddr> {
    link.addresses
        .iter()
        .map(|(address, _length)| IpAddr::V4(*address))
        .chain(link.addresses6.iter().map(|(address, _length)| IpAddr::V6(*address)))
}

/// Returns whether a neighbour answers ARP or neighbour discovery, which no firewall of a router drops.
async fn answers(host: &HostNetwork, name: &str, address: IpAddr) -> bool {
    let Some(Link { index, .. }) = link(host, name).await else { return false };
    let known = async || host.netlink.neighbours(index).await.unwrap_or_default();
    let is_known = known().await.iter().any(|(other, _is_reachable)| *other == address);
    let has_answered = async || known().await.contains(&(address, true)).then_some(()).ok_or("no answer");
    host.netlink.ask_neighbour(index, address, is_known).await.is_ok()
        && until(Instant::now() + ANSWER_MAX, LOOK_PAUSE, "a neighbour", has_answered).await.is_ok()
}

/// Returns the link through which the host sends to an address.
async fn link_to(address: IpAddr) -> Option<String> {
    Some(rows(&format!("ip -j route get {address}")).await.ok()?.first()?["dev"].as_str()?.to_owned())
}

/// Returns a socket with the address that the host uses for a destination.
async fn socket_to(address: IpAddr) -> io::Result<UdpSocket> {
    let any = if address.is_ipv4() { IpAddr::from(Ipv4Addr::UNSPECIFIED) } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect((address, CLOSED_PORT)).await.map(|()| socket)
}

/// Returns whether a host refuses a datagram of this size, which shows that it has arrived.
async fn refuses(address: Ipv4Addr, bytes: u32) -> bool {
    let exchange = async {
        let socket = socket_to(address.into()).await?;
        socket.send(&vec![0; (bytes - HEADER_BYTES) as usize]).await?;
        socket.ready(tokio::io::Interest::ERROR).await?;
        socket.take_error()
    };
    matches!(timeout(ANSWER_MAX, exchange).await, Ok(Ok(Some(error))) if error.kind() == io::ErrorKind::ConnectionRefused)
}

impl Check {
    /// Returns the failure as a sentence.
    pub(super) async fn run(&self, host: &HostNetwork) -> Result<(), String> {
        let (passes, text) = match self {
            Self::Address(name, wanted) => {
                let is_it = |address: IpAddr| wanted.map_or(address.is_ipv4(), |wanted| wanted == address);
                let text = wanted.map_or_else(
                    || format!("{name} has not got an address by DHCP"),
                    |address| format!("{name} has not got the address {address}"),
                );
                (link(host, name).await.is_some_and(|link| addresses(&link).any(is_it)), text)
            }
            Self::Mtu(name, mtu) => (
                link(host, name).await.is_some_and(|link| link.mtu == *mtu),
                format!("{name} does not accept the MTU {mtu}"),
            ),
            Self::Gateway { is_ipv6 } => match gateway(*is_ipv6).await {
                Some((address, name)) => {
                    (answers(host, &name, address).await, format!("the gateway {address} does not answer"))
                }
                None => (false, "the host has no default gateway".to_owned()),
            },
            Self::Resolver(server, domain) => {
                // A star in the domain stands for a label that no cache has.
                let answer =
                    timeout(ANSWER_MAX, ask((*server).into(), &domain.replace('*', &new_uid().simple()))).await;
                let is_answered = matches!(answer, Ok(Ok(answer)) if answer.get(3).is_some_and(|flags| ANSWERED.contains(&(flags & 0x0f))));
                (is_answered, format!("the resolver at {server} does not answer DNS queries"))
            }
            Self::Node(name, address) => (
                matches!(timeout(ANSWER_MAX, TcpStream::connect(address)).await, Ok(Ok(_))),
                format!("node {name} does not answer at {address}"),
            ),
            Self::Neighbour(address) => (
                answers(host, &link_to(*address).await.unwrap_or_default(), *address).await,
                format!("the neighbour {address} does not answer"),
            ),
            Self::Packet(address, bytes) => (
                refuses(*address, *bytes).await,
                format!("packets of {bytes} bytes do not reach {address}; check the MTU of the switch"),
            ),
        };
        if passes { Ok(()) } else { Err(text) }
    }
}

/// The checks of one change.
#[derive(Debug)]
pub(super) struct Checks {
    /// Checks that pass before the change.
    working: Vec<Check>,
    /// Checks that must pass after it.
    required: Vec<Check>,
    /// The gateway, if it answers, and the node's address in its cluster, before the change.
    gateway: Option<IpAddr>,
    own: Option<SocketAddr>,
    /// Address of another node.
    other: Option<IpAddr>,
    new_address: Option<IpAddr>,
    /// Addresses at which the operator may reach the host.
    in_use: Vec<IpAddr>,
    /// Whether the host gets only DNS servers that cannot be tested.
    has_untested_dns: bool,
}

/// Returns the addresses of the changed links that have connections, or that lead to the gateway. Without a gateway, any may be needed.
async fn in_use(host: &HostNetwork, change: &Change, gateway: Option<IpAddr>) -> Vec<IpAddr> {
    let connections =
        crate::host_helper::run("ss --no-header --tcp --numeric state established").await.unwrap_or_default();
    let source = async { Some(socket_to(gateway?).await.ok()?.local_addr().ok()?.ip()) }.await;
    let is_used = |address: &IpAddr| {
        source.is_none_or(|source| source == *address)
            || [':', ']'].iter().any(|end| connections.contains(&format!("{address}{end}")))
    };
    let is_link_local = |address: &IpAddr| matches!(address, IpAddr::V6(address) if address.is_unicast_link_local());
    let links = host.netlink.links().await.unwrap_or_default();
    let changed = links.iter().filter(|link| change.links().contains(&link.name));
    changed.flat_map(addresses).filter(|address| is_used(address) && !is_link_local(address)).collect()
}

async fn passing(host: &HostNetwork, checks: Vec<Check>) -> Vec<Check> {
    let results = join_all(checks.iter().map(|check| check.run(host))).await;
    checks.into_iter().zip(results).filter(|(_check, result)| result.is_ok()).map(|(check, _result)| check).collect()
}

async fn all_pass(host: &HostNetwork, checks: &[Check]) -> Result<(), String> {
    join_all(checks.iter().map(|check| check.run(host))).await.into_iter().collect()
}

fn is_local(address: IpAddr) -> bool {
    std::net::UdpSocket::bind((address, 0)).is_ok()
}

impl Checks {
    /// Finds what works now. Refuses a new address that another host has.
    pub(super) async fn record(host: &HostNetwork, request: &Request, change: &Change) -> Result<Self, Failure> {
        let card = request.link().split('+').next().unwrap_or_default();
        for address in &change.addresses {
            if !is_local(*address) && answers(host, &change.before.top(card), *address).await {
                return Err(Failure::precondition(format!(
                    "another host already has the address {address}; choose a free one"
                )));
            }
        }
        let (own, others) = members(host).await;
        let any_name = |server| Check::Resolver(server, "*.example.org".to_owned());
        let mut candidates = vec![Check::Gateway { is_ipv6: false }, Check::Gateway { is_ipv6: true }];
        candidates.extend(resolver().map(any_name));
        candidates.extend(others.iter().take(HOSTS_MAX).map(|(name, address)| Check::Node(name.clone(), *address)));
        let mut working = passing(host, candidates).await;
        let has_gateway = working.contains(&Check::Gateway { is_ipv6: false });
        if let Some(from) =
            link(host, change.moved_from.first().map_or("", String::as_str)).await.filter(|_| !has_gateway)
        {
            // The operator may be connected through any of them.
            let known = host
                .netlink
                .neighbours(from.index)
                .await
                .unwrap_or_default()
                .into_iter()
                .filter(|(address, _is_reachable)| address.is_ipv4());
            working.extend(
                passing(
                    host,
                    known.take(HOSTS_MAX).map(|(address, _is_reachable)| Check::Neighbour(address)).collect(),
                )
                .await,
            );
        }
        let mut required: Vec<Check> =
            change.addresses.iter().map(|address| Check::Address(change.top.clone(), Some(*address))).collect();
        required.extend(working.iter().cloned());
        if let Request::Set(set) | Request::AddBridge(set) = request {
            let servers: Vec<Ipv4Addr> = set.dns.iter().filter_map(|server| server.parse().ok()).collect();
            // The host no longer asks its previous DNS server.
            required.retain(|check| {
                set.dns.is_empty() || !matches!(check, Check::Resolver(server, _) if !server.is_loopback())
            });
            required.retain(|check| set.gateway.as_deref() != Some("none") || !matches!(check, Check::Gateway { .. }));
            required.extend(servers.first().map(|server| any_name(*server)));
            required.extend(
                set.addresses.iter().any(|address| address == "dhcp").then(|| Check::Address(change.top.clone(), None)),
            );
            required.extend(
                set.gateway
                    .as_ref()
                    .and_then(|text| text.parse::<Ipv4Addr>().ok())
                    .map(|address| Check::Neighbour(address.into())),
            );
            if let Some(mtu) = set.mtu.map(|mtu| mtu.get()) {
                required.push(Check::Mtu(change.top.clone(), mtu));
                required.extend(large_packets(host, &change.before.top(card), mtu).await);
            }
        }
        let gateway = gateway(false).await.map(|(address, _link)| address).filter(|_| has_gateway);
        let (other, new_address) =
            (others.first().map(|(_name, address)| address.ip()), change.addresses.first().copied());
        let is_operator = matches!(request, Request::Set(_) | Request::Reset(_));
        let in_use = if is_operator { in_use(host, change, gateway).await } else { Vec::new() };
        let has_untested_dns = matches!(request, Request::Set(set) if !set.dns.is_empty() && set.dns.iter().all(|server| server.contains(':')));
        Ok(Self {
            working,
            required,
            gateway,
            own: own.filter(|own| is_local(own.ip())),
            other,
            new_address,
            in_use,
            has_untested_dns,
        })
    }

    /// Waits until the checks pass twice in a row. Returns the first one that fails at the deadline.
    pub(super) async fn pass_before(&self, host: &HostNetwork, deadline: Instant) -> Result<(), String> {
        let (mut pause, mut has_passed) = (Backoff::new(ROUND_PAUSE, ROUND_PAUSE), false);
        loop {
            let result = all_pass(host, &self.required).await;
            if std::mem::replace(&mut has_passed, result.is_ok()) && has_passed || !pause.until(deadline).await {
                return result;
            }
        }
    }

    /// Waits until everything works as before, so that the operator gets the reason of the rollback.
    pub(super) async fn wait_for_rollback(&self, host: &HostNetwork) {
        if let Err(reason) =
            until(Instant::now() + RETURN_MAX, ROUND_PAUSE, "the rollback", || all_pass(host, &self.working)).await
        {
            tracing::warn!(reason, "a check still fails after a rollback");
        }
    }

    /// Returns why only the operator can tell whether the host is still reachable.
    pub(super) async fn needs_confirmation(&self) -> Option<String> {
        if let Some(own) = self.own.filter(|own| !is_local(own.ip())) {
            return Some(format!("the node no longer has its cluster address {}", own.ip()));
        } else if let Some(lost) = self.in_use.iter().find(|address| !is_local(**address)) {
            return Some(format!("the node no longer has the address {lost}"));
        } else if self.has_untested_dns {
            return Some("ACP cannot test DNS servers with IPv6 addresses".to_owned());
        }
        let now = gateway(false).await.map(|(address, _link)| address);
        self.gateway.filter(|before| Some(*before) != now).map(|before| format!("{before} is no longer the gateway"))
    }

    /// Returns the new address of the node, if it has lost the one that its cluster knows.
    pub(super) async fn new_cluster_address(&self) -> Option<String> {
        let own = self.own.filter(|own| !is_local(own.ip()))?;
        let used = async { Some(socket_to(self.other?).await.ok()?.local_addr().ok()?.ip()) }.await;
        Some(SocketAddr::new(used.or(self.new_address)?, own.port()).to_string())
    }
}

/// Returns checks of full-size packets to the other nodes on a link. A node with a smaller MTU would drop them.
async fn large_packets(host: &HostNetwork, name: &str, mtu: u32) -> Vec<Check> {
    let request = ListRequest { kind: Some(Kind::Node), selectors: Vec::new(), min_index: None, local: Some(false) };
    let nodes = host.context.client.service("cluster").deadline(ANSWER_MAX).list(request).await.unwrap_or_default();
    let slots = nodes.into_iter().flat_map(|node| node.slots);
    let links =
        slots.filter_map(|slot| serde_json::from_value::<Vec<NodeLink>>(slot.data["links"].clone()).ok()).flatten();
    let addresses: Vec<String> = links.filter(|link| link.mtu >= mtu).flat_map(|link| link.addresses).collect();
    let mut small = Vec::new();
    for address in addresses {
        if let Ok(IpAddr::V4(address)) = address.parse::<Prefix>().map(|prefix| prefix.address())
            && small.len() < HOSTS_MAX
            && link_to(address.into()).await.as_deref() == Some(name)
        {
            small.push(Check::Packet(address, HEADER_BYTES + 1));
        }
    }
    let large = |check| if let Check::Packet(address, _bytes) = check { Check::Packet(address, mtu) } else { check };
    passing(host, small).await.into_iter().map(large).collect()
}
