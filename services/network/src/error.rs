//! Errors of changes on the node.

use std::{io, time::Duration};

use acp_base::{Code, Failure, Party, sentence};
use acp_io_netlink::{NetlinkError, TapError};

/// Time for which a busy tap is retried. A killed QEMU releases it within milliseconds, but a large one needs longer to
/// free its memory.
const BUSY_MAX: Duration = Duration::from_secs(3);

/// Maximum delay of this service's view of the objects: milliseconds, on a busy machine up to this value.
const BEHIND_MAX: Duration = Duration::from_secs(3);

/// Time for which a start waits for Open vSwitch. Its first check after a boot takes less.
const SWITCH_MAX: Duration = Duration::from_secs(3);

/// A step that failed. Nothing was changed, and the next reconcile retries it.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StepError {
    /// The link does not exist (any more).
    #[error("there is no link {0}")]
    Missing(String),
    /// The link does not belong to ACP (any more).
    #[error("the link {0} does not belong to ACP")]
    NotOurs(String),
    /// The kernel has rejected the request or not answered.
    #[error("netlink")]
    Netlink(#[from] NetlinkError),
    /// Error injected by a test.
    #[error(transparent)]
    Injected(#[from] acp_io_failpoint::InjectedFailure),
    /// A sysctl cannot be written.
    #[error("cannot write /proc/sys/{key}")]
    Sysctl {
        /// Path below `/proc/sys`.
        key: String,
        /// The error.
        source: io::Error,
    },
}

/// Reason why a tap was not created. Nothing was changed, because a tap ends with its file descriptor.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OpenError {
    /// The specs do not allow it.
    #[error("{0}")]
    Asked(Failure),
    /// The request refers to an object that this node does not know (yet).
    #[error("{0}")]
    Unknown(String),
    /// The bridge of the network is missing.
    #[error("the network {network} is not up on this node: {reason}")]
    NoBridge {
        /// Name of the network.
        network: String,
        /// The reason.
        reason: String,
    },
    /// Open vSwitch cannot connect a vhost-user interface now.
    #[error("the network {network} is not up on this node: {reason}")]
    SwitchDown {
        /// Name of the network.
        network: String,
        /// The reason.
        reason: String,
    },
    /// A link with the tap's name exists but does not belong to ACP.
    #[error("the link {0} already exists, and ACP did not create it; to delete it: ip link delete {0}")]
    Clash(String),
    /// The kernel has not created the tap.
    #[error("cannot open the tap")]
    Tap(#[from] TapError),
    /// The tap could not be attached to the bridge.
    #[error("cannot attach the tap")]
    Attach(#[from] StepError),
}

impl OpenError {
    /// Returns for how long a retry can help: the previous process of the system still holds the tap, or this node does
    /// not know a new object yet.
    pub(crate) const fn passes_within(&self) -> Option<Duration> {
        match self {
            Self::Tap(TapError::Busy(_)) => Some(BUSY_MAX),
            Self::SwitchDown { .. } => Some(SWITCH_MAX),
            Self::Unknown(_) => Some(BEHIND_MAX),
            _ => None,
        }
    }
}

impl From<OpenError> for Failure {
    fn from(error: OpenError) -> Self {
        let message = sentence(&error);
        match error {
            OpenError::Asked(failure) => failure,
            OpenError::Unknown(_) => Self::not_found(message),
            OpenError::NoBridge { .. } | OpenError::SwitchDown { .. } => Self::unavailable(message),
            OpenError::Clash(_) => Self::precondition(message).responsible(Party::Operator),
            OpenError::Tap(TapError::Busy(_)) => Self::precondition(message),
            OpenError::Tap(TapError::BadName(_)) => Self::internal(message),
            OpenError::Tap(TapError::Device(_) | TapError::Refused { .. }) => {
                Self::new(Code::FailedPrecondition, message).responsible(Party::Operator)
            }
            OpenError::Attach(_) => Self::unavailable(message),
        }
    }
}
