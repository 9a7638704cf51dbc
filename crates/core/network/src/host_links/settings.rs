//! Addresses, routes, DNS servers and the MTU in the file of a link.

use std::net::IpAddr;

use acp_wire_api::network::SetLinkRequest;
use acp_wire_model::prefix::Prefix;

use super::{Host, HostLink, LinkFiles, NOTES, UnitFile};

/// Keys of `[Network]` that put other links on top of this one, or this one into another.
const STRUCTURE: [&str; 9] =
    ["Bond", "Bridge", "VLAN", "MACVLAN", "MACVTAP", "IPVLAN", "VXLAN", "Tunnel", "PrimarySlave"];

/// Maximum number of addresses or DNS servers in a request.
const VALUES_MAX: usize = 16;

/// Returns whether a key describes the link itself, and does not move to its bond or bridge.
pub(super) fn stays_with_link(section: &str, key: &str) -> bool {
    match section {
        "Match" | "SR-IOV" | NOTES => true,
        "Link" => key != "RequiredForOnline",
        "Network" => STRUCTURE.contains(&key),
        _ => false,
    }
}

fn uses_dhcp(file: &UnitFile) -> bool {
    file.get("Network", "DHCP").is_some_and(|value| !["no", "false", "0", "off"].contains(&value))
}

/// Returns the static addresses in a file.
pub(super) fn addresses(file: &UnitFile) -> impl Iterator<Item = Prefix> {
    file.all("Network", "Address").chain(file.all("Address", "Address")).filter_map(|text| text.parse().ok())
}

pub(super) fn has_addresses(file: &UnitFile) -> bool {
    uses_dhcp(file) || addresses(file).next().is_some() || file.get("Network", "IPv6AcceptRA") == Some("yes")
}

/// Returns the settings that a link has under its manager.
fn present(link: &HostLink) -> UnitFile {
    let mut file = link.source.as_ref().map_or_else(|| link.live.to_file(), |(_path, source)| source.clone());
    file.remove_sections("Match", |_section| true);
    link.live.keep_leases(&mut file);
    file
}

/// Returns a number that changes with the content of a file.
pub(super) fn checksum(file: &UnitFile) -> String {
    format!("{:x}", acp_base::fnv1a(file.to_string().bytes()))
}

/// Returns the first file of a link that ACP takes over.
pub(super) fn adopted(name: &str, link: &HostLink) -> UnitFile {
    let mut file = UnitFile::default();
    match &link.permanent_mac {
        Some(mac) => file.add("Match", "PermanentMACAddress", mac),
        None => file.add("Match", "Name", name),
    }
    file.append(present(link));
    file.add(NOTES, "Previous", link.manager.name());
    if let Some((path, source)) = &link.source {
        file.add(NOTES, "Source", path);
        file.add(NOTES, "Checksum", checksum(source));
    }
    link.live.commands(link.manager).iter().for_each(|line| file.add(NOTES, "Restore", line));
    file
}

/// Applies a request to a link. The addresses go to its bond or bridge, and the MTU to all of them.
pub(super) fn apply(host: &Host, files: &mut LinkFiles, link: &str, request: &SetLinkRequest) -> Result<(), String> {
    let (top, stack) = (files.top(link), files.stack(link));
    if request.addresses.len().max(request.dns.len()) > VALUES_MAX {
        return Err(format!("give at most {VALUES_MAX} addresses and DNS servers"));
    }
    if request.copy_again {
        let card =
            stack.iter().find_map(|name| Some((name, host.links.get(name).filter(|card| card.source.is_some())?)));
        let (name, card) = card.ok_or_else(|| format!("copy_again: {link} had no file of networkd or netplan"))?;
        files.file(&top).take(|section, key, _value| !stays_with_link(section, key));
        files.file(&top).append(present(card).take(|section, key, _value| !stays_with_link(section, key)));
        card.source.iter().for_each(|(_path, source)| files.file(name).set(NOTES, "Checksum", checksum(source)));
    }
    let file = files.file(&top);
    let had_dhcp = uses_dhcp(file);
    set_addresses(file, &request.addresses)?;
    let gateway = stack.iter().filter_map(|name| host.links.get(name)).find_map(|link| link.live.gateway());
    match (&request.gateway, gateway) {
        (Some(gateway), _) => set_gateway(file, gateway)?,
        (None, Some(gateway)) if had_dhcp && !uses_dhcp(file) => {
            return Err(format!(
                "gateway: without DHCP, {link} would lose its gateway; add --gateway {gateway}, or --gateway none"
            ));
        }
        (None, _) => {}
    }
    if !request.dns.is_empty() {
        file.remove("Network", "DNS");
        file.set("DHCPv4", "UseDNS", "no");
    }
    for server in &request.dns {
        file.add("Network", "DNS", parse("dns", server)?);
    }
    if let Some(mtu) = request.mtu {
        stack.iter().for_each(|link| files.file(link).set("Link", "MTUBytes", mtu.get()));
        // A VLAN cannot have a larger MTU than the link below it.
        let is_below = |file: &UnitFile| file.all("Network", "VLAN").any(|vlan| stack.iter().any(|link| link == vlan));
        let below = files.networks.iter().find(|(_name, file)| is_below(file)).map(|(name, _file)| name.clone());
        if let Some(below) = below.filter(|name| host.links.get(name).is_none_or(|link| link.live.mtu < mtu.get())) {
            files.stack(&below).iter().for_each(|link| files.file(link).set("Link", "MTUBytes", mtu.get()));
        }
    }
    Ok(())
}

fn parse(field: &str, text: &str) -> Result<IpAddr, String> {
    let address = text.parse().ok().filter(is_unicast);
    address.ok_or_else(|| format!("{field}: {text:?} is not the IP address of a host"))
}

fn is_unicast(address: &IpAddr) -> bool {
    !address.is_unspecified() && !address.is_multicast()
}

/// Returns whether it is the first or the last address of an IPv4 subnet. A subnet with two addresses uses both (RFC 3021).
fn is_reserved(prefix: Prefix) -> bool {
    let IpAddr::V4(address) = prefix.address() else { return false };
    let host_bits = u32::MAX.checked_shr(prefix.length().into()).unwrap_or(0);
    host_bits > 1 && [0, host_bits].contains(&(address.to_bits() & host_bits))
}

fn set_addresses(file: &mut UnitFile, words: &[String]) -> Result<(), String> {
    if words.is_empty() {
        return Ok(());
    }
    file.take(|section, key, _value| {
        section == "Address" || section == "Network" && ["Address", "DHCP", "LinkLocalAddressing"].contains(&key)
    });
    for word in words {
        match word.as_str() {
            "none" if words.len() == 1 => {
                file.take(|section, key, _value| !stays_with_link(section, key));
            }
            "dhcp" => {
                file.set("Network", "DHCP", "ipv4");
                remove_gateways(file, Some(true));
            }
            text => {
                let is_host = |prefix: &Prefix| {
                    is_unicast(&prefix.address()) && !prefix.address().is_loopback() && prefix.length() > 0
                };
                let address = text.parse().ok().filter(|prefix| text.contains('/') && is_host(prefix));
                let address = address
                    .ok_or_else(|| format!("addresses: {text:?} is not like 10.9.0.1/24, dhcp, or only none"))?;
                if is_reserved(address) {
                    return Err(format!(
                        "addresses: {text} is the address of the subnet itself, or its broadcast address"
                    ));
                }
                file.add("Network", "Address", address);
            }
        }
    }
    Ok(())
}

/// Removes the default routes of IPv4, of IPv6, or of both.
fn remove_gateways(file: &mut UnitFile, is_ipv4: Option<bool>) {
    let is_meant = |gateway: &str| is_ipv4.is_none_or(|is_ipv4| is_ipv4 != gateway.contains(':'));
    file.take(|section, key, value| (section, key) == ("Network", "Gateway") && is_meant(value));
    file.remove_sections("Route", |route| {
        route.get("Route", "Destination").is_none_or(|to| to.ends_with("/0"))
            && route.get("Route", "Gateway").is_some_and(is_meant)
    });
}

fn set_gateway(file: &mut UnitFile, text: &str) -> Result<(), String> {
    let gateway = (text != "none").then(|| parse("gateway", text)).transpose()?;
    remove_gateways(file, gateway.map(|gateway| gateway.is_ipv4()));
    if uses_dhcp(file) && gateway.is_none_or(|gateway| gateway.is_ipv4()) {
        file.set("DHCPv4", "UseGateway", "no");
    }
    let Some(gateway) = gateway else { return Ok(()) };
    let is_link_local = matches!(gateway, IpAddr::V6(address) if address.is_unicast_link_local());
    if !is_link_local
        && !uses_dhcp(file)
        && !addresses(file).any(|own| own.contains(gateway) && own.address() != gateway)
    {
        return Err(format!(
            "gateway: {gateway} is not another host in a subnet of the link; give its address too, with --address"
        ));
    }
    file.add("Network", "Gateway", gateway);
    Ok(())
}

/// Adds the keys that follow from the others.
pub(super) fn complete(files: &mut LinkFiles) {
    for file in files.networks.values_mut() {
        let is_port = file.get("Network", "Bond").or(file.get("Network", "Bridge")).is_some();
        if is_port || !has_addresses(file) {
            // The network service makes such a link a port of a network's bridge.
            file.set("Network", "KeepMaster", if is_port { "no" } else { "yes" });
            file.set("Network", "LinkLocalAddressing", "no");
            file.set("Link", "RequiredForOnline", "no");
        } else {
            file.remove("Network", "KeepMaster");
        }
        if uses_dhcp(file) {
            file.set("DHCPv4", "SendRelease", "no");
        } else {
            file.set("Network", "ConfigureWithoutCarrier", "yes");
        }
    }
}
