//! Side of a link that accepts conversations.

use std::{future::Future, sync::Arc};

use acp_base::Failure;
use acp_io_daemon::Tasks;
use hyper::{
    Request, Response, StatusCode, body::Incoming, header::HeaderValue, server::conn::http2::Builder,
    service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use serde::Serialize;
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::sync::CancellationToken;

use crate::{
    Conversation, ConversationHeader, LinkError,
    conversation::{OutgoingBody, outgoing},
    conversation_header::HEADER,
    limits::{
        CHUNK_BYTES, CONVERSATIONS_MAX, HEADERS_BYTES_MAX, KEEPALIVE, LINK_WINDOW_BYTES, RESETS_MAX,
        STREAM_WINDOW_BYTES,
    },
    link::{ANSWER_HEADER, FAILURE_HEADER, TaskExecutor},
};

/// Handles the conversations that a peer opens.
pub trait Handler: Send + Sync + 'static {
    /// Prepared target of a conversation.
    type Target: Send + 'static;

    /// Checks an opening message, prepares the target, and returns the answer for the peer. The conversation starts
    /// only if this succeeds.
    fn open(&self, opening: ConversationHeader) -> impl Future<Output = Result<(Self::Target, Value), Failure>> + Send;

    /// Runs the conversation until it ends.
    fn run(&self, target: Self::Target, conversation: Conversation) -> impl Future<Output = ()> + Send;
}

/// Accepts conversations until the peer closes the link or the shutdown begins. Conversations that are open at that
/// time continue until they end.
pub async fn serve<S, H>(stream: S, handler: Arc<H>, tasks: Tasks, drain: CancellationToken) -> Result<(), LinkError>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    H: Handler,
{
    let mut builder = Builder::new(TaskExecutor(tasks.clone()));
    builder
        .timer(TokioTimer::new())
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(LINK_WINDOW_BYTES)
        .max_frame_size(u32::try_from(CHUNK_BYTES + 9).ok())
        .max_concurrent_streams(CONVERSATIONS_MAX)
        .max_header_list_size(HEADERS_BYTES_MAX)
        .max_pending_accept_reset_streams(RESETS_MAX)
        .max_local_error_reset_streams(RESETS_MAX)
        .keep_alive_interval(KEEPALIVE)
        .keep_alive_timeout(KEEPALIVE)
        .auto_date_header(false);
    let service = service_fn(move |request| {
        let (handler, tasks) = (handler.clone(), tasks.clone());
        async move { Ok::<_, !>(begin(request, handler, &tasks).await) }
    });
    let mut connection = std::pin::pin!(builder.serve_connection(TokioIo::new(stream), service));
    let ended = tokio::select! {
        ended = connection.as_mut() => ended,
        () = drain.cancelled() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    ended.map_err(|error| {
        tracing::debug!(%error, "a connection has ended");
        LinkError::Closed
    })
}

async fn begin<H: Handler>(request: Request<Incoming>, handler: Arc<H>, tasks: &Tasks) -> Response<OutgoingBody> {
    let opening = match request.headers().get(HEADER).map(|header| ConversationHeader::decode(header.as_bytes())) {
        Some(Ok(opening)) => opening,
        Some(Err(error)) => return denied(&Failure::invalid(format!("the opening message is invalid: {error}"))),
        None => return denied(&Failure::invalid(format!("the header {HEADER} is missing"))),
    };
    let (target, answer) = match handler.open(opening).await {
        Ok(taken) => taken,
        Err(failure) => return denied(&failure),
    };
    let (said, body) = outgoing();
    let conversation = Conversation::new(request.into_body(), said, None, Value::Null);
    tasks.spawn("conversation", async move { handler.run(target, conversation).await });
    let mut response = Response::new(body);
    if !answer.is_null() {
        add_json_header(&mut response, ANSWER_HEADER, &answer);
    }
    response
}

/// Adds a header with a JSON value.
fn add_json_header<T: Serialize>(response: &mut Response<OutgoingBody>, header: &'static str, what: &T) {
    let told = serde_json::to_vec(what).ok().and_then(|bytes| HeaderValue::from_bytes(&bytes).ok());
    response.headers_mut().extend(told.map(|value| (hyper::header::HeaderName::from_static(header), value)));
}

/// Creates the response for a rejected conversation.
fn denied(failure: &Failure) -> Response<OutgoingBody> {
    let mut response = Response::new(OutgoingBody::ended());
    *response.status_mut() = StatusCode::FORBIDDEN;
    add_json_header(&mut response, FAILURE_HEADER, failure);
    response
}
