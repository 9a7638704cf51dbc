//! Messages of programs on other hosts, which have an API key but no session. Each request or frame is forwarded to the
//! node's API.

use std::sync::Arc;

use acp_base::{Code, Failure};
use axum::{
    body::{Body, Bytes, to_bytes},
    extract::{
        FromRequestParts as _, WebSocketUpgrade,
        ws::{Message, WebSocket},
    },
    http::{HeaderMap, Method, Response, StatusCode, header, request::Parts},
    response::IntoResponse as _,
};
use tokio::time::timeout;

use crate::{
    app::App,
    limits::{BODY_TIMEOUT, MESSAGES_BYTES_MAX, SEND_TIMEOUT, WRITE_TIMEOUT},
    routes::client_address,
    session::Key,
    upstream::{described, problem, problem_with, whole},
};

/// Path for messages, here and in the API.
pub(crate) const PATH: &str = "/v1/messages";

/// Forwards a body of at most `bytes_max` bytes to the API without changes.
pub(crate) async fn pass_on(app: &App, key: &Key, path: &str, body: Body, bytes_max: usize) -> Response<Body> {
    let Some(body) = read(body, bytes_max).await else {
        let failure = Failure::invalid(format!("the body did not come in time, or has more than {bytes_max} bytes"));
        return problem(&failure);
    };
    match send(app, key, path, body).await {
        Ok(answer) => answer.map(Body::from),
        Err(failure) => problem(&failure),
    }
}

/// Reads a body, within the limits of size and time, because anyone can send one.
pub(crate) async fn read(body: Body, bytes_max: usize) -> Option<Bytes> {
    timeout(BODY_TIMEOUT, to_bytes(body, bytes_max)).await.ok()?.ok()
}

/// Accepts messages over a WebSocket. Each text or binary frame contains one message or a list. It is answered with a
/// text frame when the messages are on disk.
pub(crate) async fn open(app: &Arc<App>, parts: &mut Parts) -> Response<Body> {
    let Some(key) = key(parts) else { return unauthenticated("send") };
    let known = app.upstream.identify(&key).await;
    // A key with the scope `send` may not read its own identity, but this answer shows that the key is valid.
    if !matches!(known.status(), StatusCode::OK | StatusCode::FORBIDDEN) {
        return known;
    }
    match WebSocketUpgrade::from_request_parts(parts, &()).await {
        Ok(upgrade) => {
            let app = Arc::clone(app);
            let upgrade = upgrade.max_message_size(MESSAGES_BYTES_MAX).max_frame_size(MESSAGES_BYTES_MAX);
            upgrade.on_upgrade(move |socket| serve_socket(app, key, socket))
        }
        Err(rejection) => rejection.into_response(),
    }
}

async fn serve_socket(app: Arc<App>, key: Key, mut socket: WebSocket) {
    loop {
        let received = tokio::select! {
            () = app.drain.cancelled() => return,
            received = socket.recv() => received,
        };
        let messages = match received {
            Some(Ok(Message::Text(text))) => Bytes::from(text),
            Some(Ok(Message::Binary(bytes))) => bytes,
            Some(Ok(Message::Ping(_) | Message::Pong(_))) => continue,
            Some(Ok(Message::Close(_)) | Err(_)) | None => return,
        };
        let answer = match send(&app, &key, PATH, messages).await {
            Ok(answer) => String::from_utf8_lossy(answer.body()).into_owned(),
            Err(failure) => described(&failure).to_string(),
        };
        if !matches!(timeout(WRITE_TIMEOUT, socket.send(Message::Text(answer.into()))).await, Ok(Ok(()))) {
            return;
        }
    }
}

/// Forwards messages. Returns the answer of the API with the headers that the sender needs.
async fn send(app: &App, key: &Key, path: &str, body: Bytes) -> Result<Response<Bytes>, Failure> {
    let asking = async {
        let (parts, body) = app.upstream.ask(key, Method::POST, path, HeaderMap::new(), body).await?.into_parts();
        let mut answer = Response::new(whole(body).await?);
        *answer.status_mut() = parts.status;
        for name in [header::CONTENT_TYPE, header::RETRY_AFTER] {
            if let Some(value) = parts.headers.get(&name) {
                answer.headers_mut().insert(name, value.clone());
            }
        }
        Ok(answer)
    };
    let late = |_elapsed| Err(Failure::unavailable("this node's API takes too long: send it again"));
    timeout(SEND_TIMEOUT, asking).await.unwrap_or_else(late)
}

/// Returns the API key in the header of a request.
pub(crate) fn key(parts: &Parts) -> Option<Key> {
    let (scheme, secret) = parts.headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("Bearer").then(|| Key::new(secret.trim()).presented_by(client_address(parts)))
}

/// Returns the answer for a request without an API key. The key needs this scope.
pub(crate) fn unauthenticated(scope: &str) -> Response<Body> {
    let make = format!("to create a key: acpctl key create NAME --scope {scope}");
    let text = format!("send the header Authorization: Bearer acpk....; {make}");
    problem_with(StatusCode::UNAUTHORIZED, &Failure::new(Code::PermissionDenied, text))
}
