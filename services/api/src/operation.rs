//! Operations: each declaration contains the path, the documentation and the handler. Routes and OpenAPI document are
//! generated from the same list, so they always match.

use std::{future::Future, pin::Pin, sync::Arc};

use acp_base::Failure;
use acp_wire_api::{Method, Scope};
use acp_wire_model::Kind;
use axum::routing::MethodFilter;
use serde::de::DeserializeOwned;
use utoipa::{
    ToSchema,
    openapi::{HttpMethod, RefOr, Schema},
};

use crate::{
    call::Call,
    limits::BODY_BYTES_MAX,
    parameter::{self, Parameter},
    response::{ApiResponse, JSON, Reply, ResponseSpec, Schemas, TypeSchema, collect, reference},
};

type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;
pub(crate) type AddSchemas = Box<dyn Fn(&mut Schemas) + Send + Sync>;
pub(crate) type Handler = Arc<dyn Fn(Call) -> BoxFuture<Result<Reply, Failure>> + Send + Sync>;

/// HTTP method of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verb {
    Get,
    Post,
    Put,
    Patch,
    Delete,
}

impl Verb {
    pub(crate) const ALL: [Self; 5] = [Self::Get, Self::Post, Self::Put, Self::Patch, Self::Delete];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Get => "GET",
            Self::Post => "POST",
            Self::Put => "PUT",
            Self::Patch => "PATCH",
            Self::Delete => "DELETE",
        }
    }

    pub(crate) const fn filter(self) -> MethodFilter {
        match self {
            Self::Get => MethodFilter::GET,
            Self::Post => MethodFilter::POST,
            Self::Put => MethodFilter::PUT,
            Self::Patch => MethodFilter::PATCH,
            Self::Delete => MethodFilter::DELETE,
        }
    }

    pub(crate) const fn documented(self) -> HttpMethod {
        match self {
            Self::Get => HttpMethod::Get,
            Self::Post => HttpMethod::Post,
            Self::Put => HttpMethod::Put,
            Self::Patch => HttpMethod::Patch,
            Self::Delete => HttpMethod::Delete,
        }
    }

    /// Returns the media type of the body. Merge patches are also accepted as plain JSON.
    pub(crate) const fn media_type(self) -> &'static str {
        match self {
            Self::Patch => MERGE_PATCH,
            Self::Get | Self::Post | Self::Put | Self::Delete => JSON,
        }
    }
}

/// Media type of a merge patch (RFC 7396).
const MERGE_PATCH: &str = "application/merge-patch+json";

/// Prefix of all paths.
const ROOT: &str = "/v1";
/// Prefix of paths that name a node.
const OF_NODE: &str = "/v1/nodes/{node}";

/// Default path of Prometheus scrapers. It has no version prefix.
pub(crate) const METRICS_PATH: &str = "/metrics";

/// One of the paths of an operation.
#[derive(Debug)]
pub(crate) struct OperationPath {
    pub(crate) path: String,
    /// Whether the path contains the node.
    pub(crate) names_node: bool,
}

/// Request body of an operation.
pub(crate) struct BodySpec {
    pub(crate) schema: RefOr<Schema>,
    pub(crate) is_required: bool,
    /// Maximum size in bytes.
    pub(crate) bytes_max: usize,
    /// Media type of the body.
    pub(crate) media_type: &'static str,
    /// Whether the format is detected from the body, so that every Content-Type is accepted.
    pub(crate) is_of_any_type: bool,
}

/// An operation of the API.
pub(crate) struct Operation {
    pub(crate) verb: Verb,
    /// Path below `/v1`.
    pub(crate) path: &'static str,
    pub(crate) id: String,
    pub(crate) about: String,
    /// Further documentation, as sentences.
    pub(crate) details: String,
    /// Scope that the key needs. `None` means that no key is necessary.
    pub(crate) scope: Option<Scope>,
    /// Whether the request can name a node, with `?node=` or with the path prefix `/nodes/{node}`.
    pub(crate) is_of_node: bool,
    pub(crate) query: Vec<&'static Parameter>,
    pub(crate) body: Option<BodySpec>,
    pub(crate) possible: Vec<ResponseSpec>,
    /// Add the schemas of the responses, of the body, and of other parts. Only the OpenAPI document calls them.
    pub(crate) response_schemas: AddSchemas,
    pub(crate) body_schemas: AddSchemas,
    pub(crate) schemas: Vec<fn(&mut Schemas)>,
    /// Whether the response contains a secret, which is shown once and not stored.
    pub(crate) is_secret: bool,
    /// Whether the response is a stream of events.
    pub(crate) is_watch: bool,
    pub(crate) handler: Handler,
}

impl std::fmt::Debug for Operation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.verb.name(), self.path)
    }
}

impl Operation {
    /// Creates an operation. All operations except GET accept the parameter `wait`.
    pub(crate) fn new<H, F, A>(verb: Verb, path: &'static str, id: &str, about: &str, handler: H) -> Self
    where
        H: Fn(Call) -> F + Send + Sync + 'static,
        F: Future<Output = Result<A, Failure>> + Send + 'static,
        A: ApiResponse,
    {
        let handler: Handler = Arc::new(move |call| {
            let answer = handler(call);
            Box::pin(async move { answer.await?.into_reply() })
        });
        let response_schemas: fn(&mut Schemas) = A::schemas;
        let operation = Self::with_handler(verb, path, id, about, handler);
        Self { possible: A::possible(), response_schemas: Box::new(response_schemas), ..operation }
    }

    /// Documents the JSON response of a handler that returns an untyped value.
    pub(crate) fn returns(mut self, schema: TypeSchema) -> Self {
        self.possible.iter_mut().for_each(|response| response.content = Some((JSON, schema.reference())));
        Self { response_schemas: Box::new(move |schemas| schema.collect(schemas)), ..self }
    }

    /// Documents the required body of a handler that takes an untyped value.
    pub(crate) fn accepts(self, schema: TypeSchema) -> Self {
        let body = self.body.map(|body| BodySpec { schema: schema.reference(), is_required: true, ..body });
        Self { body, body_schemas: Box::new(move |schemas| schema.collect(schemas)), ..self }
    }

    /// Creates an operation without responses.
    pub(crate) fn with_handler(verb: Verb, path: &'static str, id: &str, about: &str, handler: Handler) -> Self {
        let wait = (verb != Verb::Get).then_some(&parameter::WAIT);
        Self {
            verb,
            path,
            id: id.to_owned(),
            about: about.to_owned(),
            details: String::new(),
            scope: None,
            is_of_node: false,
            query: std::iter::once(&parameter::TIMEOUT_MS).chain(wait).collect(),
            body: None,
            possible: Vec::new(),
            response_schemas: Box::new(|_schemas| {}),
            body_schemas: Box::new(|_schemas| {}),
            schemas: Vec::new(),
            is_secret: false,
            is_watch: false,
            handler,
        }
    }

    /// Creates an operation that reads (GET).
    pub(crate) fn get<H, F, A>(path: &'static str, id: &str, about: &'static str, handler: H) -> Self
    where
        H: Fn(Call) -> F + Send + Sync + 'static,
        F: Future<Output = Result<A, Failure>> + Send + 'static,
        A: ApiResponse,
    {
        Self::new(Verb::Get, path, id, about, handler)
    }

    /// Creates an action without a body (POST).
    pub(crate) fn act<H, F, A>(path: &'static str, id: &str, about: &'static str, handler: H) -> Self
    where
        H: Fn(Call) -> F + Send + Sync + 'static,
        F: Future<Output = Result<A, Failure>> + Send + 'static,
        A: ApiResponse,
    {
        Self::new(Verb::Post, path, id, about, handler)
    }

    /// Creates an action with a body (POST).
    pub(crate) fn post<B, H, F, A>(path: &'static str, id: &str, about: &'static str, handler: H) -> Self
    where
        B: DeserializeOwned + ToSchema,
        H: Fn(Call, B) -> F + Send + Sync + 'static,
        F: Future<Output = Result<A, Failure>> + Send + 'static,
        A: ApiResponse,
    {
        Self::taking(Verb::Post, path, id, about, handler)
    }

    /// Creates an operation that changes some fields (PATCH).
    pub(crate) fn patch<B, H, F, A>(path: &'static str, id: &str, about: &'static str, handler: H) -> Self
    where
        B: DeserializeOwned + ToSchema,
        H: Fn(Call, B) -> F + Send + Sync + 'static,
        F: Future<Output = Result<A, Failure>> + Send + 'static,
        A: ApiResponse,
    {
        Self::taking(Verb::Patch, path, id, about, handler)
    }

    /// Creates an operation with a body.
    pub(crate) fn taking<B, H, F, A>(verb: Verb, path: &'static str, id: &str, about: &str, handler: H) -> Self
    where
        B: DeserializeOwned + ToSchema,
        H: Fn(Call, B) -> F + Send + Sync + 'static,
        F: Future<Output = Result<A, Failure>> + Send + 'static,
        A: ApiResponse,
    {
        let handler = Arc::new(handler);
        let mut operation = Self::new(verb, path, id, about, move |call: Call| {
            let read = call.read_body::<B>();
            let answer = read.map(|body| handler(call, body));
            async move { answer?.await }
        });
        let body_schemas: fn(&mut Schemas) = collect::<B>;
        operation.body_schemas = Box::new(body_schemas);
        let is_required = serde_json::from_str::<B>("{}").is_err();
        operation.body = Some(BodySpec {
            schema: reference::<B>(),
            is_required,
            bytes_max: BODY_BYTES_MAX,
            media_type: operation.verb.media_type(),
            is_of_any_type: false,
        });
        operation
    }

    /// Sets the scope to the one that this method requires.
    pub(crate) fn calls<M: Method>(self) -> Self {
        Self { scope: Some(M::ACCESS.scope), ..self }
    }

    /// Sets the scope to `admin` if only admins may change objects of this kind.
    pub(crate) fn declares(self, kind: Kind) -> Self {
        if kind.is_admins() { Self { scope: Some(Scope::Admin), ..self } } else { self }
    }

    /// Allows requests to name the node.
    pub(crate) fn of_node(mut self) -> Self {
        self.is_of_node = true;
        self
    }

    /// Adds query parameters.
    pub(crate) fn takes(mut self, parameters: &[&'static Parameter]) -> Self {
        self.query.extend_from_slice(parameters);
        self
    }

    /// Adds the parameters for paging.
    pub(crate) fn paged(self) -> Self {
        self.takes(&[&parameter::LIMIT, &parameter::AFTER])
    }

    /// Adds the parameters for filtering and paging objects.
    pub(crate) fn selected(self) -> Self {
        self.takes(&[&parameter::WHERE, &parameter::LOCAL]).paged()
    }

    /// Marks the response as a stream of events.
    pub(crate) fn watch(self) -> Self {
        Self { is_watch: true, ..self }
    }

    /// Returns all paths of the operation, both for the routes and for the document.
    pub(crate) fn places(&self) -> Vec<OperationPath> {
        let root = if self.path == METRICS_PATH { "" } else { ROOT };
        let here = OperationPath { path: format!("{root}{}", self.path), names_node: false };
        let there = || OperationPath { path: format!("{OF_NODE}{}", self.path), names_node: true };
        std::iter::once(here).chain(self.is_of_node.then(there)).collect()
    }

    /// Returns the first part of the path, by which the document groups the operations.
    pub(crate) fn tag(&self) -> &'static str {
        self.path.split('/').nth(1).unwrap_or_default()
    }
}
