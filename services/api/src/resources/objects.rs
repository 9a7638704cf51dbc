//! Objects of any kind, with all slots as written by their reporters.

use acp_base::{Change, Failure, Uid};
use acp_wire_api::cluster::{
    self, Get, GetAt, GetAtReply, GetAtRequest, GetRequest, ListAt, ListAtReply, ListAtRequest, Update, UpdateRequest,
};
use acp_wire_model::{Kind, Object};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use utoipa::ToSchema;

use super::views::{PageBuilder, part};
use crate::{
    call::Call,
    operation::Operation,
    parameter,
    response::{List, OkResponse},
};

pub(super) fn operations() -> Vec<Operation> {
    let all = vec![
        Operation::get(
            "/objects/{kind}",
            "listObjects",
            "Lists the objects of a kind with their reported states.",
            list,
        )
        .selected()
        .calls::<cluster::List>(),
        Operation::get("/objects/{kind}/{object}", "getObject", "Returns an object with its reported states.", show)
            .takes(&[&parameter::CONSISTENT])
            .calls::<Get>(),
        Operation::patch(
            "/objects/{kind}/{object}",
            "patchObject",
            "Changes the spec of an object with a JSON merge patch, in which null removes a field.",
            change,
        )
        .takes(&[&parameter::IF_VERSION])
        .calls::<Update>(),
        Operation::get(
            "/objects/{kind}/{object}/at/{index}",
            "getObjectAt",
            "Returns the spec of an object as of a log index.",
            show_at,
        )
        .calls::<GetAt>(),
        Operation::get(
            "/objects/{kind}/at/{index}",
            "listObjectsAt",
            "Lists the specs of the objects of a kind as of a log index.",
            list_at,
        )
        .paged()
        .calls::<ListAt>(),
    ];
    all.into_iter().map(Operation::of_node).collect()
}

async fn list(call: Call) -> Result<OkResponse<List<Object>>, Failure> {
    let kind: Kind = call.path("kind")?;
    Ok(OkResponse(part(&call, Some(kind), None).await?))
}

/// Returns an object by ID if the path contains one, otherwise by name. The name of a job is its ID.
async fn show(call: Call) -> Result<OkResponse<Object>, Failure> {
    let (kind, name, uid) = named(&call)?;
    let linearizable = call.query("consistent")?.unwrap_or(false);
    let request = GetRequest { kind, name, uid, node: None, min_index: None, linearizable, local: None, uids: false };
    Ok(OkResponse(call.ask::<Get>(request).await?.object))
}

/// JSON merge patch of a spec (RFC 7396): the fields to change; null removes a field.
#[derive(Debug, Deserialize, ToSchema)]
#[schema(value_type = Object)]
struct SpecPatch(Map<String, Value>);

/// An object whose spec was changed.
#[derive(Debug, Serialize, ToSchema)]
struct ChangedObject {
    /// ID of the object.
    uid: Uid,
    /// Index of the log entry that last changed the spec.
    version: u64,
    /// The new spec.
    spec: Value,
}

async fn change(call: Call, SpecPatch(patch): SpecPatch) -> Result<OkResponse<ChangedObject>, Failure> {
    let (kind, name, uid) = named(&call)?;
    let (if_version, wait) = (call.if_version()?, call.wait()?);
    let uid = match uid {
        Some(uid) => uid,
        None => {
            let request = GetRequest {
                kind,
                name,
                uid,
                node: None,
                min_index: None,
                linearizable: false,
                local: None,
                uids: false,
            };
            call.ask::<Get>(request).await.map_err(|failure| failure.changed(Change::None))?.object.uid
        }
    };
    let written = call
        .order::<Update>(UpdateRequest { kind, uid, patch: Value::Object(patch), runtime: None, if_version })
        .await?;
    if wait {
        let request = GetRequest { min_index: Some(written.index), ..GetRequest::of(kind, uid) };
        let object = call.ask::<Get>(request).await.map_err(|failure| failure.changed(Change::Partial))?.object;
        call.settled(kind, uid, object.version).await?;
    }
    Ok(OkResponse(ChangedObject { uid: written.uid, version: written.index, spec: written.spec }))
}

fn named(call: &Call) -> Result<(Kind, Option<String>, Option<Uid>), Failure> {
    let (kind, text): (Kind, String) = (call.path("kind")?, call.path("object")?);
    let (name, uid) = text.parse::<Uid>().map_or((Some(text), None), |uid| (None, Some(uid)));
    Ok((kind, name, uid))
}

/// An object as of a log index.
#[derive(Debug, Serialize, ToSchema)]
struct PastObject {
    /// Kind of the object.
    kind: Kind,
    /// Name at that time.
    name: String,
    /// ID of the object.
    uid: Uid,
    /// Index of the log entry that had last changed the spec.
    version: u64,
    /// Spec at that time.
    spec: Value,
    /// Time of the requested log entry in milliseconds since the Unix epoch.
    time_ms: u64,
}

async fn show_at(call: Call) -> Result<OkResponse<PastObject>, Failure> {
    let (kind, name, uid) = named(&call)?;
    let was = call.ask::<GetAt>(GetAtRequest { kind, name, uid, node: None, index: call.path("index")? }).await?;
    let GetAtReply { uid, name, version, spec, time_ms } = was;
    Ok(OkResponse(PastObject { kind, name, uid, version, spec, time_ms }))
}

/// Lists the objects at an earlier log index. The state is reconstructed for each page.
async fn list_at(call: Call) -> Result<OkResponse<List<PastObject>>, Failure> {
    let mut part = PageBuilder::new(&call, |object: &PastObject| (object.name.as_str(), object.uid))?;
    let request = ListAtRequest { kind: Some(call.path("kind")?), selectors: Vec::new(), index: call.path("index")? };
    let mut replies = call.service("cluster").stream::<ListAt>(request).await?.bounded();
    while let Some(reply) = replies.next().await {
        let ListAtReply { objects, time_ms } = reply?;
        let was = |cluster::PastObject { kind, uid, name, version, spec }| PastObject {
            kind,
            name,
            uid,
            version,
            spec,
            time_ms,
        };
        if part.take(objects.into_iter().map(was)) {
            break;
        }
    }
    Ok(OkResponse(part.into_list()))
}
