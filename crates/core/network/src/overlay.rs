//! Overlay networks: a VXLAN link on each bridge sends frames to the other nodes by unicast.
//!
//! The links learn the location of guests from their frames. The gateway has the same IP and MAC address on every node,
//! and only serves the guests of its own node.
//!
//! **Invariant**: frames of an encrypted network leave the node through the tunnel between nodes, or not at all.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv6Addr},
};

use acp_base::{Name, Uid};
use acp_wire_model::prefix::Prefix;
use serde_json::{Value, json};

use crate::{
    MTU, Mac,
    desired::{DesiredBridge, DesiredState},
    diff::{Plan, Problem},
    expressions::{any_of, equals, hook, matches, meta, payload, rule, subnet, verdict},
    link::{bridge_mac, overlay_link, vlan_link},
    observed::{LinkKind, ObservedLink, ObservedState},
    step::Step,
    vlan,
};

/// UDP port of VXLAN (RFC 7348).
pub const OVERLAY_PORT: u16 = 4789;

/// Name of the WireGuard link that encrypts traffic between nodes.
pub const TUNNEL_LINK: &str = "acpw0";

/// First half of the nodes' addresses inside the tunnel, from the range of unique local addresses (RFC 4193).
const TUNNEL_PREFIX: [u16; 4] = [0xfd61, 0x6370, 0, 0];

/// Returns a node's address inside the tunnel.
pub fn tunnel_address(node: Uid) -> Ipv6Addr {
    let [a, b, c, d] = TUNNEL_PREFIX;
    let low = node.as_u128() & u128::from(u64::MAX);
    (Ipv6Addr::new(a, b, c, d, 0, 0, 0, 0).to_bits() | low).into()
}

/// Overhead of VXLAN in bytes: headers of Ethernet, UDP, VXLAN, and IPv4 or IPv6.
const HEADERS: (u32, u32) = (14 + 8 + 8 + 20, 14 + 8 + 8 + 40);

/// Before the rules of other programs.
const GATEWAY_PRIORITY: i32 = -300;

/// Desired state of an overlay on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DesiredOverlay {
    /// VXLAN network identifier.
    pub vni: u32,
    /// Whether traffic between nodes is encrypted.
    pub encrypt: bool,
    /// Nodes of the network; `None` for every node.
    pub nodes: Option<Vec<Name>>,
    /// Address of this node. `None` if it cannot reach other nodes in the required way.
    pub local: Option<IpAddr>,
    /// Addresses of the other nodes.
    pub remotes: BTreeSet<IpAddr>,
    /// Whether the addresses of the nodes are known.
    pub is_led: bool,
    /// Whether there are other nodes, but they could only be reached without encryption.
    pub is_cut: bool,
    /// MTU of the overlay in bytes.
    pub mtu: u32,
    /// Upper limit for the MTU, from the spec.
    pub mtu_max: u32,
}

/// Observed state of an overlay link.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ObservedOverlay {
    /// VXLAN network identifier.
    pub vni: u32,
    /// Source address.
    pub local: Option<IpAddr>,
    /// Destinations of broadcast frames and of frames to unknown guests.
    pub remotes: BTreeSet<IpAddr>,
}

/// Addresses at which nodes reach each other, by node ID; `None` if they are not known yet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerAddresses {
    /// The nodes' own addresses.
    pub plain: Option<BTreeMap<Uid, IpAddr>>,
    /// Addresses in the encrypted tunnel. If this node is missing, it has no tunnel.
    pub tunnel: Option<BTreeMap<Uid, IpAddr>>,
}

impl ObservedLink {
    /// Whether this is the overlay or VLAN link of `network`, even if it was just created and has no alias yet.
    pub fn is_transport_of(&self, network: Uid) -> bool {
        let is_marked = self.alias == Some(crate::Alias(network).to_string());
        let is_newborn = self.alias.is_none() && self.mac == Some(overlay_mac(network));
        let name = match &self.kind {
            LinkKind::Other(kind) if kind == "vxlan" => overlay_link(network),
            LinkKind::Other(kind) if kind == "vlan" => vlan_link(network),
            _ => return false,
        };
        self.name == name && (is_marked || is_newborn)
    }

    /// Returns the network of an overlay or VLAN link, even if the network was deleted.
    pub fn transport_network(&self) -> Option<Uid> {
        let marked = || Some(crate::Alias::parse(self.alias.as_deref()?)?.0);
        let tail = || {
            let Mac(mac) = self.mac?;
            Some(Uid::from_u128(mac[1..].iter().fold(0, |bits, byte| bits << 8 | u128::from(*byte))))
        };
        marked().or_else(tail).filter(|network| self.is_transport_of(*network))
    }
}

/// Returns the MAC address of an overlay link, which identifies it until it has its alias.
pub fn overlay_mac(network: Uid) -> Mac {
    let Mac(mut bytes) = bridge_mac(network);
    bytes[0] = 0x06;
    Mac(bytes)
}

impl DesiredState {
    /// Sets the addresses of all overlays, and the MTU for their guests. `own` is the ID of this node, if it is known;
    /// `nodes` contains the IDs of nodes by name.
    pub fn lead_overlays(
        &mut self,
        own: Option<Uid>,
        nodes: &BTreeMap<Name, Uid>,
        ways: &PeerAddresses,
        observed: &ObservedState,
    ) {
        let none = BTreeMap::new();
        for bridge in self.bridges.values_mut() {
            let Some(overlay) = &mut bridge.overlay else { continue };
            let known = own.and(if overlay.encrypt { ways.tunnel.as_ref() } else { ways.plain.as_ref() });
            let members: Option<BTreeSet<_>> =
                overlay.nodes.as_ref().map(|names| names.iter().filter_map(|name| nodes.get(name)).collect());
            let is_other = |node: &Uid| Some(*node) != own && members.as_ref().is_none_or(|all| all.contains(node));
            let addresses = known.unwrap_or(&none);
            overlay.is_led = known.is_some();
            overlay.local = own.and_then(|own| addresses.get(&own)).copied();
            overlay.remotes =
                addresses.iter().filter(|(node, _)| is_other(node)).map(|(_, address)| *address).collect();
            if known.is_none()
                && let Some(found) = standing(bridge.uid, overlay, observed)
            {
                // The addresses are not known yet: keep those of the existing link.
                overlay.local = found.local;
                overlay.remotes.clone_from(&found.remotes);
            }
            let has_others = ways.plain.iter().flatten().any(|(node, _)| is_other(node));
            overlay.is_cut = overlay.is_led && overlay.encrypt && overlay.local.is_none() && has_others;
            let carrier = overlay.local.and_then(|address| observed.carrier(address)).map(|link| link.mtu);
            let headers = if overlay.local.is_some_and(|address| address.is_ipv6()) { HEADERS.1 } else { HEADERS.0 };
            let carried = carrier.filter(|mtu| *mtu > headers).unwrap_or(MTU) - headers;
            overlay.mtu = carried.min(if overlay.mtu_max == MTU { MTU - headers } else { overlay.mtu_max });
            if let Some(network) = self.networks.get_mut(&bridge.uid) {
                network.mtu = Some(overlay.mtu);
            }
        }
    }
}

/// Returns the existing overlay link from before a restart of the service, if its encryption matches the spec.
fn standing<'a>(network: Uid, wanted: &DesiredOverlay, observed: &'a ObservedState) -> Option<&'a ObservedOverlay> {
    let link =
        observed.links.iter().find(|link| link.name == overlay_link(network) && link.is_transport_of(network))?;
    let found = observed.overlays.get(&link.index)?;
    (found.vni == wanted.vni && is_inside(found.local?) == wanted.encrypt).then_some(found)
}

/// Whether the address is inside the tunnel.
fn is_inside(address: IpAddr) -> bool {
    matches!(address, IpAddr::V6(address) if address.segments().starts_with(&TUNNEL_PREFIX))
}

/// Adds the steps for overlays and VLANs to the plan.
pub(crate) fn extend(plan: &mut Plan, desired: &DesiredState, observed: &ObservedState) {
    for link in &observed.links {
        let Some(network) = link.transport_network() else { continue };
        let bridge = desired.bridges.get(&network);
        if let Some(found) = observed.vlans.get(&link.index) {
            if bridge.and_then(|bridge| vlan::wanted(bridge, desired, observed)) != Some(*found) {
                plan.steps.push(Step::DeleteWay { network, link: link.name.clone() });
            }
            continue;
        }
        let wanted = bridge.and_then(|bridge| bridge.overlay.as_ref());
        let found = observed.overlays.get(&link.index);
        let is_same = |found: &ObservedOverlay| wanted.is_some_and(|it| (it.vni, it.local) == (found.vni, found.local));
        if !found.is_some_and(is_same) {
            plan.steps.push(Step::DeleteWay { network, link: link.name.clone() });
        }
    }
    for bridge in desired.bridges.values() {
        if let Some(overlay) = &bridge.overlay {
            stand(plan, bridge, overlay, observed);
        }
        vlan::stand(plan, bridge, desired, observed);
    }
}

fn stand(plan: &mut Plan, bridge: &DesiredBridge, overlay: &DesiredOverlay, observed: &ObservedState) {
    let (network, link) = (bridge.uid, || overlay_link(bridge.uid));
    let Some(local) = overlay.local else {
        if overlay.is_cut {
            plan.problems.push(Problem::NotEncrypted { network, name: bridge.name.clone() });
        }
        return;
    };
    let there = observed.link(&link());
    if let Some(foreign) = there.filter(|there| !there.is_transport_of(network)) {
        let found = format!("a link of index {}", foreign.index);
        plan.problems.push(Problem::Clash { network, link: link(), found });
        return;
    }
    let found = there.and_then(|there| observed.overlays.get(&there.index));
    let found = found.filter(|found| (found.vni, found.local) == (overlay.vni, Some(local)));
    let master = observed.link(&bridge.link).map(|bridge| bridge.index);
    let is_whole =
        |there: &ObservedLink| there.alias.is_some() && there.up && there.master == master && there.mtu == overlay.mtu;
    if found.is_none() || !there.is_some_and(is_whole) {
        let (vni, mtu, bridge) = (overlay.vni, overlay.mtu, bridge.link.clone());
        plan.steps.push(Step::StandOverlay { network, link: link(), bridge, vni, local, mtu });
    }
    if found.is_none_or(|found| found.remotes != overlay.remotes) {
        plan.steps.push(Step::SetRemotes { network, link: link(), remotes: overlay.remotes.clone() });
    }
}

/// Returns rules for the table `bridge acp` that prevent a gateway from sending frames to guests on other nodes.
pub(crate) fn gateways(family: &str, desired: &DesiredState) -> Vec<Value> {
    let overlays: Vec<_> = desired.bridges.values().filter(|bridge| bridge.overlay.is_some()).collect();
    let drop = |bridge: &&DesiredBridge| {
        let is_gateway = equals(payload("ether", "saddr"), json!(bridge_mac(bridge.uid).to_string()));
        let leaves = equals(meta("oifname"), json!(overlay_link(bridge.uid)));
        let comment = format!("network {}", bridge.name);
        rule(family, "gateway", &comment, json!([leaves, is_gateway, verdict("drop")]))
    };
    let rules: Vec<Value> = overlays.iter().map(drop).chain(vlan::untagged(family, "gateway", desired)).collect();
    let chain = (!rules.is_empty()).then(|| hook(family, "gateway", "postrouting", "filter", GATEWAY_PRIORITY));
    chain.into_iter().chain(rules).collect()
}

/// Returns rules for the table `inet acp` that protect overlays: only other nodes can send frames into an overlay, not
/// even their guests behind NAT; and packets for the tunnel are dropped if the tunnel does not exist.
pub(crate) fn senders(family: &str, desired: &DesiredState) -> Vec<Value> {
    let overlays = || desired.bridges.values().filter_map(|bridge| bridge.overlay.as_ref());
    if overlays().next().is_none() {
        return Vec::new();
    }
    let port = || equals(payload("udp", "dport"), json!(OVERLAY_PORT));
    let decide = |chain: &str, condition: Vec<Value>, word: &str| {
        let all: Vec<Value> = condition.into_iter().chain([port(), verdict(word)]).collect();
        rule(family, chain, "frames of other nodes", json!(all))
    };
    let is_guests = || equals(meta("iifname"), any_of(desired.networks.values().map(|network| network.link.clone())));
    let mut rules = vec![hook(family, "input", "input", "filter", 0)];
    let ways = [(false, "ip"), (false, "ip6"), (true, "ip6")];
    for (is_tunnel, protocol) in ways {
        let remotes = overlays().filter(|overlay| overlay.encrypt == is_tunnel).flat_map(|overlay| &overlay.remotes);
        let known = remotes.filter(|address| address.is_ipv4() == (protocol == "ip")).map(ToString::to_string);
        let known: BTreeSet<String> = known.collect();
        if !known.is_empty() {
            let by_tunnel = is_tunnel.then(|| equals(meta("iifname"), json!(TUNNEL_LINK)));
            let [from, to] = ["saddr", "daddr"].map(|side| equals(payload(protocol, side), any_of(known.clone())));
            rules.push(decide("input", by_tunnel.into_iter().chain([from]).collect(), "accept"));
            // Because of NAT, the other node would accept the frame as one from this node.
            rules.push(decide("forward", vec![is_guests(), to], "drop"));
        }
    }
    rules.push(decide("input", Vec::new(), "drop"));
    if overlays().any(|overlay| overlay.encrypt) {
        let [a, b, c, d] = TUNNEL_PREFIX;
        let inside = Prefix::new(Ipv6Addr::new(a, b, c, d, 0, 0, 0, 0).into(), 64);
        let is_inside = equals(payload("ip6", "daddr"), subnet(&inside));
        let by_others = matches("!=", meta("oifname"), json!(TUNNEL_LINK));
        rules.push(hook(family, "tunnel", "output", "filter", 0));
        rules.push(rule(
            family,
            "tunnel",
            "by the tunnel or not at all",
            json!([is_inside, by_others, verdict("drop")]),
        ));
    }
    rules
}
