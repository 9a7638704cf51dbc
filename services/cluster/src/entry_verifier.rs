//! Verifies the data of a source before it is used.
//!
//! This node's own hub is trusted. From all other nodes, only entries under a checkpoint are accepted. The checkpoint
//! must be of this cluster and of the log's epoch at that point, be signed by a known controller, and contain the hash
//! of the received chain at its index. If a source adds, omits, changes or repeats an entry, the hash differs. Entries
//! are decoded only after they are verified.
//!
//! Not part of this module: connections, the store and the database. The caller uses the accepted entries in their
//! order.
//!
//! **Invariants**: accepted entries continue the previously accepted ones without a gap; the number of entries that
//! wait for a checkpoint is limited; after a rejection, nothing more of this source is accepted.

mod assembly;
mod error;

use std::{cmp::Ordering, collections::VecDeque};

use acp_base::{Uid, from_base64};
use acp_core_cdb::{Hash, Stall, State, decode};
use acp_core_formats::one;
use acp_wire_api::cluster::{Checkpoint, FollowReply, FollowRequest};
use acp_wire_model::entry::{Action, Entry};

use self::assembly::Assembly;
pub(crate) use self::error::VerifyError;
use crate::{epoch::Epoch, keys::Keys};

/// Maximum size in bytes of entries that wait for a checkpoint. Controllers sign several checkpoints per second, and a
/// busy second produces 10 MB.
const PENDING_BYTES_MAX: usize = 32 << 20;

/// Maximum number of entries that wait for a checkpoint.
const PENDING_MAX: usize = 65_536;

/// Position of a replica in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    pub(crate) cluster: Uid,
    /// `None` before the first entry of a cluster whose epoch is not known yet.
    pub(crate) epoch: Option<Epoch>,
    pub(crate) index: u64,
    pub(crate) hash: Hash,
}

impl Position {
    /// Returns the position before the first entry of a cluster.
    pub(crate) const fn start(cluster: Uid, epoch: Option<Epoch>) -> Self {
        Self { cluster, epoch, index: 0, hash: Hash::ZERO }
    }

    /// Returns the position of a state, or `None` before its first entry.
    pub(crate) fn of(state: &State) -> Option<Self> {
        let cluster = state.identity()?.cluster;
        Some(Self { cluster, epoch: state.epoch().map(Epoch::from), index: state.index(), hash: state.hash() })
    }

    /// Converts the position to a request for a source. A single node continues with whatever log its hub has.
    pub(crate) fn request(&self, is_alone: bool) -> FollowRequest {
        FollowRequest {
            cluster: self.cluster,
            epoch: self.epoch.as_ref().map(ToString::to_string).unwrap_or_default(),
            index: self.index,
            hash: self.hash.to_string(),
            any_cluster: is_alone,
        }
    }

    fn epoch_number(&self) -> u64 {
        self.epoch.as_ref().map_or(0, |epoch| epoch.number)
    }

    /// Returns the epoch after this entry. The entry must be the next one of the log.
    fn epoch_after(&self, entry: &Entry) -> Result<Epoch, VerifyError> {
        if entry.index != self.index + 1 {
            return Err(VerifyError::Order { expected: self.index + 1, found: entry.index });
        }
        let of = Epoch::from(entry.epoch);
        match (&self.epoch, &entry.action) {
            (Some(epoch), _) if *epoch != of => {
                Err(VerifyError::Epoch { expected: epoch.to_string(), found: of.to_string() })
            }
            (_, Action::EndEpoch { epoch: next, .. }) if next.number > of.number => Ok(Epoch::from(*next)),
            _ => Ok(of),
        }
    }
}

/// Trust in a source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trust {
    /// This node's own hub: trusted completely.
    Own {
        /// Whether this node is not in a cluster with others, so that its hub may have been given another cluster's
        /// log.
        alone: bool,
    },
    /// Hub of another controller: entries under a checkpoint, and snapshots.
    Controller,
    /// Any other member: entries under a checkpoint. Snapshots are rejected, because a checkpoint does not cover their
    /// content.
    Neighbour,
}

/// State of a snapshot, with its encoded form.
#[derive(Debug)]
pub(crate) struct RestoredSnapshot {
    pub(crate) state: State,
    pub(crate) bytes: Vec<u8>,
}

/// A verified log entry. It is decoded and linked to the chain once, for the store and the database.
#[derive(Clone, Debug)]
pub(crate) struct VerifiedEntry {
    pub(crate) bytes: Vec<u8>,
    /// Hash of the chain after the entry.
    pub(crate) hash: Hash,
    /// The decoded entry. If this version cannot decode it, the replica stalls.
    pub(crate) entry: Result<Entry, Stall>,
}

/// Verified data, to be used in the order of the fields.
#[derive(Debug, Default)]
pub(crate) struct VerifiedBatch {
    /// Replaces the whole state.
    pub(crate) snapshot: Option<RestoredSnapshot>,
    /// Entries that follow the previously accepted ones.
    pub(crate) entries: Vec<VerifiedEntry>,
    /// Signed position after the entries. `None` if the source is the own hub.
    pub(crate) checkpoint: Option<Checkpoint>,
}

/// An entry that waits for a checkpoint, with the hash of the chain after it.
#[derive(Debug)]
struct PendingEntry {
    bytes: Vec<u8>,
    hash: Hash,
}

/// Verifies the stream of one source.
#[derive(Debug)]
pub(crate) struct EntryVerifier {
    trust: Trust,
    /// Number of the oldest accepted epoch.
    floor: u64,
    /// Position after the accepted entries.
    proven: Position,
    snapshot: Option<RestoredSnapshot>,
    assembly: Assembly,
    pending: VecDeque<PendingEntry>,
    pending_bytes: usize,
    awaited: Option<Checkpoint>,
    newest: u64,
    /// Hash of the chain at which a migration has converted this replica from format 1.
    converted_at: Option<Hash>,
}

impl EntryVerifier {
    /// Creates the verifier for a stream that continues at this position. A stream that starts at the beginning of the
    /// log may start in an older epoch, but must reach the epoch of the position.
    pub(crate) fn new(trust: Trust, from: Position) -> Self {
        let floor = from.epoch_number();
        let proven = if from.index == 0 { Position { epoch: None, ..from } } else { from };
        Self {
            trust,
            floor,
            proven,
            snapshot: None,
            assembly: Assembly::default(),
            pending: VecDeque::new(),
            pending_bytes: 0,
            awaited: None,
            newest: 0,
            converted_at: None,
        }
    }

    /// Rejects an entry of format 1 that continues the log after this hash. Entries of format 2 look the same, but never
    /// follow a conversion.
    pub(crate) const fn with_conversion_at(mut self, hash: Option<Hash>) -> Self {
        self.converted_at = hash;
        self
    }

    /// Processes a reply. Returns the bytes of a snapshot when it is complete. The caller restores it and passes it to
    /// [`Self::restored`].
    pub(crate) fn take(&mut self, reply: FollowReply) -> Result<Option<Vec<u8>>, VerifyError> {
        if let Some(checkpoint) = reply.checkpoint {
            self.await_checkpoint(checkpoint)?;
        }
        if let Some(piece) = reply.snapshot {
            if self.trust == Trust::Neighbour {
                return Err(VerifyError::NeighbourSnapshot);
            }
            if self.snapshot.is_some() || !self.pending.is_empty() || !reply.entries.is_empty() {
                return Err(VerifyError::Pieces);
            }
            return self.assembly.add(piece);
        }
        if !reply.entries.is_empty() && self.assembly.is_begun() {
            return Err(VerifyError::Pieces);
        }
        for text in &reply.entries {
            self.push(from_base64(text).ok_or(VerifyError::Encoding)?)?;
        }
        Ok(None)
    }

    /// Accepts the restored state of the complete snapshot. The next entries continue from there.
    pub(crate) fn restored(&mut self, restored: RestoredSnapshot) -> Result<(), VerifyError> {
        let to = Position::of(&restored.state).ok_or(VerifyError::Encoding)?;
        self.is_forward(&to)?;
        self.snapshot = Some(restored);
        Ok(())
    }

    /// Returns the data that is verified by now.
    pub(crate) fn release(&mut self, keys: &Keys) -> Result<VerifiedBatch, VerifyError> {
        if matches!(self.trust, Trust::Own { .. }) {
            let checkpoint = self.awaited.take();
            return self.let_through(self.pending.len(), checkpoint);
        }
        let Some(checkpoint) = &self.awaited else { return Ok(VerifiedBatch::default()) };
        let base = self.base();
        let Some(count) = checkpoint.index.checked_sub(base.index) else {
            // The source is behind this replica and has nothing new yet.
            self.awaited = None;
            return Ok(VerifiedBatch::default());
        };
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        if count > self.pending.len() {
            return Ok(VerifiedBatch::default());
        }
        let hash = count.checked_sub(1).and_then(|last| self.pending.get(last)).map_or(base.hash, |last| last.hash);
        if hash.to_string() != checkpoint.hash {
            return Err(VerifyError::Chain { index: checkpoint.index });
        }
        keys.verify(checkpoint)?;
        let signed = Epoch::parse(&checkpoint.epoch).ok_or(VerifyError::Encoding)?;
        let checkpoint = self.awaited.take();
        let proven = self.let_through(count, checkpoint)?;
        // A controller in a later epoch may sign entries before the horizon: the hash proves that they belong to this
        // log.
        match &self.proven.epoch {
            Some(epoch) if *epoch != signed && signed.number <= epoch.number => {
                Err(VerifyError::Epoch { expected: epoch.to_string(), found: signed.to_string() })
            }
            Some(_) | None => Ok(proven),
        }
    }

    /// Returns the controller whose key is needed for the waiting entries. The own hub needs no key.
    pub(crate) fn signer(&self) -> Option<Uid> {
        let awaited = self.awaited.as_ref().filter(|_| !matches!(self.trust, Trust::Own { .. }));
        awaited.map(|checkpoint| checkpoint.signer)
    }

    /// Accepts a checkpoint if it is of this cluster, not of an older epoch, and not older than the previous one.
    fn await_checkpoint(&mut self, checkpoint: Checkpoint) -> Result<(), VerifyError> {
        let is_ours = checkpoint.cluster == self.proven.cluster || matches!(self.trust, Trust::Own { .. });
        if !is_ours {
            return Err(VerifyError::Cluster { found: checkpoint.cluster });
        }
        let number = Epoch::parse(&checkpoint.epoch).ok_or(VerifyError::Encoding)?.number;
        if number < self.floor {
            return Err(VerifyError::Epoch { expected: self.expected(), found: checkpoint.epoch });
        }
        if checkpoint.index < self.newest {
            return Err(VerifyError::Replayed { index: checkpoint.index, newest: self.newest });
        }
        self.newest = checkpoint.index;
        self.awaited = Some(checkpoint);
        Ok(())
    }

    fn expected(&self) -> String {
        self.proven.epoch.as_ref().map_or_else(|| format!("{} or later", self.floor), ToString::to_string)
    }

    /// Adds an entry to the chain.
    fn push(&mut self, bytes: Vec<u8>) -> Result<(), VerifyError> {
        let is_own = matches!(self.trust, Trust::Own { .. });
        if !is_own && (self.pending.len() >= PENDING_MAX || self.pending_bytes + bytes.len() > PENDING_BYTES_MAX) {
            return Err(VerifyError::Unvouched { entries: self.pending.len() });
        }
        let before = self.pending.back().map_or_else(|| self.base().hash, |last| last.hash);
        self.pending_bytes += bytes.len();
        self.pending.push_back(PendingEntry { hash: before.link(&bytes), bytes });
        Ok(())
    }

    /// Returns the position before the waiting entries.
    fn base(&self) -> Position {
        let restored = self.snapshot.as_ref().and_then(|restored| Position::of(&restored.state));
        restored.unwrap_or_else(|| self.proven.clone())
    }

    /// Accepts and decodes the oldest `count` waiting entries.
    fn let_through(&mut self, count: usize, checkpoint: Option<Checkpoint>) -> Result<VerifiedBatch, VerifyError> {
        let mut position = self.base();
        let mut entries = Vec::with_capacity(count);
        for PendingEntry { bytes, hash } in self.pending.drain(..count) {
            self.pending_bytes -= bytes.len();
            let entry = decode(&bytes, position.index + 1);
            if let Ok(entry) = &entry {
                position.epoch = Some(position.epoch_after(entry)?);
            }
            // Today's rules would give such an entry another result than the cluster has acknowledged.
            let follows_conversion = self.converted_at == Some(position.hash);
            if follows_conversion && !matches!(self.trust, Trust::Own { .. }) && one::log::is_entry(&bytes) {
                return Err(VerifyError::OldFormat);
            }
            position = Position { index: position.index + 1, hash, ..position };
            entries.push(VerifiedEntry { bytes, hash, entry });
        }
        self.floor = self.floor.max(position.epoch_number());
        self.proven = position;
        Ok(VerifiedBatch { snapshot: self.snapshot.take(), entries, checkpoint })
    }

    /// Checks that a snapshot is newer: a later entry of the same epoch, or a later epoch of the same cluster.
    fn is_forward(&self, to: &Position) -> Result<(), VerifyError> {
        let from = &self.proven;
        if to.cluster != from.cluster {
            return match self.trust {
                Trust::Own { alone: true } => Ok(()),
                Trust::Own { alone: false } | Trust::Controller | Trust::Neighbour => {
                    Err(VerifyError::Cluster { found: to.cluster })
                }
            };
        }
        let is_forward = match to.epoch_number().cmp(&self.floor) {
            Ordering::Less => false,
            Ordering::Equal => from.epoch.is_none() || from.epoch == to.epoch && to.index >= from.index,
            Ordering::Greater => true,
        };
        if is_forward {
            return Ok(());
        }
        let place = |position: &Position| match &position.epoch {
            Some(epoch) => format!("entry {} of epoch {epoch}", position.index),
            None => format!("entry {}", position.index),
        };
        Err(VerifyError::Backwards { from: place(from), to: place(to) })
    }
}

#[cfg(test)]
mod tests;
