//! Port forwarding: which ports can be forwarded on this node, and their rules.
//!
//! **Invariant**: a forwarding never takes a port from a program of the node, also not on a loopback or gateway address.
//!
//! **Invariant**: guests cannot use loopback addresses, although their bridge routes them for connections from `localhost`.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr},
};

use serde_json::{Value, json};

use crate::{
    BRIDGE_PREFIX, TABLE_FAMILY,
    desired::{DesiredForward, DesiredNetwork, DesiredState},
    diff::Problem,
    expressions::{self, any_of, equals, matches, meta, payload, verdict},
    observed::ObservedState,
};

/// Base chain that drops the packets of guests with a loopback address. It runs before the kernel translates replies.
const LOOPBACK_GUARD: &str = "loopback_guard";
const GUARD_PRIORITY: i32 = -300;

/// Port that guests always need at their gateway, even while the name server restarts.
const DNS_PORT: u16 = 53;

/// Returns the sysctl with which a link routes loopback addresses, as a path below `/proc/sys`.
pub fn loopback_sysctl(link: &str) -> String {
    format!("net/ipv4/conf/{link}/route_localnet")
}

impl DesiredState {
    /// Removes port forwardings that cannot work on this node, and returns the reasons.
    pub fn remove_unusable_forwards(&mut self, observed: &ObservedState) -> Vec<Problem> {
        let mut problems = Vec::new();
        let networks = &self.networks;
        self.forwards.retain(|desired @ DesiredForward { forward, network, system, .. }| {
            let is_used = forward.ports().any(|port| observed.listening.contains(&(forward.is_udp, port)));
            let is_used_there = forward.address.is_some_and(|address| is_bound(desired, address, observed));
            let reason = if is_used || is_used_there {
                "a program on this node uses this port: choose another port, or stop the program"
            } else if networks.get(network).is_none_or(|network| !network.nat) {
                "port forwarding needs NAT, which is disabled in this network"
            } else if targets(desired).next().is_none() {
                "the system has no address of this IP version: choose another address of the node"
            } else if forward
                .address
                .is_some_and(|own| !own.is_unspecified() && !own.is_loopback() && observed.carrier(own).is_none())
            {
                // A shared address moves between the nodes.
                if self.bridges.values().any(|bridge| bridge.shared_address.map(IpAddr::V4) == forward.address) {
                    return true;
                }
                "this node does not have this address: choose one of its addresses, or leave it out"
            } else {
                return true;
            };
            let (port, system) = (format!("{}/{}", forward.outside(), forward.protocol()), system.clone());
            problems.push(Problem::NotForwarded { network: *network, port, system, reason });
            false
        });
        problems
    }

    /// Returns whether connections from a loopback address are forwarded into a network.
    pub fn routes_loopback(&self, network: &DesiredNetwork) -> bool {
        self.forwards.iter().any(|forward| forward.network == network.uid && loopback(forward).is_some())
    }
}

/// Returns whether a program of the node has one of the ports at this loopback or gateway address.
fn is_bound(DesiredForward { forward, .. }: &DesiredForward, address: IpAddr, observed: &ObservedState) -> bool {
    forward.ports().any(|port| observed.listening_inside.contains(&(forward.is_udp, port, address)))
}

/// Returns the addresses of the guest to which the ports lead.
fn targets(desired: &DesiredForward) -> impl Iterator<Item = IpAddr> {
    let all = desired.address.map(IpAddr::V4).into_iter().chain(desired.address6.map(IpAddr::V6));
    all.filter(|target| desired.forward.address.is_none_or(|own| own.is_ipv4() == target.is_ipv4()))
}

/// Returns the loopback address at which the ports answer.
fn loopback(desired: &DesiredForward) -> Option<IpAddr> {
    let own = desired.forward.address.filter(|own| !own.is_unspecified()).unwrap_or(Ipv4Addr::LOCALHOST.into());
    (own.is_loopback() && targets(desired).any(|target| target.is_ipv4())).then_some(own)
}

/// Returns the chains and rules for the table `inet acp`, which must have the chain `postrouting`.
pub(crate) fn rules(desired: &DesiredState, observed: &ObservedState) -> Vec<Value> {
    let mut rules = guard(desired, observed);
    if desired.forwards.is_empty() {
        return rules;
    }
    rules.extend(["prerouting", "output"].map(|name| expressions::hook(TABLE_FAMILY, name, name, "nat", -100)));
    for forward in &desired.forwards {
        rules.extend(targets(forward).flat_map(|target| from_outside(forward, target, desired, observed)));
        if let Some((own, target)) =
            loopback(forward).filter(|own| !is_bound(forward, *own, observed)).zip(forward.address)
        {
            rules.extend(lead("output", forward, &[equals(payload("ip", "daddr"), json!(own))], target.into()));
        }
    }
    let networks: BTreeSet<_> = desired.forwards.iter().map(|forward| forward.network).collect();
    rules.extend(networks.iter().filter_map(|network| desired.networks.get(network)).flat_map(hide_senders));
    rules
}

/// The guard stays until the last bridge has stopped to route loopback addresses.
fn guard(desired: &DesiredState, observed: &ObservedState) -> Vec<Value> {
    let is_routing = |link: &str| observed.sysctls.get(&loopback_sysctl(link)).is_some_and(|value| value == "1");
    if desired.forwards.is_empty() && !desired.bridges.values().any(|bridge| is_routing(&bridge.link)) {
        return Vec::new();
    }
    let rule = |field| {
        let is_from_guest = equals(meta("iifname"), json!(format!("{BRIDGE_PREFIX}*")));
        let expressions = json!([is_from_guest, equals(payload("ip", field), loopback_subnet()), verdict("drop")]);
        expressions::rule(TABLE_FAMILY, LOOPBACK_GUARD, "loopback addresses are for the node", expressions)
    };
    vec![
        expressions::hook(TABLE_FAMILY, LOOPBACK_GUARD, "prerouting", "filter", GUARD_PRIORITY),
        rule("saddr"),
        rule("daddr"),
    ]
}

fn loopback_subnet() -> Value {
    json!({ "prefix": { "addr": "127.0.0.0", "len": 8 } })
}

/// Forwards the ports at the addresses that others reach. The chain `output` is for connections from the node itself.
fn from_outside(one: &DesiredForward, target: IpAddr, desired: &DesiredState, observed: &ObservedState) -> Vec<Value> {
    if one.forward.is_local() {
        return Vec::new();
    }
    let (daddr, loopback) = if target.is_ipv4() {
        (payload("ip", "daddr"), loopback_subnet())
    } else {
        (payload("ip6", "daddr"), json!("::1"))
    };
    let mut conditions = vec![equals(json!({ "fib": { "result": "type", "flags": ["daddr"] } }), json!("local"))];
    if let Some(own) = one.forward.address.filter(|own| !own.is_unspecified()) {
        conditions.push(equals(daddr, json!(own)));
    } else {
        conditions.push(matches("!=", daddr.clone(), loopback));
        let gateways = desired.networks.values().flat_map(DesiredNetwork::gateways).map(|gateway| gateway.address());
        let is_needed = |gateway: &IpAddr| one.forward.ports().contains(&DNS_PORT) || is_bound(one, *gateway, observed);
        let spared: BTreeSet<_> =
            gateways.filter(|gateway| gateway.is_ipv4() == target.is_ipv4()).filter(is_needed).collect();
        conditions
            .extend((!spared.is_empty()).then(|| matches("!=", daddr, any_of(spared.iter().map(ToString::to_string)))));
    }
    ["prerouting", "output"].into_iter().flat_map(|chain| lead(chain, one, &conditions, target)).collect()
}

/// Returns the rules that change the destination. A range that keeps its numbers needs only one.
fn lead(
    chain: &str,
    DesiredForward { forward, system, .. }: &DesiredForward,
    conditions: &[Value],
    target: IpAddr,
) -> Vec<Value> {
    let rule = |ports: Value, to: Option<u16>| {
        let mut dnat = json!({ "family": if target.is_ipv4() { "ip" } else { "ip6" }, "addr": target });
        to.into_iter().for_each(|to| dnat["port"] = json!(to));
        let own = [equals(payload(forward.protocol(), "dport"), ports), json!({ "dnat": dnat })];
        expressions::rule(TABLE_FAMILY, chain, &format!("system {system}"), json!([conditions, &own].concat()))
    };
    if forward.count > 1 && forward.port == forward.to {
        return vec![rule(json!({ "range": [forward.port, forward.ports().end()] }), None)];
    }
    forward.ports().zip(forward.to..=u16::MAX).map(|(port, to)| rule(json!(port), Some(to))).collect()
}

/// Masquerades forwarded connections from the guest's own network, whose replies would not pass the node, and those from a
/// loopback address, to which the guest cannot reply.
fn hide_senders(network: &DesiredNetwork) -> impl Iterator<Item = Value> {
    // With `br_netfilter`, a packet that stays within the bridge has no input interface here.
    let own =
        network.gateways().map(|own| (if own.address().is_ipv4() { "ip" } else { "ip6" }, expressions::subnet(&own)));
    own.chain([("ip", loopback_subnet())]).map(|(protocol, subnet)| {
        let from = equals(payload(protocol, "saddr"), subnet);
        let is_forwarded = matches("in", json!({ "ct": { "key": "status" } }), json!("dnat"));
        let expressions =
            json!([is_forwarded, from, equals(meta("oifname"), json!(network.link)), { "masquerade": null }]);
        expressions::rule(TABLE_FAMILY, "postrouting", &format!("network {}", network.name), expressions)
    })
}
