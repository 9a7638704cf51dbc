//! The replicated state, which Raft changes and the rest of the hub reads.
//!
//! **Invariant**: readers see only the results of committed batches. A batch is applied completely, or not at all if it
//! is not the next one.

use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use acp_base::{EpochId, Uid, WallTime};
use acp_core_cdb::{Hash, Outcome, Refusal, State};
use acp_io_pki::Authority;
use acp_io_raft::Machine;
use tokio::sync::watch;

use super::{
    Page,
    batch::{Batch, Blob},
    image,
    recent::Recent,
};
use crate::{metrics, snapshot::Snapshot};

/// Position of the state in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    /// Last applied index.
    pub(crate) index: u64,
    /// Hash of the chain at that index.
    pub(crate) hash: Hash,
    /// Time of the entry at that index.
    pub(crate) time: WallTime,
    /// ID of the cluster, or `None` before the first entry.
    pub(crate) cluster: Option<Uid>,
    /// Epoch, or `None` before the first entry.
    pub(crate) epoch: Option<EpochId>,
}

impl Position {
    fn of(state: &State) -> Self {
        Self {
            index: state.index(),
            hash: state.hash(),
            time: state.time(),
            cluster: state.identity().map(|identity| identity.cluster),
            epoch: state.epoch(),
        }
    }

    /// Returns the epoch as `<number>-<id>`, or an empty text before the first entry.
    pub(crate) fn epoch_text(&self) -> String {
        self.epoch.map(|epoch| epoch.to_string()).unwrap_or_default()
    }
}

/// Result of an entry.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Decision {
    /// Index of the entry.
    pub(crate) index: u64,
    /// Reason why it was rejected, if it was.
    pub(crate) refused: Option<Refusal>,
}

/// Result of a batch.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum BatchOutcome {
    /// All entries were applied or rejected.
    Decided(Vec<Decision>),
    /// The batch was not the next one and was ignored.
    Void,
    /// The state cannot be continued, for this reason. The rest of the batch was ignored.
    Stalled(String),
}

#[derive(Debug)]
struct ReplicaState {
    state: State,
    recent: Recent,
}

impl Default for ReplicaState {
    fn default() -> Self {
        Self { state: State::default(), recent: Recent::after(0, Hash::ZERO) }
    }
}

/// The replicated state, for readers. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Replica {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    held: RwLock<ReplicaState>,
    authority: RwLock<Option<Arc<Authority>>>,
    here: RwLock<Option<Uid>>,
    position: watch::Sender<Position>,
    /// Highest index that a caller waits for on this node's own replica.
    awaited: watch::Sender<u64>,
    snapshots: watch::Sender<Arc<Snapshot>>,
}

impl Replica {
    /// Creates the state before the first entry.
    pub(crate) fn new() -> Self {
        let held = ReplicaState::default();
        let shared = Shared {
            position: watch::Sender::new(Position::of(&held.state)),
            held: RwLock::new(held),
            authority: RwLock::default(),
            here: RwLock::default(),
            awaited: watch::Sender::default(),
            snapshots: watch::Sender::default(),
        };
        Self { shared: Arc::new(shared) }
    }

    /// Returns the state machine for Raft.
    pub(crate) fn machine(&self) -> Log {
        Log(self.clone())
    }

    /// Reads the state. `reader` must be fast, because it blocks the log.
    pub(crate) fn read<T>(&self, reader: impl FnOnce(&State) -> T) -> T {
        reader(&self.held().state)
    }

    /// Returns the position, and each newer one.
    pub(crate) fn position(&self) -> watch::Receiver<Position> {
        self.shared.position.subscribe()
    }

    /// Records that a caller waits for this index on this node's database.
    pub(crate) fn expect(&self, index: u64) {
        self.shared.awaited.send_if_modified(|awaited| {
            let is_news = *awaited < index;
            *awaited = index.max(*awaited);
            is_news
        });
    }

    /// Waits until a caller waits for an index after this one. Cancel-safe.
    pub(crate) async fn is_expected_after(&self, index: u64) {
        // The sender lives as long as `self`.
        drop(self.shared.awaited.subscribe().wait_for(|awaited| *awaited > index).await);
    }

    /// Returns the membership, and each newer version.
    pub(crate) fn snapshots(&self) -> watch::Receiver<Arc<Snapshot>> {
        self.shared.snapshots.subscribe()
    }

    /// Returns the current membership.
    pub(crate) fn snapshot(&self) -> Arc<Snapshot> {
        Arc::clone(&self.shared.snapshots.borrow())
    }

    /// Returns the id of this node, if it is known.
    pub(crate) fn here(&self) -> Option<Uid> {
        *self.shared.here.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the id of this node.
    pub(crate) fn set_here(&self, node: Uid) {
        *self.shared.here.write().unwrap_or_else(PoisonError::into_inner) = Some(node);
        self.publish(&self.held(), true);
    }

    /// Returns the certificate authority, if this hub has its key.
    pub(crate) fn authority(&self) -> Option<Arc<Authority>> {
        self.shared.authority.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Replaces the certificate authority.
    pub(crate) fn set_authority(&self, authority: Option<Arc<Authority>>) {
        *self.shared.authority.write().unwrap_or_else(PoisonError::into_inner) = authority;
        self.publish(&self.held(), true);
    }

    /// Returns the hash of the chain at an index, if it is still stored.
    pub(crate) fn hash_at(&self, index: u64) -> Option<Hash> {
        self.held().recent.hash_at(index)
    }

    /// Returns entries after an index, up to another one, or `None` if they are no longer stored.
    pub(crate) fn page(&self, after: u64, up_to: u64) -> Option<Page> {
        self.held().recent.page(after, up_to)
    }

    /// Resets the state, because this hub no longer has a log.
    pub(crate) fn clear(&self) {
        let mut held = self.held_mut();
        *held = ReplicaState::default();
        self.publish(&held, true);
    }

    /// Encodes a snapshot with which a new log starts. `state` is the encoded state.
    pub(crate) fn founding_image(state: Vec<u8>) -> Vec<u8> {
        image::of_state(state)
    }

    fn publish(&self, held: &ReplicaState, members_changed: bool) {
        if members_changed {
            let directory = held.state.directory();
            let snapshot = Snapshot::new(held.state.members().clone(), directory, self.authority(), self.here());
            metrics::describe(&snapshot.state);
            self.shared.snapshots.send_replace(Arc::new(snapshot));
        }
        self.shared.position.send_replace(Position::of(&held.state));
    }

    fn held(&self) -> RwLockReadGuard<'_, ReplicaState> {
        self.shared.held.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn held_mut(&self) -> RwLockWriteGuard<'_, ReplicaState> {
        self.shared.held.write().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The state machine that Raft drives.
#[derive(Debug)]
pub(crate) struct Log(Replica);

impl Machine for Log {
    type Answer = BatchOutcome;

    fn apply(&mut self, command: &[u8]) -> BatchOutcome {
        let batch = match Batch::decode(command) {
            Ok(batch) => batch,
            Err(error) => {
                tracing::error!(%error, "cannot decode a command of the Raft log");
                return BatchOutcome::Void;
            }
        };
        let mut held = self.0.held_mut();
        if held.state.index() + 1 != batch.first {
            tracing::info!(
                first = batch.first,
                applied = held.state.index(),
                "ignored a batch that is not the next one"
            );
            return BatchOutcome::Void;
        }
        if let Some(state) = batch.amend(&held.state) {
            // There are no entries to send, so replicas continue with a snapshot.
            *held = ReplicaState { recent: Recent::after(state.index(), state.hash()), state };
            self.0.publish(&held, true);
            return BatchOutcome::Decided(Vec::new());
        }
        let before = held.state.epoch();
        let (applied, members_changed) = held.apply(batch.entries);
        let members_changed = members_changed || held.state.epoch() != before;
        self.0.publish(&held, members_changed);
        applied
    }

    fn image(&self) -> Box<dyn FnOnce() -> Vec<u8> + Send> {
        let held = self.0.held();
        let (state, carried) = (held.state.image(), held.recent.carried());
        Box::new(move || image::encode(state, carried))
    }

    fn restore(&mut self, bytes: &[u8]) -> Result<(), String> {
        let (state, recent) = image::decode(bytes)?;
        let mut held = self.0.held_mut();
        *held = ReplicaState { state, recent };
        self.0.publish(&held, true);
        Ok(())
    }
}

impl ReplicaState {
    /// Applies entries. Also returns whether the membership has changed.
    fn apply(&mut self, entries: Vec<Blob>) -> (BatchOutcome, bool) {
        let mut decisions = Vec::with_capacity(entries.len());
        let mut members_changed = false;
        for Blob(bytes) in entries {
            let members = self.state.members().changes();
            let refused = match self.state.apply(&bytes) {
                Outcome::Done(_done) => None,
                Outcome::Refused(refusal) => Some(refusal),
                Outcome::Stalled(stall) => {
                    tracing::error!(reason = %stall, "this hub cannot apply the next log entry; upgrade this node");
                    return (BatchOutcome::Stalled(stall.to_string()), members_changed);
                }
            };
            members_changed |= self.state.members().changes() != members;
            self.recent.push(bytes, self.state.hash());
            decisions.push(Decision { index: self.state.index(), refused });
        }
        (BatchOutcome::Decided(decisions), members_changed)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use acp_core_formats::one::log::{self, VoterLog};

    use super::*;

    #[test]
    fn a_migrated_command_has_the_effect_of_its_entries() {
        let file = include_bytes!("../../../../crates/core/formats/tests/data/log-1.bin");
        let records: Vec<(u8, Blob)> = rmp_serde::from_slice(file).expect("readable");
        let count = records.iter().position(|(tag, _bytes)| *tag == 2).expect("a snapshot");
        let expected = log::state(&records[count].1.0).expect("converted");
        let command = |from: usize, to: usize| {
            let entries = records[from..to].iter().map(|(_tag, entry)| entry.clone()).collect();
            Batch { first: from as u64 + 1, entries, amendment: None }.encode()
        };
        let tail = vec![command(0, 100), command(0, 1), command(100, count)];
        let old = VoterLog { image: image::of_state(Vec::new()), committed: Vec::new(), tail };
        let new = log::voter(&old, &BTreeSet::new()).expect("converted").expect("of format 1");

        let (replica, mut recovered) = (Replica::new(), State::default());
        replica.machine().restore(&new.image).expect("restored");
        for command in &new.tail {
            replica.machine().apply(command);
            Batch::follow(&mut recovered, command);
        }
        assert!(replica.read(|state| *state == expected) && recovered == expected);
        assert_eq!(replica.hash_at(expected.index()), Some(expected.hash()));
        assert!(replica.page(100, u64::MAX).is_none(), "no replica receives entries of format 1");
    }
}
