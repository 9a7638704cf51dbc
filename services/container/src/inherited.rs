//! File descriptors that were passed to this process.

use std::{
    fs::File,
    io::{self, Seek as _},
    os::fd::OwnedFd,
};

use rustix::process::{PidfdFlags, PidfdGetfdFlags, getpid, pidfd_getfd, pidfd_open};

/// Takes file descriptors by their numbers. All other open ones are not inherited by started programs.
pub(crate) fn take(numbers: &[String]) -> io::Result<Vec<OwnedFd>> {
    let wrong = || io::Error::other(format!("{numbers:?} are not numbers"));
    let own = pidfd_open(getpid(), PidfdFlags::empty())?;
    let duplicate = |number: &String| -> io::Result<OwnedFd> {
        let number = number.parse().ok().ok_or_else(wrong)?;
        Ok(pidfd_getfd(&own, number, PidfdGetfdFlags::empty())?)
    };
    let taken = numbers.iter().map(duplicate).collect::<io::Result<Vec<OwnedFd>>>()?;
    acp_io_supervised_process::close_on_exec()?;
    Ok(taken)
}

/// Returns the file, positioned at its start.
pub(crate) fn rewound(file: &OwnedFd) -> io::Result<File> {
    let mut file = File::from(file.try_clone()?);
    file.rewind()?;
    Ok(file)
}
