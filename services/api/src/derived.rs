//! Operations of methods that declare one in `interface!`: path, documentation, body and response come from the method,
//! and the default handler calls it.

use acp_wire_api::orchestrator::TestBackup;
use std::{future::Future, marker::PhantomData, sync::Arc};

use acp_base::{Failure, Name};
use acp_client::home;
use acp_wire_api::{
    Empty, Method, MethodDescription, Visitor,
    backup::{CreateBackup, FetchBackup, ListBackups, RestoreBackup},
    jobs::StartedJob,
    routing::{Placement, placement},
};
use axum::http::StatusCode;
use serde::Deserialize as _;
use serde_json::Value;
use utoipa::{
    ToSchema,
    openapi::{
        Ref, RefOr, Schema,
        schema::{Array, ArrayItems},
    },
};

use crate::{
    call::Call,
    limits::{BODY_BYTES_MAX, HOME_LIMIT},
    operation::{BodySpec, Handler, Operation, Verb},
    parameter::FROM_CLUSTER,
    response::{
        AcceptedResponse, ApiResponse, CreatedResponse, JSON, List, NoContent, OkResponse, Reply, ResponseSpec,
        Schemas, TypeSchema, json, list_schema,
    },
};

/// Operations whose handler only calls the method.
#[derive(Debug, Default)]
pub(crate) struct DerivedOperations(pub(crate) Vec<Operation>);

impl Visitor for DerivedOperations {
    fn visit<M: Method<Request: ToSchema, Reply: ToSchema, Details: ToSchema>>(&mut self) {
        self.0.push(RestMethod::of::<M>().operation(TypeSchema::of::<M::Request>()).with_plan_of::<M>());
    }
}

impl Operation {
    /// Creates the operation that a method declares, with a handler that does more than to call it.
    pub(crate) fn of<M, H, F, A>(handler: H) -> Self
    where
        M: Method<Request: ToSchema, Details: ToSchema>,
        H: Fn(Call, M::Request) -> F + Send + Sync + 'static,
        F: Future<Output = Result<A, Failure>> + Send + 'static,
        A: ApiResponse,
    {
        let method = MethodDescription::of::<M>();
        let handler = move |call: Call| {
            let request = call.request(&method).and_then(|json| M::read_request(&json.to_string()).map_err(defect));
            let answer = request.map(|request| handler(call, request));
            async move { answer?.await }
        };
        Self::new(Verb::Get, "", "", "", handler)
            .declared_by(method, TypeSchema::of::<M::Request>())
            .with_plan_of::<M>()
    }

    /// Adds the parameter `plan` if the method has a plan.
    fn with_plan_of<M: Method<Details: ToSchema>>(self) -> Self {
        let details = (M::Details::name() != Empty::name()).then_some(TypeSchema::of::<M::Details>());
        if M::HAS_PLAN { self.plans(details) } else { self }
    }

    /// Keeps the handler and the responses, and takes everything else from the declaration of a method.
    fn declared_by(self, method: MethodDescription, request: TypeSchema) -> Self {
        let declared = method.verb.expect("the method declares an operation");
        let verb =
            Verb::ALL.into_iter().find(|verb| verb.name() == declared.http).expect("the API has this HTTP method");
        let mut operation = Self {
            scope: Some(method.access.scope),
            is_of_node: !declared.path.starts_with("/nodes/{node}")
                && placement(method.service()) == Some(Placement::EveryNode)
                && !method.is_for_controllers(),
            is_secret: method.has_secret(),
            possible: self.possible,
            response_schemas: self.response_schemas,
            ..Self::with_handler(verb, declared.path, declared.id, method.doc.join("").trim(), self.handler)
        };
        if let Some((first, rest)) = operation.about.split_once(". ") {
            (operation.about, operation.details) = (format!("{first}."), rest.to_owned());
        }
        if matches!(verb, Verb::Post | Verb::Patch)
            && let Some(object) = body(&method, request)
        {
            operation.body = Some(BodySpec {
                schema: request.reference(),
                is_required: !object.required.is_empty(),
                bytes_max: BODY_BYTES_MAX,
                media_type: Verb::Post.media_type(),
                is_of_any_type: false,
            });
            operation.body_schemas = Box::new(move |schemas| {
                schemas.extend(body(&method, request).map(|object| ((request.name)().into_owned(), object.into())));
                (request.parts)(schemas);
            });
        }
        operation
    }
}

fn defect(error: serde_json::Error) -> Failure {
    Failure::internal(error.to_string())
}

/// Describes the body: the fields of the request that are not in the path.
fn body(method: &MethodDescription, request: TypeSchema) -> Option<utoipa::openapi::Object> {
    let RefOr::T(Schema::Object(mut object)) = (request.schema)() else { return None };
    for (_parameter, field) in method.path_fields() {
        object.properties.remove(field);
        object.required.retain(|required| required != field);
    }
    // It only refers to the method.
    object.description = None;
    (!object.properties.is_empty()).then_some(object)
}

/// Returns the service that a method's interface is named after.
pub(crate) fn noun<M: Method>() -> &'static str {
    MethodDescription::of::<M>().service()
}

/// Returns the sort key of an item: its name, or its ID.
fn key(item: &Value) -> String {
    ["name", "uid", "request"].iter().filter_map(|field| item[*field].as_str()).collect::<Vec<_>>().join(",")
}

/// A method with the schema of its reply. Requests and replies are JSON values, so that this code is compiled once
/// instead of once for each method.
#[derive(Clone, Copy)]
struct RestMethod {
    method: MethodDescription,
    reply: TypeSchema,
}

impl RestMethod {
    const fn of<M: Method<Reply: ToSchema>>() -> Self {
        Self { method: MethodDescription::of::<M>(), reply: TypeSchema::of::<M::Reply>() }
    }

    fn operation(self, request: TypeSchema) -> Operation {
        let handler: Handler = Arc::new(move |call| {
            Box::pin(async move {
                let request = call.request(&self.method)?;
                self.respond(call, request).await
            })
        });
        let operation = Operation {
            possible: self.possible(),
            response_schemas: Box::new(move |schemas| self.schemas(schemas)),
            ..Operation::with_handler(Verb::Get, "", "", "", handler)
        };
        let operation = operation.declared_by(self.method, request);
        let operation =
            if self.method.name == ListBackups::NAME { operation.takes(&[&FROM_CLUSTER]) } else { operation };
        if self.list().is_some() { operation.paged() } else { operation }
    }

    fn replies_with<T: ToSchema>(self) -> bool {
        (self.reply.name)() == T::name()
    }

    /// Returns name and schema of the list that the method returns if it returns nothing else.
    fn list(self) -> Option<(String, RefOr<Schema>)> {
        let field = self.method.list()?;
        let RefOr::T(Schema::Object(mut reply)) = (self.reply.schema)() else { return None };
        let Some(RefOr::T(Schema::Array(Array { items: ArrayItems::RefOrSchema(item), .. }))) =
            reply.properties.remove(&field)
        else {
            return None;
        };
        let RefOr::Ref(Ref { ref_location, .. }) = &*item else { return None };
        let name = format!("{}List", ref_location.rsplit('/').next()?);
        Some((name, list_schema(*item)))
    }

    /// Whether the method creates an object.
    fn creates(self) -> bool {
        self.method.verb.is_some_and(|verb| verb.id.starts_with("create"))
    }

    /// Returns the URL of the object that a request creates.
    fn location(self, call: &Call, request: &Value) -> String {
        let names = self.method.target.fields().iter().filter_map(|field| request[*field].as_str());
        let path = self.method.verb.map_or("", |verb| verb.path);
        call.href(&[path].into_iter().chain(names).collect::<Vec<_>>().join("/"))
    }

    /// Directs a request about existing backups to a node that can answer it. Returns `false` if it goes to the node of
    /// its system, like other requests.
    async fn go_to_backups(self, call: &mut Call, request: &Value) -> bool {
        // Shares and images are stored and restored on the node of the call.
        if request["kind"].as_str().is_some_and(|kind| kind != "system") && self.method.service() == "backup" {
            return true;
        }
        if call.node.is_some() || self.method.service() != "backup" || self.method.name == CreateBackup::NAME {
            return false;
        }
        let name = |field: &str| request[field].as_str()?.parse::<Name>().ok();
        let (Some(repository), Some(system)) = (name("repository"), name("system")) else { return false };
        let acp = call.acp().timeout(HOME_LIMIT);
        if [RestoreBackup::NAME, FetchBackup::NAME].contains(&self.method.name) {
            return request["from"].is_string() || home::is_offline(&acp, &system).await;
        }
        if let Some(node) = home::of_backups(&acp, &repository, &system).await {
            call.go_to(node);
        }
        true
    }

    /// Calls the method where it has to be executed: on the node of its system, on a controller, or on the requested
    /// node.
    async fn respond(self, mut call: Call, request: Value) -> Result<Reply, Failure> {
        let (method, service) = (&self.method, self.method.service());
        let is_directed = self.go_to_backups(&mut call, &request).await;
        // These work without the node of their system.
        let is_anywhere = method.name == TestBackup::NAME || request["from_replica"].is_string();
        let system = method.target.system_field().filter(|_field| service != "cluster" && !is_directed && !is_anywhere);
        let location = self.location(&call, &request);
        let reply = if let Some(field) = system {
            // Paths below `/systems` call their system `name`.
            let is_below_systems = method.verb.is_some_and(|verb| verb.path.starts_with("/systems/"));
            let name = call.path(if is_below_systems { "name" } else { field })?;
            let mut home = call.home(&name).await;
            let reply = loop {
                match home.call.service(service).call_described(method, &request).await {
                    Err(failure) if home.has_moved(&failure).await => {}
                    reply => break reply?,
                }
            };
            call = home.call;
            reply
        } else if method.is_for_controllers() {
            call.service(service).of_controller().call_described(method, &request).await?
        } else {
            call.service(service).call_described(method, &request).await?
        };
        if self.replies_with::<StartedJob>() {
            call.accepted(service, &StartedJob::deserialize(&reply).map_err(defect)?).await?.into_reply()
        } else if self.replies_with::<Empty>() {
            NoContent.into_reply()
        } else if let Some(field) = method.list() {
            let items = reply[field].as_array().cloned().unwrap_or_default();
            json(StatusCode::OK, None, &List::part(&call, items, key)?)
        } else if self.creates() {
            CreatedResponse(location, reply).into_reply()
        } else {
            OkResponse(reply).into_reply()
        }
    }

    /// Returns the responses: 204 if the reply is empty, the job if it started one, a page if it is a list, otherwise
    /// the reply.
    fn possible(self) -> Vec<ResponseSpec> {
        if self.replies_with::<Empty>() {
            return NoContent::possible();
        } else if self.replies_with::<StartedJob>() {
            return AcceptedResponse::possible();
        }
        let (mut possible, schema) = match self.list() {
            Some((name, _schema)) => (OkResponse::<Value>::possible(), Ref::from_schema_name(name).into()),
            None if self.creates() => (CreatedResponse::<Value>::possible(), self.reply.reference()),
            None => (OkResponse::<Value>::possible(), self.reply.reference()),
        };
        possible[0].content = Some((JSON, schema));
        possible
    }

    fn schemas(self, schemas: &mut Schemas) {
        if self.replies_with::<StartedJob>() {
            <AcceptedResponse as ApiResponse>::schemas(schemas);
        } else if let Some(list) = self.list() {
            schemas.push(list);
            (self.reply.parts)(schemas);
        } else if !self.replies_with::<Empty>() {
            self.reply.collect(schemas);
        }
    }
}

/// Calls a method as its default handler does.
pub(crate) async fn respond<M: Method<Reply: ToSchema>>(
    call: Call,
    request: M::Request,
) -> Result<Response<M>, Failure> {
    let request = serde_json::to_value(request).map_err(defect)?;
    RestMethod::of::<M>().respond(call, request).await.map(|reply| Response(reply, PhantomData))
}

/// Response to the call of a method.
#[derive(Debug)]
pub(crate) struct Response<M>(Reply, PhantomData<M>);

impl<M: Method<Reply: ToSchema>> ApiResponse for Response<M> {
    fn possible() -> Vec<ResponseSpec> {
        RestMethod::of::<M>().possible()
    }

    fn schemas(schemas: &mut Schemas) {
        RestMethod::of::<M>().schemas(schemas);
    }

    fn into_reply(self) -> Result<Reply, Failure> {
        Ok(self.0)
    }
}
