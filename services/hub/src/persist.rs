//! Record of the hub: one file that is replaced as a whole, and synced before any action that depends on it.
//!
//! **Invariant**: after a power failure, the file contains the old or the new record, never a mixture. It contains no
//! secrets, but only the daemon can read it.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use acp_base::{Change, Code, Failure, Party, Uid};
use acp_io_failpoint::point;
use acp_io_state_file::{Draft, RecordError};
use serde::{Deserialize, Serialize};

/// Format version.
const VERSION: u64 = 1;

/// File name in the daemon's state directory.
const FILE: &str = "hub.json";

/// File with the initial state of a new log, until the log is complete.
const IMAGE_FILE: &str = "image.new";

/// File mode: only the daemon has access.
const MODE: u32 = 0o600;

/// Data that is stored next to the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    /// ID of this node, or `None` if it never had a log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) node: Option<Uid>,
    /// Log for which this hub was prepared as a voter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) prepared: Option<PreparedLog>,
    /// Reason why the log is being replaced, for its horizon. `None` if no replacement is in progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) beginning: Option<String>,
    /// Number of the epoch that ends with the replacement. The new epoch must have a higher one, whatever the initial
    /// state contains.
    #[serde(default)]
    pub(crate) above: u64,
}

/// Cluster and epoch of a log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PreparedLog {
    /// ID of the cluster.
    pub(crate) cluster: Uid,
    /// Epoch, as `<number>-<id>`.
    pub(crate) epoch: String,
}

/// Location of the record.
#[derive(Clone, Debug)]
pub(crate) struct Records {
    path: PathBuf,
}

impl Records {
    /// Opens the record in the daemon's state directory, which is created if it is missing.
    pub(crate) fn open(directory: &Path) -> Result<(Self, Record), RecordError> {
        let failed = |source| RecordError::Io { path: directory.to_owned(), source };
        fs::create_dir_all(directory).map_err(failed)?;
        let path = directory.join(FILE);
        let record = acp_io_state_file::read(&path, VERSION)?;
        Ok((Self { path }, record.unwrap_or_default()))
    }

    /// Returns the directory of the record.
    pub(crate) fn directory(&self) -> &Path {
        self.path.parent().unwrap_or_else(|| Path::new("."))
    }

    /// Writes the record durably. Blocks.
    pub(crate) fn write(&self, record: &Record) -> Result<(), Failure> {
        let draft = acp_io_state_file::to_bytes(VERSION, record).and_then(|bytes| draft(&self.path, &bytes));
        let draft = draft.map_err(|error| self.failure(&error, Change::None))?;
        place(draft).map_err(|error| self.failure(&error, Change::Unknown))
    }

    /// Stores the initial state of a new log. Blocks.
    pub(crate) fn write_image(&self, image: &[u8]) -> Result<(), Failure> {
        let path = self.directory().join(IMAGE_FILE);
        let written = draft(&path, image).and_then(place);
        written.map_err(|error| self.failure(&error, Change::None))
    }

    /// Returns the initial state of a new log that is not complete yet. Blocks.
    pub(crate) fn read_image(&self) -> Result<Option<Vec<u8>>, Failure> {
        match fs::read(self.directory().join(IMAGE_FILE)) {
            Ok(image) => Ok(Some(image)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(self.failure(&error, Change::None)),
        }
    }

    /// Deletes the initial state after the new log is complete. Blocks.
    pub(crate) fn remove_image(&self) -> Result<(), Failure> {
        match fs::remove_file(self.directory().join(IMAGE_FILE)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(self.failure(&error, Change::None)),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    fn failure(&self, error: &io::Error, changed: Change) -> Failure {
        let code = match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Code::ResourceExhausted,
            _ => Code::Unavailable,
        };
        let text = format!("cannot write {}: {error}", self.path.display());
        Failure::new(code, text).responsible(Party::Operator).changed(changed)
    }
}

fn draft<'a>(path: &'a Path, bytes: &[u8]) -> io::Result<Draft<'a>> {
    let draft = Draft::write(path, bytes, MODE)?;
    point("hub.record.aside-written")?;
    Ok(draft)
}

fn place(draft: Draft<'_>) -> io::Result<()> {
    draft.place()?;
    Ok(point("hub.record.renamed")?)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn a_record_is_read_back_and_has_a_private_mode() {
        let directory = tempfile::tempdir().expect("a directory");
        let (records, empty) = Records::open(&directory.path().join("hub")).expect("writable");
        assert_eq!(empty, Record::default());
        let record = Record { node: Some(Uid::from_u128(7)), ..Record::default() };
        records.write(&record).expect("written");
        let mode = fs::metadata(&records.path).expect("there").permissions().mode() & 0o777;
        assert_eq!(mode, 0o600);
        let (_records, read) = Records::open(&directory.path().join("hub")).expect("readable");
        assert_eq!(read, record);
    }

    #[test]
    fn a_write_error_names_the_file_and_reports_no_change() {
        let directory = tempfile::tempdir().expect("a directory");
        let (records, empty) = Records::open(&directory.path().join("hub")).expect("writable");
        fs::remove_dir(directory.path().join("hub")).expect("empty");
        let failure = records.write(&empty).expect_err("the directory is gone");
        assert!(failure.message.contains("hub/hub.json"), "{failure}");
        assert_eq!(failure.changed, Change::None);
    }
}
