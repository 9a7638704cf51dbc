//! Lets the hypervisor shut down the remaining guests before a reboot or shutdown of the host.

use std::time::Duration;

use acp_core_maintenance::Guests;
use acp_wire_api::{
    Empty,
    framework::{ListUnits, Unit},
    hypervisor::{RestartGuests, ShutdownGuests, ShutdownGuestsRequest},
};
use acp_wire_model::unit::UnitState;
use tokio::time::Instant;

use super::{CurrentStep, Maintainer};

/// Time limit for one answer of the hypervisor.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);

/// Time limit for a hypervisor that restarts to answer again.
const SILENCE_MAX: Duration = Duration::from_secs(60);

impl Maintainer {
    /// Begins or continues the shutdown of the guests, and returns its progress.
    pub(super) async fn stop_guests(&self, force: bool, current: &mut CurrentStep) -> Guests {
        let hypervisor = self.hypervisor().deadline(ANSWER_LIMIT);
        match hypervisor.call::<ShutdownGuests>(ShutdownGuestsRequest { force }).await {
            // The host cannot be called back, and its hypervisor is about to end.
            _ if current.is_host_told => Guests::Off,
            Ok(reply) if !reply.obstacles.is_empty() => Guests::Stuck(reply.obstacles.join("; ")),
            Ok(reply) => {
                current.answered = Instant::now();
                if reply.running.is_empty() { Guests::Off } else { Guests::Running }
            }
            Err(_failure) if self.has_no_guests().await => Guests::Off,
            Err(_failure) if current.answered.elapsed() < SILENCE_MAX => Guests::Running,
            Err(_failure) if force => Guests::Off,
            Err(failure) => Guests::Stuck(format!(
                "the guests cannot be shut down, because the hypervisor does not answer ({}); to start it: acpctl \
                 --node {} service start hypervisor",
                failure.message,
                self.here()
            )),
        }
    }

    /// Starts the guests again. If the call fails, the hypervisor does that by itself within a minute.
    pub(super) async fn restart_guests(&self) {
        if let Err(failure) = self.hypervisor().deadline(ANSWER_LIMIT).call::<RestartGuests>(Empty {}).await {
            tracing::debug!(%failure, "cannot tell the hypervisor to start its guests again");
        }
    }

    /// Returns whether the framework confirms that no guest runs, for example on a node without a hypervisor.
    async fn has_no_guests(&self) -> bool {
        let is_guest = |unit: &Unit| {
            ["qemu", "container"].contains(&unit.status.template.as_str())
                && !matches!(unit.status.state, UnitState::Stopped | UnitState::Failed)
        };
        self.framework().call::<ListUnits>(Empty {}).await.is_ok_and(|reply| !reply.units.iter().any(is_guest))
    }
}
