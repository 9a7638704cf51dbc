//! Tests of the reports about a stopped system: since when it is unchanged, and which request has left it off.

use acp_base::Uid;
use acp_io_daemon::wall_now;
use acp_wire_api::hypervisor::{StartSystem, StopSystem};
use acp_wire_model::{
    Kind,
    job::{PowerRequest, procedure_request_id},
    system::{PowerIntent, SystemState},
};
use serde_json::json;

use crate::node::{Node, name, request};

#[tokio::test]
async fn another_disk_is_a_change_of_a_stopped_system() {
    let node = Node::start().await;
    let uid = node.create().await;
    node.wait_for_status(uid, |status| status.unchanged_since_ms.is_some()).await;
    let taken_ms = wall_now().0 + 1;
    node.wait("the time of a backup has passed", |_node| wall_now().0 > taken_ms).await;
    node.wait_for_status(uid, |status| status.is_unchanged_since(taken_ms)).await;
    node.change(uid, |spec| spec["disks"]["root"]["volume"] = json!("demo-root-2"));
    let status = node.wait_for_spec_and(uid, |status| status.unchanged_since_ms.is_some()).await;
    assert!(!status.is_unchanged_since(taken_ms), "{status:?}");
}

#[tokio::test]
async fn a_stopped_container_changes_while_another_one_writes_to_its_volume() {
    let node = Node::start().await;
    let container =
        || json!({"type": "container", "node": "test", "disks": {"root": {"pool": "default", "image": "app"}}});
    let (mut init, mut web) = (container(), container());
    init["disks"]["data"] = json!({"pool": "default", "volume": "data", "size_bytes": 64 << 20, "mount": "/data"});
    let holder = node.declare("init".parse().expect("a name"), init);
    node.world.cluster.declare(Kind::Share, "data", json!({"nodes": ["test"], "pool": "default", "volume": "data"}));
    web["disks"]["own"] = json!({"pool": "default", "volume": "own", "size_bytes": 64 << 20, "mount": "/"});
    web["shares"] = json!({"data": {"mount": "/data"}});
    let writer = node.declare(name(), web);
    node.wait_for_spec(writer).await;
    node.wait_for_spec_and(holder, |status| status.unchanged_since_ms.is_some()).await;

    // The writer stays in its start.
    node.world.hold("OpenVolume");
    node.begin::<StartSystem>().await.expect("it begins");
    let status = node.wait_for_status(holder, |status| status.unchanged_since_ms.is_none()).await;
    assert_eq!(status.state, SystemState::Stopped);
    let taken_ms = wall_now().0;
    node.world.release();
    node.begin::<StopSystem>().await.expect("it begins");
    let status = node.wait_for_status(holder, |status| status.unchanged_since_ms.is_some()).await;
    assert!(!status.is_unchanged_since(taken_ms), "{status:?}");
}

#[tokio::test]
async fn the_job_that_has_stopped_a_system_is_known_until_a_user_stops_it() {
    let mut node = Node::start().await;
    let uid = node.create().await;
    node.act::<StartSystem>().await.expect("it starts");
    let request_id = procedure_request_id(Uid::from_u128(7));
    let hypervisor = node.client.with_request_id(&request_id).service("hypervisor");
    let job = hypervisor.call::<StopSystem>(request()).await.expect("it begins").job.expect("it runs");
    node.wait_for_job(job).await.expect("it stops");
    node.die().await;
    node.world.cluster.forget_reports();
    node.revive().await;
    let status = node.wait_for_state(uid, SystemState::Stopped).await;
    assert_eq!(status.last_request, Some(PowerRequest { request_id, intent: PowerIntent::Off }));
    node.begin::<StopSystem>().await.expect("it is off already");
    node.wait_for_status(uid, |status| status.last_request.is_none()).await;
}

#[tokio::test]
async fn a_start_that_a_job_has_only_planned_is_known_until_the_system_runs() {
    let mut node = Node::start().await;
    let uid = node.create().await;
    let request_id = procedure_request_id(Uid::from_u128(7));
    let hypervisor = node.client.with_request_id(&request_id).service("hypervisor");
    hypervisor.plan::<StartSystem>(name().into()).await.expect("it could start");
    node.client.service("hypervisor").plan::<StartSystem>(name().into()).await.expect("a user's plan leaves no trace");
    node.die().await;
    node.world.cluster.forget_reports();
    node.revive().await;
    let status = node.wait_for_state(uid, SystemState::Stopped).await;
    assert_eq!(status.last_request, Some(PowerRequest { request_id, intent: PowerIntent::On }));
    node.act::<StartSystem>().await.expect("it starts");
    node.wait_for_status(uid, |status| status.last_request.is_none()).await;
}
