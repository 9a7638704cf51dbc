//! Chains of firewalls; they are the same in both tables.
//!
//! Reply packets pass, all others are checked one by one. So a new rule also ends existing connections.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use acp_base::{Name, Uid};
use acp_wire_model::{
    firewall::{Action, Direction, Protocol, Rule},
    peer::Peer,
    prefix::Prefix,
};
use serde_json::{Value, json};

use crate::{
    desired::DesiredFirewall,
    expressions::{any_of, chain, equals, matches, meta, payload, rule, subnet, verdict},
};

/// Addresses of the guests behind each firewall, on all nodes.
pub type Members = BTreeMap<Name, BTreeSet<IpAddr>>;

/// Returns the name of a firewall's chain for one direction.
pub(crate) fn chain_name(firewall: Uid, direction: Direction) -> String {
    let way = if direction.is_in() { "to" } else { "from" };
    format!("{way}_{}", firewall.simple())
}

/// Returns the directions for which the firewall has a chain. Without outgoing rules, guests may send anything.
pub(crate) fn directions(firewall: &DesiredFirewall) -> impl Iterator<Item = Direction> {
    let has_out = firewall.spec.rules.0.values().any(|rule| !rule.direction.is_in());
    [Some(Direction::In), has_out.then_some(Direction::Out)].into_iter().flatten()
}

/// Returns the chains of a firewall for the table of this family. `first` is evaluated before the rules.
pub(crate) fn chains(
    family: &str,
    uid: Uid,
    firewall: &DesiredFirewall,
    members: &Members,
    first: Option<Value>,
) -> Vec<Value> {
    let mut commands = Vec::new();
    let comment = format!("firewall {}", firewall.name);
    for direction in directions(firewall) {
        let name = chain_name(uid, direction);
        let pass = || verdict(if direction.is_in() { "accept" } else { "return" });
        commands.push(chain(family, &name));
        let answers = equals(json!({ "ct": { "key": "direction" } }), json!("reply"));
        // Related packets, such as the ICMP message that a packet was too large, are not replies themselves.
        let related = matches("in", json!({ "ct": { "key": "state" } }), json!("related"));
        let open =
            [vec![answers, pass()], vec![related, pass()]].into_iter().chain(first.clone().map(|first| vec![first]));
        let rules = firewall.spec.ordered(direction).into_iter().flat_map(|rule| judged(rule, members));
        let rest = direction.is_in().then(|| vec![verdict("drop")]);
        let all = open.chain(rules).chain(rest);
        commands.extend(all.map(|expressions| rule(family, &name, &comment, json!(expressions))));
    }
    commands
}

/// Converts a rule to nftables expressions: one list for each IP version in which the peer has addresses.
fn judged(rule: &Rule, members: &Members) -> Vec<Vec<Value>> {
    let word = match (rule.action, rule.direction) {
        (Action::Drop, _) => "drop",
        (Action::Accept, Direction::In) => "accept",
        // The receiver may have a firewall as well, so continue with the other chains.
        (Action::Accept, Direction::Out) => "return",
    };
    let peers = rule.peer.as_ref().map_or_else(|| vec![None], |peer| peers(peer, rule.direction, members));
    let expressions = |peer: Option<Value>| peer.into_iter().chain(content(rule)).chain([verdict(word)]).collect();
    peers.into_iter().map(expressions).collect()
}

fn content(rule: &Rule) -> Option<Value> {
    let (one, protocols) = match rule.protocol? {
        Protocol::Tcp => ("tcp", any_of(["tcp"])),
        Protocol::Udp => ("udp", any_of(["udp"])),
        Protocol::Icmp => ("icmp", any_of(["icmp", "ipv6-icmp"])),
    };
    let range =
        |(first, last): &(u16, u16)| if first == last { json!(first) } else { json!({ "range": [first, last] }) };
    Some(match &rule.port {
        Some(ports) => equals(payload(one, "dport"), any_of(ports.ranges().iter().map(range))),
        None => equals(meta("l4proto"), protocols),
    })
}

/// Returns the expression for the address of the peer. For incoming packets, this is the original source address,
/// because NAT may have replaced it with the node's address.
fn other_side(protocol: &str, direction: Direction) -> Value {
    match direction {
        Direction::In => json!({ "ct": { "key": format!("{protocol} saddr"), "dir": "original" } }),
        Direction::Out => payload(protocol, "daddr"),
    }
}

fn peers(peer: &Peer, direction: Direction, members: &Members) -> Vec<Option<Value>> {
    match peer {
        Peer::Subnet(prefix) => vec![Some(within(prefix, direction))],
        Peer::Guests(firewall) => {
            let (old, new): (Vec<IpAddr>, Vec<IpAddr>) =
                members.get(firewall).into_iter().flatten().copied().partition(IpAddr::is_ipv4);
            let condition = |protocol, addresses: Vec<IpAddr>| {
                let addresses: Vec<String> = addresses.iter().map(ToString::to_string).collect();
                (!addresses.is_empty()).then(|| Some(equals(other_side(protocol, direction), any_of(addresses))))
            };
            [condition("ip", old), condition("ip6", new)].into_iter().flatten().collect()
        }
    }
}

fn within(prefix: &Prefix, direction: Direction) -> Value {
    let (protocol, version) = if prefix.address().is_ipv4() { ("ip", 4) } else { ("ip6", 6) };
    match prefix.length() {
        0 => equals(payload(protocol, "version"), json!(version)),
        _ => equals(other_side(protocol, direction), subnet(prefix)),
    }
}
