//! Persistent records of the daemon, besides its jobs: prepared pools, planned removals of image files, the log that each image was in, and
//! the system of each volume.
//!
//! Each record is an empty or tiny file that is created by renaming, so it is either complete or absent.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::{Path, PathBuf},
    str::FromStr,
    sync::Arc,
};

use acp_base::{Name, Uid};
use acp_core_formats::one::pool::PREPARED_NOTE;
use acp_io_failpoint::point;
use acp_io_state_file::Draft;

use crate::{mirrors::CopyRecord, users::User};

/// Maximum number of characters that an error message shows of an unknown file.
const SHOWN_CHARS: usize = 40;

/// The daemon's records. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Records(Arc<Paths>);

#[derive(Debug)]
struct Paths {
    prepared: PathBuf,
    removals: PathBuf,
    images: PathBuf,
    users: PathBuf,
    mirrors: PathBuf,
}

impl Records {
    /// Opens the records below the daemon's state directory, and creates missing directories.
    pub(crate) fn open(state: &Path) -> io::Result<Self> {
        let at = |name: &str| state.join(name);
        let paths = Paths {
            prepared: at("prepared"),
            removals: at("removals"),
            images: at("images"),
            users: at("users"),
            mirrors: at("mirrors"),
        };
        for directory in [&paths.prepared, &paths.removals, &paths.images, &paths.users, &paths.mirrors] {
            fs::create_dir_all(directory)?;
            remove_unfinished(directory)?;
        }
        let records = Self(Arc::new(paths));
        // Fail early if a planned removal cannot be understood.
        records.removals()?;
        Ok(records)
    }

    /// Returns whether this pool's directory has been marked before.
    pub(crate) fn is_prepared(&self, pool: Uid) -> bool {
        self.0.prepared.join(pool.to_string()).exists()
    }

    /// Returns whether this node has used the pool under format 1. The migration of its state notes that.
    pub(crate) fn was_format_1(&self, pool: Uid) -> bool {
        fs::read(self.0.prepared.join(pool.to_string())).is_ok_and(|text| text == PREPARED_NOTE.as_bytes())
    }

    /// Records that this pool's directory is marked. An error does not affect the pool: only a missing mount is detected less reliably.
    pub(crate) fn set_prepared(&self, pool: Uid) {
        if self.is_prepared(pool) {
            return;
        }
        if let Err(error) = write(&self.0.prepared, &pool.to_string(), "") {
            tracing::warn!(%pool, %error, "cannot record that a pool was prepared");
        }
    }

    /// Deletes the record of a pool that is no longer declared.
    pub(crate) fn forget_pool(&self, pool: Uid) {
        forget(&self.0.prepared, &pool.to_string());
    }

    /// Records that an image with a file on this node is in the log of this epoch. Only in this log does the absence of the image mean that
    /// it was deleted.
    pub(crate) fn set_known(&self, image: Uid, epoch: &str) {
        if self.is_known(image, epoch) {
            return;
        }
        if let Err(error) = write(&self.0.images, &image.to_string(), epoch) {
            tracing::warn!(%image, %error, "cannot record the log that an image is in");
        }
    }

    /// Returns whether an image has been in the log of this epoch.
    pub(crate) fn is_known(&self, image: Uid, epoch: &str) -> bool {
        fs::read(self.0.images.join(image.to_string())).is_ok_and(|known| known == epoch.as_bytes())
    }

    /// Deletes the record of an image whose last file on this node was removed.
    pub(crate) fn forget_known(&self, image: Uid) {
        forget(&self.0.images, &image.to_string());
    }

    /// Deletes the records of images without a file on this node.
    pub(crate) fn keep_known(&self, images: &BTreeSet<Uid>) {
        let Ok(known) = fs::read_dir(&self.0.images) else { return };
        for name in known.flatten().map(|entry| entry.file_name().to_string_lossy().into_owned()) {
            if name.parse().is_ok_and(|image: Uid| !images.contains(&image)) {
                forget(&self.0.images, &name);
            }
        }
    }

    /// Returns the copies of mirrors on this node. Unreadable records are ignored.
    pub(crate) fn mirrors(&self) -> Vec<CopyRecord> {
        let entries = fs::read_dir(&self.0.mirrors).into_iter().flatten().flatten();
        entries.filter_map(|entry| read(&entry.path())).collect()
    }

    pub(crate) fn set_mirror(&self, record: &CopyRecord) -> io::Result<()> {
        write(&self.0.mirrors, &record.mirror.to_string(), &serde_json::to_string(record)?)
    }

    pub(crate) fn forget_mirror(&self, mirror: Uid) {
        forget(&self.0.mirrors, &mirror.to_string());
    }

    /// Returns the system that uses each volume, or used it last. Unreadable records are ignored.
    pub(crate) fn users(&self) -> BTreeMap<Uid, User> {
        let Ok(entries) = fs::read_dir(&self.0.users) else { return BTreeMap::new() };
        let user = |entry: fs::DirEntry| {
            let volume = entry.file_name().to_string_lossy().parse().ok()?;
            Some((volume, read(&entry.path())?))
        };
        entries.flatten().filter_map(user).collect()
    }

    /// Records the system that uses a volume, or used it last. Returns whether the record is durable.
    pub(crate) fn set_user(&self, volume: Uid, user: &User) -> bool {
        let text = serde_json::to_string(user).expect("a struct of plain fields is JSON");
        let written = write(&self.0.users, &volume.to_string(), &text);
        if let Err(error) = &written {
            tracing::warn!(%volume, %error, "cannot record the system that uses a volume; trying again with the next scan");
        }
        written.is_ok()
    }

    /// Deletes the record of a volume that no longer exists.
    pub(crate) fn forget_user(&self, volume: Uid) {
        forget(&self.0.users, &volume.to_string());
    }

    /// Records that an image's file must be removed when its object is gone. The record is durable when this function returns.
    pub(crate) fn plan_removal(&self, image: Uid, pool: &Name) -> io::Result<()> {
        write(&self.0.removals, &image.to_string(), pool.as_str())
    }

    /// Deletes the record of a removal that is complete or was cancelled.
    pub(crate) fn forget_removal(&self, image: Uid) {
        forget(&self.0.removals, &image.to_string());
    }

    /// Returns the planned removals, with the uids of the images' pools.
    pub(crate) fn removals(&self) -> io::Result<Vec<(Uid, Name)>> {
        let mut removals = Vec::new();
        for entry in fs::read_dir(&self.0.removals)? {
            let entry = entry?;
            // Other files are remains of a record that was being written during a crash.
            let Ok(image) = Uid::from_str(&entry.file_name().to_string_lossy()) else { continue };
            let text = String::from_utf8_lossy(&fs::read(entry.path())?).into_owned();
            removals.push((image, text.parse().map_err(|_not_a_name| unknown(&entry.path(), &text))?));
        }
        Ok(removals)
    }
}

/// Explains an unknown record. In this version, the record of a removal contains only the name of a pool. Newer versions must use another
/// format.
fn unknown(path: &Path, text: &str) -> io::Error {
    let shown: String = text.chars().take(SHOWN_CHARS).collect();
    let sentence = format!(
        "{} contains {shown:?} instead of a pool's name, and this version of ACP supports only that (layout 1): \
         install the newer version again, or move the file away",
        path.display()
    );
    io::Error::new(io::ErrorKind::InvalidData, sentence)
}

/// Removes files that an earlier daemon had not finished writing.
fn remove_unfinished(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "new") {
            fs::remove_file(&path)?;
        }
    }
    Ok(())
}

/// Reads a JSON record, and logs one that cannot be used.
fn read<T: serde::de::DeserializeOwned>(path: &Path) -> Option<T> {
    let record = fs::read(path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
    record.inspect_err(|error| tracing::error!(file = %path.display(), %error, "ignoring an unreadable record")).ok()
}

/// Writes a record durably. After an error, it may exist or not.
fn write(directory: &Path, name: &str, text: &str) -> io::Result<()> {
    let path = directory.join(name);
    let draft = Draft::write(&path, text.as_bytes(), 0o644)?;
    point("storage.record.aside-written")?;
    draft.place()?;
    Ok(point("storage.record.renamed")?)
}

fn forget(directory: &Path, name: &str) {
    match fs::remove_file(directory.join(name)) {
        Ok(()) => {}
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => tracing::warn!(name, %error, "cannot remove a record"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removal_of_a_newer_version_is_refused_and_left_alone() {
        let state = tempfile::tempdir().expect("a temporary directory");
        Records::open(state.path()).expect("opens");
        let path = state.path().join("removals").join(Uid::from_u128(2).to_string());
        for text in ["version 2: default", "", "{\"version\":2}"] {
            fs::write(&path, text).expect("written");
            let error = Records::open(state.path()).expect_err("not understood");
            assert_eq!(error.kind(), io::ErrorKind::InvalidData);
            assert!(error.to_string().contains(&path.display().to_string()), "{error}");
            assert_eq!(fs::read_to_string(&path).expect("kept"), text);
        }
    }

    #[test]
    fn records_outlive_their_daemon() {
        let state = tempfile::tempdir().expect("a temporary directory");
        let (pool, image) = (Uid::from_u128(1), Uid::from_u128(2));
        let name: Name = "default".parse().expect("a name");
        let records = Records::open(state.path()).expect("opens");
        assert!(!records.is_prepared(pool) && !records.is_known(image, "1-a"));
        records.set_known(image, "1-a");
        records.set_prepared(pool);
        records.plan_removal(image, &name).expect("stored");
        fs::write(state.path().join("removals/half.new"), "x").expect("a torn write");
        let records = Records::open(state.path()).expect("opens");
        assert!(records.is_prepared(pool));
        assert_eq!(records.removals().expect("readable"), [(image, name)]);
        assert!(records.is_known(image, "1-a") && !records.is_known(image, "2-b"), "in another log it says nothing");
        records.keep_known(&BTreeSet::new());
        assert!(!records.is_known(image, "1-a"));
        records.forget_removal(image);
        records.forget_pool(pool);
        assert!(records.removals().expect("readable").is_empty());
        assert!(!records.is_prepared(pool));
    }
}
