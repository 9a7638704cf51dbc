//! Errors that end the daemon, and failures for callers.

use std::path::PathBuf;

use acp_base::{Code, Failure, sentence};
use acp_core_membership::Rejection;
use acp_io_daemon::Fatal;
use acp_io_pki::PkiError;
use acp_io_raft::OpenError;
use acp_io_state_file::RecordError;

/// Error that prevents the daemon from starting. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StartError {
    /// The record cannot be read, or was written by a newer version.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// The Raft log cannot be used.
    #[error(transparent)]
    Log(OpenError),
    /// An operation that a crash interrupted could not be completed.
    #[error("cannot complete the replacement of the log: {0}")]
    Interrupted(Failure),
    /// The checkpoint key cannot be read or created.
    #[error("the key for checkpoints cannot be used")]
    Key(#[source] PkiError),
    /// The authority's key cannot be read.
    #[error("the cluster's authority cannot be used")]
    Authority(#[source] PkiError),
    /// The authority of the recorded cluster is missing.
    #[error(
        "the authority's key or certificate in {} is missing or does not belong to this cluster: restore both from a \
         backup",
        directory.display()
    )]
    OtherAuthority {
        /// Directory where it should be.
        directory: PathBuf,
    },
}

impl From<StartError> for Fatal {
    fn from(error: StartError) -> Self {
        let is_for_the_operator = match &error {
            StartError::Record(record) => record.is_for_the_operator(),
            StartError::Log(log) => !matches!(log, OpenError::Full { .. } | OpenError::Store { .. }),
            StartError::Key(PkiError::File { .. })
            | StartError::Authority(PkiError::File { .. })
            | StartError::Interrupted(_) => false,
            StartError::Key(_) | StartError::Authority(_) | StartError::OtherAuthority { .. } => true,
        };
        let text = sentence(&error);
        if is_for_the_operator { Self::config(text) } else { Self::temporary(text) }
    }
}

/// Converts the rejection of a command to a failure.
pub(crate) fn rejected(rejection: &Rejection) -> Failure {
    Failure::new(rejection.code(), rejection.to_string())
}

/// Failure while this hub has been prepared as a controller but has not received the log yet. Callers have to use
/// another hub.
pub(crate) fn not_yet() -> Failure {
    Failure::unavailable("the cluster's log has not arrived at this hub yet")
}

/// Converts an error with keys or certificates to a failure.
pub(crate) fn pki_failure(error: &PkiError) -> Failure {
    let text = sentence(error);
    match error {
        PkiError::BadRequest => Failure::invalid(format!("signing_request: {text}")),
        PkiError::File { .. } => Failure::unavailable(text),
        PkiError::Damaged { .. } | PkiError::Exposed { .. } => Failure::new(Code::DataLoss, text),
        PkiError::BadCertificate | PkiError::Crypto(_) => Failure::internal(text),
    }
}

/// Failure if there is already an authority when a cluster is created. Only its log would show which cluster it belongs
/// to.
pub(crate) fn unusable(error: &PkiError) -> Failure {
    match error {
        PkiError::Damaged { path } => Failure::precondition(format!(
            "{} is damaged, or belongs to a cluster whose log is missing: restore the hub's directory from a backup, \
             or move the authority's files away",
            path.display()
        )),
        error => pki_failure(error).context("cannot make the cluster's authority"),
    }
}
