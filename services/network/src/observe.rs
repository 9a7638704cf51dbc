//! Reads the actual state of the node.

use std::{
    collections::{BTreeMap, BTreeSet},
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
    let observed = ObservedState {
        links: links.into_iter().map(observed_link).collect(),
        routes: netlink.routes().await?.into_iter().map(observed_route).collect(),
        name_servers: name_servers.cloned().or_else(resolvers::of_node),
        listening: if desired.forwards.is_empty()
            && desired.bridges.values().all(|bridge| bridge.shared_address.is_none())
        {
            BTreeSet::new()
        } else {
            listening()
        },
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

/// Returns the ports on which programs listen for connections from outside, according to the kernel's tables of
/// sockets.
fn listening() -> BTreeSet<(bool, u16)> {
    let tables = [("tcp", false), ("tcp6", false), ("udp", true), ("udp6", true)];
    let text = |name: &str| std::fs::read_to_string(format!("/proc/thread-self/net/{name}")).unwrap_or_default();
    tables.into_iter().flat_map(|(name, is_udp)| ports(&text(name), is_udp)).collect()
}

fn ports(table: &str, is_udp: bool) -> Vec<(bool, u16)> {
    // State: listening, or for UDP without a peer.
    let wanted = if is_udp { "07" } else { "0A" };
    let port = |line: &str| {
        let mut words = line.split_whitespace().skip(1);
        let ((address, port), state) = (words.next()?.split_once(':')?, words.nth(1)?);
        let port = u16::from_str_radix(port, 16).ok()?;
        // The first address is in the byte order of the host. The second is `::1`.
        let is_loopback =
            address.len() == 8 && address.ends_with("7F") || address == "00000000000000000000000001000000";
        let is_client = is_udp && port >= CLIENTS_FROM;
        (state == wanted && !is_loopback && !is_client).then_some((is_udp, port))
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
    fn non_loopback_listening_ports_are_parsed_from_the_socket_table() {
        let table = "  sl  local_address rem_address   st tx_queue rx_queue\n   \
                     0: 00000000:0016 00000000:0000 0A 00000000:00000000\n   \
                     1: 0100007F:0019 00000000:0000 0A 00000000:00000000\n   \
                     2: 0A00000A:0016 0B00000A:C350 01 00000000:00000000\n";
        assert_eq!(ports(table, false), [(false, 22)]);
        let table = "  sl  local_address                         remote_address                        st\n   \
                     0: 00000000000000000000000000000000:0050 00000000000000000000000000000000:0000 0A\n   \
                     1: 00000000000000000000000001000000:0051 00000000000000000000000000000000:0000 0A\n";
        assert_eq!(ports(table, false), [(false, 80)]);
    }
}
