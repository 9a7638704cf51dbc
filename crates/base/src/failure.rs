//! Common error type of all operations.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::Remedy;

/// Error code. The set is fixed and the same for all services, interfaces and exit codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Code {
    /// A parameter is missing, unknown, out of range, or has the wrong type.
    InvalidArgument,
    /// The object does not exist.
    NotFound,
    /// An object with this name, address or ID already exists.
    AlreadyExists,
    /// The state of the object does not allow the operation. The message contains the state and the remedy.
    FailedPrecondition,
    /// The caller was identified but does not have the permission.
    PermissionDenied,
    /// A limit was reached: memory, disk, connections or queue.
    ResourceExhausted,
    /// The deadline has passed before the operation was complete.
    DeadlineExceeded,
    /// A required service does not answer at the moment.
    Unavailable,
    /// Another writer has changed the object. Read it again and repeat the change.
    Conflict,
    /// The operation was cancelled.
    Cancelled,
    /// The change was stored as a proposal, and a person has to approve it.
    ApprovalRequired,
    /// The method, feature or format is not supported.
    Unimplemented,
    /// Stored data is corrupted.
    DataLoss,
    /// A bug in ACP.
    Internal,
}

impl Code {
    /// All codes, in the order of their exit codes.
    pub const ALL: [Self; 14] = [
        Self::InvalidArgument,
        Self::NotFound,
        Self::AlreadyExists,
        Self::FailedPrecondition,
        Self::PermissionDenied,
        Self::ResourceExhausted,
        Self::DeadlineExceeded,
        Self::Unavailable,
        Self::Conflict,
        Self::Cancelled,
        Self::ApprovalRequired,
        Self::Unimplemented,
        Self::DataLoss,
        Self::Internal,
    ];

    /// Returns the name of the code. It is the last part of its Varlink error `acp.error.<name>`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::InvalidArgument => "InvalidArgument",
            Self::NotFound => "NotFound",
            Self::AlreadyExists => "AlreadyExists",
            Self::FailedPrecondition => "FailedPrecondition",
            Self::PermissionDenied => "PermissionDenied",
            Self::ResourceExhausted => "ResourceExhausted",
            Self::DeadlineExceeded => "DeadlineExceeded",
            Self::Unavailable => "Unavailable",
            Self::Conflict => "Conflict",
            Self::Cancelled => "Cancelled",
            Self::ApprovalRequired => "ApprovalRequired",
            Self::Unimplemented => "Unimplemented",
            Self::DataLoss => "DataLoss",
            Self::Internal => "Internal",
        }
    }

    /// Returns the code with this name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|code| code.name() == name)
    }

    /// Returns the exit status of `acpctl` for this error. It is part of the public interface: 64 if the caller must
    /// correct the command line, 75 if the error may be temporary, and a separate status for each other code.
    pub const fn exit_status(self) -> u8 {
        match self {
            Self::InvalidArgument | Self::Unimplemented => 64,
            Self::NotFound => 2,
            Self::AlreadyExists => 3,
            Self::FailedPrecondition => 4,
            Self::PermissionDenied => 77,
            Self::ResourceExhausted => 5,
            Self::DeadlineExceeded => 6,
            Self::Unavailable => 75,
            Self::Conflict => 7,
            Self::Cancelled => 8,
            Self::ApprovalRequired => 9,
            Self::DataLoss => 74,
            Self::Internal => 70,
        }
    }
}

/// Party that must act so that the operation can succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Party {
    /// The caller: the call is wrong.
    Caller,
    /// The operator: the host or the cluster lacks something.
    Operator,
    /// Nobody: the problem may be temporary.
    Transient,
    /// The developers of ACP: it is a bug.
    Acp,
}

/// Whether the operation has changed anything before it failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    /// Nothing was changed.
    None,
    /// Something was changed and stays changed. The message says what.
    Partial,
    /// The effect is unknown, for example because the reply was lost.
    Unknown,
}

/// Whether the same call can succeed later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Retry {
    /// The call cannot succeed before something is corrected.
    Never,
    /// The call can succeed after a delay.
    Later,
}

/// Error of an operation: the problem, its reason and the remedy, as a sentence for people and as fields for programs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// Error code.
    pub code: Code,
    /// Message, a sentence or fragment: the problem, its reason and the remedy.
    pub message: String,
    /// Party that must act.
    pub responsible: Party,
    /// Whether anything was changed.
    pub changed: Change,
    /// Whether a retry can help.
    pub retry: Retry,
    /// Name of the operation that keeps the object busy, if this is why the call was rejected. Programs can evaluate
    /// it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub busy_with: Option<String>,
    /// Plan of the call that has ended with this error, as a `Plan` of the API.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<Box<serde_json::Value>>,
    /// JSON pointer to the field of the request that has caused the error, like `/spec/vm/firmware`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub field: Option<Box<str>>,
    /// Actions that remove the cause, repairs first.
    #[serde(default, skip_serializing_if = "<[_]>::is_empty")]
    pub remedies: Box<[Remedy]>,
}

impl Failure {
    /// Creates an error with this code, and with the usual values of `responsible` and `retry`. Nothing was changed.
    pub fn new(code: Code, message: impl Into<String>) -> Self {
        let (responsible, retry) = match code {
            Code::InvalidArgument
            | Code::NotFound
            | Code::AlreadyExists
            | Code::FailedPrecondition
            | Code::PermissionDenied => (Party::Caller, Retry::Never),
            Code::Unimplemented | Code::Cancelled | Code::ApprovalRequired => (Party::Caller, Retry::Never),
            Code::ResourceExhausted => (Party::Operator, Retry::Later),
            Code::DeadlineExceeded | Code::Unavailable | Code::Conflict => (Party::Transient, Retry::Later),
            Code::DataLoss => (Party::Operator, Retry::Never),
            Code::Internal => (Party::Acp, Retry::Never),
        };
        Self {
            code,
            message: message.into(),
            responsible,
            changed: Change::None,
            retry,
            busy_with: None,
            plan: None,
            field: None,
            remedies: Box::default(),
        }
    }

    /// Creates an error for an invalid call.
    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(Code::InvalidArgument, message)
    }

    /// Creates an error for an object that does not exist.
    pub fn not_found(message: impl Into<String>) -> Self {
        Self::new(Code::NotFound, message)
    }

    /// Creates an error for an operation that the current state does not allow.
    pub fn precondition(message: impl Into<String>) -> Self {
        Self::new(Code::FailedPrecondition, message)
    }

    /// Creates an error for a service that does not answer.
    pub fn unavailable(message: impl Into<String>) -> Self {
        Self::new(Code::Unavailable, message)
    }

    /// Creates an error for a bug in ACP.
    pub fn internal(message: impl Into<String>) -> Self {
        Self::new(Code::Internal, message)
    }

    /// Sets whether anything was changed.
    #[must_use]
    pub fn changed(mut self, changed: Change) -> Self {
        self.changed = changed;
        self
    }

    /// Sets the operation that keeps the object busy.
    #[must_use]
    pub fn busy_with(mut self, operation: &str) -> Self {
        self.busy_with = Some(operation.to_owned());
        self
    }

    /// Sets the actions that remove the cause. The message should name their commands, too.
    #[must_use]
    pub fn with_remedies(mut self, remedies: impl IntoIterator<Item = Remedy>) -> Self {
        self.remedies = remedies.into_iter().collect();
        self
    }

    /// Sets the party that must act.
    #[must_use]
    pub fn responsible(mut self, blame: Party) -> Self {
        self.responsible = blame;
        self
    }

    /// Adds the context to the message: `context: message`.
    #[must_use]
    pub fn context(mut self, context: impl fmt::Display) -> Self {
        self.message = format!("{context}: {}", self.message);
        self
    }

    /// Adds the subject to the message, unless the message already begins with it.
    #[must_use]
    pub fn about(self, subject: &str) -> Self {
        if self.message.starts_with(subject) { self } else { self.context(subject) }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Failure {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn code_names_round_trip() {
        for code in Code::ALL {
            assert_eq!(Code::from_name(code.name()), Some(code));
        }
        assert_eq!(Code::from_name("Nonsense"), None);
    }
}
