//! Errors of the store.

use std::path::PathBuf;

use crate::rows::Anchor;

/// Error of a store operation. Nothing was changed unless the variant says otherwise.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The file system of the store is full. An operator must free some space; then a retry succeeds.
    #[error("there is no room left on the file system of the database: make room")]
    Full,
    /// The database was written by a newer version of ACP. An operator must act.
    #[error(
        "{} has layout {found}, but this version of ACP supports up to {known}: install the newer version again, or \
         move the directory of the database away to start with an empty one",
        path.display()
    )]
    Newer {
        /// Path of the database.
        path: PathBuf,
        /// Schema version of the database.
        found: i64,
        /// Newest schema version that this program supports.
        known: i64,
    },
    /// The file belongs to another program. An operator must act.
    #[error("{} is an SQLite database, but not of ACP: move it away", path.display())]
    Foreign {
        /// Path of the database.
        path: PathBuf,
    },
    /// The stored data is corrupted. An operator must act.
    #[error(
        "the verification of the log failed at entry {index}: the stored data differs from what was written; restore \
         the database from a backup or move it away"
    )]
    Broken {
        /// First entry whose hash does not match.
        index: u64,
    },
    /// The snapshot is corrupted. An operator must act.
    #[error(
        "the verification of the snapshot at entry {index} failed: restore the database from a backup or move it away"
    )]
    SnapshotBroken {
        /// Index of the snapshot.
        index: u64,
    },
    /// SQLite reports that the file is corrupted. An operator must act.
    #[error("the database file is damaged: restore it from a backup or move it away")]
    Corrupt(#[source] rusqlite::Error),
    /// Synced data in the write-ahead log has changed. An operator must act.
    #[error(
        "the write-ahead log {} is damaged at frame {frame}, before entries that were already confirmed: restore the \
         directory of the database from a backup or move it away",
        path.display()
    )]
    LogDamaged {
        /// Path of the write-ahead log.
        path: PathBuf,
        /// Number of the first damaged frame, starting at 1; 0 is the header of the file.
        frame: u64,
    },
    /// The log does not contain an entry that was on stable storage. An operator must act.
    #[error(
        "the database ends at entry {last}, but entry {index} had already been stored: restore a newer backup, or, if \
         you replaced the database with an older one on purpose, remove {}",
        witness.display()
    )]
    Shorter {
        /// Index of the last entry.
        last: u64,
        /// Index of the missing entry.
        index: u64,
        /// Path of the witness file that contains this index.
        witness: PathBuf,
    },
    /// The requested entries were already deleted. This is an error of the caller.
    #[error("entries before {first} are no longer kept")]
    Compacted {
        /// Index of the first entry that still exists.
        first: u64,
    },
    /// The state at the requested index is no longer available. This is an error of the caller.
    #[error("the data before entry {} is no longer kept", anchor.index)]
    BeforeAnchor {
        /// Oldest position for which the state is available.
        anchor: Anchor,
    },
    /// The batch does not follow the last entry. This is a bug in the caller.
    #[error("cannot store entry {found}: the next entry must be {expected}")]
    OutOfOrder {
        /// Expected index.
        expected: u64,
        /// Index of the entry.
        found: u64,
    },
    /// The disk or the file system has failed. A failed append has no effect while the store is open. The next open
    /// shows whether the entries were stored. A retry helps when the disk works again.
    #[error("cannot {doing}")]
    Sqlite {
        /// Operation that failed.
        doing: &'static str,
        /// Error of SQLite.
        #[source]
        source: rusqlite::Error,
    },
    /// The directory or a file in it cannot be used. An operator must act.
    #[error("cannot {doing}")]
    Io {
        /// Operation that failed.
        doing: &'static str,
        /// Error of the operating system.
        #[source]
        source: std::io::Error,
    },
    /// The thread of the store has ended.
    #[error("the store is closed")]
    Closed,
}

impl StoreError {
    /// Converts an error of SQLite during the operation `doing`.
    pub(crate) fn sqlite(doing: &'static str) -> impl FnOnce(rusqlite::Error) -> Self {
        move |source| match source.sqlite_error_code() {
            Some(rusqlite::ErrorCode::DiskFull) => Self::Full,
            Some(rusqlite::ErrorCode::DatabaseCorrupt | rusqlite::ErrorCode::NotADatabase) => Self::Corrupt(source),
            _ => Self::Sqlite { doing, source },
        }
    }

    pub(crate) fn io(doing: &'static str) -> impl FnOnce(std::io::Error) -> Self {
        move |source| Self::Io { doing, source }
    }

    /// Returns whether stored data is lost, so that a restart cannot help.
    pub const fn is_data_loss(&self) -> bool {
        matches!(
            self,
            Self::Broken { .. }
                | Self::SnapshotBroken { .. }
                | Self::Corrupt(_)
                | Self::LogDamaged { .. }
                | Self::Shorter { .. }
        )
    }
}
