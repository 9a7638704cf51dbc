//! Converts errors of QMP commands.

use acp_base::{Change, Code, Failure};
use acp_io_qmp::{ErrorClass, ExecuteError};

/// Converts the error of a command into a `Failure`.
pub(crate) fn to_failure(error: &ExecuteError) -> Failure {
    let code = match error {
        ExecuteError::Refused { class: ErrorClass::CommandNotFound, .. } => Code::Unimplemented,
        ExecuteError::Refused { .. } => Code::FailedPrecondition,
        ExecuteError::TimedOut { .. } => Code::DeadlineExceeded,
        ExecuteError::Closed { .. } => Code::Unavailable,
        ExecuteError::TooLong { .. } => Code::Internal,
    };
    let changed = match error {
        ExecuteError::TimedOut { .. } | ExecuteError::Closed { .. } => Change::Unknown,
        ExecuteError::Refused { .. } | ExecuteError::TooLong { .. } => Change::None,
    };
    let text = match error {
        // A container's monitor sends messages for users.
        ExecuteError::Refused { class: ErrorClass::Other(_), desc, .. } => desc.clone(),
        ExecuteError::Closed { .. } => acp_wire_api::vmm::GUEST_ENDED.to_owned(),
        _ => error.to_string(),
    };
    Failure::new(code, text).changed(changed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_response_has_an_unknown_outcome() {
        let lost = to_failure(&ExecuteError::Closed { command: "cont".into() });
        assert_eq!((lost.code, lost.changed), (Code::Unavailable, Change::Unknown));
        assert!(!lost.message.contains("cont"), "nobody knows the names of QEMU's commands: {lost}");
        let refused =
            ExecuteError::Refused { command: "cont".into(), class: ErrorClass::GenericError, desc: "no".into() };
        let refused = to_failure(&refused);
        assert_eq!((refused.code, refused.changed), (Code::FailedPrecondition, Change::None));
        assert_eq!(refused.message, "QEMU refused cont: GenericError: no");
    }
}
