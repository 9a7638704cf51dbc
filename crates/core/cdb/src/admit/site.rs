//! Validation of addresses on physical networks and plain switches, where ACP is neither the DHCP server nor the router.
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

/// Maximum number of search domains, for the same reason.
const SEARCH_MAX: usize = 6;

/// Maximum number of addresses in a range. It limits the search for a free one.
const RANGE_LEN_MAX: u32 = 65_536;

/// The description of a network for one IP version.
struct Site {
    /// End of the names of its fields: empty, or `6`.
    suffix: &'static str,
    subnet: Option<Prefix>,
    gateway: Option<IpAddr>,
    /// The address that the nodes share.
    shared: Option<IpAddr>,
}

impl Site {
    /// Reads and validates the fields for IPv4 and for IPv6.
    fn both(spec: &NetworkSpec) -> Result<[Self; 2], Refusal> {
        Ok([
            Self::read("", spec, spec.subnet.as_deref(), spec.gateway.as_deref())?,
            Self::read("6", spec, spec.subnet6.as_deref(), spec.gateway6.as_deref())?,
        ])
    }

    fn read(
        suffix: &'static str,
        spec: &NetworkSpec,
        subnet: Option<&str>,
        gateway: Option<&str>,
    ) -> Result<Self, Refusal> {
        let is_ipv4 = suffix.is_empty();
        let (version, example, length_max) =
            if is_ipv4 { (4, "192.168.1.0/24", 30) } else { (6, "2001:db8::/64", 126) };
        let Some(text) = subnet else {
            return match gateway {
                Some(_) => Err(Refusal::invalid(format!("subnet{suffix}: a gateway needs a subnet, like {example}"))),
                None => Ok(Self { suffix, subnet: None, gateway: None, shared: None }),
            };
        };
        if spec.is_routed() {
            return Err(Refusal::invalid(format!(
                "subnet{suffix}: only a network with an uplink, a trunk or the address none has one; a private network has an address instead"
            )));
        }
        let is_valid = |subnet: &Prefix| {
            subnet.address().is_ipv4() == is_ipv4
                && (1..=length_max).contains(&subnet.length())
                && subnet.subnet() == *subnet
        };
        let invalid =
            || Refusal::invalid(format!("subnet{suffix}: {text:?} is not an IPv{version} subnet like {example}"));
        let subnet = text.parse().ok().filter(is_valid).ok_or_else(invalid)?;
        let gateway = gateway.map(|text| parse(&format!("gateway{suffix}"), text)).transpose()?;
        // IPv6 routers are often known by their link-local address.
        let is_link_local =
            |gateway: &IpAddr| matches!(gateway, IpAddr::V6(gateway) if !is_ipv4 && gateway.is_unicast_link_local());
        match gateway.filter(|gateway| !is_host(subnet, *gateway) && !is_link_local(gateway)) {
            Some(gateway) => {
                Err(Refusal::invalid(format!("gateway{suffix}: {gateway} is not the address of a host in {subnet}")))
            }
            None => Ok(Self {
                suffix,
                subnet: Some(subnet),
                gateway,
                shared: spec.shared_address.as_ref().and_then(|text| text.parse().ok()),
            }),
        }
    }

    fn is_for_guests(&self, address: IpAddr) -> bool {
        self.subnet.is_some_and(|subnet| is_host(subnet, address))
            && ![self.gateway, self.shared].contains(&Some(address))
    }
}

/// Validates the description of the site, and checks that it suits the addresses that guests already have.
pub(super) fn admit_network(state: &State, subject: Subject<'_>, spec: &NetworkSpec) -> Result<(), Refusal> {
    let sites = Site::both(spec)?;
    if sites.iter().all(|site| site.subnet.is_none()) && !(spec.dns.is_empty() && spec.search.is_empty()) {
        return Err(Refusal::invalid("subnet: DNS servers and search domains need a subnet, like 192.168.1.0/24"));
    } else if spec.dns.len() > DNS_MAX {
        return Err(Refusal::invalid(format!("dns: guests can use at most {DNS_MAX} servers")));
    } else if spec.search.len() > SEARCH_MAX {
        return Err(Refusal::invalid(format!("search: guests can use at most {SEARCH_MAX} domains")));
    }
    spec.dns.iter().try_for_each(|server| parse("dns", server).map(drop))?;
    range(spec, &sites[0])?;
    admit_shared_address(state, subject, spec, &sites[0])?;
    if spec.is_routed() {
        return Ok(());
    }
    let had_none = match subject.old {
        Some(Spec::Network(old)) if !old.is_routed() => [old.subnet.is_none(), old.subnet6.is_none()],
        _ => [false; 2],
    };
    for (address, holder) in state.claims().addresses(subject.name) {
        let version = usize::from(address.is_ipv6());
        // Without a subnet before and after, all guests with an address configure it themselves.
        if !(sites[version].is_for_guests(address) || had_none[version] && sites[version].subnet.is_none()) {
            return Err(Refusal::precondition(format!(
                "subnet{}: {} has {address}, so the network needs a subnet in which guests can use that address; or change \
                 the address first",
                sites[version].suffix,
                state.describe(holder)
            )));
        }
    }
    Ok(())
}

/// Validates the new and changed interfaces of a system on such networks.
pub(super) fn admit_nics(state: &State, old: Option<&SystemSpec>, spec: &SystemSpec) -> Result<(), Refusal> {
    let is_new = |name: &Name, nic: &NicSpec| {
        old.is_none_or(|old| old.nics.0.get(name) != Some(nic) || old.is_seeded() != spec.is_seeded())
    };
    for (name, nic) in spec.nics.0.iter().filter(|(name, nic)| is_new(name, nic)) {
        let (network, site) = nics::network(state, nic)?;
        if !site.is_routed() {
            admit_nic(spec, nic, &network, site).map_err(|refusal| refusal.at(format!("nics.{name}")))?;
        }
    }
    Ok(())
}

fn admit_nic(spec: &SystemSpec, nic: &NicSpec, network: &Name, site: &NetworkSpec) -> Result<(), Refusal> {
    let kind = if site.is_physical() { "physical network" } else { "plain switch" };
    if !nic.forwards.is_empty() {
        return Err(Refusal::invalid(format!(
            "forwards: network {network} is a {kind}, where clients connect to the guest's own address; \
             leave out the port forwarding"
        )));
    }
    for (site, address) in Site::both(site)?.iter().zip([nic.assigned_address(), nic.address6.as_ref()]) {
        let (Some(address), suffix) = (address, site.suffix) else { continue };
        match site.subnet {
            Some(subnet) if !site.is_for_guests(parse("address", address)?) => {
                return Err(Refusal::invalid(format!(
                    "address{suffix}: guests cannot use {address} in {subnet} of network {network}"
                )));
            }
            None if spec.is_container() || spec.is_seeded() => {
                let remedy = match suffix {
                    "" => format!("acpctl network set {network} --subnet SUBNET --gateway ADDRESS --dns ADDRESS"),
                    _ => format!("acpctl network set {network} --subnet6 SUBNET --gateway6 ADDRESS --dns ADDRESS"),
                };
                return Err(Refusal::precondition(format!(
                    "address{suffix}: the guest cannot get {address}, because the subnet of network {network} is unknown; describe \
                     it first: {remedy}"
                )));
            }
            Some(_) | None => {}
        }
    }
    Ok(())
}

/// Chooses an address from the range of a network: the previous one, or else the lowest that no deleted system had.
pub(super) fn choose(
    (network, spec): (&Name, &NetworkSpec),
    previous: Option<Ipv4Addr>,
    is_free: impl Fn(Ipv4Addr) -> bool,
    is_spare: impl Fn(Ipv4Addr) -> bool,
) -> Result<Ipv4Addr, Refusal> {
    let [site, _ipv6] = Site::both(spec)?;
    let range = range(spec, &site)?.ok_or_else(|| {
        Refusal::precondition(format!(
            "address: network {network} has no range to take an address from; set one: acpctl network set {network} --subnet SUBNET --range FIRST-LAST"
        ))
    })?;
    let candidates = previous.filter(|previous| range.contains(previous)).into_iter().chain(range);
    let mut free = candidates.filter(|address| site.is_for_guests((*address).into()) && is_free(*address)).peekable();
    let first = free.peek().copied();
    let full = || Refusal::exhausted(format!("address: all addresses in the range of network {network} are in use"));
    free.find(|address| Some(*address) == previous || !is_spare(*address)).or(first).ok_or_else(full)
}

fn range(spec: &NetworkSpec, site: &Site) -> Result<Option<std::ops::RangeInclusive<Ipv4Addr>>, Refusal> {
    let Some(text) = &spec.range else { return Ok(None) };
    let subnet = site.subnet.ok_or_else(|| Refusal::invalid("subnet: a range needs a subnet, like 192.168.1.0/24"))?;
    let end = |text: &str| text.parse::<Ipv4Addr>().ok().filter(|address| is_host(subnet, (*address).into()));
    let ends = text.split_once('-').and_then(|(first, last)| end(first).zip(end(last)));
    match ends
        .filter(|(first, last)| last.to_bits().checked_sub(first.to_bits()).is_some_and(|span| span < RANGE_LEN_MAX))
    {
        Some((first, last)) => Ok(Some(first..=last)),
        None => Err(Refusal::invalid(format!(
            "range: {text:?} is not FIRST-LAST with at most {RANGE_LEN_MAX} addresses of hosts in {subnet}"
        ))),
    }
}

fn parse(field: &str, text: &str) -> Result<IpAddr, Refusal> {
    text.parse().map_err(|_source| Refusal::invalid(format!("{field}: {text:?} is not an IP address")))
}

/// Returns whether an address is in the subnet, and is neither its first one nor the one for broadcasts.
fn is_host(subnet: Prefix, address: IpAddr) -> bool {
    let is_broadcast = matches!(address, IpAddr::V4(address) if address.to_bits() | !u32::MAX.checked_shr(subnet.length().into()).unwrap_or(0) == u32::MAX);
    subnet.contains(address) && address != subnet.address() && !is_broadcast
}

fn admit_shared_address(state: &State, subject: Subject<'_>, spec: &NetworkSpec, site: &Site) -> Result<(), Refusal> {
    let Some(address) = spec.shared_address.as_deref().map(|text| parse("shared_address", text)).transpose()? else {
        return Ok(());
    };
    let is_node = || state.members().members().values().any(|member| member.address.ip() == address);
    let holder = state.claims().addresses(subject.name).find(|(used, _holder)| *used == address);
    let problem = match (site.subnet.filter(|_| spec.is_physical()), holder) {
        (None, _) => {
            "it needs an uplink or a trunk, and the subnet of the site, like --subnet 192.168.1.0/24".to_owned()
        }
        (Some(subnet), _) if !is_host(subnet, address) => format!("{address} is not the address of a host in {subnet}"),
        (_, Some((_address, holder))) => format!("{} has {address}; choose a free address", state.describe(holder)),
        _ if site.gateway == Some(address) || is_node() => {
            format!("the gateway or a node has {address}; choose a free address")
        }
        _ => return Ok(()),
    };
    Err(Refusal::invalid(format!("shared_address: {problem}")))
}
