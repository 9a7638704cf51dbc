//! Lists and copies parts of the state directory with their owners, modes and times.
//!
//! **Invariant**: only directories and regular files are listed. Daemons own these directories, so root follows no link there.

use std::{
    collections::BTreeMap,
    fs::{self, File, Metadata},
    io,
    os::unix::fs::{MetadataExt as _, lchown},
    path::{Path, PathBuf},
};

use acp_io_failpoint::point;

/// Space that a file takes at least, and the unit in which it grows.
const BLOCK_BYTES: u64 = 4096;

/// Directories and files by their relative paths. Each directory comes before its content.
#[derive(Debug, Default)]
pub(super) struct Tree(BTreeMap<PathBuf, Metadata>);

impl Tree {
    /// Lists these paths in `root` and everything below them, except for `skipped`. There, `*` stands for any name.
    pub(super) fn read(root: &Path, names: &[&str], skipped: &[&str]) -> io::Result<Self> {
        let mut tree = Self::default();
        let mut pending: Vec<PathBuf> = names.iter().map(PathBuf::from).collect();
        while let Some(relative) = pending.pop() {
            if skipped.iter().any(|pattern| matches(&relative, Path::new(pattern))) {
                continue;
            }
            let path = root.join(&relative);
            let found = match fs::symlink_metadata(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                found => found.map_err(at(&path))?,
            };
            if found.is_dir() {
                for entry in fs::read_dir(&path).map_err(at(&path))? {
                    pending.push(relative.join(entry.map_err(at(&path))?.file_name()));
                }
            }
            if found.is_dir() || found.is_file() {
                tree.0.insert(relative, found);
            }
        }
        Ok(tree)
    }

    /// Returns these paths, everything below them, and their directories.
    pub(super) fn part(&self, names: &[&str]) -> Self {
        let inside = self
            .iter()
            .filter(|(path, _)| names.iter().any(|name| path.starts_with(name) || Path::new(name).starts_with(path)));
        Self(inside.map(|(path, found)| (path.clone(), found.clone())).collect())
    }

    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = (&PathBuf, &Metadata)> {
        self.0.iter()
    }

    pub(super) fn contains(&self, path: &Path) -> bool {
        self.0.contains_key(path)
    }

    /// Returns the space that a copy needs.
    pub(super) fn bytes(&self) -> u64 {
        self.0.values().map(|found| found.len().max(1).next_multiple_of(BLOCK_BYTES)).sum()
    }

    /// Copies everything into an empty directory, without a sync.
    pub(super) fn copy(&self, from: &Path, to: &Path) -> io::Result<()> {
        for (path, found) in self.iter() {
            copy_entry(&from.join(path), &to.join(path), found)?;
            point("framework.migration.entry-copied")?;
        }
        Ok(())
    }

    /// Gives each entry the owner and the mode that it has in `before`, and a new one the owner of its directory.
    pub(super) fn take_owners(&self, root: &Path, before: &Self) -> io::Result<()> {
        for (relative, found) in self.iter() {
            let path = root.join(relative);
            let owner = relative.ancestors().find_map(|known| before.0.get(known)).unwrap_or(found);
            set_access(&path, owner, before.0.get(relative).unwrap_or(found)).map_err(at(&path))?;
        }
        Ok(())
    }
}

fn matches(path: &Path, pattern: &Path) -> bool {
    path.iter().count() == pattern.iter().count()
        && path.iter().zip(pattern).all(|(name, wanted)| wanted == "*" || name == wanted)
}

/// Copies a file, or creates a directory. A file keeps its time, which for some records is data.
pub(super) fn copy_entry(from: &Path, to: &Path, found: &Metadata) -> io::Result<()> {
    let copy = || {
        if found.is_dir() {
            fs::create_dir_all(to)?;
        } else {
            fs::copy(from, to)?;
            File::open(to)?.set_modified(found.modified()?)?;
        }
        set_access(to, found, found)
    };
    copy().map_err(at(to))
}

fn set_access(path: &Path, owner: &Metadata, mode: &Metadata) -> io::Result<()> {
    lchown(path, Some(owner.uid()), Some(owner.gid()))?;
    fs::set_permissions(path, mode.permissions())
}

/// Deletes a directory with its content, if it exists.
pub(super) fn remove(directory: &Path) -> io::Result<()> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(at(directory)(error)),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Adds a path to an error.
pub(super) fn at(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}
