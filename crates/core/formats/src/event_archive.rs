//! The file with the events of a log that a migration has ended. It is beside the store of the cluster service.
//!
//! Its first line is the [`ArchiveHeader`]. Each further line is a `LogEntry` with its summary, as JSON, in the order of the log.

use acp_base::{Uid, WallTime};
use acp_core_cdb::{Hash, State};
use serde::{Deserialize, Serialize};

/// Name of the file.
pub const FILE: &str = "events.jsonl";

/// Layout of the file.
pub const VERSION: u32 = 1;

/// The part of a log that an archive describes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveHeader {
    /// Layout of the file.
    pub version: u32,
    /// The cluster of the log.
    pub cluster: Uid,
    /// Index of the first entry.
    pub first: u64,
    /// Index of the last entry.
    pub last: u64,
    /// Hash of the chain after the last entry.
    pub hash: Hash,
    /// Time of the last entry.
    pub time: WallTime,
}

impl ArchiveHeader {
    /// Returns the header for the entries from `first` up to a state, or `None` if there are none.
    pub fn new(first: u64, state: &State) -> Option<Self> {
        let (cluster, last) = (state.identity()?.cluster, state.index());
        (first <= last).then(|| Self { version: VERSION, cluster, first, last, hash: state.hash(), time: state.time() })
    }

    /// Whether the entries are earlier than a log of this cluster that begins after this index and hash.
    pub fn precedes(&self, cluster: Uid, index: u64, hash: Hash) -> bool {
        self.cluster == cluster && (self.last < index || (self.last, self.hash) == (index, hash))
    }
}

/// Returns the reason why an archived entry cannot be undone.
pub fn undo_refusal(index: u64) -> String {
    format!("entry {index} was written before the upgrade that converted the log, so only its description is kept")
}
