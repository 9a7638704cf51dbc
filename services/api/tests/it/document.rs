//! The OpenAPI document matches the routes.

use std::{collections::BTreeSet, env, fs, path::Path};

use futures_util::future::join_all;
use serde_json::{Map, Value, json};

use crate::harness::{World, admin, problem};

/// All operations of the document: method, path with example parameters, path template, and description.
fn operations(document: &Value) -> Vec<(String, String, String, Value)> {
    let paths = document["paths"].as_object().expect("paths");
    let each = paths.iter().flat_map(|(path, item)| {
        let methods = item.as_object().expect("operations").iter();
        methods.map(move |(method, operation)| {
            (method.to_uppercase(), filled(path), path.clone(), with_parameters(document, operation.clone()))
        })
    });
    each.collect()
}

/// Replaces the references to shared parameters.
fn with_parameters(document: &Value, mut operation: Value) -> Value {
    for parameter in operation.get_mut("parameters").and_then(Value::as_array_mut).into_iter().flatten() {
        if let Some(shared) = parameter["$ref"].as_str().and_then(|path| document.pointer(&path[1..])) {
            *parameter = shared.clone();
        }
    }
    operation
}

fn filled(path: &str) -> String {
    const UID: &str = "00000000-0000-0000-0000-000000000b0b";
    let fill = |part: &str| match part {
        "{kind}" => "system".to_owned(),
        "{uid}" => UID.to_owned(),
        "{node}" => "n2".to_owned(),
        "{index}" => "7".to_owned(),
        other if other.starts_with('{') => "web".to_owned(),
        other => other.to_owned(),
    };
    path.split('/').map(fill).collect::<Vec<_>>().join("/")
}

async fn document(world: &World) -> Value {
    let answer = world.request("GET", "/v1/openapi.json").send().await;
    assert_eq!((answer.status, answer.header("content-type")), (200, "application/json"));
    answer.json()
}

/// The types of the web interface are generated from its copy. `ACP_BLESS=1` writes the copy again.
#[tokio::test]
async fn the_document_of_the_web_interface_is_up_to_date() {
    let text = format!("{:#}\n", document(&World::start().await).await);
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../webapi/ui/openapi.json");
    if env::var_os("ACP_BLESS").is_some() {
        fs::write(&path, &text).expect("the file can be written");
    }
    let is_current = fs::read_to_string(&path).is_ok_and(|committed| committed == text);
    assert!(is_current, "{} differs from the API: run `cargo xtask fix`, then `cargo xtask ui`", path.display());
}

/// Each operation rejects unknown parameters. The error message shows that the route exists, and nothing is executed.
#[tokio::test]
async fn every_documented_operation_has_its_route_and_no_path_has_others() {
    let world = World::start().await;
    let document = document(&world).await;
    assert!(document["openapi"].as_str().is_some_and(|version| version.starts_with("3.1")), "{}", document["openapi"]);
    let operations = operations(&document);
    assert!(operations.len() > 80, "{}", operations.len());
    for (method, target, path, _) in &operations {
        if path != "/v1/openapi.json" {
            let target = format!("{target}?nonsense=1");
            let answer = world.request(method, &target).key(&admin()).send().await;
            let problem = problem(&answer, 400, "InvalidArgument");
            let detail = problem["detail"].as_str().unwrap_or_default();
            assert!(detail.contains("has no parameter \"nonsense\""), "{method} {path}: {detail}");
        }
        let mut known: BTreeSet<_> =
            operations.iter().filter(|other| other.2 == *path).map(|other| other.0.clone()).collect();
        if known.contains("GET") {
            known.insert("HEAD".to_owned());
        }
        let refused = world.request("TRACE", target).key(&admin()).send().await;
        assert_eq!(refused.status, 405, "{path}: {refused:?}");
        let allowed: BTreeSet<_> = refused.header("allow").split(',').map(str::to_owned).collect();
        assert_eq!(allowed, known, "{path}");
    }
    problem(&world.get("/v1/nonsense").await, 404, "NotFound");
    problem(&world.request("OPTIONS", "/v1/systems").send().await, 405, "InvalidArgument");
}

/// All HTTP calls suggested as remedies are valid operations.
#[tokio::test]
async fn every_remedy_that_is_a_call_matches_its_operation() {
    let world = World::start().await;
    let document = document(&world).await;
    let operations = operations(&document);
    for remedy in acp_core_health::examples() {
        let (Some(id), Some(verb), Some(path)) = (&remedy.operation, &remedy.method, &remedy.path) else { continue };
        let is_it = |written: &str| {
            let parts = written.split('/').zip(path.split('/'));
            written.split('/').count() == path.split('/').count()
                && parts.into_iter().all(|(written, said)| written == said || written.starts_with('{'))
        };
        let found = operations.iter().find(|(method, _, written, _)| method == verb && is_it(written));
        let (_, _, _, operation) = found.unwrap_or_else(|| panic!("{verb} {path} is no operation"));
        assert!(operation["operationId"].as_str().is_some_and(|own| own.starts_with(id)), "{remedy:?}");
        let has_body = remedy.body.is_some() || !remedy.inputs.is_empty();
        assert!(
            if has_body { operation["requestBody"].is_object() } else { operation["requestBody"]["required"] != true },
            "{remedy:?}"
        );
    }
}

#[tokio::test]
async fn every_protected_operation_rejects_requests_without_a_key() {
    let world = World::start().await;
    let document = document(&world).await;
    let operations = operations(&document);
    let open: BTreeSet<_> =
        operations.iter().filter(|one| one.3.get("security").is_none()).map(|one| &one.2[..]).collect();
    assert_eq!(open, BTreeSet::from(["/v1/health", "/v1/openapi.json"]));
    let closed: Vec<_> = operations.iter().filter(|one| !open.contains(&one.2[..])).collect();
    // A server delays each rejection, and only a few at once, so several servers share the operations.
    let parts = closed.chunks(closed.len().div_ceil(8)).map(async |part| {
        let world = World::start().await;
        for few in part.chunks(12) {
            let answers = join_all(few.iter().map(|(method, target, ..)| world.request(method, target).send())).await;
            for ((method, _, path, _), answer) in few.iter().zip(answers) {
                assert_eq!(answer.status, 401, "{method} {path}: {answer:?}");
            }
        }
        assert_eq!(world.agent.opens(), 0, "nothing was asked of anybody");
    });
    join_all(parts).await;
}

/// Returns an example of this schema with all its sizes, each with a unit.
fn sizes(schemas: &Value, schema: &Value) -> Option<Value> {
    let named = schema["$ref"].as_str().and_then(|path| path.rsplit('/').next());
    let fields = named.map_or(schema, |name| &schemas[name])["properties"].as_object()?.iter();
    let size = |(name, field): (&String, &Value)| match name.ends_with("_bytes") {
        true => Some((name.clone(), json!("64MiB"))),
        false => Some((name.clone(), sizes(schemas, field)?)),
    };
    let fields: Map<String, Value> = fields.filter_map(size).collect();
    (!fields.is_empty()).then_some(fields.into())
}

/// All writes have the same conventions. Most services are missing here, so only complaints about the request matter.
#[tokio::test]
async fn every_write_accepts_wait_an_empty_body_and_sizes_with_units() {
    let world = World::start().await;
    let document = document(&world).await;
    let is_write =
        |(method, _, path, _): &(String, String, String, Value)| method != "GET" && !path.ends_with("/parts");
    let writes: Vec<_> = operations(&document).into_iter().filter(is_write).collect();
    let mut sized = 0;
    for few in writes.chunks(48) {
        let requests = few.iter().map(|(method, target, path, operation)| {
            let parameters = operation["parameters"].as_array().into_iter().flatten();
            assert_eq!(parameters.filter(|one| one["name"] == "wait").count(), 1, "{method} {path}");
            let body = &operation["requestBody"];
            let content = body["content"].as_object().and_then(|content| content.values().next());
            let sizes = content.and_then(|content| sizes(&document["components"]["schemas"], &content["schema"]));
            sized += usize::from(sizes.is_some());
            let is_bare = sizes.is_none() && body["required"] != true;
            let body = sizes.unwrap_or_else(|| json!({})).to_string();
            let request = world.request(method, &format!("{target}?wait=false&timeout_ms=500")).key(&admin());
            async move { (is_bare, request.body(body).send().await) }
        });
        for ((method, _, path, _), (is_bare, answer)) in few.iter().zip(join_all(requests).await) {
            let problem = if answer.status == 400 { answer.json()["detail"].to_string() } else { String::new() };
            assert!(!(problem.contains("_bytes") || is_bare && problem.contains("body")), "{method} {path}: {problem}");
        }
    }
    assert!(sized >= 6, "only {sized} operations have sizes");
}

#[tokio::test]
async fn openapi_document_has_no_dangling_references() {
    let world = World::start().await;
    let document = document(&world).await;
    let text = document.to_string();
    let schemas = document["components"]["schemas"].as_object().expect("schemas");
    for named in text.split("\"$ref\":\"").skip(1).map(|rest| rest.split('"').next().unwrap_or_default()) {
        assert!(named.starts_with("#/components/") && document.pointer(&named[1..]).is_some(), "{named}");
    }
    let mut ids = BTreeSet::new();
    for (method, _, path, operation) in operations(&document) {
        assert!(ids.insert(operation["operationId"].to_string()), "{method} {path}: {}", operation["operationId"]);
        let documented = operation["parameters"].as_array().cloned().unwrap_or_default();
        if documented.iter().any(|parameter| parameter["name"] == "node" && parameter["in"] == "query") {
            let there = path.replacen("/v1/", "/v1/nodes/{node}/", 1);
            assert!(document["paths"][&there][method.to_lowercase()].is_object(), "{method} {there} is not described");
        }
        let in_path = documented.iter().filter(|parameter| parameter["in"] == "path").count();
        assert_eq!(in_path, path.matches('{').count(), "{method} {path}");
    }
    for (kind, spec) in [("System", "SystemSpec"), ("Pool", "PoolSpec")] {
        assert_eq!(schemas[kind]["properties"]["spec"]["$ref"], format!("#/components/schemas/{spec}"), "{kind}");
    }
    assert_eq!(schemas["SystemSpec"]["additionalProperties"], false);
    assert_eq!(schemas["SystemSpec"]["properties"]["notes"]["$ref"], "#/components/schemas/Notes");
}

#[tokio::test]
async fn the_document_has_the_hints_for_forms() {
    let document = document(&World::start().await).await;
    let expected = [
        ("IngressSpec/x-page", json!("network")),
        ("IngressSpec/x-columns/0", json!({ "title": "Host", "pointer": "/spec/host" })),
        ("IngressSpec/properties/port/default", json!(80)),
        ("IngressSpec/properties/systems/x-ref", json!("system")),
        ("IngressSpec/properties/nodes/x-ref", json!("node")),
        ("IngressSpec/properties/tls/title", json!("TLS")),
        ("NetworkSpec/properties/dhcp/default", json!(true)),
        ("PoolSpec/properties/driver/x-immutable", json!(true)),
        ("PoolSpec/properties/reserve_bytes/x-format", json!("size")),
        ("SystemSpec/properties/shares/x-key-ref", json!("share")),
        ("Named_DiskSpec/additionalProperties/properties/image/x-ref", json!("image")),
        ("Named_DiskSpec/additionalProperties/properties/moving_to/readOnly", json!(true)),
        ("ContainerSpec/properties/env/x-secret", json!(true)),
        ("MoveSystemRequest/properties/to/x-ref", json!("node")),
    ];
    for (path, value) in expected {
        assert_eq!(document["components"]["schemas"].pointer(&format!("/{path}")), Some(&value), "{path}");
    }
    let start = &document["paths"]["/v1/systems/{name}/start"]["post"];
    assert_eq!([&start["x-scope"], &start["x-command"], &start["x-kind"]], ["operate", "system start", "system"]);
    assert_eq!(start["x-needs-quorum"], false);
    assert_eq!(document["paths"]["/v1/systems/{name}/move"]["post"]["x-needs-quorum"], true);
}

#[tokio::test]
async fn page_loads_no_external_resources() {
    let world = World::start().await;
    for (path, media_type) in [("/", "text/html"), ("/page.js", "text/javascript"), ("/page.css", "text/css")] {
        let answer = world.request("GET", path).send().await;
        assert_eq!(answer.status, 200, "{path}");
        assert!(answer.header("content-type").starts_with(media_type), "{answer:?}");
        let policy = answer.header("content-security-policy");
        assert!(policy.starts_with("default-src 'none'; script-src 'self'") && !policy.contains("unsafe"), "{policy}");
        assert!(!answer.body.contains("://") && !answer.body.contains("innerHTML"), "{path}");
        assert!(answer.body.lines().count() < 300, "{path}");
    }
}
