//! Moves the files that a container has written to its overlay into a new volume of its image. A container of format 1 has all its
//! data there, and its disk may have no room for a copy. So the volume gets hard links.
//!
//! **Invariant**: the overlay loses a file only when the complete volume has it.

use std::{
    fs, io,
    os::{
        fd::{AsRawFd as _, OwnedFd},
        unix::fs::{FileTypeExt as _, MetadataExt as _},
    },
    path::{Path, PathBuf},
    process::Command,
};

use rustix::fs::{Mode, OFlags, ResolveFlags, lremovexattr, open, openat2};

use crate::{children, error::or_not};

/// Attributes by which the overlay file system describes the entries of its upper directory.
const OVERLAY_ATTRIBUTES: [&str; 3] = ["user.overlay.impure", "user.overlay.opaque", "user.overlay.origin"];

/// A directory of the container in the upper directory of its overlay.
#[derive(Debug)]
pub(super) struct WrittenDirectory(OwnedFd);

impl WrittenDirectory {
    /// Opens the directory at `place`, if the container has written to it. Follows no link, so the container sees it at that path.
    pub(super) fn open(upper: &Path, place: &str) -> Option<Self> {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let (upper, resolve) =
            (open(upper, flags, Mode::empty()).ok()?, ResolveFlags::IN_ROOT | ResolveFlags::NO_SYMLINKS);
        let directory = openat2(upper, place, flags, Mode::empty(), resolve).ok()?;
        fs::read_dir(path_of(&directory)).ok()?.next().map(|_entry| Self(directory))
    }

    /// Creates the directory `new` with the content of `merged`, which is this directory as the container sees it.
    pub(super) fn link_to(&self, merged: &OwnedFd, new: &str) -> io::Result<()> {
        let mut link = Command::new("cp");
        link.args(["--archive", "--link", ".", new]).current_dir(path_of(&self.0));
        children::check(link)?;
        let mut pending = vec![(path_of(merged), PathBuf::from(new))];
        while let Some((merged, new)) = pending.pop() {
            let below = complete(&merged, &new)?;
            pending.extend(below.iter().map(|name| (merged.join(name), new.join(name))));
        }
        Ok(())
    }

    /// Deletes the files through the overlay. Otherwise their space would stay in use after the container has deleted them.
    pub(super) fn clear(&self, merged: &OwnedFd) -> io::Result<()> {
        for entry in fs::read_dir(path_of(&self.0))?.collect::<io::Result<Vec<_>>>()? {
            let (path, found) = (path_of(merged).join(entry.file_name()), entry.metadata()?);
            if found.is_dir() {
                fs::remove_dir_all(path)?;
            } else if !is_whiteout(&found) {
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }
}

fn path_of(directory: &OwnedFd) -> PathBuf {
    format!("/proc/self/fd/{}", directory.as_raw_fd()).into()
}

/// Returns whether an entry of the upper directory stands for a file of the image that was deleted.
fn is_whiteout(entry: &fs::Metadata) -> bool {
    entry.file_type().is_char_device() && entry.rdev() == 0
}

/// Turns the links to one upper directory into what `merged` shows: removes the whiteouts, and copies the files of the image. Returns
/// the names of the subdirectories that need the same.
fn complete(merged: &Path, new: &Path) -> io::Result<Vec<PathBuf>> {
    let mut below = Vec::new();
    for entry in fs::read_dir(new)?.collect::<io::Result<Vec<_>>>()? {
        let found = entry.metadata()?;
        if is_whiteout(&found) {
            fs::remove_file(entry.path())?;
        } else if found.is_dir() {
            below.push(entry.file_name().into());
        }
    }
    for entry in fs::read_dir(merged)? {
        let name = entry?.file_name();
        if new.join(&name).symlink_metadata().is_err() {
            let mut copy = Command::new("cp");
            copy.args(["--archive", "--"]).arg(&name).arg(new).current_dir(merged);
            children::check(copy)?;
        }
    }
    // Most directories have none of them.
    OVERLAY_ATTRIBUTES.into_iter().for_each(|name| or_not(lremovexattr(new, name)));
    fs::File::open(new)?.set_modified(fs::metadata(merged)?.modified()?)?;
    Ok(below)
}

#[cfg(test)]
mod tests {
    use std::{ffi::CString, os::unix::fs::chown};

    use rustix::mount::{MountFlags, MountPropagationFlags, mount, mount_change};

    use super::{super::Disks, *};

    #[test]
    #[ignore = "needs root; run `cargo xtask test`"]
    fn a_new_volume_takes_the_written_files_without_room_for_a_copy() {
        children::reap();
        let directory = tempfile::tempdir().expect("a directory");
        let path = |name: &str| directory.path().join(name).to_string_lossy().into_owned();
        let in_own_mounts = || -> io::Result<()> {
            nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNS)?;
            mount_change("/", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC)?;
            mount("disk", directory.path(), "tmpfs", MountFlags::empty(), c"size=3m")?;
            for name in ["image/db/conf", "image/db/old", "own/written", "own/work", "own/volumes", "root"] {
                fs::create_dir_all(path(name))?;
            }
            for name in ["db/seed", "db/deleted", "db/conf/base", "db/old/hidden"] {
                fs::write(path(&format!("image/{name}")), "of the image")?;
            }
            let [lower, upper, work] = ["image", "own/written", "own/work"].map(path);
            let options = CString::new(format!("lowerdir={lower},upperdir={upper},workdir={work}"))?;
            mount("overlay", path("root"), "overlay", MountFlags::empty(), options.as_c_str())?;
            fs::write(path("root/db/rows"), vec![7; 2 << 20])?;
            chown(path("root/db/rows"), Some(33), Some(44))?;
            fs::write(path("root/db/conf/own"), "written")?;
            fs::remove_file(path("root/db/deleted"))?;
            fs::remove_dir_all(path("root/db/old")).and_then(|()| fs::create_dir(path("root/db/old")))?;

            let others = vec![("/db".to_owned(), path("own/volumes/db"))];
            let disks = Disks { own: path("own"), others, ..Disks::default() };
            disks.fill(&path("root"), Path::new(&upper), (0, 0)).expect("the disk has room");
            let names = |name: &str| {
                let entries = fs::read_dir(path(&format!("own/volumes/db/{name}"))).expect("a directory");
                let mut names = Vec::from_iter(entries.flatten().map(|entry| entry.file_name()));
                names.sort();
                names
            };
            assert_eq!(names("."), ["conf", "old", "rows", "seed"]);
            assert_eq!(names("conf"), ["base", "own"]);
            assert!(names("old").is_empty(), "a deleted file of the image is back");
            let rows = fs::metadata(path("own/volumes/db/rows"))?;
            assert_eq!((rows.len(), rows.uid(), rows.gid(), rows.nlink()), (2 << 20, 33, 44, 1));
            Ok(())
        };
        std::thread::scope(|scope| scope.spawn(in_own_mounts).join()).expect("holds").expect("root may mount");
    }
}
