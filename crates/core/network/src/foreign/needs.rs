//! Packets that the guests of a network need.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::packet::Packet;
use crate::{
    BRIDGE_FILTER_SYSCTL,
    desired::{DesiredBridge, DesiredNetwork, DesiredState},
    link::BRIDGE_PREFIX,
    observed::{LinkKind, ObservedState},
};

/// MAC address from which the IPv6 address of a typical guest is derived.
const GUEST_MAC: [u8; 6] = [0x52, 0x54, 0, 0, 0, 1];

/// A packet that must pass the firewall of the host.
#[derive(Clone, Debug)]
pub(super) struct Need {
    /// Kind of the traffic, for messages.
    pub(super) description: &'static str,
    pub(super) packet: Packet,
    /// The bridge that the packet uses.
    pub(super) bridge: String,
    /// Links for which a remedy allows the traffic, as iptables writes them: the bridge, or all of ACP's bridges.
    pub(super) links: String,
    /// Whether the bridge is on a physical network. A remedy must not open the node to that network.
    pub(super) is_physical: bool,
}

/// Returns the needs of a network.
pub(super) fn of_bridge(bridge: &DesiredBridge, desired: &DesiredState, observed: &ObservedState) -> Vec<Need> {
    let is_filtered = observed.sysctls.get(BRIDGE_FILTER_SYSCTL).is_some_and(|value| value != "0");
    let Some(network) = desired.networks.get(&bridge.uid) else {
        return if is_filtered { physical(bridge, observed) } else { Vec::new() };
    };
    let mut needs = Vec::new();
    let mut add = |description, packet| needs.push(routed(description, packet, network, desired));
    let outside = observed.uplink().filter(|_link| network.nat).map(|link| link.name.as_str());
    for guest in guests(network) {
        if network.dhcp {
            let [request, reply] = dhcp(&network.link, guest.is_ipv6());
            add("DHCP requests", request);
            add("DHCP replies", reply);
        }
        let from_guest = |to: &str| Packet { source: Some(guest), ..passing(&network.link, to, guest.is_ipv6()) };
        let outputs = outside.into_iter().chain(is_filtered.then_some(network.link.as_str()));
        outputs.for_each(|output| add("traffic", from_guest(output)));
    }
    for forward in desired.forwards.iter().filter(|forward| forward.network == network.uid) {
        let Some(outside) = outside else { break };
        let (protocol, destination_port) = (forward.forward.protocol(), Some(forward.forward.to));
        let (destination, packet) = (Some(forward.address.into()), passing(outside, &network.link, false));
        add("forwarded ports", Packet { protocol, destination, destination_port, is_forwarded: true, ..packet });
    }
    needs.extend(desired.domain.is_some().then(|| dns(network, desired)));
    needs
}

/// Returns a DNS query to the node. Guests get only its IPv4 address as their name server.
pub(super) fn dns(network: &DesiredNetwork, desired: &DesiredState) -> Need {
    let (source, destination) = (guests(network).next(), Some(network.address.address().into()));
    let query = Packet { source, destination, destination_port: Some(53), ..to_node(&network.link, false) };
    routed("DNS requests", query, network, desired)
}

fn routed(description: &'static str, packet: Packet, network: &DesiredNetwork, desired: &DesiredState) -> Need {
    // One command for all bridges also covers later networks, but it must not include a physical network.
    let are_all_routed = desired.bridges.len() == desired.networks.len();
    let links = if are_all_routed { format!("{BRIDGE_PREFIX}+") } else { network.link.clone() };
    Need { description, packet, bridge: network.link.clone(), links, is_physical: false }
}

/// With `br_netfilter`, frames pass the filter for routed packets in each bridge, also in a bridge of the host.
fn physical(bridge: &DesiredBridge, observed: &ObservedState) -> Vec<Need> {
    let uplink = bridge.uplink.as_deref().and_then(|name| observed.link(name));
    let of_host = uplink.filter(|link| link.kind == LinkKind::Bridge && !link.is_ours());
    let has_ipv6 = !bridge.node_addresses6.is_empty() || of_host.is_some_and(|link| !link.addresses6.is_empty());
    let mut needs = Vec::new();
    for link in [&bridge.link].into_iter().chain(of_host.map(|link| &link.name)) {
        for is_ipv6 in [false].into_iter().chain(has_ipv6.then_some(true)) {
            let (packet, bridge, links) = (passing(link, link, is_ipv6), link.clone(), link.clone());
            needs.push(Need { description: "traffic", packet, bridge, links, is_physical: true });
        }
    }
    needs
}

/// Returns the address of a typical guest for each IP version of the network, IPv4 first.
fn guests(network: &DesiredNetwork) -> impl Iterator<Item = IpAddr> {
    let last = Ipv4Addr::from_bits(network.address.broadcast().to_bits().saturating_sub(1));
    [last.into()].into_iter().chain(network.address6.and_then(|subnet| subnet.host(GUEST_MAC)).map(IpAddr::V6))
}

/// Returns a request and its reply. Connection tracking does not relate them, because the request has no single
/// destination.
fn dhcp(bridge: &str, is_ipv6: bool) -> [Packet; 2] {
    let (client, server) = if is_ipv6 { (Some(546), Some(547)) } else { (Some(68), Some(67)) };
    let (source, destination): (IpAddr, IpAddr) = if is_ipv6 {
        (Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 2).into(), Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 1, 2).into())
    } else {
        (Ipv4Addr::UNSPECIFIED.into(), Ipv4Addr::BROADCAST.into())
    };
    let (source, destination) = (Some(source), Some(destination));
    let from_node = Packet { hook: "output", output: bridge.to_owned(), ..to_node("", is_ipv6) };
    [
        Packet { source, destination, source_port: client, destination_port: server, ..to_node(bridge, is_ipv6) },
        Packet { source_port: server, destination_port: client, ..from_node },
    ]
}

fn to_node(bridge: &str, is_ipv6: bool) -> Packet {
    Packet { hook: "input", is_ipv6, input: bridge.to_owned(), protocol: "udp", ..Packet::default() }
}

fn passing(input: &str, output: &str, is_ipv6: bool) -> Packet {
    let (input, output) = (input.to_owned(), output.to_owned());
    Packet { hook: "forward", is_ipv6, input, output, protocol: "tcp", ..Packet::default() }
}
