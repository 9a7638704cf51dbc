//! Reads and writes the file of a job.

use std::{
    io,
    path::{Path, PathBuf},
};

use acp_base::Uid;
use acp_io_failpoint::point;
use acp_io_state_file::{Draft, RecordError};
use acp_wire_model::job::Job;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Version of the file format.
const VERSION: u64 = 1;

/// A job with the data that its owner needs to resume or revert it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) job: Job,
    pub(crate) detail: Value,
}

pub(crate) fn path(directory: &Path, id: Uid) -> PathBuf {
    directory.join(format!("{id}.json"))
}

/// Replaces a record durably.
pub(crate) fn write(directory: &Path, record: &Record) -> io::Result<()> {
    let path = path(directory, record.job.id);
    // The data of a job can contain secrets, like a URL with credentials.
    let draft = Draft::write(&path, &acp_io_state_file::to_bytes(VERSION, record)?, 0o600)?;
    point("jobs.record.aside-written")?;
    draft.place()?;
    Ok(point("jobs.record.renamed")?)
}

/// Deletes the file of a job durably. A missing file is not an error.
pub(crate) fn remove(directory: &Path, id: Uid) -> io::Result<()> {
    acp_io_state_file::remove(&path(directory, id))
}

/// Reads all records in a directory, oldest first. Damaged files are renamed, incomplete ones are deleted. A record of
/// a newer version is an error.
pub(crate) fn read_all(directory: &Path) -> Result<Vec<Record>, RecordError> {
    let mut records: Vec<Record> = acp_io_state_file::read_all(directory, VERSION)?;
    records.sort_by_key(|record| (record.job.started_ms, record.job.id));
    Ok(records)
}
