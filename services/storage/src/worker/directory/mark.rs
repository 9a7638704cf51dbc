//! Marker files that identify the directory of a pool, and its format.

use std::{
    fmt::Display,
    fs::File,
    io::{self, Read as _, Write as _},
    os::fd::{AsFd, OwnedFd},
};

use rustix::{
    fs::{AtFlags, Mode, OFlags},
    io::Errno,
};

use super::CONFINED;
use crate::worker::store;

/// Name of the marker file, which contains the pool's uid.
pub(super) const MARK: &str = ".acp-pool";

pub(super) const MARK_ASIDE: &str = ".acp-pool.new";

/// Name of the file with the pool's format. It begins like [`MARK_ASIDE`], because format 2 takes over no directory with another file.
pub(super) const FORMAT_MARK: &str = ".acp-pool.newest-format";

/// Maximum number of bytes that are read from a marker file. A uid has 36.
const MARK_BYTES_MAX: u64 = 64;

pub(super) fn read_mark(root: impl AsFd, name: &str) -> Result<Option<String>, Errno> {
    let flags = OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NONBLOCK;
    let file = match rustix::fs::openat2(root, name, flags, Mode::empty(), CONFINED) {
        Ok(file) => File::from(file),
        Err(Errno::NOENT) => return Ok(None),
        Err(errno) => return Err(errno),
    };
    let mut text = Vec::new();
    file.take(MARK_BYTES_MAX).read_to_end(&mut text).map_err(|error| errno(&error))?;
    Ok(Some(String::from_utf8_lossy(&text).trim().to_owned()))
}

/// Writes a marker file, durably. An existing one stays, unless `may_replace` is set.
pub(super) fn write_mark(root: impl AsFd, name: &str, content: impl Display, may_replace: bool) -> Result<(), Errno> {
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
    let mode = Mode::RUSR | Mode::WUSR;
    // With a common name, another node could write to the finished mark, and so change its identity.
    let aside = format!("{MARK_ASIDE}-{}", acp_io_daemon::new_uid().simple());
    let mut file = File::from(rustix::fs::openat2(&root, &aside, flags, mode, CONFINED)?);
    let written = file.write_all(format!("{content}\n").as_bytes()).and_then(|()| file.sync_all());
    drop(file);
    let moved = written.map_err(|error| errno(&error)).and_then(|()| match may_replace {
        true => rustix::fs::renameat(&root, &aside, &root, name),
        false => store::move_anew(&root, &aside, &root, name),
    });
    match moved.or_else(|errno| rustix::fs::unlinkat(&root, &aside, AtFlags::empty()).and(Err(errno))) {
        // Another node has marked the shared directory at the same time.
        Ok(()) | Err(Errno::EXIST) => rustix::fs::fsync(&root),
        refused => refused,
    }
}

/// Returns the identity of the marker file: inode number and modification time. It differs in every other directory.
pub(super) fn mark_identity(root: &OwnedFd) -> Result<String, Errno> {
    let mark = rustix::fs::statat(root, MARK, AtFlags::SYMLINK_NOFOLLOW)?;
    Ok(format!("{:x}-{:x}-{:x}", mark.st_ino, mark.st_mtime, mark.st_mtime_nsec))
}

fn errno(error: &io::Error) -> Errno {
    Errno::from_io_error(error).unwrap_or(Errno::IO)
}
