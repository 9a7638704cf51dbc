//! Request handling: authentication, parameters, timeout and idempotency.

use std::{sync::Arc, time::Duration};

use acp_base::{Change, Code, Failure, Name, Retry};
use acp_wire_api::Scope;
use acp_wire_model::{
    Kind,
    resource::{conceal, has_secrets},
};
use axum::{
    body::{Body, Bytes},
    extract::{RawPathParams, rejection::RawPathParamsRejection},
    http::{HeaderMap, Request, StatusCode, Uri, header, request::Parts},
};
use futures_util::StreamExt as _;
use serde_json::{Map, Value};
use tokio::{
    sync::oneshot,
    time::{Instant, timeout, timeout_at},
};

use crate::{
    access::Identity,
    app::App,
    call::Call,
    idempotency::{BeginOutcome, Fingerprint, StoredResponse, Ticket},
    limits::{
        AFTER_MAX, ANSWER_BYTES_MAX, BODY_BYTES_MAX, BODY_TIMEOUT, DEADLINE_DEFAULT, EVENT_ID_MAX, IDEMPOTENCY_KEY_MAX,
        REQUEST_ID_MAX, TIMEOUT_MS_MAX,
    },
    metrics,
    operation::{Operation, Verb},
    parameter,
    problem::Refusal,
    response::{Content, JSON, Reply},
    routes::REQUEST_ID,
    serve::Connection,
};

/// Maximum length of an ETag: a version in quotes.
const IF_MATCH_MAX: usize = 32;

/// ID of a request: either the caller's, or a generated one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RequestId(Arc<str>);

impl RequestId {
    /// Returns the ID in the headers if it is valid. Otherwise generates one.
    pub(crate) fn of(headers: &HeaderMap) -> Self {
        visible(headers, &REQUEST_ID, REQUEST_ID_MAX).ok().flatten().map_or_else(Self::fresh, |id| Self(id.into()))
    }

    /// Generates a new ID.
    pub(crate) fn fresh() -> Self {
        Self(acp_io_daemon::new_uid().simple().into())
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}

/// Serves a request. The second value is whether the response is a stored one of an earlier request.
pub(crate) async fn serve(
    app: Arc<App>,
    operation: Arc<Operation>,
    path: Result<RawPathParams, RawPathParamsRejection>,
    request: Request<Body>,
) -> Result<(Reply, bool), Refusal> {
    let (parts, body) = request.into_parts();
    let id = parts.extensions.get::<RequestId>().cloned().unwrap_or_else(RequestId::fresh);
    // Report an invalid timeout only after the authentication.
    let (begun, limit) = (Instant::now(), time_limit(&parts.uri, &parts.headers));
    let until = begun + *limit.as_ref().unwrap_or(&DEADLINE_DEFAULT);
    let identity = match operation.scope {
        Some(_) => Some(app.authenticator.identify(&parts.headers, &id, until).await?),
        None => None,
    };
    limit?;
    let connection = identity.as_ref().and(parts.extensions.get::<Arc<Connection>>());
    let working = connection.map(Connection::work);
    let body = read_body(&operation, &parts.headers, body).await?;
    let call = Call { until, working, body, ..prepare(app, &operation, path, &parts, identity, &id)? };
    if call.body.is_empty() && operation.verb == Verb::Put {
        // Otherwise a forgotten body would reset every field, and detach all disks of a system.
        return Err(Failure::invalid("the body is missing: send the whole spec").into());
    }
    match idempotency_key(&operation, &parts.headers)? {
        Some(key) => once(operation, call, &key, &parts).await,
        None => execute(&operation, call).await.map(|reply| (reply, false)),
    }
}

/// Parses and validates the whole request. Unknown parameters are rejected.
fn prepare(
    app: Arc<App>,
    operation: &Operation,
    path: Result<RawPathParams, RawPathParamsRejection>,
    parts: &Parts,
    identity: Option<Arc<Identity>>,
    id: &RequestId,
) -> Result<Call, Refusal> {
    let path = path.map_err(|error| Failure::invalid(format!("the path: {error}")))?;
    let path: Vec<_> = path.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let query = read_query(operation, &parts.uri)?;
    let find = |values: &[(String, String)], name: &str| {
        values.iter().find(|(key, _)| key == name).map(|(_, value)| value.clone())
    };
    let named = if operation.is_of_node { find(&path, "node").or_else(|| find(&query, "node")) } else { None };
    let node: Option<Name> =
        named.map(|text| text.parse()).transpose().map_err(|error| Failure::invalid(format!("node: {error}")))?;
    let mut client = app.client.with_request_id(id.as_str()).on(node.as_ref());
    if let Some(identity) = &identity {
        let is_local = parts.extensions.get::<Arc<Connection>>().is_some_and(|connection| connection.is_local);
        let from = parts.headers.get("x-forwarded-for").filter(|_from| is_local);
        client = client.with_key_from(&identity.secret, from.and_then(|from| from.to_str().ok()?.parse().ok()));
    }
    let last_event_id = if operation.is_watch { visible(&parts.headers, "last-event-id", EVENT_ID_MAX)? } else { None };
    let if_version = if_match(operation, &parts.headers)?;
    let request_id = id.as_str().to_owned();
    let (until, working, body) = (Instant::now(), None, Bytes::new());
    Ok(Call { app, identity, working, client, node, until, request_id, path, query, if_version, last_event_id, body })
}

/// Returns the expected version of the object from the header If-Match. An invalid header is rejected, because ignoring
/// it could overwrite somebody else's change.
fn if_match(operation: &Operation, headers: &HeaderMap) -> Result<Option<u64>, Failure> {
    let Some(text) = visible(headers, header::IF_MATCH, IF_MATCH_MAX)? else { return Ok(None) };
    if !operation.query.iter().any(|parameter| parameter.name == parameter::IF_VERSION.name) {
        return Err(Failure::invalid("this operation does not support the header If-Match: leave it out"));
    }
    let version = text.strip_prefix('"').and_then(|text| text.strip_suffix('"')?.parse().ok());
    match version {
        Some(version) => Ok(Some(version)),
        None if text == "*" => Ok(None),
        None => Err(Failure::invalid(format!("If-Match: {text} is no ETag of an object, like \"26\""))),
    }
}

fn read_query(operation: &Operation, uri: &Uri) -> Result<Vec<(String, String)>, Failure> {
    let known = |name: &str| {
        operation.query.iter().any(|parameter| parameter.name == name) || (operation.is_of_node && name == "node")
    };
    let mut query: Vec<(String, String)> = Vec::new();
    for (name, value) in form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes()) {
        let shown: String = name.chars().take(64).collect();
        if !known(&name) {
            return Err(Failure::invalid(format!("this operation has no parameter {shown:?}")));
        }
        if query.iter().any(|(other, _)| *other == name) {
            return Err(Failure::invalid(format!("{shown} appears twice")));
        }
        if value.len() > AFTER_MAX {
            return Err(Failure::invalid(format!("{shown} is longer than {AFTER_MAX} bytes")));
        }
        query.push((name.into_owned(), value.into_owned()));
    }
    Ok(query)
}

/// Returns the timeout of the request from the query, the header, or the default.
fn time_limit(uri: &Uri, headers: &HeaderMap) -> Result<Duration, Failure> {
    let read = |name: &str, text: String| {
        let wanted = text.parse().ok().filter(|wanted| (1..=TIMEOUT_MS_MAX).contains(wanted));
        wanted.map(Duration::from_millis).ok_or_else(|| {
            let shown: String = text.chars().take(32).collect();
            Failure::invalid(format!(
                "{name}: {shown:?} is not a number of milliseconds between 1 and {TIMEOUT_MS_MAX}"
            ))
        })
    };
    let header = visible(headers, "x-request-timeout", 16)?.map(|text| read("x-request-timeout", text)).transpose()?;
    let mut query = form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes());
    let query = query.find(|(name, _)| name == "timeout_ms").map(|(_, text)| read("timeout_ms", text.into_owned()));
    let query = query.transpose()?;
    Ok(query.or(header).unwrap_or(DEADLINE_DEFAULT))
}

/// Returns a header of visible ASCII characters with a limited length.
fn visible(
    headers: &HeaderMap,
    name: impl header::AsHeaderName + std::fmt::Display,
    longest: usize,
) -> Result<Option<String>, Failure> {
    let label = name.to_string();
    let Some(value) = headers.get(name) else { return Ok(None) };
    let text = value
        .to_str()
        .ok()
        .filter(|text| (1..=longest).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic()));
    let text = text.ok_or_else(|| Failure::invalid(format!("{label}: 1 to {longest} visible ASCII characters")))?;
    Ok(Some(text.to_owned()))
}

async fn read_body(operation: &Operation, headers: &HeaderMap, body: Body) -> Result<Bytes, Refusal> {
    let bytes_max = operation.body.as_ref().map_or(BODY_BYTES_MAX, |body| body.bytes_max);
    let read = timeout(BODY_TIMEOUT, collect(body, bytes_max)).await;
    let body = read.unwrap_or_else(|_elapsed| Err(Refusal::too_slow()))?;
    if body.is_empty() {
        return Ok(body);
    }
    let Some(taken) = &operation.body else {
        // Accept an empty object, because many clients always send one.
        let is_bare = serde_json::from_slice::<Map<String, Value>>(&body).is_ok_and(|fields| fields.is_empty());
        return if is_bare { Ok(Bytes::new()) } else { Err(Failure::invalid("this operation takes no body").into()) };
    };
    let media_type = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let media_type = media_type.split(';').next().unwrap_or_default().trim();
    let takes = |known: &str| media_type.eq_ignore_ascii_case(known);
    let is_known = takes(JSON) || takes(taken.media_type) || taken.is_of_any_type;
    if is_known { Ok(body) } else { Err(Refusal::not_json()) }
}

async fn collect(body: Body, bytes_max: usize) -> Result<Bytes, Refusal> {
    let mut parts = body.into_data_stream();
    let mut whole = Vec::new();
    while let Some(part) = parts.next().await {
        let part = part.map_err(|error| Failure::invalid(format!("the body did not arrive completely: {error}")))?;
        if whole.len() + part.len() > bytes_max {
            return Err(Refusal::too_large(bytes_max));
        }
        whole.extend_from_slice(&part);
    }
    Ok(whole.into())
}

fn idempotency_key(operation: &Operation, headers: &HeaderMap) -> Result<Option<String>, Failure> {
    if operation.verb == Verb::Post { visible(headers, "idempotency-key", IDEMPOTENCY_KEY_MAX) } else { Ok(None) }
}

/// Executes a request within its timeout.
async fn execute(operation: &Operation, call: Call) -> Result<Reply, Refusal> {
    let (until, is_get, is_matching) = (call.until, operation.verb == Verb::Get, call.if_version.is_some());
    let (verb, path) = (operation.verb.name(), operation.path);
    let (key, id) = (call.identity.as_ref().map(Arc::clone), call.request_id.clone());
    let system = call.path::<Name>("name").ok().filter(|_| operation.path.starts_with("/systems/{name}"));
    let (acp, body) = (call.acp(), call.body.clone());
    let answer = async {
        match ((operation.handler)(call).await, system) {
            (Err(failure), Some(system)) => Err(acp.systems().explain(&system, failure).await),
            (answer, _) => answer,
        }
        .map_err(|failure| crate::problem::with_fields(failure, operation, &body))
    };
    let result = timeout_at(until, answer).await.unwrap_or_else(|_elapsed| {
        let changed = if is_get { Change::None } else { Change::Unknown };
        Err(Failure::new(Code::DeadlineExceeded, format!("{verb} {path} was not completed in time")).changed(changed))
    });
    // Do not log messages, which can arrive by the thousand.
    if !is_get && operation.scope != Some(Scope::Send) {
        let key = key.as_deref().map_or("", Identity::name);
        let code = result.as_ref().err().map_or("", |failure| failure.code.name());
        tracing::info!(key, verb, path, code, request = id, "request executed");
    }
    result.map_err(|failure| match failure.code {
        Code::Conflict if is_matching => Refusal::changed_meanwhile(failure),
        _ => failure.into(),
    })
}

/// Executes a request, or returns the stored response if it was executed before. The execution continues if the client
/// disconnects, so that the response is stored.
async fn once(operation: Arc<Operation>, call: Call, key: &str, parts: &Parts) -> Result<(Reply, bool), Refusal> {
    let owner = call.identity.as_ref().map_or(acp_base::Uid::from_u128(0), |identity| identity.uid());
    let ticket = Ticket::new(owner, key);
    let target = parts.uri.path_and_query().map_or("/", |target| target.as_str());
    let app = Arc::clone(&call.app);
    match app.answers.begin(ticket, Fingerprint::new(operation.verb.name(), target, &call.body)).await? {
        BeginOutcome::Answered(kept) => {
            metrics::replayed();
            return Ok((replayed(kept)?, true));
        }
        BeginOutcome::Fresh => {}
    }
    let (answered, is_answered) = oneshot::channel();
    let running = Arc::clone(&app);
    let id = call.request_id.clone();
    app.tasks.spawn("request with an idempotency key", async move {
        let result = execute(&operation, call).await;
        match kept(&operation, &result, &id) {
            Some(kept) => running.answers.end(ticket, kept).await,
            None => running.answers.forget(ticket).await,
        }
        // The client may have disconnected.
        drop(answered.send(result));
    });
    let result =
        is_answered.await.map_err(|_ended| Failure::unavailable("the API is ending").changed(Change::Unknown))?;
    result.map(|reply| (reply, false))
}

/// Returns the response to store. Returns `None` if nothing was changed and a retry can succeed.
fn kept(operation: &Operation, result: &Result<Reply, Refusal>, request_id: &str) -> Option<StoredResponse> {
    let (status, media_type, location, bytes) = match result {
        Ok(Reply { content: Content::Events(_), .. }) => return None,
        Ok(Reply { status, media_type, location, content: Content::Whole(bytes), .. }) => {
            (*status, *media_type, location.clone(), bytes.to_vec())
        }
        Err(refusal) if refusal.failure.changed == Change::None && refusal.failure.retry == Retry::Later => {
            return None;
        }
        Err(refusal) => {
            let problem = serde_json::to_vec(&refusal.to_problem(request_id)).unwrap_or_default();
            (refusal.status, crate::problem::MEDIA_TYPE, None, problem)
        }
    };
    let reason = if operation.is_secret && status.is_success() {
        "its response contained a secret, which is not stored: revoke the key or token and create a new one"
    } else if bytes.len() > ANSWER_BYTES_MAX {
        "its response was too large to be stored"
    } else {
        ""
    };
    let body = reason.is_empty().then(|| without_secrets(&bytes));
    Some(StoredResponse {
        status: status.as_u16(),
        media_type: media_type.to_owned(),
        location,
        body,
        reason: reason.to_owned(),
    })
}

/// Removes secrets from a response before it is stored.
fn without_secrets(body: &[u8]) -> String {
    let text = String::from_utf8_lossy(body).into_owned();
    let Ok(mut object) = serde_json::from_str::<Value>(&text) else { return text };
    let kind = object["kind"].as_str().and_then(|kind| kind.parse::<Kind>().ok());
    match kind {
        Some(kind) if has_secrets(kind, &object["spec"]) => {
            conceal(kind, &mut object["spec"]);
            object.to_string()
        }
        _nothing_to_hide => text,
    }
}

fn replayed(kept: StoredResponse) -> Result<Reply, Failure> {
    let status =
        StatusCode::from_u16(kept.status).map_err(|error| Failure::internal(format!("a kept answer: {error}")))?;
    let media_type = if kept.media_type == crate::problem::MEDIA_TYPE { crate::problem::MEDIA_TYPE } else { JSON };
    let content = Content::Whole(kept.body.unwrap_or_default().into());
    Ok(Reply { status, media_type, location: kept.location, version: None, content })
}
