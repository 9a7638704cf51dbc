//! Determines why a QEMU process has ended.

use acp_wire_model::{system::ExitReason, unit::UnitExit};

use crate::{Guest, OffReason};

/// Signals with which people and programs end a process: HUP, INT, KILL, TERM (signal(7)). Every other fatal signal
/// means that the process has crashed.
const SIGNALS_FROM_OUTSIDE: [i32; 4] = [1, 2, 9, 15];

/// Determines why a running QEMU has ended without a request of the hypervisor.
///
/// Status 0 has three possible causes: the guest has powered off, QEMU has received TERM (and then exits normally), or
/// somebody has used its monitor. The last report of the machine monitor distinguishes the first cause from the others.
/// Without a report, QEMU was most likely ended together with its monitor, for example when a whole node is stopped.
pub fn classify(exit: &UnitExit, last: Option<Guest>) -> ExitReason {
    let by_itself = match last {
        Some(Guest::Off { reason: OffReason::ByGuest } | Guest::Gone { reason: OffReason::ByGuest }) => {
            Some(ExitReason::GuestPoweroff)
        }
        Some(Guest::Off { reason: OffReason::Reset } | Guest::Gone { reason: OffReason::Reset }) => {
            Some(ExitReason::GuestReset)
        }
        _ => None,
    };
    if exit.out_of_memory {
        return ExitReason::OutOfMemory;
    }
    match (exit.signal, exit.status) {
        (Some(signal), _) if SIGNALS_FROM_OUTSIDE.contains(&signal) => ExitReason::Killed,
        (Some(_), _) => ExitReason::Crashed,
        (None, Some(0) | None) => by_itself.unwrap_or(ExitReason::Killed),
        (None, Some(_)) => ExitReason::Crashed,
    }
}

/// Returns whether the last report of the machine monitor can still change the result of [`classify`].
pub fn needs_final_report(exit: &UnitExit, last: Option<Guest>) -> bool {
    exit.signal.is_none() && !exit.out_of_memory && exit.status.unwrap_or(0) == 0 && !last.is_some_and(Guest::is_over)
}

/// Describes how a process has ended.
pub fn describe(exit: &UnitExit) -> String {
    match (exit.out_of_memory, exit.signal, exit.status) {
        (true, _, _) => "it was killed by the kernel because its memory limit was reached".to_owned(),
        (_, Some(signal), _) => format!("it was ended by signal {signal}"),
        (_, _, Some(status)) => format!("it ended with status {status}"),
        (_, None, None) => "it ended for an unknown reason".to_owned(),
    }
}

/// Describes why the system has stopped.
pub fn sentence(reason: ExitReason, exit: &UnitExit) -> String {
    match reason {
        ExitReason::GuestPoweroff => "the guest powered off".to_owned(),
        ExitReason::GuestReset => "it was reset, and restarts with its pending changes".to_owned(),
        ExitReason::Stopped => "stopped".to_owned(),
        ExitReason::NodeStopped => "it was shut down with its node and starts with it again".to_owned(),
        ExitReason::Preempted => {
            "a system of higher priority needs its memory; it starts again when its node has enough".to_owned()
        }
        ExitReason::OutOfMemory => "QEMU was killed by the kernel because its memory limit was reached".to_owned(),
        ExitReason::Killed => format!("QEMU was killed: {}", describe(exit)),
        ExitReason::Crashed => format!("QEMU crashed: {}", describe(exit)),
        ExitReason::StartFailed => format!("QEMU did not start: {}", describe(exit)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exit(status: Option<i32>, signal: Option<i32>) -> UnitExit {
        UnitExit { status, signal, out_of_memory: false, lost: status.is_none() && signal.is_none() }
    }

    #[test]
    fn every_exit_reason_is_distinguished() {
        let guest = Some(Guest::Off { reason: OffReason::ByGuest });
        let host = Some(Guest::Gone { reason: OffReason::ByHost });
        let cases = [
            (exit(Some(0), None), guest, ExitReason::GuestPoweroff),
            (exit(Some(0), None), Some(Guest::Gone { reason: OffReason::ByGuest }), ExitReason::GuestPoweroff),
            (exit(Some(0), None), Some(Guest::Gone { reason: OffReason::Reset }), ExitReason::GuestReset),
            (exit(Some(0), None), host, ExitReason::Killed),
            (exit(Some(0), None), Some(Guest::Running), ExitReason::Killed),
            (exit(Some(0), None), None, ExitReason::Killed),
            (exit(Some(1), None), guest, ExitReason::Crashed),
            (exit(None, Some(9)), Some(Guest::Running), ExitReason::Killed),
            (exit(None, Some(15)), None, ExitReason::Killed),
            (exit(None, Some(11)), Some(Guest::Running), ExitReason::Crashed),
            (exit(None, Some(6)), guest, ExitReason::Crashed),
            (exit(None, None), guest, ExitReason::GuestPoweroff),
            (exit(None, None), Some(Guest::Running), ExitReason::Killed),
            (UnitExit { out_of_memory: true, ..exit(None, Some(9)) }, None, ExitReason::OutOfMemory),
        ];
        for (exit, last, expected) in cases {
            assert_eq!(classify(&exit, last), expected, "{exit:?} {last:?}");
        }
    }

    #[test]
    fn the_final_confirmation_is_awaited_only_when_needed() {
        assert!(needs_final_report(&exit(Some(0), None), Some(Guest::Running)));
        assert!(needs_final_report(&exit(None, None), None));
        assert!(!needs_final_report(&exit(Some(0), None), Some(Guest::Gone { reason: OffReason::ByHost })));
        assert!(!needs_final_report(&exit(Some(1), None), Some(Guest::Running)));
        assert!(!needs_final_report(&exit(None, Some(9)), None));
    }
}
