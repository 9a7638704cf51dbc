//! Forwards REST requests of programs to the node's API, which checks their keys.

use std::sync::Arc;

use acp_base::Failure;
use axum::{
    body::Body,
    http::{HeaderMap, Response, header, request::Parts},
};
use futures_util::StreamExt as _;

use crate::{app::App, limits::PART_BYTES_MAX, messages, routes::signed_in, session::Key, upstream::problem};

/// Headers that are forwarded to the API. The others concern this connection or a browser.
const HEADERS: [&str; 8] = [
    "accept",
    "content-type",
    "idempotency-key",
    "if-match",
    "if-none-match",
    "last-event-id",
    "x-request-id",
    "x-request-timeout",
];

/// The only path that needs no key. Generators of clients read it.
const DOCUMENT: &str = "/v1/openapi.json";

/// The only path for which a browser's session counts. Its WebSocket would transfer the file as text.
const SUPPORT_BUNDLE: &str = "/v1/support-bundle";

/// Returns whether a path belongs to the API, so that it is never answered with a web page.
pub(crate) fn is_api(path: &str) -> bool {
    path == "/v1" || path == "/metrics" || path.starts_with("/v1/")
}

/// Forwards a request, and streams the response.
pub(crate) async fn forward(app: &Arc<App>, parts: &Parts, body: Body) -> Response<Body> {
    let other_key = || match parts.uri.path() {
        DOCUMENT => Some(Key::new("none")),
        SUPPORT_BUNDLE => signed_in(app, parts).map(|(_secret, key)| key),
        _other => None,
    };
    let Some(key) = messages::key(parts).or_else(other_key) else {
        return messages::unauthenticated(if parts.uri.path() == messages::PATH { "send" } else { "read" });
    };
    let Some(body) = messages::read(body, PART_BYTES_MAX).await else {
        return problem(&Failure::invalid(format!(
            "the body did not come in time, or has more than {PART_BYTES_MAX} bytes"
        )));
    };
    let wanted = parts.headers.iter().filter(|(name, _value)| HEADERS.contains(&name.as_str()));
    let headers: HeaderMap = wanted.map(|(name, value)| (name.clone(), value.clone())).collect();
    let path = parts.uri.path_and_query().map_or("/", |path| path.as_str());
    match app.upstream.ask(&key, parts.method.clone(), path, headers, body).await {
        Ok(mut response) => {
            response.headers_mut().remove(header::CONNECTION);
            response.headers_mut().remove(header::TRANSFER_ENCODING);
            let drain = app.drain.clone().cancelled_owned();
            response.map(|body| Body::from_stream(Body::new(body).into_data_stream().take_until(drain)))
        }
        Err(failure) => problem(&failure),
    }
}
