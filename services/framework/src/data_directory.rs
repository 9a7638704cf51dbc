//! Creates directories of the host for the data of a daemon.
//!
//! **Invariant**: a daemon gets only a new, empty directory, and never one from which the host reads settings or programs.

use std::{
    fs::{self, DirBuilder},
    io::ErrorKind,
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _, lchown},
    path::Path,
};

use acp_base::Failure;

/// Directories that hold only data.
pub(crate) const PLACES: [&str; 4] = ["/srv", "/mnt", "/media", "/var/backups"];

/// Creates the directory for this user, if it is missing and below one of `places`.
pub(crate) fn create(path: &Path, places: &[&str], uid: u32) -> Result<(), Failure> {
    let refusal = |reason: &dyn std::fmt::Display| {
        Failure::precondition(format!("cannot create the directory {}: {reason}", path.display()))
    };
    let (parent, name) = path.parent().zip(path.file_name()).ok_or_else(|| refusal(&"it has no name"))?;
    let parent = fs::canonicalize(parent).map_err(|error| refusal(&error))?;
    let place = places.iter().find(|place| parent.starts_with(place));
    let place = place.ok_or_else(|| refusal(&format!("it is not below {}", places.join(", "))))?;
    // From the top down: whoever can write to one directory could replace those below it with links.
    for directory in parent.ancestors().take_while(|one| one.starts_with(place)).collect::<Vec<_>>().into_iter().rev() {
        let found = fs::symlink_metadata(directory).map_err(|error| refusal(&error))?;
        if !found.is_dir() || found.uid() != rustix::process::geteuid().as_raw() || found.mode() & 0o022 != 0 {
            return Err(refusal(&format!("others than root can write to {}", directory.display())));
        }
    }
    let device = |path: &Path| fs::metadata(path).map(|found| found.dev()).map_err(|error| refusal(&error));
    // Otherwise, a share that is not mounted would be replaced by a directory on the disk of the host.
    if parent != Path::new(place) && device(&parent)? == device(place.as_ref())? {
        return Err(refusal(&format!("nothing is mounted at {}", parent.display())));
    }
    match DirBuilder::new().mode(0o700).create(parent.join(name)) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        made => made.and_then(|()| lchown(parent.join(name), Some(uid), None)).map_err(|error| refusal(&error)),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    use super::*;

    #[test]
    fn only_a_missing_directory_in_a_protected_place_is_created() {
        let top = tempfile::tempdir().expect("a directory");
        let at = |path: &str| top.path().canonicalize().expect("it exists").join(path);
        for (path, mode) in
            [("srv", 0o755), ("srv/open", 0o777), ("srv/open/in", 0o755), ("srv/used", 0o755), ("etc", 0o755)]
        {
            fs::create_dir(at(path)).expect("new");
            fs::set_permissions(at(path), fs::Permissions::from_mode(mode)).expect("ours");
        }
        symlink(at("etc"), at("srv/link")).expect("new");
        let place = at("srv").display().to_string();
        let create = |path: &str| create(&at(path), &[&place], rustix::process::geteuid().as_raw());
        let mode = |path: &str| fs::metadata(at(path)).map(|found| found.mode() & 0o777).ok();
        for (path, expected) in [("srv/backup", 0o700), ("srv/used", 0o755)] {
            create(path).expect(path);
            assert_eq!(mode(path), Some(expected));
        }
        for path in ["etc/new", "srv/link/new", "srv/../etc/new", "srv/open/in/new", "srv/typo/new", "srv/used/new"] {
            assert!(create(path).is_err() && mode(path).is_none(), "{path}");
        }
    }
}
