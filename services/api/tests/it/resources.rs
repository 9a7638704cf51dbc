//! Operations reach the services of the requested node.

use acp_wire_model::{Kind, Object};
use serde_json::json;

use crate::harness::{World, problem};

#[tokio::test]
async fn a_node_can_be_named_in_two_ways() {
    let world = World::start().await;
    world.there.put("far");
    let names = |answer: crate::http::Answer| -> Vec<String> {
        let items = answer.json()["items"].as_array().cloned().expect("items");
        items.iter().map(|item| item["name"].as_str().unwrap_or_default().to_owned()).collect()
    };
    assert_eq!(names(world.get("/v1/systems").await), ["web"]);
    assert_eq!(names(world.get("/v1/systems?node=test").await), ["web"]);
    for target in ["/v1/systems?node=n2", "/v1/nodes/n2/systems"] {
        assert_eq!(names(world.get(target).await), ["far", "web"], "{target}");
    }
    assert_eq!(world.get("/v1/nodes/n2/systems/far").await.json()["status"]["state"], "running");
    problem(&world.get("/v1/systems/far").await, 404, "NotFound");
    problem(&world.get("/v1/systems?node=n9").await, 404, "NotFound");
    problem(&world.get("/v1/systems?node=n%2F9").await, 400, "InvalidArgument");
    let slash = problem(&world.get("/v1/systems/").await, 404, "NotFound");
    assert_eq!(slash["detail"], "path \"/v1/systems/\" does not exist; use /v1/systems, without the slash at the end");
}

#[tokio::test]
async fn lists_are_paginated() {
    let world = World::start().await;
    for name in ["a", "b", "c", "d"] {
        world.here.put(name);
    }
    let mut seen = Vec::new();
    let mut target = "/v1/systems?limit=2".to_owned();
    loop {
        let answer = world.get(&target).await.json();
        let items = answer["items"].as_array().cloned().expect("items");
        assert!(items.len() <= 2, "{answer}");
        seen.extend(items.iter().map(|item| item["name"].as_str().unwrap_or_default().to_owned()));
        let Some(next) = answer["next"].as_str() else { break };
        target = format!("/v1/systems?limit=2&after={next}");
    }
    assert_eq!(seen, ["a", "b", "c", "d", "web"]);
    for bad in ["limit=0", "limit=1001", "limit=x", "limit=1&limit=2"] {
        problem(&world.get(&format!("/v1/systems?{bad}")).await, 400, "InvalidArgument");
    }
    let nodes = world.get("/v1/nodes?limit=1").await.json();
    assert_eq!((nodes["items"][0]["name"].as_str(), nodes["next"].as_str()), (Some("n2"), Some("n2")));
    assert_eq!(nodes["items"][0].get("online"), None, "the control plane is away");
}

#[tokio::test]
async fn long_operation_returns_a_job_with_a_location_header() {
    let world = World::start().await;
    for (target, prefix) in [("/v1/systems/web/start", "/v1"), ("/v1/nodes/n2/systems/web/start", "/v1/nodes/n2")] {
        let target = format!("{target}?wait=false");
        let answer = world.request("POST", &target).key(&crate::harness::admin()).send().await;
        assert_eq!(answer.status, 202, "{answer:?}");
        let location = answer.header("location").to_owned();
        assert_eq!(location, format!("{prefix}/jobs/00000000-0000-0000-0000-000000000b0b"));
        assert_eq!(answer.json()["href"], location);
        assert_eq!(world.get(&location).await.json()["state"], "running");
    }
    let nothing = world.request("POST", "/v1/systems/other/start").key(&crate::harness::admin()).send().await;
    assert_eq!((nothing.status, nothing.body.as_str()), (200, "{}"));
    let unknown = world.get("/v1/jobs/00000000-0000-0000-0000-000000000001").await;
    problem(&unknown, 404, "NotFound");
    let created = world.post("/v1/nodes/n2/systems", &json!({ "name": "new" })).await;
    assert_eq!((created.status, created.json()["spec"]["node"].as_str()), (201, Some("n2")), "the node that is asked");
    assert_eq!(created.header("location"), "/v1/nodes/n2/systems/new");
    assert_eq!(world.there.state().created, ["new"]);
    let reset = world.request("POST", "/v1/systems/web/reset").key(&crate::harness::admin()).send().await;
    assert_eq!((reset.status, reset.body.as_str()), (200, "{}"));
}

#[tokio::test]
async fn request_waits_for_its_job_until_the_timeout() {
    let world = World::start().await;
    let start = |target: &str| world.request("POST", target).key(&crate::harness::admin()).send();
    let late = start("/v1/systems/web/start?timeout_ms=3000").await;
    assert_eq!(late.status, 202, "the job goes on: {late:?}");
    let (ended, ()) = tokio::join!(start("/v1/systems/web/start"), async {
        let asked = async || {
            let count = world.here.state().asked.len();
            if count == 2 { Ok(()) } else { Err(format!("{count} calls")) }
        };
        acp_dev_wait::wait_for_async("the second call", crate::harness::LIMIT, asked).await.expect("it comes");
        world.here.end_job();
    });
    assert_eq!((ended.status, ended.header("location").is_empty()), (200, false), "{ended:?}");
}

#[tokio::test]
async fn delete_waits_until_the_system_is_deleted() {
    let world = World::start().await;
    let delete = |target: &str| world.request("DELETE", target).key(&crate::harness::admin()).send();
    let going = delete("/v1/systems/web?wait=false").await;
    assert_eq!((going.status, going.header("location").is_empty()), (202, false), "{going:?}");
    let late = delete("/v1/systems/web?timeout_ms=3000").await;
    assert_eq!(late.status, 202, "the job goes on: {late:?}");
    world.here.state().asked.clear();
    let (gone, ()) = tokio::join!(delete("/v1/systems/web?force=true"), async {
        let asked = async || {
            let count = world.here.state().asked.len();
            if count == 1 { Ok(()) } else { Err(format!("{count} calls")) }
        };
        acp_dev_wait::wait_for_async("the call", crate::harness::LIMIT, asked).await.expect("it comes");
        world.here.end_job();
    });
    assert_eq!((gone.status, gone.body.as_str()), (204, ""), "{gone:?}");
    assert_eq!(world.here.state().asked, [json!({ "delete": "web", "force": true })]);
}

#[tokio::test]
async fn invalid_request_error_names_the_field() {
    let world = World::start().await;
    for (body, place) in [
        (json!({ "name": "a", "cpus": 2 }), "cpus"),
        (json!({ "name": "a", "spec": { "cpu": 2 } }), "cpu"),
        (json!({ "name": "a", "spec": { "cpus": "two" } }), "spec.cpus"),
        (json!({}), "name"),
        (json!({ "name": "-a" }), "name"),
        (json!(["a"]), "object"),
    ] {
        let answer = world.post("/v1/systems", &body).await;
        let problem = problem(&answer, 400, "InvalidArgument");
        assert!(problem["detail"].as_str().is_some_and(|text| text.contains(place)), "{problem}");
        assert_eq!((problem["responsible"].as_str(), problem["changed"].as_str()), (Some("caller"), Some("none")));
    }
    let bare = world.request("POST", "/v1/systems").key(&crate::harness::admin());
    let typed = bare.clone().body("{}").header("Content-Type", "text/plain").send().await;
    assert_eq!(typed.status, 415, "{typed:?}");
    problem(&bare.body("{").send().await, 400, "InvalidArgument");
    problem(&world.post("/v1/systems/web/start", &json!({ "now": true })).await, 400, "InvalidArgument");
    assert_eq!(world.post("/v1/systems/other/start", &json!({})).await.status, 200, "many clients always send a body");
    assert!(world.here.state().created.is_empty());
    problem(&world.post("/v1/systems", &json!({ "name": "taken" })).await, 409, "AlreadyExists");
}

#[tokio::test]
async fn spec_is_updated_by_merge_patch() {
    let world = World::start().await;
    let before = world.get("/v1/objects/system/web").await.json();
    let (uid, version) = (before["uid"].as_str().expect("a uid"), before["version"].as_u64().expect("a version"));
    let patch = |target: String, media_type: &'static str, body: &'static str| {
        let request = world.request("PATCH", &target).key(&crate::harness::admin());
        async move { request.body(body).header("Content-Type", media_type).send().await }
    };
    let merge = "application/merge-patch+json";
    let changed = patch("/v1/objects/system/web".into(), merge, r#"{"cpus":3,"note":"x"}"#).await;
    assert_eq!((changed.status, changed.json()["version"].as_u64()), (200, Some(version + 1)), "{changed:?}");
    assert_eq!(
        (&changed.json()["spec"]["cpus"], &changed.json()["spec"]["node"]),
        (&json!(3), &before["spec"]["node"])
    );
    let late = patch(format!("/v1/objects/system/web?if_version={version}"), merge, r#"{"cpus":4}"#).await;
    problem(&late, 409, "Conflict");
    let next = version + 1;
    let matching = |etag: &'static str| {
        let request = world.request("PATCH", "/v1/systems/web").key(&crate::harness::admin());
        async move { request.body(r#"{"cpus":5}"#).header("Content-Type", merge).header("If-Match", etag).send().await }
    };
    assert_eq!(world.get("/v1/systems/web").await.header("etag"), format!("\"{next}\""));
    let known = world.request("GET", "/v1/systems/web").key(&crate::harness::admin());
    let same = known.clone().header("If-None-Match", &format!("\"{next}\"")).send().await;
    assert_eq!((same.status, same.body.len()), (304, 0), "{same:?}");
    assert_eq!(known.header("If-None-Match", "\"1\"").send().await.status, 200);
    problem(&matching("\"1\"").await, 412, "Conflict");
    problem(&matching("W/x").await, 400, "InvalidArgument");
    let by_uid = format!("/v1/objects/system/{uid}?if_version={next}");
    let taken_away = patch(by_uid, "application/json", r#"{"note":null}"#).await;
    assert_eq!((taken_away.status, taken_away.json()["spec"].get("note")), (200, None), "{taken_away:?}");
    assert_eq!(world.get("/v1/objects/system/web").await.json()["spec"]["cpus"], 3);
    problem(&patch("/v1/objects/system/none".into(), merge, "{}").await, 404, "NotFound");
    problem(&patch("/v1/objects/system/web".into(), merge, "[]").await, 400, "InvalidArgument");
    assert_eq!(patch("/v1/objects/system/web".into(), "text/plain", "{}").await.status, 415);
}

#[tokio::test]
async fn request_id_is_propagated_to_the_service() {
    let world = World::start().await;
    let request = world.request("GET", "/v1/systems/web").key(&crate::harness::admin());
    let answer = request.clone().header("X-Request-Id", "trace-7").send().await;
    assert_eq!(answer.header("x-request-id"), "trace-7");
    let made = request.clone().header("X-Request-Id", "has a space").send().await;
    let own = made.header("x-request-id").to_owned();
    assert_eq!(own.len(), 32, "{made:?}");
    assert_eq!(world.here.state().request_ids, ["trace-7".to_owned(), own]);
}

#[tokio::test]
async fn raw_objects_and_service_logs_can_be_read() {
    let world = World::start().await;
    let volume = Object {
        kind: Kind::Volume,
        name: "default/web-0".to_owned(),
        uid: acp_base::Uid::from_u128(77),
        version: 0,
        spec: json!(null),
        runtime: Default::default(),
        slots: Vec::new(),
    };
    world.here.state().objects.push(volume);
    for target in [
        "/v1/objects/volume/default%2Fweb-0",
        "/v1/objects/volume/00000000-0000-0000-0000-00000000004d",
        "/v1/volumes/default/web-0",
    ] {
        assert_eq!(world.get(target).await.json()["name"], "default/web-0", "{target}");
    }
    assert_eq!(world.get("/v1/objects/system").await.json()["items"][0]["slots"][0]["reporter"], "hypervisor@test");
    let log = world.get("/v1/services/storage-worker@default/log?lines=5").await.json();
    assert_eq!(
        log["lines"],
        json!(["storage-worker@default 1", "storage-worker@default 2", "storage-worker@default 5"])
    );
}
