//! Metrics of the hypervisor.

use std::time::Duration;

use acp_wire_model::system::ExitReason;

/// Counts a start that a user requested, with its duration.
pub(crate) fn started(took: Duration) {
    metrics::counter!("acp_hypervisor_starts_total").increment(1);
    metrics::histogram!("acp_hypervisor_start_seconds").record(took.as_secs_f64());
}

/// Counts the exit of a system, by reason.
pub(crate) fn exited(reason: ExitReason) {
    let reason = match reason {
        ExitReason::GuestPoweroff => "guest_poweroff",
        ExitReason::GuestReset => "guest_reset",
        ExitReason::NodeStopped => "node_stopped",
        ExitReason::Preempted => "preempted",
        ExitReason::Stopped => "stopped",
        ExitReason::Killed => "killed",
        ExitReason::OutOfMemory => "out_of_memory",
        ExitReason::Crashed => "crashed",
        ExitReason::StartFailed => "start_failed",
    };
    metrics::counter!("acp_hypervisor_exits_total", "reason" => reason).increment(1);
}

/// Sets the number of systems on this node.
pub(crate) fn systems(count: usize) {
    metrics::gauge!("acp_hypervisor_systems").set(f64::from(u32::try_from(count).unwrap_or(u32::MAX)));
}
