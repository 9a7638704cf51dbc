//! Disk with the configuration for cloud-init: a file system in memory, created at each start.
//!
//! `acp-core-system` writes the contents of its files.

use std::{
    fs::File,
    io::{self, Cursor, Write as _},
    os::fd::{AsRawFd as _, OwnedFd},
};

use acp_core_system::seed::LABEL;
use fatfs::{FileSystem, FormatVolumeOptions, FsOptions, format_volume};
use rustix::fs::{MemfdFlags, memfd_create};

/// Size of the disk, several times the maximum size of its files.
const DISK_BYTES: usize = 1 << 20;

/// Creates a disk with these files, and opens it read-only.
pub(crate) fn disk(files: &[(&str, String)]) -> io::Result<OwnedFd> {
    let mut memory = File::from(memfd_create("seed", MemfdFlags::CLOEXEC)?);
    memory.write_all(&image(files)?)?;
    // QEMU requires that the access mode of the descriptor matches its arguments.
    Ok(File::open(format!("/proc/self/fd/{}", memory.as_raw_fd()))?.into())
}

fn image(files: &[(&str, String)]) -> io::Result<Vec<u8>> {
    let mut disk = vec![0; DISK_BYTES];
    let mut label = [b' '; 11];
    label[..LABEL.len()].copy_from_slice(LABEL.as_bytes());
    format_volume(Cursor::new(&mut disk[..]), FormatVolumeOptions::new().volume_label(label))?;
    let volume = FileSystem::new(Cursor::new(&mut disk[..]), FsOptions::new())?;
    for (name, content) in files {
        volume.root_dir().create_file(name)?.write_all(content.as_bytes())?;
    }
    volume.unmount()?;
    Ok(disk)
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use super::*;

    #[test]
    fn the_seed_disk_has_its_label_and_fits_the_largest_data() {
        let long = "x".repeat(500 << 10);
        let fd = disk(&[("meta-data", "{}".to_owned()), ("user-data", long.clone())]).expect("made");
        let mut bytes = Vec::new();
        File::from(fd).read_to_end(&mut bytes).expect("readable");
        assert_eq!(bytes.len(), DISK_BYTES);
        let volume = FileSystem::new(Cursor::new(&mut bytes[..]), FsOptions::new()).expect("a file system");
        assert_eq!(volume.read_volume_label_from_root_dir().expect("readable").as_deref(), Some("CIDATA"));
        let mut read = String::new();
        volume.root_dir().open_file("user-data").expect("there").read_to_string(&mut read).expect("readable");
        assert_eq!(read, long);
    }
}
