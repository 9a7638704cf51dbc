//! Decides whether the snapshots of several paused containers are of one moment.
//!
//! Nothing locks a pause: a stop, a restart or `resume` ends it, and the program then writes between two of the snapshots.

use acp_wire_model::system::{SystemState, SystemStatus};

/// The state of a container, and its beginning.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Period {
    state: SystemState,
    since_ms: u64,
}

impl Period {
    /// Returns the period that a status reports.
    pub const fn of(status: &SystemStatus) -> Self {
        Self { state: status.state, since_ms: status.since_ms }
    }

    /// Returns whether a container has had the chance to write, from this period after its pause until `later`.
    pub fn was_interrupted(self, later: Self) -> bool {
        use SystemState::{Paused, Running, Stopping};
        match (self.state, later.state) {
            // The report of the pause can be late.
            (Running, Paused) => false,
            (Stopping, _) => true,
            (Running | Paused, _) | (_, Running | Paused | Stopping) => self != later,
            // A start that fails again and again must not prevent the snapshot.
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stop_or_a_start_during_the_snapshots_is_noticed() {
        use SystemState::{Failed, Paused, Running, Starting, Stopped, Stopping};
        for (before, after, since_ms, expected) in [
            (Paused, Paused, 1, false),
            (Running, Paused, 2, false),
            (Stopped, Stopped, 1, false),
            (Failed, Starting, 2, false),
            (Paused, Stopping, 2, true),
            (Paused, Stopped, 2, true),
            (Paused, Running, 2, true),
            (Paused, Paused, 2, true),
            (Stopping, Stopping, 1, true),
            (Stopped, Running, 2, true),
        ] {
            let (before, after) = (Period { state: before, since_ms: 1 }, Period { state: after, since_ms });
            assert_eq!(before.was_interrupted(after), expected, "{before:?} {after:?}");
        }
    }
}
