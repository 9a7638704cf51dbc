//! The desired state of this node's networks, derived from the specs.

mod guests;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use acp_base::{Name, Uid};
use acp_wire_model::{
    firewall::FirewallSpec, forward::Forward, host_name::HostName, network::NetworkSpec, node::GuestAccess,
    object::DeclaredObject, prefix::Prefix, resource::BoundedU32, system::SystemSpec,
};
pub use guests::{default_nic, members, sender, tap_of};

use crate::{
    Cidr, dhcp::Host, firewall::Members, guard::Sender, ipv6, isolation::StoragePort, link::bridge_link,
    observed::ObservedState, overlay::DesiredOverlay,
};

/// A declared network.
pub type NetworkInput = DeclaredObject<NetworkSpec>;

/// A declared firewall.
pub type FirewallInput = DeclaredObject<FirewallSpec>;

/// A declared system.
pub type SystemInput = DeclaredObject<SystemSpec>;

/// Desired state of a network's bridge. Each network has one on each of its nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DesiredBridge {
    /// ID of the network.
    pub uid: Uid,
    /// Name of the network.
    pub name: Name,
    /// Version of the network's spec.
    pub version: u64,
    /// Name of the bridge.
    pub link: String,
    /// The node's link that becomes a port of the bridge, so that guests are on the same physical network.
    pub uplink: Option<String>,
    /// The overlay that connects the bridges of the network's nodes, if any.
    pub overlay: Option<DesiredOverlay>,
    /// For a VLAN: the trunk network, and the VLAN tag.
    pub vlan: Option<(Name, u32)>,
    /// Address that one node of the network has.
    pub shared_address: Option<Ipv4Addr>,
    /// IPv4 addresses of the node on the same physical network.
    pub node_addresses: Vec<Ipv4Addr>,
    /// Its IPv6 addresses there.
    pub node_addresses6: Vec<Ipv6Addr>,
    /// Default firewall for interfaces without a firewall of their own.
    pub firewall: Option<Name>,
    /// Whether the bridge has an IPv6 address.
    pub has_ipv6: bool,
    /// MTU of the bridge in bytes. If absent, the kernel derives it from the ports.
    pub mtu: Option<u32>,
}

/// Desired state of a network with an address of its own, for which the node is the gateway.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DesiredNetwork {
    /// ID of the network.
    pub uid: Uid,
    /// Name of the network.
    pub name: Name,
    /// Version of the spec.
    pub version: u64,
    /// Name of the bridge.
    pub link: String,
    /// IPv4 address of the bridge, if any. It has at least one of both addresses.
    pub address: Option<Cidr>,
    /// IPv6 address of the bridge, if any.
    pub address6: Option<Prefix>,
    /// Whether dnsmasq runs as DHCP server for this network.
    pub dhcp: bool,
    /// Whether source NAT (masquerading) is used for its guests.
    pub nat: bool,
    /// Largest packet that reaches guests on other nodes, in bytes; `None` if there is no limit.
    pub mtu: Option<u32>,
    /// Guests that get an address by DHCP, in the order of their links; empty without DHCP.
    pub hosts: Vec<Host>,
    /// Addresses of guests whose default route uses another interface. Their replies to other networks would leave
    /// through that interface.
    pub aside: Vec<IpAddr>,
}

impl DesiredNetwork {
    /// Returns the addresses of the bridge, that of IPv4 first. Guests use the first one as name server.
    pub fn gateways(&self) -> impl Iterator<Item = Prefix> + use<> {
        self.address
            .map(|address| Prefix::new(address.address().into(), address.prefix()))
            .into_iter()
            .chain(self.address6)
    }
}

/// Desired state of a tap. It only applies while the tap exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DesiredTap {
    /// Name of the link.
    pub link: String,
    /// ID of the system.
    pub system: Uid,
    /// Name of the system.
    pub system_name: Name,
    /// Name of the interface in the system's spec.
    pub nic: Name,
    /// Number in the link's name.
    pub number: u32,
    /// ID of the network.
    pub network: Uid,
    /// ID of the firewall, if any.
    pub firewall: Option<Uid>,
    /// Addresses that the guest may use as sender.
    pub sender: Sender,
    /// Whether the guest may use any sender address.
    pub is_trusted: bool,
    /// Whether the guest may reach all ports of the nodes and of their storage servers.
    pub has_management: bool,
    /// Whether the interface has a socket instead of a tap.
    pub is_vhost_user: bool,
    /// Whether the system starts without a command, for example with its node.
    pub is_expected: bool,
    /// Whether the network has no address, so that the addresses of the guest are observed.
    pub is_observed: bool,
    /// Limit for each direction in bits per second.
    pub rate: Option<u64>,
    /// Ports that are closed to clients while an update tries the container.
    pub closed: Option<crate::guard::trial::ClosedPorts>,
}

impl DesiredTap {
    /// Returns whether the tap needs its rules against spoofing now. Rules for all stopped systems would make every
    /// change of the table slow. Systems that start with their node get theirs in advance, in one change.
    pub fn needs_rules(&self, observed: &ObservedState) -> bool {
        self.is_expected || observed.link(&self.link).is_some()
    }
}

/// Desired state of a firewall, with the guests behind it.
#[derive(Clone, Debug, PartialEq)]
pub struct DesiredFirewall {
    /// Name of the firewall.
    pub name: Name,
    /// Version of the spec.
    pub version: u64,
    /// The spec.
    pub spec: FirewallSpec,
    /// Bridge and addresses of each interface behind the firewall.
    pub guests: Vec<(String, Vec<IpAddr>)>,
    /// Interfaces that use the firewall but have no known address. Packets from other networks cannot be assigned to
    /// them.
    pub without_address: Vec<String>,
}

/// A port forwarding from the node to a guest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DesiredForward {
    /// The ports.
    pub forward: Forward,
    /// IPv4 address of the guest, if any.
    pub address: Option<Ipv4Addr>,
    /// IPv6 address of the guest, if any.
    pub address6: Option<Ipv6Addr>,
    /// ID of the guest's network.
    pub network: Uid,
    /// Name of the system.
    pub system: Name,
}

/// A network with an invalid spec. Its existing links are not changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RejectedNetwork {
    /// ID of the network.
    pub uid: Uid,
    /// Reason.
    pub reason: String,
}

/// Desired state of this node's networks.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DesiredState {
    /// Firewalls by ID.
    pub firewalls: BTreeMap<Uid, DesiredFirewall>,
    /// Bridges of all valid networks, by network ID.
    pub bridges: BTreeMap<Uid, DesiredBridge>,
    /// Networks for which the node is the gateway, by ID.
    pub networks: BTreeMap<Uid, DesiredNetwork>,
    /// Taps of this node's systems, by link name.
    pub taps: BTreeMap<String, DesiredTap>,
    /// Port forwardings to guests.
    pub forwards: Vec<DesiredForward>,
    /// Networks with an invalid spec.
    pub rejected: Vec<RejectedNetwork>,
    /// Addresses of the guests behind each firewall. By default, only those of the given systems.
    pub members: Members,
    /// Whether the kernel supports connection tracking within bridges. The firewalls are in the `bridge` table then.
    pub tracks_bridges: bool,
    /// DNS domain of the cluster, if this node runs the name servers for it.
    pub domain: Option<HostName>,
    /// Networks whose guests other networks may connect to.
    pub reachable: BTreeSet<Uid>,
    /// Whether this node has an ingress, whose ports are open to guests.
    pub has_ingress: bool,
    /// Addresses of the other nodes, with their ports that are open to guests.
    pub other_nodes: Vec<GuestAccess>,
    /// Ports of storage servers that are closed to guests.
    pub storage_ports: BTreeSet<StoragePort>,
    /// IP versions that are forwarded for guests only, and not between the cards of the host.
    pub own_forwarding: crate::OwnForwarding,
}

impl DesiredState {
    /// Derives the desired state from the specs of the networks and systems on this node.
    pub fn from_specs<'a>(
        firewalls: impl IntoIterator<Item = &'a FirewallInput>,
        networks: impl IntoIterator<Item = &'a NetworkInput>,
        systems: impl IntoIterator<Item = &'a SystemInput>,
    ) -> Self {
        let mut desired = Self::default();
        for FirewallInput { uid, name, version, spec, .. } in firewalls {
            let (name, version, guests, without_address) = (name.clone(), *version, Vec::new(), Vec::new());
            let spec = spec.clone();
            desired.firewalls.insert(*uid, DesiredFirewall { name, version, spec, guests, without_address });
        }
        let mut known = BTreeMap::new();
        for network in networks {
            known.insert(network.name.clone(), network);
            desired.add_network(network);
        }
        for system in systems {
            desired.add_system(system, &known);
        }
        for firewall in desired.firewalls.values() {
            let addresses = firewall.guests.iter().flat_map(|(_bridge, addresses)| addresses.iter().copied());
            desired.members.insert(firewall.name.clone(), addresses.collect());
        }
        desired
    }

    /// Records the addresses that the node has on the bridges of the host behind its networks, because guests cannot use them.
    pub fn note_node_addresses(&mut self, observed: &ObservedState) {
        for bridge in self.bridges.values_mut() {
            let Some(of_host) = observed.host_bridge(bridge.uid) else { continue };
            bridge.node_addresses = of_host.addresses.iter().map(Cidr::address).chain(bridge.shared_address).collect();
            let addresses6 = of_host.addresses6.iter().filter_map(|found| match found.address() {
                IpAddr::V6(address) => Some(address),
                IpAddr::V4(_) => None,
            });
            bridge.node_addresses6 = addresses6.collect();
        }
    }

    /// Whether the bridge `link` belongs to a network in the specs, including networks with an invalid spec.
    pub fn names_bridge(&self, link: &str) -> bool {
        let named = self.bridges.keys().chain(self.rejected.iter().map(|rejected| &rejected.uid));
        named.into_iter().any(|uid| bridge_link(*uid) == link)
    }

    /// Returns the taps of a network, sorted by name.
    pub fn taps_of(&self, network: Uid) -> impl Iterator<Item = &DesiredTap> {
        self.taps.values().filter(move |tap| tap.network == network)
    }

    /// Returns the sysctls that [`plan`](crate::plan) needs, as paths below `/proc/sys`.
    pub fn sysctls(&self) -> BTreeSet<String> {
        let links = self.bridges.values().flat_map(|bridge| {
            [
                crate::no_ipv6_sysctl(&bridge.link),
                crate::own_arp_sysctl(&bridge.link),
                crate::loopback_sysctl(&bridge.link),
            ]
        });
        let common =
            [crate::FORWARDING_SYSCTL, crate::FORWARDING6_SYSCTL, crate::BRIDGE_FILTER_SYSCTL].map(str::to_owned);
        links.chain(common).chain(ipv6::sysctls(self)).collect()
    }

    fn add_network(&mut self, network: &NetworkInput) {
        let NetworkInput { uid, name, version, spec, .. } = network;
        match spec.address.as_deref().map(str::parse::<Cidr>).transpose() {
            Ok(address) => {
                let (link, uplink) = (bridge_link(*uid), spec.uplink.clone());
                let (name, version, firewall) = (name.clone(), *version, spec.firewall.clone());
                let address6 = spec.address6.as_deref().and_then(|text| Prefix::of_bridge6(text).ok());
                let has_ipv6 = address6.is_some();

                let declared = spec.mtu.map(BoundedU32::get);
                // The bridge only connects guests, so no other device determines the MTU.
                let is_alone = uplink.is_none() && spec.vni.is_none() && spec.trunk.is_none();
                let mtu = declared.or_else(|| is_alone.then_some(crate::MTU));
                let vlan = spec.trunk.clone().zip(spec.vlan).map(|(trunk, tag)| (trunk, tag.get()));
                let overlay = spec.vni.map(|vni| DesiredOverlay {
                    vni: vni.get(),
                    encrypt: spec.encrypt,
                    nodes: spec.nodes.clone(),
                    local: None,
                    remotes: BTreeSet::new(),
                    is_led: false,
                    is_cut: false,
                    mtu_max: declared.unwrap_or(crate::MTU),
                    mtu: crate::MTU,
                });
                let bridge = DesiredBridge {
                    uid: *uid,
                    name,
                    version,
                    link,
                    uplink,
                    overlay,
                    vlan,

                    shared_address: spec.shared_address.as_deref().and_then(|text| text.parse().ok()),
                    node_addresses: Vec::new(),
                    node_addresses6: Vec::new(),
                    firewall,
                    has_ipv6,
                    mtu,
                };
                let served = (address.is_some() || has_ipv6).then(|| DesiredNetwork {
                    uid: *uid,
                    name: bridge.name.clone(),
                    version,
                    link: bridge.link.clone(),
                    address,
                    address6,
                    dhcp: spec.dhcp,
                    nat: spec.nat,
                    mtu: declared,
                    hosts: Vec::new(),
                    aside: Vec::new(),
                });
                self.bridges.insert(*uid, bridge);
                self.reachable.extend(spec.reachable.then_some(*uid));
                self.networks.extend(served.map(|served| (*uid, served)));
            }
            Err(error) => {
                self.rejected.push(RejectedNetwork { uid: *uid, reason: format!("its spec's address {error}") });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use acp_wire_model::system::{NicSpec, SlotNumber};

    use super::*;

    fn name(text: &str) -> Name {
        text.parse().expect("a good name")
    }

    fn network(uid: u128, network_name: &str, address: &str, dhcp: bool) -> NetworkInput {
        let spec = NetworkSpec { dhcp, ..NetworkSpec::at(address) };
        NetworkInput {
            uid: Uid::from_u128(uid),
            name: name(network_name),
            version: 1,
            runtime: Default::default(),
            spec,
        }
    }

    fn system(uid: u128, nics: &[(&str, &str, &str)]) -> SystemInput {
        let nic = |(slot, (network, mac, address)): (u32, &(&str, &str, &str))| {
            let nic = NicSpec {
                slot: SlotNumber::new(slot),
                network: Some(name(network)),
                mac: (!mac.is_empty()).then(|| (*mac).to_owned()),
                address: (!address.is_empty()).then(|| (*address).to_owned()),
                firewall: Some(name("web")),
                ..NicSpec::default()
            };
            (name(network), nic)
        };
        let spec = SystemSpec { nics: (1..).zip(nics).map(nic).collect(), ..SystemSpec::on(name("here")) };
        SystemInput { uid: Uid::from_u128(uid), name: name("demo"), version: 1, runtime: Default::default(), spec }
    }

    #[test]
    fn systems_get_taps_and_addresses() {
        let networks = [network(1, "lan", "10.77.0.1/24", true), network(2, "raw", "10.78.0.1/24", false)];
        let nics = [("lan", "52:54:00:00:00:01", "10.77.0.10"), ("raw", "52:54:00:00:00:02", ""), ("gone", "", "")];
        let systems = [system(7, &nics)];
        let desired = DesiredState::from_specs(&[], &networks, &systems);
        let taps: Vec<_> =
            desired.taps.values().map(|tap| (tap.link.as_str(), tap.nic.as_str(), tap.network)).collect();
        let uid = Uid::from_u128;
        assert_eq!(taps, [("acpt00000000070", "lan", uid(1)), ("acpt00000000071", "raw", uid(2))]);
        let hosts = &desired.networks[&uid(1)].hosts;
        assert_eq!(hosts.len(), 1);
        assert_eq!(
            (hosts[0].mac.to_string(), hosts[0].address.expect("an address").to_string()),
            ("52:54:00:00:00:01".into(), "10.77.0.10".into())
        );
        assert!(desired.networks[&uid(2)].hosts.is_empty());
        assert_eq!(desired.taps_of(uid(2)).count(), 1);
    }

    #[test]
    fn only_one_interface_has_the_default_route() {
        let networks = ["a", "b", "c"].map(|name| network(u128::from(name.as_bytes()[0]), name, "10.77.0.1/24", true));
        let nics = [("c", "52:54:00:00:00:01", "10.77.0.10"), ("a", "52:54:00:00:00:02", "10.77.0.11")];
        let mut systems = [system(7, &nics)];
        let aside = |systems: &[SystemInput]| {
            let desired = DesiredState::from_specs(&[], &networks, systems);
            let names = desired.networks.values().filter(|network| !network.aside.is_empty());
            names.map(|network| network.name.to_string()).collect::<Vec<_>>()
        };
        assert_eq!(aside(&systems), ["a"], "that in the first slot has it");
        systems[0].spec.nics.0.get_mut(&name("a")).expect("it is there").default_route = true;
        assert_eq!(aside(&systems), ["c"]);
        systems[0].spec.nics.0.remove(&name("c"));
        assert_eq!(aside(&systems), [""; 0]);
    }

    #[test]
    fn an_address_outside_the_network_is_not_handed_out() {
        for address in ["10.78.0.10", "10.77.0.1", "10.77.0.255", "nonsense"] {
            let systems = [system(7, &[("lan", "52:54:00:00:00:01", address)])];
            let desired = DesiredState::from_specs(&[], &[network(1, "lan", "10.77.0.1/24", true)], &systems);
            assert!(desired.networks[&Uid::from_u128(1)].hosts.is_empty(), "{address}");
        }
    }

    #[test]
    fn an_invalid_spec_is_rejected_but_keeps_its_bridge_name() {
        let desired = DesiredState::from_specs(&[], &[network(1, "lan", "10.77.0.0/24", true)], &[]);
        assert!(desired.networks.is_empty() && desired.names_bridge(&bridge_link(Uid::from_u128(1))));
        assert!(desired.rejected[0].reason.contains("the address of the subnet itself"), "{:?}", desired.rejected);
    }

    #[test]
    fn a_firewall_lists_its_guests_and_interfaces_without_an_address() {
        let firewall = FirewallInput {
            uid: Uid::from_u128(3),
            name: name("web"),
            version: 1,
            runtime: Default::default(),
            spec: FirewallSpec::default(),
        };
        let networks = [network(1, "lan", "10.77.0.1/24", true), network(2, "raw", "10.78.0.1/24", false)];
        let systems = [system(7, &[("lan", "52:54:00:00:00:01", "10.77.0.10"), ("raw", "52:54:00:00:00:02", "")])];
        let desired = DesiredState::from_specs(&[firewall], &networks, &systems);
        let firewall = &desired.firewalls[&Uid::from_u128(3)];
        assert_eq!(firewall.guests[0], (bridge_link(Uid::from_u128(1)), vec![Ipv4Addr::new(10, 77, 0, 10).into()]));
        assert_eq!(desired.members, members(&networks, &systems));
        assert_eq!(firewall.without_address, ["raw of system demo"]);
    }
}
