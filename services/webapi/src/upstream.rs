//! Client for the node's API. Each request uses its own connection to the Unix socket, with the API key of the session.

use std::path::{Path, PathBuf};

use acp_base::{Code, Failure};
use acp_io_daemon::Tasks;
use axum::{
    body::{Body, Bytes, to_bytes},
    http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, header},
};
use hyper::{body::Incoming, client::conn::http1::handshake};
use hyper_util::rt::TokioIo;
use serde_json::json;
use tokio::{net::UnixStream, time::timeout};

use crate::{
    limits::{ANSWER_BYTES_MAX, IDENTIFY_TIMEOUT},
    session::Key,
};

/// Socket of the API in the run directory.
const SOCKET: &str = "http.sock";

/// Header with the address of the client.
pub(crate) const FORWARDED_FOR: &str = "x-forwarded-for";

/// The node's API.
#[derive(Debug)]
pub(crate) struct Upstream {
    socket: PathBuf,
    tasks: Tasks,
}

impl Upstream {
    pub(crate) fn new(run: &Path, tasks: Tasks) -> Self {
        Self { socket: run.join(SOCKET), tasks }
    }

    /// Forwards a request, and returns as soon as the head of the answer has arrived.
    ///
    /// # Errors
    ///
    /// `Unavailable` if the API does not answer. If it could not be reached, nothing was changed.
    pub(crate) async fn ask(
        &self,
        key: &Key,
        method: Method,
        path: &str,
        headers: HeaderMap,
        body: Bytes,
    ) -> Result<Response<Incoming>, Failure> {
        let away =
            |error: &dyn std::fmt::Display| Failure::unavailable(format!("this node's API does not answer: {error}"));
        let stream = UnixStream::connect(&self.socket).await.map_err(|error| away(&error))?;
        let (mut sender, connection) = handshake(TokioIo::new(stream)).await.map_err(|error| away(&error))?;
        self.tasks.spawn("API connection", async move {
            if let Err(error) = connection.await {
                tracing::debug!(%error, "a connection to the API was interrupted");
            }
        });
        let mut request = Request::new(Body::from(body));
        *request.method_mut() = method;
        *request.uri_mut() = path.parse().map_err(|error| Failure::invalid(format!("path: {error}")))?;
        *request.headers_mut() = headers;
        let authorization = HeaderValue::try_from(format!("Bearer {}", key.secret()));
        let mut authorization = authorization.map_err(|_odd| Failure::new(Code::PermissionDenied, "that is no key"))?;
        authorization.set_sensitive(true);
        request.headers_mut().insert(header::AUTHORIZATION, authorization);
        request.headers_mut().insert(header::HOST, HeaderValue::from_static("localhost"));
        request.headers_mut().entry(header::CONTENT_TYPE).or_insert(HeaderValue::from_static("application/json"));
        if let Some(from) = key.from.and_then(|from| HeaderValue::try_from(from.to_string()).ok()) {
            request.headers_mut().insert(FORWARDED_FOR, from);
        }
        sender.send_request(request).await.map_err(|error| away(&error))
    }

    /// Returns the owner of an API key, or the reason why the key is invalid.
    pub(crate) async fn identify(&self, key: &Key) -> Response<Body> {
        let asking = async {
            let answer = self.ask(key, Method::GET, "/v1/self", HeaderMap::new(), Bytes::new()).await?;
            let (parts, body) = answer.into_parts();
            Ok::<_, Failure>((parts, whole(body).await?))
        };
        match timeout(IDENTIFY_TIMEOUT, asking).await {
            Ok(Ok((parts, body))) => {
                let mut response = Response::new(Body::from(body));
                *response.status_mut() = parts.status;
                if let Some(kind) = parts.headers.get(header::CONTENT_TYPE) {
                    response.headers_mut().insert(header::CONTENT_TYPE, kind.clone());
                }
                response
            }
            Ok(Err(failure)) => problem(&failure),
            Err(_late) => problem(&Failure::unavailable("this node's API takes too long to answer")),
        }
    }
}

/// Returns the complete answer if it is not too long.
pub(crate) async fn whole(body: Incoming) -> Result<Bytes, Failure> {
    let cut = |error| Failure::unavailable(format!("the API's answer could not be read: {error}"));
    to_bytes(Body::new(body), ANSWER_BYTES_MAX).await.map_err(cut)
}

/// Returns a problem document for an error of this server, in the same format as in the API.
pub(crate) fn described(failure: &Failure) -> serde_json::Value {
    let (status, kind) = (status_of(failure), failure.code.name());
    json!({ "type": format!("urn:acp:error:{kind}"), "title": kind, "status": status.as_u16(), "detail": failure.message, "code": kind })
}

pub(crate) fn status_of(failure: &Failure) -> StatusCode {
    match failure.code {
        Code::InvalidArgument => StatusCode::BAD_REQUEST,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::FailedPrecondition => StatusCode::CONFLICT,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        _other => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

/// Returns the same document as an answer.
pub(crate) fn problem(failure: &Failure) -> Response<Body> {
    problem_with(status_of(failure), failure)
}

/// Does the same with another status.
pub(crate) fn problem_with(status: StatusCode, failure: &Failure) -> Response<Body> {
    let mut document = described(failure);
    document["status"] = status.as_u16().into();
    let mut response = Response::new(Body::from(document.to_string()));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/problem+json"));
    response
}
