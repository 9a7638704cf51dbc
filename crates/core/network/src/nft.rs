//! The table of the family `inet`: isolation, NAT, port forwarding, and firewalls for traffic from other networks.

use std::{collections::BTreeMap, net::IpAddr};

use acp_base::Uid;
use acp_wire_model::{firewall::Direction, prefix::Prefix};
use serde_json::{Value, json};

use crate::{
    desired::{DesiredFirewall, DesiredNetwork, DesiredState},
    expressions::{self, any_of, equals, jump, matches, meta, payload, replacement, subnet, verdict},
    firewall::{chain_name, chains, directions},
    host_routing, isolation,
    link::BRIDGE_PREFIX,
    observed::ObservedState,
    overlay, ports,
};

/// Family of the table, for both IP versions.
pub const TABLE_FAMILY: &str = "inet";

/// Returns the document for `nft -j -f -` that replaces ACP's table in one transaction. If it has no rules, it
/// removes the table. It does not change other tables.
///
/// - `between_cards` keeps the node from routing between its own networks. It outlasts the last network, as forwarding does.
/// - `isolate_input` and `isolate_forward` limit the traffic into networks, and from guests to nodes and storage.
/// - `prerouting`, `output` and `loopback_guard` exist if there are port forwardings to guests.
/// - `postrouting` replaces the source address of packets from guests in networks with NAT. It also replaces the source
///   address of packets to guests whose default route uses another interface.
/// - `forward` first limits the segment size of TCP connections to the path MTU known to the node, because many
///   networks drop the ICMP messages about packets that are too large. Then it applies the firewalls to traffic between
///   guests and other networks, unless the kernel can do that within bridges. It accepts all other packets of guests,
///   and leaves the rest to other tables.
///
/// A `drop` in a chain of another table still takes effect (see [`host_firewall`](crate::host_firewall)).
pub fn nft_document(desired: &DesiredState, observed: &ObservedState) -> Value {
    let mut commands = replacement(TABLE_FAMILY);
    let between_cards = host_routing::rules(desired, observed);
    if !desired.bridges.is_empty() || !between_cards.is_empty() {
        commands.push(expressions::table(TABLE_FAMILY));
        commands.extend(between_cards);
        commands.extend(isolation::switches(desired));
    }
    if !desired.networks.is_empty() {
        commands.push(hook("postrouting", "nat", 100));
        commands.push(hook("forward", "filter", 0));
        commands.extend(isolation::rules(desired, observed));
        commands.extend(["iifname", "oifname"].map(clamp));
        commands.extend(desired.networks.values().filter(|network| network.nat).flat_map(masquerade));
        commands.extend(desired.networks.values().flat_map(stand_for_others));
        commands.extend(ports::rules(desired, observed));
        commands.extend(overlay::senders(TABLE_FAMILY, desired));
        if !desired.tracks_bridges {
            commands.extend(firewalls(desired));
        }
        commands
            .extend(desired.networks.values().flat_map(|network| [pass(network, "iifname"), pass(network, "oifname")]));
    }
    json!({ "nftables": commands })
}

fn hook(name: &str, kind: &str, priority: i32) -> Value {
    expressions::hook(TABLE_FAMILY, name, name, kind, priority)
}

fn rule(chain: &str, network: &DesiredNetwork, expressions: Value) -> Value {
    expressions::rule(TABLE_FAMILY, chain, &format!("network {}", network.name), expressions)
}

/// Lowers the segment size in the first packet of a TCP connection. This works for both directions, because the kernel
/// checks the routes to and from the destination.
fn clamp(key: &str) -> Value {
    let segment_size = json!({ "tcp option": { "name": "maxseg", "field": "size" } });
    let expressions = json!([
        link("==", key, &format!("{BRIDGE_PREFIX}*")),
        matches("in", payload("tcp", "flags"), json!("syn")),
        { "mangle": { "key": segment_size, "value": { "rt": { "key": "mtu" } } } },
    ]);
    expressions::rule(TABLE_FAMILY, "forward", "packets as large as the way allows", expressions)
}

fn link(operator: &str, key: &str, link: &str) -> Value {
    matches(operator, meta(key), json!(link))
}

/// Returns the addresses of a bridge, each with the name of its protocol in nftables.
fn with_protocols(network: &DesiredNetwork) -> impl Iterator<Item = (&'static str, Prefix)> {
    network.gateways().map(|gateway| (if gateway.address().is_ipv4() { "ip" } else { "ip6" }, gateway))
}

/// Returns a masquerading rule for each IP version of the network.
fn masquerade(network: &DesiredNetwork) -> Vec<Value> {
    let hide = |(protocol, prefix): (&str, Prefix)| {
        let from_guests = equals(payload(protocol, "saddr"), subnet(&prefix));
        let elsewhere = link("!=", "oifname", &network.link);
        rule("postrouting", network, json!([from_guests, elsewhere, { "masquerade": null }]))
    };
    with_protocols(network).map(hide).collect()
}

/// Masquerades packets from outside the network to guests whose default route uses another interface. They reply to the
/// node, which is in the network, so the reply leaves through the interface on which the request arrived. Firewalls
/// still see the original source address.
fn stand_for_others(network: &DesiredNetwork) -> Vec<Value> {
    let hide = |(protocol, prefix): (&str, Prefix)| {
        let is_of = |address: &&IpAddr| address.is_ipv4() == prefix.address().is_ipv4();
        let guests: Vec<String> = network.aside.iter().filter(is_of).map(ToString::to_string).collect();
        let from_others = matches("!=", payload(protocol, "saddr"), subnet(&prefix));
        let to_guests = || equals(payload(protocol, "daddr"), any_of(guests.clone()));
        let out = link("==", "oifname", &network.link);
        (!guests.is_empty())
            .then(|| rule("postrouting", network, json!([out, to_guests(), from_others, { "masquerade": null }])))
    };
    with_protocols(network).filter_map(hide).collect()
}

/// Returns the chains of firewalls with guests, and the rules that jump to them. Outgoing rules are checked first,
/// because the destination may have a firewall as well.
fn firewalls(desired: &DesiredState) -> Vec<Value> {
    let mut commands = Vec::new();
    let (mut to_guests, mut from_guests) = (Vec::new(), Vec::new());
    for (uid, firewall) in desired.firewalls.iter().filter(|(_, firewall)| !firewall.guests.is_empty()) {
        commands.extend(chains(TABLE_FAMILY, *uid, firewall, &desired.members, None));
        for direction in directions(firewall) {
            let ways = if direction.is_in() { &mut to_guests } else { &mut from_guests };
            ways.extend(firewall_jumps(*uid, firewall, direction));
        }
    }
    commands.extend(from_guests.into_iter().chain(to_guests));
    commands
}

/// Returns a rule for each address behind the firewall that jumps to its chain.
fn firewall_jumps(uid: Uid, firewall: &DesiredFirewall, direction: Direction) -> Vec<Value> {
    let (here, there, side) =
        if direction.is_in() { ("oifname", "iifname", "daddr") } else { ("iifname", "oifname", "saddr") };
    let way = |(bridge, address): (&String, &IpAddr)| {
        let family = if address.is_ipv4() { "ip" } else { "ip6" };
        // With `br_netfilter`, packets within the network also pass this chain. The firewall does not apply to them.
        let elsewhere = link("!=", there, bridge);
        let own = equals(payload(family, side), json!(address.to_string()));
        let expressions = json!([elsewhere, link("==", here, bridge), own, jump(&chain_name(uid, direction))]);
        expressions::rule(TABLE_FAMILY, "forward", &format!("firewall {}", firewall.name), expressions)
    };
    let guests = firewall.guests.iter();
    guests.flat_map(|(bridge, addresses)| addresses.iter().map(move |address| (bridge, address))).map(way).collect()
}

fn pass(network: &DesiredNetwork, key: &str) -> Value {
    rule("forward", network, json!([link("==", key, &network.link), verdict("accept")]))
}

/// Content of a table for comparisons: its objects by kind and chain in their order, without the handles assigned by
/// the kernel.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TableContent(BTreeMap<(String, String), Vec<Value>>);

impl TableContent {
    /// Returns the content of the table after loading a document of [`nft_document`].
    pub fn of_document(document: &Value) -> Self {
        let mut content = Self::default();
        for command in commands(document) {
            if command.get("delete").is_some() {
                content = Self::default();
            } else if let Some(added) = command.get("add") {
                content.push(added);
            }
        }
        content
    }

    /// Reads the content of the table from the output of `nft -j list table`.
    pub fn of_listing(listing: &Value) -> Self {
        let mut content = Self::default();
        commands(listing).filter(|object| object.get("metainfo").is_none()).for_each(|object| content.push(object));
        content
    }

    /// Whether both tables have the same number of objects of each kind in each chain. Different versions of nft may
    /// list the same object differently.
    pub fn has_shape_of(&self, other: &Self) -> bool {
        self.0.len() == other.0.len()
            && self.0.iter().all(|(key, objects)| other.0.get(key).is_some_and(|others| others.len() == objects.len()))
    }

    fn push(&mut self, object: &Value) {
        for (kind, body) in object.as_object().into_iter().flatten() {
            let mut body = body.clone();
            if let Some(fields) = body.as_object_mut() {
                fields.remove("handle");
                // Sets with a name only contain what the kernel has observed.
                fields.remove("elem");
            }
            // Ignore the values of counters.
            let expressions = body.get_mut("expr").and_then(Value::as_array_mut).into_iter().flatten();
            for counter in expressions.filter_map(|expression| expression.get_mut("counter")) {
                *counter = Value::Null;
            }
            let chain = body.get("chain").and_then(Value::as_str).unwrap_or_default().to_owned();
            self.0.entry((kind.clone(), chain)).or_default().push(body);
        }
    }
}

pub(crate) fn commands(text: &Value) -> impl Iterator<Item = &Value> {
    text.get("nftables").and_then(Value::as_array).into_iter().flatten()
}
