//! Errors of the container's monitor.

use std::io;

/// A failed action, with the error.
#[derive(Debug, thiserror::Error)]
#[error("cannot {doing}: {source}")]
pub(crate) struct ContainerError {
    doing: String,
    source: io::Error,
}

/// Ignores an error, because there is nobody to report it to, and nothing to do about it.
pub(crate) fn or_not<T, E>(_result: Result<T, E>) {}

/// Adds the attempted action to an error.
pub(crate) trait ErrorContext<T> {
    fn trying(self, doing: impl Into<String>) -> Result<T, ContainerError>;
}

impl<T, E: Into<io::Error>> ErrorContext<T> for Result<T, E> {
    fn trying(self, doing: impl Into<String>) -> Result<T, ContainerError> {
        self.map_err(|source| ContainerError { doing: doing.into(), source: source.into() })
    }
}
