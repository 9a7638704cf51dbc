//! Processes of the container, as seen from the host.

use std::{collections::BTreeSet, fs, io, os::fd::OwnedFd, path::PathBuf};

use acp_io_supervised_process::launch::JOINED;
use rustix::{
    event::{PollFd, PollFlags, poll},
    io::retry_on_intr,
    process::{Pid, PidfdFlags, Signal, kill_process, pidfd_open, pidfd_send_signal},
};

use crate::error::or_not;

/// Maximum number of rounds. Each finds processes that were started during the previous one.
const ROUNDS_MAX: usize = 16;

/// Sends a signal to all processes of the container with this first process.
pub(crate) fn signal_all(first: Pid, signal: Signal) {
    let mut told = BTreeSet::new();
    for _round in 0..ROUNDS_MAX {
        let before = told.len();
        for pid in members(first) {
            if told.insert(pid.as_raw_nonzero()) {
                self::signal(pid, signal);
            }
        }
        if told.len() == before {
            return;
        }
    }
}

/// Sends a signal to a process. It may have ended.
pub(crate) fn signal(pid: Pid, signal: Signal) {
    or_not(kill_process(pid, signal));
}

/// Returns a handle of the monitor whose namespaces this one has entered.
pub(crate) fn joined() -> io::Result<OwnedFd> {
    let pid = std::env::var(JOINED).ok().and_then(|text| Pid::from_raw(text.parse().ok()?));
    Ok(pidfd_open(pid.ok_or(io::ErrorKind::NotFound)?, PidfdFlags::empty())?)
}

/// Waits for the end of a process that is not a child.
pub(crate) fn wait_for_end(process: &OwnedFd) {
    or_not(retry_on_intr(|| poll(&mut [PollFd::new(process, PollFlags::IN)], None)));
}

/// A process that may end and whose pid may be reused before it is signalled.
#[derive(Debug)]
pub(crate) struct ProcessHandle(Option<OwnedFd>);

impl ProcessHandle {
    pub(crate) fn new(pid: Pid) -> Self {
        // If the process has already ended, no signal is needed.
        Self(pidfd_open(pid, PidfdFlags::empty()).ok())
    }

    pub(crate) fn signal(&self, signal: Signal) {
        if let Some(process) = &self.0 {
            or_not(pidfd_send_signal(process, signal));
        }
    }
}

/// Returns all processes in the pid namespace of the first one.
fn members(first: Pid) -> Vec<Pid> {
    let namespace = |pid: &str| fs::read_link(PathBuf::from("/proc").join(pid).join("ns/pid")).ok();
    let Some(own) = namespace(&first.as_raw_nonzero().to_string()) else { return Vec::new() };
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    let numbers = names.filter_map(|name| Some((name.parse().ok().and_then(Pid::from_raw)?, name)));
    numbers.filter(|(_pid, name)| namespace(name).as_ref() == Some(&own)).map(|(pid, _name)| pid).collect()
}
