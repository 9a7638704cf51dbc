//! Rules that keep clients from a container while an update tries its new image.
//!
//! They filter the frames that a bridge delivers to the container, so they cover forwarded ports, ingress, physical networks and
//! other guests. They need no connection tracking, which not every kernel has within bridges: a set remembers the
//! datagrams that the container has sent, and only their answers pass.

use acp_wire_model::{runtime::Trial, system::NicSpec};
use serde_json::{Value, json};

use super::{BRIDGE_FAMILY, GUARD_PRIORITY};
use crate::{
    Mac, TABLE_NAME,
    desired::DesiredState,
    expressions::{any_of, equals, hook, matches, meta, payload, rule, verdict},
};

const CHAIN: &str = "on_trial";

/// Chain that fills the sets with the datagrams that a container sends.
const SENT: &str = "sent_on_trial";

/// Time for which answers pass after the last datagram of a flow, in seconds.
const FLOW_KEPT_S: u32 = 120;

/// Maximum number of flows of an interface for each IP version. Each DNS query is one.
const FLOWS_MAX: usize = 65_535;

/// Names of the IP versions in nftables: the protocol, and the type of an address.
const VERSIONS: [(&str, &str); 2] = [("ip", "ipv4_addr"), ("ip6", "ipv6_addr")];

/// First port that Linux chooses for a client's socket (`ip_local_port_range`). The answers to a container's datagrams come there.
const FIRST_CLIENT_PORT: u16 = 32_768;

/// Ports of the DHCP clients for IPv4 and IPv6.
const DHCP_PORTS: [u16; 2] = [68, 546];

/// An interface that is closed to clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClosedPorts {
    /// Senders that may still connect.
    peers: Vec<Mac>,
    /// First and last port of the container for each forwarding of UDP.
    udp_servers: Vec<(u16, u16)>,
}

impl ClosedPorts {
    pub(crate) fn new(trial: &Trial, nic: &NicSpec) -> Self {
        let udp = nic.forwards.0.values().filter(|forward| forward.is_udp);
        Self {
            peers: trial.peers.iter().filter_map(|peer| peer.parse().ok()).collect(),
            udp_servers: udp.map(|one| (one.to, one.to.saturating_add(one.count.saturating_sub(1)))).collect(),
        }
    }
}

/// Returns the chain for all closed interfaces. It drops the first packet of a connection, which a client repeats.
pub(super) fn rules(desired: &DesiredState) -> Vec<Value> {
    let mut rules = Vec::new();
    for (tap, closed) in desired.taps.values().filter_map(|tap| Some((tap, tap.closed.as_ref()?))) {
        let comment = format!("system {} is being updated", tap.system_name);
        rules.extend(VERSIONS.iter().flat_map(|version| note_flows(&tap.link, *version, &comment)));
        let mut add = |condition: Value, word: &str| {
            let expressions = json!([equals(meta("oifname"), json!(tap.link)), condition, verdict(word)]);
            rules.push(rule(BRIDGE_FAMILY, CHAIN, &comment, expressions));
        };
        if !closed.peers.is_empty() {
            add(equals(payload("ether", "saddr"), any_of(closed.peers.iter().map(ToString::to_string))), "accept");
        }
        add(equals(json!({ "&": [payload("tcp", "flags"), { "|": ["syn", "ack"] }] }), json!("syn")), "drop");
        add(equals(meta("l4proto"), json!("sctp")), "drop");
        add(equals(payload("udp", "dport"), any_of(DHCP_PORTS)), "accept");
        add(matches("<", payload("udp", "dport"), json!(FIRST_CLIENT_PORT)), "drop");
        for (first, last) in &closed.udp_servers {
            let ports = if first == last { json!(first) } else { json!({ "range": [first, last] }) };
            add(equals(payload("udp", "dport"), ports), "drop");
        }
        for (protocol, _address) in VERSIONS {
            let flow =
                json!({ "concat": [payload(protocol, "saddr"), payload("udp", "sport"), payload("udp", "dport")] });
            add(equals(flow, json!(format!("@{}", flows(&tap.link, protocol)))), "accept");
        }
        // The later fragments of an answer have no port, and must pass.
        add(matches(">=", payload("udp", "dport"), json!(FIRST_CLIENT_PORT)), "drop");
    }
    if !rules.is_empty() {
        rules.insert(0, hook(BRIDGE_FAMILY, CHAIN, "postrouting", "filter", GUARD_PRIORITY));
        rules.insert(1, hook(BRIDGE_FAMILY, SENT, "prerouting", "filter", GUARD_PRIORITY));
    }
    rules
}

/// Returns the name of the set with the UDP flows of a link: the other side's address and port, and the container's port.
fn flows(link: &str, protocol: &str) -> String {
    format!("flows_{link}_{protocol}")
}

/// Returns that set, and the rule that fills it.
fn note_flows(link: &str, (protocol, address): (&str, &str), comment: &str) -> [Value; 2] {
    let name = flows(link, protocol);
    let set = json!({ "add": { "set": {
        "family": BRIDGE_FAMILY, "table": TABLE_NAME, "name": name, "type": [address, "inet_service", "inet_service"],
        "size": FLOWS_MAX, "flags": ["timeout"], "timeout": FLOW_KEPT_S,
    } } });
    let flow = json!({ "concat": [payload(protocol, "daddr"), payload("udp", "dport"), payload("udp", "sport")] });
    let update = json!({ "set": { "op": "update", "elem": flow, "set": format!("@{name}") } });
    [set, rule(BRIDGE_FAMILY, SENT, comment, json!([equals(meta("iifname"), json!(link)), update]))]
}
