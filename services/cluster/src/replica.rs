//! Stores and applies verified entries. Nothing else writes to the store or the database.
//!
//! **Invariant**: readers see an entry only after it is on this node's stable storage: in this store, or in the log of
//! this node's hub. With entries of its own hub, the database is ahead of the store by [`STORE_PAUSE`] and the duration
//! of a write.

use std::{sync::Arc, time::Duration};

use acp_core_cdb::{Image, Outcome, State};
use acp_io_failpoint::{InjectedFailure, point};
use acp_io_log_store::{Anchor, PendingAppend, Row, Snapshot, Store, StoreError};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

use crate::{
    entry_verifier::{RestoredSnapshot, VerifiedEntry},
    error::sentence,
    service::{CommitOutcome, Handle},
};

/// Interval at which entries that this node's hub has stored are also stored here. Each write syncs the disk, which
/// delays the hub's log. After a longer pause, entries are stored immediately.
const STORE_PAUSE: Duration = Duration::from_millis(100);

/// Number and size of entries that are stored without waiting for the interval. If twice as many have arrived before
/// they are on the disk, the next ones wait.
const BEHIND_MAX: usize = 512;
const BEHIND_BYTES_MAX: usize = 1 << 20;

/// This node's copy of the log and of its state.
#[derive(Debug)]
pub(crate) struct Replica {
    store: Arc<Store>,
    database: Handle,
    noted: watch::Sender<u64>,
    /// Last stored entry.
    at: Anchor,
    /// Time at which it was stored.
    since: Instant,
    storing: Option<PendingWrite>,
    behind: UnstoredEntries,
}

/// Entries that are applied but only stored by this node's hub so far.
#[derive(Debug, Default)]
struct UnstoredEntries {
    rows: Vec<Row>,
    bytes: usize,
}

impl UnstoredEntries {
    fn extend(&mut self, more: Self) {
        self.rows.extend(more.rows);
        self.bytes += more.bytes;
    }

    /// Returns whether the limits are reached `times` times.
    const fn fills(&self, times: usize) -> bool {
        self.rows.len() >= times * BEHIND_MAX || self.bytes >= times * BEHIND_BYTES_MAX
    }
}

/// Entries that are being written to the disk while others are applied.
#[derive(Debug)]
struct PendingWrite {
    what: UnstoredEntries,
    done: PendingAppend,
}

impl Replica {
    /// Creates a replica whose store and database are at `at`. `noted` receives the index up to which the stored log is
    /// applied and its rejected entries are marked.
    pub(crate) fn new(store: Arc<Store>, database: Handle, noted: watch::Sender<u64>, at: Anchor) -> Self {
        Self { store, database, noted, at, since: Instant::now(), storing: None, behind: UnstoredEntries::default() }
    }

    /// Returns the database.
    pub(crate) const fn database(&self) -> &Handle {
        &self.database
    }

    /// Returns the last applied index.
    pub(crate) fn index(&self) -> u64 {
        self.last().index
    }

    /// Stores the next entries.
    pub(crate) async fn store(&mut self, entries: &[VerifiedEntry]) -> Result<(), StoreError> {
        let mut rows = self.rows(entries);
        // The note is the only record that an entry without a ruling was rejected, so it needs the same transaction.
        if entries.iter().any(|verified| verified.entry.as_ref().is_ok_and(|entry| entry.ruling.is_none())) {
            let mut copy = self.database.look(State::clone).await.map_err(|_ended| StoreError::Closed)?;
            for (row, verified) in rows.iter_mut().zip(entries) {
                if let Outcome::Refused(refusal) = copy.follow(verified.entry.clone(), verified.hash) {
                    row.refused = Some(refusal.message);
                }
            }
        }
        let last = rows.last().map_or(self.at, anchor);
        self.store.append(rows).await?;
        self.stored(last)
    }

    /// Applies entries that have just been stored. Returns the reason if the replica has stalled.
    pub(crate) async fn apply(&self, entries: Vec<VerifiedEntry>) -> Result<Option<String>, StoreError> {
        let committed = self.commit(entries).await?;
        if !committed.refusals.is_empty()
            && let Err(error) = self.store.refuse(committed.refusals).await
        {
            // The next start applies the log again and finds the same rejections.
            tracing::warn!(reason = sentence(&error), "cannot mark the rejected log entries");
        }
        self.noted.send_replace(self.at.index);
        Ok(committed.stalled)
    }

    /// Applies the next entries of this node's hub before they are stored here. [`Self::keep_up`] stores them.
    pub(crate) async fn run_ahead(&mut self, entries: Vec<VerifiedEntry>) -> Result<Option<String>, StoreError> {
        let mut rows = self.rows(&entries);
        let committed = self.commit(entries).await?;
        point("cluster.write.applied").map_err(not_stored)?;
        for (index, reason) in committed.refusals {
            if let Some(row) = rows.iter_mut().find(|row| row.index == index) {
                row.refused = Some(reason);
            }
        }
        self.behind.extend(UnstoredEntries { bytes: rows.iter().map(|row| row.bytes.len()).sum(), rows });
        Ok(committed.stalled)
    }

    /// Returns whether further entries have to wait for the disk.
    pub(crate) const fn is_far_ahead(&self) -> bool {
        self.behind.fills(2)
    }

    /// Stores the applied entries when it is time. Returns each time when they are on the disk. After a failure, they
    /// remain to be stored. Cancel-safe.
    pub(crate) async fn keep_up(&mut self) -> Result<(), StoreError> {
        if self.storing.is_none() && !self.behind.fills(1) {
            if self.behind.rows.is_empty() {
                return std::future::pending().await;
            }
            sleep_until(self.since + STORE_PAUSE).await;
        }
        self.advance().await
    }

    /// Stores all applied entries now. Otherwise the same as [`Self::keep_up`].
    pub(crate) async fn catch_up(&mut self) -> Result<(), StoreError> {
        while self.storing.is_some() || !self.behind.rows.is_empty() {
            self.advance().await?;
        }
        Ok(())
    }

    /// Waits for the running write. If there is none, starts one with all applied entries.
    async fn advance(&mut self) -> Result<(), StoreError> {
        if self.storing.is_none() {
            let done = self.store.begin_append(self.behind.rows.clone()).await?;
            self.storing = Some(PendingWrite { what: std::mem::take(&mut self.behind), done });
        }
        let Some(storing) = &mut self.storing else { return Ok(()) };
        let done = storing.done.stored().await;
        let Some(PendingWrite { mut what, .. }) = self.storing.take() else { return done };
        if done.is_err() {
            what.extend(std::mem::take(&mut self.behind));
            self.behind = what;
            return done;
        }
        self.stored(what.rows.last().map_or(self.at, anchor))?;
        self.noted.send_replace(self.at.index);
        Ok(())
    }

    /// Records that everything up to here is on the disk.
    fn stored(&mut self, last: Anchor) -> Result<(), StoreError> {
        (self.at, self.since) = (last, Instant::now());
        point("cluster.write.stored").map_err(not_stored)
    }

    async fn commit(&self, entries: Vec<VerifiedEntry>) -> Result<CommitOutcome, StoreError> {
        self.database.commit(entries).await.map_err(|_ended| StoreError::Closed)
    }

    /// Replaces the whole state.
    pub(crate) async fn install(&mut self, restored: RestoredSnapshot) -> Result<(), StoreError> {
        let RestoredSnapshot { state, bytes } = restored;
        // The store completes the running write before it stores the state.
        (self.storing, self.behind) = (None, UnstoredEntries::default());
        let at = Anchor { index: state.index(), hash: state.hash().bytes(), time_ms: state.time().0 };
        self.store.reset(Snapshot { at, bytes }).await?;
        point("cluster.install.stored").map_err(not_stored)?;
        self.at = at;
        self.database.replace(state).await.map_err(|_ended| StoreError::Closed)?;
        self.noted.send_replace(at.index);
        tracing::info!(index = at.index, "replaced the state of this replica by a snapshot");
        Ok(())
    }

    /// Returns the position of the last applied entry.
    fn last(&self) -> Anchor {
        let storing = self.storing.as_ref().and_then(|storing| storing.what.rows.last());
        self.behind.rows.last().or(storing).map_or(self.at, anchor)
    }

    fn rows(&self, entries: &[VerifiedEntry]) -> Vec<Row> {
        let last = self.last();
        let mut time_ms = last.time_ms;
        let row = |(proven, index): (&VerifiedEntry, u64)| {
            // An entry that cannot be decoded stalls the replica. Until then, it has the time of the previous entry.
            time_ms = proven.entry.as_ref().map_or(time_ms, |entry| entry.time.0);
            Row { index, hash: proven.hash.bytes(), time_ms, bytes: proven.bytes.clone(), refused: None }
        };
        entries.iter().zip(last.index + 1..).map(row).collect()
    }
}

/// Encodes the state, so that it can be stored. This is slow: call it on a separate thread.
pub(crate) fn encoded(state: State) -> Option<RestoredSnapshot> {
    let bytes = state.image().map(Image::encode)?;
    Some(RestoredSnapshot { state, bytes })
}

fn anchor(row: &Row) -> Anchor {
    Anchor { index: row.index, hash: row.hash, time_ms: row.time_ms }
}

fn not_stored(injected: InjectedFailure) -> StoreError {
    StoreError::Io { doing: "store entries", source: injected.into() }
}

#[cfg(test)]
mod tests {
    use acp_base::{EpochId, Name, Uid, WallTime};
    use acp_core_cdb::{Hash, encode};
    use acp_wire_model::{
        Kind,
        entry::{Action, Entry},
    };
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::service::{Announcer, Service, Snapshots};

    fn without_ruling(index: u64, before: Hash, action: Action) -> VerifiedEntry {
        let epoch = EpochId { number: 1, id: Uid::from_u128(9) };
        let (actor, request) = ("root".to_owned(), String::new());
        let entry = Entry { index, epoch, time: WallTime(index), actor, request, action, ruling: None };
        let bytes = encode(&entry);
        VerifiedEntry { hash: before.link(&bytes), bytes, entry: Ok(entry) }
    }

    #[tokio::test]
    async fn an_entry_without_a_ruling_is_stored_together_with_its_refusal() {
        let directory = tempfile::tempdir().expect("a directory");
        let (store, recovered) = crate::persist::open(directory.path()).expect("a new store");
        let (store, state, node) = (Arc::new(store), State::default(), Uid::from_u128(2));
        let node_name: Name = "n1".parse().expect("valid");
        let announcer = Announcer::new(&state, node, &node_name);
        let snapshots = Snapshots::new(0, 100, Arc::default());
        let (service, database) = Service::new(state, Uid::from_u128(3), snapshots, announcer);
        let mut replica = Replica::new(Arc::clone(&store), database, watch::Sender::new(0), recovered.last);
        let genesis = without_ruling(1, Hash::ZERO, Action::Genesis { cluster: Uid::from_u128(1), node, node_name });
        let delete = without_ruling(2, genesis.hash, Action::Delete { kind: Kind::System, uid: Uid::from_u128(4) });
        let entries = [genesis, delete];
        tokio::select! {
            () = service.run(CancellationToken::new()) => panic!("the database has ended"),
            result = replica.store(&entries) => result.expect("stored"),
        }
        let rows = store.read(1, 2).await.expect("read").rows;
        assert_eq!(rows.iter().map(|row| row.refused.is_some()).collect::<Vec<_>>(), [false, true]);
    }
}
