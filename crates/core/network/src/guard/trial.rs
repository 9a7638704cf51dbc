//! Rules that keep clients from a container while an update tries its new image.
//!
//! They filter the frames that a bridge delivers to the container, so they cover forwarded ports, ingress, physical networks and
//! other guests. They need no connection tracking, which not every kernel has within bridges.

use acp_wire_model::{runtime::Trial, system::NicSpec};
use serde_json::{Value, json};

use super::{BRIDGE_FAMILY, GUARD_PRIORITY};
use crate::{
    Mac,
    desired::DesiredState,
    expressions::{any_of, equals, hook, matches, meta, payload, rule, verdict},
};

const CHAIN: &str = "on_trial";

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
        let mut add = |condition: Value, word: &str| {
            let expressions = json!([equals(meta("oifname"), json!(tap.link)), condition, verdict(word)]);
            rules.push(rule(BRIDGE_FAMILY, CHAIN, &comment, expressions));
        };
        if !closed.peers.is_empty() {
            add(equals(payload("ether", "saddr"), any_of(closed.peers.iter().map(ToString::to_string))), "accept");
        }
        add(equals(json!({ "&": [payload("tcp", "flags"), { "|": ["syn", "ack"] }] }), json!("syn")), "drop");
        add(equals(payload("udp", "dport"), any_of(DHCP_PORTS)), "accept");
        add(matches("<", payload("udp", "dport"), json!(FIRST_CLIENT_PORT)), "drop");
        for (first, last) in &closed.udp_servers {
            let ports = if first == last { json!(first) } else { json!({ "range": [first, last] }) };
            add(equals(payload("udp", "dport"), ports), "drop");
        }
    }
    if !rules.is_empty() {
        rules.insert(0, hook(BRIDGE_FAMILY, CHAIN, "postrouting", "filter", GUARD_PRIORITY));
    }
    rules
}
