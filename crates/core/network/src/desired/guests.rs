//! Desired state derived from the network interfaces of systems: taps, addresses, port forwardings and firewalls.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
};

use acp_base::{Name, Uid};
use acp_wire_model::{
    network::NetworkSpec,
    prefix::Prefix,
    system::{NicSpec, SystemSpec},
};

use super::{DesiredForward, DesiredState, DesiredTap, NetworkInput, SystemInput};
use crate::{
    Mac,
    dhcp::Host,
    firewall::Members,
    guard::{Sender, trial::ClosedPorts},
    link::tap_link,
};

impl DesiredState {
    pub(super) fn add_system(&mut self, system: &SystemInput, networks: &BTreeMap<Name, &NetworkInput>) {
        let default = default_nic(&system.spec, |name| networks.get(name).map(|network| &network.spec));
        for (nic_name, nic) in &system.spec.nics.0 {
            let uid = nic.network.as_ref().and_then(|network| Some(&networks.get(network)?.uid));
            let (Some(uid), Some((number, link))) = (uid, tap_of(system.uid, nic)) else { continue };
            let sender = sender(nic, self.networks.get(uid).and_then(|network| network.address6));
            let mut tap = DesiredTap {
                link: link.clone(),
                system: system.uid,
                system_name: system.name.clone(),
                nic: nic_name.clone(),
                number,
                network: *uid,
                firewall: None,
                sender: sender.clone(),
                is_trusted: nic.trusted,
                has_management: nic.management,
                is_vhost_user: nic.is_vhost_user(),
                is_expected: system.spec.autostart || system.runtime.is_on(),
                is_observed: !nic.is_vhost_user()
                    && nic
                        .network
                        .as_ref()
                        .and_then(|name| networks.get(name))
                        .is_some_and(|network| !network.spec.is_routed()),
                rate: nic.rate.map(|rate| rate.bits_per_s()),
                closed: system.runtime.trial.as_ref().map(|trial| ClosedPorts::new(trial, nic)),
            };
            let Some(bridge) = self.bridges.get(uid) else {
                self.taps.insert(link, tap);
                continue;
            };
            let network = self.networks.get_mut(uid);
            let is_guest = |address: &Ipv4Addr| {
                network.as_ref().is_none_or(|network| network.address.is_some_and(|subnet| subnet.is_guest(*address)))
            };
            let address = sender.address.filter(is_guest);
            let has_address = address.is_some()
                || network.as_ref().is_some_and(|network| network.address.is_none()) && sender.address6.is_some();
            let name = nic.firewall.as_ref().or(bridge.firewall.as_ref());
            if let Some((uid, firewall)) = self.firewalls.iter_mut().find(|(_, firewall)| name == Some(&firewall.name))
            {
                tap.firewall = Some(*uid);
                let addresses = address.map(IpAddr::V4).into_iter().chain(sender.address6.map(IpAddr::V6)).collect();
                firewall.guests.push((bridge.link.clone(), addresses));
                if !has_address {
                    firewall.without_address.push(format!("{nic_name} of system {}", system.name));
                }
            }
            self.taps.insert(link, tap);
            // On a physical network, guests are reachable without port forwarding.
            let Some(network) = network else { continue };
            for forward in nic.forwards.0.values().copied().filter(|_forward| has_address) {
                let (network, system) = (*uid, system.name.clone());
                let address6 = sender.address6;
                self.forwards.push(DesiredForward { forward, address, address6, network, system });
            }
            let is_aside = network.nat && default.is_some_and(|default| default != nic_name);
            if is_aside {
                network.aside.extend(address.map(IpAddr::V4).into_iter().chain(sender.address6.map(IpAddr::V6)));
            }
            if let Some(mac) = sender.mac.filter(|_| network.dhcp && has_address) {
                let (address6, name) = (sender.address6, system.name.clone());
                network.hosts.push(Host { mac, address, address6, is_aside, name });
            }
        }
    }
}

/// Returns the interface with the default route of a guest: the one declared as such, otherwise the first one whose
/// network has a route to the outside, by NAT or by a physical router. A network with only IPv6 comes last.
pub fn default_nic<'a, 'b>(
    system: &'a SystemSpec,
    network: impl Fn(&Name) -> Option<&'b NetworkSpec>,
) -> Option<&'a Name> {
    let leads_out = |nic: &NicSpec| {
        let spec = nic.network.as_ref().and_then(&network);
        spec.is_some_and(|spec| {
            if spec.is_routed() {
                spec.nat
            } else {
                !nic.is_bare() && (spec.is_physical() || spec.gateway.is_some() || nic.default_route)
            }
        })
    };
    let leading = system.nics.0.iter().filter(|(_name, nic)| leads_out(nic));
    let has_only_ipv6 = |nic: &NicSpec| {
        nic.network.as_ref().and_then(&network).is_some_and(|spec| spec.is_routed() && spec.address.is_none())
    };
    leading.min_by_key(|(_name, nic)| (!nic.default_route, has_only_ipv6(nic), nic.slot)).map(|(name, _nic)| name)
}

/// Returns the addresses of an interface. `subnet6` is the IPv6 subnet of its network.
pub fn sender(nic: &NicSpec, subnet6: Option<Prefix>) -> Sender {
    let mac: Option<Mac> = nic.mac.as_deref().and_then(|text| text.parse().ok());
    let address = nic.address.as_deref().and_then(|text| text.parse().ok());
    Sender { mac, address, address6: nic.address6(subnet6) }
}

/// Returns the addresses of the guests behind each firewall, on all nodes.
pub fn members<'a>(networks: &[NetworkInput], systems: impl IntoIterator<Item = &'a SystemInput>) -> Members {
    let mut members = Members::new();
    let nics = systems.into_iter().flat_map(|system| system.spec.nics.0.values());
    for nic in nics {
        let network = networks.iter().find(|network| nic.network.as_ref() == Some(&network.name));
        let network = network.map(|network| &network.spec);
        let firewall = nic.firewall.as_ref().or_else(|| network?.firewall.as_ref());
        let Some(firewall) = firewall else { continue };
        let subnet6 = network.and_then(|network| Prefix::of_bridge6(network.address6.as_deref()?).ok());
        let Sender { address, address6, .. } = sender(nic, subnet6);
        let addresses = address.map(IpAddr::V4).into_iter().chain(address6.map(IpAddr::V6));
        members.entry(firewall.clone()).or_default().extend(addresses);
    }
    members
}

/// Returns the number and the link name of an interface's tap.
pub fn tap_of(system: Uid, nic: &NicSpec) -> Option<(u32, String)> {
    let number = nic.slot?.get().checked_sub(1)?;
    Some((number, tap_link(system, number)?))
}
