//! Clocks: each host has its own `CLOCK_BOOTTIME`, with the same rate but a different start.

use acp_base::BootInstant;

/// Length of a simulation step in milliseconds. Events within a step happen at its end.
pub(crate) const STEP_MS: u64 = 10;

/// The clock of a host.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    /// Its value at the start of the simulation, in milliseconds.
    pub(crate) offset_ms: u64,
}

impl Clock {
    /// Returns its value at this simulation time.
    pub(crate) const fn at(self, time_ms: u64) -> BootInstant {
        BootInstant::from_millis(self.offset_ms + time_ms)
    }
}
