//! Rules of format 1 for network interfaces, and the assignment of their addresses.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr},
};

use acp_core_cdb::Hash;
use acp_wire_model::{
    cidr::Cidr,
    mac::Mac,
    prefix::{Prefix, read_address},
};
use serde_json::Value;

use super::{Subject, network::is_on_switch};
use crate::one::log::{
    json::{ensure, has, number, parts, parts_mut, set, text},
    objects::{Claim, mac_claim, nic_claims},
};

/// Number of MAC addresses that begin with 52:54:00.
const MACS: u32 = 1 << 24;

/// Whether an interface can be in a network. The packets of vhost-user pass no filter.
pub(super) fn suits(nic: &Value, network: &Value) -> bool {
    let is_filtered = has(&nic["firewall"]) || has(&network["firewall"]) || !has(&nic["trusted"]);
    nic["model"] != "vhost_user" || (is_on_switch(text(&network["uplink"])) && !is_filtered)
}

impl Subject<'_> {
    /// Checks the given addresses, and assigns the missing ones. An interface keeps its addresses while it keeps its network.
    pub(super) fn assign_addresses(self, spec: &mut Value) -> Option<()> {
        for (_name, nic) in parts_mut(spec, "nics") {
            admit_addresses(nic, self.objects().spec("network", &nic["network"])?)?;
        }
        let mut own: BTreeSet<Claim> = parts(&spec["nics"]).flat_map(|(_name, nic)| nic_claims(nic)).collect();
        for (name, nic) in parts_mut(spec, "nics") {
            let old = self.before("nics").get(name).filter(|old| old["network"] == nic["network"]);
            let is_free = |claim: &Claim| !own.contains(claim) && self.objects().is_free(claim, self.uid);
            if !has(&nic["mac"]) {
                let kept = old.and_then(|old| old["mac"].as_str()).map(str::to_owned);
                let mut candidates = kept.into_iter().chain(self.macs(number(&nic["slot"])));
                set(nic, "mac", candidates.find(|mac| is_free(&mac_claim(mac)))?);
            }
            let network = self.objects().named("network", text(&nic["network"]))?;
            if !has(&nic["address"]) && has(&network.spec["address"]) && network.spec["dhcp"] == true {
                let is_free = |address: &Ipv4Addr| is_free(&Claim::Address(network.name.clone(), (*address).into()));
                let kept = old.and_then(|old| text(&old["address"]).parse().ok()).filter(is_free);
                let subnet = text(&network.spec["address"]).parse().ok()?;
                set(nic, "address", kept.or_else(|| self.lowest_address(&network.name, subnet, is_free))?.to_string());
            }
            own.extend(nic_claims(nic));
        }
        Some(())
    }

    /// Lists all MAC addresses, from a position that follows from the cluster, the system and the slot.
    fn macs(self, slot: u64) -> impl Iterator<Item = String> {
        let cluster = self.state.header.identity.as_ref().map(|identity| identity.cluster.simple().to_string());
        let seed = format!("{}/{}/{slot}", cluster.unwrap_or_default(), self.uid.simple());
        let [a, b, c, ..] = Hash::ZERO.link(seed.as_bytes()).bytes();
        let start = u32::from_be_bytes([0, a, b, c]);
        (0..MACS).map(move |step| {
            let [_, a, b, c] = ((start + step) % MACS).to_be_bytes();
            Mac([0x52, 0x54, 0, a, b, c]).to_string()
        })
    }

    /// Returns the lowest address for a guest that is free, or that this system gives up.
    fn lowest_address(self, network: &str, subnet: Cidr, is_free: impl Fn(&Ipv4Addr) -> bool) -> Option<Ipv4Addr> {
        let is_usable = |address: &Ipv4Addr| subnet.is_guest(*address) && is_free(address);
        let from = |address: u64| Some(self.objects().unclaimed_from(network, address));
        let unclaimed = std::iter::successors(from(subnet.network().to_bits().into()), |address| from(address + 1));
        let unclaimed = unclaimed.map_while(|address| u32::try_from(address).ok().map(Ipv4Addr::from_bits));
        let lowest = unclaimed.take_while(|address| subnet.contains(*address)).find(is_usable);
        let former = parts(self.before("nics")).filter_map(|(_name, nic)| text(&nic["address"]).parse().ok());
        former.filter(is_usable).chain(lowest).min()
    }
}

/// Checks the addresses of an interface, and brings them into their canonical form.
fn admit_addresses(nic: &mut Value, network: &Value) -> Option<()> {
    ensure(suits(nic, network))?;
    if let Some(given) = nic["mac"].as_str() {
        let mac = given.parse::<Mac>().ok().filter(|mac| mac.is_unicast())?;
        set(nic, "mac", mac.to_string());
    }
    if let Some(given) = nic["address6"].as_str() {
        let address = read_address(given).filter(IpAddr::is_ipv6)?;
        if !has(&network["uplink"]) {
            let bridge = Prefix::of_bridge6(text(&network["address6"])).ok()?;
            ensure(bridge.contains(address) && address != bridge.address() && address != bridge.subnet().address())?;
        }
        set(nic, "address6", address.to_string());
    }
    let Some(given) = nic["address"].as_str() else { return Some(()) };
    let address: Ipv4Addr = given.parse().ok()?;
    ensure(text(&network["address"]).parse::<Cidr>().ok().is_none_or(|subnet| subnet.is_guest(address)))
}
