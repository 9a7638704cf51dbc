//! Thread that reads from the database.

use rusqlite::{Connection, OptionalExtension};
use tokio::sync::mpsc;

use crate::{
    compact::find_cut,
    error::StoreError,
    recover::{anchor, base, entry, snapshot},
    rows::{Anchor, Chain, Page, Retention, Snapshot, to_sql},
    writer::ResultSender,
};

/// Maximum number of entries per page, and the size in bytes after which a page ends. They limit the memory that a
/// caller needs.
const PAGE_ROWS_MAX: u32 = 512;
const PAGE_BYTES: usize = 1 << 20;

/// Request to the reader.
#[derive(Debug)]
pub(crate) enum Query {
    /// Reads entries from `from` up to and including `to`.
    Entries { from: u64, to: u64, done: ResultSender<Page> },
    /// Reads the newest snapshot up to this index; `None` if the log begins at its first entry.
    Before { index: u64, done: ResultSender<Option<Snapshot>> },
    /// Returns the oldest position for which the state is available.
    Anchor { done: ResultSender<Anchor> },
    /// Finds the newest entry that may be deleted.
    Cut { retention: Retention, now_ms: u64, done: ResultSender<Option<Anchor>> },
}

/// Processes requests in order until the store is closed.
pub(crate) fn run(connection: &Connection, chain: Chain, mut queries: mpsc::Receiver<Query>) {
    while let Some(query) = queries.blocking_recv() {
        // The receivers of results may no longer exist.
        match query {
            Query::Entries { from, to, done } => drop(done.send(read(connection, from, to))),
            Query::Before { index, done } => drop(done.send(before(connection, chain, index))),
            Query::Anchor { done } => drop(done.send(oldest(connection))),
            Query::Cut { retention, now_ms, done } => drop(done.send(find_cut(connection, retention, now_ms))),
        }
    }
}

fn read(connection: &Connection, from: u64, to: u64) -> Result<Page, StoreError> {
    let reading = || StoreError::sqlite("read the log");
    // Use one transaction, so that the base and the entries are consistent.
    let transaction = connection.unchecked_transaction().map_err(reading())?;
    let base = base(&transaction)?;
    if from <= base.index {
        return Err(StoreError::Compacted { first: base.index + 1 });
    }
    let query = "SELECT idx, hash, time_ms, bytes, refused FROM log WHERE idx BETWEEN ?1 AND ?2 ORDER BY idx LIMIT ?3";
    let mut statement = transaction.prepare_cached(query).map_err(reading())?;
    let found = statement.query_map((to_sql(from), to_sql(to), PAGE_ROWS_MAX), entry).map_err(reading())?;
    let (mut rows, mut bytes) = (Vec::new(), 0);
    for row in found {
        let row = row.map_err(reading())?;
        bytes += row.bytes.len();
        rows.push(row);
        if bytes > PAGE_BYTES {
            break;
        }
    }
    Ok(Page { rows, base })
}

/// Returns the position of the oldest snapshot, or the start of the log if no entries were deleted.
fn oldest(connection: &Connection) -> Result<Anchor, StoreError> {
    let base = base(connection)?;
    if base.index == 0 {
        return Ok(base);
    }
    let query = "SELECT idx, hash, time_ms FROM snapshot ORDER BY idx LIMIT 1";
    let oldest =
        connection.query_row(query, [], anchor).optional().map_err(StoreError::sqlite("read the snapshots"))?;
    Ok(oldest.unwrap_or(base))
}

fn before(connection: &Connection, chain: Chain, index: u64) -> Result<Option<Snapshot>, StoreError> {
    let reading = || StoreError::sqlite("read the snapshots");
    let transaction = connection.unchecked_transaction().map_err(reading())?;
    let anchor = oldest(&transaction)?;
    if index < anchor.index {
        return Err(StoreError::BeforeAnchor { anchor });
    }
    snapshot(&transaction, chain, index)
}
