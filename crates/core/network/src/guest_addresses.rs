//! Addresses that guests use on networks where ACP does not assign them. The kernel collects the senders on each tap in a set.
//!
//! **Invariant**: a guest can lie, so these addresses are only shown. No rule of a packet filter depends on them.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

use acp_base::BootInstant;
use acp_wire_model::network::AddressProblem;
use serde_json::{Value, json};

use crate::{
    BRIDGE_FAMILY, DesiredState, DesiredTap, ObservedState, TABLE_NAME,
    expressions::{any_of, chain, equals, hook, matches, meta, payload, rule},
    guard::lead,
    nft::commands,
};

/// Before the protection against spoofing, which drops the packets of a guest with a wrong address.
const PRIORITY: i32 = -310;

/// Maximum number of addresses of one interface.
const ADDRESSES_MAX: usize = 16;

/// Time for which the kernel keeps an address. DHCP clients repeat their requests at least every 64 s.
const KEPT_S: u32 = 90;

/// An address is forgotten if the guest has only used others of the same IP version for this long.
const REPLACED_AFTER: Duration = Duration::from_secs(600);

/// Sender of a DHCP request from a guest without an address.
const NO_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

/// Senders by the names of their taps.
pub type Senders = BTreeMap<String, BTreeSet<IpAddr>>;

/// Returns the sets and rules for the table `bridge acp`.
pub(crate) fn rules(desired: &DesiredState, observed: &ObservedState) -> Vec<Value> {
    let taps: Vec<&DesiredTap> =
        desired.taps.values().filter(|tap| tap.is_observed && tap.needs_rules(observed)).collect();
    if taps.is_empty() {
        return Vec::new();
    }
    let mut commands = vec![hook(BRIDGE_FAMILY, "observe", "prerouting", "filter", PRIORITY)];
    commands.extend(taps.iter().flat_map(|tap| of_tap(tap)));
    commands.push(lead(
        "observe",
        "iifname",
        taps.iter().map(|tap| (tap.link.clone(), format!("{}_senders", tap.link))),
    ));
    commands
}

fn of_tap(tap: &DesiredTap) -> Vec<Value> {
    let (name, link) = (format!("{}_senders", tap.link), &tap.link);
    let set = |version: u8| {
        json!({ "add": { "set": {
            "family": BRIDGE_FAMILY, "table": TABLE_NAME, "name": format!("{link}_{version}"), "type": format!("ipv{version}_addr"),
            "size": ADDRESSES_MAX, "flags": ["timeout"], "timeout": KEPT_S,
        } } })
    };
    let note = |version: u8, sender: Value, conditions: &[Value]| {
        let update = json!({ "set": { "op": "update", "elem": sender, "set": format!("@{link}_{version}") } });
        rule(BRIDGE_FAMILY, &name, "addresses of the guest", json!([conditions, &[update]].concat()))
    };
    let (arp, ip, ip6) = (payload("arp", "saddr ip"), payload("ip", "saddr"), payload("ip6", "saddr"));
    let is_discovery = equals(payload("icmpv6", "type"), any_of(["nd-neighbor-solicit", "nd-neighbor-advert"]));
    // Other packets prove nothing, because a router also sends those of others.
    let is_for_all = || equals(meta("pkttype"), any_of(["broadcast", "multicast"]));
    vec![
        set(4),
        set(6),
        chain(BRIDGE_FAMILY, &name),
        note(4, arp.clone(), &[matches("!=", arp, json!("0.0.0.0"))]),
        note(4, ip.clone(), &[equals(payload("udp", "dport"), json!(67))]),
        note(4, ip.clone(), &[is_for_all(), matches("!=", ip, json!("0.0.0.0"))]),
        note(6, ip6.clone(), &[is_discovery]),
        note(6, ip6, &[is_for_all()]),
    ]
}

/// Reads the recent senders from the output of `nft -j list table`.
pub fn senders(listing: &Value) -> Senders {
    let mut senders = Senders::new();
    for set in commands(listing).map(|object| &object["set"]) {
        let Some((link, _version)) = set["name"].as_str().and_then(|name| name.split_once('_')) else { continue };
        let elements = set["elem"].as_array().into_iter().flatten();
        let addresses = elements.filter_map(|element| element["elem"]["val"].as_str()?.parse::<IpAddr>().ok());
        senders.entry(link.to_owned()).or_default().extend(addresses);
    }
    senders
}

/// The addresses of each tap by its index, with the time of their last use. The kernel forgets those of an idle guest.
#[derive(Debug, Default)]
pub struct GuestAddresses(BTreeMap<u32, BTreeMap<IpAddr, BootInstant>>);

impl GuestAddresses {
    /// Adds the recent senders, and forgets taps that are gone.
    pub fn update(&mut self, now: BootInstant, senders: &Senders, observed: &ObservedState) {
        let mut before = std::mem::take(&mut self.0);
        for link in observed.links.iter().filter(|link| senders.contains_key(&link.name)) {
            let mut known = before.remove(&link.index).unwrap_or_default();
            known.remove(&NO_ADDRESS);
            let recent: Vec<IpAddr> = senders[&link.name]
                .iter()
                .copied()
                .filter(|address| *address == NO_ADDRESS || is_useful(*address))
                .collect();
            let is_replaced =
                |old: &IpAddr| recent.iter().any(|new| *new != NO_ADDRESS && new.is_ipv4() == old.is_ipv4());
            known.retain(|address, used| !is_replaced(address) || now.since(*used) < REPLACED_AFTER);
            known.extend(recent.iter().map(|address| (*address, now)));
            self.0.insert(link.index, newest_first(&known).into_iter().take(ADDRESSES_MAX).collect());
        }
    }

    /// Returns the addresses of the tap with this index, the most recently used first.
    pub fn of(&self, index: u32) -> Vec<IpAddr> {
        let all = self.0.get(&index).map(newest_first).unwrap_or_default();
        all.into_iter().map(|(address, _used)| address).filter(|address| *address != NO_ADDRESS).collect()
    }

    /// Returns why a guest has no working address. A silent guest has no problem.
    pub fn problem(&self, tap: &DesiredTap, index: u32) -> Option<AddressProblem> {
        let (asks, used) = (self.0.get(&index)?.contains_key(&NO_ADDRESS), self.of(index));
        match tap.sender.address.filter(|_| !tap.is_trusted) {
            Some(assigned) if used.contains(&assigned.into()) => None,
            Some(_) if used.iter().any(IpAddr::is_ipv4) => Some(AddressProblem::NotAssigned),
            Some(_) | None => (asks && used.is_empty()).then_some(AddressProblem::NoOffer),
        }
    }
}

fn newest_first(known: &BTreeMap<IpAddr, BootInstant>) -> Vec<(IpAddr, BootInstant)> {
    let mut all: Vec<_> = known.iter().map(|(address, used)| (*address, *used)).collect();
    all.sort_by_key(|(address, used)| (address.is_ipv6(), std::cmp::Reverse(*used)));
    all
}

/// Returns whether others can connect to an address. A guest takes a link-local one if it gets no other.
const fn is_useful(address: IpAddr) -> bool {
    let is_link_local = match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    };
    !is_link_local && !address.is_unspecified() && !address.is_multicast() && !address.is_loopback()
}
