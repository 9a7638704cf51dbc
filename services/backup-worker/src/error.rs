//! Errors of the worker.

use std::{io, time::Duration};

use acp_base::{Code, Failure, Name, Party};
use acp_io_nbd::NbdError;
use rustic_core::RusticError;

/// Reason why an operation failed. Nothing was changed, unless the variant says otherwise.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WorkerError {
    /// The service has not opened the repository since this process has started.
    #[error("the repository is not open, because its worker has restarted: try again")]
    NotOpen,
    /// Only one backup, check or clean-up runs at a time.
    #[error("the repository is busy here with another backup, check or clean-up")]
    Busy,
    /// The caller made a mistake.
    #[error("{0}")]
    Invalid(String),
    /// There is no repository, for example because its file system is not mounted.
    #[error("{0} contains no repository: {1}")]
    NoRepository(String, String),
    /// There are keys, but no configuration. A new configuration would make all backups unreadable.
    #[error("the repository in {0} has lost its file config: restore this file, or choose another location")]
    NoConfig(String),
    /// The server cannot be used; the text says why.
    #[error("{0}")]
    Server(String),
    /// The server does not respond.
    #[error("{} has not responded for {} min", .0, .1.as_secs().div_ceil(60))]
    Silent(String, Duration),
    /// The last backup cannot be read, so the next one cannot be based on it.
    #[error("backup {0} cannot be read, and is no base for another one: {1}")]
    Parent(String, Box<Self>),
    /// A newer version has made the backup; the text names both formats.
    #[error("{0}")]
    Format(String),
    /// The key belongs to another repository.
    #[error("the key does not open the repository in {0}")]
    WrongKey(String),
    /// The file system is full, or a backup would fill it up.
    #[error("the file system of {0} is full: delete backups, keep fewer of them, or enlarge it")]
    Full(String),
    /// Somebody else works on the repository and does not allow this at the same time.
    #[error("the repository is locked by {0}")]
    Locked(String),
    /// There is no such backup, or it lacks the disk.
    #[error("the repository has no {0}")]
    NotFound(String),
    /// The index lacks data of a backup.
    #[error("the repository lacks data of this backup")]
    MissingData,
    /// A backup has lost data. The text names the files and the intact backups.
    #[error("{0}")]
    Damaged(String),
    /// A share that had to be empty has files.
    #[error("the share has other files on this node")]
    NotEmpty,
    /// The files of a share cannot be read or written. A restore may have left the directory `.acp-restoring-*`.
    #[error("{0}")]
    Files(String),
    /// A disk cannot be read.
    #[error("disk {disk} cannot be read: {}", chain(.source))]
    Disk {
        /// Name of the disk.
        disk: Name,
        /// Its error.
        source: NbdError,
    },
    /// A file cannot be read or written.
    #[error("cannot {doing}: {source}")]
    Io {
        /// The operation, as in "cannot ...".
        doing: String,
        /// Error of the system.
        source: io::Error,
    },
    /// The backup still lacks data after several attempts.
    #[error("data disappeared from the repository while it was written, {0} times: see who else deletes files there")]
    Incomplete(u32),
    /// The repository cannot be read or written.
    #[error("{}", plain(.0))]
    Repository(#[from] Box<RusticError>),
    /// A bug.
    #[error("{0}")]
    Defect(String),
}

impl WorkerError {
    /// Wraps an error of the system. `doing` completes the sentence "cannot ...".
    pub(crate) fn io(doing: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { doing: doing.into(), source }
    }

    /// Returns whether the file system of the repository has no more space.
    pub(crate) fn is_full(&self) -> bool {
        self.code() == Code::ResourceExhausted
    }

    fn code(&self) -> Code {
        match self {
            Self::Full(_) => Code::ResourceExhausted,
            Self::Parent(..) | Self::Damaged(_) => Code::DataLoss,
            Self::NotEmpty => Code::AlreadyExists,
            Self::MissingData | Self::Files(_) => Code::Unavailable,
            Self::Invalid(_) => Code::InvalidArgument,
            Self::NoRepository(..) | Self::NoConfig(_) | Self::Server(_) | Self::WrongKey(_) | Self::Format(_) => {
                Code::FailedPrecondition
            }
            Self::Busy | Self::Locked(_) => Code::Conflict,
            Self::NotFound(_) => Code::NotFound,
            Self::Io { source, .. } if is_full(source) => Code::ResourceExhausted,
            Self::Io { source, .. } => match source.kind() {
                io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => Code::FailedPrecondition,
                _ => Code::Unavailable,
            },
            Self::NotOpen | Self::Silent(..) | Self::Disk { .. } | Self::Repository(_) | Self::Incomplete(_) => {
                Code::Unavailable
            }
            Self::Defect(_) => Code::Internal,
        }
    }
}

impl From<WorkerError> for Failure {
    fn from(error: WorkerError) -> Self {
        let failure = Self::new(error.code(), error.to_string());
        match error.code() {
            // The service calls, but an operator chose the location and the key.
            Code::FailedPrecondition => failure.responsible(Party::Operator),
            _ => failure,
        }
    }
}

/// Returns whether a file system has no more space.
pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Joins the messages of an error and its sources.
fn chain(error: &dyn std::error::Error) -> String {
    let sources = std::iter::successors(error.source(), |error| error.source());
    std::iter::once(error.to_string()).chain(sources.map(ToString::to_string)).collect::<Vec<_>>().join(": ")
}

/// Returns the message of `rustic_core` without its decoration.
fn plain(error: &RusticError) -> String {
    let text = error.display_log();
    let text = text.strip_prefix("Error: ").unwrap_or(&text);
    match text.split_once(" (kind: related to ") {
        Some((message, rest)) => {
            let cause = rest.split_once(": caused by: ").map_or("", |(_kind, cause)| cause);
            if cause.is_empty() { message.to_owned() } else { format!("{message}: {cause}") }
        }
        None => text.to_owned(),
    }
}
