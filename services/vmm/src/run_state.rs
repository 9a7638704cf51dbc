//! Translates QEMU's states and events into those of `acp.vmm`. Without I/O.

use std::{collections::VecDeque, time::Duration};

use acp_io_qmp::Event;
use acp_wire_api::vmm::MachineState;
use serde_json::Value;
use tokio::time::Instant;

/// Number of restarts within a minute after which a guest counts as stuck in a boot loop.
const RESTARTS_MAX: usize = 3;
const RESTARTS_WINDOW: Duration = Duration::from_secs(60);

/// Resets within this time count as one restart: the firmware resets the machine several times during a reboot.
const RESTART_MAX: Duration = Duration::from_secs(1);

/// Times of the guest's recent restarts.
#[derive(Debug, Default)]
pub(crate) struct Restarts(VecDeque<Instant>);

impl Restarts {
    /// Records a reset.
    pub(crate) fn add(&mut self, now: Instant) {
        if self.0.back().is_none_or(|last| now.duration_since(*last) >= RESTART_MAX) {
            self.0.push_back(now);
        }
    }

    /// Returns whether the guest is in a boot loop.
    pub(crate) fn are_many(&mut self, now: Instant) -> bool {
        self.0.retain(|at| now.duration_since(*at) < RESTARTS_WINDOW);
        self.0.len() >= RESTARTS_MAX
    }

    /// Returns when the result of [`Self::are_many`] may change without another event.
    pub(crate) fn next_look(&self) -> Option<Instant> {
        self.0.front().map(|first| *first + RESTARTS_WINDOW)
    }
}

/// Result of `query-status`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RunState {
    pub(crate) state: MachineState,
    pub(crate) word: String,
}

impl RunState {
    /// Reads the answer. For a status that this version does not know, it counts whether the processors run.
    pub(crate) fn read(answer: &Value) -> Self {
        let word = answer["status"].as_str().unwrap_or_default();
        let state = match word {
            "prelaunch" | "preconfig" | "inmigrate" => MachineState::Prelaunch,
            "shutdown" => MachineState::Shutdown,
            _ if answer["running"] == true => MachineState::Running,
            _ => MachineState::Paused,
        };
        Self { state, word: word.to_owned() }
    }
}

/// Meaning of an event for the machine's state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Notice {
    /// The machine is shutting down.
    Shutdown {
        /// Whether the guest asked for it.
        guest: bool,
        /// Whether it was reset and should start again.
        reset: bool,
        /// Problem that caused it, if any.
        problem: Option<String>,
    },
    /// The guest has restarted itself.
    Restarted,
    /// The watchdog has expired. QEMU resets the machine next.
    WatchdogExpired,
    /// The state may have changed and must be queried.
    Changed {
        /// Problem that caused it, if any.
        problem: Option<String>,
    },
    /// A job or the migration has made progress.
    Step,
    /// The event is irrelevant or unknown.
    Nothing,
}

impl Notice {
    /// Reads an event.
    pub(crate) fn read(event: &Event) -> Self {
        let text = |key: &str| event.data[key].as_str().unwrap_or("?");
        let problem = match event.name.as_str() {
            "SHUTDOWN" => {
                let problem = (text("reason") == "guest-panic").then(panicked);
                let reset = matches!(text("reason"), "guest-reset" | "host-qmp-system-reset");
                return Self::Shutdown { guest: event.data["guest"] == true, reset, problem };
            }
            "RESET" if event.data["guest"] == true => return Self::Restarted,
            "MIGRATION" | "JOB_STATUS_CHANGE" => return Self::Step,
            "STOP" | "RESUME" | "RESET" | "SUSPEND" | "SUSPEND_DISK" | "WAKEUP" => None,
            "GUEST_PANICKED" | "GUEST_CRASHLOADED" => Some(panicked()),
            "WATCHDOG" => return Self::WatchdogExpired,
            "BLOCK_IO_ERROR" => {
                let disk = if text("device").is_empty() { text("node-name") } else { text("device") };
                Some(format!("disk {disk}: {} failed: {}", text("operation"), text("reason")))
            }
            // Event of a container's monitor. An empty reason means that the problem is solved.
            "PROGRAM" => Some(text("reason").to_owned()),
            "MEMORY_FAILURE" => Some(format!("the host's memory failed below the guest; action: {}", text("action"))),
            _ => return Self::Nothing,
        };
        Self::Changed { problem }
    }
}

fn panicked() -> String {
    acp_wire_api::vmm::PANICKED.to_owned()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn every_qemu_run_state_maps_to_a_machine_state() {
        let meaning =
            |running: bool, status: &str| RunState::read(&json!({"running": running, "status": status})).state;
        for status in ["prelaunch", "preconfig", "inmigrate"] {
            assert_eq!(meaning(false, status), MachineState::Prelaunch, "{status}");
        }
        for status in [
            "paused",
            "debug",
            "io-error",
            "internal-error",
            "guest-panicked",
            "watchdog",
            "suspended",
            "save-vm",
            "restore-vm",
            "postmigrate",
            "finish-migrate",
            "colo",
            "invented-later",
        ] {
            assert_eq!(meaning(false, status), MachineState::Paused, "{status}");
        }
        assert_eq!(meaning(true, "running"), MachineState::Running);
        assert_eq!(meaning(true, "invented-later"), MachineState::Running);
        assert_eq!(meaning(false, "shutdown"), MachineState::Shutdown);
        assert_eq!(RunState::read(&Value::Null).state, MachineState::Paused);
    }

    #[test]
    fn three_guest_restarts_within_a_minute_are_a_boot_loop() {
        let (begun, mut restarts) = (Instant::now(), Restarts::default());
        let mut reset = |at_ms: u64| {
            let now = begun + Duration::from_millis(at_ms);
            restarts.add(now);
            restarts.are_many(now)
        };
        assert!([0, 80, 81, 6_000, 6_100].into_iter().all(|at_ms| !reset(at_ms)), "twice, with the firmware's own");
        assert!(reset(12_000));
        assert!(!restarts.are_many(begun + RESTARTS_WINDOW), "the first one is a minute ago");
        assert_eq!(restarts.next_look(), Some(begun + Duration::from_secs(66)));
    }

    #[test]
    fn qmp_events_are_parsed_with_shutdown_cause_and_errors() {
        let read = |name: &str, data: Value| Notice::read(&Event { name: name.into(), data });
        let powered_off = json!({"guest": true, "reason": "guest-shutdown"});
        assert_eq!(read("SHUTDOWN", powered_off), Notice::Shutdown { guest: true, reset: false, problem: None });
        for reason in ["guest-reset", "host-qmp-system-reset"] {
            let reset = read("SHUTDOWN", json!({"guest": true, "reason": reason}));
            assert_eq!(reset, Notice::Shutdown { guest: true, reset: true, problem: None }, "{reason}");
        }
        let quit = json!({"guest": false, "reason": "host-qmp-quit"});
        assert_eq!(read("SHUTDOWN", quit), Notice::Shutdown { guest: false, reset: false, problem: None });
        let panic = json!({"guest": true, "reason": "guest-panic"});
        assert_eq!(read("SHUTDOWN", panic), Notice::Shutdown { guest: true, reset: false, problem: Some(panicked()) });
        assert_eq!(read("STOP", Value::Null), Notice::Changed { problem: None });
        assert_eq!(read("RESET", json!({"guest": true, "reason": "guest-reset"})), Notice::Restarted);
        assert_eq!(
            read("RESET", json!({"guest": false, "reason": "host-qmp-system-reset"})),
            Notice::Changed { problem: None }
        );
        let disk = json!({"device": "d0", "operation": "write", "reason": "No space left on device"});
        let problem = Some("disk d0: write failed: No space left on device".to_owned());
        assert_eq!(read("BLOCK_IO_ERROR", disk), Notice::Changed { problem });
        assert_eq!(read("MIGRATION", json!({"status": "completed"})), Notice::Step);
        assert_eq!(read("NIC_RX_FILTER_CHANGED", json!({})), Notice::Nothing);
        assert_eq!(read("INVENTED_LATER", json!([1, 2])), Notice::Nothing);
    }
}
