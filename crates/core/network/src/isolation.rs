//! Isolation of the networks for which the node is the gateway. These rules apply with and without a firewall.
//!
//! A guest on a physical network is a host of that network, and only its firewall limits it.
//!
//! **Invariant**: only replies and forwarded ports enter a network, unless it is `reachable`.
//!
//! **Invariant**: without `management`, a guest reaches only the ports that a node offers to guests, and no storage port
//! of the cluster's servers. Behind NAT it has the address of its node, which these servers trust.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use acp_base::Uid;
use acp_wire_model::node::GuestAccess;
use serde_json::{Value, json};

use crate::{
    TABLE_FAMILY,
    desired::{DesiredNetwork, DesiredState},
    expressions::{self, any_of, equals, hook, jump, matches, meta, payload, verdict},
    observed::ObservedState,
    storage_servers::NFS_PORT,
};

/// Base chain for packets to this node. An `accept` in it does not skip the other chains.
const INPUT: &str = "isolate_input";

/// Base chain for routed packets. Firewalls check the packets that it accepts.
const FORWARD: &str = "isolate_forward";

/// Base chains for packets from networks in which the node has no address.
const SWITCH_INPUT: &str = "switch_input";
const SWITCH_FORWARD: &str = "switch_forward";

/// Chain that changes the source port of connections to NFS servers.
const NFS_CLIENTS: &str = "nfs_clients";

/// Before the firewalls, which have priority 0.
const PRIORITY: i32 = -10;

const DNS_PORT: u16 = 53;

/// Ports of the DHCP servers for IPv4 and IPv6.
const DHCP_PORTS: [u16; 2] = [67, 547];

const INGRESS_PORTS: [u16; 2] = [80, 443];

/// Maximum number of addresses that a node reports: more than a host has, and small enough for a slot.
const ADDRESSES_MAX: usize = 256;

/// Maximum number of ports of each protocol that a node reports. With more, the slot would be too large.
const PORTS_MAX: usize = 4_096;

/// A port of a storage server. Without an address, the port is closed on all servers.
pub type StoragePort = (Option<IpAddr>, u16);

impl DesiredState {
    /// Returns the addresses of this node and the ports that guests of other nodes may use there. Call it after
    /// [`Self::remove_unusable_forwards`]: a port forwarding must not open the port of one of the node's programs.
    pub fn guest_access(&self, observed: &ObservedState) -> GuestAccess {
        let ports = |is_udp: bool, services: Vec<u16>| {
            let forwards = self.forwards.iter().map(|desired| desired.forward);
            let forwarded = forwards
                .filter(|forward| forward.is_udp == is_udp && !forward.is_local())
                .flat_map(|forward| forward.ports());
            forwarded.chain(services).collect::<BTreeSet<_>>().into_iter().take(PORTS_MAX).collect()
        };
        GuestAccess {
            addresses: host_addresses(self, observed).iter().take(ADDRESSES_MAX).map(ToString::to_string).collect(),
            tcp_ports: ports(false, self.tcp_services()),
            udp_ports: ports(true, vec![DNS_PORT]),
        }
    }

    fn tcp_services(&self) -> Vec<u16> {
        [DNS_PORT].into_iter().chain(INGRESS_PORTS.into_iter().filter(|_port| self.has_ingress)).collect()
    }

    /// Returns the addresses of the guests with `management` in a network.
    pub(crate) fn management_addresses(&self, network: Uid) -> impl Iterator<Item = IpAddr> {
        let senders = self.taps_of(network).filter(|tap| tap.has_management).map(|tap| &tap.sender);
        senders.flat_map(|sender| sender.address.map(IpAddr::V4).into_iter().chain(sender.address6.map(IpAddr::V6)))
    }
}

/// Returns the addresses of the node, without those of gateways and the loopback addresses.
fn host_addresses(desired: &DesiredState, observed: &ObservedState) -> BTreeSet<IpAddr> {
    let links = observed.links.iter().filter(|link| desired.networks.values().all(|own| own.link != link.name));
    let addresses = links.flat_map(|link| {
        let old = link.addresses.iter().map(|found| IpAddr::from(found.address()));
        old.chain(link.addresses6.iter().map(|found| found.address()))
    });
    addresses.filter(|address| !address.is_loopback()).collect()
}

/// Returns the chains that keep packets on bridges without an address away from the node and its routes. The kernel would accept
/// them for any address of the node, and the host's firewall trusts ACP's bridges. The same applies to IPv4 in an IPv6-only network.
pub(crate) fn switches(desired: &DesiredState) -> Vec<Value> {
    let mut rules = Vec::new();
    for bridge in desired.bridges.values() {
        let mut is_from = vec![equals(meta("iifname"), json!(bridge.link))];
        match desired.networks.get(&bridge.uid) {
            Some(network) if network.address.is_some() => continue,
            Some(_only_ipv6) => is_from.push(equals(meta("nfproto"), json!("ipv4"))),
            None => {}
        }
        if rules.is_empty() {
            rules.push(hook(TABLE_FAMILY, SWITCH_INPUT, "input", "filter", PRIORITY));
            rules.push(hook(TABLE_FAMILY, SWITCH_FORWARD, "forward", "filter", PRIORITY));
        }
        let comment = format!("network {}", bridge.name);
        rules.push(rule(SWITCH_INPUT, &comment, is_from.clone(), "drop"));
        is_from.push(matches("!=", meta("oifname"), json!(bridge.link)));
        rules.push(rule(SWITCH_FORWARD, &comment, is_from, "drop"));
    }
    rules
}

/// Returns the chains and rules for the table `inet acp`. They must precede the other rules of `postrouting`.
pub(crate) fn rules(desired: &DesiredState, observed: &ObservedState) -> Vec<Value> {
    let Some(all) = bridges(desired, |_network| true) else { return Vec::new() };
    [input(desired, observed, &all), forward(desired, observed, &all), nfs_clients(desired, &all)].concat()
}

fn input(desired: &DesiredState, observed: &ObservedState, all: &Value) -> Vec<Value> {
    let mut rules = vec![hook(TABLE_FAMILY, INPUT, "input", "filter", PRIORITY)];
    rules.extend(replies(INPUT));
    rules.push(rule(INPUT, "the node itself", [equals(meta("iifname"), json!("lo"))], "accept"));
    let is_from_outside = || matches("!=", meta("iifname"), all.clone());
    let gateways = desired.networks.values().flat_map(DesiredNetwork::gateways).map(|gateway| gateway.address());
    // A network that was declared with an address of the host must not cut the host off.
    let of_host = host_addresses(desired, observed);
    for is_gateway in among("daddr", gateways.filter(|gateway| !of_host.contains(gateway))) {
        rules.push(rule(INPUT, "gateways are for guests", [is_from_outside(), is_gateway], "drop"));
    }
    rules.push(rule(INPUT, "not from a guest", [is_from_outside()], "accept"));
    let udp: Vec<u16> = [DNS_PORT].into_iter().chain(DHCP_PORTS).collect();
    let services = offered(&desired.tcp_services(), &udp).into_iter();
    rules.extend(services.map(|is_offered| rule(INPUT, "services for guests", [is_offered], "accept")));
    rules.extend(management(INPUT, desired, "accept"));
    rules.push(rule(INPUT, "other ports of this node", [], "drop"));
    rules
}

/// Returns whether Docker gives a bridge this name. It relies on a policy that ACP's rules in the host's firewall override.
fn is_of_docker(link: &str) -> bool {
    link == "docker0"
        || link
            .strip_prefix("br-")
            .is_some_and(|id| id.len() == 12 && id.bytes().all(|digit| digit.is_ascii_hexdigit()))
}

fn forward(desired: &DesiredState, observed: &ObservedState, all: &Value) -> Vec<Value> {
    let mut rules = vec![hook(TABLE_FAMILY, FORWARD, "forward", "filter", PRIORITY)];
    // With `br_netfilter`, packets within a bridge pass this chain too.
    for network in desired.networks.values() {
        let is_inside = ["iifname", "oifname"].map(|key| equals(meta(key), json!(network.link)));
        rules.push(rule(FORWARD, &format!("within network {}", network.name), is_inside, "accept"));
    }
    // NAT would not replace such an address, so a guest could send in the name of any node.
    let is_forged = equals(json!({ "fib": { "result": "oif", "flags": ["saddr", "iif"] } }), json!(false));
    rules.push(rule(FORWARD, "foreign source addresses", [equals(meta("iifname"), all.clone()), is_forged], "drop"));
    rules.extend(replies(FORWARD));
    let internal = bridges(desired, |network| !network.nat);
    rules.extend(internal.map(|links| rule(FORWARD, "networks without NAT", [equals(meta("iifname"), links)], "drop")));
    let is_forwarded = matches("in", json!({ "ct": { "key": "status" } }), json!("dnat"));
    rules.push(rule(FORWARD, "forwarded ports", [is_forwarded], "accept"));
    let closed = bridges(desired, |network| !desired.reachable.contains(&network.uid));
    rules.extend(closed.map(|links| rule(FORWARD, "private networks", [equals(meta("oifname"), links)], "drop")));
    rules.push(rule(FORWARD, "not from a guest", [matches("!=", meta("iifname"), all.clone())], "accept"));
    let of_docker: BTreeSet<&str> =
        observed.links.iter().map(|link| link.name.as_str()).filter(|link| is_of_docker(link)).collect();
    if !of_docker.is_empty() {
        rules.push(rule(FORWARD, "unpublished ports of Docker", [equals(meta("oifname"), any_of(of_docker))], "drop"));
    }
    rules.extend(management(FORWARD, desired, "accept"));
    rules.extend(storage(&desired.storage_ports));
    rules.push(rule(FORWARD, "reachable networks", [equals(meta("oifname"), all.clone())], "accept"));
    rules.extend(other_nodes(&desired.other_nodes));
    rules
}

fn storage(ports: &BTreeSet<StoragePort>) -> Vec<Value> {
    let mut servers: BTreeMap<Option<IpAddr>, Vec<u16>> = BTreeMap::new();
    ports.iter().for_each(|(address, port)| servers.entry(*address).or_default().push(*port));
    let close = |(address, ports): (Option<IpAddr>, Vec<u16>)| {
        ["tcp", "udp"].map(|protocol| {
            let is_storage = equals(payload(protocol, "dport"), any_of(ports.iter().copied()));
            rule(FORWARD, "storage of the cluster", among("daddr", address).chain([is_storage]), "drop")
        })
    };
    servers.into_iter().flat_map(close).collect()
}

/// Nodes that offer the same ports share their rules, so that the chain stays short in a large cluster.
fn other_nodes(nodes: &[GuestAccess]) -> Vec<Value> {
    let mut groups: BTreeMap<(&[u16], &[u16]), Vec<IpAddr>> = BTreeMap::new();
    for node in nodes {
        let addresses = node.addresses.iter().filter_map(|text| text.parse::<IpAddr>().ok());
        groups.entry((&node.tcp_ports, &node.udp_ports)).or_default().extend(addresses);
    }
    let mut rules = Vec::new();
    for ((tcp, udp), addresses) in &groups {
        for is_node in among("daddr", addresses.iter().copied()) {
            let open = |is_offered| rule(FORWARD, "services of other nodes", [is_node.clone(), is_offered], "accept");
            rules.extend(offered(tcp, udp).into_iter().map(open));
        }
    }
    let close = |is_node| rule(FORWARD, "other ports of other nodes", [is_node], "drop");
    rules.extend(among("daddr", groups.into_values().flatten()).map(close));
    rules
}

/// An NFS server trusts a client that uses a port below 1024. ACP does not know every server of a node, nor every
/// address of a server, so guests never get such a port.
fn nfs_clients(desired: &DesiredState, all: &Value) -> Vec<Value> {
    let rule = |chain: &str, expressions: Value| expressions::rule(TABLE_FAMILY, chain, "NFS clients", expressions);
    let mut rules = vec![expressions::chain(TABLE_FAMILY, NFS_CLIENTS)];
    rules.extend(management(NFS_CLIENTS, desired, "return"));
    for protocol in ["tcp", "udp"] {
        let unprivileged = json!({ "masquerade": { "port": { "range": [1024, u16::MAX] } } });
        rules.push(rule(NFS_CLIENTS, json!([equals(payload(protocol, "dport"), json!(NFS_PORT)), unprivileged])));
    }
    let (from, to) = (equals(meta("iifname"), all.clone()), matches("!=", meta("oifname"), all.clone()));
    rules.push(rule("postrouting", json!([from, to, jump(NFS_CLIENTS)])));
    rules
}

/// Only replies pass, not both directions of a connection. So a connection ends when its permission is removed.
fn replies(chain: &str) -> [Value; 2] {
    let is_reply = equals(json!({ "ct": { "key": "direction" } }), json!("reply"));
    let is_related = matches("in", json!({ "ct": { "key": "state" } }), json!("related"));
    [is_reply, is_related].map(|condition| rule(chain, "replies", [condition], "accept"))
}

fn management(chain: &str, desired: &DesiredState, word: &str) -> Vec<Value> {
    let mut rules = Vec::new();
    for network in desired.networks.values() {
        for is_exempt in among("saddr", desired.management_addresses(network.uid)) {
            let from = equals(meta("iifname"), json!(network.link));
            rules.push(rule(chain, "guests with management", [from, is_exempt], word));
        }
    }
    rules
}

/// Returns a condition for ICMP, and one for each protocol with ports.
fn offered(tcp: &[u16], udp: &[u16]) -> Vec<Value> {
    let protocols = [("tcp", tcp), ("udp", udp)].into_iter().filter(|(_protocol, ports)| !ports.is_empty());
    let ports = protocols.map(|(protocol, ports)| equals(payload(protocol, "dport"), any_of(ports.iter().copied())));
    [equals(meta("l4proto"), any_of(["icmp", "ipv6-icmp"]))].into_iter().chain(ports).collect()
}

/// Returns a condition for each IP version among the addresses.
fn among(field: &str, addresses: impl IntoIterator<Item = IpAddr>) -> impl Iterator<Item = Value> {
    let (old, new): (BTreeSet<IpAddr>, BTreeSet<IpAddr>) = addresses.into_iter().partition(IpAddr::is_ipv4);
    let versions = [("ip", old), ("ip6", new)].into_iter().filter(|(_protocol, addresses)| !addresses.is_empty());
    versions.map(move |(protocol, all)| equals(payload(protocol, field), any_of(all.iter().map(ToString::to_string))))
}

/// Returns the names of the selected networks' bridges as one value, or `None` if there is no such network.
fn bridges(desired: &DesiredState, is_selected: impl Fn(&DesiredNetwork) -> bool) -> Option<Value> {
    let selected = desired.networks.values().filter(|network| is_selected(network));
    let links: Vec<&str> = selected.map(|network| network.link.as_str()).collect();
    (!links.is_empty()).then(|| any_of(links))
}

fn rule(chain: &str, comment: &str, conditions: impl IntoIterator<Item = Value>, word: &str) -> Value {
    let expressions: Vec<Value> = conditions.into_iter().chain([verdict(word)]).collect();
    expressions::rule(TABLE_FAMILY, chain, comment, json!(expressions))
}
