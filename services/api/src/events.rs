//! Server-sent events, generated from the replies of a streaming method.

use acp_base::Failure;
use acp_io_rpc::Replies;
use acp_wire_api::Method;
use axum::{
    body::{Body, Bytes},
    http::StatusCode,
};
use futures_util::stream;
use serde::Serialize;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use utoipa::PartialSchema as _;

use crate::{
    call::Call,
    limits::{KEEP_ALIVE, REFUSAL_TIMEOUT},
    problem::Refusal,
    response::{ApiResponse, Content, Reply, ResponseSpec, Schemas},
    serve::BusyGuard,
    watches::Permit,
};

/// Media type of event streams.
const MEDIA_TYPE: &str = "text/event-stream";

/// Response with a stream of events.
#[derive(Debug)]
pub(crate) struct Events(Body);

/// Events in their text format.
#[derive(Debug, Default)]
pub(crate) struct EventText(String);

impl EventText {
    /// Adds an event. The data is JSON on one line, so it cannot contain a line break that would end the field.
    pub(crate) fn event<T: Serialize>(&mut self, name: &str, id: Option<&str>, data: &T) {
        let data =
            serde_json::to_string(data).unwrap_or_else(|error| format!("{{\"unwritable\":{:?}}}", error.to_string()));
        let id = id.map(|id| format!("id: {id}\n")).unwrap_or_default();
        self.0.push_str(&format!("event: {name}\n{id}data: {data}\n\n"));
    }

    fn into_bytes(self) -> Bytes {
        self.0.into()
    }
}

/// Converts a reply into events.
type Render<M> = fn(&<M as Method>::Reply, &mut EventText);

/// State of a running event stream.
struct EventStreamState<M: Method> {
    replies: Replies<M>,
    first: Option<M::Reply>,
    render: Render<M>,
    drain: CancellationToken,
    request_id: String,
    _permit: Permit,
    _working: Option<BusyGuard>,
    is_over: bool,
}

impl Events {
    /// Waits for the first reply before it starts the stream, so that an error becomes a response with the right
    /// status.
    pub(crate) async fn start<M: Method>(
        call: &Call,
        permit: Permit,
        mut replies: Replies<M>,
        render: Render<M>,
    ) -> Result<Self, Failure> {
        let first = first(&mut replies).await?;
        Ok(Self::from_replies(call, permit, replies, Some(first), render))
    }

    /// Same as [`Self::start`], for methods that only reply when there is news. Waits briefly for an error and then
    /// starts the stream.
    pub(crate) async fn start_quiet<M: Method>(
        call: &Call,
        permit: Permit,
        mut replies: Replies<M>,
        render: Render<M>,
    ) -> Result<Self, Failure> {
        let first = match timeout(REFUSAL_TIMEOUT, first(&mut replies)).await {
            Ok(first) => Some(first?),
            Err(_nothing_new) => None,
        };
        Ok(Self::from_replies(call, permit, replies, first, render))
    }

    fn from_replies<M: Method>(
        call: &Call,
        permit: Permit,
        replies: Replies<M>,
        first: Option<M::Reply>,
        render: Render<M>,
    ) -> Self {
        let telling = EventStreamState {
            replies,
            first,
            render,
            drain: call.app.drain.clone(),
            request_id: call.request_id.clone(),
            _permit: permit,
            _working: call.working.clone(),
            is_over: false,
        };
        Self(Body::from_stream(stream::unfold(telling, EventStreamState::next)))
    }
}

async fn first<M: Method>(replies: &mut Replies<M>) -> Result<M::Reply, Failure> {
    replies.next().await.unwrap_or_else(|| Err(Failure::unavailable("the watch ended at once")))
}

impl<M: Method> EventStreamState<M> {
    async fn next(mut self) -> Option<(Result<Bytes, !>, Self)> {
        if self.is_over {
            return None;
        }
        let reply = match self.first.take() {
            Some(first) => Some(Ok(first)),
            None => tokio::select! {
                () = self.drain.cancelled() => return None,
                news = timeout(KEEP_ALIVE, self.replies.next()) => match news {
                    Ok(news) => news,
                    Err(_silence) => return Some((Ok(Bytes::from_static(b": nothing new\n\n")), self)),
                },
            },
        };
        let mut out = EventText::default();
        match reply? {
            Ok(reply) => (self.render)(&reply, &mut out),
            Err(failure) => {
                self.is_over = true;
                out.event("problem", None, &Refusal::from(failure).to_problem(&self.request_id));
            }
        }
        Some((Ok(out.into_bytes()), self))
    }
}

impl ApiResponse for Events {
    fn possible() -> Vec<ResponseSpec> {
        let content = Some((MEDIA_TYPE, String::schema()));
        let about = "Server-sent events, with comments to keep the connection open. An event `problem` gives the \
            reason if the stream ends early.";
        vec![ResponseSpec { status: StatusCode::OK, about, content, has_location: false }]
    }

    fn schemas(_schemas: &mut Schemas) {}

    fn into_reply(self) -> Result<Reply, Failure> {
        Ok(Reply {
            status: StatusCode::OK,
            media_type: MEDIA_TYPE,
            location: None,
            version: None,
            content: Content::Events(self.0),
        })
    }
}
