//! Changes detached mounts (`mount_setattr(2)`).

use std::{
    io,
    os::fd::{AsRawFd as _, BorrowedFd},
};

use nix::libc;

/// Makes a mount and those below it read-only, and ignores their setuid bits and devices.
///
/// # Errors
/// The caller is not root, or the kernel is older than 5.12.
pub fn restrict(mount: BorrowedFd<'_>) -> io::Result<()> {
    set(mount, libc::MOUNT_ATTR_RDONLY | libc::MOUNT_ATTR_NOSUID | libc::MOUNT_ATTR_NODEV, 0)
}

/// Makes the kernel ignore the device files of a mount and those below it.
///
/// # Errors
/// As for [`restrict`].
pub fn ignore_devices(mount: BorrowedFd<'_>) -> io::Result<()> {
    set(mount, libc::MOUNT_ATTR_NODEV, 0)
}

/// Translates the owners of a mount's files with the ID mapping of a user namespace.
///
/// # Errors
/// The file system does not support this, like NFS.
pub fn map_ids(mount: BorrowedFd<'_>, namespace: BorrowedFd<'_>) -> io::Result<()> {
    set(mount, libc::MOUNT_ATTR_IDMAP, namespace.as_raw_fd().unsigned_abs().into())
}

#[expect(unsafe_code, reason = "neither rustix nor nix wraps mount_setattr(2)")]
fn set(mount: BorrowedFd<'_>, attr_set: u64, userns_fd: u64) -> io::Result<()> {
    let attributes = libc::mount_attr { attr_set, attr_clr: 0, propagation: 0, userns_fd };
    let (flags, size) = (libc::AT_EMPTY_PATH | libc::AT_RECURSIVE, size_of_val(&attributes));
    // SAFETY: the kernel only reads the path and the attributes, which outlive the call and have the given size.
    let result = unsafe {
        libc::syscall(libc::SYS_mount_setattr, mount.as_raw_fd(), c"".as_ptr(), flags, &raw const attributes, size)
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
