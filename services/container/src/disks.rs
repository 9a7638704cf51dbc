//! Disks of the container: file systems that were mounted before this process lost its privileges. The container does
//! not see the files that contain them.

use std::{
    fs, io,
    os::{
        fd::{AsRawFd as _, OwnedFd},
        unix::fs::chown,
    },
    path::Path,
    process::Command,
};

use acp_wire_model::container::Container;
use rustix::{
    fs::{CWD, Mode, OFlags, ResolveFlags, open, openat2, syncfs},
    io::Errno,
    mount::{MoveMountFlags, move_mount},
};

use crate::{
    error::{ContainerError, ErrorContext as _},
    image,
    scratch::DIRECTORY,
};

/// Path of the disk for everything without a disk of its own.
const EVERYTHING: &str = "/";

/// Mounted disks.
#[derive(Debug, Default)]
pub(crate) struct Disks {
    /// Disk for the files that the container writes outside its other disks. Without one, they are in the node's state
    /// directory.
    pub(crate) own: Option<String>,
    /// The other disks: their paths in the container, and their directories here.
    pub(crate) others: Vec<(String, String)>,
    /// The shares in the same form, and whether they are read-only.
    pub(crate) shares: Vec<(String, String, bool)>,
}

impl Disks {
    /// Attaches the detached mounts, in the order of their paths in the container.
    pub(crate) fn attach(mounts: &[OwnedFd], container: &Container) -> Result<Self, ContainerError> {
        let mut disks = Self::default();
        let shares = container.spec.shares.0.values().filter_map(|share| Some((share.mount.as_ref()?, Some(share))));
        let places = container.mounts.iter().map(|place| (place, None)).chain(shares);
        for (number, (mount, (place, share))) in mounts.iter().zip(places).enumerate() {
            let here = format!("{DIRECTORY}/disk{number}");
            fs::create_dir(&here).trying(format!("create the mount point of its disk {place}"))?;
            move_mount(mount, "", CWD, &here, MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH)
                .trying(format!("mount its disk {place}"))?;
            if let Some(share) = share {
                disks.shares.push((place.clone(), here, share.read_only));
                continue;
            }
            if place == EVERYTHING {
                disks.own = Some(here);
                continue;
            }
            // A subdirectory is used, because the root of the file system contains `lost+found`, which programs could
            // mistake for data.
            disks.others.push((place.clone(), format!("{here}/files")));
        }
        // Sorts the disks, so that a disk mounted within another one comes after it and is not hidden.
        disks.others.sort();
        Ok(disks)
    }

    /// Fills each new disk with the container's files at its path, including owners and modes. So programs find the
    /// files of their image and can write to them. An empty disk belongs to the user of the container's program.
    pub(crate) fn fill(&self, root: &str, user: (u32, u32)) -> Result<(), ContainerError> {
        let mut shown = vec![(EVERYTHING, root)];
        for (place, files) in &self.others {
            if !Path::new(files).exists() {
                // The disk with the longest matching path contains the files that are visible there.
                let inside = shown.iter().rev().find_map(|(above, files)| Some((*files, below(place, above)?)));
                let (above, inside) = inside.unwrap_or((root, place));
                take_over(above, inside, files, user)
                    .trying(format!("copy the image's files to its new disk {place}"))?;
            }
            shown.push((place, files));
        }
        for (place, files, _read_only) in self.shares.iter().filter(|(.., read_only)| !read_only) {
            fill_share(root, place, files).trying(format!("copy the image's files to its empty share {place}"))?;
        }
        Ok(())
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

/// Copies the image's files to an empty share. Its top directory stays as it is: every user can write to it.
fn fill_share(root: &str, inside: &str, share: &str) -> io::Result<()> {
    let lock = fs::File::open(share)?;
    // Of containers that start together, only one fills the share.
    if lock.try_lock().is_err() {
        return Ok(());
    }
    let is_empty = fs::read_dir(share)?.flatten().all(|entry| entry.file_name() == "lost+found");
    let Some(covered) = open_inside(root, inside).ok().filter(|_| is_empty) else { return Ok(()) };
    let mut copy = Command::new("find");
    copy.args([".", "-mindepth", "1", "-maxdepth", "1", "-exec", "cp", "--archive", "-t", share, "{}", "+"]);
    copy.current_dir(format!("/proc/self/fd/{}", covered.as_raw_fd()));
    image::run(copy)
}

/// Copies the directory `inside` of `root`, and replaces the target in one step. Links are resolved within `root`.
fn take_over(root: &str, inside: &str, files: &str, (uid, gid): (u32, u32)) -> io::Result<()> {
    let new = format!("{files}.new");
    match fs::remove_dir_all(&new) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => {}
    }
    match open_inside(root, inside) {
        Ok(covered) => {
            let mut copy = Command::new("cp");
            copy.args(["--archive", ".", &new]).current_dir(format!("/proc/self/fd/{}", covered.as_raw_fd()));
            image::run(copy)?;
        }
        Err(Errno::NOENT) => {
            fs::create_dir(&new)?;
            chown(&new, Some(uid), Some(gid))?;
        }
        Err(error) => return Err(error.into()),
    }
    syncfs(open(&new, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?)?;
    fs::rename(new, files)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};

    use super::*;
    use crate::children;

    #[test]
    fn a_new_disk_takes_over_what_it_covers_and_keeps_it() {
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
        fs::create_dir(path("a/files.new")).expect("what a crash has left");
        disks.fill(&path("root"), own()).expect("filled");
        assert_eq!(fs::read_to_string(path("a/files/index")).expect("copied"), "hello");
        assert_eq!(fs::metadata(path("a/files")).expect("made").mode() & 0o7777, 0o2750);
        assert!(Path::new(&path("c/files")).is_dir() && Path::new(&path("b/files")).is_dir());
        fs::remove_file(path("a/files/index")).expect("the container may");
        disks.fill(&path("root"), own()).expect("nothing is left to do");
        assert!(!Path::new(&path("a/files/index")).exists(), "what was removed is back");
    }
}
