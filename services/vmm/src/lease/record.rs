//! Lease deadlines in a file, so that they survive a restart of the vmm.
//!
//! The file is written at each renewal, so it is in the runtime directory, where a slow disk does not delay it. The
//! deadlines are valid only in the current boot of the host, and only for the QEMU process that they were set for.

use std::{
    io,
    path::{Path, PathBuf},
};

use acp_base::BootInstant;
use acp_core_lease::Deadlines;
use serde::{Deserialize, Serialize};
use tracing::warn;

use super::qemu::{Qemu, lives};

const VERSION: u64 = 1;

#[derive(Debug, Serialize, Deserialize)]
struct Record {
    boot: String,
    pid: u32,
    start: u64,
    term: u64,
    pause_at_ns: u64,
    kill_at_ns: u64,
    has_paused: bool,
}

/// File that stores the lease deadlines.
#[derive(Debug)]
pub(crate) struct DeadlineFile {
    path: PathBuf,
}

impl DeadlineFile {
    pub(crate) fn new(run: &Path, instance: &str) -> Self {
        Self { path: run.join("leases").join(instance).join("lease.json") }
    }

    /// Reads the stored deadlines, and whether the timer had paused the machine. Returns `None` if they belong to
    /// another QEMU process or boot.
    pub(crate) fn load(&self, qemu: &Qemu) -> Option<(Deadlines, bool)> {
        let record: Record = match acp_io_state_file::read(&self.path, VERSION) {
            Ok(record) => record?,
            Err(error) => {
                warn!(%error, "cannot read the stored lease; the hypervisor will send it again");
                return None;
            }
        };
        let boot = qemu.started().map(|started| started.boot);
        if boot.as_deref() != Some(&record.boot) || !lives(record.pid, record.start) {
            return None;
        }
        let at = BootInstant::from_nanos;
        let Record { term, pause_at_ns, kill_at_ns, has_paused, .. } = record;
        Some((Deadlines { term, pause_at: at(pause_at_ns), kill_at: at(kill_at_ns) }, has_paused))
    }

    /// Stores the deadlines. Writes nothing if QEMU's process is unknown.
    pub(crate) fn save(&self, qemu: &Qemu, deadlines: Deadlines, has_paused: bool) -> io::Result<()> {
        let Some(started) = qemu.started() else { return Ok(()) };
        let record = Record {
            boot: started.boot,
            pid: started.pid,
            start: started.start,
            term: deadlines.term,
            pause_at_ns: deadlines.pause_at.as_nanos(),
            kill_at_ns: deadlines.kill_at.as_nanos(),
            has_paused,
        };
        // The framework creates the directory, unless the vmm was started by hand.
        self.path.parent().map(std::fs::create_dir_all).transpose()?;
        acp_io_state_file::publish(&self.path, &acp_io_state_file::to_bytes(VERSION, &record)?).map(drop)
    }
}
