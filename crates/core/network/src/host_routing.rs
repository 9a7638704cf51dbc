//! Keeps a node from becoming a router between the networks of its own cards.
//!
//! NAT needs IP forwarding, which Linux switches on for all links at once. A drop in ACP's table overrides all other tables, so
//! it only applies between cards. Bridges of Docker and libvirt, and the tunnels of a VPN, are no cards.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{
    FORWARDING_SYSCTL, FORWARDING6_SYSCTL, TABLE_FAMILY,
    desired::DesiredState,
    expressions::{self, any_of, equals, hook, matches, meta, verdict},
    host_links::HOST_BRIDGE_PREFIX,
    observed::{LinkKind, ObservedLink, ObservedState},
};

/// Base chain for packets that the host would route.
const CHAIN: &str = "between_cards";

/// Kinds of links that lead to a physical network.
const CARD_KINDS: [&str; 9] = ["physical", "bond", "team", "vlan", "macvlan", "ipvlan", "dsa", "ipoib", "openvswitch"];

/// The IP versions for which ACP, and not the host, has switched forwarding on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnForwarding {
    /// Whether it has done so for IPv4.
    pub has_ipv4: bool,
    /// Whether it has done so for IPv6.
    pub has_ipv6: bool,
}

impl OwnForwarding {
    /// Returns the state that applies once the next plan has been executed. Without an earlier state, forwarding counts as
    /// ACP's if the bridge of a network with NAT exists already.
    pub fn next(earlier: Option<Self>, desired: &DesiredState, observed: &ObservedState) -> Self {
        let with_nat = || desired.networks.values().filter(|network| network.nat);
        let has_bridge = with_nat().any(|network| observed.link(&network.link).is_some());
        let earlier = earlier.unwrap_or(Self { has_ipv4: has_bridge, has_ipv6: has_bridge && desired.routes_ipv6() });
        let is_on = |key: &str| observed.sysctls.get(key).is_some_and(|value| value != "0");
        Self {
            has_ipv4: if is_on(FORWARDING_SYSCTL) { earlier.has_ipv4 } else { with_nat().next().is_some() },
            has_ipv6: if is_on(FORWARDING6_SYSCTL) { earlier.has_ipv6 } else { desired.routes_ipv6() },
        }
    }
}

/// Returns the chain that drops packets from one card of the host to another, or nothing if none is needed.
pub(crate) fn rules(desired: &DesiredState, observed: &ObservedState) -> Vec<Value> {
    let versions = [("ipv4", desired.own_forwarding.has_ipv4), ("ipv6", desired.own_forwarding.has_ipv6)];
    let versions: Vec<&str> = versions.into_iter().filter_map(|(version, is_own)| is_own.then_some(version)).collect();
    let cards: Vec<&ObservedLink> = observed
        .foreign()
        .filter(|link| link.master.is_none_or(|_| has_address(link)) && is_card(link, observed))
        .collect();
    if versions.is_empty() || cards.len() < 2 {
        return Vec::new();
    }
    let rule = |comment: &str, expressions: Value| expressions::rule(TABLE_FAMILY, CHAIN, comment, expressions);
    let mut rules = vec![hook(TABLE_FAMILY, CHAIN, "forward", "filter", 0)];
    let is_forwarded = matches("in", json!({ "ct": { "key": "status" } }), json!("dnat"));
    rules.push(rule("ports that the host forwards", json!([is_forwarded, verdict("accept")])));
    // IPsec needs no link of its own.
    for is_encrypted in [meta("ipsec"), json!({ "rt": { "key": "ipsec" } })] {
        rules.push(rule("IPsec", json!([equals(is_encrypted, json!(true)), verdict("accept")])));
    }
    // With `br_netfilter`, packets within a bridge pass this chain too. They leave through the link on which they came.
    for card in &cards {
        let others = cards.iter().filter(|other| other.index != card.index).map(|other| other.name.as_str());
        let expressions = json!([
            equals(meta("nfproto"), any_of(versions.iter().copied())),
            equals(meta("iifname"), json!(card.name)),
            equals(meta("oifname"), any_of(others)),
            verdict("drop"),
        ]);
        rules.push(rule("no router; see network.toml", expressions));
    }
    rules
}

fn has_address(link: &ObservedLink) -> bool {
    !link.addresses.is_empty() || !link.addresses6.is_empty()
}

fn is_card(link: &ObservedLink, observed: &ObservedState) -> bool {
    let is_physical =
        |link: &ObservedLink| matches!(&link.kind, LinkKind::Other(kind) if CARD_KINDS.contains(&kind.as_str()));
    match &link.kind {
        LinkKind::Bridge => link.name.starts_with(HOST_BRIDGE_PREFIX) || observed.ports(link.index).any(is_physical),
        // A node in a container has such cards. The ends that lead to the host's own containers have no address.
        LinkKind::Other(kind) if kind == "veth" => has_address(link),
        _ => link.name != "lo" && is_physical(link),
    }
}
