//! OpenAPI 3.1 document, generated from the list of operations.

mod fields;
mod kinds;
mod operations;

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    sync::LazyLock,
};

use acp_wire_model::{
    node::NodeSpec,
    notes::{NOTES, Notes},
    pipeline::SourceStatus,
    replica::{ReplicaStats, ReplicaStatus},
    repository::BackupStatus,
};
use axum::body::Bytes;
use serde_json::{Value, json};
use utoipa::{
    PartialSchema, ToSchema,
    openapi::{
        Components, Content, HeaderBuilder, InfoBuilder, OpenApi, OpenApiBuilder, Paths, RefOr, Required,
        ResponseBuilder, ResponsesBuilder,
        path::{Operation as Documented, OperationBuilder, ParameterBuilder, ParameterIn},
        request_body::RequestBodyBuilder,
        schema::{ObjectBuilder, Schema, Type},
        security::{Http, HttpAuthScheme, SecurityRequirement, SecurityScheme},
        tag::TagBuilder,
    },
};

use crate::{
    limits::{EVENT_ID_MAX, IDEMPOTENCY_KEY_MAX, TIMEOUT_MS_MAX},
    operation::{Operation, OperationPath, Verb},
    parameter,
    problem::{self, ErrorBody},
    response::{JSON, ResponseSpec, Schemas, collect, reference},
};

/// Path of the document.
pub(crate) const DOCUMENT_PATH: &str = "/v1/openapi.json";

/// Name of the security scheme in the document.
const SECURITY: &str = "key";

/// The document as JSON. It is generated for the first request, because most nodes never get one.
pub(crate) static DOCUMENT: LazyLock<Bytes> = LazyLock::new(|| {
    let all = crate::resources::all();
    let mut document = serde_json::to_value(of(&all)).expect("its keys are texts");
    kinds::annotate(&mut document["components"]["schemas"]);
    operations::annotate(&mut document, &all);
    share_repeated_parts(&mut document);
    document.to_string().into()
});

/// Moves the error response and the parameters to the components, which halves the document. A parameter that differs
/// from the first one of its name stays where it is.
fn share_repeated_parts(document: &mut Value) {
    let mut shared = json!({});
    let mut share = |part: &mut Value, section: &str, name: &str| {
        let known = &mut shared[section][name];
        if known.is_null() || known == part {
            *known = std::mem::replace(part, json!({ "$ref": format!("#/components/{section}/{name}") }));
        }
    };
    let paths = document["paths"].as_object_mut().into_iter().flat_map(|paths| paths.values_mut());
    for operation in paths.filter_map(Value::as_object_mut).flat_map(|methods| methods.values_mut()) {
        share(&mut operation["responses"]["default"], "responses", "Failure");
        for parameter in operation.get_mut("parameters").and_then(Value::as_array_mut).into_iter().flatten() {
            let name = ["in", "name"].map(|key| parameter[key].as_str().unwrap_or_default()).join("-");
            share(parameter, "parameters", &name);
        }
    }
    acp_wire_model::merge(&mut document["components"], &shared);
}

/// Generates the document of these operations. It also describes its own path.
fn of(operations: &[Operation]) -> OpenApi {
    let mut paths = Paths::new();
    let mut schemas = BTreeMap::new();
    // The operations refer to the same types many times. Removing duplicates at once saves 50 MB.
    let mut add = |collect: &dyn Fn(&mut Schemas)| {
        let mut added = Schemas::new();
        collect(&mut added);
        schemas.extend(added);
    };
    add(&collect::<ErrorBody>);
    add(&collect::<Notes>);
    // Only `/v1/objects` and `/v1/watch` carry these, and they have no types for the data of a kind.
    add(&collect::<NodeSpec>);
    add(&collect::<BackupStatus>);
    add(&collect::<ReplicaStatus>);
    add(&collect::<ReplicaStats>);
    add(&collect::<SourceStatus>);
    for operation in operations {
        add(&operation.response_schemas);
        add(&operation.body_schemas);
        operation.schemas.iter().for_each(|collect| add(collect));
        for place in operation.places() {
            paths.add_path_operation(&place.path, vec![operation.verb.documented()], described(operation, &place));
        }
    }
    paths.add_path_operation(DOCUMENT_PATH, vec![Verb::Get.documented()], of_the_document());
    OpenApiBuilder::new()
        .info(info())
        .paths(paths)
        .components(Some(components(schemas)))
        .tags(Some(tags(operations)))
        .build()
}

fn info() -> utoipa::openapi::Info {
    let about = "All requests except /v1/health and /v1/openapi.json need an API key. The service that executes a \
        request checks the key's scope. Errors are problem details (RFC 9457).";
    InfoBuilder::new().title("ACP").version(env!("CARGO_PKG_VERSION")).description(Some(about)).build()
}

macro_rules! specs {
    ($(#[doc = $about:literal] $kind:ident $name:literal $plural:literal $spec:ty;)*) => {
        /// Returns the names of the schemas of all specs. Each spec can have notes, which its type does not contain.
        fn specs() -> Vec<Cow<'static, str>> {
            vec![$(<$spec as ToSchema>::name()),*]
        }
    };
}

acp_wire_model::declared!(specs);

fn components(schemas: BTreeMap<String, RefOr<Schema>>) -> Components {
    let key = Http::builder().scheme(HttpAuthScheme::Bearer).bearer_format("acpk.<64 hexadecimal digits>").build();
    let mut components = Components::new();
    components.schemas = schemas;
    for spec in specs() {
        if let Some(RefOr::T(Schema::Object(spec))) = components.schemas.get_mut(&*spec) {
            spec.properties.insert(NOTES.to_owned(), reference::<Notes>());
        }
    }
    components.add_security_scheme(SECURITY, SecurityScheme::Http(key));
    components
}

fn tags(operations: &[Operation]) -> Vec<utoipa::openapi::Tag> {
    let mut seen = BTreeSet::new();
    let names = operations.iter().map(Operation::tag).filter(|name| seen.insert(*name)).collect::<Vec<_>>();
    names.into_iter().map(|name| TagBuilder::new().name(name).build()).collect()
}

fn described(operation: &Operation, place: &OperationPath) -> Documented {
    let id = if place.names_node { format!("{}OfNode", operation.id) } else { operation.id.clone() };
    let mut builder =
        OperationBuilder::new().operation_id(Some(id)).tag(operation.tag()).summary(Some(&operation.about));
    if let Some(scope) = operation.scope {
        let scope = format!("{} Needs a key of scope {}.", operation.details, format!("{scope:?}").to_lowercase());
        let requirement = SecurityRequirement::new::<_, [&str; 0], &str>(SECURITY, []);
        builder = builder.description(Some(scope.trim_start())).security(requirement);
    }
    for parameter in parameter::of_path(&place.path) {
        builder = builder.parameter(parameter);
    }
    let node = (operation.is_of_node && !place.names_node).then_some(&parameter::NODE);
    for parameter in operation.query.iter().copied().chain(node) {
        builder = builder.parameter(parameter.documented(ParameterIn::Query));
    }
    for parameter in headers(operation) {
        builder = builder.parameter(parameter);
    }
    if let Some(body) = &operation.body {
        let required = if body.is_required { Required::True } else { Required::False };
        let taken = RequestBodyBuilder::new()
            .content(body.media_type, Content::new(Some(body.schema.clone())))
            .required(Some(required));
        builder = builder.request_body(Some(taken.build()));
    }
    builder.responses(responses(&operation.possible)).build()
}

/// Returns the headers that an operation supports.
fn headers(operation: &Operation) -> Vec<utoipa::openapi::path::Parameter> {
    let mut headers = vec![
        header("X-Request-Id", "ID of the request in all logs. A missing or invalid ID is replaced.", String::schema()),
        header("X-Request-Timeout", "Same as `timeout_ms`, which takes precedence.", timeout()),
    ];
    if operation.verb == Verb::Post {
        let about = "A request with the same key, path and body is executed once in 24 hours. Repeated requests get \
            the same response.";
        headers.push(header("Idempotency-Key", about, text(IDEMPOTENCY_KEY_MAX)));
    }
    if operation.is_watch {
        let about = "ID of the last event received. The watch continues after it, or sends `resync` and then the \
            complete state.";
        headers.push(header("Last-Event-ID", about, text(EVENT_ID_MAX)));
    }
    headers
}

fn header(name: &str, about: &str, schema: RefOr<Schema>) -> utoipa::openapi::path::Parameter {
    let builder = ParameterBuilder::new().name(name).parameter_in(ParameterIn::Header).required(Required::False);
    builder.description(Some(about)).schema(Some(schema)).build()
}

fn text(longest: usize) -> RefOr<Schema> {
    let text = ObjectBuilder::new().schema_type(Type::String).pattern(Some("^[!-~]+$"));
    text.min_length(Some(1)).max_length(Some(longest)).into()
}

fn timeout() -> RefOr<Schema> {
    ObjectBuilder::new().schema_type(Type::Integer).minimum(Some(1u64)).maximum(Some(TIMEOUT_MS_MAX)).into()
}

fn responses(possible: &[ResponseSpec]) -> utoipa::openapi::Responses {
    let mut responses = ResponsesBuilder::new();
    for answer in possible {
        let mut response = ResponseBuilder::new().description(answer.about);
        if let Some((media_type, schema)) = &answer.content {
            response = response.content(*media_type, Content::new(Some(schema.clone())));
        }
        if answer.has_location {
            let location = HeaderBuilder::new().schema(Some(String::schema())).description(Some("Where it is read."));
            response = response.header("Location", location.build());
        }
        responses = responses.response(answer.status.as_str(), response);
    }
    let problem = Content::new(Some(reference::<ErrorBody>()));
    let response = ResponseBuilder::new().description("Why the request failed.");
    responses.response("default", response.content(problem::MEDIA_TYPE, problem)).build()
}

fn of_the_document() -> Documented {
    let content = Some((JSON, ObjectBuilder::new().into()));
    let status = axum::http::StatusCode::OK;
    let possible = ResponseSpec { status, about: "This document.", content, has_location: false };
    let builder = OperationBuilder::new().operation_id(Some("getDocument")).tag("openapi.json");
    builder.summary(Some("Returns this document. Needs no API key.")).responses(responses(&[possible])).build()
}
