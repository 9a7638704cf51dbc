//! Keeps the descriptions of the stored entries of format 1, before the store forgets them.

use std::{
    fs::{self, File},
    io::{self, BufWriter, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
};

use acp_base::Failure;
use acp_core_cdb::State;
use acp_core_formats::{
    MigrationError,
    event_archive::{ArchiveHeader, FILE},
    one::log::EventReplay,
};
use acp_io_log_store::{Store, StoreError};
use serde::Serialize;

use super::store_failure;

#[derive(Debug, thiserror::Error)]
enum ArchiveError {
    #[error(transparent)]
    Entry(#[from] MigrationError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Writes the archive of the entries up to `state`. `noted` is the index of the store's newest snapshot.
///
/// The state does not depend on the entries before that snapshot, so damage there does not stop the node.
pub(super) async fn archive(directory: &Path, store: &Store, noted: u64, state: &State) -> Result<(), Failure> {
    let path = directory.join(FILE);
    let failed = |error: io::Error| Failure::unavailable(format!("cannot write {}: {error}", path.display()));
    match write(&path, store, noted, state).await {
        Ok(()) => Ok(()),
        Err(ArchiveError::Io(error)) => Err(failed(error)),
        Err(ArchiveError::Store(error)) if !error.is_data_loss() => Err(store_failure(error)),
        Err(error) => {
            tracing::error!(%error, "cannot keep the earlier events; only the copy of the old state has them");
            fs::remove_file(&path).map_err(failed)
        }
    }
}

async fn write(path: &Path, store: &Store, noted: u64, state: &State) -> Result<(), ArchiveError> {
    let anchor = store.anchor().await?.index;
    let Some(header) = ArchiveHeader::new(anchor + 1, state) else { return Ok(()) };
    let mut file = BufWriter::new(File::options().write(true).create(true).truncate(true).mode(0o600).open(path)?);
    write_line(&mut file, &header)?;
    let snapshot = store.snapshot_before(anchor).await?;
    let mut replay = EventReplay::new(snapshot.as_ref().map(|snapshot| snapshot.bytes.as_slice()), noted)?;
    let mut next = header.first;
    while next <= header.last {
        let rows = store.read(next, header.last).await?.rows;
        next = rows.last().ok_or(StoreError::Broken { index: next })?.index + 1;
        for row in rows {
            let event = replay.describe(&row.bytes, row.refused)?;
            // An entry that was modified must not get a description that looks genuine.
            if event.hash != acp_core_cdb::Hash::from_bytes(row.hash).to_string() {
                return Err(StoreError::Broken { index: row.index }.into());
            }
            write_line(&mut file, &event)?;
        }
    }
    Ok(file.flush()?)
}

fn write_line(file: &mut BufWriter<File>, value: &impl Serialize) -> io::Result<()> {
    serde_json::to_writer(&mut *file, value)?;
    file.write_all(b"\n")
}
