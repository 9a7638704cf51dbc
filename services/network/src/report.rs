//! Slots of networks, firewalls and the network interfaces of systems.

use std::collections::{BTreeMap, BTreeSet};

use acp_base::Uid;
use acp_core_network::{
    DesiredState, DesiredTap, ObservedLink, bridge_link,
    guest_addresses::{GuestAddresses, Senders},
};
use acp_io_netlink::Stats;
use acp_io_rpc::Reporter;
use acp_wire_model::{
    Kind,
    firewall::{FirewallStatus, Reach},
    network::{LinkStats, NetworkStats, NetworkStatus, TapStatus},
    node::HostNetworkProblem,
    object::Facet,
};
use serde_json::json;

use crate::{links, observe::Observation, snapshot::NetworkView};

/// Slots of this service.
#[derive(Debug)]
pub(crate) struct Reports {
    reporter: Reporter,
    /// Newest version of each network's spec that is completely applied.
    networks: BTreeMap<Uid, u64>,
    /// The same for each firewall.
    firewalls: BTreeMap<Uid, u64>,
    systems: BTreeSet<Uid>,
    addresses: GuestAddresses,
}

impl Reports {
    pub(crate) fn new(reporter: Reporter) -> Self {
        Self {
            reporter,
            networks: BTreeMap::new(),
            firewalls: BTreeMap::new(),
            systems: BTreeSet::new(),
            addresses: GuestAddresses::default(),
        }
    }

    /// Reports the state of all networks, and removes the slots of deleted ones.
    pub(crate) fn networks(
        &mut self,
        statuses: &BTreeMap<Uid, NetworkView>,
        desired: &DesiredState,
        seen: &Observation,
    ) {
        let mut before = std::mem::take(&mut self.networks);
        for (uid, view) in statuses {
            let observed = view.done.or(before.remove(uid)).unwrap_or(0);
            before.remove(uid);
            let status = NetworkStatus { observed, ..reported(*uid, view, desired, seen) };
            self.reporter.put(Kind::Network, *uid, None, Facet::Status, &status);
            self.networks.insert(*uid, observed);
        }
        for ended in before.into_keys() {
            self.reporter.remove(Kind::Network, ended);
        }
    }

    /// Reports the state of all firewalls. `problem` is the reason if the packet filter is not in its desired state.
    pub(crate) fn firewalls(&mut self, desired: &DesiredState, problem: Option<&str>) {
        let mut before = std::mem::take(&mut self.firewalls);
        for (uid, firewall) in &desired.firewalls {
            let observed = before.remove(uid).unwrap_or(0);
            let observed = if problem.is_none() { firewall.version } else { observed };
            let open = if desired.tracks_bridges { &[] } else { firewall.without_address.as_slice() };
            let reason = match open {
                [] => String::new(),
                open => format!("not effective for interfaces without an address: {}", open.join(", ")),
            };
            let status = FirewallStatus {
                reason: problem.map_or(reason, str::to_owned),
                observed,
                nics: u32::try_from(firewall.guests.len() - open.len()).unwrap_or(u32::MAX),
                applies_to: if desired.tracks_bridges { Reach::All } else { Reach::OtherNetworks },
            };
            self.reporter.put(Kind::Firewall, *uid, None, Facet::Status, &status);
            self.firewalls.insert(*uid, observed);
        }
        for ended in before.into_keys() {
            self.reporter.remove(Kind::Firewall, ended);
        }
    }

    /// Reports the links of the node, its ports for guests, and its public key for the tunnel between nodes. The
    /// hypervisor reports the other statistics of the node.
    pub(crate) fn node(
        &self,
        node: Uid,
        desired: &DesiredState,
        seen: &Observation,
        tunnel_key: Option<&str>,
        problem: Option<&HostNetworkProblem>,
    ) {
        let (links, guest_access) = (links::of_node(desired, seen), desired.guest_access(&seen.observed));
        let said = json!({ "links": links, "tunnel_key": tunnel_key, "guest_access": guest_access, "network_problem": problem });
        self.reporter.put(Kind::Node, node, None, Facet::Stats, &said);
    }

    /// Reports the counters of the links of all networks and systems.
    pub(crate) fn stats(&mut self, desired: &DesiredState, seen: &Observation, senders: &Senders) {
        self.addresses.update(acp_io_daemon::boot_now(), senders, &seen.observed);
        for network in desired.bridges.values() {
            let links = std::iter::once(network.link.as_str()).chain(present(desired.taps_of(network.uid), seen));
            self.reporter.put(Kind::Network, network.uid, None, Facet::Stats, &counters(links, desired, seen));
        }
        let mut systems: BTreeMap<Uid, Vec<&str>> = BTreeMap::new();
        for tap in desired.taps.values().filter(|tap| is_present(tap, seen)) {
            systems.entry(tap.system).or_default().push(&tap.link);
        }
        for (uid, links) in &systems {
            self.reporter.put(
                Kind::System,
                *uid,
                None,
                Facet::Stats,
                &self.with_addresses(counters(links.iter().copied(), desired, seen), desired, seen),
            );
        }
        let now = systems.into_keys().collect();
        for ended in self.systems.difference(&now) {
            self.reporter.remove(Kind::System, *ended);
        }
        self.systems = now;
    }

    /// Adds the observed addresses of a guest to the counters of its links. Those that differ from its spec are also listed together.
    fn with_addresses(&self, mut stats: NetworkStats, desired: &DesiredState, seen: &Observation) -> serde_json::Value {
        let mut unassigned = Vec::new();
        for link in &mut stats.links {
            let Some((tap, found)) = desired.taps.get(&link.link).zip(seen.observed.link(&link.link)) else { continue };
            let used = self.addresses.of(found.index);
            let is_free = |address: &&std::net::IpAddr| {
                if address.is_ipv4() { tap.sender.address.is_none() } else { tap.sender.address6.is_none() }
            };
            unassigned.extend(used.iter().filter(is_free).copied());
            // In an IPv6-only network, the address usually follows from the MAC address, and is not in the spec.
            let has_only_ipv6 = desired.networks.get(&tap.network).is_some_and(|network| network.address.is_none());
            unassigned.extend(tap.sender.address6.filter(|_| has_only_ipv6).map(std::net::IpAddr::V6));
            link.addresses = used.iter().map(ToString::to_string).collect();
            link.address_problem = self.addresses.problem(tap, found.index);
        }
        if unassigned.is_empty() { json!(stats) } else { json!({ "links": stats.links, "addresses": unassigned }) }
    }
}

fn reported(uid: Uid, view: &NetworkView, desired: &DesiredState, seen: &Observation) -> NetworkStatus {
    let taps = desired.taps_of(uid).filter(|tap| is_present(tap, seen));
    let tap = |tap: &DesiredTap| TapStatus {
        link: tap.link.clone(),
        system: tap.system_name.clone(),
        nic: tap.nic.clone(),
        address6: tap.sender.address6.map(|address| address.to_string()),
    };
    NetworkStatus {
        state: view.state,
        reason: view.reason.clone(),
        observed: 0,
        link: bridge_link(uid),
        uplink: view.uplink,
        taps: taps.map(tap).collect(),
    }
}

/// Returns whether the tap exists and belongs to the right system and interface.
pub(crate) fn is_present(tap: &DesiredTap, seen: &Observation) -> bool {
    seen.observed.link(&tap.link).and_then(ObservedLink::tap_of) == Some((tap.system, tap.number))
}

fn present<'a>(taps: impl Iterator<Item = &'a DesiredTap>, seen: &Observation) -> impl Iterator<Item = &'a str> {
    taps.filter(|tap| is_present(tap, seen)).map(|tap| tap.link.as_str())
}

fn counters<'a>(links: impl Iterator<Item = &'a str>, desired: &DesiredState, seen: &Observation) -> NetworkStats {
    let stats = |link: &str| {
        let nic = desired.taps.get(link).map(|tap| tap.nic.clone());
        let refused_packets = seen.refused.get(link).copied().unwrap_or_default();
        Some(LinkStats { nic, refused_packets, ..link_stats(link, seen.stats.get(link)?) })
    };
    let known = links.filter_map(stats);
    NetworkStats { links: known.collect() }
}

fn link_stats(link: &str, stats: &Stats) -> LinkStats {
    LinkStats {
        link: link.to_owned(),
        rx_bytes: stats.rx_bytes,
        rx_packets: stats.rx_packets,
        rx_dropped: stats.rx_dropped,
        tx_bytes: stats.tx_bytes,
        tx_packets: stats.tx_packets,
        tx_dropped: stats.tx_dropped,
        ..LinkStats::default()
    }
}
