//! The agent's own calls over an existing socket or stream.
//!
//! Not part of this module: finding a service, waiting for it, and retries.

use std::{io, path::Path, time::Duration};

use acp_base::{Change, Code, Failure};
use acp_io_daemon::Tasks;
use acp_io_node_link::splice;
use acp_io_varlink::{CallContext, IncomingReply, OutgoingCall, ReadError, Reader, UpgradedStream, Writer};
use acp_wire_api::{Method, error};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::UnixStream,
    time::timeout,
};

use crate::limits::HUB_ANSWER_BYTES_MAX;

/// A client on one connection.
#[derive(Debug)]
pub(crate) struct LocalCall {
    reader: Reader,
    writer: Writer,
    peer: String,
}

impl LocalCall {
    /// Uses a connected socket.
    pub(crate) fn on(stream: UnixStream, peer: &str) -> io::Result<Self> {
        let (reader, writer) = acp_io_varlink::split(stream.into_std()?.into(), HUB_ANSWER_BYTES_MAX, None)?;
        Ok(Self { reader, writer, peer: peer.to_owned() })
    }

    /// Connects to the socket at `path`.
    pub(crate) fn connect(path: &Path, peer: &str) -> io::Result<Self> {
        let (reader, writer) = acp_io_varlink::connect(path, HUB_ANSWER_BYTES_MAX)?;
        Ok(Self { reader, writer, peer: peer.to_owned() })
    }

    /// Uses a stream to another node, which ends with this value.
    pub(crate) fn over<S>(conversation: S, peer: &str, tasks: &Tasks) -> Result<Self, Failure>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let pair = UnixStream::pair().and_then(|(near, far)| Ok((Self::on(near, peer)?, far)));
        let (near, far) = pair.map_err(|error| Failure::unavailable(format!("cannot make a socket pair: {error}")))?;
        tasks.spawn("own conversation", async move {
            if let Err(error) = splice(far, conversation).await {
                tracing::debug!(%error, "a connection to the hub was interrupted");
            }
        });
        Ok(near)
    }

    /// Calls a method and waits for its reply, at most `limit`.
    pub(crate) async fn call<M: Method>(
        &mut self,
        request: &M::Request,
        id: &str,
        limit: Duration,
    ) -> Result<M::Reply, Failure> {
        let late = || {
            let text = format!("{} did not answer {} within {} ms", self.peer, M::NAME, limit.as_millis());
            Failure::new(Code::DeadlineExceeded, text).changed(Change::Unknown)
        };
        let late = late();
        let exchange = async {
            let deadline_ms = u64::try_from(limit.as_millis()).ok();
            let context = CallContext { id: id.to_owned(), deadline_ms, ..CallContext::default() };
            self.send::<M>(request, context, false).await?;
            self.next::<M>().await
        };
        timeout(limit, exchange).await.map_err(|_late| late)?
    }

    /// Calls a method with several replies. [`LocalCall::next`] returns them.
    pub(crate) async fn ask<M: Method>(&mut self, request: &M::Request) -> Result<(), Failure> {
        self.send::<M>(request, CallContext::default(), true).await
    }

    async fn send<M: Method>(&mut self, request: &M::Request, context: CallContext, more: bool) -> Result<(), Failure> {
        let call = OutgoingCall { method: M::NAME, parameters: request, more, upgrade: false, context: Some(context) };
        let sent = self.writer.send(&call, &[]).await;
        sent.map_err(|error| Failure::unavailable(format!("cannot call {}: {error}", self.peer)))
    }

    /// Returns all replies of a streaming method, which has to end within `limit`.
    pub(crate) async fn all<M: Method>(
        &mut self,
        request: &M::Request,
        limit: Duration,
    ) -> Result<Vec<M::Reply>, Failure> {
        let late = format!("{} did not finish {} within {} ms", self.peer, M::NAME, limit.as_millis());
        let collecting = async {
            self.ask::<M>(request).await?;
            let mut replies = Vec::new();
            loop {
                let (reply, continues) = self.next_of::<M>().await?;
                replies.push(reply);
                if !continues {
                    return Ok(replies);
                }
            }
        };
        timeout(limit, collecting).await.unwrap_or_else(|_late| Err(Failure::new(Code::DeadlineExceeded, late)))
    }

    /// Returns the next reply. Cancel-safe.
    pub(crate) async fn next<M: Method>(&mut self) -> Result<M::Reply, Failure> {
        self.next_of::<M>().await.map(|(reply, _continues)| reply)
    }

    /// Returns the next reply, and whether more follow. Cancel-safe.
    pub(crate) async fn next_of<M: Method>(&mut self) -> Result<(M::Reply, bool), Failure> {
        let received = self.reader.reply().await;
        let (reply, _fds) = received.map_err(|error| {
            let code = if matches!(error, ReadError::Closed | ReadError::Io(_) | ReadError::TooSlow) {
                Code::Unavailable
            } else {
                Code::Internal
            };
            Failure::new(code, format!("{} did not answer: {error}", self.peer)).changed(Change::Unknown)
        })?;
        Ok((read::<M>(&reply)?, reply.continues))
    }

    /// Returns the raw stream, starting with the data after the last reply.
    pub(crate) fn into_raw(self) -> UpgradedStream {
        self.reader.into_upgraded(self.writer)
    }
}

fn read<M: Method>(reply: &IncomingReply) -> Result<M::Reply, Failure> {
    let text = reply.parameters.as_ref().map_or("{}", |parameters| parameters.get());
    match &reply.error {
        Some(name) => Err(error::to_failure(name, &serde_json::from_str(text).unwrap_or_default())),
        None => serde_json::from_str(text)
            .map_err(|error| Failure::internal(format!("cannot read the reply of {}: {error}", M::NAME))),
    }
}
