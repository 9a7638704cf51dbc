//! Error responses in the format `application/problem+json` (RFC 9457).

use acp_base::{Change, Code, Failure, Party, Remedy, Retry};
use acp_wire_api::plan::Plan;
use acp_wire_model::{Kind, field_pointer::field_pointer, resource::KindInfo};
use axum::{
    body::Body,
    http::{HeaderValue, Response, StatusCode, header},
};
use serde::Serialize;
use serde_json::{Value, json};
use utoipa::ToSchema;

use crate::operation::{Operation, Verb};

/// Media type of all errors.
pub(crate) const MEDIA_TYPE: &str = "application/problem+json";

/// Problem details (RFC 9457) of a failed request.
#[derive(Clone, Debug, PartialEq, Serialize, ToSchema)]
pub(crate) struct ErrorBody {
    /// Type of the problem as a URI: `urn:acp:error:<type>`.
    #[serde(rename = "type")]
    kind: String,
    /// Short description of the type.
    title: &'static str,
    /// HTTP status of the response.
    status: u16,
    /// Error message: the failure, its reason, and the remedy.
    detail: String,
    /// Error code, as in `acp.error`.
    code: Code,
    /// Party that has to act.
    responsible: Party,
    /// Whether anything was changed.
    changed: Change,
    /// Whether repeating the request can help.
    retry: Retry,
    /// Operation that keeps the object busy, such as `leave` while a system is migrated; absent: the object is not busy.
    #[serde(skip_serializing_if = "Option::is_none")]
    busy_with: Option<String>,
    /// The plan with all obstacles, if they are why the request was refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    plan: Option<Plan>,
    /// JSON pointer to the field that has caused the error, like `/spec/vm/firmware`. Fields of a spec are below `/spec`, also if
    /// the body is only a spec or a patch.
    #[serde(skip_serializing_if = "Option::is_none")]
    field: Option<String>,
    /// Actions that remove the cause, repairs first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    remedies: Vec<Remedy>,
    /// ID of the request, as in all logs.
    request_id: String,
}

/// A rejected request: HTTP status and failure.
#[derive(Clone, Debug, PartialEq)]
pub struct Refusal {
    pub(crate) status: StatusCode,
    /// Last part of the problem's type URI.
    kind: &'static str,
    title: &'static str,
    pub(crate) failure: Box<Failure>,
}

impl From<Failure> for Refusal {
    fn from(failure: Failure) -> Self {
        let (status, title) = of(failure.code);
        Self { status, kind: failure.code.name(), title, failure: Box::new(failure) }
    }
}

/// Returns the HTTP status and the title of an error code.
pub(crate) const fn of(code: Code) -> (StatusCode, &'static str) {
    match code {
        Code::InvalidArgument => (StatusCode::BAD_REQUEST, "The request is wrong"),
        Code::NotFound => (StatusCode::NOT_FOUND, "It does not exist"),
        Code::AlreadyExists => (StatusCode::CONFLICT, "It exists"),
        Code::FailedPrecondition => (StatusCode::CONFLICT, "Its state forbids it"),
        Code::PermissionDenied => (StatusCode::FORBIDDEN, "The key may not do this"),
        Code::ResourceExhausted => (StatusCode::TOO_MANY_REQUESTS, "A bound was reached"),
        Code::DeadlineExceeded => (StatusCode::GATEWAY_TIMEOUT, "It was not done in time"),
        Code::Unavailable => (StatusCode::SERVICE_UNAVAILABLE, "A service does not answer"),
        Code::Conflict => (StatusCode::CONFLICT, "Two writers met"),
        Code::ApprovalRequired => (StatusCode::FORBIDDEN, "A person has to approve it"),
        Code::Cancelled => (StatusCode::CONFLICT, "It was cancelled"),
        Code::Unimplemented => (StatusCode::NOT_IMPLEMENTED, "It is not known here"),
        Code::DataLoss => (StatusCode::INTERNAL_SERVER_ERROR, "Stored data does not verify"),
        Code::Internal => (StatusCode::INTERNAL_SERVER_ERROR, "A defect of ACP"),
    }
}

impl Refusal {
    fn new(status: StatusCode, kind: &'static str, title: &'static str, failure: Failure) -> Self {
        Self { status, kind, title, failure: Box::new(failure) }
    }

    /// Response for a missing or unknown API key.
    pub(crate) fn unauthenticated(detail: &str) -> Self {
        let failure = Failure::new(Code::PermissionDenied, detail);
        Self::new(StatusCode::UNAUTHORIZED, "Unauthenticated", "A valid key is needed", failure)
    }

    /// Response if too many responses to invalid keys are already delayed.
    pub(crate) fn too_many_failures() -> Self {
        let text = "too many requests without a valid API key: try again in a second";
        Failure::new(Code::ResourceExhausted, text).responsible(Party::Caller).into()
    }

    /// Response if the version in If-Match is outdated.
    pub(crate) fn changed_meanwhile(failure: Failure) -> Self {
        Self::new(StatusCode::PRECONDITION_FAILED, "Conflict", "It was changed meanwhile", failure)
    }

    /// Response for an unknown path.
    pub(crate) fn no_path(path: &str) -> Self {
        let path: String = path.chars().take(128).collect();
        let help = match path.strip_suffix('/') {
            Some(right) if !right.is_empty() => format!("use {right}, without the slash at the end"),
            _ => "/v1/openapi.json lists every path".to_owned(),
        };
        Failure::not_found(format!("path {path:?} does not exist; {help}")).into()
    }

    /// Response if the path does not support the method.
    pub(crate) fn no_method(method: &str, path: &str) -> Self {
        let path: String = path.chars().take(128).collect();
        let failure = Failure::invalid(format!(
            "{path:?} does not support the method {method}; the header Allow lists the supported ones"
        ));
        Self::new(StatusCode::METHOD_NOT_ALLOWED, "MethodNotAllowed", "The path has other methods", failure)
    }

    /// Response if `Host` is not a loopback address or `localhost`.
    pub(crate) fn misdirected() -> Self {
        let text = "the header Host must be localhost, 127.0.0.1 or [::1]";
        let failure = Failure::invalid(text);
        Self::new(StatusCode::MISDIRECTED_REQUEST, "Misdirected", "The request is for another host", failure)
    }

    /// Response if the Content-Type of the body is not JSON.
    pub(crate) fn not_json() -> Self {
        let failure = Failure::invalid("the body must have the Content-Type application/json");
        Self::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "UnsupportedMediaType", "The body is of another type", failure)
    }

    /// Response if the body exceeds the size limit.
    pub(crate) fn too_large(max: usize) -> Self {
        let text = format!("the body is larger than the limit of {max} bytes");
        let failure = Failure::new(Code::ResourceExhausted, text).responsible(Party::Caller);
        Self::new(StatusCode::PAYLOAD_TOO_LARGE, "TooLarge", "The body is too large", failure)
    }

    /// Response if the body does not arrive in time.
    pub(crate) fn too_slow() -> Self {
        let failure =
            Failure::new(Code::DeadlineExceeded, "the body did not arrive in time").responsible(Party::Caller);
        Self::new(StatusCode::REQUEST_TIMEOUT, "TooSlow", "The request took too long", failure)
    }

    /// Response if the idempotency key was used for a different request.
    pub fn other_request() -> Self {
        let text = "this Idempotency-Key was used for a different request in the last 24 hours: use a new one";
        let failure = Failure::invalid(text);
        Self::new(StatusCode::UNPROCESSABLE_ENTITY, "IdempotencyMismatch", "The key is another request's", failure)
    }

    /// Response if the request with this idempotency key is still being executed.
    pub fn still_running() -> Self {
        let text = "the request with this Idempotency-Key is still being executed: repeat it to get the response";
        let failure = Failure::new(Code::Conflict, text);
        Self::new(StatusCode::CONFLICT, "IdempotencyRunning", "It is being executed", failure)
    }

    /// Response if the request with this idempotency key was executed, but its response was not stored.
    pub fn answer_not_kept(reason: &str) -> Self {
        let failure = Failure::precondition(format!("the request with this Idempotency-Key was executed; {reason}"));
        Self::new(StatusCode::CONFLICT, "IdempotencyAnswerNotKept", "It was executed already", failure)
    }

    /// Response if the API was restarted while it executed the request with this idempotency key.
    pub fn outcome_unknown() -> Self {
        let text = "the API was restarted while it executed the request with this Idempotency-Key, so the result is \
            unknown: check whether the change was made, then use a new key";
        let failure = Failure::precondition(text).changed(Change::Unknown);
        Self::new(StatusCode::CONFLICT, "IdempotencyOutcomeUnknown", "Its outcome is not known", failure)
    }

    /// Converts the refusal into the response to the request with this ID.
    pub(crate) fn into_response(self, request_id: &str) -> Response<Body> {
        let problem = self.to_problem(request_id);
        let body = serde_json::to_vec(&problem).unwrap_or_default();
        let mut response = Response::new(Body::from(body));
        *response.status_mut() = self.status;
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(MEDIA_TYPE));
        if self.status == StatusCode::UNAUTHORIZED {
            headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer realm=\"acp\""));
        }
        let is_busy = matches!(self.status, StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS);
        if is_busy && self.failure.retry == Retry::Later {
            headers.insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
        }
        response
    }

    pub(crate) fn to_problem(&self, request_id: &str) -> ErrorBody {
        ErrorBody {
            kind: format!("urn:acp:error:{}", self.kind),
            title: self.title,
            status: self.status.as_u16(),
            detail: self.failure.message.clone(),
            code: self.failure.code,
            responsible: self.failure.responsible,
            changed: self.failure.changed,
            retry: self.failure.retry,
            busy_with: self.failure.busy_with.clone(),
            plan: Plan::in_failure(&self.failure),
            field: self.failure.field.as_deref().map(str::to_owned),
            remedies: self.failure.remedies.to_vec(),
            request_id: request_id.to_owned(),
        }
    }
}

/// Adds the pointers of the fields in a request body that an error and its obstacles are about.
pub(crate) fn with_fields(mut failure: Failure, operation: &Operation, body: &[u8]) -> Failure {
    let Ok(mut body) = serde_json::from_slice::<Value>(body) else { return failure };
    let is_its = |kind: &&Kind| {
        KindInfo::of(**kind)
            .is_some_and(|info| operation.path.trim_end_matches("/{name}").strip_prefix('/') == Some(info.plural))
    };
    let kind = Kind::DECLARED.iter().find(is_its).copied();
    if kind.is_some() && operation.verb != Verb::Post {
        body = json!({ "spec": body });
    }
    if let Some(mut plan) = Plan::in_failure(&failure) {
        for obstacle in plan.obstacles.iter_mut().filter(|obstacle| obstacle.field.is_none()) {
            obstacle.field = field_pointer(kind, &body, &obstacle.message);
        }
        failure.plan = Some(Box::new(json!(plan)));
    }
    failure.field = failure.field.take().or_else(|| field_pointer(kind, &body, &failure.message).map(Into::into));
    failure
}
