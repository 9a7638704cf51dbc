//! Creates and opens the two files of a copy, as root.
//!
//! **Invariant**: only the kernel has written the file system that it mounts. Storage owns the directory, so it can delete the files, but
//! it can neither open them nor put others in their place: only root can set their attribute.

use std::{
    fs::File,
    io::{self, Read as _},
    os::unix::fs::MetadataExt as _,
};

use acp_base::{ByteSize, Uid};
use acp_core_storage::mirror::SIZE_MAX;
use rustix::fs::{IFlags, Mode, OFlags, XattrFlags};

/// Extended attribute with the name under which the helper has created a file.
const MARK: &str = "trusted.acp-mirror";

/// Size of the metadata: a bit for each 4 KiB, and the activity log.
const META_SIZE: ByteSize = ByteSize(SIZE_MAX.0 / (4_096 * 8) + (1 << 20));

/// Opens the data and the metadata in this directory, and creates or enlarges them if necessary. Both are sparse.
pub(super) fn open(directory: &File, mirror: Uid, size: ByteSize) -> io::Result<[File; 2]> {
    if directory.metadata()?.uid() == 0 {
        return Err(io::Error::other("the directory belongs to no pool"));
    }
    Ok([
        open_one(directory, &format!("{mirror}.data"), size.min(SIZE_MAX))?,
        open_one(directory, &format!("{mirror}.meta"), META_SIZE)?,
    ])
}

/// Returns whether `mkfs.xfs` has finished on this device.
pub(super) fn has_file_system(device: &str) -> io::Result<bool> {
    /// Offset of `sb_inprogress` in the superblock.
    const IN_PROGRESS: usize = 126;
    let mut superblock = [0; 512];
    File::open(device)?.read_exact(&mut superblock)?;
    Ok(superblock.starts_with(b"XFSB") && superblock[IN_PROGRESS] == 0)
}

fn open_one(directory: &File, name: &str, size: ByteSize) -> io::Result<File> {
    let flags = OFlags::RDWR | OFlags::CREATE | OFlags::CLOEXEC | OFlags::NOFOLLOW | OFlags::NONBLOCK;
    let file = File::from(rustix::fs::openat(directory, name, flags, Mode::RUSR | Mode::WUSR)?);
    let (found, mut mark) = (file.metadata()?, [0; 64]);
    let is_private = found.is_file() && found.uid() == 0 && found.mode() & 0o7777 == 0o600 && found.nlink() == 1;
    if is_private && found.len() == 0 {
        // Only btrfs knows this flag.
        let _is_btrfs = rustix::fs::ioctl_getflags(&file)
            .and_then(|flags| rustix::fs::ioctl_setflags(&file, flags | IFlags::NOCOW))
            .is_ok();
        rustix::fs::fsetxattr(&file, MARK, name.as_bytes(), XattrFlags::empty())?;
    }
    if !is_private
        || !rustix::fs::fgetxattr(&file, MARK, &mut mark).is_ok_and(|count| mark[..count] == *name.as_bytes())
    {
        return Err(io::Error::other(format!(
            "ACP has not created {name}; if the pool was copied, copy it again with `cp --archive`"
        )));
    }
    if found.len() < size.0 {
        file.set_len(size.0)?;
        file.sync_all()?;
        directory.sync_all()?;
    }
    Ok(file)
}

#[cfg(test)]
mod tests {
    use std::{
        fs,
        os::unix::fs::{PermissionsExt as _, chown, symlink},
    };

    use super::*;

    #[test]
    fn a_file_that_storage_could_have_written_is_refused() {
        let (pool, mirror) = (tempfile::tempdir().expect("a directory"), Uid::from_u128(1));
        let is_root = chown(pool.path(), Some(1), None).is_ok();
        let opens = || open(&File::open(pool.path()).expect("opened"), mirror, ByteSize::mib(1)).is_ok();
        let (data, other) = (pool.path().join(format!("{mirror}.data")), pool.path().join("other"));
        assert_eq!([opens(), opens()], [is_root; 2]);
        fs::write(&other, "XFSB")
            .and_then(|()| fs::set_permissions(&other, fs::Permissions::from_mode(0o600)))
            .expect("written");
        fs::remove_file(&data).and_then(|()| symlink(&other, &data)).expect("linked");
        assert!(!opens(), "a link");
        fs::rename(&other, &data).expect("renamed");
        assert!(!opens(), "another file of root");
    }
}
