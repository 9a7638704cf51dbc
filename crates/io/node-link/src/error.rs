//! Errors of connections between nodes.

use std::io;

use acp_base::{Code, Failure};
use acp_io_pki::Refusal;

/// A connection or conversation could not be opened, or has ended.
#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    /// The address does not answer. A retry can help.
    #[error("cannot connect")]
    Unreachable(#[source] io::Error),
    /// The node answers too slowly, or no longer answers. A retry can help.
    #[error("no answer within {0} ms")]
    TimedOut(u64),
    /// This node has rejected the certificate of the peer. This is a problem of the peer.
    #[error("this node refused the connection: {0}")]
    Refused(Refusal),
    /// The peer has rejected the certificate of this node. If the certificate has expired, it can be renewed.
    #[error("the peer does not accept this node: {0}")]
    Unwelcome(CertificateRejection),
    /// The peer has aborted the handshake, or uses another protocol.
    #[error("the handshake failed")]
    Handshake(#[source] io::Error),
    /// The peer does not support any known class.
    #[error("the peer supports none of the protocols of this node")]
    Protocol,
    /// There are too many pending handshakes from this address, or this was the oldest of all pending ones when the
    /// limit was reached.
    #[error("too many handshakes are in progress")]
    Crowded,
    /// The link has reached its limit of conversations. A retry can help.
    #[error("{0} calls are open, the maximum for a connection")]
    Full(u32),
    /// The link is closed. A retry can help, because the next conversation connects again.
    #[error("the connection has ended")]
    Closed,
    /// The opening message is larger than the limit.
    #[error("the opening message is too long: {0} bytes")]
    Oversized(usize),
    /// The reply of the peer is invalid.
    #[error("the peer sent an invalid answer")]
    Garbage,
    /// The peer has rejected the conversation for this reason.
    #[error("{0}")]
    Denied(Failure),
}

impl LinkError {
    /// Converts the error for a caller that wanted to reach `node`.
    pub fn failure(self, node: &str) -> Failure {
        let code = match &self {
            Self::Denied(failure) => return failure.clone(),
            Self::TimedOut(_) => Code::DeadlineExceeded,
            Self::Refused(_) | Self::Unwelcome(_) => Code::PermissionDenied,
            Self::Full(_) | Self::Crowded => Code::ResourceExhausted,
            Self::Oversized(_) => Code::InvalidArgument,
            Self::Protocol | Self::Garbage => Code::Unimplemented,
            Self::Unreachable(_) | Self::Handshake(_) | Self::Closed => Code::Unavailable,
        };
        let cause = std::error::Error::source(&self).map(|cause| format!(": {cause}")).unwrap_or_default();
        Failure::new(code, format!("node {node}: {self}{cause}"))
    }

    /// Converts the error of a handshake: a rejection by this node, by the peer, or any other error.
    pub(crate) fn of_handshake(error: io::Error) -> Self {
        match (Refusal::of(&error), CertificateRejection::of(&error)) {
            (Some(refusal), _) => Self::Refused(refusal),
            (None, Some(unwelcome)) => Self::Unwelcome(unwelcome),
            (None, None) => Self::Handshake(error),
        }
    }

    /// Converts the error that has ended an established connection. In TLS 1.3, a client learns only then that it was
    /// rejected.
    pub(crate) fn of_ended(error: &io::Error) -> Self {
        CertificateRejection::of(error).map_or(Self::Closed, Self::Unwelcome)
    }
}

/// Reason for which a peer has rejected our certificate, as far as the TLS alert says (RFC 8446, 6.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CertificateRejection {
    /// Alert `certificate_expired`.
    #[error("according to its clock, the certificate of this node has expired or is not valid yet")]
    Expired,
    /// Alert `certificate_unknown`. Our verifiers send it if the certificate is from the right authority, but the node
    /// is not a member.
    #[error("this node was removed from the cluster")]
    Removed,
    /// Alerts `unknown_ca`, `decrypt_error`, `certificate_required` and others.
    #[error("the certificate of this node does not belong to its cluster")]
    Stranger,
}

impl CertificateRejection {
    fn of(error: &io::Error) -> Option<Self> {
        use rustls::AlertDescription as Alert;
        let rustls::Error::AlertReceived(alert) = error.get_ref()?.downcast_ref::<rustls::Error>()? else {
            return None;
        };
        match alert {
            Alert::CertificateExpired => Some(Self::Expired),
            Alert::CertificateUnknown | Alert::CertificateRevoked => Some(Self::Removed),
            Alert::UnknownCA
            | Alert::DecryptError
            | Alert::BadCertificate
            | Alert::UnsupportedCertificate
            | Alert::CertificateRequired
            | Alert::AccessDenied => Some(Self::Stranger),
            _ => None,
        }
    }
}

pub(crate) fn timed_out(limit: std::time::Duration) -> LinkError {
    LinkError::TimedOut(u64::try_from(limit.as_millis()).unwrap_or(u64::MAX))
}
