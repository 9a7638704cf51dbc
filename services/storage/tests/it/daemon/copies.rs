//! Images with copies on several nodes.

use std::fs;

use acp_base::Uid;
use acp_dev_wait::{seen, wait_for_async};
use acp_wire_model::{Kind, job::JobState, object::Facet};
use serde_json::json;

use super::{Node, start_storage};
use crate::{
    fakes::Statuses,
    rig::{LIMIT, make_image},
};

/// Makes `other` the only node in an image's list of nodes.
fn give_up(node: &Node, image: &str) {
    node.cluster.declare(Kind::Node, "other", json!({}));
    node.cluster.change(Kind::Image, image, |spec| spec["nodes"] = json!(["other"]));
}

/// Reports a copy of an image on the node `other`.
fn report_copy(node: &Node, image: Uid) {
    node.cluster.publish_as("storage@other", (Kind::Image, "", image), Facet::Status, json!({ "present": true }));
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn an_image_of_another_node_is_copied_and_kept_there() {
    let node = Node::with_pool().await;
    let job = node.import("debian", None).await.expect("started");
    assert_eq!(node.end_of(job).await.state, JobState::Succeeded);
    let image = node.cluster.object(Kind::Image, "debian").uid;
    let nodes = || node.cluster.find(Kind::Image, "debian").map(|image| image.spec["nodes"].clone());
    assert_eq!(nodes(), Some(json!(["test"])));
    // Simulate an image that another node has imported.
    fs::remove_dir_all(node.pool_file("images")).expect("removed");
    fs::create_dir(node.pool_file("images")).expect("made");
    give_up(&node, "debian");
    let far = node.create_volume("x", Some("debian")).await.expect_err("not here");
    let said = "test cannot fetch image debian: other has it, but does not answer; retrying";
    assert!(far.message.starts_with(said), "{far}");
    let job = node.import("debian", None).await.expect("started");
    assert_eq!(node.end_of(job).await.state, JobState::Succeeded);
    assert_eq!(nodes(), Some(json!(["other", "test"])));
    assert!(node.pool_file(&format!("images/{}.qcow2", image.simple())).exists());
    // Remove this node from the image's list of nodes.
    give_up(&node, "debian");
    let files = || fs::read_dir(node.pool_file("images")).expect("readable").count();
    assert_eq!(files(), 1, "the other node says nothing of a copy: this is the last one");
    let is_said = |statuses: &Statuses| statuses.get("debian").is_some_and(|status| status["present"] == true);
    node.wait_statuses(Kind::Image, is_said).await;
    report_copy(&node, image);
    wait_for_async("our file to go", LIMIT, async || seen(files(), |files| *files == 0)).await.expect("it is spare");
    node.wait_statuses(Kind::Image, Statuses::is_empty).await;
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn a_returning_node_deletes_copies_that_it_no_longer_needs() {
    let mut node = Node::with_pool().await;
    for image in ["kept", "given-up", "deleted"] {
        let job = node.import(image, None).await.expect("started");
        assert_eq!(node.end_of(job).await.state, JobState::Succeeded);
    }
    node.storage.drain.cancel();
    assert!(node.storage.tasks.join(LIMIT).await, "the daemon drains");
    let given_up = node.cluster.object(Kind::Image, "given-up").uid;
    give_up(&node, "given-up");
    report_copy(&node, given_up);
    let deleted = node.cluster.object(Kind::Image, "deleted").uid;
    node.cluster.delete(Kind::Image, "deleted");
    // Simulate a file from another cluster's log.
    make_image(&node.pool_file(&format!("images/{}.qcow2", Uid::from_u128(7).simple())));
    node.storage = start_storage(&node.directory);
    let files = || fs::read_dir(node.pool_file("images")).expect("readable").count();
    wait_for_async("two files to go", LIMIT, async || seen(files(), |files| *files == 2)).await.expect("it is spare");
    for image in [given_up, deleted] {
        assert!(!node.pool_file(&format!("images/{}.qcow2", image.simple())).exists(), "another one went");
    }
}
