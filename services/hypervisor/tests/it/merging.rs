//! Tests of other operations during a merge of layers.

use acp_base::{Code, Failure, Uid};
use acp_wire_api::hypervisor::{StartSystem, TakeSnapshot, TakeSnapshotRequest};
use acp_wire_model::{Kind, object::Facet};
use serde_json::json;

use crate::node::{Node, name};

/// Starts a merge that runs until it is cancelled: a schedule takes one snapshot more than it keeps, so the oldest one
/// is deleted and its layer is merged.
async fn merging() -> (Node, Uid) {
    let node = Node::start().await;
    let uid = node.create().await;
    node.act::<StartSystem>().await.expect("it starts");
    node.world.hold("Apply block-commit");
    node.world.fail("Apply block-commit", Failure::new(Code::FailedPrecondition, "Operation canceled"));
    let volume = (Kind::Volume, "default/demo-root", Uid::from_u128(20));
    node.world.cluster.publish_as("storage@test", volume, Facet::Status, json!({}));
    let schedule = node.world.cluster.declare(Kind::Schedule, "daily", json!({"systems": "*", "keep": 1}));
    node.add_snapshot(uid, "daily-20200101000000", &["demo-root"], Some(schedule.uid));
    node.wait("layers are merged", |node| node.world.was_called("Apply block-commit")).await;
    (node, uid)
}

/// Waits until the merge is cancelled, and lets QEMU end it.
async fn cancel(node: &Node) {
    node.wait("the merge is cancelled", |node| node.world.was_called("Apply job-cancel")).await;
    node.world.release();
}

#[tokio::test]
async fn a_disk_is_created_during_a_merge_and_plugged_in_instead_of_it() {
    let (node, uid) = merging().await;
    node.change(uid, |spec| {
        spec["disks"]["data"] = json!({"slot": 2, "pool": "default", "volume": "demo-data", "size_bytes": 1 << 20});
    });
    node.wait("the disk is created", |node| node.world.lock().volumes.contains("default/demo-data")).await;
    assert!(!node.world.was_called("EndMerge"), "the merge goes on");
    cancel(&node).await;
    let status = node.wait_for_spec(uid).await;
    assert_eq!((status.pending, status.problem.as_str()), (Vec::new(), ""));
}

#[tokio::test]
async fn a_snapshot_interrupts_a_merge_that_is_then_repeated() {
    let (node, _uid) = merging().await;
    let request =
        TakeSnapshotRequest { name: name(), snapshot: "now".parse().expect("a name"), keep_ms: None, memory: false };
    let (taken, ()) = tokio::join!(node.call::<TakeSnapshot>(request), cancel(&node));
    taken.expect("it does not wait for the merge");
    node.wait("the merge begins again", |node| node.world.count("Apply block-commit") > 1).await;
}
