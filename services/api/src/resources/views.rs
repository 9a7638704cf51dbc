//! Representation of objects in responses, and paging of lists.

use std::{borrow::Cow, marker::PhantomData};

use acp_base::{Failure, Uid};
use acp_client::{Fields, view};
use acp_wire_api::cluster::{Get, GetRequest, List as ListObjects, ListRequest, SELECTORS_MAX, Selector, SelectorOp};
use acp_wire_model::{
    Kind, Object,
    device::DeviceStatus,
    resource::{NoStats, Resource},
    runtime::Runtime,
    snapshot::SnapshotStatus,
    volume::VolumeStatus,
};
use serde::Serialize;
use serde_json::Value;
use utoipa::{
    PartialSchema, ToSchema,
    openapi::{
        RefOr, Schema,
        schema::{ArrayBuilder, ObjectBuilder, OneOfBuilder, Type},
    },
};

use crate::{
    call::Call,
    response::{List, OkResponse, Schemas, collect, reference},
};

/// A kind with the schemas for the OpenAPI document.
pub(crate) trait DocumentedKind: Send + 'static {
    const KIND: Kind;
    type Status: ToSchema;
    type Stats: ToSchema;

    /// Returns the name of the kind in the document.
    fn noun() -> String;

    /// Returns the schema of the spec, and adds the schemas that it refers to.
    fn spec(schemas: &mut Schemas) -> RefOr<Schema>;
}

impl<K: Resource + ToSchema> DocumentedKind for K
where
    K::Status: ToSchema,
    K::Stats: ToSchema,
{
    const KIND: Kind = <K as Resource>::KIND;
    type Status = K::Status;
    type Stats = K::Stats;

    /// Returns `Network` for `NetworkSpec`.
    fn noun() -> String {
        K::name().trim_end_matches("Spec").to_owned()
    }

    fn spec(schemas: &mut Schemas) -> RefOr<Schema> {
        collect::<K>(schemas);
        reference::<K>()
    }
}

macro_rules! reported {
    ($kind:ident, $noun:literal, $status:ty) => {
        /// Kind of objects that exist because a service reports them. They have no spec.
        #[derive(Debug)]
        pub(crate) struct $kind;

        impl DocumentedKind for $kind {
            const KIND: Kind = Kind::$kind;
            type Status = $status;
            type Stats = NoStats;

            fn noun() -> String {
                $noun.to_owned()
            }

            fn spec(_schemas: &mut Schemas) -> RefOr<Schema> {
                ObjectBuilder::new().into()
            }
        }
    };
}

reported!(Volume, "Volume", VolumeStatus);
reported!(Snapshot, "Snapshot", SnapshotStatus);
reported!(Device, "Device", DeviceStatus);
// The name `Job` is taken by the operations on jobs, which return the job of the owning service.
reported!(Job, "ReportedJob", acp_wire_model::job::Job);

/// An object in the same representation as on the command line.
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub(crate) struct ObjectView<K> {
    object: Value,
    #[serde(skip)]
    kind: PhantomData<K>,
}

impl<K: DocumentedKind> ObjectView<K> {
    /// Returns only the requested fields.
    pub(crate) fn of(object: &Object, fields: &Fields) -> Self {
        Self { object: fields.of(view(object)), kind: PhantomData }
    }
}

/// Returns a schema that also allows null.
fn or_null(schema: RefOr<Schema>, about: &str) -> RefOr<Schema> {
    let null = ObjectBuilder::new().schema_type(Type::Null);
    OneOfBuilder::new().item(schema).item(null).description(Some(about)).into()
}

impl<K: DocumentedKind> PartialSchema for ObjectView<K> {
    fn schema() -> RefOr<Schema> {
        let status = "State that the object's service reports. If several nodes have the object, one that reports a problem \
                comes first. Null: no report yet.";
        let object = ObjectBuilder::new()
            .property("kind", Kind::schema())
            .property("name", String::schema())
            .property("uid", reference::<Uid>())
            .property("version", u64::schema())
            .property("spec", K::spec(&mut Schemas::new()))
            .property("status", or_null(reference::<K::Status>(), status))
            .property("stats", or_null(reference::<K::Stats>(), "Latest measurements."))
            .property("reporter", or_null(String::schema(), "Reporter of the status: service, `@` and node."))
            .property("age_ms", or_null(u64::schema(), "Age of the status in milliseconds."));
        let object = match K::KIND {
            Kind::Pool | Kind::Network => {
                let report = ObjectBuilder::new()
                    .property("node", String::schema())
                    .property("status", reference::<K::Status>())
                    .property("stats", or_null(reference::<K::Stats>(), "Latest measurements."))
                    .property("age_ms", u64::schema());
                object
                    .property("nodes", ArrayBuilder::new().items(report).description(Some("The report of each node.")))
                    .property("runtime", reference::<Runtime>())
            }
            kind if kind.is_declared() => object.property("runtime", reference::<Runtime>()),
            kind if kind.is_per_node() => object.property("node", or_null(String::schema(), "Node of the reporter.")),
            _ => object,
        };
        ["kind", "name", "uid", "version", "spec"].into_iter().fold(object, ObjectBuilder::required).into()
    }
}

impl<K: DocumentedKind> ToSchema for ObjectView<K> {
    fn name() -> Cow<'static, str> {
        K::noun().into()
    }

    fn schemas(schemas: &mut Schemas) {
        collect::<Uid>(schemas);
        collect::<Runtime>(schemas);
        drop(K::spec(schemas));
        collect::<K::Status>(schemas);
        collect::<K::Stats>(schemas);
    }
}

/// Returns the requested page of the objects of a kind. Unless the path names a node, those of all nodes.
pub(crate) async fn list<K: DocumentedKind>(call: Call) -> Result<OkResponse<List<ObjectView<K>>>, Failure> {
    let OkResponse(List { items, next }) = list_values(call, K::KIND).await?;
    Ok(OkResponse(List {
        items: items.into_iter().map(|object| ObjectView { object, kind: PhantomData }).collect(),
        next,
    }))
}

/// Returns the same page as [`list`] with untyped objects.
pub(crate) async fn list_values(call: Call, kind: Kind) -> Result<OkResponse<List<Value>>, Failure> {
    let fields = call.fields(kind)?;
    let is_everywhere = !kind.is_declared() && call.node.is_none();
    let List { items, next } = part(&call, Some(kind), is_everywhere.then_some(false)).await?;
    Ok(OkResponse(List { items: items.iter().map(|object| fields.of(view(object))).collect(), next }))
}

/// Returns an object by its name. With `min_index`, waits until this node has applied that log entry.
pub(crate) async fn read(call: &Call, kind: Kind, name: &str, min_index: Option<u64>) -> Result<Object, Failure> {
    let request = GetRequest { min_index, ..GetRequest::named(kind, name) };
    call.ask::<Get>(request).await.map(|reply| reply.object)
}

/// Returns the requested page of the objects of a kind. Stops reading once the page is full. `here` is the default of that
/// parameter.
pub(crate) async fn part(call: &Call, kind: Option<Kind>, here: Option<bool>) -> Result<List<Object>, Failure> {
    let mut part = PageBuilder::new(call, |object: &Object| (object.name.as_str(), object.uid))?;
    let mut selectors = call.conditions(kind)?;
    // This only saves the transfer of the earlier pages. Another node may run a version that cannot compare names, and the
    // caller's own conditions may be as many as are allowed.
    if let Some((name, _uid)) = part.after.as_ref().filter(|_| call.node.is_none() && selectors.len() < SELECTORS_MAX) {
        selectors.push(Selector { path: "name".to_owned(), op: SelectorOp::Ge, values: vec![name.clone()] });
    }
    let request = ListRequest { kind, selectors, min_index: None, local: call.query("local")?.or(here) };
    let mut replies = call.service("cluster").stream::<ListObjects>(request).await?.bounded();
    while let Some(reply) = replies.next().await {
        if part.take(reply?.objects) {
            break;
        }
    }
    Ok(part.into_list())
}

/// Separator between name and ID of an object in `after`. It cannot be part of a name.
const TIE: char = ',';

/// Returns the sort key of an object: name and ID.
type Key<T> = fn(&T) -> (&str, Uid);

/// Collects one page of a list. Objects on different nodes can have the same name. They are sorted by ID, and `next`
/// contains the ID if the page ends between them.
pub(crate) struct PageBuilder<T> {
    key: Key<T>,
    limit: usize,
    after: Option<Position>,
    items: Vec<T>,
}

impl<T> PageBuilder<T> {
    pub(crate) fn new(call: &Call, key: Key<T>) -> Result<Self, Failure> {
        let (limit, after) = call.page()?;
        Ok(Self { key, limit, after: after.map(position).transpose()?, items: Vec::new() })
    }

    /// Adds the next objects, which must be sorted by name. Returns whether the page is full.
    pub(crate) fn take(&mut self, objects: impl IntoIterator<Item = T>) -> bool {
        for object in objects {
            let (name, uid) = (self.key)(&object);
            if !is_behind(name, uid, self.after.as_ref()) {
                continue;
            }
            let is_enough = self.items.get(self.limit - 1).is_some_and(|last| (self.key)(last).0 < name);
            self.items.push(object);
            if is_enough {
                return true;
            }
        }
        false
    }

    pub(crate) fn into_list(mut self) -> List<T> {
        self.items.sort_by(|one, other| (self.key)(one).cmp(&(self.key)(other)));
        let rest = self.items.split_off(self.items.len().min(self.limit));
        let ends = self.items.last().zip(rest.first());
        let next = ends.map(|(last, next)| match ((self.key)(last), (self.key)(next)) {
            ((name, uid), (next, _)) if name == next => format!("{name}{TIE}{uid}"),
            ((name, _), _) => name.to_owned(),
        });
        List { items: self.items, next }
    }
}

/// Position in a list: after all objects with this name, or after the object with this name and ID.
type Position = (String, Option<Uid>);

fn position(after: &str) -> Result<Position, Failure> {
    match after.split_once(TIE) {
        None => Ok((after.to_owned(), None)),
        Some((name, uid)) => {
            let uid = uid.parse().map_err(|_no_id| Failure::invalid(format!("after: {uid:?} is no id")))?;
            Ok((name.to_owned(), Some(uid)))
        }
    }
}

fn is_behind(name: &str, uid: Uid, after: Option<&Position>) -> bool {
    match after {
        None => true,
        Some((after, None)) => name > after.as_str(),
        Some((after, Some(id))) => (name, uid) > (after.as_str(), *id),
    }
}
