//! Hints for the buttons and forms of operations that change something: scope, command, kind, and need of a quorum.

use acp_wire_api::MethodDescription;
use acp_wire_model::{merge, resource::ABOUT};
use serde_json::{Value, json};

use super::fields::{properties, referenced};
use crate::operation::{Operation, Verb};

/// Tags of the operations that a node executes alone. The promotion of a replica restores the quorum itself.
const LOCAL_TAGS: [&str; 5] = ["backups", "replicas", "volumes", "services", "jobs"];

/// Other operations that a node executes alone.
const LOCAL_IDS: &str = "startSystem stopSystem resetSystem pauseSystem resumeSystem shutdownSystem restartSystem \
    takeSnapshot revertSystem deleteSnapshot runProgram listFiles replayPipeline testPipeline";

/// Adds the hints to the operations and their bodies. Paths that only add a node get none.
pub(super) fn annotate(document: &mut Value, operations: &[Operation]) {
    let methods: Vec<_> = acp_wire_api::all().into_iter().flat_map(|interface| interface.methods).collect();
    for operation in operations.iter().filter(|operation| operation.verb != Verb::Get) {
        let Some(place) = operation.places().into_iter().next() else { continue };
        let described = &mut document["paths"][&place.path][operation.verb.name().to_lowercase()];
        merge(described, &hints(operation));
        if let Some(method) = methods.iter().find(|method| method.verb.is_some_and(|verb| verb.id == operation.id)) {
            merge(described, &command(method));
        }
        let body = described["requestBody"]["content"].as_object().and_then(|content| content.values().next());
        let Some(body) = body.and_then(|body| referenced(&body["schema"])).map(|name| format!("/{name}")) else {
            continue;
        };
        let schemas = &mut document["components"]["schemas"];
        for property in properties(schemas, &body, &[]) {
            // The fields of specs have their hints already.
            if schemas.pointer(&format!("{}/title", property.pointer)).is_none() {
                let hints = property.hints(schemas);
                property.add(schemas, &hints);
            }
        }
    }
}

fn hints(operation: &Operation) -> Value {
    // The log records the deletion of a volume.
    let is_local = (LOCAL_TAGS.contains(&operation.tag()) && operation.id != "deleteVolume")
        || LOCAL_IDS.split(' ').any(|id| id == operation.id);
    json!({
        "x-scope": operation.scope,
        "x-needs-quorum": !is_local,
        "x-kind": ABOUT.iter().find(|info| info.plural == operation.tag()).map(|info| info.kind),
    })
}

/// Describes the command of a method: its words, its arguments, and the field of the request for each part of the path.
fn command(method: &MethodDescription) -> Value {
    let fields = method.path_fields().into_iter().map(|(parameter, field)| (parameter.to_owned(), json!(field)));
    json!({
        "x-command": method.verb.map(|verb| verb.command),
        "x-arguments": method.words(),
        "x-path-fields": fields.collect::<serde_json::Map<_, _>>(),
        "x-job": method.starts_job(),
    })
}
