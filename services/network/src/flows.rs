//! Flows through forwarded UDP ports. The kernel decides their destination at the first packet, and a flow lasts as long as
//! its sender sends. So it must forget them when a port leads elsewhere.

use std::{collections::BTreeSet, time::Duration};

use acp_base::Failure;
use acp_core_network::{DesiredForward, DesiredState, ObservedState, loopback_sysctl};
use acp_io_command::Command;
use acp_wire_model::forward::Forward;

use crate::effects::set_sysctl;

/// Time limit for `conntrack`, which needs milliseconds.
const TIME_MAX: Duration = Duration::from_secs(5);

/// The forwarded UDP ports that the kernel's flows agree with.
#[derive(Debug, Default)]
pub(crate) struct Flows(Vec<DesiredForward>);

impl Flows {
    /// Deletes the flows to each port that was added, changed or removed. The packet filter must have the new rules.
    pub(crate) async fn follow(&mut self, desired: &DesiredState) {
        let now: Vec<DesiredForward> = desired.forwards.iter().filter(|one| one.forward.is_udp).cloned().collect();
        let changed =
            now.iter().filter(|one| !self.0.contains(one)).chain(self.0.iter().filter(|one| !now.contains(one)));
        for DesiredForward { forward, address, address6, .. } in changed {
            for family in address.map(|_| "ipv4").into_iter().chain(address6.map(|_| "ipv6")) {
                if let Err(error) = forget(family, *forward).await {
                    tracing::warn!(port = forward.port, %error, "earlier senders still reach the old destination: apt install conntrack");
                }
            }
        }
        self.0 = now;
    }
}

/// Deletes the flows to the ports of a forwarding. Most ports of a range have none, and a call for each would take seconds.
async fn forget(family: &str, forward: Forward) -> Result<(), Failure> {
    let conntrack =
        |verb| Command::new("conntrack").time_limit(TIME_MAX).args([verb, "--family", family, "--proto", "udp"]);
    let mut ports: BTreeSet<u16> = forward.ports().collect();
    // The list of a very busy node is too long to be read.
    if forward.count > 1
        && let Ok(listed) = conntrack("--dump").run().await
    {
        let flows = String::from_utf8_lossy(&listed.stdout);
        let used: BTreeSet<u16> =
            flows.split_whitespace().filter_map(|word| word.strip_prefix("dport=")?.parse().ok()).collect();
        ports.retain(|port| used.contains(port));
    }
    for port in ports {
        // It also ends with an error if there was no flow.
        conntrack("--delete").args(["--orig-port-dst", &port.to_string()]).run().await?;
    }
    Ok(())
}

/// Lets the bridges with forwarded ports route loopback addresses. This is only safe while the packet filter has its rules.
pub(crate) fn route_loopback(desired: &DesiredState, observed: &ObservedState, is_filtered: bool) {
    for bridge in desired.bridges.values() {
        let is_wanted =
            is_filtered && desired.networks.get(&bridge.uid).is_some_and(|network| desired.routes_loopback(network));
        let (key, value) = (loopback_sysctl(&bridge.link), if is_wanted { "1" } else { "0" });
        if observed.sysctls.get(&key).is_some_and(|found| found != value)
            && let Err(error) = set_sysctl(&key, value)
        {
            tracing::warn!(network = %bridge.name, %error, "cannot set whether forwarded ports answer at localhost");
        }
    }
}
