//! A connection to one socket, which carries one call at a time.

use std::{io, path::Path, time::Duration};

use acp_base::{Change, Code, Failure};
use acp_io_platform::{AsFd, OwnedFd};
use acp_io_varlink::{CallContext, IncomingReply, OutgoingCall, ReadError, Reader, Trace, UpgradedStream, Writer};
use acp_wire_api::{Flavor, Method, agent::Hop, error};
use serde_json::value::RawValue;
use tokio::time::Instant;

use crate::{
    backoff::Backoff,
    verb::{Verb, written},
};

/// Maximum size of a reply, in bytes. Services send lists in batches far below this size. The limit protects the
/// caller's memory from a faulty peer.
pub(crate) const REPLY_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Delays between attempts to connect. If a socket is missing or refuses connections, its service is probably starting.
const CONNECT_PAUSE_MIN: Duration = Duration::from_millis(2);
const CONNECT_PAUSE_MAX: Duration = Duration::from_millis(100);

/// A connection that carries one call after the other.
#[derive(Debug)]
pub struct Conversation {
    reader: Reader,
    writer: Writer,
    /// Name of the peer in messages, like `cluster`.
    peer: String,
    /// Path to the peer, if agents forward the connection. Such a connection cannot carry file descriptors.
    pub(crate) way: Option<Vec<Hop>>,
    /// Trace data in the last reply.
    pub(crate) trace: Option<Trace<'static>>,
}

/// Error of a call. It says how far the call got before it failed.
#[derive(Debug)]
pub(crate) enum CallError {
    /// The call did not reach the peer.
    NotSent(Failure),
    /// The connection failed after the call was sent. The peer may have executed it.
    Lost(Failure),
    /// The peer replied with an error or with invalid data.
    Answered(Failure),
}

impl CallError {
    /// Returns whether the peer closed the connection before the call was sent. In this case, the next process at the
    /// socket can receive the call.
    pub(crate) fn is_unheard(&self) -> bool {
        matches!(self, Self::NotSent(failure) if failure.code == Code::Unavailable)
    }

    /// Converts the error to a failure. A read-only call never changes anything, even if its reply was lost.
    pub(crate) fn into_failure(self, verb: Verb) -> Failure {
        match self {
            Self::Lost(failure) if !verb.is_question => failure.changed(Change::Unknown),
            Self::NotSent(failure) | Self::Answered(failure) | Self::Lost(failure) => failure,
        }
    }
}

impl Conversation {
    /// Connects to the socket at `path`. If no process listens there, tries again until `deadline`.
    pub async fn connect(path: &Path, peer: &str, deadline: Instant) -> Result<Self, Failure> {
        let mut pause = Backoff::new(CONNECT_PAUSE_MIN, CONNECT_PAUSE_MAX);
        loop {
            let error = match acp_io_varlink::connect(path, REPLY_BYTES_MAX) {
                Ok((reader, writer)) => {
                    return Ok(Self { reader, writer, peer: peer.to_owned(), way: None, trace: None });
                }
                Err(error) => error,
            };
            if !is_starting(&error) || !pause.until(deadline).await {
                return Err(connect_failure(path, peer, &error));
            }
        }
    }

    /// Uses a connected socket.
    pub(crate) fn over(socket: OwnedFd) -> Result<Self, Failure> {
        let prepared = socket2::SockRef::from(&socket).set_nonblocking(true);
        let halves = prepared.and_then(|()| acp_io_varlink::split(socket, REPLY_BYTES_MAX, None));
        let (reader, writer) = halves.map_err(|error| Failure::internal(format!("cannot use a socket: {error}")))?;
        Ok(Self { reader, writer, peer: String::new(), way: None, trace: None })
    }

    /// Returns the connection after its agent has connected it to `peer`. Data that was already received is kept.
    pub(crate) fn carried(self, peer: String, way: Vec<Hop>) -> Self {
        Self { peer, way: Some(way), trace: None, ..self }
    }

    /// Returns whether agents forward the connection.
    pub(crate) const fn is_carried(&self) -> bool {
        self.way.is_some()
    }

    /// Returns whether the peer is still connected and has not sent anything unexpected. Does not wait.
    pub(crate) fn is_idle(&mut self) -> bool {
        self.reader.is_idle()
    }

    /// Returns the name of the peer in messages.
    pub(crate) fn peer(&self) -> &str {
        &self.peer
    }

    /// Waits until the peer closes the connection.
    pub async fn closed(&self) {
        self.reader.closed().await;
    }

    /// Sends a call and waits for its reply. After any error that is not a reply from the peer, the conversation can no
    /// longer be used.
    pub async fn call<M: Method>(&mut self, request: &M::Request, context: CallContext) -> Result<M::Reply, Failure> {
        let exchanged = self.exchange::<M>(request, &[], context).await;
        exchanged.map(|(reply, _fds)| reply).map_err(|error| error.into_failure(Verb::of::<M>()))
    }

    pub(crate) async fn exchange<M: Method>(
        &mut self,
        request: &M::Request,
        fds: &[OwnedFd],
        context: CallContext,
    ) -> Result<(M::Reply, Vec<OwnedFd>), CallError> {
        let verb = Verb::of::<M>();
        let request = written(verb, M::write_request(request)).map_err(CallError::NotSent)?;
        let (reply, fds) = self.exchange_written(verb, &request, fds, context).await?;
        Ok((read(verb, &reply, M::read_reply).map_err(CallError::Answered)?, fds))
    }

    pub(crate) async fn exchange_written(
        &mut self,
        verb: Verb,
        request: &RawValue,
        fds: &[OwnedFd],
        context: CallContext,
    ) -> Result<(IncomingReply, Vec<OwnedFd>), CallError> {
        self.send(verb, request, fds, context, false).await?;
        self.receive().await
    }

    pub(crate) async fn send(
        &mut self,
        verb: Verb,
        request: &RawValue,
        fds: &[OwnedFd],
        context: CallContext,
        more: bool,
    ) -> Result<(), CallError> {
        if self.is_carried() && !fds.is_empty() {
            let text = format!("{} takes a file descriptor, which cannot be passed to another node", verb.name);
            return Err(CallError::NotSent(Failure::precondition(text)));
        }
        let upgrade = verb.flavor == Flavor::Upgrade;
        let call = OutgoingCall { method: verb.name, parameters: &request, more, upgrade, context: Some(context) };
        let fds: Vec<_> = fds.iter().map(AsFd::as_fd).collect();
        let sent = self.writer.send(&call, &fds).await;
        sent.map_err(|error| CallError::NotSent(Failure::unavailable(format!("cannot call {}: {error}", self.peer))))
    }

    pub(crate) async fn receive(&mut self) -> Result<(IncomingReply, Vec<OwnedFd>), CallError> {
        let received = self.reader.reply().await.map_err(|error| {
            let code = match error {
                ReadError::Closed | ReadError::TooSlow | ReadError::Io(_) => Code::Unavailable,
                ReadError::TooLarge(_) | ReadError::TooManyDescriptors | ReadError::Malformed(_) => Code::Internal,
            };
            CallError::Lost(Failure::new(code, format!("{} did not answer: {error}", self.peer)))
        });
        let (mut reply, fds) = received?;
        self.trace = reply.trace.take();
        Ok((reply, fds))
    }

    pub(crate) fn into_upgraded(self) -> UpgradedStream {
        self.reader.into_upgraded(self.writer)
    }
}

/// Parses the reply of the peer.
pub(crate) fn read<T>(
    verb: Verb,
    reply: &IncomingReply,
    parse: fn(&str) -> serde_json::Result<T>,
) -> Result<T, Failure> {
    parse(text(reply)?).map_err(|error| unreadable(verb, &error))
}

/// Returns the parameters of the reply, or the error in it.
fn text(reply: &IncomingReply) -> Result<&str, Failure> {
    refusal(reply).map_or_else(|| Ok(parameters(reply)), Err)
}

fn parameters(reply: &IncomingReply) -> &str {
    reply.parameters.as_ref().map_or("{}", |parameters| parameters.get())
}

/// Returns the error in the reply, if there is one.
pub(crate) fn refusal(reply: &IncomingReply) -> Option<Failure> {
    let name = reply.error.as_ref()?;
    Some(error::to_failure(name, &serde_json::from_str(parameters(reply)).unwrap_or_default()))
}

fn unreadable(verb: Verb, error: &serde_json::Error) -> Failure {
    Failure::internal(format!("cannot read the reply of {}: {error}", verb.name))
}

fn is_starting(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused | io::ErrorKind::WouldBlock)
}

fn connect_failure(path: &Path, peer: &str, error: &io::Error) -> Failure {
    match error.kind() {
        io::ErrorKind::PermissionDenied => Failure::new(
            Code::PermissionDenied,
            format!(
                "permission denied for {}: run the command as root, or as a member of the socket's group",
                path.display()
            ),
        ),
        io::ErrorKind::NotFound => Failure::unavailable(format!(
            "{peer} is not running: there is no socket {}; is the node up, and is this its run directory?",
            path.display()
        )),
        _ => Failure::unavailable(format!("{peer} does not answer at {}: {error}", path.display())),
    }
}
