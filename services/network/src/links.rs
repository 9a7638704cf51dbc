//! Links of the node that a network can use as its uplink.

use std::{fs, path::Path};

use acp_core_network::{BRIDGE_PREFIX, DesiredBridge, DesiredState, LinkKind, ObservedLink};
use acp_wire_model::node::NodeLink;

use crate::observe::Observation;

/// Maximum number of reported links: more than a host has network cards. Other programs may create a link for each of
/// their guests.
const LINKS_MAX: usize = 32;

/// Maximum number of reported addresses of a link.
const ADDRESSES_MAX: usize = 16;

/// Returns the links to the outside, with their current users.
pub(crate) fn of_node(desired: &DesiredState, seen: &Observation) -> Vec<NodeLink> {
    let links = seen.observed.links.iter().filter(|link| leads_outside(link));
    let described = links.take(LINKS_MAX).map(|link| NodeLink {
        link: link.name.clone(),
        carrier: seen.carriers.contains(&link.index),
        speed_mbit: speed(link),
        used_by: user(link, desired, seen),
        mtu: link.mtu,
        addresses: link
            .addresses
            .iter()
            .map(ToString::to_string)
            .chain(link.addresses6.iter().map(ToString::to_string))
            .take(ADDRESSES_MAX)
            .collect(),
        manager: None,
    });
    described.collect()
}

fn leads_outside(link: &ObservedLink) -> bool {
    let is_wire = match &link.kind {
        // A bridge of the host leads to whatever is attached to it.
        LinkKind::Bridge => true,
        LinkKind::Tap | LinkKind::Unknown => false,
        LinkKind::Other(kind) => ["physical", "bond", "team", "vlan", "veth"].contains(&kind.as_str()),
    };
    let is_internal = ["acpq", "acp-probe", BRIDGE_PREFIX].iter().any(|prefix| link.name.starts_with(prefix));
    is_wire
        && !is_internal
        && !link.is_ours()
        && link.bridge_network().is_none()
        && link.name != "lo"
        && link.mac.is_some()
}

fn user(link: &ObservedLink, desired: &DesiredState, seen: &Observation) -> String {
    let master = link.master.and_then(|master| seen.observed.links.iter().find(|link| link.index == master));
    let is_behind = |bridge: &&DesiredBridge| {
        seen.observed
            .host_bridge(bridge.uid)
            .is_some_and(|of_host| [Some(link.index), link.master].contains(&Some(of_host.index)))
    };
    if let Some(bridge) = desired.bridges.values().find(is_behind) {
        return format!("network {}", bridge.name);
    }
    match master {
        Some(master) => {
            let bridge = desired.bridges.values().find(|bridge| bridge.link == master.name);
            bridge.map_or_else(|| format!("link {}", master.name), |bridge| format!("network {}", bridge.name))
        }
        None if link.addresses.is_empty() => String::new(),
        None => "this node".to_owned(),
    }
}

/// Returns the speed that the network card reports. `/sys` shows the host's network namespace, in which another link
/// may have the same name, so the addresses are compared.
fn speed(link: &ObservedLink) -> Option<u32> {
    let directory = Path::new("/sys/class/net").join(&link.name);
    let read = |name: &str| fs::read_to_string(directory.join(name)).ok();
    let is_same = read("address")?.trim() == link.mac?.to_string();
    read("speed")?.trim().parse().ok().filter(|speed| is_same && *speed > 0)
}
