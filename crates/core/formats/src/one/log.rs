//! The cluster log of format 1.
//!
//! Its entries contain requests, not results: slots, addresses and defaults were filled in when an entry was applied, and
//! the rules of that format decided whether it counted. So the entries after the last snapshot are replayed with those rules,
//! and the log begins again with the converted state, at the same index and hash.
//!
//! **Invariant**: the state depends only on the entries. So nodes that stopped at different positions, or that had not yet
//! noted a refusal, agree after the migration.

mod accounts;
mod actions;
mod entry;
mod events;
mod json;
mod kinds;
mod leases;
mod members;
mod objects;
mod references;
mod replay;
mod rules;
mod schema;
mod snapshot;
#[cfg(test)]
mod tests;
mod voter;

use acp_core_cdb::State;

use self::replay::Replay;
pub use self::{
    events::EventReplay,
    snapshot::{amend, is_format_1},
    voter::{VoterLog, voter},
};
use crate::MigrationError;

/// A replica noted the refusals of a batch after it had stored the batch. This is the maximum size of a hub's batch.
const UNNOTED_MAX: usize = 512;

/// An entry in the store of a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredEntry {
    /// The encoded entry.
    pub bytes: Vec<u8>,
    /// Whether the store has a note that the entry was refused.
    pub is_refused: bool,
}

/// Whether these bytes can be an entry of format 1. Most entries of format 2 can, too.
pub fn is_entry(bytes: &[u8]) -> bool {
    !entry::has_ruling(bytes) && entry::decode::<entry::Entry>(bytes).is_ok()
}

/// Converts a snapshot of format 1.
///
/// # Errors
/// If it is damaged, or if one of its objects cannot be converted.
pub fn state(snapshot: &[u8]) -> Result<State, MigrationError> {
    Replay::restore(snapshot)?.convert()
}

/// Returns the state of a replica, given its newest snapshot and the entries after it. Returns `None` if the replica has no
/// data of format 1.
///
/// Entries from a controller that was upgraded earlier are left out. The replica receives their result again.
///
/// # Errors
/// If the data is damaged, if it contradicts the rules of format 1, or if an object cannot be converted.
pub fn replica(snapshot: Option<&[u8]>, entries: &[StoredEntry]) -> Result<Option<State>, MigrationError> {
    if snapshot.is_some_and(|snapshot| !is_format_1(snapshot)) {
        return Ok(None);
    }
    let mut replay = snapshot.map_or_else(|| Ok(Replay::default()), Replay::restore)?;
    let after_last_note = entries.iter().rposition(|entry| entry.is_refused).map_or(0, |at| at + 1);
    let noted = after_last_note.max(entries.len().saturating_sub(UNNOTED_MAX));
    for (at, entry) in entries.iter().take_while(|entry| !entry::has_ruling(&entry.bytes)).enumerate() {
        let is_accepted = replay.apply(&entry.bytes, entry.is_refused)?;
        if !is_accepted && !entry.is_refused && at < noted {
            let reason =
                "it counts as accepted, but the rules refuse it; start the old version once, which checks the log";
            return Err(entry_error(replay.header.index, reason));
        }
    }
    (replay.header.index > 0).then(|| replay.convert()).transpose()
}

fn entry_error(index: u64, reason: impl ToString) -> MigrationError {
    MigrationError { what: format!("entry {index} of the cluster log"), reason: reason.to_string() }
}
