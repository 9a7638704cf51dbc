//! The Raft log of a hub of format 1.
//!
//! Committed commands become a part of the snapshot. A later one may still be committed or dropped, which only an election
//! can decide. So it keeps its place in the Raft log, and contains its converted effect in place of its entries.

use std::collections::BTreeSet;

use acp_core_cdb::{Hash, Image};
use serde::{Serialize, Serializer, de::IgnoredAny};

use super::{
    entry::{decode, has_ruling},
    entry_error,
    replay::Replay,
    snapshot::{damaged, is_format_1},
};
use crate::MigrationError;

/// Number in the first field of a hub's snapshot, which is the same in formats 1 and 2.
const LAYOUT: u32 = 1;

/// Maximum size of a command in bytes: half of what a message between two hubs can have.
const COMMAND_BYTES_MAX: usize = 8 << 20;

/// The content of a voter's Raft log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VoterLog {
    /// The snapshot.
    pub image: Vec<u8>,
    /// The commands after it that are known to be committed.
    pub committed: Vec<Vec<u8>>,
    /// The commands after these.
    pub tail: Vec<Vec<u8>>,
}

/// A command: the index of its first entry, and the entries.
type Batch<'a> = (u64, Vec<&'a [u8]>);

/// Bytes that are encoded as such, not as a list of numbers.
pub(super) struct Blob(pub(super) Vec<u8>);

impl Serialize for Blob {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

/// Converts the log of a voter. The result has no committed commands, and one command for each one of the tail. Returns `None`
/// if the log has no data of format 1.
///
/// `refused` has the hashes of the entries whose refusal the replica of this node has noted.
///
/// # Errors
/// If the data is damaged, or if an object cannot be converted.
pub fn voter(log: &VoterLog, refused: &BTreeSet<Hash>) -> Result<Option<VoterLog>, MigrationError> {
    let (_layout, snapshot, _hash, _entries): (u32, &[u8], IgnoredAny, IgnoredAny) =
        decode(&log.image).map_err(damaged)?;
    let first = log.committed.iter().chain(&log.tail).find_map(|command| decode::<Batch<'_>>(command).ok());
    let mut replay = match snapshot {
        [] if first.is_some_and(|(_index, entries)| entries.iter().any(|entry| !has_ruling(entry))) => {
            Replay::default()
        }
        _ if is_format_1(snapshot) => Replay::restore(snapshot)?,
        _ => return Ok(None),
    };
    for command in &log.committed {
        replay.follow(command, refused)?;
    }
    let state = (replay.header.index > 0).then(|| replay.convert()).transpose()?;
    let state = Blob(state.and_then(|state| state.image()).map(Image::encode).unwrap_or_default());
    let image = encode(&(LAYOUT, state, Hash::ZERO, NO_ENTRIES));
    let tail: Vec<_> =
        log.tail.iter().map(|command| replay.convert_command(command, refused)).collect::<Result<_, _>>()?;
    if replay.header.index > 0 && !tail.is_empty() {
        // The hub must be able to reach this state.
        replay.convert()?;
    }
    Ok(Some(VoterLog { image, committed: Vec::new(), tail }))
}

const NO_ENTRIES: [u8; 0] = [];

impl Replay {
    /// Applies a command as the hub did: one that does not continue the log has no effect.
    fn follow(&mut self, command: &[u8], refused: &BTreeSet<Hash>) -> Result<(), MigrationError> {
        let next = self.header.index + 1;
        let (first, entries): Batch<'_> =
            decode(command).map_err(|error| entry_error(next, format!("it is damaged ({error})")))?;
        for entry in entries.into_iter().filter(|_| first == next) {
            self.apply(entry, refused.contains(&self.header.hash.link(entry)))?;
        }
        Ok(())
    }

    fn convert_command(&mut self, command: &[u8], refused: &BTreeSet<Hash>) -> Result<Vec<u8>, MigrationError> {
        let first = self.header.index + 1;
        let amendment = self.amendment(|replay| replay.follow(command, refused))?;
        if self.header.index < first {
            // No entry has the index 0, so the hub ignores this command.
            return Ok(encode(&(0, NO_ENTRIES)));
        }
        if amendment.len() > COMMAND_BYTES_MAX {
            let reason = "it is not committed, and its effect is too large; run the old version until it has a quorum";
            return Err(entry_error(first, reason));
        }
        Ok(encode(&(first, NO_ENTRIES, Blob(amendment))))
    }
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    rmp_serde::to_vec(value).expect("numbers and bytes can be written")
}
