//! Watches units, machines and measurements, and sends the changes to the owner task.

use std::time::Duration;

use acp_base::Uid;
use acp_core_system::{Guest, OffReason, UnitObservation};
use acp_io_rpc::{Client, persistently};
use acp_wire_api::{
    Empty,
    framework::{GetUnit, ListUnits, Unit, UnitRequest, WatchUnits, WatchUnitsReply, WatchUnitsRequest},
    vmm::{MachineState, MachineStatus, Watch},
};
use acp_wire_model::unit::{UnitExit, UnitState, UnitStatus};

use crate::{
    names::{CONTAINER, QEMU, VMM},
    port::{OwnerHandle, Request},
};

/// Pause before a lost watch is opened again. A daemon that restarts is back after one or a few of them.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Watches the units of all systems until the owner task ends.
pub(crate) async fn units(client: Client, owner: OwnerHandle) {
    let templates = [QEMU, CONTAINER, VMM, crate::names::TPM].map(str::to_owned).to_vec();
    while !owner.is_closed() {
        let request = WatchUnitsRequest { templates: templates.clone() };
        if let Ok(mut replies) = client.service("framework").stream::<WatchUnits>(request).await {
            let mut is_first = true;
            while let Some(Ok(WatchUnitsReply { units, removed: gone, is_stopping })) = replies.next().await {
                // This message comes first: units that have ended since then were stopped with their node.
                if is_stopping && owner.send(Request::NodeEnds).await.is_err() {
                    return;
                }
                let message = if is_first { Request::AllUnits(units) } else { Request::SomeUnits { units, gone } };
                is_first = false;
                if owner.send(message).await.is_err() {
                    return;
                }
            }
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// Reads the state of one unit, after an event has reported that it is gone.
pub(crate) async fn unit(client: Client, owner: OwnerHandle, name: String) {
    let framework = client.service("framework");
    let look = async || match framework.call::<GetUnit>(UnitRequest { name: name.clone() }).await {
        Ok(reply) => Ok(Some(reply.unit)),
        Err(failure) if failure.code == acp_base::Code::NotFound => Ok(None),
        Err(failure) => Err(failure),
    };
    let unit = persistently(RETRY_PAUSE, "the state of a unit", look).await;
    // The owner task may have ended.
    drop(owner.send(Request::OneUnit { name, unit }).await);
}

/// Watches one machine until the task is aborted. `watch` distinguishes it from earlier watches of the same system.
pub(crate) async fn machine(client: Client, owner: OwnerHandle, uid: Uid, watch: u64) {
    // The first status may count resets that an earlier hypervisor process has reported.
    let (mut watchdog_resets, mut had_panicked) = (None, true);
    while !owner.is_closed() {
        if let Ok(mut replies) = client.instance(VMM, &uid.simple()).stream::<Watch>(Empty {}).await {
            while let Some(Ok(status)) = replies.next().await {
                let before = watchdog_resets.replace(status.watchdog_resets);
                if before.is_some_and(|before| before < status.watchdog_resets) {
                    // The owner task may have ended.
                    drop(owner.send(Request::WatchdogReset { uid }).await);
                }
                let has_panicked = status.reason == acp_wire_api::vmm::PANICKED;
                if !std::mem::replace(&mut had_panicked, has_panicked) && has_panicked {
                    drop(owner.send(Request::Panicked { uid }).await);
                }
                drop(owner.send(Request::UngrownDisks { uid, watch, disks: status.ungrown_disks.clone() }).await);
                let (is_stuck, is_looping) = (status.run_state == "io-error", status.is_looping);
                let (is_healthy, phase, restarts) = (status.is_healthy, status.phase, status.restarts);
                let (guest, said) = (guest(&status), status.reason);
                let message =
                    Request::Machine { uid, watch, guest, said, is_stuck, is_looping, is_healthy, phase, restarts };
                if owner.send(message).await.is_err() {
                    return;
                }
            }
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// Reads the measurements of all units at each interval.
pub(crate) async fn measurements(client: Client, owner: OwnerHandle, interval: Duration) {
    while !owner.is_closed() {
        let units = match client.service("framework").call::<ListUnits>(Empty {}).await {
            Ok(reply) => reply.units,
            Err(failure) => {
                tracing::debug!(%failure, "cannot read the measurements of the units");
                Vec::new()
            }
        };
        if owner.send(Request::Measured(units)).await.is_err() {
            return;
        }
        tokio::time::sleep(interval).await;
    }
}

fn guest(status: &MachineStatus) -> Guest {
    let reason = match (status.is_reset, status.guest_shutdown) {
        (true, _) => OffReason::Reset,
        (false, true) => OffReason::ByGuest,
        (false, false) => OffReason::ByHost,
    };
    match status.state {
        MachineState::Connecting => Guest::Connecting,
        MachineState::Prelaunch => Guest::Prelaunch,
        MachineState::Running => Guest::Running,
        MachineState::Paused => Guest::Paused,
        MachineState::Shutdown => Guest::Off { reason },
        MachineState::Gone => Guest::Gone { reason },
    }
}

/// Converts the state of a unit for the core.
pub(crate) fn sight(unit: Option<&Unit>) -> UnitObservation {
    unit.map_or(UnitObservation::Absent, |unit| sight_of(&unit.status))
}

/// The same for a unit that exists.
pub(crate) fn sight_of(status: &UnitStatus) -> UnitObservation {
    match status.state {
        UnitState::Waiting | UnitState::Starting | UnitState::Ready | UnitState::Backoff => UnitObservation::Alive,
        UnitState::Stopping => UnitObservation::Leaving,
        UnitState::Stopped | UnitState::Failed => UnitObservation::Ended(status.exit.clone().unwrap_or(UnitExit {
            status: None,
            signal: None,
            out_of_memory: false,
            lost: true,
        })),
    }
}
