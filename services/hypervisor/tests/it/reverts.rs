//! The image of a container goes back with its disks.

use acp_base::{Failure, Uid};
use acp_io_daemon::new_uid;
use acp_wire_api::hypervisor::{RevertSystem, RevertSystemRequest, StartSystem};
use acp_wire_model::{Kind, object::Facet, system::SystemState};
use serde_json::{Value, json};

use crate::{
    fakes::POOL,
    node::{Node, name},
};

/// Creates a container with the image `new`, whose snapshot `then` has the image `app`.
async fn updated_container(node: &Node) -> Uid {
    let (cluster, app) = (&node.world.cluster, node.world.cluster.object(Kind::Image, "app"));
    cluster.declare(Kind::Image, "new", app.spec);
    let disk = |mount: &str| json!({"size_bytes": 16 << 20, "mount": mount});
    let disks = json!({"root": {"image": "new"}, "own": disk("/"), "data": disk("/data")});
    let uid =
        node.declare(name(), json!({"type": "container", "node": "test", "memory_bytes": 64 << 20, "disks": disks}));
    node.wait_for_spec_and(uid, |status| status.state == SystemState::Stopped).await;
    let places = |pool: &str| ["own", "data"].map(|disk| format!("{pool}/demo-{disk}"));
    let status = json!({
        "system": "demo", "system_uid": uid, "snapshot": "then", "taken_ms": 1, "allocated_bytes": 0, "image": app.uid,
        "volumes": places("default"), "volume_ids": places(&POOL.to_string()),
    });
    cluster.publish_as("storage@test", (Kind::Snapshot, "demo/then", new_uid()), Facet::Status, status);
    uid
}

fn back(disk: Option<&str>) -> RevertSystemRequest {
    serde_json::from_value(json!({"name": "demo", "snapshot": "then", "disk": disk})).expect("a request")
}

fn image(node: &Node) -> Value {
    node.world.cluster.object(Kind::System, "demo").spec["disks"]["root"]["image"].clone()
}

#[tokio::test]
async fn a_container_gets_the_image_of_its_snapshot_with_all_its_disks() {
    let node = Node::start().await;
    updated_container(&node).await;
    let refused = node.call::<RevertSystem>(back(Some("own"))).await.expect_err("its files would be hidden");
    assert!(refused.message.contains("omit --disk"), "{refused}");
    node.call::<RevertSystem>(back(Some("data"))).await.expect("reverted");
    assert_eq!(image(&node), "new");
    let plan = node.client.service("hypervisor").plan::<RevertSystem>(back(None)).await.expect("a plan");
    assert_eq!(plan.effects[1], "container demo gets image app again");
    assert_eq!(image(&node), "new");
    node.call::<RevertSystem>(back(None)).await.expect("reverted");
    assert_eq!(image(&node), "app");
}

#[tokio::test]
async fn a_container_does_not_start_with_reverted_disks_and_the_later_image() {
    let node = Node::start().await;
    let uid = updated_container(&node).await;
    node.world.fail_once("Update", Failure::unavailable("there is no quorum"));
    node.call::<RevertSystem>(back(None)).await.expect_err("the image has not changed");
    let refused = node.act::<StartSystem>().await.expect_err("half reverted");
    assert!(refused.message.contains("acpctl snapshot restore demo then"), "{refused}");
    node.call::<RevertSystem>(back(None)).await.expect("repeated");
    assert_eq!((image(&node), &node.read_record(uid)["reverts"]), (json!("app"), &Value::Null));
}

#[tokio::test]
async fn a_snapshot_without_its_image_is_restored_only_disk_by_disk() {
    let node = Node::start().await;
    let uid = updated_container(&node).await;
    node.add_snapshot(uid, "old", &["demo-own", "demo-data"], None);
    let old = |disk| RevertSystemRequest { snapshot: "old".parse().expect("a name"), ..back(disk) };
    let refused = node.call::<RevertSystem>(old(None)).await.expect_err("its image is unknown");
    assert!(!node.world.was_called("FreezeVolume"), "a disk has changed");
    for disk in ["data", "own"] {
        assert!(refused.message.contains(&format!("acpctl snapshot restore demo old --disk {disk}")), "{refused}");
        node.call::<RevertSystem>(old(Some(disk))).await.expect("reverted");
    }
    assert_eq!(image(&node), "new");
}
