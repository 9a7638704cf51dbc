//! Compares the desired with the observed state and plans the necessary steps.

use acp_base::{Name, Uid};
use acp_wire_model::network::TO_ALLOW;

use crate::{
    Cidr, FORWARDING_SYSCTL,
    desired::{DesiredBridge, DesiredNetwork, DesiredState, DesiredTap},
    ipv6,
    link::{bridge_mac, patch_links},
    no_ipv6_sysctl,
    observed::{LinkKind, ObservedLink, ObservedState},
    overlay,
    step::Step,
};

/// Shortest prefix of a route of the host that prevents a new network in its range.
const ROUTE_PREFIX_MIN: u8 = 17;

/// A problem that ACP cannot fix itself. It prevents a network or limits it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    /// The spec is invalid.
    #[error("{reason}")]
    Rejected {
        /// ID of the network.
        network: Uid,
        /// Reason.
        reason: String,
    },
    /// The name of a required link is used by a link that ACP has not created.
    #[error(
        "the interface {link} already exists ({found}), and ACP did not create it; to delete it: ip link delete {link}"
    )]
    Clash {
        /// ID of the network that needs the link.
        network: Uid,
        /// Name of the link.
        link: String,
        /// Description of the existing link.
        found: String,
    },
    /// The subnet is already used on this node. A bridge with that address would divert traffic.
    #[error("address: {address} overlaps {found} of {owner}, which already exists on this node; choose another subnet")]
    Overlap {
        /// ID of the network.
        network: Uid,
        /// Address of the network.
        address: Cidr,
        /// The existing address.
        found: Cidr,
        /// Owner of the existing address.
        owner: String,
    },
    /// According to the node's routes, some addresses of the subnet are also used elsewhere.
    #[error(
        "this node reaches {route} by link {link}, and {address} overlaps that range: guests and these hosts cannot \
         reach each other; choose another subnet or remove the route"
    )]
    Crossed {
        /// ID of the network.
        network: Uid,
        /// Address of the network.
        address: Cidr,
        /// Destination of the route.
        route: Cidr,
        /// Link of the route.
        link: String,
    },
    /// There is no name server for guests.
    #[error(
        "guests have no name server: the resolv.conf of this node lists none that guests can reach; set name_servers \
         in network.toml"
    )]
    NoNameServer {
        /// ID of the network.
        network: Uid,
    },
    /// A port forwarding does not work.
    #[error("port {port} is not forwarded to system {system}: {reason}")]
    NotForwarded {
        /// ID of the guest's network.
        network: Uid,
        /// The port with its protocol.
        port: String,
        /// Name of the system.
        system: Name,
        /// Reason.
        reason: &'static str,
    },
    /// The packet filter of another program drops packets that guests need.
    #[error("the firewall of this node drops {dropped}; {TO_ALLOW}{remedy}")]
    Filtered {
        /// ID of the network.
        network: Uid,
        /// Description of the dropped packets.
        dropped: String,
        /// Commands that fix the problem.
        remedy: String,
    },
    /// Guests on other nodes are not reachable, because the network must be encrypted and this node does not support
    /// it.
    #[error(
        "guests on other nodes are not reachable: the network is encrypted, and this node does not support \
         encryption; load the kernel module wireguard and install wireguard-tools, or disable encryption: acpctl \
         network set {name} --encrypt=no"
    )]
    NotEncrypted {
        /// ID of the network.
        network: Uid,
        /// Name of the network.
        name: Name,
    },
    /// The MTU of a port is smaller than the desired MTU of the network.
    #[error(
        "{link} cannot transmit packets larger than {found} bytes: increase the MTU of {link}, or reduce that of the \
         network: acpctl network set {name} --mtu {found}"
    )]
    Narrow {
        /// ID of the network.
        network: Uid,
        /// Name of the network.
        name: Name,
        /// Name of the port.
        link: String,
        /// MTU of the port in bytes.
        found: u32,
    },
    /// An uplink has no carrier: the cable is unplugged, or the switch is off.
    #[error("{link} has no carrier, and {effect}: check the cable and the switch")]
    Unplugged {
        /// ID of the network.
        network: Uid,
        /// Name of the link.
        link: String,
        /// Consequence for the network.
        effect: &'static str,
    },
    /// The bridge of a deleted network still has ports.
    #[error("cannot delete bridge {link} of a deleted network while {port} is attached to it")]
    StillUsed {
        /// ID of the deleted network.
        network: Uid,
        /// Name of the bridge.
        link: String,
        /// Name of one of the ports.
        port: String,
    },
}

impl Problem {
    /// Returns the ID of the affected network.
    pub fn network(&self) -> Uid {
        match self {
            Self::Rejected { network, .. }
            | Self::Clash { network, .. }
            | Self::Overlap { network, .. }
            | Self::Crossed { network, .. }
            | Self::NoNameServer { network }
            | Self::NotForwarded { network, .. }
            | Self::Filtered { network, .. }
            | Self::NotEncrypted { network, .. }
            | Self::Narrow { network, .. }
            | Self::Unplugged { network, .. }
            | Self::StillUsed { network, .. } => *network,
        }
    }

    /// Whether the network cannot be set up until the problem is solved.
    pub fn is_blocking(&self) -> bool {
        !matches!(
            self,
            Self::Crossed { .. }
                | Self::NoNameServer { .. }
                | Self::NotForwarded { .. }
                | Self::Filtered { .. }
                | Self::NotEncrypted { .. }
                | Self::Narrow { .. }
                | Self::Unplugged { .. }
        )
    }
}

/// Steps from the observed to the desired state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// Steps in the order of their execution. If a step fails, the later steps for the same link have no effect, but do
    /// no harm.
    pub steps: Vec<Step>,
    /// Problems that the steps do not solve.
    pub problems: Vec<Problem>,
}

/// Plans the steps from `observed` to `desired`.
pub fn plan(desired: &DesiredState, observed: &ObservedState) -> Plan {
    let mut plan = Plan::default();
    for rejected in &desired.rejected {
        plan.problems.push(Problem::Rejected { network: rejected.uid, reason: rejected.reason.clone() });
    }
    plan.remove_ended(desired, observed);
    for bridge in desired.bridges.values() {
        let network = desired.networks.get(&bridge.uid);
        if let Some(problem) = network.and_then(|network| overlap(network, desired, observed)) {
            plan.problems.push(problem);
            continue;
        }
        plan.problems.extend(network.and_then(|network| crossed(network, observed)));
        // If the node runs a name server, the dns service reports missing upstream servers.
        if network.is_some_and(|network| network.dhcp && network.nat && network.address.is_some())
            && observed.name_servers.is_none()
            && desired.domain.is_none()
        {
            plan.problems.push(Problem::NoNameServer { network: bridge.uid });
        }
        let address = network.and_then(|network| network.address);
        match observed.link(&bridge.link) {
            None => plan.create(bridge, address, observed),
            Some(link) if link.is_bridge_of(bridge.uid) => plan.repair(bridge, address, link, observed),
            Some(link) => plan.problems.push(obstacle(bridge, link)),
        }
    }
    for tap in desired.taps.values() {
        plan.keep_attached(tap, desired, observed);
    }
    if desired.networks.values().any(|network| network.nat) {
        plan.sysctl(None, FORWARDING_SYSCTL.to_owned(), "1", observed);
    }
    ipv6::extend(&mut plan, desired, observed);
    overlay::extend(&mut plan, desired, observed);
    plan
}

/// Checks whether the subnet of a network that is not set up yet is in use: by a foreign link, by another network that
/// is set up, or by an older network.
fn overlap(network: &DesiredNetwork, desired: &DesiredState, observed: &ObservedState) -> Option<Problem> {
    let address = network.address?;
    let stands = |network: &DesiredNetwork| {
        let link = observed.link(&network.link).filter(|link| link.is_bridge_of(network.uid));
        link.zip(network.address).is_some_and(|(link, address)| link.addresses.contains(&address))
    };
    if stands(network) {
        return None;
    }
    let foreign = observed.overlapping(&address).map(|(link, found)| (format!("link {}", link.name), found));
    // A wider route is usually a summary, like 10.0.0.0/8 of a VPN, and is only reported.
    let routed = || {
        let (link, route) = observed.crossing(&address)?;
        (route.prefix() >= ROUTE_PREFIX_MIN).then(|| (format!("a route over link {}", link.name), route))
    };
    let (owner, found) = foreign.or_else(routed).or_else(|| {
        let others = desired
            .networks
            .values()
            .filter(|other| other.uid != network.uid && (stands(other) || other.uid < network.uid));
        others
            .filter_map(|other| Some((format!("network {}", other.name), other.address?)))
            .find(|(_owner, other)| other.overlaps(&address))
    })?;
    Some(Problem::Overlap { network: network.uid, address, found, owner })
}

fn crossed(network: &DesiredNetwork, observed: &ObservedState) -> Option<Problem> {
    let address = network.address?;
    let (link, route) = observed.crossing(&address)?;
    Some(Problem::Crossed { network: network.uid, address, route, link: link.name.clone() })
}

fn obstacle(bridge: &DesiredBridge, link: &ObservedLink) -> Problem {
    let kind = match &link.kind {
        LinkKind::Bridge => "type bridge".to_owned(),
        LinkKind::Tap => "type tap".to_owned(),
        LinkKind::Other(kind) => format!("type {kind}"),
        LinkKind::Unknown => "unknown type".to_owned(),
    };
    let alias = link.alias.as_ref().map(|alias| format!(", alias {alias:?}")).unwrap_or_default();
    Problem::Clash { network: bridge.uid, link: bridge.link.clone(), found: format!("{kind}{alias}") }
}

/// Returns the MTU for a bridge. `index` is the bridge's index if it exists. With an uplink, it is at most that of the
/// narrowest port, which would drop larger packets.
fn carried(bridge: &DesiredBridge, index: Option<u32>, observed: &ObservedState) -> Option<u32> {
    let is_uplink =
        |name: &str| bridge.uplink.as_ref().is_some_and(|uplink| uplink.split('+').any(|part| part == name));
    let is_port = |link: &ObservedLink| index.is_some() && link.master == index && link.tap_of().is_none();
    let ways = observed.links.iter().filter(|link| link.mtu > 0 && (is_port(link) || is_uplink(&link.name)));
    let narrowest = ways.map(|link| link.mtu).min().filter(|_| bridge.uplink.is_some());
    bridge.mtu.map(|wanted| narrowest.map_or(wanted, |most| wanted.min(most)))
}

/// Formats the value of a sysctl.
fn switch(is_on: bool) -> String {
    u8::from(is_on).to_string()
}

impl Plan {
    fn create(&mut self, bridge: &DesiredBridge, address: Option<Cidr>, observed: &ObservedState) {
        let (uid, link) = (bridge.uid, || bridge.link.clone());
        self.steps.extend([
            Step::CreateBridge { network: uid, link: link(), mac: bridge_mac(uid) },
            Step::MarkBridge { network: uid, link: link() },
            Step::SetSysctl { network: Some(uid), key: no_ipv6_sysctl(&bridge.link), value: switch(!bridge.has_ipv6) },
        ]);
        self.steps.extend(address.map(|address| Step::AddAddress {
            network: uid,
            link: link(),
            address: address.into(),
        }));
        let mtu = carried(bridge, None, observed).filter(|mtu| *mtu != crate::MTU);
        self.steps.extend(mtu.map(|mtu| Step::SetMtu { network: uid, link: link(), mtu }));
        self.steps.push(Step::SetUp { network: uid, link: link() });
    }

    fn repair(
        &mut self,
        bridge: &DesiredBridge,
        address: Option<Cidr>,
        found: &ObservedLink,
        observed: &ObservedState,
    ) {
        let (uid, link) = (bridge.uid, || bridge.link.clone());
        if found.alias.is_none() {
            self.steps.push(Step::MarkBridge { network: uid, link: link() });
        }
        self.sysctl(Some(uid), no_ipv6_sysctl(&bridge.link), &switch(!bridge.has_ipv6), observed);
        self.sysctl(Some(uid), crate::own_arp_sysctl(&bridge.link), "1", observed);
        for other in found.addresses.iter().filter(|found| Some(**found) != address) {
            self.steps.push(Step::RemoveAddress { network: uid, link: link(), address: (*other).into() });
        }
        if let Some(address) = address.filter(|address| !found.addresses.contains(address)) {
            self.steps.push(Step::AddAddress { network: uid, link: link(), address: address.into() });
        }
        self.size(uid, carried(bridge, Some(found.index), observed), found);
        let narrow = observed.ports(found.index).filter(|port| port.tap_of().is_none());
        let narrow = narrow.filter(|port| port.mtu > 0 && bridge.mtu.is_some_and(|wanted| port.mtu < wanted));
        self.problems.extend(narrow.map(|port| Problem::Narrow {
            network: uid,
            name: bridge.name.clone(),
            // For an uplink that is itself a bridge, name that bridge instead of the link to it.
            link: bridge.uplink.clone().filter(|_| patch_links(uid).contains(&port.name)).unwrap_or(port.name.clone()),
            found: port.mtu,
        }));
        if !found.up {
            self.steps.push(Step::SetUp { network: uid, link: link() });
        }
    }

    /// Plans a change of the MTU of a bridge or tap, if necessary.
    fn size(&mut self, network: Uid, wanted: Option<u32>, found: &ObservedLink) {
        if let Some(mtu) = wanted.filter(|mtu| found.mtu != *mtu && found.mtu > 0) {
            self.steps.push(Step::SetMtu { network, link: found.name.clone(), mtu });
        }
    }

    /// Plans a change of a sysctl, if it exists and has another value.
    pub(crate) fn sysctl(&mut self, network: Option<Uid>, key: String, value: &str, observed: &ObservedState) {
        if observed.sysctls.get(&key).is_some_and(|found| found != value) {
            self.steps.push(Step::SetSysctl { network, key, value: value.to_owned() });
        }
    }

    fn keep_attached(&mut self, tap: &DesiredTap, desired: &DesiredState, observed: &ObservedState) {
        let found = observed.link(&tap.link).filter(|link| link.tap_of() == Some((tap.system, tap.number)));
        let (Some(found), Some(network)) = (found, desired.bridges.get(&tap.network)) else { return };
        let bridge = observed.link(&network.link);
        // The bridge does not exist either if its network cannot be set up now.
        let is_blocked =
            || self.problems.iter().any(|problem| problem.network() == network.uid && problem.is_blocking());
        if bridge.map_or_else(is_blocked, |bridge| !bridge.is_bridge_of(network.uid)) {
            return;
        }
        if bridge.is_none_or(|bridge| found.master != Some(bridge.index)) {
            let (link, bridge) = (tap.link.clone(), network.link.clone());
            self.steps.push(Step::Attach { network: network.uid, link, bridge });
        }
        self.size(network.uid, network.mtu, found);
        if !found.up {
            self.steps.push(Step::SetUp { network: network.uid, link: tap.link.clone() });
        }
    }

    /// Plans the removal of bridges that ACP has created for networks that no longer exist, even if a bridge is not
    /// completely marked yet. A bridge with ports stays, because a guest may still be shutting down.
    fn remove_ended(&mut self, desired: &DesiredState, observed: &ObservedState) {
        for link in &observed.links {
            let Some(network) = link.bridge_network().filter(|_network| !desired.names_bridge(&link.name)) else {
                continue;
            };
            match observed.ports(link.index).find(|port| port.transport_network().is_none()) {
                None => self.steps.push(Step::DeleteBridge { network, link: link.name.clone() }),
                Some(port) => {
                    let (link, port) = (link.name.clone(), port.name.clone());
                    self.problems.push(Problem::StillUsed { network, link, port });
                }
            }
        }
    }
}
