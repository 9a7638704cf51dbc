//! Snapshot, index and key files count only if their content matches their name.
//!
//! An SFTP server keeps the first part of a file whose upload was interrupted, and any disk can damage a file. Such a file would
//! make the whole repository unreadable.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    time::{Duration, Instant},
};

use acp_base::Mutex;
use acp_wire_model::repository::Location;
use bytes::Bytes;

use super::{Kind, Store, id_of, present};

/// Time after which an upload to an SFTP server cannot be in progress any more.
const UPLOAD_AGE: Duration = Duration::from_secs(3_600);

/// The files that were compared with their names.
pub(super) type Comparisons = Mutex<BTreeMap<(Kind, String), Comparison>>;

#[derive(Clone, Debug)]
pub(super) enum Comparison {
    /// The size of the file. The content of snapshot files is kept too, because they are listed every few minutes.
    Complete(u64, Option<Bytes>),
    /// The size of the file, and the time at which it was first seen with this size.
    Incomplete(u64, Instant),
}

impl Store {
    /// Lists files with their sizes.
    pub(crate) fn list(&self, kind: Kind) -> io::Result<Vec<(String, u64)>> {
        let files = self.entries(kind)?;
        if !matches!(kind, Kind::Snapshot | Kind::Index | Kind::Key) {
            return Ok(files);
        }
        let names: BTreeSet<&String> = files.iter().map(|(name, _bytes)| name).collect();
        self.compared.lock().retain(|(its, name), _| *its != kind || names.contains(name));
        let mut complete = Vec::new();
        for (name, bytes) in files {
            complete.extend(self.compare(kind, &name, bytes)?.map(|bytes| (name, bytes)));
        }
        Ok(complete)
    }

    /// Returns the size of a file if its content matches its name.
    fn compare(&self, kind: Kind, name: &str, listed: u64) -> io::Result<Option<u64>> {
        let key = (kind, name.to_owned());
        let known = self.compared.lock().get(&key).cloned();
        let since = match known {
            Some(Comparison::Complete(bytes, _)) if bytes == listed => return Ok(Some(bytes)),
            Some(Comparison::Incomplete(bytes, since)) if bytes == listed => Some(since),
            _ => None,
        };
        let Some(content) = present(self.fetch(kind, name))? else { return Ok(None) };
        let (bytes, is_complete) = (content.len() as u64, id_of(&content) == name);
        // Other content in a second attempt is an error of the connection or the memory, and not of the file.
        if !is_complete && !self.may_be_uploading() && self.fetch(kind, name)? != content {
            return Err(io::Error::other(format!("{} has another content each time that it is read", kind.path(name))));
        }
        let found = match is_complete {
            true => Comparison::Complete(bytes, (kind == Kind::Snapshot).then(|| content.into())),
            false => Comparison::Incomplete(bytes, since.unwrap_or_else(Instant::now)),
        };
        self.compared.lock().insert(key, found);
        Ok(is_complete.then_some(bytes))
    }

    const fn may_be_uploading(&self) -> bool {
        matches!(self.location, Location::Sftp(_))
    }

    pub(crate) fn read(&self, kind: Kind, name: &str) -> io::Result<Vec<u8>> {
        let key = (kind, name.to_owned());
        if let Some(Comparison::Complete(_, Some(content))) = self.compared.lock().get(&key) {
            return Ok(content.to_vec());
        }
        let content = self.fetch(kind, name)?;
        if kind == Kind::Index && id_of(&content) != name {
            self.compared.lock().remove(&key);
            return Err(io::Error::other(format!("{} has changed", kind.path(name))));
        }
        Ok(content)
    }

    /// Compares all files again. Returns those that do not match their names.
    pub(crate) fn ignored(&self) -> io::Result<Vec<(Kind, String)>> {
        self.compared.lock().retain(|_, found| matches!(found, Comparison::Incomplete(..)));
        self.incomplete(Duration::ZERO)
    }

    /// Takes these files out of use, so that restic can read the repository too.
    pub(crate) fn set_ignored_aside(&self) -> io::Result<()> {
        let age = if self.may_be_uploading() { UPLOAD_AGE } else { Duration::ZERO };
        self.incomplete(age)?.into_iter().try_for_each(|(kind, name)| self.set_aside(kind, &name))
    }

    /// Returns the snapshot and index files that have been incomplete for this time.
    pub(super) fn incomplete(&self, age: Duration) -> io::Result<Vec<(Kind, String)>> {
        [Kind::Snapshot, Kind::Index].into_iter().try_for_each(|kind| self.list(kind).map(drop))?;
        let is_old = |found: &Comparison| matches!(found, Comparison::Incomplete(_, since) if since.elapsed() >= age);
        let all = self.compared.lock();
        Ok(all
            .iter()
            .filter(|((kind, _), found)| *kind != Kind::Key && is_old(found))
            .map(|(key, _)| key.clone())
            .collect())
    }
}
