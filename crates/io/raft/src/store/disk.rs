//! Operations of the thread that has the database open.
//!
//! Each row has a checksum over its key and its content, so that a changed, moved or swapped row is detected. After a
//! failed write, all further writes are rejected. The database must be opened again, which first brings its content to
//! stable storage.

use std::{
    collections::BTreeSet,
    ffi::CStr,
    path::{Path, PathBuf},
};

use acp_base::Uid;
use openraft::EntryPayload;
use rusqlite::{Connection, OptionalExtension, TransactionBehavior, params};
use serde::{Serialize, de::DeserializeOwned};
use sha2::{Digest, Sha256};

use super::schema;
use crate::{
    error::OpenError,
    types::{Entry, LogId, SnapshotMeta, Types, Vote},
};

/// Size of the parts in which a snapshot is stored, in bytes. Each part has its own transaction, so that writes to the
/// log wait for one part at most.
const PART_BYTES: usize = 1 << 20;

/// Names of the records in the table `fact`.
const NODE: &str = "node";
const GROUP: &str = "group";
const VOTE: &str = "vote";
const COMMITTED: &str = "committed";
const PURGED: &str = "purged";
const SNAPSHOT: &str = "snapshot";
const LEARNS: &str = "learns";

/// The current snapshot.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
struct StoredSnapshot {
    id: i64,
    parts: i64,
    meta: SnapshotMeta,
}

/// Data recovered from an opened database.
#[derive(Debug, Default)]
pub(crate) struct RecoveredState {
    pub(crate) group: Option<Uid>,
    /// Whether the node joined its group as a learner, and no leader has addressed it as a voter since.
    pub(crate) learns: bool,
    pub(crate) vote: Option<Vote>,
    pub(crate) committed: Option<LogId>,
    pub(crate) purged: Option<LogId>,
    pub(crate) last: Option<LogId>,
    pub(crate) snapshot: Option<(SnapshotMeta, Vec<u8>)>,
}

/// The open database.
#[derive(Debug)]
pub(crate) struct Disk {
    connection: Connection,
    path: PathBuf,
    /// Commit index that is written with the next transaction. Entries also contain it. It only lets a restarted node
    /// apply its latest entries immediately.
    pub(crate) committed: Option<LogId>,
    /// Number of the newest snapshot.
    newest: i64,
    /// Snapshots whose parts are being written. A snapshot of this node and a received one can overlap.
    writing: BTreeSet<i64>,
    /// End of the entries to delete. Openraft purges the log while the snapshot that replaces it is still being
    /// written. After a crash, both would be missing. So the entries are kept until the snapshot is complete.
    to_purge: Option<LogId>,
    failed: bool,
}

impl Disk {
    /// Opens the database of this node and verifies all rows.
    pub(crate) fn open(vfs: &CStr, directory: &Path, node: Uid) -> Result<(Self, RecoveredState), OpenError> {
        std::fs::create_dir_all(directory).map_err(OpenError::io("create the log's directory"))?;
        let path = directory.join(schema::FILE);
        acp_io_log_store::inspect_write_ahead_log(&path, &directory.join(schema::LOG_FILE))
            .map_err(OpenError::LogDamaged)?;
        let connection = schema::open(vfs, &path)?;
        let mut disk = Self {
            connection,
            path,
            committed: None,
            newest: 0,
            writing: BTreeSet::new(),
            to_purge: None,
            failed: false,
        };
        let recovered = disk.recover(node)?;
        schema::trust(&disk.connection, &disk.path)?;
        schema::settle(&disk.connection, &disk.path)?;
        if recovered.1 {
            disk.transact("write the log's owner", |write| write.fact(NODE, &node))?;
        }
        disk.tidy()?;
        Ok((disk, recovered.0))
    }

    /// Reads and verifies all data. The flag says whether the database is new.
    fn recover(&self, node: Uid) -> Result<(RecoveredState, bool), OpenError> {
        let owner: Option<Uid> = self.fact(NODE)?;
        if let Some(found) = owner.filter(|found| *found != node) {
            return Err(OpenError::OtherNode { path: self.path.clone(), found, node });
        }
        let purged: Option<LogId> = self.fact(PURGED)?;
        let recovered = RecoveredState {
            group: self.fact(GROUP)?,
            learns: self.fact(LEARNS)?.unwrap_or(false),
            vote: self.fact(VOTE)?,
            committed: self.fact(COMMITTED)?.max(self.committed_at_end()?),
            last: self.verify_log(purged)?,
            purged,
            snapshot: self.snapshot()?,
        };
        let reached = recovered.last.max(recovered.snapshot.as_ref().and_then(|(meta, _)| meta.last_log_id));
        if recovered.committed > reached {
            return Err(self.damaged("the log ends before an entry that was committed"));
        }
        Ok((recovered, owner.is_none()))
    }

    fn verify_log(&self, purged: Option<LogId>) -> Result<Option<LogId>, OpenError> {
        let reading = || OpenError::sqlite(&self.path, "read the log");
        let mut statement =
            self.connection.prepare("SELECT idx, bytes, sum FROM log ORDER BY idx").map_err(reading())?;
        let mut rows = statement.query([]).map_err(reading())?;
        let mut last = purged;
        let mut before: Option<u64> = None;
        while let Some(row) = rows.next().map_err(reading())? {
            let (index, bytes, sum) = columns(row).map_err(reading())?;
            let entry = self.entry(index, &bytes, &sum)?;
            if before.is_some_and(|before| index != before + 1) {
                return Err(self.damaged(&format!("an entry before {index} is missing")));
            }
            before = Some(index);
            last = last.max(Some(entry.log_id));
        }
        Ok(last)
    }

    /// Returns the commit index that was stored with the last entry.
    fn committed_at_end(&self) -> Result<Option<LogId>, OpenError> {
        let query = "SELECT idx, bytes, sum FROM log ORDER BY idx DESC LIMIT 1";
        let row = self.connection.query_row(query, [], columns).optional();
        let Some((index, bytes, sum)) = row.map_err(OpenError::sqlite(&self.path, "read the log"))? else {
            return Ok(None);
        };
        self.entry(index, &bytes, &sum)?;
        self.decode::<RowMetadata>(&format!("log {index}"), &bytes).map(|before| before.committed)
    }

    fn entry(&self, index: u64, bytes: &[u8], sum: &[u8]) -> Result<Entry, OpenError> {
        let what = format!("log {index}");
        if checksum(&what, bytes)[..] != *sum {
            return Err(self.damaged(&format!("entry {index} differs from what was written")));
        }
        let entry: Entry = self.decode(&what, bytes)?;
        if entry.log_id.index != index {
            return Err(self.damaged(&format!("entry {index} is marked as entry {}", entry.log_id.index)));
        }
        Ok(entry)
    }

    /// Reads entries from `from` up to but excluding `to`, in order. Stops when their size reaches `bytes_max`, but
    /// returns at least one entry if there is one. The flag says whether the range is complete.
    pub(crate) fn entries(&self, from: u64, to: u64, bytes_max: usize) -> Result<(Vec<Entry>, bool), OpenError> {
        let reading = || OpenError::sqlite(&self.path, "read the log");
        let query = "SELECT idx, bytes, sum FROM log WHERE idx >= ?1 AND idx < ?2 ORDER BY idx";
        let mut statement = self.connection.prepare_cached(query).map_err(reading())?;
        let mut rows = statement.query(params![to_sql(from), to_sql(to)]).map_err(reading())?;
        let (mut entries, mut size) = (Vec::new(), 0);
        while let Some(row) = rows.next().map_err(reading())? {
            let (index, bytes, sum) = columns(row).map_err(reading())?;
            entries.push(self.entry(index, &bytes, &sum)?);
            size += bytes.len();
            if size >= bytes_max {
                return Ok((entries, false));
            }
        }
        Ok((entries, true))
    }

    /// Reads the current snapshot.
    pub(crate) fn snapshot(&self) -> Result<Option<(SnapshotMeta, Vec<u8>)>, OpenError> {
        let reading = || OpenError::sqlite(&self.path, "read the snapshot");
        let Some(kept) = self.fact::<StoredSnapshot>(SNAPSHOT)? else { return Ok(None) };
        let query = "SELECT part, bytes, sum FROM part WHERE id = ?1 ORDER BY part";
        let mut statement = self.connection.prepare_cached(query).map_err(reading())?;
        let mut rows = statement.query([kept.id]).map_err(reading())?;
        let (mut image, mut parts) = (Vec::new(), 0);
        while let Some(row) = rows.next().map_err(reading())? {
            let (part, bytes, sum) = columns(row).map_err(reading())?;
            if to_sql(part) != parts || checksum(&format!("part {} {part}", kept.id), &bytes)[..] != sum {
                return Err(self.damaged(&format!("part {parts} of the snapshot differs from what was written")));
            }
            image.extend_from_slice(&bytes);
            parts += 1;
        }
        if parts != kept.parts {
            return Err(self.damaged("a part of the snapshot is missing"));
        }
        Ok(Some((kept.meta, image)))
    }

    /// Appends encoded entries. When this method returns, all of them are on stable storage.
    pub(crate) fn append(&mut self, rows: &[(u64, Vec<u8>)]) -> Result<(), OpenError> {
        self.transact("store entries", |write| write.append(rows))
    }

    pub(crate) fn save_vote(&mut self, vote: &Vote) -> Result<(), OpenError> {
        self.transact("store a vote", |write| write.fact(VOTE, vote))
    }

    pub(crate) fn adopt(&mut self, group: Uid) -> Result<(), OpenError> {
        self.transact("store the group", |write| {
            write.fact(LEARNS, &true)?;
            write.fact(GROUP, &group)
        })
    }

    /// Records that a leader has addressed this node as a voter.
    pub(crate) fn has_learned(&mut self) -> Result<(), OpenError> {
        self.transact("store that this node is a voter", |write| write.fact(LEARNS, &false))
    }

    pub(crate) fn truncate(&mut self, from: u64) -> Result<(), OpenError> {
        self.transact("remove entries", |write| {
            write.0.execute("DELETE FROM log WHERE idx >= ?1", [to_sql(from)]).map(drop)
        })
    }

    /// Deletes entries as soon as a stored snapshot contains them.
    pub(crate) fn purge(&mut self, upto: LogId) -> Result<(), OpenError> {
        let snapshot: Option<StoredSnapshot> = self.fact(SNAPSHOT)?;
        if snapshot.is_none_or(|snapshot| snapshot.meta.last_log_id < Some(upto)) {
            self.to_purge = Some(upto);
            return Ok(());
        }
        self.transact("remove old entries", |write| write.purge(upto))
    }

    /// Starts to store a snapshot, and returns its unique number.
    pub(crate) fn begin_snapshot(&mut self) -> i64 {
        self.newest += 1;
        self.writing.insert(self.newest);
        self.newest
    }

    pub(crate) fn write_part(&mut self, id: i64, part: i64, bytes: &[u8]) -> Result<(), OpenError> {
        self.transact("store a part of a snapshot", |write| {
            let sum = checksum(&format!("part {id} {part}"), bytes);
            let insert = "INSERT OR REPLACE INTO part (id, part, bytes, sum) VALUES (?1, ?2, ?3, ?4)";
            write.0.prepare_cached(insert)?.execute(params![id, part, bytes, sum]).map(drop)
        })
    }

    /// Replaces the current snapshot with a new one whose parts are stored, unless the current one contains more
    /// entries.
    pub(crate) fn end_snapshot(&mut self, id: i64, parts: i64, meta: SnapshotMeta) -> Result<(), OpenError> {
        self.writing.remove(&id);
        let before: Option<StoredSnapshot> = self.fact(SNAPSHOT)?;
        if before.is_none_or(|before| before.meta.last_log_id <= meta.last_log_id) {
            let purge = self.to_purge.take_if(|upto| Some(*upto) <= meta.last_log_id);
            self.transact("store a snapshot", |write| {
                purge.map_or(Ok(()), |upto| write.purge(upto))?;
                write.fact(SNAPSHOT, &StoredSnapshot { id, parts, meta })
            })?;
        }
        self.tidy()
    }

    /// Begins the log of a group. The snapshot and the encoded entries after it replace all earlier ones.
    pub(crate) fn begin_with(
        &mut self,
        group: Uid,
        meta: &SnapshotMeta,
        image: &[u8],
        rows: &[(u64, Vec<u8>)],
    ) -> Result<(), OpenError> {
        self.newest += 1;
        let id = self.newest;
        self.transact("found a group", |write| {
            write.0.execute_batch("DELETE FROM log; DELETE FROM part;")?;
            write.append(rows)?;
            let insert = "INSERT INTO part (id, part, bytes, sum) VALUES (?1, ?2, ?3, ?4)";
            let mut statement = write.0.prepare_cached(insert)?;
            for (bytes, part) in image.chunks(PART_BYTES).zip(0_i64..) {
                statement.execute(params![id, part, bytes, checksum(&format!("part {id} {part}"), bytes)])?;
            }
            let parts = to_sql(parts_of(image).len() as u64);
            write.fact(SNAPSHOT, &StoredSnapshot { id, parts, meta: meta.clone() })?;
            write.fact(PURGED, &meta.last_log_id)?;
            write.fact(GROUP, &group)
        })
    }

    /// Deletes everything except the ID of the node to which the log belongs.
    pub(crate) fn forget(&mut self) -> Result<(), OpenError> {
        self.committed = None;
        self.transact("remove the log", |write| {
            write.0.execute_batch("DELETE FROM log; DELETE FROM part;")?;
            write.0.execute("DELETE FROM fact WHERE name <> ?1", [NODE]).map(drop)
        })
    }

    /// Deletes the parts of incomplete and replaced snapshots, a few at a time, so that writes to the log do not have
    /// to wait.
    fn tidy(&mut self) -> Result<(), OpenError> {
        let kept = self.fact::<StoredSnapshot>(SNAPSHOT)?.map_or(0, |kept| kept.id);
        let writing = self.writing.first().copied().unwrap_or(i64::MAX);
        let reading = OpenError::sqlite(&self.path, "read the snapshot");
        let newest = self.connection.query_row("SELECT coalesce(max(id), 0) FROM part", [], |row| row.get::<_, i64>(0));
        self.newest = self.newest.max(kept).max(newest.map_err(reading)?);
        let old = "SELECT EXISTS (SELECT 1 FROM part WHERE id <> ?1 AND id < ?2)";
        let is_old = |disk: &Self| disk.connection.query_row(old, [kept, writing], |row| row.get::<_, bool>(0));
        while is_old(self).map_err(OpenError::sqlite(&self.path, "read the snapshot"))? {
            self.transact("remove an old snapshot", |write| {
                let delete = "DELETE FROM part WHERE rowid IN \
                              (SELECT rowid FROM part WHERE id <> ?1 AND id < ?2 LIMIT 16)";
                write.0.execute(delete, [kept, writing]).map(drop)
            })?;
        }
        Ok(())
    }

    /// Writes the commit index and closes the database.
    pub(crate) fn close(mut self) {
        if !self.failed
            && self.committed.is_some()
            && let Err(error) = self.transact("store what is committed", |_write| Ok(()))
        {
            tracing::warn!(%error, "cannot store the commit index of the log");
        }
        if let Err((_connection, error)) = self.connection.close() {
            tracing::warn!(%error, "cannot close the log");
        }
    }

    fn fact<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, OpenError> {
        let query = "SELECT bytes, sum FROM fact WHERE name = ?1";
        let found = self.connection.query_row(query, [name], |row| Ok((row.get(0)?, row.get(1)?))).optional();
        let found: Option<(Vec<u8>, Vec<u8>)> = found.map_err(OpenError::sqlite(&self.path, "read the log"))?;
        let Some((bytes, sum)) = found else { return Ok(None) };
        if checksum(&format!("fact {name}"), &bytes)[..] != sum {
            return Err(self.damaged(&format!("the record {name} differs from what was written")));
        }
        self.decode(name, &bytes).map(Some)
    }

    fn decode<T: DeserializeOwned>(&self, what: &str, bytes: &[u8]) -> Result<T, OpenError> {
        rmp_serde::from_slice(bytes).map_err(|error| self.damaged(&format!("{what} cannot be read ({error})")))
    }

    fn damaged(&self, what: &str) -> OpenError {
        OpenError::Damaged { path: self.path.clone(), what: what.to_owned() }
    }

    fn transact(
        &mut self,
        doing: &'static str,
        work: impl FnOnce(&Write<'_>) -> rusqlite::Result<()>,
    ) -> Result<(), OpenError> {
        if self.failed {
            return Err(OpenError::Store { doing, reason: "an earlier write failed".into() });
        }
        let committed = self.committed.take();
        let result =
            self.connection.transaction_with_behavior(TransactionBehavior::Immediate).and_then(|transaction| {
                let write = Write(&transaction);
                work(&write)?;
                if let Some(committed) = committed {
                    write.fact(COMMITTED, &committed)?;
                }
                transaction.commit()
            });
        self.failed = result.is_err();
        result.map_err(OpenError::sqlite(&self.path, doing))
    }
}

/// A transaction.
struct Write<'a>(&'a Connection);

impl Write<'_> {
    fn append(&self, rows: &[(u64, Vec<u8>)]) -> rusqlite::Result<()> {
        let mut statement =
            self.0.prepare_cached("INSERT OR REPLACE INTO log (idx, bytes, sum) VALUES (?1, ?2, ?3)")?;
        for (index, bytes) in rows {
            statement.execute(params![to_sql(*index), bytes, checksum(&format!("log {index}"), bytes)])?;
        }
        Ok(())
    }

    fn purge(&self, upto: LogId) -> rusqlite::Result<()> {
        self.fact(PURGED, &upto)?;
        self.0.execute("DELETE FROM log WHERE idx <= ?1", [to_sql(upto.index)]).map(drop)
    }

    fn fact<T: Serialize>(&self, name: &str, fact: &T) -> rusqlite::Result<()> {
        let bytes = encode(fact).map_err(|error| rusqlite::Error::ToSqlConversionFailure(error.into()))?;
        let sum = checksum(&format!("fact {name}"), &bytes);
        let insert = "INSERT OR REPLACE INTO fact (name, bytes, sum) VALUES (?1, ?2, ?3)";
        self.0.prepare_cached(insert)?.execute(params![name, bytes, sum]).map(drop)
    }
}

/// Additional data in a row of the log.
#[derive(serde::Deserialize)]
struct RowMetadata {
    #[serde(default)]
    committed: Option<LogId>,
}

/// Encodes an entry for a row of the log, with the commit index at that time.
pub(crate) fn encode_entry(entry: &Entry, committed: Option<LogId>) -> Result<Vec<u8>, rmp_serde::encode::Error> {
    #[derive(Serialize)]
    struct Row<'a> {
        log_id: &'a LogId,
        payload: &'a EntryPayload<Types>,
        committed: Option<LogId>,
    }
    encode(&Row { log_id: &entry.log_id, payload: &entry.payload, committed })
}

/// Encodes a value as MessagePack with field names, so that fields can be added later.
pub(crate) fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>, rmp_serde::encode::Error> {
    rmp_serde::to_vec_named(value)
}

/// Splits an image into the parts in which it is stored.
pub(crate) fn parts_of(image: &[u8]) -> std::slice::Chunks<'_, u8> {
    image.chunks(PART_BYTES)
}

fn checksum(what: &str, bytes: &[u8]) -> [u8; 32] {
    Sha256::new().chain_update(what).chain_update([0]).chain_update(bytes).finalize().into()
}

fn columns(row: &rusqlite::Row<'_>) -> rusqlite::Result<(u64, Vec<u8>, Vec<u8>)> {
    Ok((row.get::<_, i64>(0)?.cast_unsigned(), row.get(1)?, row.get(2)?))
}

/// Converts an index to SQLite's signed integers. No index comes close to the limit.
fn to_sql(index: u64) -> i64 {
    i64::try_from(index).unwrap_or(i64::MAX)
}
