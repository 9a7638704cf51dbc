//! Desired uplinks and shared addresses of physical networks.

use std::collections::BTreeMap;

use acp_core_network::{DesiredBridge, DesiredState, shared_address::configuration};
use acp_wire_api::network::SetLinkRequest;
use acp_wire_model::network::NetworkSpec;

use super::Service;
use crate::{faults::Faults, links, observe::Observation, uplinks::DesiredUplink};

impl Service {
    pub(super) fn want_uplinks(&self, desired: &DesiredState, seen: &Observation) {
        let wish = |bridge: &DesiredBridge| {
            let (link, spec) = (bridge.uplink.clone()?, self.objects.declared::<NetworkSpec>(bridge.uid)?.spec);
            let seen = [&link, &bridge.link].map(|name| seen.observed.link(name).cloned());
            let (bond, mtu) = (spec.bond.filter(|_| link.contains('+')), spec.mtu.filter(|_| !spec.is_on_switch()));
            let request = SetLinkRequest { link, bond, mtu, ..SetLinkRequest::default() };
            Some((bridge.uid, DesiredUplink { name: bridge.name.clone(), version: bridge.version, request, seen }))
        };
        let wanted = desired.bridges.values().filter_map(wish).collect();
        self.uplinks_wanted.send_if_modified(|known| known.replace(wanted) != *known);
        self.host.links.send_replace(links::of_node(desired, seen));
    }

    pub(super) fn want_shared_addresses(&self, desired: &DesiredState, seen: &Observation, faults: &mut Faults) {
        let mut wanted = BTreeMap::new();
        for (uid, address) in desired.bridges.values().filter_map(|bridge| Some((bridge.uid, bridge.shared_address?))) {
            let problem = match configuration(uid, address, desired, &seen.observed) {
                Ok(text) => {
                    wanted.insert(uid, text);
                    self.shared.problems.borrow().get(&uid).cloned()
                }
                Err(problem) => Some(problem),
            };
            if let Some(problem) = problem {
                faults.reasons.entry(uid).or_default().push(format!("shared address: {problem}"));
            }
        }
        self.shared.wanted.send_if_modified(|known| known.replace(wanted) != *known);
    }
}
