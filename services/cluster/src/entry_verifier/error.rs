//! Reasons why the data of a source is rejected.

use acp_base::Uid;

use crate::keys::SignatureError;

/// Reason why the data of a source is rejected. Nothing that it sent after the last accepted position was used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum VerifyError {
    /// The data belongs to another cluster.
    #[error("it belongs to cluster {found}")]
    Cluster {
        /// ID of that cluster.
        found: Uid,
    },
    /// The data belongs to an old epoch, or to one that does not follow.
    #[error("it belongs to epoch {found}; expected epoch {expected}")]
    Epoch {
        /// Epoch of this replica.
        expected: String,
        /// Epoch of the data.
        found: String,
    },
    /// A checkpoint is older than a previous one.
    #[error("its checkpoint at entry {index} is older than its previous one at entry {newest}")]
    Replayed {
        /// Index of the checkpoint.
        index: u64,
        /// Index of the newest checkpoint.
        newest: u64,
    },
    /// An entry is not the next one.
    #[error("received entry {found} instead of entry {expected}")]
    Order {
        /// Expected index.
        expected: u64,
        /// Index of the entry.
        found: u64,
    },
    /// The hash of the checkpoint does not match the received chain.
    #[error("its entries do not match its checkpoint at entry {index}")]
    Chain {
        /// Index of the checkpoint.
        index: u64,
    },
    /// The checkpoint is not signed by a known controller.
    #[error("its checkpoint is not valid: {0}")]
    Signature(#[from] SignatureError),
    /// Too many entries arrived without a checkpoint.
    #[error("received {entries} entries without a checkpoint")]
    Unvouched {
        /// Number of entries.
        entries: usize,
    },
    /// A source that is not a controller has sent a snapshot.
    #[error("only controllers may send a snapshot")]
    NeighbourSnapshot,
    /// The snapshot is empty or too large.
    #[error("its snapshot is empty or too large: {bytes} bytes")]
    SnapshotSize {
        /// Size in bytes.
        bytes: u64,
    },
    /// The pieces do not form a complete snapshot.
    #[error("the parts of its snapshot are incomplete or out of order")]
    Pieces,
    /// The snapshot is older than this replica.
    #[error("its snapshot is older than this replica: {to} instead of {from}")]
    Backwards {
        /// Position of the replica.
        from: String,
        /// Position of the snapshot.
        to: String,
    },
    /// The source has not been migrated yet.
    #[error("its entries have format 1: upgrade ACP on all nodes")]
    OldFormat,
    /// A text is malformed.
    #[error("it is malformed")]
    Encoding,
    /// The snapshot cannot be restored.
    #[error("its snapshot cannot be used: {0}")]
    Snapshot(String),
}
