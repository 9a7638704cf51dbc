//! Data types of the store.

use std::time::Duration;

/// Function of the hash chain: computes the next hash from the previous hash and the bytes of an entry.
pub type Chain = fn(&[u8; 32], &[u8]) -> [u8; 32];

/// A stored entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    /// Position in the log, starting at 1.
    pub index: u64,
    /// Hash of the chain after this entry.
    pub hash: [u8; 32],
    /// Time at which the entry was ordered, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// Content of the entry.
    pub bytes: Vec<u8>,
    /// Reason for which the entry was rejected when it was applied, if it is known.
    pub refused: Option<String>,
}

/// A position in the log, with the hash of the chain at this position.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Anchor {
    /// Index of the last entry up to this position; 0 is before the first entry.
    pub index: u64,
    /// Hash of the chain after this entry.
    pub hash: [u8; 32],
    /// Time at which this entry was ordered, in milliseconds since the Unix epoch.
    pub time_ms: u64,
}

/// State at one position of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// Position of the snapshot.
    pub at: Anchor,
    /// Encoded state.
    pub bytes: Vec<u8>,
}

/// Verified content of a store when it is opened.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecoveredState {
    /// Newest snapshot.
    pub snapshot: Option<Snapshot>,
    /// Last entry; index 0 in an empty store.
    pub last: Anchor,
}

/// A range of entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    /// Entries in order; empty after the end of the log.
    pub rows: Vec<Row>,
    /// Position before the first stored entry.
    pub base: Anchor,
}

/// Limits for entries that a snapshot already contains. They are deleted when one of the limits is exceeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// Maximum age.
    pub age: Duration,
    /// Maximum size of the entries in bytes.
    pub bytes: u64,
}

/// Result of verifying the whole log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VerifyReport {
    /// First stored entry; greater than `last` if there are none.
    pub first: u64,
    /// Last valid entry.
    pub last: Anchor,
    /// First entry whose hash does not match.
    pub broken_at: Option<u64>,
}

/// Converts an index for SQLite. Indexes above 2^63 do not occur: at one million entries per second, that takes 292,000
/// years.
pub(crate) fn to_sql(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

/// Converts a stored number. Negative numbers do not occur.
pub(crate) fn from_sql(number: i64) -> u64 {
    u64::try_from(number).unwrap_or(0)
}
