//! QEMU's image locks, which show who uses a file.
//!
//! QEMU locks single bytes of an image with open file description locks (see its `block/file-posix.c`). A shared lock on byte 100 + n means
//! "I use permission n", one on byte 200 + n means "nobody else may use permission n". Permission 1 is writing. The worker uses the same
//! protocol: a file that it opens for a system has the first lock from that moment on. The lock belongs to the open file description, so it
//! is passed on with the descriptor, and is released with its last copy.

use std::{fs::File, os::fd::AsRawFd, time::Duration};

use nix::{
    errno::Errno,
    fcntl::{FcntlArg, fcntl},
    libc,
};

use tokio::time::{Instant, sleep};

use super::WorkerError;

const WRITE_USED: libc::off_t = 101;
const WRITE_REFUSED: libc::off_t = 201;
/// Not one of QEMU's bytes. QEMU would mistake a lock on its own bytes for another user, and refuse to open the file for writing.
const WRITE_BEGINS: libc::off_t = 300;

/// Time for which a lock must persist to count. A process that is exiting, or that is between fork and exec, holds copies of descriptors
/// for a few milliseconds.
const PATIENCE: Duration = Duration::from_millis(500);
/// Polling interval.
const PAUSE: Duration = Duration::from_millis(10);

/// Returns whether another open file description uses this file for writing, or prevents others from writing.
pub(super) async fn is_in_use(file: &File) -> Result<bool, WorkerError> {
    stays_locked(file, [WRITE_USED, WRITE_REFUSED]).await
}

/// Returns the same for this moment only. The user may be a process that is just exiting.
pub(super) fn seems_in_use(file: &File) -> Result<bool, WorkerError> {
    Ok(is_locked(file, WRITE_USED)? || is_locked(file, WRITE_REFUSED)?)
}

/// Returns whether another open file description uses this file for writing.
pub(super) async fn is_written(file: &File) -> Result<bool, WorkerError> {
    stays_locked(file, [WRITE_USED; 2]).await
}

/// Returns whether this file is in use for writing, or was passed to a running system that is about to write to it.
pub(super) async fn is_or_will_be_written(file: &File) -> Result<bool, WorkerError> {
    stays_locked(file, [WRITE_USED, WRITE_BEGINS]).await
}

/// Returns whether another open file description locks one of these bytes for long enough to count.
async fn stays_locked(file: &File, bytes: [libc::off_t; 2]) -> Result<bool, WorkerError> {
    let end = Instant::now() + PATIENCE;
    loop {
        if !is_locked(file, bytes[0])? && !is_locked(file, bytes[1])? {
            return Ok(false);
        }
        if Instant::now() >= end {
            return Ok(true);
        }
        sleep(PAUSE).await;
    }
}

/// Locks a file for writing. Returns `false` if it is in use.
pub(super) async fn use_for_writing(file: &File) -> Result<bool, WorkerError> {
    if is_in_use(file).await? {
        return Ok(false);
    }
    try_lock(file, WRITE_USED, Kind::Shared)
}

/// Locks a file for writing together with other containers. Returns `false` if a QEMU has it.
pub(super) async fn join_writers(file: &File) -> Result<bool, WorkerError> {
    Ok(!stays_locked(file, [WRITE_REFUSED; 2]).await? && try_lock(file, WRITE_USED, Kind::Shared)?)
}

/// Keeps systems from writing to a file. Returns `false` if one of them does already.
pub(super) async fn refuse_writers(file: &File) -> Result<bool, WorkerError> {
    Ok(try_lock(file, WRITE_REFUSED, Kind::Shared)? && !is_written(file).await?)
}

/// Marks a file to which a running system is about to write, although it has it open only for reading.
pub(super) fn begin_writing(file: &File) -> Result<(), WorkerError> {
    try_lock(file, WRITE_BEGINS, Kind::Shared).map(drop)
}

/// Type of a lock on a byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Excludes exclusive locks.
    Shared,
    /// Excludes all other locks.
    Exclusive,
    /// Releases the lock.
    None,
}

/// Locks a byte of an open file, or releases the lock. Returns whether this was possible.
pub(crate) fn try_lock(file: &File, start: libc::off_t, kind: Kind) -> Result<bool, WorkerError> {
    let kind = match kind {
        Kind::Shared => libc::F_RDLCK,
        Kind::Exclusive => libc::F_WRLCK,
        Kind::None => libc::F_UNLCK,
    };
    match fcntl(file, FcntlArg::F_OFD_SETLK(&byte(start, kind))) {
        Ok(_) => Ok(true),
        Err(Errno::EAGAIN | Errno::EACCES) => Ok(false),
        Err(errno) => Err(failed(file, errno)),
    }
}

/// Returns whether another open file description locks this byte.
pub(crate) fn is_locked(file: &File, start: libc::off_t) -> Result<bool, WorkerError> {
    let mut lock = byte(start, libc::F_WRLCK);
    match fcntl(file, FcntlArg::F_OFD_GETLK(&mut lock)) {
        Ok(_) => Ok(i32::from(lock.l_type) != libc::F_UNLCK),
        Err(errno) => Err(failed(file, errno)),
    }
}

fn byte(start: libc::off_t, kind: libc::c_int) -> libc::flock {
    let kind = libc::c_short::try_from(kind).expect("lock types are 0, 1 and 2");
    let whence = libc::c_short::try_from(libc::SEEK_SET).expect("it is 0");
    libc::flock { l_type: kind, l_whence: whence, l_start: start, l_len: 1, l_pid: 0 }
}

fn failed(file: &File, errno: Errno) -> WorkerError {
    WorkerError::io(format!("ask for the locks of descriptor {}", file.as_raw_fd()))(errno.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_layer_that_is_about_to_be_written_has_no_lock_that_qemu_refuses() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("layer");
        let given = File::options().read(true).write(true).create_new(true).open(&path).expect("a file");
        let other = File::open(&path).expect("the same file");
        begin_writing(&given).expect("it is marked");
        assert!(!is_in_use(&other).await.expect("locks can be read"));
        assert!(is_or_will_be_written(&other).await.expect("locks can be read"));
        drop(given);
        assert!(!is_or_will_be_written(&other).await.expect("locks can be read"));
    }
}
