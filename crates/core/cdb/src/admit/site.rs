//! Validation of addresses on physical networks, where ACP is neither the DHCP server nor the router.
//!
//! **Invariant**: if ACP configures the network of a guest, it accepts only addresses that it can pass on. Otherwise the
//! spoofing protection would expect an address that the guest does not have, and drop all its packets.

use std::net::{IpAddr, Ipv4Addr};

use acp_base::Name;
use acp_wire_model::{
    network::NetworkSpec,
    prefix::Prefix,
    system::{NicSpec, SystemSpec},
};

use super::{Subject, nics};
use crate::{refusal::Refusal, spec::Spec, state::State};

/// Maximum number of DNS servers: the resolver of the C library ignores further ones.
const DNS_MAX: usize = 3;

/// Longest prefix of a subnet that has addresses for a router and a guest.
const PREFIX_LEN_MAX: u8 = 30;

/// Validates the description of the site, and checks that it suits the addresses that guests already have.
pub(super) fn admit_network(state: &State, subject: Subject<'_>, spec: &NetworkSpec) -> Result<(), Refusal> {
    let subnet = subnet(spec)?;
    if subnet.is_none() && (spec.gateway.is_some() || !spec.dns.is_empty()) {
        return Err(Refusal::invalid("subnet: a gateway and DNS servers need a subnet, like 192.168.1.0/24"));
    }
    if let Some((gateway, subnet)) = spec.gateway.as_deref().zip(subnet)
        && !is_host(subnet, parse("gateway", gateway)?)
    {
        return Err(Refusal::invalid(format!("gateway: {gateway} is not the address of a host in {subnet}")));
    }
    if spec.dns.len() > DNS_MAX {
        return Err(Refusal::invalid(format!("dns: guests can use at most {DNS_MAX} servers")));
    }
    spec.dns.iter().try_for_each(|server| parse("dns", server).map(drop))?;
    // Without a subnet before and after, all guests with an address configure it themselves.
    let had_none = matches!(subject.old, Some(Spec::Network(old)) if old.is_physical() && old.subnet.is_none());
    if !spec.is_physical() || (had_none && subnet.is_none()) {
        return Ok(());
    }
    let is_lost = |address: &IpAddr| match address {
        IpAddr::V4(address) => !subnet.is_some_and(|subnet| is_for_guests(spec, subnet, *address)),
        IpAddr::V6(_) => false,
    };
    match state.claims().addresses(subject.name).find(|(address, _holder)| is_lost(address)) {
        Some((address, holder)) => Err(Refusal::precondition(format!(
            "subnet: {} has {address}, so the network needs a subnet in which guests can use that address; or change \
             the address first",
            state.describe(holder)
        ))),
        None => Ok(()),
    }
}

/// Validates the new and changed interfaces of a system on physical networks.
pub(super) fn admit_nics(state: &State, old: Option<&SystemSpec>, spec: &SystemSpec) -> Result<(), Refusal> {
    let is_new = |name: &Name, nic: &NicSpec| {
        old.is_none_or(|old| old.nics.0.get(name) != Some(nic) || old.is_seeded() != spec.is_seeded())
    };
    for (name, nic) in spec.nics.0.iter().filter(|(name, nic)| is_new(name, nic)) {
        let (network, site) = nics::network(state, nic)?;
        if site.is_physical() {
            admit_nic(spec, nic, &network, site).map_err(|refusal| refusal.at(format!("nics.{name}")))?;
        }
    }
    Ok(())
}

fn admit_nic(spec: &SystemSpec, nic: &NicSpec, network: &Name, site: &NetworkSpec) -> Result<(), Refusal> {
    let is_configured = spec.is_container() || spec.is_seeded();
    if !nic.forwards.is_empty() {
        return Err(Refusal::invalid(format!(
            "forwards: network {network} is a physical network, where clients connect to the guest's own address; \
             leave out the port forwarding"
        )));
    }
    if is_configured && nic.address6.is_some() {
        return Err(Refusal::invalid(format!(
            "address6: ACP cannot configure a static IPv6 address on the physical network {network}; leave it out, \
             and the guest gets one from the router of the site"
        )));
    }
    let describe = format!("acpctl network set {network} --subnet SUBNET --gateway ADDRESS --dns ADDRESS");
    match (nic.address.as_deref(), subnet(site)?) {
        (Some(address), Some(subnet)) if !is_for_guests(site, subnet, parse("address", address)?) => {
            Err(Refusal::invalid(format!("address: guests cannot use {address} in {subnet} of network {network}")))
        }
        (Some(address), None) if is_configured => Err(Refusal::precondition(format!(
            "address: the guest cannot get {address}, because the subnet of network {network} is unknown; describe \
             it first: {describe}"
        ))),
        (None, _) if spec.is_container() => Err(Refusal::invalid(format!(
            "address: a container cannot ask the DHCP server of the physical network {network}; give it a static \
             address: --nic {network},address=ADDRESS"
        ))),
        _ => Ok(()),
    }
}

fn subnet(spec: &NetworkSpec) -> Result<Option<Prefix>, Refusal> {
    let Some(text) = &spec.subnet else { return Ok(None) };
    if !spec.is_physical() {
        return Err(Refusal::invalid(
            "subnet: only a network with an uplink or a trunk has one; a private network has an address instead",
        ));
    }
    let is_valid = |subnet: &Prefix| {
        subnet.address().is_ipv4() && (1..=PREFIX_LEN_MAX).contains(&subnet.length()) && subnet.subnet() == *subnet
    };
    let invalid = || Refusal::invalid(format!("subnet: {text:?} is not an IPv4 subnet like 192.168.1.0/24"));
    text.parse().ok().filter(is_valid).map(Some).ok_or_else(invalid)
}

fn parse(field: &str, text: &str) -> Result<Ipv4Addr, Refusal> {
    text.parse().map_err(|_source| Refusal::invalid(format!("{field}: {text:?} is not an IPv4 address")))
}

/// Returns whether an address is in the subnet, and is neither its first nor its last one.
fn is_host(subnet: Prefix, address: Ipv4Addr) -> bool {
    let last = u32::MAX >> subnet.length();
    subnet.contains(address.into()) && (1..last).contains(&(address.to_bits() & last))
}

fn is_for_guests(site: &NetworkSpec, subnet: Prefix, address: Ipv4Addr) -> bool {
    is_host(subnet, address) && site.gateway != Some(address.to_string())
}
