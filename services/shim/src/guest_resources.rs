//! Resources that a unit with a private root passes on to its guest: copies of devices, and a cgroup that the guest can divide.

use std::{
    fs, io,
    os::unix::fs::{FileTypeExt as _, MetadataExt as _, PermissionsExt as _, chown},
    path::{Path, PathBuf},
};

use acp_io_supervised_process::launch::IDS;
use rustix::{
    fs::{CWD, FileType, Mode, mknodat},
    mount::{MountFlags, mount},
};

/// Limits for the cgroups of a guest. Each takes memory of the kernel, and its path has to stay short enough to remove it.
const CGROUP_LIMITS: [(&str, &str); 2] = [("cgroup.max.descendants", "1024"), ("cgroup.max.depth", "12")];

/// Levels of directories that are copied: enough for `/dev/bus/usb`.
const LEVELS_MAX: u32 = 3;

/// Creates a cgroup below one of version 2, and gives it to the ID `owner`. Returns the file with its members.
pub(crate) fn delegate(parent: &Path, owner: u32) -> io::Result<PathBuf> {
    CGROUP_LIMITS.into_iter().try_for_each(|(file, value)| fs::write(parent.join(file), value))?;
    let cgroup = parent.join("guest");
    fs::create_dir_all(&cgroup)?;
    for file in ["", "cgroup.procs", "cgroup.threads", "cgroup.subtree_control"] {
        chown(cgroup.join(file), Some(owner), Some(owner))?;
    }
    Ok(cgroup.join("cgroup.procs"))
}

/// Creates the directory `target` with copies of devices, whose names are their indexes. They belong to the root with the ID `first`, and
/// to groups with the host's numbers.
pub(crate) fn copy_devices(devices: &[PathBuf], target: &Path, first: u32) -> io::Result<()> {
    if devices.is_empty() {
        return Ok(());
    }
    fs::create_dir(target)?;
    mount("devices", target, "tmpfs", MountFlags::NOSUID | MountFlags::NOEXEC, c"mode=0755,size=64k")?;
    for (number, device) in devices.iter().enumerate() {
        let problem = |text: &str| io::Error::other(format!("the device {} {text}", device.display()));
        let source =
            device.canonicalize().map_err(|_error| problem("does not exist; plug it in, or load its kernel module"))?;
        if !source.starts_with("/dev") || copy(&source, &target.join(number.to_string()), first, LEVELS_MAX)? == 0 {
            return Err(problem("is no character device, and contains none; give another path in its mapping"));
        }
    }
    Ok(())
}

/// Copies the character devices at a path, and returns their number. Follows no link.
fn copy(source: &Path, target: &Path, first: u32, levels: u32) -> io::Result<usize> {
    let (found, mut count) = (source.symlink_metadata()?, 0);
    if found.file_type().is_char_device() {
        mknodat(CWD, target, FileType::CharacterDevice, Mode::empty(), found.rdev())?;
        chown(target, Some(first), Some(first + if found.gid() < IDS { found.gid() } else { 0 }))?;
        count = 1;
    } else if found.is_dir() && levels > 0 {
        fs::create_dir(target)?;
        for entry in fs::read_dir(source)? {
            let entry = entry?;
            count += copy(&entry.path(), &target.join(entry.file_name()), first, levels - 1)?;
        }
    } else {
        return Ok(0);
    }
    fs::set_permissions(target, fs::Permissions::from_mode(if found.is_dir() { 0o755 } else { found.mode() & 0o666 }))
        .map(|()| count)
}
