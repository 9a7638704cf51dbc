//! State of each network, from the results of all reconcilers.

use std::{collections::BTreeMap, sync::Arc};

use acp_base::Uid;
use acp_core_network::{DesiredBridge, DesiredState, switch_link};
use acp_wire_model::network::{NetworkState, UplinkState};

use super::Service;
use crate::{faults::Faults, metrics, snapshot::NetworkView, uplinks::Report};

impl Service {
    pub(super) fn statuses(&self, desired: &DesiredState, faults: &Faults) -> BTreeMap<Uid, NetworkView> {
        let rejected = desired.rejected.iter().map(|rejected| rejected.uid);
        let networks = desired.bridges.keys().copied().chain(rejected);
        networks.map(|uid| (uid, self.status(uid, desired, faults))).collect()
    }

    fn status(&self, uid: Uid, desired: &DesiredState, faults: &Faults) -> NetworkView {
        let mut reasons = faults.reasons.get(&uid).cloned().unwrap_or_default();
        let network = desired.networks.get(&uid);
        let bridge = desired.bridges.get(&uid);
        let version =
            bridge.map(|bridge| bridge.version).or_else(|| self.objects.get(uid).map(|network| network.version));
        let mut is_done = !faults.passing.contains(&uid);
        if let Some(network) = network.filter(|network| network.dhcp && !faults.blocked.contains(&uid)) {
            match self.dhcp.servers.get(&uid) {
                Some((version, Ok(()))) => is_done &= *version >= network.version,
                Some((_, Err(reason))) => {
                    is_done = false;
                    reasons.push(format!("DHCP: {reason}"));
                }
                None => {
                    is_done = false;
                    reasons.push("DHCP: the server is starting".to_owned());
                }
            }
        }
        let is_led = |bridge: &DesiredBridge| bridge.overlay.as_ref().is_none_or(|overlay| overlay.is_led);
        is_done &= bridge.is_none_or(is_led);
        let uplink = bridge.filter(|bridge| bridge.uplink.is_some()).map(|bridge| {
            let report = self.uplinks.borrow().get(&uid).cloned();
            let report = report.filter(|report| report.version == bridge.version);
            let report = if self.switch_port(uid).is_some() { self.with_switch(bridge, report) } else { report };
            is_done &= report.as_ref().is_some_and(|report| report.is_done);
            let reason =
                report.as_ref().map_or("checking the link, which can take a minute; see: acpctl job list", |report| {
                    report.reason.as_str()
                });
            reasons.extend((!reason.is_empty()).then(|| format!("uplink: {reason}")));
            report.map_or(UplinkState::Waiting, |report| report.state)
        });
        let state = if reasons.is_empty() { NetworkState::Up } else { NetworkState::Degraded };
        NetworkView { state, reason: reasons.join("; "), done: version.filter(|_| is_done), uplink }
    }

    pub(super) fn show(&self, networks: BTreeMap<Uid, NetworkView>) {
        let up = networks.values().filter(|status| status.state == NetworkState::Up).count();
        metrics::networks(networks.len(), up);
        self.snapshot.send_replace(Some(Arc::new(networks)));
    }

    /// Returns the state of an uplink that is a port of Open vSwitch. Its link is missing until the switch has created it.
    fn with_switch(&self, bridge: &DesiredBridge, link: Option<Report>) -> Option<Report> {
        match self.switch.report(&switch_link(bridge.uid))?.problem {
            Some(reason) => {
                Some(Report { version: bridge.version, state: UplinkState::Waiting, reason, is_done: true })
            }
            None => link.map(|link| Report { is_done: link.state == UplinkState::Attached, ..link }),
        }
    }
}
