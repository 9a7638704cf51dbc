//! Paths of the host that an admin has granted to a unit.
//!
//! **Invariants**: no link is followed on the way to a granted path, and none below it leads out of it. A granted path is only
//! created at its first use. So nothing is written to the directory that a missing mount leaves behind.

use std::{
    fs, io,
    os::fd::{AsFd as _, OwnedFd},
    path::Path,
};

use acp_io_supervised_process::{
    launch::{HostBind, IDS, MOUNT},
    mount_attributes::{ignore_devices, map_ids, restrict},
};
use rustix::{
    fs::{
        AtFlags, CWD, FileType, Mode, OFlags, ResolveFlags, StatxAttributes, StatxFlags, mkdirat, mknodat, open,
        openat2, statx,
    },
    io::Errno,
    mount::{MountFlags, MoveMountFlags, OpenTreeFlags, mount, move_mount, open_tree},
};

use crate::{
    namespaces::{has_type, leave_host_mounts},
    sandbox,
};

const PLACE: OFlags = OFlags::PATH.union(OFlags::CLOEXEC);

/// Returns a detached mount of a path, in which the ID `first` stands for root of the host.
pub(crate) fn detach(bind: &HostBind, first: u32) -> io::Result<OwnedFd> {
    let detached = || {
        let place = match &bind.record {
            Some(record) => {
                open_below(&open_granted(bind, record)?, &bind.subpath, ResolveFlags::BENEATH, !bind.read_only)?
            }
            None => open(&bind.path, PLACE, Mode::empty())?,
        };
        let mount = copy(&place)?;
        let mapping = sandbox::mapping(&format!("0 {first} {IDS}"))?;
        match map_ids(mount.as_fd(), mapping.as_fd()) {
            // Its files then have no owner, and the guest reads those that everybody may read.
            Err(_unsupported) if bind.read_only => {}
            mapped => mapped.map_err(|_error| {
                io::Error::other("its file system cannot translate owners; mount it read-only, or use a pool")
            })?,
        }
        if bind.read_only { restrict(mount.as_fd()) } else { ignore_devices(mount.as_fd()) }.map(|()| mount)
    };
    detached().map_err(|error| {
        let reason = match Errno::from_io_error(&error) {
            Some(Errno::LOOP) => "it is or passes a symbolic link; grant the target of the link".to_owned(),
            Some(Errno::XDEV) => "a link leads out of the granted path".to_owned(),
            _ => error.to_string(),
        };
        io::Error::other(format!("{}: {reason}", bind.path.join(&bind.subpath).components().as_path().display()))
    })
}

/// Does the same, but puts a file into a directory of its own.
pub(crate) fn detach_directory(bind: &HostBind, first: u32) -> io::Result<OwnedFd> {
    let detached = detach(bind, first)?;
    if has_type(&detached, FileType::Directory) {
        return Ok(detached);
    }
    leave_host_mounts()?;
    mount("file", MOUNT, "tmpfs", MountFlags::NODEV, c"mode=0755,size=4k")?;
    let file = Path::new(MOUNT).join(bind.path.file_name().unwrap_or_default());
    fs::write(&file, "")?;
    move_mount(detached, "", CWD, file, MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH)?;
    copy(&open(MOUNT, PLACE, Mode::empty())?)
}

fn copy(place: &OwnedFd) -> io::Result<OwnedFd> {
    let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC | OpenTreeFlags::AT_EMPTY_PATH;
    Ok(open_tree(place, "", flags | OpenTreeFlags::AT_RECURSIVE)?)
}

/// Opens a granted path, unless the file system on which it was at its first use is not mounted.
fn open_granted(bind: &HostBind, record: &Path) -> io::Result<OwnedFd> {
    let path = bind.path.as_path();
    let is_mount_point = |place: &Path| {
        let found = statx(CWD, place, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::empty());
        found.is_ok_and(|found| found.stx_attributes.contains(StatxAttributes::MOUNT_ROOT))
    };
    let known = fs::read_link(record).ok();
    if let Some(missing) = known.as_ref().filter(|known| known.parent().is_some() && !is_mount_point(known)) {
        return Err(io::Error::other(format!(
            "nothing is mounted at {}; mount it, or grant the path anew",
            missing.display()
        )));
    }
    let (root, relative) = (open("/", PLACE, Mode::empty())?, path.strip_prefix("/").unwrap_or(path));
    if let Some(parent) = relative.parent().filter(|_| known.is_none() && bind.has_private_parents) {
        open_or_create(&root, parent, ResolveFlags::NO_SYMLINKS, Some(0o700))?;
    }
    if known.is_none() && bind.is_file {
        create_file(&root, relative)?;
    }
    let opened = open_below(&root, relative, ResolveFlags::NO_SYMLINKS, known.is_none())?;
    let mount_point = path.ancestors().find(|place| is_mount_point(place)).unwrap_or(Path::new("/"));
    fs::create_dir_all(record.parent().unwrap_or(record))?;
    match std::os::unix::fs::symlink(mount_point, record) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        Ok(()) | Err(_) => Ok(opened),
    }
}

/// Creates an empty file with its directories, unless something has its name.
fn create_file(top: &OwnedFd, path: &Path) -> io::Result<()> {
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else { return Ok(()) };
    let directory = open_below(top, parent, ResolveFlags::NO_SYMLINKS, true)?;
    match mknodat(directory, name, FileType::RegularFile, Mode::from_raw_mode(0o600), 0) {
        Ok(()) | Err(Errno::EXIST) => Ok(()),
        Err(errno) => Err(errno.into()),
    }
}

/// Opens a relative path. With `creates`, its missing parts become directories, as under Docker.
fn open_below(top: &OwnedFd, path: &Path, how: ResolveFlags, creates: bool) -> io::Result<OwnedFd> {
    open_or_create(top, path, how, creates.then_some(0o755))
}

/// Opens a relative path. With a `mode`, its missing parts become directories with that mode.
fn open_or_create(top: &OwnedFd, path: &Path, how: ResolveFlags, mode: Option<u32>) -> io::Result<OwnedFd> {
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else { return top.try_clone() };
    let opened = || openat2(top, path, PLACE, Mode::empty(), how);
    match (opened(), mode) {
        (Err(Errno::NOENT), Some(bits)) => {
            match mkdirat(open_or_create(top, parent, how, mode)?, name, Mode::from_raw_mode(bits)) {
                Ok(()) | Err(Errno::EXIST) => Ok(opened()?),
                Err(errno) => Err(errno.into()),
            }
        }
        (result, _) => Ok(result?),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn a_missing_file_is_created_as_a_file_and_an_existing_one_stays() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = |name: &str| directory.path().canonicalize().expect("it exists").join(name);
        let file = HostBind { path: path("shop/.env"), is_file: true, ..HostBind::default() };
        assert!(has_type(&open_granted(&file, &path("first")).expect("it is created"), FileType::RegularFile));
        fs::write(&file.path, "A=1").expect("written");
        open_granted(&file, &path("second")).expect("it exists");
        assert_eq!(fs::read_to_string(&file.path).expect("read"), "A=1");
    }

    #[test]
    fn a_restore_does_not_open_a_lost_directory_to_other_users() {
        use std::os::unix::fs::PermissionsExt as _;
        let directory = tempfile::tempdir().expect("a directory");
        let path = |name: &str| directory.path().canonicalize().expect("it exists").join(name);
        let dumps = HostBind { path: path("shop/dumps"), has_private_parents: true, ..HostBind::default() };
        open_granted(&dumps, &path("record")).expect("it is created");
        assert_eq!(fs::metadata(path("shop")).expect("created").permissions().mode() & 0o777, 0o700);
    }

    #[test]
    fn links_lead_nowhere_and_a_granted_path_is_created_only_once() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = |name: &str| directory.path().canonicalize().expect("it exists").join(name);
        let open_granted =
            |path: &Path, record: &Path| open_granted(&HostBind { path: path.into(), ..HostBind::default() }, record);
        let granted = open_granted(&path("a/b"), &path("record")).expect("it is created");
        symlink("/etc", path("a/b/out")).and_then(|()| symlink("..", path("a/b/up"))).expect("links");
        for subpath in ["out", "out/new", "up"] {
            assert!(open_below(&granted, subpath.as_ref(), ResolveFlags::BENEATH, true).is_err(), "{subpath}");
        }
        assert!(open_granted(&path("a/b/up"), &path("other")).is_err());
        fs::remove_dir_all(path("a")).expect("removed");
        assert!(open_granted(&path("a/b"), &path("record")).is_err() && !path("a").exists());
        symlink(path(""), path("mounted")).expect("a record");
        let refused = open_granted(&path(""), &path("mounted")).expect_err("it is no mount point");
        assert!(refused.to_string().contains("nothing is mounted"), "{refused}");
    }
}
