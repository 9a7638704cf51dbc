//! The sandbox of a container's unit: IDs of its own, and a private root directory with only the programs of the host.
//!
//! **Invariant**: everything is attached before the user namespace is entered. So the kernel locks the flags of the mounts.

use std::{
    fs::{self, File},
    io::{self, Read as _},
    os::{
        fd::{AsFd, OwnedFd},
        unix::fs::{PermissionsExt as _, chown, symlink},
    },
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use acp_io_supervised_process::{
    launch::{IDS, Launch, MOUNT, STORED_IDS},
    mount_attributes::{map_ids, restrict},
};
use rustix::{
    fs::{CWD, FileType, Mode, OFlags, open},
    mount::{MountFlags, MoveMountFlags, OpenTreeFlags, UnmountFlags, mount, move_mount, open_tree, unmount},
    process::pivot_root,
};

use crate::{
    guest_resources,
    namespaces::{has_type, leave_host_mounts},
};

/// Devices that every container has.
const DEVICES: [&str; 6] = ["full", "null", "random", "tty", "urandom", "zero"];

/// Directories of the private root. They are in memory.
const DIRECTORIES: [&str; 9] = ["dev", "dev/shm", "etc", "mnt", "mnt/cgroups", "run", "tmp", "var", "var/tmp"];

/// Size limit of these directories.
const SIZE: &str = "64m";

/// The IDs of a unit, and the translation of stored owners to them.
#[derive(Debug)]
pub(crate) struct Ids {
    /// ID of its root on the host.
    pub(crate) first: u32,
    mapping: Option<File>,
}

impl Ids {
    /// Returns the IDs that the framework has assigned. If a directory cannot translate its owners, as on NFS, the unit gets
    /// the stored IDs instead.
    pub(crate) fn choose(launch: &Launch, assigned: u32, received: &[OwnedFd]) -> io::Result<Self> {
        let stored = Self { first: STORED_IDS, mapping: None };
        if assigned == STORED_IDS {
            return Ok(stored);
        }
        // The host's own IDs stay as they are, because nobody can write to a directory whose owner has no translation.
        let mapping = mapping(&format!("0 0 {STORED_IDS}\n{STORED_IDS} {assigned} {IDS}"))?;
        let disks = launch.disks.iter().filter_map(|number| received.get(*number));
        let shares = disks.filter(|disk| has_type(disk, FileType::Directory)).map(copy);
        for mount in shares.chain(launch.binds.iter().map(|bind| copy_path(&bind.path))) {
            if let Err(error) = map_ids(mount?.as_fd(), mapping.as_fd()) {
                crate::say(&format!(
                    "the unit shares its user IDs with others, because a file system has no idmapped mounts: {error}"
                ));
                return Ok(stored);
            }
        }
        Ok(Self { first: assigned, mapping: Some(mapping) })
    }

    /// Makes the files of a detached mount belong to these IDs.
    pub(crate) fn apply(&self, mount: &OwnedFd) -> io::Result<()> {
        self.mapping.as_ref().map_or(Ok(()), |mapping| map_ids(mount.as_fd(), mapping.as_fd()))
    }

    fn own(&self, path: impl AsRef<Path>) -> io::Result<()> {
        chown(path, Some(self.first), Some(self.first))
    }
}

/// Returns a user namespace with these lines in its maps of IDs.
pub(crate) fn mapping(lines: &str) -> io::Result<File> {
    let mut command = Command::new("/usr/bin/unshare");
    command.args(["--user", "/bin/sh", "-c", "echo; read -r _"]).env_clear();
    let mut holder = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    holder.stdout.take().map_or(Ok(()), |mut ready| ready.read_exact(&mut [0]))?;
    for file in ["uid_map", "gid_map"] {
        fs::write(format!("/proc/{}/{file}", holder.id()), lines)?;
    }
    let namespace = File::open(format!("/proc/{}/ns/user", holder.id()))?;
    holder.wait().map(|_status| namespace)
}

/// Returns a detached copy of the mounts at a descriptor.
fn copy(place: impl AsFd) -> io::Result<OwnedFd> {
    let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC | OpenTreeFlags::AT_EMPTY_PATH;
    Ok(open_tree(place, "", flags)?)
}

fn copy_path(path: &Path) -> io::Result<OwnedFd> {
    let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC | OpenTreeFlags::AT_RECURSIVE;
    open_tree(CWD, path, flags).map_err(|errno| io::Error::other(format!("{}: {errno}", path.display())))
}

/// Returns the path of the unit's program in the private root.
pub(crate) fn program(launch: &Launch) -> PathBuf {
    Path::new("/").join(Path::new(&launch.program).file_name().unwrap_or_default())
}

/// Returns the mounts of the private root with their paths.
fn mounts(launch: &Launch, ids: &Ids) -> io::Result<Vec<(PathBuf, OwnedFd)>> {
    let mut mounts = Vec::new();
    for (inside, path) in [(program(launch), launch.program.as_str()), ("/usr".into(), "/usr")] {
        let mount = copy_path(path.as_ref())?;
        restrict(mount.as_fd())?;
        mounts.push((inside, mount));
    }
    // The kernel only gives a container its own /proc and /sys if the whole of them is visible here.
    for path in ["/proc", "/sys"].map(PathBuf::from).into_iter().chain(DEVICES.map(|name| Path::new("/dev").join(name)))
    {
        mounts.push((path.clone(), copy_path(&path)?));
    }
    for (number, bind) in launch.host_binds.iter().enumerate() {
        mounts.push((format!("{MOUNT}/host{number}").into(), crate::host_paths::detach(bind, ids.first)?));
    }
    for bind in &launch.binds {
        let mount = copy_path(&bind.path)?;
        ids.apply(&mount)?;
        if bind.read_only {
            restrict(mount.as_fd())?;
        }
        mounts.push((Path::new(MOUNT).join(&bind.name), mount));
    }
    for (number, cgroup) in launch.program_cgroups.iter().enumerate() {
        let members = cgroup.join("cgroup.procs");
        ids.own(&members)?;
        // In version 2, moving a process also needs the right to write to the common parent. The limits remain root's.
        if cgroup.join("cgroup.controllers").exists() {
            ids.own(cgroup.with_file_name("cgroup.procs"))?;
            mounts.push((
                format!("{MOUNT}/guest-cgroup").into(),
                copy_path(&guest_resources::delegate(cgroup, ids.first)?)?,
            ));
        }
        if let Some(events) =
            ["memory.events", "memory.oom_control"].map(|name| cgroup.join(name)).iter().find(|path| path.exists())
        {
            mounts.push((format!("{MOUNT}/memory-events").into(), copy_path(events)?));
        }
        mounts.push((format!("{MOUNT}/cgroups/{number}").into(), copy_path(&members)?));
    }
    Ok(mounts)
}

/// Replaces the root directory of this process.
pub(crate) fn enter_root(launch: &Launch, ids: &Ids) -> io::Result<()> {
    leave_host_mounts()?;
    let mounts = mounts(launch, ids)?;
    let options = std::ffi::CString::new(format!("mode=0755,size={SIZE},uid={0},gid={0}", ids.first))?;
    mount("root", MOUNT, "tmpfs", MountFlags::NOSUID | MountFlags::NODEV, options.as_c_str())?;
    std::env::set_current_dir(MOUNT)?;
    for directory in DIRECTORIES {
        fs::create_dir(directory)?;
        fs::set_permissions(directory, fs::Permissions::from_mode(0o755))?;
        ids.own(directory)?;
    }
    ["bin", "lib", "lib64", "sbin"].into_iter().try_for_each(|name| symlink(format!("usr/{name}"), name))?;
    for (path, mount) in mounts {
        let path = path.strip_prefix("/").map_err(io::Error::other)?;
        match has_type(&mount, FileType::Directory) {
            true => fs::create_dir(path)?,
            false => drop(open(path, OFlags::CREATE | OFlags::CLOEXEC, Mode::empty())?),
        }
        move_mount(mount, "", CWD, path, MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH)?;
    }
    guest_resources::copy_devices(&launch.devices, Path::new("mnt/devices"), ids.first)?;
    pivot_root(".", ".")?;
    unmount(".", UnmountFlags::DETACH)?;
    std::env::set_current_dir("/")
}
