//! In-memory state of the log.

use std::collections::BTreeMap;

use openraft::EntryPayload;

use super::RecoveredState;
use crate::types::{Entry, LogId, Vote, Voter};

/// Maximum size of the entries in memory, in bytes. It is enough for some full batches, for the machine and for peers
/// that are up to date. Other peers read from the disk.
const RECENT_BYTES_MAX: usize = 2 << 20;

/// Overhead of an entry in memory, in bytes.
const ENTRY_BYTES: usize = 128;

/// In-memory state of the log.
#[derive(Debug, Default)]
pub(super) struct Recent {
    /// Newest entries, without gaps up to the last one.
    pub(super) entries: BTreeMap<u64, Entry>,
    bytes: usize,
    pub(super) purged: Option<LogId>,
    pub(super) last: Option<LogId>,
    pub(super) vote: Option<Vote>,
    pub(super) committed: Option<LogId>,
}

impl Recent {
    /// Creates the state from the data that was found on disk.
    pub(super) fn new(recovered: &RecoveredState, me: Voter) -> Self {
        Self {
            purged: recovered.purged,
            last: recovered.last,
            vote: recovered.vote.map(|vote| resigned(vote, me)),
            committed: recovered.committed,
            ..Self::default()
        }
    }

    pub(super) fn push(&mut self, entry: Entry) {
        self.bytes += cost(&entry);
        self.last = Some(entry.log_id);
        if let Some(replaced) = self.entries.insert(entry.log_id.index, entry) {
            self.bytes -= cost(&replaced);
        }
    }

    /// Removes the oldest entries that are on disk, up to `stored`, while the size limit is exceeded.
    pub(super) fn trim(&mut self, stored: u64) {
        while self.bytes > RECENT_BYTES_MAX
            && let Some(oldest) = self.entries.first_entry()
            && *oldest.key() <= stored
        {
            self.bytes -= cost(&oldest.remove());
        }
    }

    pub(super) fn remove(&mut self, gone: BTreeMap<u64, Entry>) {
        self.bytes -= gone.values().map(cost).sum::<usize>();
    }
}

pub(super) fn cost(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(command) => ENTRY_BYTES + command.bytes.len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => ENTRY_BYTES,
    }
}

/// Returns the vote to use after a restart. A former leader is no longer the leader, but still does not vote for
/// another node in the same term.
fn resigned(vote: Vote, me: Voter) -> Vote {
    if vote.leader_id().voted_for() == Some(me) { Vote { committed: false, ..vote } } else { vote }
}
