//! Disks of the container: file systems that were mounted before this process lost its privileges. The container does
//! not see the files that contain them.
//!
//! **Invariant**: no link on a disk or a share is resolved in the file system of the host.

mod written;

use std::{
    fs, io,
    os::{
        fd::{AsRawFd as _, OwnedFd},
        unix::fs::{PermissionsExt as _, chown},
    },
    path::{Component, Path, PathBuf},
    process::{Command, Stdio},
    sync::atomic::{AtomicBool, Ordering},
};

use acp_wire_model::{
    container::{Container, FileSpec, VOLUMES_DIRECTORY, volume_directory},
    share::HIDDEN_DISKS,
    system::{SharedSpec, SystemSpec},
};
use rustix::{
    fs::{CWD, Mode, OFlags, RenameFlags, ResolveFlags, fstat, mkdirat, open, openat2, renameat_with, syncfs},
    io::Errno,
    mount::{MoveMountFlags, mount_bind, move_mount},
    process::Pid,
};
use serde_json::Value;

use self::written::WrittenDirectory;
use crate::{
    children, copy,
    error::{ContainerError, ErrorContext as _, or_not},
    paths::{DIRECTORY, OWN},
};

/// Path of the disk for everything without a disk of its own.
const EVERYTHING: &str = "/";

/// Paths at which an image cannot have a volume: kernel file systems.
const OF_THE_KERNEL: [&str; 3] = ["/proc", "/sys", "/dev"];

/// Maximum number of volumes of an image. Each is a mount, and usual images have one or two.
const VOLUMES_MAX: usize = 64;

static WRITES_TO_HOST: AtomicBool = AtomicBool::new(false);

/// Returns whether the container can write to a path of the host. Its root is root of the host there.
pub(crate) fn writes_to_host() -> bool {
    WRITES_TO_HOST.load(Ordering::SeqCst)
}

/// Mounted disks.
#[derive(Debug, Default)]
pub(crate) struct Disks {
    /// Directory for the files that the container writes outside its other disks: its disk at `/`, or its part of the
    /// node's state directory.
    pub(crate) own: String,
    /// The other disks and the volumes of the image: their paths in the container, and their directories here.
    pub(crate) others: Vec<(String, String)>,
    /// Volumes of the image in the same form, whose place a disk or a share has taken. They are its first content.
    replaced: Vec<(String, String)>,
    /// The shares in the same form, and whether they are read-only.
    pub(crate) shares: Vec<(String, String, bool)>,
    /// The shares that get the image's files while they are empty.
    fillable: Vec<(String, String)>,
}

impl Disks {
    /// Attaches the detached mounts, in the order of their paths in the container.
    pub(crate) fn attach(mounts: &[OwnedFd], container: &Container) -> Result<Self, ContainerError> {
        let mut disks = Self::default();
        let attach = |number: usize, place: &str| {
            let here = format!("{DIRECTORY}/disk{number}");
            let mount = mounts.get(number).ok_or(Errno::BADF).trying(format!("find its disk {place}"))?;
            fs::create_dir(&here).trying(format!("create the mount point of its disk {place}"))?;
            move_mount(mount, "", CWD, &here, MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH)
                .trying(format!("mount its disk {place}"))
                .map(|()| here)
        };
        for ((name, is_closed), number) in container.shares.iter().zip(container.mounts.len()..) {
            let top = attach(number, name.as_str())?;
            for mount in container.spec.shares.0.get(name).map(SharedSpec::mounts).unwrap_or_default() {
                let here = format!("{DIRECTORY}/share{}", disks.shares.len());
                let subpath = mount.subpath.as_deref().unwrap_or(".");
                bind_part(&top, subpath, &here, !is_closed).trying(format!("mount {subpath} of its share {name}"))?;
                // As under Docker, a volume is filled even by a container that only reads it.
                let is_filled = !is_closed && !mount.no_copy && (!mount.read_only || mount.subpath.is_some());
                disks.fillable.extend(is_filled.then(|| (mount.mount.clone(), here.clone())));
                disks.shares.push((mount.mount, here, mount.read_only || *is_closed));
            }
        }
        for (number, (place, read_only)) in container.host_mounts.iter().enumerate() {
            WRITES_TO_HOST.fetch_or(!read_only, Ordering::SeqCst);
            disks.shares.push((place.clone(), format!("{DIRECTORY}/host{number}"), *read_only));
        }
        for (number, place) in container.mounts.iter().enumerate() {
            let here = attach(number, place)?;
            if place == EVERYTHING {
                disks.own = here;
                continue;
            } else if Path::new(place).starts_with(HIDDEN_DISKS) {
                continue;
            }
            // A subdirectory is used, because the root of the file system contains `lost+found`, which programs could
            // mistake for data.
            disks.others.push((place.clone(), format!("{here}/files")));
        }
        if disks.own.is_empty() {
            OWN.clone_into(&mut disks.own);
        }
        Ok(disks)
    }

    /// Adds a directory for each `VOLUME` in the settings of an image, unless the spec mounts something there. Its files
    /// are not in the overlay, so they stay when the image changes.
    pub(crate) fn add_volumes(&mut self, settings: &Value, spec: &SystemSpec) -> io::Result<()> {
        let paths = volume_paths(settings);
        if paths.len() > VOLUMES_MAX {
            return Err(io::Error::other(format!("it has {}; the maximum is {VOLUMES_MAX}", paths.len())));
        }
        let mounted: Vec<String> = (self.others.iter().map(|(place, _files)| place.clone()))
            .chain(self.shares.iter().map(|(place, ..)| place.clone()))
            .chain(spec.container.tmpfs.0.values().map(|tmpfs| tmpfs.mount.clone()))
            .chain(spec.container.files.0.values().map(FileSpec::absolute_path))
            .collect();
        let all = format!("{}/{VOLUMES_DIRECTORY}", self.own);
        for path in paths {
            ensure_directory(Path::new(&all))?;
            let files = format!("{all}/{}", volume_directory(&path));
            let exists = is_directory(Path::new(&files))?;
            if mounted.contains(&path) {
                self.replaced.extend(exists.then_some((path, files)));
            } else if exists || !mounted.iter().any(|above| below(&path, above).is_some()) {
                self.others.push((path, files));
            }
        }
        Ok(())
    }

    /// Fills each new disk with the container's files at its path, including owners and modes. So programs find the
    /// files of their image and can write to them. An empty disk belongs to the user of the container's program.
    /// `upper` is the upper directory of the overlay at `root`.
    pub(crate) fn fill(&self, root: &str, upper: &Path, user: (u32, u32)) -> Result<(), ContainerError> {
        // A disk that is mounted within another one comes after it.
        let mut others = Vec::from_iter(&self.others);
        others.sort();
        let mut shown = Vec::new();
        for (place, files) in others {
            if !is_directory(Path::new(files)).trying(format!("use its disk {place}"))? {
                let (above, inside) = self.covered(&shown, place).unwrap_or((root, place));
                // Hard links are possible only within one disk.
                let can_link = above == root && Path::new(files).starts_with(&self.own);
                let written = can_link.then(|| WrittenDirectory::open(upper, place)).flatten();
                take_over(above, inside, files, user, written.as_ref())
                    .trying(format!("copy the image's files to its new disk {place}"))?;
            }
            shown.push((place.as_str(), files.as_str()));
        }
        for (place, files) in &self.fillable {
            let (above, inside) = self.covered(&shown, place).unwrap_or((root, place));
            fill_share(above, inside, files).trying(format!("copy the image's files to its empty share {place}"))?;
        }
        Ok(())
    }

    /// Returns the volume or the disk with the files that a mount at `place` hides, and their path in it.
    fn covered<'a>(&'a self, shown: &[(&'a str, &'a str)], place: &'a str) -> Option<(&'a str, &'a str)> {
        let replaced = self.replaced.iter().find(|(path, _files)| path == place);
        let replaced = replaced.map(|(_path, files)| (files.as_str(), "."));
        // The disk with the longest matching path contains the files that are visible there.
        replaced.or_else(|| shown.iter().rev().find_map(|(above, files)| Some((*files, below(place, above)?))))
    }
}

/// Returns the absolute paths of the volumes of an image.
fn volume_paths(settings: &Value) -> Vec<String> {
    let absolute = |path: &String| {
        Path::new(path).components().fold(PathBuf::from(EVERYTHING), |mut done, part| {
            if part == Component::ParentDir {
                done.pop();
            } else {
                done.push(part);
            }
            done.components().collect()
        })
    };
    let paths = settings["Volumes"].as_object().into_iter().flat_map(|volumes| volumes.keys()).map(absolute);
    let paths = paths.filter(|path| path.parent().is_some() && !OF_THE_KERNEL.iter().any(|own| path.starts_with(own)));
    let mut paths: Vec<String> = paths.map(|path| path.display().to_string()).collect();
    paths.sort();
    paths.dedup();
    paths
}

/// Returns whether a directory exists. Anything else in its place is an error, because a link would lead to the host.
/// No program sees the top directory of a disk, so the answer stays true.
pub(crate) fn is_directory(path: &Path) -> io::Result<bool> {
    match path.symlink_metadata() {
        Ok(found) if found.is_dir() => Ok(true),
        Ok(_other) => Err(io::Error::other(format!(
            "`{}` on it is a link or a file, not a directory; use another volume",
            path.file_name().unwrap_or_default().display()
        ))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

/// Creates a directory unless it exists.
pub(crate) fn ensure_directory(path: &Path) -> io::Result<()> {
    if is_directory(path)? { Ok(()) } else { fs::create_dir(path) }
}

/// Removes the directory of an interrupted attempt, if there is one. Follows no link.
pub(crate) fn remove_leftover(path: &Path) -> io::Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Writes the files of all disks to their volumes.
pub(crate) fn sync() -> io::Result<()> {
    let places = (0..).map(|number| format!("{DIRECTORY}/disk{number}")).take_while(|place| Path::new(place).exists());
    for place in places {
        syncfs(open(place, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?)?;
    }
    Ok(())
}

/// Returns the rest of a path below a directory.
fn below<'a>(path: &'a str, directory: &str) -> Option<&'a str> {
    let rest = path.strip_prefix(directory.trim_end_matches('/'))?;
    rest.strip_prefix('/')
}

/// Opens a directory of the container. Links are resolved within `root`.
fn open_inside(root: &str, inside: &str) -> Result<OwnedFd, Errno> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    openat2(open(root, flags, Mode::empty())?, inside, flags, Mode::empty(), ResolveFlags::IN_ROOT)
}

/// Mounts a part of a share. Other containers can put links into it, of which none leads out of the share.
fn bind_part(share: &str, subpath: &str, here: &str, creates: bool) -> io::Result<()> {
    let (flags, mut path) = (OFlags::PATH | OFlags::CLOEXEC, PathBuf::from("."));
    let top = open(share, flags, Mode::empty())?;
    let mut part = top.try_clone()?;
    for name in subpath.split('/') {
        path.push(name);
        if creates {
            // It usually exists. If it cannot be created, it cannot be opened either.
            or_not(mkdirat(&part, name, Mode::from_raw_mode(0o755)).map_err(io::Error::from));
        }
        // Between the names of a subpath, a link could lead to another part of the share.
        part = openat2(&top, &path, flags, Mode::empty(), ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS)?;
    }
    let source = format!("/proc/self/fd/{}", part.as_raw_fd());
    if Path::new(&source).is_dir() { fs::create_dir(here) } else { fs::write(here, "") }?;
    Ok(mount_bind(source, here)?)
}

/// Copies the image's files to an empty share or a part of it. The top directory of a share belongs to the host, and stays as it is.
fn fill_share(root: &str, inside: &str, share: &str) -> io::Result<()> {
    let lock = fs::File::open(share)?;
    // Of containers that start together, only one fills the share.
    if lock.try_lock().is_err() || !lock.metadata()?.is_dir() {
        return Ok(());
    }
    let is_empty = fs::read_dir(share)?.flatten().all(|entry| entry.file_name() == "lost+found");
    let Some(covered) = open_inside(root, inside).ok().filter(|_| is_empty) else { return Ok(()) };
    let top = fstat(&covered)?;
    // An earlier start leaves the mount point behind. It must not take the owner away that another image has given.
    let now = fstat(&lock)?;
    if (now.st_uid, now.st_gid, now.st_mode & 0o7777) == (0, 0, 0o755) {
        or_not(
            chown(share, Some(top.st_uid), Some(top.st_gid))
                .and_then(|()| lock.set_permissions(fs::Permissions::from_mode(top.st_mode))),
        );
    }
    // Other containers can put links into the share meanwhile, which `cp` would follow on the host.
    let mut pack = Command::new("tar");
    pack.args(["--create", "--numeric-owner", "--file=-", "."]).stdout(Stdio::piped());
    let mut pack = children::spawn(pack.current_dir(format!("/proc/self/fd/{}", covered.as_raw_fd())))?;
    let unpacked = pack.stdout.take().map_or(Ok(()), |archive| copy::unpack_confined(archive, Path::new(share)));
    match (unpacked, children::wait(Pid::from_child(&pack))) {
        (Ok(()), status @ 1..) => Err(io::Error::other(format!("tar has ended with status {status}"))),
        (unpacked, _status) => unpacked,
    }
}

/// Copies the directory `inside` of `root`, and replaces the target in one step. Links are resolved within `root`. The files in
/// `written` are moved instead.
fn take_over(
    root: &str,
    inside: &str,
    files: &str,
    (uid, gid): (u32, u32),
    written: Option<&WrittenDirectory>,
) -> io::Result<()> {
    // No directory of a volume has this ending.
    let new = format!("{files}%new");
    remove_leftover(Path::new(&new))?;
    match (open_inside(root, inside), written) {
        (Ok(covered), Some(written)) => written.link_to(&covered, &new)?,
        (Ok(covered), None) => {
            let mut copy = Command::new("cp");
            copy.args(["--archive", ".", &new]).current_dir(format!("/proc/self/fd/{}", covered.as_raw_fd()));
            children::check(copy)?;
        }
        (Err(Errno::NOENT), _) => {
            fs::create_dir(&new)?;
            chown(&new, Some(uid), Some(gid))?;
        }
        (Err(error), _) => return Err(error.into()),
    }
    syncfs(open(&new, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?)?;
    // Another container may have mounted the disk as a share meanwhile.
    match renameat_with(CWD, &new, CWD, files, RenameFlags::NOREPLACE) {
        Err(Errno::EXIST) => return remove_leftover(Path::new(&new)),
        // The file system does not support the flag, so it is not one of a disk.
        Err(Errno::INVAL) => fs::rename(new, files)?,
        renamed => renamed?,
    }
    if let Some(written) = written {
        syncfs(fs::File::open(files)?)?;
        // The volume hides what remains.
        or_not(written.clear(&open_inside(root, inside)?));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt as _, symlink};

    use serde_json::json;

    use super::*;

    #[test]
    fn new_disk_is_populated_once_from_its_mount_point() {
        children::reap();
        let directory = tempfile::tempdir().expect("a directory");
        let path = |name: &str| directory.path().join(name).to_string_lossy().into_owned();
        let own = || (rustix::process::getuid().as_raw(), rustix::process::getgid().as_raw());
        fs::create_dir_all(path("root/srv/site/inner")).expect("our own directory");
        fs::write(path("root/srv/site/index"), "hello").expect("our own directory");
        fs::set_permissions(path("root/srv/site"), fs::Permissions::from_mode(0o2750)).expect("our own directory");
        // Links in images are often absolute, and refer to files in the container.
        symlink("/srv/site", path("root/www")).expect("our own directory");
        ["a", "b", "c"].iter().for_each(|disk| fs::create_dir(path(disk)).expect("our own directory"));
        let others = [("/new/place", "b"), ("/www", "a"), ("/www/inner", "c")];
        let others = others.map(|(place, disk)| (place.to_owned(), path(&format!("{disk}/files")))).into();
        let disks = Disks { others, ..Disks::default() };
        fs::create_dir(path("a/files%new")).expect("what a crash has left");
        disks.fill(&path("root"), Path::new(&path("upper")), own()).expect("filled");
        assert_eq!(fs::read_to_string(path("a/files/index")).expect("copied"), "hello");
        assert_eq!(fs::metadata(path("a/files")).expect("made").mode() & 0o7777, 0o2750);
        assert!(Path::new(&path("c/files")).is_dir() && Path::new(&path("b/files")).is_dir());
        fs::remove_file(path("a/files/index")).expect("the container may");
        disks.fill(&path("root"), Path::new(&path("upper")), own()).expect("nothing is left to do");
        assert!(!Path::new(&path("a/files/index")).exists(), "what was removed is back");

        fs::remove_dir(path("b/files")).and_then(|()| symlink(path("root"), path("b/files"))).expect("a link");
        let refused =
            disks.fill(&path("root"), Path::new(&path("upper")), own()).expect_err("the link leads to the host");
        assert!(refused.to_string().contains("not a directory"), "{refused}");
    }

    #[test]
    fn image_volumes_keep_their_files_when_a_disk_replaces_them() {
        children::reap();
        let directory = tempfile::tempdir().expect("a directory");
        let path = |name: &str| directory.path().join(name).to_string_lossy().into_owned();
        ["root", "own", "a", "b"].iter().for_each(|name| fs::create_dir(path(name)).expect("our own directory"));
        let settings =
            json!({ "Volumes": { "/data/": {}, "x/../data": {}, "/srv/db": {}, "/sys/fs/cgroup": {}, "/": {} } });
        let start = |others: &[(&str, &str)]| {
            let others = others.iter().map(|(place, disk)| ((*place).to_owned(), path(disk))).collect();
            let mut disks = Disks { own: path("own"), others, ..Disks::default() };
            disks.add_volumes(&settings, &SystemSpec::on("n1".parse().expect("a name"))).expect("added");
            let user = (rustix::process::getuid().as_raw(), rustix::process::getgid().as_raw());
            disks.fill(&path("root"), Path::new(&path("upper")), user).expect("filled");
            disks.others.into_iter().map(|(place, _files)| place).collect::<Vec<_>>()
        };
        assert_eq!(start(&[("/srv", "a/files")]), ["/srv", "/data"], "the disk above a volume keeps its files");
        fs::write(path("own/volumes/%2Fdata/rows"), "kept").expect("the volume exists");
        assert_eq!(start(&[("/data", "b/files")]), ["/data", "/srv/db"]);
        assert_eq!(fs::read_to_string(path("b/files/rows")).expect("copied"), "kept");
    }
}
