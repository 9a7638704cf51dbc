//! Namespaces of a unit. The unit is root in them, and an otherwise unused user on the host.

use std::{
    fs,
    io::{self, Read as _},
    os::fd::{AsFd as _, OwnedFd},
    path::Path,
    process::{Command, Stdio},
};

use acp_io_supervised_process::{
    launch::{IDS, MOUNT, STORED_IDS},
    loop_device,
};
use nix::{
    fcntl::{FcntlArg, fcntl},
    libc,
    sched::{CloneFlags, unshare},
};
use rustix::{
    fs::{AtFlags, CWD, FileType, chownat, fstat},
    io::dup2,
    mount::{
        MountFlags, MountPropagationFlags, MoveMountFlags, OpenTreeFlags, UnmountFlags, mount_change, mount_remount,
        move_mount, open_tree, unmount,
    },
    process::{Gid, Uid},
    thread::{set_thread_groups, set_thread_res_gid, set_thread_res_uid},
};

use crate::growth::{FailedGrowth, grow};

/// A detached mount, and the failure to extend its file system.
pub(crate) type DetachedMount = (OwnedFd, Option<FailedGrowth>);

/// Namespaces that the unit does not share. It uses the control groups and the pid namespace of the host.
const OWN: CloneFlags = CloneFlags::CLONE_NEWUSER
    .union(CloneFlags::CLONE_NEWNS)
    .union(CloneFlags::CLONE_NEWNET)
    .union(CloneFlags::CLONE_NEWIPC)
    .union(CloneFlags::CLONE_NEWUTS);

/// Returns a directory as a detached mount, which can be moved to another namespace. If it is a file or a volume
/// with a file system, that file system is mounted instead.
pub(crate) fn copy_mount(directory: &mut OwnedFd) -> io::Result<DetachedMount> {
    if has_type(directory, FileType::RegularFile) || has_type(directory, FileType::BlockDevice) {
        let failed = mount_disk(directory)?;
        return Ok((directory.try_clone()?, failed));
    }
    let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC | OpenTreeFlags::AT_EMPTY_PATH;
    Ok((open_tree(&*directory, "", flags)?, None))
}

pub(crate) fn has_type(descriptor: &OwnedFd, kind: FileType) -> bool {
    fstat(descriptor).is_ok_and(|found| FileType::from_raw_mode(found.st_mode) == kind)
}

/// Attaches the disk that an NBD server provides under this number. Returns the path of its device, and a descriptor that keeps
/// the device attached.
pub(crate) fn attach_served(connection: &OwnedFd, number: usize) -> io::Result<(String, fs::File)> {
    if !Path::new("/sys/module/nbd").exists() {
        run("modprobe", &["nbd"]).map_err(|error| {
            io::Error::other(format!(
                "layered disks need the kernel module nbd ({error}); use a kernel that has it, or unset layered_disks"
            ))
        })?;
    }
    acp_io_nbd::attach(&connection.try_clone()?.into(), &number.to_string()).map_err(io::Error::other)
}

/// Mounts the file system of a device from [`attach_served`].
pub(crate) fn mount_served(device: &str) -> io::Result<DetachedMount> {
    mount_detached(device, DISK_OPTIONS)
}

/// Mount options for disks. A damaged file system is remounted read-only, whatever its own settings are, because these
/// could request a kernel panic.
const DISK_OPTIONS: &str = "nodev,nosuid,noatime,noinit_itable,errors=remount-ro";

/// Byte of a disk's file whose lock shows QEMU and the storage service that the disk is in use for writing.
const WRITE_USED: libc::off_t = 101;

/// Byte whose lock lets one process at a time mount the file.
const MOUNTING: libc::off_t = 400;

/// Mounts the file system in a file, and replaces `file` by the mount. Its holder can write files but not the raw disk.
/// The mount is not visible to others.
///
/// **Invariant**: the loop device holds the lock of the file. So no other node can open the file until this kernel has
/// written its cached data, which can be long after the last process has ended.
fn mount_disk(file: &mut OwnedFd) -> io::Result<Option<FailedGrowth>> {
    fcntl(&*file, FcntlArg::F_OFD_SETLKW(&byte(MOUNTING, libc::F_WRLCK)?))?;
    let mut other = byte(WRITE_USED, libc::F_WRLCK)?;
    fcntl(&*file, FcntlArg::F_OFD_GETLK(&mut other))?;
    // Several systems of one node use a share. With one device, the kernel mounts its file system only once.
    let attached =
        if libc::c_int::from(other.l_type) == libc::F_UNLCK { None } else { loop_device::find(file.as_fd())? };
    fcntl(&*file, FcntlArg::F_OFD_SETLK(&byte(WRITE_USED, libc::F_RDLCK)?))?;
    let (path, _device) = attached.map_or_else(|| loop_device::attach(file.as_fd()), Ok)?;
    let (mounted, failed) = mount_detached(&path, DISK_OPTIONS)?;
    fcntl(&*file, FcntlArg::F_OFD_SETLK(&byte(MOUNTING, libc::F_UNLCK)?))?;
    dup2(&mounted, file)?;
    Ok(failed)
}

/// Mounts a file system where nobody else sees it, and gives its top directory to root of the guest.
fn mount_detached(source: &str, options: &str) -> io::Result<DetachedMount> {
    leave_host_mounts()?;
    run("mount", &["--no-canonicalize", "--types", "ext4", "--options", options, source, MOUNT])?;
    let failed = grow(source)?;
    if let Some(failed) = &failed {
        crate::say(&format!("cannot grow the file system of a disk: {}", failed.reason));
    }
    let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
    let mounted = open_tree(CWD, MOUNT, flags)?;
    unmount(MOUNT, UnmountFlags::DETACH)?;
    chownat(&mounted, "", Some(Uid::from_raw(STORED_IDS)), Some(Gid::from_raw(STORED_IDS)), AtFlags::EMPTY_PATH)?;
    Ok((mounted, failed))
}

/// Moves this process to a mount namespace whose mounts the host does not see.
pub(crate) fn leave_host_mounts() -> io::Result<()> {
    unshare(CloneFlags::CLONE_NEWNS)?;
    // Unmounts on the host have to reach this namespace. Otherwise the program would keep all file systems that the
    // host had at its start.
    Ok(mount_change("/", MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC)?)
}

/// Describes a lock of one byte.
fn byte(l_start: libc::off_t, kind: libc::c_int) -> io::Result<libc::flock> {
    let short = |number: libc::c_int| libc::c_short::try_from(number).map_err(io::Error::other);
    Ok(libc::flock { l_type: short(kind)?, l_whence: short(libc::SEEK_SET)?, l_start, l_len: 1, l_pid: 0 })
}

/// Runs a program of the distribution, and returns its output.
pub(crate) fn run(program: &str, arguments: &[&str]) -> io::Result<String> {
    let mut command = Command::new(program);
    command.args(arguments).env_clear().env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin").stdin(Stdio::null());
    let done = command.output()?;
    match done.status.success() {
        true => Ok(String::from_utf8_lossy(&done.stdout).into_owned()),
        false => Err(io::Error::other(String::from_utf8_lossy(&done.stderr).trim().to_owned())),
    }
}

/// Moves this process to new namespaces, in which it becomes root. `first` is the user id of that root on the host.
/// `mount` is attached there, read-only if requested.
pub(crate) fn enter(first: u32, mount: Option<OwnedFd>, read_only: bool) -> io::Result<()> {
    // The kernel locks the flags of mounts that a new user namespace inherits. Its root could change those of later ones.
    if let Some(mount) = mount {
        leave_host_mounts()?;
        move_mount(mount, "", CWD, MOUNT, MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH)?;
        if read_only {
            mount_remount(MOUNT, MountFlags::BIND | MountFlags::RDONLY | MountFlags::NODEV | MountFlags::NOSUID, "")?;
        }
    }
    set_thread_groups(&[])?;
    // The id mappings can only be set by a process outside the namespace.
    let mut command = Command::new("/proc/self/exe");
    command.arg("map").arg(std::process::id().to_string()).arg(first.to_string()).env_clear();
    let mut mapper = command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn()?;
    unshare(OWN)?;
    drop(mapper.stdin.take());
    if !mapper.wait()?.success() {
        return Err(io::Error::other("its user ids were not mapped"));
    }
    let (uid, gid) = (Uid::ROOT, Gid::ROOT);
    set_thread_res_gid(gid, gid, gid)?;
    set_thread_res_uid(uid, uid, uid)?;
    Ok(())
}

/// `acp-shim map`: sets the id mappings for the namespace of a process, as soon as that exists. The end of the input
/// signals this.
pub(crate) fn map(pid: u32, first: u32) -> io::Result<()> {
    io::stdin().read_to_end(&mut Vec::new())?;
    let ids = format!("0 {first} {IDS}");
    fs::write(format!("/proc/{pid}/uid_map"), &ids)?;
    fs::write(format!("/proc/{pid}/gid_map"), &ids)
}
