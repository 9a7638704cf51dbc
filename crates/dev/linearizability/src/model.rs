//! Model of a register: its operations and their effects.

use std::time::Duration;

/// Operation of a client with its result. Tests never write the same value twice to an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// Read with the returned value; `None` if the register did not exist.
    Read(Option<u64>),
    /// Create or overwrite with this value.
    Write(u64),
    /// Compare and swap. `done` is false if the register did not contain `from`.
    Swap {
        /// Expected value.
        from: u64,
        /// New value.
        to: u64,
        /// Whether the value was changed.
        done: bool,
    },
}

/// A call with its start and end, by the clock that all clients share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Operation {
    /// Number of the object.
    pub object: u64,
    /// Number of the client.
    pub client: u64,
    /// Operation and result. If the result is unknown, contains the result of a success.
    pub action: Action,
    /// Start time.
    pub begun: Duration,
    /// End time; `None` if the result is unknown.
    pub ended: Option<Duration>,
}

impl Action {
    /// Returns the value of the register after this operation; `None` if its result does not match the value before.
    pub(crate) fn step(self, held: Option<u64>) -> Option<Option<u64>> {
        match self {
            Self::Read(seen) => (seen == held).then_some(held),
            Self::Write(value) => Some(Some(value)),
            Self::Swap { from, to, done: true } => (held == Some(from)).then_some(Some(to)),
            Self::Swap { from, done: false, .. } => (held != Some(from)).then_some(held),
        }
    }

    /// Returns the value of the operation; for a change, the new one.
    pub const fn value(self) -> Option<u64> {
        match self {
            Self::Read(value) => value,
            Self::Write(value) | Self::Swap { to: value, .. } => Some(value),
        }
    }

    /// Returns the value that the operation has written.
    pub(crate) const fn written(self) -> Option<u64> {
        match self {
            Self::Write(value) | Self::Swap { to: value, done: true, .. } => Some(value),
            Self::Read(_) | Self::Swap { .. } => None,
        }
    }

    /// Returns the value that the operation has read.
    pub(crate) const fn found(self) -> Option<u64> {
        match self {
            Self::Read(found) => found,
            Self::Swap { from, done: true, .. } => Some(from),
            Self::Write(_) | Self::Swap { .. } => None,
        }
    }

    /// Returns whether this is a rejected swap.
    pub(crate) const fn is_refusal(self) -> bool {
        matches!(self, Self::Swap { done: false, .. })
    }
}
