//! Errors of the replicated log.

use std::path::{Path, PathBuf};

use acp_base::Uid;
use acp_io_log_store::StoreError;

/// The log cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The log was written by a newer version of ACP. An operator must act.
    #[error(
        "{} has layout {found}, but this version of ACP supports up to {known}: install the newer version again, or \
         move the directory away and make this node a voter again",
        path.display()
    )]
    Newer {
        /// Path of the database.
        path: PathBuf,
        /// Version of the layout in the file.
        found: i64,
        /// Newest layout version that this program supports.
        known: i64,
    },
    /// The file belongs to another program. An operator must act.
    #[error("{} is an SQLite database, but not the log of this service: move it away", path.display())]
    Foreign {
        /// Path of the database.
        path: PathBuf,
    },
    /// The log belongs to another node. An operator must act.
    #[error("{} is the log of node {found}, but this is node {node}: move it away", path.display())]
    OtherNode {
        /// Path of the database.
        path: PathBuf,
        /// Node to which the log belongs.
        found: Uid,
        /// This node.
        node: Uid,
    },
    /// The stored data is corrupted. An operator must act.
    #[error(
        "{} is damaged: {what}; move the directory away and make this node a voter again, or, if it is the only \
         voter, restore the cluster from a backup",
        path.display()
    )]
    Damaged {
        /// Path of the database.
        path: PathBuf,
        /// Damaged row.
        what: String,
    },
    /// The write-ahead log is damaged. An operator must act.
    #[error(transparent)]
    LogDamaged(StoreError),
    /// The file system is full. An operator must free some space; then a retry succeeds.
    #[error("there is no room left on the file system of {}: make room", path.display())]
    Full {
        /// Path of the database.
        path: PathBuf,
    },
    /// The disk or the file system has failed. A retry helps when it works again.
    #[error("cannot {doing}: {reason}")]
    Store {
        /// Operation that failed.
        doing: &'static str,
        /// Error message of the system.
        reason: String,
    },
    /// The lease is shorter than two heartbeats. This is an error of the caller.
    #[error("the lease must be at least twice the heartbeat")]
    Times,
}

/// No group was created. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum BootstrapError {
    /// This node already belongs to a group. This is an error of the caller.
    #[error("this node already belongs to group {0}")]
    Founded(Uid),
    /// The image is invalid. This is an error of the caller.
    #[error("the image cannot be used: {0}")]
    Image(String),
    /// The store has failed. A retry helps when it works again.
    #[error("the log cannot be written: {0}")]
    Failed(String),
    /// The log was shut down.
    #[error("the log is closed")]
    Ended,
}

/// A proposal failed, or its result is unknown.
#[derive(Debug, thiserror::Error)]
pub enum ProposeError {
    /// This node is not the leader. Nothing was changed.
    #[error("this node is not the leader")]
    NotLeader {
        /// Current leader, as far as this node knows.
        leader: Option<Uid>,
    },
    /// The command was added to the log, but the result is unknown. It may already be committed, may be committed
    /// later, or never.
    #[error("the proposal was not confirmed: {0}")]
    Unknown(String),
    /// The disk of the only voter is full. Nothing was changed. A retry succeeds when there is free space.
    #[error("there is no room left on the file system of {}: make room", .0.display())]
    Full(PathBuf),
    /// The store failed before the proposal was added to the log. Nothing was changed. A retry helps when the disk
    /// works again.
    #[error("the log cannot be written: {0}")]
    Failed(String),
    /// The log was shut down. Nothing was changed.
    #[error("the log is closed")]
    Ended,
}

/// No index for a linearizable read is available.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// This node is not the leader.
    #[error("this node is not the leader")]
    NotLeader {
        /// Current leader, as far as this node knows.
        leader: Option<Uid>,
    },
    /// No majority answers. A retry helps when a majority is available.
    #[error("no majority of the voters responds")]
    NoQuorum,
    /// The entry was not applied within the time limit.
    #[error("entry {0} has not been applied yet")]
    Behind(u64),
    /// The store has failed. A retry helps when it works again.
    #[error("the log cannot be read: {0}")]
    Failed(String),
    /// The log was shut down.
    #[error("the log is closed")]
    Ended,
}

/// The members of the group were not changed.
#[derive(Debug, thiserror::Error)]
pub enum ChangeError {
    /// This node is not the leader. Nothing was changed.
    #[error("this node is not the leader")]
    NotLeader {
        /// Current leader, as far as this node knows.
        leader: Option<Uid>,
    },
    /// Another change is in progress. A retry helps when it is committed.
    #[error("another change of the group is in progress")]
    Busy,
    /// The node is not a learner yet. This is an error of the caller.
    #[error("node {0} is not a learner yet")]
    NotLearner(Uid),
    /// A group needs at least one voter. This is an error of the caller.
    #[error("a group needs at least one voter")]
    Empty,
    /// The result of the change is unknown. Check the status.
    #[error("the change was not confirmed: {0}")]
    Unknown(String),
    /// The store has failed. A retry helps when it works again.
    #[error("the log cannot be written: {0}")]
    Failed(String),
    /// The log was shut down.
    #[error("the log is closed")]
    Ended,
}

/// The leadership was not transferred. This node is still the leader, unless another node was elected.
#[derive(Debug, thiserror::Error)]
pub enum TransferError {
    /// This node is not the leader.
    #[error("this node is not the leader")]
    NotLeader {
        /// Current leader, as far as this node knows.
        leader: Option<Uid>,
    },
    /// Another transfer is in progress.
    #[error("the leadership is already being transferred")]
    Busy,
    /// The target is not another voter. This is an error of the caller.
    #[error("node {0} is not another voter")]
    NotVoter(Uid),
    /// The target does not receive the whole log within the time limit.
    #[error("node {0} does not receive the log fast enough")]
    Behind(Uid),
    /// The target was not elected within the time limit.
    #[error("node {to} was not elected")]
    NotElected {
        /// Target of the transfer.
        to: Uid,
        /// Current leader, as far as this node knows.
        leader: Option<Uid>,
    },
    /// The store has failed.
    #[error("the log cannot be used: {0}")]
    Failed(String),
    /// The log was shut down.
    #[error("the log is closed")]
    Ended,
}

impl OpenError {
    /// Converts an error of SQLite during the operation `doing`.
    pub(crate) fn sqlite(path: &Path, doing: &'static str) -> impl FnOnce(rusqlite::Error) -> Self {
        move |source| match source.sqlite_error_code() {
            Some(rusqlite::ErrorCode::DiskFull) => Self::Full { path: path.to_owned() },
            Some(rusqlite::ErrorCode::DatabaseCorrupt | rusqlite::ErrorCode::NotADatabase) => {
                Self::Damaged { path: path.to_owned(), what: source.to_string() }
            }
            // On a full disk, even reading can fail, because SQLite cannot extend the index of the write-ahead log.
            _ if path.parent().is_some_and(|directory| !acp_io_log_store::has_room(directory)) => {
                let path = path.display();
                let reason = format!("{source}; there is no room left on the file system of {path}: make room");
                Self::Store { doing, reason }
            }
            _ => Self::Store { doing, reason: source.to_string() },
        }
    }

    pub(crate) fn io(doing: &'static str) -> impl FnOnce(std::io::Error) -> Self {
        move |source| Self::Store { doing, reason: source.to_string() }
    }

    pub(crate) fn closed() -> Self {
        Self::Store { doing: "use the log", reason: "it is closed".into() }
    }

    /// Returns whether stored data is lost, so that a restart cannot help.
    pub const fn is_data_loss(&self) -> bool {
        matches!(self, Self::Damaged { .. } | Self::LogDamaged(_))
    }
}

/// Reason for which the log is not available at the moment.
pub(crate) enum UnavailableReason {
    Failed(String),
    Ended,
}

macro_rules! from_closed {
    ($($error:ident),*) => {$(
        impl From<UnavailableReason> for $error {
            fn from(closed: UnavailableReason) -> Self {
                match closed {
                    UnavailableReason::Failed(reason) => Self::Failed(reason),
                    UnavailableReason::Ended => Self::Ended,
                }
            }
        }
    )*};
}

from_closed!(ProposeError, ReadError, ChangeError, TransferError);
