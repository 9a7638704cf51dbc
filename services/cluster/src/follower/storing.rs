//! Passes verified entries to the replica, and retries when the disk fails.

use std::time::Duration;

use acp_io_log_store::StoreError;
use tokio::time::sleep;

use super::Follower;
use crate::{entry_verifier::VerifiedEntry, error::sentence};

/// Pause before a failed write is retried.
const DISK_PAUSE: Duration = Duration::from_millis(100);

impl Follower {
    /// Applies and stores entries. Returns the reason if the replica has stalled. Entries from this node's own hub are
    /// applied first: they are already on this disk, and nobody has to wait for the second copy.
    pub(super) async fn append(
        &mut self,
        entries: Vec<VerifiedEntry>,
        is_own: bool,
    ) -> Result<Option<String>, StoreError> {
        if entries.is_empty() {
            return Ok(None);
        }
        if is_own {
            let stalled = self.replica.run_ahead(entries).await?;
            if self.replica.is_far_ahead() {
                self.catch_up().await?;
            }
            return Ok(stalled);
        }
        loop {
            let stored = self.replica.store(&entries).await;
            if let Some(stored) = self.settled(stored).await {
                stored?;
                return self.replica.apply(entries).await;
            }
        }
    }

    /// Handles the result of a write that ran in the background. After a failure, nothing else is done until the write
    /// succeeds.
    pub(super) async fn kept_up(&mut self, stored: Result<(), StoreError>) -> Result<(), StoreError> {
        match self.settled(stored).await {
            Some(stored) => stored,
            None => self.catch_up().await,
        }
    }

    /// Stores all applied entries.
    pub(super) async fn catch_up(&mut self) -> Result<(), StoreError> {
        loop {
            let stored = self.replica.catch_up().await;
            if let Some(stored) = self.settled(stored).await {
                return stored;
            }
        }
    }

    /// Returns the final result of a write. After a temporary failure, it pauses and returns `None`, so that the caller
    /// retries.
    async fn settled<T>(&self, written: Result<T, StoreError>) -> Option<Result<T, StoreError>> {
        match written {
            // After these errors, the store continues as if the batch had not been tried.
            Err(error @ (StoreError::Full | StoreError::Sqlite { .. })) => {
                let reason = sentence(&error);
                tracing::error!(reason, "cannot store log entries; retrying");
                let reason = format!("the last write to the cluster database failed: {reason}");
                self.around.following.problem(reason);
                sleep(DISK_PAUSE).await;
                None
            }
            written => {
                if written.is_ok() {
                    self.around.following.problem(String::new());
                }
                Some(written)
            }
        }
    }
}
