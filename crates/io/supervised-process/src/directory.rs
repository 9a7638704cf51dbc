//! Creates directories with an owner and a mode.

use std::{
    fs, io,
    os::unix::fs::{MetadataExt as _, PermissionsExt as _},
    path::Path,
};

use rustix::fs::{Mode, OFlags, open};

/// Owner and permissions of a directory or socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ownership {
    /// Owner.
    pub uid: u32,
    /// Group.
    pub gid: u32,
    /// Permission bits.
    pub mode: u32,
}

/// Creates a directory if it does not exist, and sets its owner and mode. Does not follow a symbolic link in the last
/// path component, so that the owner of the parent directory cannot redirect it.
///
/// # Errors
/// The parent directory does not exist, or the path is not a directory.
pub fn ensure_directory(path: &Path, ownership: Ownership) -> io::Result<()> {
    match fs::create_dir(path) {
        // Sync the parent directory, so that files that are later synced in this directory can be found after a power
        // failure.
        Ok(()) => path.parent().map_or(Ok(()), |parent| fs::File::open(parent)?.sync_all())?,
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
        Err(_there) => {}
    }
    let directory = fs::File::from(open(
        path,
        OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::RDONLY | OFlags::CLOEXEC,
        Mode::empty(),
    )?);
    let present = directory.metadata()?;
    if (present.uid(), present.gid()) != (ownership.uid, ownership.gid) {
        std::os::unix::fs::fchown(&directory, Some(ownership.uid), Some(ownership.gid))?;
    }
    if present.mode() & 0o7777 != ownership.mode {
        directory.set_permissions(fs::Permissions::from_mode(ownership.mode))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn own(mode: u32) -> Ownership {
        Ownership { uid: rustix::process::getuid().as_raw(), gid: rustix::process::getgid().as_raw(), mode }
    }

    #[test]
    fn ensure_directory_creates_it_and_corrects_its_mode() {
        let root = tempfile::tempdir().expect("a directory");
        let path = root.path().join("state");
        for mode in [0o700, 0o711, 0o2770] {
            ensure_directory(&path, own(mode)).expect("made");
            assert_eq!(fs::metadata(&path).expect("there").mode() & 0o7777, mode);
        }
    }

    #[test]
    fn ensure_directory_rejects_a_symlink() {
        let root = tempfile::tempdir().expect("a directory");
        let link = root.path().join("link");
        std::os::unix::fs::symlink("/etc", &link).expect("made");
        assert!(ensure_directory(&link, own(0o700)).is_err());
    }
}
