//! Errors that are sent before a connection is closed or a call is cancelled.

use std::{os::fd::OwnedFd, time::Duration};

use acp_base::{Change, Code, Failure, Party};
use acp_io_varlink::{HeldMax, OutgoingReply, ReadError};
use acp_wire_api::error;
use tokio::time::timeout;

use super::CALL_BYTES_MAX;

/// Time limit for sending such an error.
pub(super) const REFUSAL_TIMEOUT: Duration = Duration::from_secs(1);

/// Sends an error on a connection that was not accepted.
pub(super) async fn refuse(socket: OwnedFd, failure: Failure) {
    let Ok((_reader, mut writer)) = acp_io_varlink::split(socket, CALL_BYTES_MAX, None) else { return };
    let parameters = error::parameters(&failure);
    let name = error::error_name(failure.code);
    let reply = OutgoingReply { error: Some(&name), parameters: &parameters, continues: false, trace: None };
    if timeout(REFUSAL_TIMEOUT, writer.send(&reply, &[])).await.is_err() {
        tracing::debug!("the caller did not read the reason for the rejection");
    }
}

/// Returns the error to send after a message could not be read; `None` if the connection is closed.
pub(super) fn unreadable(error: &ReadError) -> Option<Failure> {
    let (code, text) = match error {
        ReadError::Closed | ReadError::Io(_) => return None,
        ReadError::TooSlow => (Code::DeadlineExceeded, error.to_string()),
        ReadError::TooManyDescriptors => (Code::ResourceExhausted, error.to_string()),
        ReadError::TooLarge(max) => {
            (Code::ResourceExhausted, format!("the message is larger than {max} bytes, the maximum"))
        }
        ReadError::Malformed(_) => return Some(Failure::invalid(error.to_string())),
    };
    Some(Failure::new(code, text).responsible(Party::Caller))
}

/// Returns the error for the connection that is closed because the memory limit is exceeded.
pub(super) fn holds_too_much(max: HeldMax) -> Failure {
    let HeldMax { uid_bytes, total_bytes } = max;
    let text = format!(
        "unfinished messages, calls and unread replies use more than {uid_bytes} bytes for this user or {total_bytes} \
         for all users: this connection uses the most and is closed"
    );
    Failure::new(Code::ResourceExhausted, text).responsible(Party::Caller)
}

pub(super) fn too_late(method: &str) -> Failure {
    Failure::new(Code::DeadlineExceeded, format!("{method} did not finish in time")).changed(Change::Unknown)
}
