//! Tests of the checks that protect the files of containers.

use acp_base::Code;
use acp_dev_wait::wait_for_async;
use acp_io_daemon::wall_now;
use acp_io_varlink::CallContext;
use acp_wire_api::{Scope, cluster as api};
use acp_wire_model::Kind;
use serde_json::{Value, json};

use crate::{
    node::{LIMIT, Node, directory, valid},
    secrets::acting,
};

async fn add_images(node: &Node) {
    node.create(Kind::Pool, "default", json!({ "driver": "directory" })).await.expect("a pool");
    for (name, digit) in [("one", "1"), ("two", "2")] {
        let spec = json!({
            "pool": "default", "format": "oci", "size_bytes": 1000, "virtual_size_bytes": 1000, "sha256": digit.repeat(64),
        });
        node.create(Kind::Image, name, spec).await.expect("an image");
    }
}

fn with_disk() -> Value {
    json!({ "disks": { "root": { "image": "one" }, "own": { "size_bytes": 1 << 30, "mount": "/" } } })
}

fn plan(action: api::PlanAction, spec: Value) -> api::PlanRequest {
    let step = api::PlanStep::new(action, Kind::System, valid("db"));
    api::PlanRequest { steps: vec![api::PlanStep { spec: Some(spec), ..step }] }
}

#[tokio::test]
async fn a_new_container_needs_a_disk_for_its_files() {
    let directory = directory();
    let node = Node::start(directory.path());
    add_images(&node).await;
    let mut admin = acting(&node, Scope::Admin).await;
    let create = |name: &str, spec| api::CreateRequest::new(Kind::System, valid(name), None, spec);
    let disks = json!({ "root": { "image": "one" } });
    let bare = json!({ "node": "test", "disks": disks });
    for refused in [
        admin.call::<api::Create>(&create("db", bare.clone()), CallContext::default()).await.expect_err("created"),
        admin
            .call::<api::Plan>(&plan(api::PlanAction::Create, bare.clone()), CallContext::default())
            .await
            .expect_err("planned"),
    ] {
        assert!(refused.code == Code::InvalidArgument && refused.message.contains("no disk at /"), "{refused}");
    }
    for request in [
        create("db", with_disk()),
        create("cache", json!({ "disks": disks, "notes": { "tags": { "no-backup": "" } } })),
        create("proxy", json!({ "disks": disks, "container": { "read_only": true } })),
        api::CreateRequest { defaults: true, ..create("typed", bare.clone()) },
        api::CreateRequest { reassign: true, ..create("imported", bare) },
    ] {
        admin.call::<api::Create>(&request, CallContext::default()).await.expect("created");
    }
}

#[tokio::test]
async fn a_new_container_cannot_leave_a_disk_out_of_its_backups() {
    let directory = directory();
    let node = Node::start(directory.path());
    add_images(&node).await;
    let mut admin = acting(&node, Scope::Admin).await;
    let own = json!({ "size_bytes": 1 << 30, "mount": "/", "backup": false });
    let spec = json!({ "node": "test", "disks": { "root": { "image": "one" }, "own": own } });
    let request = plan(api::PlanAction::Create, spec.clone());
    for refused in [
        admin.call::<api::Plan>(&request, CallContext::default()).await.expect_err("planned"),
        node.create(Kind::System, "db", spec).await.expect_err("created"),
    ] {
        assert!(
            refused.code == Code::InvalidArgument && refused.message.contains("all disks of a container"),
            "{refused}"
        );
    }
}

#[tokio::test]
async fn the_plan_of_another_image_names_the_files_that_it_hides() {
    let directory = directory();
    let node = Node::start(directory.path());
    add_images(&node).await;
    node.create(Kind::System, "db", with_disk()).await.expect("a container");
    let mut admin = acting(&node, Scope::Admin).await;
    for (patch, is_named) in [(json!({ "disks": { "root": { "image": "two" } } }), true), (json!({ "cpus": 2 }), false)]
    {
        let request = plan(api::PlanAction::Update, patch);
        let warnings =
            admin.call::<api::Plan>(&request, CallContext::default()).await.expect("a plan").plans.remove(0).warnings;
        assert_eq!(warnings.concat().contains("starts without the files"), is_named, "{warnings:?}");
    }
}

#[tokio::test]
async fn the_log_tells_which_image_a_container_had() {
    let directory = directory();
    let node = Node::start(directory.path());
    add_images(&node).await;
    let created = node.create(Kind::System, "db", with_disk()).await.expect("a container");
    let service = node.service();
    let time_of = async |index| {
        let request = api::GetAtRequest { kind: Kind::System, name: None, uid: Some(created.uid), node: None, index };
        service.call::<api::GetAt>(request).await.expect("in the log").time_ms
    };
    let created_ms = time_of(created.index).await;
    let has_passed = async || (wall_now().0 > created_ms).then_some(()).ok_or("the same millisecond".to_owned());
    wait_for_async("the next millisecond", LIMIT, has_passed).await.expect("time passes");
    let patch = json!({ "disks": { "root": { "image": "two" } } });
    let update = api::UpdateRequest { kind: Kind::System, uid: created.uid, patch, runtime: None, if_version: None };
    let updated_ms = time_of(service.call::<api::Update>(update).await.expect("valid").index).await;

    for (time_ms, image) in [(created_ms - 1, None), (updated_ms - 1, Some("one")), (updated_ms, Some("two"))] {
        let found = acp_client::image_at(&service, created.uid, time_ms).await.expect("an answer");
        match image {
            Some(name) => assert_eq!(found, Some(node.get(Kind::Image, name).await.expect("an image").uid), "{name}"),
            None => assert_eq!(found, None),
        }
    }
}
