//! Migrations of stored data: pure functions from one [`Format`](acp_wire_model::format::Format) to the next.
//!
//! All other code knows only the newest format, so this is the only place with the names of earlier ones. Format 3 only adds
//! marks and optional fields to format 2, and needs no migration.
//!
//! **Invariant**: a migration drops no field silently. It converts the field, says that it has ended, or fails.

pub mod event_archive;
pub mod one;
pub mod terraform;

/// Data that cannot be migrated.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what} cannot be converted from format 1: {reason}")]
pub struct MigrationError {
    /// The data, like `system web`.
    pub what: String,
    /// The reason, with a remedy if there is one.
    pub reason: String,
}

impl From<MigrationError> for acp_base::Failure {
    fn from(error: MigrationError) -> Self {
        Self::precondition(error.to_string())
    }
}
