//! Handles for users of a connection: one executes commands, one receives events.

use std::{os::fd::OwnedFd, sync::Arc, time::Duration};

use serde_json::Value;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, broadcast, mpsc, oneshot};

use crate::{
    codec::Event,
    error::{ErrorClass, ExecuteError},
};

/// Maximum number of concurrent commands. QEMU stops reading from a monitor with 8 queued commands
/// (`QMP_REQ_QUEUE_LEN_MAX`).
pub(crate) const IN_FLIGHT_MAX: usize = 8;

/// Maximum number of unread events. After that, the oldest events are lost, and the receiver is notified. QEMU sends
/// far fewer events between two reads of a healthy receiver.
pub(crate) const EVENTS_MAX: usize = 128;

/// Default time limit of a command. QEMU answers within microseconds, unless its main loop hangs.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);

/// Answer to a command: its result, or the class and description of the error.
pub(crate) type CommandResult = Result<Value, (ErrorClass, String)>;

/// A command on its way to the driver. The permit is released when the answer arrives, even if the caller no longer
/// waits for it.
#[derive(Debug)]
pub(crate) struct Request {
    pub(crate) command: String,
    pub(crate) arguments: Value,
    pub(crate) fd: Option<OwnedFd>,
    pub(crate) answer: oneshot::Sender<CommandResult>,
    pub(crate) permit: OwnedSemaphorePermit,
}

/// Executes commands. Clones share the connection, which is closed when the last one is dropped.
#[derive(Clone, Debug)]
pub struct Client {
    requests: mpsc::Sender<Request>,
    permits: Arc<Semaphore>,
    timeout: Duration,
}

impl Client {
    pub(crate) fn new() -> (Self, mpsc::Receiver<Request>) {
        let (requests, receiver) = mpsc::channel(IN_FLIGHT_MAX);
        (Self { requests, permits: Arc::new(Semaphore::new(IN_FLIGHT_MAX)), timeout: TIMEOUT_DEFAULT }, receiver)
    }

    /// Sets the time limit of each command. The limit includes the time in the queue.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Executes a command. `arguments` is an object, or null if there are none. If the future is dropped, the command
    /// is still executed.
    pub async fn execute(&self, command: &str, arguments: Value) -> Result<Value, ExecuteError> {
        self.execute_with(command, arguments, None).await
    }

    /// Executes a command with a file descriptor.
    pub async fn execute_with(
        &self,
        command: &str,
        arguments: Value,
        fd: Option<OwnedFd>,
    ) -> Result<Value, ExecuteError> {
        let length = arguments.to_string().len() + command.len();
        if length >= crate::MESSAGE_BYTES_MAX {
            return Err(ExecuteError::TooLong { command: command.to_owned(), bytes: length });
        }
        let answered = tokio::time::timeout(self.timeout, self.ask(command, arguments, fd)).await;
        answered
            .unwrap_or_else(|_elapsed| Err(ExecuteError::TimedOut { command: command.to_owned(), limit: self.timeout }))
    }

    async fn ask(&self, command: &str, arguments: Value, fd: Option<OwnedFd>) -> Result<Value, ExecuteError> {
        let closed = || ExecuteError::Closed { command: command.to_owned() };
        let permit = Arc::clone(&self.permits).acquire_owned().await.map_err(|_closed| closed())?;
        let (answer, receiver) = oneshot::channel();
        let request = Request { command: command.to_owned(), arguments, fd, answer, permit };
        self.requests.send(request).await.map_err(|_returned| closed())?;
        let answer = receiver.await.map_err(|_dropped| closed())?;
        answer.map_err(|(class, desc)| ExecuteError::Refused { command: command.to_owned(), class, desc })
    }
}

/// Result of [`Events::next`].
#[derive(Clone, Debug, PartialEq)]
pub enum Occurrence {
    /// An event.
    Event(Event),
    /// The receiver was too slow and has missed this number of events. Query the current state from QEMU.
    Missed(u64),
}

/// Stream of the events since the connection was opened.
#[derive(Debug)]
pub struct Events(pub(crate) broadcast::Receiver<Event>);

impl Events {
    /// Returns the next event; `None` when the connection is closed. Cancel-safe.
    pub async fn next(&mut self) -> Option<Occurrence> {
        match self.0.recv().await {
            Ok(event) => Some(Occurrence::Event(event)),
            Err(broadcast::error::RecvError::Lagged(count)) => Some(Occurrence::Missed(count)),
            Err(broadcast::error::RecvError::Closed) => None,
        }
    }
}
