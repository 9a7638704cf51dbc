//! Monitors a process through a pidfd.

use std::{io, os::fd::OwnedFd, path::Path, time::Duration};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    process::{
        Pid, PidfdFlags, PidfdGetfdFlags, Signal, WaitId, WaitIdOptions, pidfd_getfd, pidfd_open, pidfd_send_signal,
        waitid,
    },
};
use tokio::io::unix::AsyncFd;

use crate::{procfs, readiness, record::ExitRecord};

/// Time limit for a shim to record the end of its program. After that, the result is unknown. The shim only has to
/// write one small file, and a supervisor reports the end of a unit within a second.
const RECORD_WAIT: Duration = Duration::from_millis(800);

/// Interval at which the record is checked.
const RECORD_POLL: Duration = Duration::from_millis(2);

/// A process, identified by its ID and its start time.
#[derive(Debug)]
pub struct Process {
    pid: u32,
    start: u64,
    fd: AsyncFd<OwnedFd>,
}

impl Process {
    /// Opens the process with this ID and start time; `None` if it has ended, even if another process has the same ID
    /// now.
    ///
    /// # Errors
    /// The operating system does not return a pidfd for another reason.
    pub fn open(pid: u32, start: u64) -> io::Result<Option<Self>> {
        let Some(raw) = i32::try_from(pid).ok().and_then(Pid::from_raw) else { return Ok(None) };
        let fd = match pidfd_open(raw, PidfdFlags::NONBLOCK) {
            Ok(fd) => fd,
            Err(rustix::io::Errno::SRCH) => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        // The pidfd now keeps the ID in use. So either the start time belongs to this process, or the process has
        // ended.
        match procfs::start_time(pid) {
            Ok(found) if found == start => {}
            Ok(_) | Err(_) => return Ok(None),
        }
        Ok(Some(Self { pid, start, fd: readiness::watch(fd)? }))
    }

    /// Returns the process ID.
    pub fn pid(&self) -> u32 {
        self.pid
    }

    /// Returns the start time.
    pub fn start(&self) -> u64 {
        self.start
    }

    /// Waits until the process has ended. Cancel-safe.
    pub async fn ended(&self) {
        if let Err(error) = self.fd.readable().await {
            // This error only occurs when the runtime stops.
            tracing::debug!(pid = self.pid, %error, "a process is no longer monitored");
        }
    }

    /// Returns whether the process has ended.
    pub fn has_ended(&self) -> bool {
        let mut fds = [PollFd::new(&self.fd, PollFlags::IN)];
        poll(&mut fds, Some(&Timespec::default())).is_ok_and(|ready| ready > 0)
    }

    /// Reaps the process if it has ended and is a child of this process.
    pub fn reap(&self) {
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG;
        if let Err(error) = waitid(WaitId::PidFd(std::os::fd::AsFd::as_fd(&self.fd)), options) {
            tracing::trace!(pid = self.pid, %error, "not a child");
        }
    }

    /// Sends a signal. Has no effect if the process has ended.
    ///
    /// # Errors
    /// Errors of the operating system.
    pub fn signal(&self, signal: Signal) -> io::Result<()> {
        match pidfd_send_signal(&self.fd, signal) {
            Ok(()) | Err(rustix::io::Errno::SRCH) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Duplicates a file descriptor of the process.
    ///
    /// # Errors
    /// The process does not have this descriptor, or this process may not trace it.
    pub fn descriptor(&self, number: i32) -> io::Result<OwnedFd> {
        Ok(pidfd_getfd(&self.fd, number, PidfdGetfdFlags::empty())?)
    }
}

/// Waits until the main process of a unit has ended, and returns the record of its shim. Returns `None` if there is no
/// record and no shim that could write it.
pub async fn wait_for_end(main: &Process, shim: Option<&Process>, records: &Path) -> Option<ExitRecord> {
    main.ended().await;
    wait_for_record(main.pid, main.start, shim, records).await
}

/// Waits for the record about a process that has ended, as long as its shim is running.
pub async fn wait_for_record(pid: u32, start: u64, shim: Option<&Process>, records: &Path) -> Option<ExitRecord> {
    let deadline = tokio::time::Instant::now() + RECORD_WAIT;
    loop {
        // Check this before the record, because a shim writes the record before it ends.
        let is_last = shim.is_none_or(Process::has_ended) || tokio::time::Instant::now() >= deadline;
        let ended = ExitRecord::read(records).filter(|ended| (ended.pid, ended.start) == (pid, start));
        if ended.is_some() || is_last {
            return ended;
        }
        tokio::time::sleep(RECORD_POLL).await;
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[tokio::test]
    async fn detects_exit_and_rejects_a_reused_pid() {
        let mut child = Command::new("sleep").arg("60").spawn().expect("sleep runs");
        let start = procfs::start_time(child.id()).expect("it runs");
        assert!(
            Process::open(child.id(), start + 1).expect("no error").is_none(),
            "another start time is another process"
        );
        let process = Process::open(child.id(), start).expect("no error").expect("it runs");
        assert!(!process.has_ended());
        process.signal(Signal::KILL).expect("it is ours");
        process.ended().await;
        assert!(process.has_ended());
        child.wait().expect("it is a child");
        assert!(Process::open(child.id(), start).expect("no error").is_none());
        process.signal(Signal::KILL).expect("an ended process needs no signal");
    }
}
