//! Record files: one for each request, written to a temporary file, synced and renamed.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use super::{Record, Ticket};

/// Format version of a record.
const LAYOUT: u64 = 1;

pub(super) fn read_all(directory: &Path) -> Result<Vec<Record>, acp_io_state_file::RecordError> {
    acp_io_state_file::read_all(directory, LAYOUT)
}

pub(super) fn read(directory: &Path, ticket: &Ticket) -> io::Result<Option<Record>> {
    Ok(acp_io_state_file::read(&path(directory, ticket), LAYOUT)?)
}

/// Writes a record. It survives a crash once this function returns.
pub(super) fn write(directory: &Path, ticket: &Ticket, record: &Record) -> io::Result<()> {
    acp_io_state_file::write(&path(directory, ticket), LAYOUT, record)
}

/// Removes a record. If that fails, the next process removes it.
pub(super) fn remove(directory: &Path, ticket: &Ticket) {
    if let Err(error) = fs::remove_file(path(directory, ticket)) {
        tracing::debug!(%error, "cannot remove the record of a request");
    }
}

fn path(directory: &Path, ticket: &Ticket) -> PathBuf {
    directory.join(ticket.file_name()).with_extension("json")
}
