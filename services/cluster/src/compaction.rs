//! Limits the size of the stored log with snapshots and retention. This is a reconciler: its actions depend only on the
//! stored log and the configuration, and can be repeated safely.

use std::{sync::Arc, time::Duration};

use acp_core_cdb::Image;
use acp_io_daemon::{Reconciler, wall_settled};
use acp_io_log_store::{Anchor, Retention, Snapshot, Store, StoreError};
use tokio::{
    sync::{Notify, watch},
    time::timeout,
};

use crate::{archive::Archive, error::sentence, history::History, replica::encoded, service::Handle};

/// Time limit for a snapshot to wait until the log is stored up to its position. This takes a moment unless the disk
/// fails.
const STORED_LIMIT: Duration = Duration::from_secs(5);

/// Interval at which retention is checked while nothing is written. Retention is counted in days.
pub(crate) const PERIOD: Duration = Duration::from_secs(3_600);

/// Writes snapshots when they are due, and deletes entries beyond the retention.
#[derive(Debug)]
pub(crate) struct Compaction {
    store: Arc<Store>,
    archive: Archive,
    history: History,
    database: Handle,
    retention: Retention,
    /// Index up to which the log is stored.
    noted: watch::Receiver<u64>,
    due: Arc<Notify>,
}

impl Compaction {
    /// Creates the task for this store. `due` requests a snapshot.
    pub(crate) fn new(
        (store, archive): (Arc<Store>, Archive),
        history: History,
        database: Handle,
        retention: Retention,
        noted: watch::Receiver<u64>,
        due: Arc<Notify>,
    ) -> Self {
        Self { store, archive, history, database, retention, noted, due }
    }

    /// Runs until the daemon is drained.
    pub(crate) async fn run(mut self, mut reconciler: Reconciler) {
        loop {
            tokio::select! {
                () = self.due.notified() => {
                    self.snapshot().await;
                    reconciler.trigger();
                }
                is_due = reconciler.due() => match is_due {
                    true => reconciler.done(self.compact().await),
                    false => return,
                }
            }
        }
    }

    async fn snapshot(&mut self) {
        let Ok(Some(image)) = self.database.image().await else { return };
        let at = Anchor { index: image.index(), hash: image.hash().bytes(), time_ms: image.time().0 };
        // The store rejects a snapshot whose entry it does not contain yet.
        drop(timeout(STORED_LIMIT, self.noted.wait_for(|noted| *noted >= at.index)).await);
        // Encoding the state of a full cluster would block the events of watchers for too long.
        let bytes = match tokio::task::spawn_blocking(|| Image::encode(image)).await {
            Ok(bytes) => bytes,
            Err(error) => return tracing::error!(%error, "cannot encode a snapshot"),
        };
        let size_bytes = bytes.len();
        match self.store.snapshot(Snapshot { at, bytes }).await {
            Ok(()) => tracing::debug!(index = at.index, size_bytes, "snapshot written"),
            Err(error) => {
                tracing::warn!(reason = sentence(&error), "cannot write a snapshot; the log is growing")
            }
        }
    }

    /// Deletes the entries beyond the retention. First it stores the state at the cut as a snapshot, so that specs can
    /// still be read from there on.
    async fn compact(&self) -> Result<(), String> {
        let Some(now) = wall_settled() else { return Ok(()) };
        let cut = self.store.cut(self.retention, now.0).await.map_err(|error| sentence(&error))?;
        let removed = if let Some(cut) = cut { self.cut(cut).await? } else { 0 };
        if removed > 0 {
            tracing::info!(removed, "deleted log entries beyond the retention");
        }
        self.archive.expire(self.retention, now, removed > 0).await.map_err(|failure| failure.message)
    }

    async fn cut(&self, cut: Anchor) -> Result<u64, String> {
        let told = |error: StoreError| sentence(&error);
        if self.store.anchor().await.map_err(told)?.index < cut.index {
            let state = self.history.at(cut.index).await.map_err(|failure| failure.message)?;
            let made = tokio::task::spawn_blocking(move || encoded(state)).await.ok().flatten();
            let bytes = made.ok_or("cannot encode the state at the anchor")?.bytes;
            self.store.set_anchor(Snapshot { at: cut, bytes }).await.map_err(told)?;
        }
        self.store.trim(cut.index).await.map_err(told)
    }
}
