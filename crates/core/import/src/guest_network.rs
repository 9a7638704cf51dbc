//! Finds the network interfaces in the configuration files of a Linux guest, and writes the udev rule that keeps their names.
//!
//! Linux names an interface after its place on the PCI bus, which differs between platforms. Without the rule, the
//! configuration of `ens192` applies to nothing, and the guest has no network.

use std::{collections::BTreeMap, net::Ipv4Addr};

use serde::{Deserialize, Serialize};

/// Configuration files of ifupdown, Netplan, Red Hat, SUSE, `NetworkManager` and systemd-networkd.
pub const PATTERNS: [&str; 7] = [
    "/etc/network/interfaces",
    "/etc/network/interfaces.d/*",
    "/etc/netplan/*.yaml",
    "/etc/sysconfig/network-scripts/ifcfg-*",
    "/etc/sysconfig/network/ifcfg-*",
    "/etc/NetworkManager/system-connections/*",
    "/etc/systemd/network/*.network",
];

/// Path of the rule in the guest.
pub const RULE_PATH: &str = "/etc/udev/rules.d/70-acp-import.rules";

/// Number in the name of the first interface on Proxmox VE: `net0` is `ens18` or `enp6s18`.
const PROXMOX_FIRST: usize = 18;

/// Slot of the first PCI Express card of VMware.
const VMWARE_FIRST: usize = 160;

/// An interface that the guest configures.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuestInterface {
    /// Name, like `ens192`.
    pub name: String,
    /// First static IPv4 address.
    pub address: Option<Ipv4Addr>,
}

/// Assigns the interfaces in these files, given with their paths, to the positions of the network cards. `by_slot` has
/// for each card the name that follows from its old slot, if that is known.
///
/// # Errors
/// If the files name more interfaces than there are cards, or one in another slot. The text is for the user.
pub fn assign(
    files: &[(String, Vec<String>)],
    by_slot: &[Option<String>],
) -> Result<BTreeMap<usize, GuestInterface>, String> {
    let count = by_slot.len();
    let mut found: Vec<GuestInterface> = Vec::new();
    for interface in files.iter().flat_map(|(path, lines)| read(path, lines)) {
        match found.iter_mut().find(|known| known.name == interface.name) {
            Some(known) => known.address = known.address.or(interface.address),
            None => found.push(interface),
        }
    }
    // Images often contain a configuration for eth0 that was never used.
    if found.len() > count && found.iter().any(|interface| !interface.name.starts_with("eth")) {
        found.retain(|interface| !interface.name.starts_with("eth"));
    }
    // VMware fills the first function of each bridge before the second one: ens192, ens224, ens256, ens161.
    let function = |name: &str| {
        name.strip_prefix("ens")?.parse::<usize>().ok().filter(|slot| *slot >= VMWARE_FIRST).map(|slot| slot % 32)
    };
    found.sort_by_key(|interface| (function(&interface.name), numbers(&interface.name)));
    if found.len() > count {
        let names: Vec<&str> = found.iter().map(|interface| interface.name.as_str()).collect();
        return Err(format!("it configures more interfaces than the machine has ({})", names.join(", ")));
    }
    let is_known = by_slot.iter().all(|name| name.as_ref().is_some_and(|name| !name.is_empty()));
    if is_known && found.iter().any(|interface| interface.name.starts_with("ens")) {
        let place =
            |interface: GuestInterface| match by_slot.iter().position(|name| name.as_ref() == Some(&interface.name)) {
                Some(position) => Ok((position, interface)),
                None => Err(format!("it configures {}, but the machine has no card in that slot", interface.name)),
            };
        return found.into_iter().map(place).collect();
    }
    let position =
        |interface: &GuestInterface| match (interface.name.strip_prefix("eth"), numbers(&interface.name).last()) {
            (Some(number), _) => number.parse().ok(),
            (None, number) => number?.checked_sub(PROXMOX_FIRST),
        };
    let placed = found.iter().filter_map(|interface| Some((position(interface)?, interface.clone())));
    let placed: BTreeMap<usize, GuestInterface> = placed.filter(|(position, _interface)| *position < count).collect();
    Ok(if placed.len() == found.len() { placed } else { found.into_iter().enumerate().collect() })
}

/// Returns the rule for interfaces with these MAC addresses and names.
pub fn rule<'a>(names: impl IntoIterator<Item = (&'a str, &'a str)>) -> Vec<String> {
    // Bridges and VLANs have the same MAC address, but no driver.
    let line = |(mac, name)| {
        format!(r#"SUBSYSTEM=="net", ACTION=="add", DRIVERS=="?*", ATTR{{address}}=="{mac}", NAME="{name}""#)
    };
    let about = "# Written by the import into ACP: the network interfaces keep their old names.".to_owned();
    std::iter::once(about).chain(names.into_iter().map(line)).collect()
}

/// Lists the interfaces of one file. An address belongs to the interface before it, or to the only one.
fn read(path: &str, lines: &[String]) -> Vec<GuestInterface> {
    let is_old_copy = path.ends_with('~') || crate::has_extension(path, &["bak", "old", "orig", "rpmsave", "dpkg-old"]);
    if is_old_copy {
        return Vec::new();
    }
    // SUSE has the name only there. In other file names, it is a label that may be outdated.
    let title = path.rsplit_once("/network/ifcfg-").map_or("", |(_directory, name)| name);
    let (mut found, mut early): (Vec<GuestInterface>, _) = (Vec::new(), None);
    for line in std::iter::once(title).chain(lines.iter().map(String::as_str)) {
        let line = line.split('#').next().unwrap_or_default().trim_start_matches([' ', '\t', '-']);
        let key = line.split(|c: char| !c.is_ascii_alphabetic()).next().unwrap_or_default().to_ascii_lowercase();
        // These keys of NetworkManager contain the label of a connection.
        if key == "id" || line.starts_with("NAME=") {
            continue;
        }
        let names = line.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| is_interface(word));
        found.extend(names.map(|name| GuestInterface { name: name.to_owned(), address: None }));
        let place = found.last_mut().map_or(&mut early, |interface| &mut interface.address);
        *place = place.or_else(|| address(&key, line));
    }
    if let ([only], Some(_)) = (found.as_mut_slice(), early) {
        only.address = early;
    }
    found
}

/// Returns the address that a line assigns. Netplan also lists name servers under `addresses`, but without a prefix length.
fn address(key: &str, line: &str) -> Option<Ipv4Addr> {
    let word = line.split(|c: char| !c.is_ascii_digit() && !matches!(c, '.' | '/')).find(|word| word.contains('.'))?;
    let is_assignment = matches!(key, "address" | "ipaddr") || (matches!(key, "addresses" | "") && word.contains('/'));
    let address: Ipv4Addr = word.split('/').next()?.parse().ok()?;
    (is_assignment && !address.is_loopback()).then_some(address)
}

/// Returns whether Linux gives such a name to an Ethernet card by its place.
fn is_interface(word: &str) -> bool {
    let letters: String = word.chars().filter(|c| !c.is_ascii_digit()).collect();
    let is_known = ["eth", "eno", "ens", "ensf", "enps", "enpsf", "enX"].contains(&letters.as_str());
    is_known && word.len() < 16 && word.ends_with(|c: char| c.is_ascii_digit()) && word.starts_with(&letters[..3])
}

fn numbers(name: &str) -> Vec<usize> {
    name.split(|c: char| !c.is_ascii_digit()).filter_map(|digits| digits.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assigned(files: &[(&str, &str)], count: usize) -> String {
        in_slots(files, &vec![None; count])
    }

    fn in_slots(files: &[(&str, &str)], by_slot: &[Option<String>]) -> String {
        let own = |(path, text): &(&str, &str)| ((*path).to_owned(), text.lines().map(str::to_owned).collect());
        let show = |(position, GuestInterface { name, address })| match address {
            Some(address) => format!("{position} {name} {address}"),
            None => format!("{position} {name}"),
        };
        let found = assign(&files.iter().map(own).collect::<Vec<_>>(), by_slot);
        found.map_or_else(|reason| reason, |found| found.into_iter().map(show).collect::<Vec<_>>().join(", "))
    }

    #[test]
    fn names_and_addresses_are_found_in_each_format() {
        let debian = "auto lo\niface lo inet loopback\n# iface eth9 inet dhcp\nallow-hotplug ens224 ens192\n\
            iface ens224 inet dhcp\niface ens192 inet static\n\tgateway 10.0.0.1\n\taddress 10.0.0.17/24";
        assert_eq!(assigned(&[("/etc/network/interfaces", debian)], 2), "0 ens192 10.0.0.17, 1 ens224");
        let netplan = "ethernets:\n  enp0s10:\n    dhcp4: true\n  enp0s3:\n    nameservers:\n      addresses: [1.1.1.1]\n    \
            routes:\n    - to: 10.9.0.0/16\n    addresses:\n    - \"10.0.0.5/24\"";
        assert_eq!(assigned(&[("/etc/netplan/a.yaml", netplan)], 2), "0 enp0s3 10.0.0.5, 1 enp0s10");
        let red_hat = "IPADDR=10.0.0.6\nNAME=\"System eth0\"\nDEVICE=ens160";
        assert_eq!(assigned(&[("/etc/sysconfig/network-scripts/ifcfg-eth0", red_hat)], 2), "0 ens160 10.0.0.6");
        assert_eq!(assigned(&[("/etc/sysconfig/network/ifcfg-eth0", "IPADDR='10.0.0.7/24'")], 1), "0 eth0 10.0.0.7");
        let manager = "id=ens33\ninterface-name=enp1s0\n[ipv4]\naddress1=10.0.0.8/24,10.0.0.1";
        assert_eq!(assigned(&[("/etc/NetworkManager/system-connections/a", manager)], 1), "0 enp1s0 10.0.0.8");
        assert_eq!(assigned(&[("/etc/systemd/network/a.network", "Name=en*\nAddress=10.0.0.9/24")], 1), "");
    }

    #[test]
    fn names_follow_the_slots_of_vmware() {
        let file = |text| [("/etc/network/interfaces", text)];
        let slots = ["1184", "192", "224", "256"].map(crate::vmx::interface_name);
        assert_eq!(in_slots(&file("auto ens161 ens192 ens256"), &slots), "0 ens161, 1 ens192, 3 ens256");
        assert!(in_slots(&file("auto ens160"), &slots).contains("no card in that slot"));
        assert_eq!(assigned(&file("auto ens161 ens192 ens224 ens256"), 4), "0 ens192, 1 ens224, 2 ens256, 3 ens161");
    }

    #[test]
    fn interface_names_are_assigned_only_when_unambiguous() {
        let file = |text| [("/etc/network/interfaces", text)];
        assert_eq!(assigned(&file("auto ens19"), 2), "1 ens19");
        assert_eq!(assigned(&file("auto eth1"), 3), "1 eth1");
        assert_eq!(assigned(&file("auto ens19"), 1), "0 ens19");
        assert_eq!(assigned(&file("auto eth0 ens18"), 1), "0 ens18");
        assert!(assigned(&file("auto ens33 ens192"), 1).contains("more interfaces"));
    }
}
