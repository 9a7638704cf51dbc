//! Measures time without the time that the hypervisor of this virtual machine has taken from its processors. The node
//! could not do anything in that time.

use std::{
    fs,
    time::{Duration, Instant},
};

/// Number of ticks per second in `/proc/stat` (`USER_HZ`). It is the same on all supported systems.
const TICKS_PER_SECOND: u64 = 100;
/// Position of the stolen ticks in a processor's line.
const STOLEN: usize = 8;

/// Start of a measurement.
#[derive(Clone, Debug)]
pub(crate) struct Stopwatch {
    at: Instant,
    stolen: Vec<u64>,
}

impl Stopwatch {
    /// Starts a measurement.
    pub(crate) fn start() -> Self {
        Self { at: Instant::now(), stolen: stolen() }
    }

    /// Returns the elapsed time, minus the stolen time of the most affected processor.
    pub(crate) fn elapsed(&self) -> Duration {
        let lost = stolen().iter().zip(&self.stolen).map(|(now, then)| now.saturating_sub(*then)).max();
        let lost = Duration::from_millis(lost.unwrap_or_default() * 1_000 / TICKS_PER_SECOND);
        self.at.elapsed().saturating_sub(lost)
    }
}

/// Returns the stolen ticks of each processor; empty if the host does not report them.
fn stolen() -> Vec<u64> {
    let stat = fs::read_to_string("/proc/stat").unwrap_or_default();
    let processors = stat.lines().filter(|line| line.starts_with("cpu") && !line.starts_with("cpu "));
    processors
        .map(|line| line.split_whitespace().nth(STOLEN).and_then(|ticks| ticks.parse().ok()).unwrap_or(0))
        .collect()
}
