//! Errors of control groups.

use std::{io, path::PathBuf};

/// A group could not be created, changed or removed. Groups that were already created in other hierarchies are kept.
/// Creating them again is harmless.
#[derive(Debug, thiserror::Error)]
pub enum CgroupError {
    /// The list of mounts cannot be read.
    #[error("cannot read which control groups are mounted")]
    Mounts(#[source] io::Error),
    /// A file or directory cannot be accessed.
    #[error("cannot {action} {}", .path.display())]
    Access {
        /// Operation that failed.
        action: &'static str,
        /// Path of the file or directory.
        path: PathBuf,
        /// Error of the operating system.
        source: io::Error,
    },
    /// The group still contains processes.
    #[error("{count} processes are still in {}", .path.display())]
    Busy {
        /// Path of the group.
        path: PathBuf,
        /// Number of processes.
        count: usize,
    },
}

impl CgroupError {
    pub(crate) fn access(action: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |source| Self::Access { action, path, source }
    }
}
