//! IPv6 on bridges with an IPv6 address.
//!
//! The node ignores router advertisements on these bridges, because guests could send them. If the node routes IPv6
//! itself, the kernel would ignore router advertisements on all links. So links that follow the site's router are
//! configured to accept them anyway.

use acp_wire_model::prefix::Prefix;

use crate::{
    desired::{DesiredNetwork, DesiredState},
    diff::Plan,
    observed::ObservedState,
    step::Step,
};

/// Sysctl that makes the node an IPv6 router, as a path below `/proc/sys`.
pub const FORWARDING6_SYSCTL: &str = "net/ipv6/conf/all/forwarding";

/// Returns the sysctl that controls router advertisements on a link. 1 accepts them unless the node is a router itself,
/// 2 always accepts them.
pub fn advertisements_sysctl(link: &str) -> String {
    format!("net/ipv6/conf/{link}/accept_ra")
}

impl DesiredState {
    /// Whether guests use NAT to reach the outside over IPv6.
    pub fn routes_ipv6(&self) -> bool {
        self.networks.values().any(|network| network.nat && network.address6.is_some())
    }
}

fn bridges(desired: &DesiredState) -> impl Iterator<Item = (&DesiredNetwork, Prefix)> {
    desired.networks.values().filter_map(|network| Some((network, network.address6?)))
}

/// Returns the sysctls of bridges that [`extend`] needs.
pub(crate) fn sysctls(desired: &DesiredState) -> Vec<String> {
    bridges(desired).map(|(network, _address)| advertisements_sysctl(&network.link)).collect()
}

/// Adds the steps for IPv6 to the plan.
pub(crate) fn extend(plan: &mut Plan, desired: &DesiredState, observed: &ObservedState) {
    for (network, address) in bridges(desired) {
        let is_blocked =
            |plan: &Plan| plan.problems.iter().any(|problem| problem.network() == network.uid && problem.is_blocking());
        if !is_blocked(plan) {
            give_address(plan, network, address, observed);
        }
    }
    if desired.routes_ipv6() {
        // Ports of a bridge do not use router advertisements.
        for link in observed.foreign().filter(|link| link.master.is_none() && link.name != "lo") {
            let key = advertisements_sysctl(&link.name);
            if observed.sysctls.get(&key).is_some_and(|value| value == "1") {
                plan.steps.push(Step::SetSysctl { network: None, key, value: "2".to_owned() });
            }
        }
        plan.sysctl(None, FORWARDING6_SYSCTL.to_owned(), "1", observed);
    }
}

fn give_address(plan: &mut Plan, network: &DesiredNetwork, address: Prefix, observed: &ObservedState) {
    let (uid, link) = (network.uid, || network.link.clone());
    let key = advertisements_sysctl(&network.link);
    let there = observed.link(&network.link);
    if observed.sysctls.get(&key).map_or(there.is_none(), |value| value != "0") {
        plan.steps.push(Step::SetSysctl { network: Some(uid), key, value: "0".to_owned() });
    }
    let found = there.map(|link| link.addresses6.as_slice()).unwrap_or_default();
    for other in found.iter().filter(|found| **found != address) {
        plan.steps.push(Step::RemoveAddress { network: uid, link: link(), address: *other });
    }
    if !found.contains(&address) {
        plan.steps.push(Step::AddAddress { network: uid, link: link(), address });
    }
}
