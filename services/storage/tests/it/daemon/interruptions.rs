//! Imports that are interrupted or cancelled.

use std::fs;

use acp_wire_api::jobs;
use acp_wire_model::{Kind, job::JobState};

use super::Node;

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn an_interrupted_import_from_a_descriptor_is_undone() {
    let mut node = Node::with_pool().await;
    let (reader, writer) = std::io::pipe().expect("a pipe");
    let id = node.import_fds("near", None, vec![reader.into()]).await.expect("started");
    node.wait_staged(1).await;
    node.restart().await;
    let job = node.end_of(id).await;
    assert_eq!(job.state, JobState::Failed);
    let message = job.error.expect("a reason").message;
    assert!(message.ends_with("the partial image was deleted: import the image again"), "{message}");
    drop(writer);
    node.wait_staged(0).await;
    assert_eq!(fs::read_dir(node.pool_file("images")).expect("readable").count(), 0);
    assert!(node.cluster.find(Kind::Image, "near").is_none());
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn a_cancelled_import_leaves_nothing() {
    let node = Node::with_pool().await;
    let (reader, writer) = std::io::pipe().expect("a pipe");
    let id = node.import_fds("near", None, vec![reader.into()]).await.expect("started");
    node.client().call::<jobs::Cancel>(jobs::JobRequest { id }).await.expect("cancelled");
    assert_eq!(node.end_of(id).await.state, JobState::Cancelled);
    drop(writer);
    node.wait_staged(0).await;
}
