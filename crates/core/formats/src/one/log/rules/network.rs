//! Rules of format 1 for networks.

use std::net::IpAddr;

use acp_wire_model::{cidr::Cidr, prefix::Prefix};
use serde_json::Value;

use super::{Subject, nics::suits};
use crate::one::log::{
    json::{ensure, has, parts, set, text},
    references::Nodes,
};

/// Maximum length of the name of an interface or a bridge.
const LINK_BYTES_MAX: usize = 15;

/// Whether an uplink is a bridge of Open vSwitch or VPP.
pub(super) fn is_on_switch(uplink: &str) -> bool {
    uplink.starts_with("ovs:") || uplink.starts_with("vpp:")
}

impl Subject<'_> {
    pub(super) fn admit_network(self, spec: &mut Value) -> Option<()> {
        for user in self.objects().users(self.kind, self.name) {
            ensure(user.kind != "network" || is_trunk(spec))?;
            ensure(parts(&user.spec["nics"]).all(|(_name, nic)| nic["network"] != self.name || suits(nic, spec)))?;
        }
        check_uplinks(spec)?;
        match (spec["uplink"].as_str(), has(&spec["trunk"]), has(&spec["vlan"])) {
            (Some(uplink), false, has_vlan) => ensure(is_link(uplink) && (!has_vlan || is_on_switch(uplink)))?,
            (None, true, true) => ensure(is_trunk(self.objects().spec("network", &spec["trunk"])?))?,
            (None, false, false) => return self.admit_subnets(spec),
            _ => return None,
        }
        ensure(!["address", "address6", "vni"].iter().any(|field| has(&spec[field])))?;
        set(spec, "dhcp", false);
        set(spec, "nat", false);
        Some(())
    }

    /// Checks that the subnets contain the addresses of all guests.
    fn admit_subnets(self, spec: &mut Value) -> Option<()> {
        let subnet: Cidr = text(&spec["address"]).parse().ok()?;
        let bridge6 = spec["address6"].as_str().map(Prefix::of_bridge6).transpose().ok()?;
        ensure(self.objects().addresses(self.name).all(|address| match address {
            IpAddr::V4(address) => subnet.is_guest(address),
            IpAddr::V6(_) => bridge6.is_some_and(|bridge| bridge.contains(address) && bridge.address() != address),
        }))?;
        set(spec, "address6", bridge6.map(|bridge| bridge.to_string()));
        Some(())
    }
}

/// Whether a network can have VLANs.
fn is_trunk(spec: &Value) -> bool {
    spec["uplink"].as_str().is_some_and(|uplink| !is_on_switch(uplink))
}

/// Checks the bond and the uplinks of single nodes.
fn check_uplinks(spec: &Value) -> Option<()> {
    let Some(uplink) = spec["uplink"].as_str() else { return ensure(!has(&spec["at"]) && !has(&spec["bond"])) };
    let nodes = Nodes::of("network", spec);
    ensure(parts(&spec["at"]).all(|(node, _settings)| nodes.is_on(node)))?;
    let others = parts(&spec["at"]).filter_map(|(_node, settings)| settings["uplink"].as_str());
    ensure(others.clone().all(|other| is_link(other) && is_on_switch(other) == is_on_switch(uplink)))?;
    let mut all = others.chain([uplink]);
    ensure(!has(&spec["vlan"]) || !all.clone().any(|link| link.starts_with("vpp:")))?;
    ensure(!has(&spec["bond"]) || all.any(|link| link.contains('+')))
}

fn is_link(uplink: &str) -> bool {
    let is_interface = |name: &str| {
        let is_plain = name.bytes().all(|byte| byte.is_ascii_graphic() && !b"/:,".contains(&byte));
        is_plain && (1..=LINK_BYTES_MAX).contains(&name.len()) && !name.starts_with('.')
    };
    match uplink.split_once(':') {
        Some(("vpp", domain)) => {
            domain.parse::<u32>().is_ok_and(|id| (1..1 << 24).contains(&id) && id.to_string() == domain)
        }
        Some(("ovs", bridge)) => bridge.len() <= LINK_BYTES_MAX && bridge.parse::<acp_base::Name>().is_ok(),
        _ => uplink != "none" && uplink.split('+').count() <= 8 && uplink.split('+').all(is_interface),
    }
}
