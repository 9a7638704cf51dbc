//! Process of QEMU, as recorded by its unit's shim.

use std::{
    io,
    path::{Path, PathBuf},
};

use acp_io_supervised_process::{Process, record::StartRecord};
use rustix::process::Signal;

/// The unit of QEMU, or of the monitor that takes its place for a container.
#[derive(Debug)]
pub(crate) struct Qemu {
    unit: PathBuf,
    container: PathBuf,
}

impl Qemu {
    /// Refers to the QEMU unit of this instance.
    pub(crate) fn new(run: &Path, instance: &str) -> Self {
        let unit = |template: &str| run.join("units").join(format!("{template}@{instance}"));
        Self { unit: unit("qemu"), container: unit("container") }
    }

    /// Returns the process that runs or ran last; `None` if none was recorded.
    pub(crate) fn started(&self) -> Option<StartRecord> {
        StartRecord::read(&self.unit).or_else(|| StartRecord::read(&self.container))
    }

    /// Kills QEMU. Returns `false` if its process is unknown. The vmm runs as QEMU's user, so it needs no privilege.
    /// QEMU's sandbox allows no child processes, so nothing else is left in its cgroup. A container's monitor runs as
    /// another user and has children, so the result is `false` for it.
    pub(crate) fn kill(&self) -> io::Result<bool> {
        let Some(started) = StartRecord::read(&self.unit) else { return Ok(false) };
        if let Some(process) = Process::open(started.pid, started.start)? {
            process.signal(Signal::KILL)?;
        }
        Ok(true)
    }
}

/// Returns whether the process with this PID and start time is still running.
pub(crate) fn lives(pid: u32, start: u64) -> bool {
    Process::open(pid, start).is_ok_and(|process| process.is_some_and(|process| !process.has_ended()))
}
