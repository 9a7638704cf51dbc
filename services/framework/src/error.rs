//! Errors of the framework.

use std::{io, path::PathBuf};

use acp_io_linux::cgroup::CgroupError;
use acp_io_supervised_process::{ListenError, SpawnError};

/// Reason why a unit could not be prepared or started. Existing directories and sockets remain, and are used again by
/// the next attempt.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StartError {
    /// The template or the request refers to something that does not exist.
    #[error("{0}")]
    Template(String),
    /// A path cannot be created or opened.
    #[error("cannot {action} {}", .path.display())]
    Path {
        /// The attempted action.
        action: &'static str,
        /// The path.
        path: PathBuf,
        /// The error.
        source: io::Error,
    },
    /// A device is missing.
    #[error("the device {} does not exist; {advice}", .path.display())]
    Device {
        /// Path of the device.
        path: PathBuf,
        /// Advice for fixing the problem.
        advice: &'static str,
    },
    /// The file descriptors that the owner has passed were lost with an earlier framework process.
    #[error("its descriptors were lost when the framework restarted; the owner of the unit must create it again")]
    DescriptorsLost,
    /// Processes of the previous run do not end.
    #[error("{0} of its processes have not ended, although they were killed")]
    Leftovers(usize),
    /// Error injected by a test.
    #[error(transparent)]
    Injected(#[from] acp_io_failpoint::InjectedFailure),
    /// A socket could not be created.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// The control group could not be used.
    #[error(transparent)]
    Cgroup(#[from] CgroupError),
    /// The shim or the program could not be started.
    #[error(transparent)]
    Spawn(#[from] SpawnError),
}

impl StartError {
    pub(crate) fn path(action: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |source| Self::Path { action, path, source }
    }
}
