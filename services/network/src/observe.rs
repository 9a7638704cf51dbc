//! Reads the actual state of the node.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    net::Ipv4Addr,
    path::PathBuf,
};

use acp_core_network::{
    Cidr, DesiredState, LinkKind, Mac, ObservedLink, ObservedOverlay, ObservedRoute, ObservedState,
    advertisements_sysctl,
};
use acp_io_netlink::{Kind, Link, Netlink, NetlinkError, Route, Stats, Vxlan};
use acp_wire_model::prefix::Prefix;

use crate::resolvers;

/// First UDP port that the kernel assigns to clients (`ip_local_port_range`). Servers rarely listen there.
const CLIENTS_FROM: u16 = 32_768;

/// Actual state of the node.
#[derive(Debug)]
pub(crate) struct Observation {
    /// Input for plans.
    pub(crate) observed: ObservedState,
    /// Counters of the links, by name.
    pub(crate) stats: BTreeMap<String, Stats>,
    /// Number of rejected packets of guests, by link.
    pub(crate) refused: BTreeMap<String, u64>,
    /// Indices of the links that have a carrier.
    pub(crate) carriers: BTreeSet<u32>,
}

/// Reads all links and routes, the sysctls that `desired` may need and, unless they are configured, the name servers.
pub(crate) async fn observe(
    netlink: &Netlink,
    desired: &DesiredState,
    name_servers: Option<&Vec<Ipv4Addr>>,
) -> Result<Observation, NetlinkError> {
    let links = netlink.links().await?;
    let overlays = overlays(netlink, &links).await?;
    let vlans = links.iter().filter_map(|link| Some((link.index, link.vlan?))).collect();
    let stats = links.iter().map(|link| (link.name.clone(), link.stats)).collect();
    let carriers = links.iter().filter(|link| link.has_carrier).map(|link| link.index).collect();
    // If the node will route IPv6, this setting of all links is needed.
    let routers = links.iter().filter(|_link| desired.routes_ipv6()).map(|link| advertisements_sysctl(&link.name));
    let keys = desired.sysctls().into_iter().chain(routers);
    let sysctls = keys.filter_map(|key| sysctl(&key).map(|value| (key, value))).collect();
    let is_needed =
        !desired.forwards.is_empty() || desired.bridges.values().any(|bridge| bridge.shared_address.is_some());
    let sockets = if is_needed { listening() } else { BTreeSet::new() };
    let (inside, outside): (BTreeSet<_>, _) =
        sockets.into_iter().partition(|(_is_udp, _port, address)| is_inside(desired, *address));
    let observed = ObservedState {
        links: links.into_iter().map(observed_link).collect(),
        routes: netlink.routes().await?.into_iter().map(observed_route).collect(),
        name_servers: name_servers.cloned().or_else(resolvers::of_node),
        listening: outside.into_iter().map(|(is_udp, port, _address)| (is_udp, port)).collect(),
        listening_inside: inside,
        sysctls,
        overlays,
        vlans,
    };
    Ok(Observation { observed, stats, refused: BTreeMap::new(), carriers })
}

/// Returns the links of overlays with the nodes to which they lead.
async fn overlays(netlink: &Netlink, links: &[Link]) -> Result<BTreeMap<u32, ObservedOverlay>, NetlinkError> {
    let known = links.iter().filter_map(|link| Some((link.index, link.vxlan?)));
    let known =
        known.map(|(index, Vxlan { id, local })| (index, ObservedOverlay { vni: id, local, remotes: BTreeSet::new() }));
    let mut overlays: BTreeMap<u32, ObservedOverlay> = known.collect();
    if !overlays.is_empty() {
        for (link, remote) in netlink.remotes().await? {
            if let Some(overlay) = overlays.get_mut(&link) {
                overlay.remotes.insert(remote);
            }
        }
    }
    Ok(overlays)
}

/// Returns the link with this name, if it exists.
pub(crate) async fn find(netlink: &Netlink, name: &str) -> Result<Option<ObservedLink>, NetlinkError> {
    let links = netlink.links().await?;
    Ok(links.into_iter().find(|link| link.name == name).map(observed_link))
}

/// Returns whether an address is only for the node and its guests. The name server also listens at the link-local addresses of bridges.
fn is_inside(desired: &DesiredState, address: IpAddr) -> bool {
    let mut gateways = desired.networks.values().flat_map(|network| network.gateways());
    address.is_loopback()
        || matches!(address, IpAddr::V6(address) if address.is_unicast_link_local())
        || gateways.any(|gateway| gateway.address() == address)
}

/// Returns the ports at which programs listen and their addresses, according to the kernel's tables of sockets.
fn listening() -> BTreeSet<(bool, u16, IpAddr)> {
    let tables = [("tcp", false), ("tcp6", false), ("udp", true), ("udp6", true)];
    let text = |name: &str| std::fs::read_to_string(format!("/proc/thread-self/net/{name}")).unwrap_or_default();
    tables.into_iter().flat_map(|(name, is_udp)| ports(&text(name), is_udp)).collect()
}

fn ports(table: &str, is_udp: bool) -> Vec<(bool, u16, IpAddr)> {
    // State: listening, or for UDP without a peer.
    let wanted = if is_udp { "07" } else { "0A" };
    let port = |line: &str| {
        let mut words = line.split_whitespace().skip(1);
        let ((address, port), state) = (words.next()?.split_once(':')?, words.nth(1)?);
        let port = u16::from_str_radix(port, 16).ok()?;
        // Each group of four bytes is in the byte order of the host.
        let group = |at: usize| Some(u32::from_str_radix(address.get(at..at + 8)?, 16).ok()?.to_ne_bytes());
        let bytes = (0..address.len()).step_by(8).map(group).collect::<Option<Vec<_>>>()?.concat();
        let address = <[u8; 4]>::try_from(&bytes[..])
            .map(IpAddr::from)
            .or_else(|_long| <[u8; 16]>::try_from(&bytes[..]).map(IpAddr::from))
            .ok()?;
        let is_client = is_udp && port >= CLIENTS_FROM;
        (state == wanted && !is_client).then_some((is_udp, port, address.to_canonical()))
    };
    table.lines().skip(1).filter_map(port).collect()
}

/// Returns the file of a sysctl.
pub(crate) fn sysctl_path(key: &str) -> PathBuf {
    PathBuf::from("/proc/sys").join(key)
}

fn sysctl(key: &str) -> Option<String> {
    std::fs::read_to_string(sysctl_path(key)).ok().map(|text| text.trim_end().to_owned())
}

fn observed_route(route: Route) -> ObservedRoute {
    let (address, prefix) = route.destination;
    ObservedRoute { destination: Cidr::observed(address, prefix), link: route.link, metric: route.metric }
}

pub(crate) fn observed_link(link: Link) -> ObservedLink {
    let kind = match link.kind {
        Kind::Bridge => LinkKind::Bridge,
        Kind::Tap => LinkKind::Tap,
        Kind::Other(word) => LinkKind::Other(word),
        Kind::Physical => LinkKind::Other("physical".to_owned()),
        Kind::Unknown => LinkKind::Unknown,
    };
    ObservedLink {
        index: link.index,
        name: link.name,
        kind,
        alias: link.alias,
        mac: link.mac.map(Mac),
        master: link.master,
        up: link.up,
        mtu: link.mtu,
        addresses: link.addresses.into_iter().map(|(address, prefix)| Cidr::observed(address, prefix)).collect(),
        addresses6: link.addresses6.into_iter().map(|(address, length)| Prefix::new(address.into(), length)).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listening_ports_and_their_addresses_are_parsed_from_the_socket_table() {
        let table = "  sl  local_address rem_address   st tx_queue rx_queue\n   \
                     0: 00000000:0016 00000000:0000 0A 00000000:00000000\n   \
                     1: 0100007F:0019 00000000:0000 0A 00000000:00000000\n   \
                     2: 0A00000A:0016 0B00000A:C350 01 00000000:00000000\n";
        let at = |port: u16, address: &str| (false, port, address.parse::<IpAddr>().expect("an address"));
        assert_eq!(ports(table, false), [at(22, "0.0.0.0"), at(25, "127.0.0.1")]);
        let table = "  sl  local_address                         remote_address                        st\n   \
                     0: 00000000000000000000000000000000:0050 00000000000000000000000000000000:0000 0A\n   \
                     1: 00000000000000000000000001000000:0051 00000000000000000000000000000000:0000 0A\n";
        assert_eq!(ports(table, false), [at(80, "::"), at(81, "::1")]);
    }
}
