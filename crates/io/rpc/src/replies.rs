//! Stream of replies to a call.

use std::marker::PhantomData;

use acp_base::{Code, Failure};
use acp_io_platform::OwnedFd;
use acp_io_varlink::IncomingReply;
use acp_wire_api::Method;
use serde_json::value::RawValue;
use tokio::time::{Instant, timeout_at};

use crate::{
    CallTrace, Conversation, ServiceClient,
    backoff::Backoff,
    conversation::{CallError, read},
    service::{CallInProgress, RETRY_PAUSE_MAX, RETRY_PAUSE_MIN},
    trace::Sink,
    verb::Verb,
};

/// Stream of replies to a call.
#[derive(Debug)]
pub struct Replies<M> {
    written: WrittenReplies,
    method: PhantomData<fn() -> M>,
}

impl<M: Method> Replies<M> {
    pub(crate) const fn new(written: WrittenReplies) -> Self {
        Self { written, method: PhantomData }
    }

    /// Applies the deadline of the call to the whole stream. Use it for finite streams, like lists. Without it, the
    /// client waits forever for a peer that hangs, because a watch without changes looks the same.
    #[must_use]
    pub fn bounded(mut self) -> Self {
        self.written.bound = Some(self.written.begun.deadline);
        self
    }

    /// Returns the next reply; `None` after the last reply or an error. Cancel-safe.
    pub async fn next(&mut self) -> Option<Result<M::Reply, Failure>> {
        self.next_fds().await.map(|result| result.map(|(reply, _fds)| reply))
    }

    /// Returns the next reply with its file descriptors. Cancel-safe.
    pub async fn next_fds(&mut self) -> Option<Result<(M::Reply, Vec<OwnedFd>), Failure>> {
        let read = self
            .written
            .next()
            .await?
            .and_then(|(reply, fds)| Ok((read(self.written.verb, &reply, M::read_reply)?, fds)));
        self.written.over |= read.is_err();
        Some(read)
    }
}

/// Stream of replies that are not parsed yet.
#[derive(Debug)]
pub(crate) struct WrittenReplies {
    verb: Verb,
    conversation: Conversation,
    /// Service and request for a retry if the peer disconnects before the first reply. Only set for read-only calls.
    again: Option<(ServiceClient, Box<RawValue>)>,
    over: bool,
    begun: CallInProgress,
    /// Deadline of the whole stream, if there is one.
    bound: Option<Instant>,
    /// Receiver of the trace, which is reported with the first reply.
    sink: Option<Sink>,
}

impl WrittenReplies {
    pub(crate) const fn new(
        verb: Verb,
        conversation: Conversation,
        begun: CallInProgress,
        again: Option<(ServiceClient, Box<RawValue>)>,
        sink: Option<Sink>,
    ) -> Self {
        Self { verb, conversation, again, over: false, begun, bound: None, sink }
    }

    async fn next(&mut self) -> Option<Result<(IncomingReply, Vec<OwnedFd>), Failure>> {
        if self.over {
            return None;
        }
        let received = self.receive().await;
        self.over = received.as_ref().map_or(true, |(reply, _fds)| !reply.continues);
        Some(received)
    }

    async fn receive(&mut self) -> Result<(IncomingReply, Vec<OwnedFd>), Failure> {
        let mut pause = Backoff::new(RETRY_PAUSE_MIN, RETRY_PAUSE_MAX);
        let received = loop {
            let error = match self.receive_once().await {
                Ok(received) => break received,
                Err(error) => error,
            };
            let is_away = matches!(&error, CallError::Lost(failure) if failure.code == Code::Unavailable);
            match &self.again {
                Some((service, request)) if is_away && pause.until(self.begun.deadline).await => {
                    self.conversation = service.ask(self.verb, request, &[], self.begun).await?;
                }
                _ => return Err(error.into_failure(self.verb)),
            }
        };
        self.again = None;
        if let Some(sink) = self.sink.take() {
            sink.record(CallTrace::of(self.verb, self.begun, &mut self.conversation, false));
        }
        Ok(received)
    }

    async fn receive_once(&mut self) -> Result<(IncomingReply, Vec<OwnedFd>), CallError> {
        match self.bound {
            None => self.conversation.receive().await,
            Some(bound) => timeout_at(bound, self.conversation.receive()).await.unwrap_or_else(|_elapsed| {
                let text = format!("{} did not finish {} in time", self.conversation.peer(), self.verb.name);
                Err(CallError::Answered(Failure::new(Code::DeadlineExceeded, text)))
            }),
        }
    }
}
