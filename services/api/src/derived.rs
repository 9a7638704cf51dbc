//! Operations of methods that declare one in `interface!`: path, documentation, body and response come from the method,
//! and the default handler calls it.

use std::{
    any::{Any, TypeId},
    future::Future,
    marker::PhantomData,
    sync::Arc,
};

use acp_base::{Failure, Name};
use acp_client::home;
use acp_wire_api::{
    Empty, Method, MethodDescription, Visitor,
    backup::{CreateBackup, FetchBackup, ListBackups, PlanRestore, RestoreBackup},
    jobs::StartedJob,
    routing::{Placement, placement},
};
use axum::http::StatusCode;
use serde_json::Value;
use utoipa::{
    PartialSchema as _, ToSchema,
    openapi::{
        Ref, RefOr, Schema,
        schema::{Array, ArrayItems},
    },
};

use crate::{
    call::Call,
    limits::{BODY_BYTES_MAX, HOME_LIMIT},
    operation::{BodySpec, Operation, Verb},
    parameter::FROM_CLUSTER,
    response::{
        AcceptedResponse, ApiResponse, CreatedResponse, JSON, List, NoContent, OkResponse, Reply, ResponseSpec,
        Schemas, json, list_schema, reference,
    },
};

/// Operations whose handler only calls the method.
#[derive(Debug, Default)]
pub(crate) struct DerivedOperations(pub(crate) Vec<Operation>);

impl Visitor for DerivedOperations {
    fn visit<M: Method<Request: Clone + ToSchema, Reply: ToSchema>>(&mut self) {
        let operation = Operation::of::<M, _, _, _>(respond::<M>);
        let operation = if M::NAME == ListBackups::NAME { operation.takes(&[&FROM_CLUSTER]) } else { operation };
        self.0.push(if list::<M>().is_some() { operation.paged() } else { operation });
    }
}

impl Operation {
    /// Creates the operation that a method declares, with a handler that does more than to call it.
    pub(crate) fn of<M, H, F, A>(handler: H) -> Self
    where
        M: Method<Request: ToSchema>,
        H: Fn(Call, M::Request) -> F + Send + Sync + 'static,
        F: Future<Output = Result<A, Failure>> + Send + 'static,
        A: ApiResponse,
    {
        let declared = M::VERB.expect("the method declares an operation");
        let verb =
            Verb::ALL.into_iter().find(|verb| verb.name() == declared.http).expect("the API has this HTTP method");
        let handler = Arc::new(handler);
        let handler = move |call: Call| {
            let answer = call.request::<M>().map(|request| handler(call, request));
            async move { answer?.await }
        };
        let mut operation = Self::new(verb, declared.path, declared.id, M::DOC.join("").trim(), handler).calls::<M>();
        if let Some((first, rest)) = operation.about.split_once(". ") {
            (operation.about, operation.details) = (format!("{first}."), rest.to_owned());
        }
        operation.is_of_node = !declared.path.starts_with("/nodes/{node}")
            && placement(noun::<M>()) == Some(Placement::EveryNode)
            && !MethodDescription::of::<M>().is_for_controllers();
        operation.is_secret = MethodDescription::of::<M>().has_secret();
        if matches!(verb, Verb::Post | Verb::Patch) {
            operation.body = body::<M>(&mut operation.schemas);
        }
        operation
    }
}

/// Describes the body: the fields of the request that are not in the path.
fn body<M: Method<Request: ToSchema>>(schemas: &mut Schemas) -> Option<BodySpec> {
    let RefOr::T(Schema::Object(mut object)) = M::Request::schema() else { return None };
    for (_parameter, field) in MethodDescription::of::<M>().path_fields() {
        object.properties.remove(field);
        object.required.retain(|required| required != field);
    }
    if object.properties.is_empty() {
        return None;
    }
    // It only refers to the method.
    object.description = None;
    let is_required = !object.required.is_empty();
    schemas.push((M::Request::name().into_owned(), object.into()));
    M::Request::schemas(schemas);
    let schema = reference::<M::Request>();
    let media_type = Verb::Post.media_type();
    Some(BodySpec { schema, is_required, bytes_max: BODY_BYTES_MAX, media_type, is_of_any_type: false })
}

/// Returns the service that a method's interface is named after.
pub(crate) fn noun<M: Method>() -> &'static str {
    MethodDescription::of::<M>().service()
}

/// Returns name and schema of the list that a method returns if it returns nothing else.
fn list<M: Method<Reply: ToSchema>>() -> Option<(String, RefOr<Schema>)> {
    let field = MethodDescription::of::<M>().list()?;
    let RefOr::T(Schema::Object(mut reply)) = M::Reply::schema() else { return None };
    let Some(RefOr::T(Schema::Array(Array { items: ArrayItems::RefOrSchema(item), .. }))) =
        reply.properties.remove(&field)
    else {
        return None;
    };
    let RefOr::Ref(Ref { ref_location, .. }) = &*item else { return None };
    let name = format!("{}List", ref_location.rsplit('/').next()?);
    Some((name, list_schema(*item)))
}

/// Returns the sort key of an item: its name, or its ID.
fn key(item: &Value) -> String {
    ["name", "uid", "request"].iter().filter_map(|field| item[*field].as_str()).collect::<Vec<_>>().join(",")
}

/// Whether a method creates an object.
fn creates<M: Method>() -> bool {
    M::VERB.is_some_and(|verb| verb.id.starts_with("create"))
}

/// Returns the URL of the object that a request creates.
fn location<M: Method>(call: &Call, request: &M::Request) -> String {
    let request = serde_json::to_value(request).unwrap_or_default();
    let names = M::TARGET.fields().iter().filter_map(|field| request[*field].as_str());
    let path = M::VERB.map_or("", |verb| verb.path);
    call.href(&[path].into_iter().chain(names).collect::<Vec<_>>().join("/"))
}

/// Directs a request about existing backups to a node that can answer it. Returns `false` if it goes to the node of its
/// system, like other requests.
async fn go_to_backups<M: Method>(call: &mut Call, request: &M::Request) -> bool {
    if call.node.is_some() || noun::<M>() != "backup" || M::NAME == CreateBackup::NAME {
        return false;
    }
    let fields = serde_json::to_value(request).unwrap_or_default();
    let name = |field: &str| fields[field].as_str()?.parse::<Name>().ok();
    let (Some(repository), Some(system)) = (name("repository"), name("system")) else { return false };
    let acp = call.acp().timeout(HOME_LIMIT);
    if [RestoreBackup::NAME, PlanRestore::NAME, FetchBackup::NAME].contains(&M::NAME) {
        return fields["from"].is_string() || home::is_offline(&acp, &system).await;
    }
    if let Some(node) = home::of_backups(&acp, &repository, &system).await {
        call.go_to(node);
    }
    true
}

/// Calls a method where it has to be executed: on the node of its system, on a controller, or on the requested node.
pub(crate) async fn respond<M: Method<Request: Clone, Reply: ToSchema>>(
    mut call: Call,
    request: M::Request,
) -> Result<Response<M>, Failure> {
    let is_directed = go_to_backups::<M>(&mut call, &request).await;
    let system = M::TARGET.system_field().filter(|_field| noun::<M>() != "cluster" && !is_directed);
    let location = location::<M>(&call, &request);
    let (call, reply) = if let Some(field) = system {
        // Paths below `/systems` call their system `name`.
        let is_below_systems = M::VERB.is_some_and(|verb| verb.path.starts_with("/systems/"));
        let name = call.path(if is_below_systems { "name" } else { field })?;
        let (call, reply) = call.ask_of_system::<M>(&name, request).await;
        (call, reply?)
    } else if MethodDescription::of::<M>().is_for_controllers() {
        let reply = call.order::<M>(request).await?;
        (call, reply)
    } else {
        let reply = call.ask::<M>(request).await?;
        (call, reply)
    };
    let any: &dyn Any = &reply;
    let reply = if let Some(started) = any.downcast_ref::<StartedJob>() {
        call.accepted(noun::<M>(), started).await?.into_reply()
    } else if any.is::<Empty>() {
        NoContent.into_reply()
    } else if let Some(field) = MethodDescription::of::<M>().list() {
        let reply = serde_json::to_value(reply).map_err(|error| Failure::internal(error.to_string()))?;
        let items = reply[field].as_array().cloned().unwrap_or_default();
        json(StatusCode::OK, None, &List::part(&call, items, key)?)
    } else if creates::<M>() {
        CreatedResponse(location, reply).into_reply()
    } else {
        OkResponse(reply).into_reply()
    };
    reply.map(|reply| Response(reply, PhantomData))
}

/// Response to the call of a method: 204 if the reply is empty, the job if it started one, a page if it is a list,
/// otherwise the reply.
#[derive(Debug)]
pub(crate) struct Response<M>(Reply, PhantomData<M>);

fn is<T: 'static, U: 'static>() -> bool {
    TypeId::of::<T>() == TypeId::of::<U>()
}

impl<M: Method<Reply: ToSchema>> ApiResponse for Response<M> {
    fn possible() -> Vec<ResponseSpec> {
        if is::<M::Reply, Empty>() {
            NoContent::possible()
        } else if is::<M::Reply, StartedJob>() {
            AcceptedResponse::possible()
        } else if let Some((name, _schema)) = list::<M>() {
            let content = Some((JSON, Ref::from_schema_name(name).into()));
            vec![ResponseSpec { content, ..OkResponse::<M::Reply>::possible().remove(0) }]
        } else if creates::<M>() {
            CreatedResponse::<M::Reply>::possible()
        } else {
            OkResponse::<M::Reply>::possible()
        }
    }

    fn schemas(schemas: &mut Schemas) {
        if is::<M::Reply, StartedJob>() {
            <AcceptedResponse as ApiResponse>::schemas(schemas);
        } else if let Some(list) = list::<M>() {
            schemas.push(list);
            M::Reply::schemas(schemas);
        } else if !is::<M::Reply, Empty>() {
            <OkResponse<M::Reply> as ApiResponse>::schemas(schemas);
        }
    }

    fn into_reply(self) -> Result<Reply, Failure> {
        Ok(self.0)
    }
}
