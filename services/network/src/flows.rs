//! Flows through forwarded UDP ports. The kernel decides their destination at the first packet, and a flow lasts as long as
//! its sender sends. So it must forget them when a port leads elsewhere.

use std::time::Duration;

use acp_core_network::{DesiredForward, DesiredState};
use acp_io_command::Command;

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
                let filter =
                    ["--delete", "--family", family, "--proto", "udp", "--orig-port-dst", &forward.port.to_string()];
                // It also ends with an error if there was no flow.
                if let Err(error) = Command::new("conntrack").time_limit(TIME_MAX).args(filter).run().await {
                    tracing::warn!(port = forward.port, %error, "earlier senders still reach the old destination: apt install conntrack");
                }
            }
        }
        self.0 = now;
    }
}
