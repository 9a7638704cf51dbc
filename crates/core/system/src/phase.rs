//! Decides the phase of a container from its power state and the last report of its monitor.

use acp_wire_model::{
    container::FINISHED,
    system::{ExitReason, Phase, PowerIntent, SystemState},
};

use crate::Report;

/// Last report of a container's monitor.
#[derive(Clone, Copy, Debug, Default)]
pub struct Program<'a> {
    /// Its phase; absent: the monitor has not answered yet, or is too old to report one.
    pub phase: Option<Phase>,
    /// Whether the health check passes.
    pub is_healthy: Option<bool>,
    /// Its reason. For a container that is off, this says how the program has ended by itself, also after a reboot.
    pub reason: &'a str,
    /// Whether the container was started without its program.
    pub is_held: bool,
}

/// Returns the phase, or `None` if an operator keeps the program from running.
pub fn of_container(report: &Report, program: &Program<'_>) -> Option<Phase> {
    let is_on = report.intent == PowerIntent::On;
    let is_ending = matches!(program.phase, Some(Phase::Completed | Phase::Failed));
    let was_accident = matches!(report.exit, Some(ExitReason::Crashed | ExitReason::Killed | ExitReason::OutOfMemory));
    match report.state {
        SystemState::Failed => Some(Phase::Failed),
        SystemState::Starting if was_accident && !report.reason.is_empty() => Some(Phase::Restarting),
        SystemState::Starting => Some(Phase::Preparing),
        SystemState::Creating | SystemState::Stopped if is_on => Some(Phase::Preparing),
        SystemState::Stopped => of_stopped(report.exit?, program),
        // The end counts when the disks are released, so that the next container can use them.
        SystemState::Running | SystemState::Stopping if is_ending => Some(Phase::Running),
        SystemState::Running => match (program.phase, program.is_healthy) {
            (Some(Phase::Running | Phase::Ready) | None, _) if program.is_held => None,
            (Some(phase), _) => Some(phase),
            (None, Some(true)) => Some(Phase::Ready),
            (None, Some(false)) => Some(Phase::Running),
            (None, None) => Some(Phase::Preparing),
        },
        SystemState::Creating | SystemState::Paused | SystemState::Stopping | SystemState::Deleting => None,
    }
}

fn of_stopped(exit: ExitReason, program: &Program<'_>) -> Option<Phase> {
    match (exit, program.reason) {
        (ExitReason::GuestPoweroff, FINISHED) => Some(Phase::Completed),
        (ExitReason::GuestPoweroff, "") => None,
        (ExitReason::GuestPoweroff | ExitReason::StartFailed, _) => Some(Phase::Failed),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use ExitReason::{Crashed, GuestPoweroff, StartFailed};
    use PowerIntent::{Off, On};
    use SystemState::{Failed, Paused, Running, Starting, Stopped, Stopping};

    use super::*;

    #[test]
    fn each_power_state_has_its_phase() {
        for (state, intent, exit, phase, reason, expected) in [
            (Stopped, Off, None, None, "", "none"),
            (Starting, On, Some(GuestPoweroff), Some(Phase::Completed), FINISHED, "preparing"),
            (Starting, On, Some(StartFailed), None, "", "preparing"),
            (Starting, On, Some(Crashed), Some(Phase::Ready), "", "restarting"),
            (Running, On, None, None, "", "preparing"),
            (Running, On, None, Some(Phase::Unhealthy), "its health check fails", "unhealthy"),
            (Running, On, None, Some(Phase::Completed), FINISHED, "running"),
            (Stopping, Off, Some(GuestPoweroff), Some(Phase::Completed), FINISHED, "running"),
            (Stopping, Off, None, Some(Phase::Ready), "", "none"),
            (Paused, On, None, Some(Phase::Ready), "", "none"),
            (Stopped, Off, Some(GuestPoweroff), None, FINISHED, "completed"),
            (Stopped, Off, Some(GuestPoweroff), None, "its program has ended with status 3", "failed"),
            (Stopped, Off, Some(GuestPoweroff), Some(Phase::Ready), "", "none"),
            (Stopped, Off, Some(ExitReason::Stopped), Some(Phase::Restarting), "restarting in 2 s", "none"),
            (Stopped, Off, Some(StartFailed), None, FINISHED, "failed"),
            (Failed, On, Some(Crashed), None, "", "failed"),
        ] {
            let report = Report { state, intent, exit, reason: "a reason".to_owned() };
            let found = of_container(&report, &Program { phase, reason, ..Program::default() });
            assert_eq!(found.map_or("none", Phase::as_str), expected, "{report:?} {phase:?} {reason}");
        }
    }

    #[test]
    fn a_container_on_hold_is_not_ready_and_an_old_monitor_can_be() {
        let report = Report { state: Running, intent: On, exit: None, reason: String::new() };
        let program = Program { is_healthy: Some(true), ..Program::default() };
        assert_eq!(of_container(&report, &program), Some(Phase::Ready));
        assert_eq!(of_container(&report, &Program { is_held: true, phase: Some(Phase::Ready), ..program }), None);
    }
}
