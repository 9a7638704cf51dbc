//! Errors that end the daemon, and errors of the store for callers.

pub(crate) use acp_base::sentence;
use acp_base::{Code, Failure, Name};
use acp_core_cdb::{SnapshotError, Stall};
use acp_io_daemon::Fatal;
use acp_io_log_store::StoreError;
use acp_io_state_file::RecordError;

/// Error that ends the daemon. The failed operation has not changed the state.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RunError {
    /// The store cannot be opened, verified or written.
    #[error("the cluster database cannot be used")]
    Store(#[source] StoreError),
    /// The stored snapshot is not valid.
    #[error("the cluster database's snapshot cannot be used")]
    Snapshot(#[from] SnapshotError),
    /// The stored log has an entry that this version would drop.
    #[error("the cluster database cannot be used")]
    Replay(#[source] Stall),
    /// The database belongs to another node.
    #[error(
        "the cluster database belongs to node {stored}, but this node is called {given}: rename the node back, or move \
         the database away"
    )]
    OtherNode {
        /// Name of the node that created the database.
        stored: Name,
        /// Current name of this node.
        given: Name,
    },
    /// The node's identity cannot be read.
    #[error("cannot read the identity of this node: {0}")]
    Record(#[from] RecordError),
    /// The node's identity cannot be written.
    #[error("cannot write the identity of this node")]
    Identity(#[source] std::io::Error),
    /// The socket cannot be served.
    #[error(transparent)]
    Serve(#[from] Fatal),
}

impl From<StoreError> for RunError {
    fn from(error: StoreError) -> Self {
        Self::Store(error)
    }
}

impl RunError {
    /// Returns whether a restart cannot help because an operator has to fix something first.
    pub(crate) const fn is_for_the_operator(&self) -> bool {
        match self {
            Self::Store(error) => {
                error.is_data_loss() || matches!(error, StoreError::Newer { .. } | StoreError::Foreign { .. })
            }
            Self::Snapshot(_) | Self::Replay(_) | Self::OtherNode { .. } => true,
            Self::Record(error) => error.is_for_the_operator(),
            Self::Identity(_) => false,
            Self::Serve(fatal) => matches!(fatal, Fatal::Config(_)),
        }
    }
}

/// Converts an error of the store to the failure that a caller receives.
pub(crate) fn read_failure(error: &StoreError) -> Failure {
    let message = sentence(error);
    match error {
        // A node that joined later has fewer old entries.
        StoreError::Compacted { .. } => {
            Failure::precondition(format!("{message} on this node; another node may have them"))
        }
        error if error.is_data_loss() => Failure::new(Code::DataLoss, message),
        StoreError::Closed => Failure::unavailable("the cluster service is stopping"),
        StoreError::Full | StoreError::Sqlite { .. } | StoreError::Io { .. } => Failure::unavailable(message),
        _ => Failure::internal(message),
    }
}
