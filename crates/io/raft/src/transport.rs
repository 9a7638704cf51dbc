//! Interface to the network between voters.

use std::{future::Future, pin::Pin, time::Duration};

use acp_base::Uid;

/// Error: a voter has not answered.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Unreachable(
    /// Reason for the log.
    pub String,
);

/// Sends a message to another voter and returns its answer, which is created by [`Raft::serve`](crate::Raft::serve)
/// there. Messages are opaque. The receiver identifies the sender by the connection. Messages may be lost, delayed or
/// reordered.
pub trait Transport: Send + Sync + 'static {
    /// Sends a message and waits up to `limit` for the answer. The future may be dropped at any time.
    ///
    /// # Errors
    /// [`Unreachable`] if there is no answer. It is unknown whether the message has arrived.
    fn call(
        &self,
        to: Uid,
        frame: Vec<u8>,
        limit: Duration,
    ) -> impl Future<Output = Result<Vec<u8>, Unreachable>> + Send;
}

type CallFuture<'a> = Pin<Box<dyn Future<Output = Result<Vec<u8>, Unreachable>> + Send + 'a>>;

/// Transport without its concrete type.
pub(crate) trait AnyTransport: Send + Sync + 'static {
    fn call(&self, to: Uid, frame: Vec<u8>, limit: Duration) -> CallFuture<'_>;
}

impl<T: Transport> AnyTransport for T {
    fn call(&self, to: Uid, frame: Vec<u8>, limit: Duration) -> CallFuture<'_> {
        Box::pin(Transport::call(self, to, frame, limit))
    }
}
