//! Installs the converted files of a committed migration. Every operation here can be repeated.
//!
//! Files are installed one by one, because the directory of a daemon may be a mount point, or contain pools.

use std::{
    collections::BTreeSet,
    fs::{self, File, Metadata},
    io::{self, BufRead as _, BufReader},
    path::Path,
};

use acp_base::Failure;
use acp_core_formats::one::state::{CONVERTED, DISKS};
use acp_io_failpoint::point;

use super::{
    Migration, mark,
    tree::{self, Tree, at},
};

/// Extension of a file that is about to replace another.
const ASIDE: &str = "migrated";

/// Counter of a daemon's starts. A change of it alone means that an earlier version has tried to start, and has stored nothing.
const INCARNATION: &str = "incarnation";

/// Makes the state equal to the working copy, and marks it.
pub(super) fn install(Migration { state, work, old, new }: &Migration) -> io::Result<()> {
    let (before, after) = (Tree::read(old, CONVERTED, &[])?, Tree::read(new, CONVERTED, &[])?);
    let mut changed = BTreeSet::new();
    for (path, found) in after.iter() {
        let (source, target) = (new.join(path), state.join(path));
        if found.is_dir() && !before.contains(path) {
            tree::copy_entry(&source, &target, found)?;
        } else if found.is_file() && !is_equal(&source, &old.join(path))? {
            replace(&source, &target, found).map_err(at(&target))?;
        } else {
            continue;
        }
        changed.extend(path.parent());
        point("framework.migration.entry-installed")?;
    }
    for (path, found) in before.iter().rev().filter(|(path, _)| !after.contains(path)) {
        delete(&state.join(path), found)?;
        changed.remove(path.as_path());
        changed.extend(path.parent());
        point("framework.migration.entry-deleted")?;
    }
    changed.into_iter().try_for_each(|directory| File::open(state.join(directory))?.sync_all())?;
    point("framework.migration.installed")?;
    fs::rename(work.join(mark::FILE), state.join(mark::FILE))?;
    File::open(state)?.sync_all()?;
    Ok(point("framework.migration.marked")?)
}

/// Replaces a file, and keeps the source for a repetition. On one file system this needs no space.
fn replace(source: &Path, target: &Path, found: &Metadata) -> io::Result<()> {
    let aside = target.with_added_extension(ASIDE);
    delete(&aside, found)?;
    if fs::hard_link(source, &aside).is_err() {
        tree::copy_entry(source, &aside, found)?;
        File::open(&aside)?.sync_all()?;
    }
    point("framework.migration.aside-written")?;
    fs::rename(&aside, target)?;
    // A rename does nothing if both names are links to one file.
    delete(&aside, found)
}

/// Deletes an entry. A directory stays if it contains something that the copies lack.
fn delete(path: &Path, found: &Metadata) -> io::Result<()> {
    match if found.is_dir() { fs::remove_dir(path) } else { fs::remove_file(path) } {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::DirectoryNotEmpty) => Ok(()),
        deleted => deleted.map_err(at(path)),
    }
}

/// Refuses to continue if an earlier version has run since the commit point, because its changes would be lost.
pub(super) fn check_unchanged(migration: &Migration) -> Result<(), Failure> {
    let Migration { state, work, old, new } = migration;
    let failed = |error: io::Error| migration.failure(&error);
    let present = Tree::read(state, CONVERTED, DISKS).map_err(failed)?;
    let is_own = |path: &Path| path.ends_with(INCARNATION) || path.extension().is_some_and(|found| found == ASIDE);
    for (path, _) in present.iter().filter(|(path, found)| found.is_file() && !is_own(path)) {
        let file = state.join(path);
        let is_like = |copy: &Path| is_equal(&file, &copy.join(path)).map_err(failed);
        if !is_like(old)? && !is_like(new)? {
            return Err(Failure::precondition(format!(
                "cannot complete the migration from format 1, because {} has changed since it was interrupted: if the \
                 old version has run since, delete {} to begin anew; {} contains the earlier state",
                file.display(),
                work.display(),
                old.display()
            )));
        }
    }
    Ok(())
}

/// Returns whether `other` exists, and has the content of `file`.
fn is_equal(file: &Path, other: &Path) -> io::Result<bool> {
    let mut other = match File::open(other) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        opened => BufReader::new(opened.map_err(at(other))?),
    };
    let mut file = BufReader::new(File::open(file).map_err(at(file))?);
    loop {
        let (left, right) = (file.fill_buf()?, other.fill_buf()?);
        let length = left.len().min(right.len());
        if length == 0 || left[..length] != right[..length] {
            return Ok(left.is_empty() && right.is_empty());
        }
        file.consume(length);
        other.consume(length);
    }
}
