//! The table of the family `bridge`: protection against spoofing by guests, and firewalls if the kernel supports
//! connection tracking within bridges.
//!
//! The table processes frames from a tap before the bridge learns their sender address.
//!
//! **Invariant**: a guest that is not trusted can only use its own addresses, and cannot act as router or DHCP server.

pub(crate) mod trial;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use acp_wire_model::{firewall::Direction, prefix::Prefix};
use serde_json::{Value, json};

use crate::{
    Mac,
    desired::{DesiredState, DesiredTap},
    expressions::{any_of, chain, equals, hook, jump, matches, meta, payload, replacement, rule, table, verdict},
    firewall::{chain_name, chains, directions},
    guest_addresses,
    link::bridge_mac,
    nft::commands,
    observed::ObservedState,
    overlay, overlay_link,
};

/// Family of the table.
pub const BRIDGE_FAMILY: &str = "bridge";

/// Before connection tracking, which has priority -200, so that forged packets are not tracked.
const GUARD_PRIORITY: i32 = -300;

/// After connection tracking.
const FIREWALL_PRIORITY: i32 = -100;

/// Chain with the packets that pass every firewall.
const ALWAYS: &str = "always";

/// EtherType of RARP (RFC 903). QEMU sends such frames to announce the new location of a guest after live migration.
const REVERSE_ARP: u16 = 0x8035;

/// Fields that contain the IPv4 address of the sender.
const ADDRESSES: [(&str, &str); 2] = [("arp", "saddr ip"), ("ip", "saddr")];

/// Addresses that a guest may use as sender.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sender {
    /// MAC address.
    pub mac: Option<Mac>,
    /// IPv4 address; `None` allows any.
    pub address: Option<Ipv4Addr>,
    /// IPv6 address in addition to the link-local one; `None` allows any.
    pub address6: Option<Ipv6Addr>,
}

/// Returns the document for `nft -j -f -` that replaces the table `bridge acp`. If no rules are needed, it removes the
/// table.
pub fn bridge_document(desired: &DesiredState, observed: &ObservedState) -> Value {
    let mut commands = replacement(BRIDGE_FAMILY);
    let guarded = || desired.taps.values().filter(|tap| !tap.is_trusted && tap.needs_rules(observed));
    let has_firewalls = desired.tracks_bridges && desired.taps.values().any(|tap| tap.firewall.is_some());
    let others = [
        overlay::gateways(BRIDGE_FAMILY, desired),
        plain_switches(desired, observed),
        guest_addresses::rules(desired, observed),
        trial::rules(desired),
    ]
    .concat();
    if guarded().next().is_some() || has_firewalls || !others.is_empty() {
        commands.push(table(BRIDGE_FAMILY));
    }
    commands.extend(others);
    if guarded().next().is_some() {
        commands.push(hook(BRIDGE_FAMILY, "guard", "prerouting", "filter", GUARD_PRIORITY));
        commands.extend(guarded().flat_map(|tap| own_frames(tap, desired)));
        let chains = guarded().map(|tap| (tap.link.clone(), tap.link.clone()));
        commands.push(lead("guard", "iifname", chains));
    }
    if has_firewalls {
        commands.extend(firewalls(desired));
    }
    json!({ "nftables": commands })
}

/// Returns the rules that keep the frames of plain switches from the node. It would answer them for any of its addresses.
fn plain_switches(desired: &DesiredState, observed: &ObservedState) -> Vec<Value> {
    let mut ports = Vec::new();
    for bridge in desired.bridges.values().filter(|bridge| bridge.uplink.is_none() && bridge.vlan.is_none()) {
        let taps = desired.taps_of(bridge.uid).filter(|tap| tap.is_observed && tap.needs_rules(observed));
        ports.extend(taps.map(|tap| tap.link.clone()));
        ports.extend(
            (bridge.overlay.is_some() && !desired.networks.contains_key(&bridge.uid)).then(|| overlay_link(bridge.uid)),
        );
    }
    if ports.is_empty() {
        return Vec::new();
    }
    let closed = json!([equals(meta("iifname"), any_of(ports)), verdict("drop")]);
    vec![
        hook(BRIDGE_FAMILY, "to_node", "input", "filter", GUARD_PRIORITY),
        rule(BRIDGE_FAMILY, "to_node", "plain switches", closed),
    ]
}

/// Returns the number of packets that were dropped for each tap since the table was loaded, from the output of `nft -j
/// list table`.
pub fn refused(listing: &Value) -> BTreeMap<String, u64> {
    let mut refused = BTreeMap::new();
    for rule in commands(listing).map(|object| &object["rule"]) {
        let expressions = rule["expr"].as_array().into_iter().flatten();
        let packets: u64 = expressions.filter_map(|expression| expression["counter"]["packets"].as_u64()).sum();
        *refused.entry(rule["chain"].as_str().unwrap_or_default().to_owned()).or_default() += packets;
    }
    refused
}

/// Returns a document that the kernel rejects if it does not support connection tracking within bridges. Only for a dry
/// run (`nft -c`).
pub fn tracking_probe() -> Value {
    let answers = equals(json!({ "ct": { "key": "direction" } }), json!("reply"));
    let rule = rule(BRIDGE_FAMILY, "probe", "", json!([answers, verdict("accept")]));
    json!({ "nftables": [table(BRIDGE_FAMILY), chain(BRIDGE_FAMILY, "probe"), rule] })
}

/// Returns a rule that jumps to the chain of the link from which a frame comes, or to which it goes.
pub(crate) fn lead(from: &str, key: &str, chains: impl Iterator<Item = (String, String)>) -> Value {
    let elements: Vec<Value> = chains.map(|(link, chain)| json!([link, jump(&chain)])).collect();
    let map = json!({ "vmap": { "key": meta(key), "data": { "set": elements } } });
    rule(BRIDGE_FAMILY, from, "each interface by its own rules", json!([map]))
}

/// Returns the senders of all interfaces that a guest has in the network of a tap. With two interfaces in one network,
/// it answers through either of them.
fn senders<'a>(tap: &'a DesiredTap, desired: &'a DesiredState) -> impl Iterator<Item = &'a Sender> {
    desired.taps_of(tap.network).filter(move |other| other.system == tap.system).map(|tap| &tap.sender)
}

/// Returns the chain of a tap, which counts and drops frames that the guest must not send.
fn own_frames(tap: &DesiredTap, desired: &DesiredState) -> Vec<Value> {
    let sender = &tap.sender;
    let comment = format!("system {}, interface {}", tap.system_name, tap.nic);
    let dropped = |condition: Value| {
        rule(BRIDGE_FAMILY, &tap.link, &comment, json!([condition, { "counter": null }, verdict("drop")]))
    };
    let others = |protocol: &str, field: &str, own: Value| dropped(matches("!=", payload(protocol, field), own));
    let mut commands = vec![chain(BRIDGE_FAMILY, &tap.link)];
    if let Some(mac) = sender.mac.map(|mac| mac.to_string()) {
        commands.extend([("ether", "saddr"), ("arp", "saddr ether")].map(|(of, field)| others(of, field, json!(mac))));
    }
    if sender.address.is_some() {
        // A guest without an address sends DHCP requests and ARP probes from 0.0.0.0.
        let all = senders(tap, desired).filter_map(|sender| sender.address);
        let own = any_of([Ipv4Addr::UNSPECIFIED].into_iter().chain(all).map(|address| address.to_string()));
        commands.extend(ADDRESSES.map(|(of, field)| others(of, field, own.clone())));
    } else {
        // The guest may choose its address, but not one of the bridge, nor one that has `management`.
        let served = desired.networks.get(&tap.network).and_then(|network| Some(network.address?.address()));
        let carried =
            desired.bridges.get(&tap.network).into_iter().flat_map(|bridge| bridge.node_addresses.iter().copied());
        let exempt = desired.management_addresses(tap.network).filter(IpAddr::is_ipv4);
        let bridge: BTreeSet<IpAddr> = served.into_iter().chain(carried).map(IpAddr::V4).chain(exempt).collect();
        if !bridge.is_empty() {
            let bridge = any_of(bridge.iter().map(ToString::to_string));
            commands.extend(ADDRESSES.map(|(of, field)| dropped(equals(payload(of, field), bridge.clone()))));
        }
    }
    if sender.address6.is_some() {
        let all = senders(tap, desired).filter_map(|sender| sender.address6).map(|address| json!(address.to_string()));
        let own = [json!("::"), json!({ "prefix": { "addr": "fe80::", "len": 10 } })].into_iter().chain(all);
        commands.push(others("ip6", "saddr", any_of(own)));
    }
    commands.extend([
        // Ports of DHCP clients. Only servers send to them.
        dropped(equals(payload("udp", "dport"), any_of([68, 546]))),
        dropped(equals(payload("icmp", "type"), any_of(["redirect", "router-advertisement"]))),
        dropped(equals(payload("icmpv6", "type"), any_of(["nd-router-advert", "nd-redirect"]))),
        others("ether", "type", json!({ "set": ["ip", "arp", "ip6", REVERSE_ARP] })),
    ]);
    let rule = |expressions: Vec<Value>| rule(BRIDGE_FAMILY, &tap.link, &comment, json!(expressions));
    commands.extend(about_others(tap, desired).into_iter().map(rule));
    commands
}

/// Returns rules that drop messages in which a guest uses its own sender address but makes claims about others:
/// neighbour and router advertisements for another host's IPv6 address, and DHCP messages that decline another guest's
/// address. They must be the last rules of the chain, because valid messages leave the chain here.
fn about_others(tap: &DesiredTap, desired: &DesiredState) -> Vec<Vec<Value>> {
    let dropped = |conditions: Vec<Value>| {
        conditions.into_iter().chain([json!({ "counter": null }), verdict("drop")]).collect::<Vec<_>>()
    };
    // Field at an offset from the start of the ICMP or UDP header, in bits.
    let at = |offset: u32, len: u32| json!({ "payload": { "base": "th", "offset": offset, "len": len } });
    let is_advert = || equals(payload("icmpv6", "type"), json!("nd-neighbor-advert"));
    // nft expects a hexadecimal string, because JSON numbers are too small.
    let is_about = |address: Ipv6Addr| equals(at(64, 128), json!(format!("{:#x}", address.to_bits())));
    let mut rules = Vec::new();
    for address in addresses6_of_node(tap, desired) {
        rules.push(dropped(vec![equals(payload("ip6", "saddr"), json!(address.to_string()))]));
        rules.push(dropped(vec![is_advert(), is_about(address)]));
    }
    if tap.sender.address6.is_some() {
        let own = senders(tap, desired).filter_map(|sender| sender.address6).map(is_about);
        let own = own.chain([equals(at(64, 16), json!(0xfe80))]);
        rules.extend(own.map(|own| vec![is_advert(), own, verdict("return")]));
        rules.push(dropped(vec![is_advert()]));
    }
    if let Some(Mac(mac)) = tap.sender.mac {
        let is_request = || equals(payload("udp", "dport"), json!(67));
        let own = mac.iter().fold(0, |number: u64, byte| number << 8 | u64::from(*byte));
        // The MAC address of the client follows after the UDP header (8 bytes) and 28 bytes of the DHCP header (RFC
        // 2131).
        rules.push(vec![is_request(), equals(at(288, 48), json!(own)), verdict("return")]);
        rules.push(dropped(vec![is_request()]));
    }
    rules
}

/// Returns the node's IPv6 addresses in the tap's network: the link-local address that guests use as router, and the
/// node's own addresses on the bridge of a physical network.
fn addresses6_of_node(tap: &DesiredTap, desired: &DesiredState) -> Vec<Ipv6Addr> {
    let Mac(bridge) = bridge_mac(tap.network);
    let is_router = desired.networks.get(&tap.network).is_some_and(|network| network.address6.is_some());
    let of_link = Prefix::new(Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 0).into(), 64).host(bridge);
    let carried = desired.bridges.get(&tap.network).into_iter().flat_map(|bridge| &bridge.node_addresses6);
    of_link.filter(|_| is_router).into_iter().chain(carried.copied()).collect()
}

/// Returns the chains of all firewalls, and the rules that jump to them for each guest.
fn firewalls(desired: &DesiredState) -> Vec<Value> {
    let mut commands = vec![
        hook(BRIDGE_FAMILY, "sent", "prerouting", "filter", FIREWALL_PRIORITY),
        hook(BRIDGE_FAMILY, "delivered", "postrouting", "filter", FIREWALL_PRIORITY),
        chain(BRIDGE_FAMILY, ALWAYS),
    ];
    commands.extend(always(desired));
    for (uid, firewall) in desired.firewalls.iter().filter(|(_, firewall)| !firewall.guests.is_empty()) {
        commands.extend(chains(BRIDGE_FAMILY, *uid, firewall, &desired.members, Some(jump(ALWAYS))));
    }
    for (from, key, direction) in [("sent", "iifname", Direction::Out), ("delivered", "oifname", Direction::In)] {
        let chain = |tap: &DesiredTap| {
            let uid = tap.firewall?;
            let has_one = directions(desired.firewalls.get(&uid)?).any(|known| known == direction);
            has_one.then(|| (tap.link.clone(), chain_name(uid, direction)))
        };
        let chains: Vec<_> = desired.taps.values().filter_map(chain).collect();
        if !chains.is_empty() {
            commands.push(lead(from, key, chains.into_iter()));
        }
    }
    commands
}

/// Returns the rules for packets that every guest needs: ARP and neighbour discovery, DHCP, and packets to and from the
/// node, whose table `inet acp` limits them to the services for guests. None of them may allow packets to other
/// destinations, because a guest that may not send anything could use them to bypass its firewall.
fn always(desired: &DesiredState) -> Vec<Value> {
    let pass = |conditions: Vec<Value>| {
        let expressions: Vec<Value> = conditions.into_iter().chain([verdict("accept")]).collect();
        rule(BRIDGE_FAMILY, ALWAYS, "what every guest needs", json!(expressions))
    };
    let neighbours = ["nd-router-solicit", "nd-router-advert", "nd-neighbor-solicit", "nd-neighbor-advert"];
    let is_asked = |protocol: &str, everybody: &str, port: u16| {
        vec![equals(payload(protocol, "daddr"), json!(everybody)), equals(payload("udp", "dport"), json!(port))]
    };
    let mut commands = vec![
        pass(vec![equals(payload("ether", "type"), json!("arp"))]),
        // Packets that have passed a router have a lower hop limit.
        pass(vec![
            equals(payload("ip6", "hoplimit"), json!(255)),
            equals(payload("icmpv6", "type"), any_of(neighbours)),
        ]),
        // A guest renews its lease with an external DHCP server by broadcast if the server has not answered its unicast
        // request. This must work even if its firewall allows no outgoing packets.
        pass(is_asked("ip", "255.255.255.255", 67)),
        pass(is_asked("ip6", "ff02::1:2", 547)),
        pass(vec![equals(meta("oifname"), json!("acpt*")), equals(payload("udp", "dport"), any_of([68, 546]))]),
    ];
    for network in desired.networks.values() {
        let taps = desired.taps_of(network.uid).filter(|tap| tap.firewall.is_some());
        let taps: Vec<&str> = taps.map(|tap| tap.link.as_str()).collect();
        if taps.is_empty() {
            continue;
        }
        // Only for guests of this network: on a physical network, any host could use the address of another network's
        // gateway.
        for address in network.gateways().map(|gateway| gateway.address()) {
            let protocol = if address.is_ipv4() { "ip" } else { "ip6" };
            let address = json!(address.to_string());
            // Check the original source address. Packets that another guest sends through a port forwarding have the
            // node's address as source here.
            let sender = json!({ "ct": { "key": format!("{protocol} saddr"), "dir": "original" } });
            let of = |key: &str| equals(meta(key), any_of(taps.iter().copied()));
            commands.push(pass(vec![of("oifname"), equals(sender, address.clone())]));
            commands.push(pass(vec![of("iifname"), equals(payload(protocol, "daddr"), address)]));
        }
    }
    commands
}
