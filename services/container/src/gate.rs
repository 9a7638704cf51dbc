//! Pauses or cancels a start that Podman has not finished. On a busy node, a start takes longer than a lease.
//!
//! **Invariant**: the program does not run behind a closed gate. `runc create` records the first process before `runc start` looks at
//! the gate, and the monitor closes the gate before it looks for that record. So one of them sees the other.

use std::{
    fs::{self, File},
    io::{self, Write as _},
};

use rustix::process::Signal;

use crate::{engine, error::or_not, options::FIRST_PID, processes};

/// File that is locked while the start is paused, and not empty if it is cancelled.
const PATH: &str = "/mnt/gate";

/// The monitor's side of the gate, during one start.
#[derive(Debug)]
pub(crate) struct Gate(File);

impl Gate {
    pub(crate) fn open() -> io::Result<Self> {
        or_not(fs::remove_file(FIRST_PID));
        File::create(PATH).map(Self)
    }

    /// Pauses the start for `STOP`, cancels it for `KILL`, and continues it otherwise.
    pub(crate) fn signal(&self, signal: Signal) {
        if signal == Signal::STOP {
            or_not(self.0.lock());
        } else if signal == Signal::KILL {
            or_not((&self.0).write_all(b"cancelled").and_then(|()| self.0.unlock()));
        } else {
            or_not(self.0.unlock());
        }
        if let Ok(first) = engine::read_pid(FIRST_PID) {
            processes::signal_all(first, signal);
        }
    }
}

/// Waits while the start is paused, and fails if it is cancelled. Builds have no gate.
pub(crate) fn pass() -> io::Result<()> {
    let Ok(gate) = File::open(PATH) else { return Ok(()) };
    gate.lock_shared()?;
    if gate.metadata()?.len() == 0 { Ok(()) } else { Err(io::Error::other("the start was cancelled")) }
}
