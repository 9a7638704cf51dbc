//! Extends the file system of a disk to the size of its volume, which may have grown since the last start.

use std::{
    fs::File,
    io::{self, Seek as _, SeekFrom},
    os::unix::fs::FileExt as _,
};

use crate::namespaces::run;

/// Space at the end of a volume that ext4 may leave unused, because it is too small for a block group.
const UNUSED_BYTES_MAX: u64 = 8 << 20;

/// Position and length of the superblock of ext4. The offsets of its fields are in the kernel's
/// `Documentation/filesystems/ext4/super.rst`.
const SUPERBLOCK_BYTES: u16 = 1024;

/// Flag of a file system whose number of blocks has 64 bits.
const INCOMPAT_64BIT: u64 = 0x80;

/// A file system that is smaller than its volume.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct FailedGrowth {
    pub(crate) size_bytes: u64,
    /// One line.
    pub(crate) reason: String,
}

/// Extends the mounted file system on a device. After a failure it stays usable with its old size.
pub(crate) fn grow(device: &str) -> io::Result<Option<FailedGrowth>> {
    let refreshed = device.starts_with("/dev/loop").then(|| run("losetup", &["--set-capacity", device])).transpose();
    match refreshed.and_then(|_output| run("resize2fs", &[device])) {
        Ok(_output) => Ok(None),
        Err(error) => failure(&File::open(device)?, &error.to_string()),
    }
}

/// Describes a failure of `resize2fs`, unless there was nothing to extend.
fn failure(mut device: &File, errors: &str) -> io::Result<Option<FailedGrowth>> {
    let mut superblock = [0; SUPERBLOCK_BYTES as usize];
    device.read_exact_at(&mut superblock, SUPERBLOCK_BYTES.into())?;
    let field = |offset: usize| u64::from(u32::from_le_bytes(superblock.as_chunks().0[offset / 4]));
    let high = if field(0x60) & INCOMPAT_64BIT == 0 { 0 } else { field(0x150) };
    let size_bytes = (high << 32 | field(0x4)).saturating_mul(1024 << field(0x18).min(6));
    let is_smaller = size_bytes.saturating_add(UNUSED_BYTES_MAX) < device.seek(SeekFrom::End(0))?;
    // The first line of `resize2fs` is its version.
    let reason = errors.lines().find(|line| line.starts_with("resize2fs:")).unwrap_or(errors);
    Ok(is_smaller.then(|| FailedGrowth { size_bytes, reason: reason.replace(char::is_control, " ") }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "needs e2fsprogs; run `cargo xtask test`"]
    fn a_failure_counts_only_if_the_file_system_is_smaller_than_its_volume() {
        let volume = tempfile::NamedTempFile::new().expect("a file");
        volume.as_file().set_len(32 << 20).expect("it is sparse");
        run("mkfs.ext4", &["-q", &volume.path().to_string_lossy()]).expect("e2fsprogs is installed");
        let errors = "resize2fs 1.47.0 (5-Feb-2023)\nresize2fs: Permission denied to resize filesystem";
        assert_eq!(failure(volume.as_file(), errors).expect("readable"), None);
        volume.as_file().set_len(64 << 20).expect("it is sparse");
        let reason = "resize2fs: Permission denied to resize filesystem".to_owned();
        assert_eq!(
            failure(volume.as_file(), errors).expect("readable"),
            Some(FailedGrowth { size_bytes: 32 << 20, reason })
        );
    }
}
