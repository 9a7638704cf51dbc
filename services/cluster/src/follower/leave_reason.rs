//! Reasons for leaving a source, and their messages.

use acp_base::Failure;
use acp_io_log_store::StoreError;
use tokio::time::Instant;

use super::{AVOID, DEPARTED, Follower};
use crate::{entry_verifier::VerifyError, metrics, source::Source};

/// Reason for leaving a source.
#[derive(Debug)]
pub(super) enum LeaveReason {
    /// The source has ended the stream or was silent.
    Lost(Failure),
    /// The source has sent invalid data.
    Refused(VerifyError),
    /// A better source may exist now, or something else has to be done first.
    Review,
    /// The next log entry removes this node from the cluster.
    Departed,
    /// The replica has stalled.
    Stalled(String),
    /// The store can no longer be trusted.
    Store(StoreError),
}

impl From<VerifyError> for LeaveReason {
    fn from(refused: VerifyError) -> Self {
        Self::Refused(refused)
    }
}

impl From<StoreError> for LeaveReason {
    fn from(error: StoreError) -> Self {
        Self::Store(error)
    }
}

impl Follower {
    /// Logs and reports once why the source is left.
    pub(super) fn leave(&mut self, source: &Source, left: &LeaveReason) {
        match left {
            LeaveReason::Lost(failure) => {
                tracing::info!(%source, reason = %failure.message, "lost the source of the log");
                self.around.following.lost(format!("lost the connection to {source}: {}", failure.message));
            }
            LeaveReason::Refused(refused) => {
                metrics::refused();
                tracing::error!(%source, reason = %refused, "rejected data of a source of the log; avoiding it for a minute");
                self.around.following.lost(format!("rejected the data from {source}: {refused}"));
                self.avoided.insert(source.clone(), Instant::now() + AVOID);
            }
            LeaveReason::Departed => tracing::warn!(%source, "{DEPARTED}"),
            LeaveReason::Review | LeaveReason::Stalled(_) | LeaveReason::Store(_) => {}
        }
    }
}
