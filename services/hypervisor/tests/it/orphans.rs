//! Tests of orphans: systems that are missing in the cluster database, although nobody has deleted them.

use acp_wire_api::{
    Empty,
    hypervisor::{DeleteSystem, GetNode, StartSystem, StopSystem},
};
use acp_wire_model::{Kind, system::SystemState};
use serde_json::json;

use crate::{
    fakes::{HERE, THERE},
    leases::floating,
    node::{Node, deletion, name},
};

/// Calls that the owner task answers after it has taken an earlier message.
const QUESTIONS: usize = 10;

/// Removes a system from the cluster database while the hypervisor is stopped, as if the node had joined another log.
async fn lose(node: &mut Node) {
    node.die().await;
    node.world.cluster.delete(Kind::System, "demo");
    node.revive().await;
    node.wait("it is said", |node| node.reason().contains("missing in the cluster database")).await;
}

#[tokio::test]
async fn an_orphaned_guest_keeps_running_until_an_operator_decides() {
    let mut node = Node::start().await;
    let uid = node.create().await;
    node.act::<StartSystem>().await.expect("it starts");
    lose(&mut node).await;
    assert!(node.reason().contains(&uid.to_string()), "{}", node.reason());
    node.wait_for_state(uid, SystemState::Running).await;
    assert!(!node.world.was_called("RemoveUnit") && node.has_record(&uid.simple()));

    node.act::<StopSystem>().await.expect("it can be stopped");
    assert!(node.has_record(&uid.simple()), "and is not forgotten for that");
    node.run_job::<DeleteSystem>(deletion()).await.expect("and deleted");
    assert!(node.world.lock().volumes.is_empty() && !node.has_record(&uid.simple()));
    node.wait("nothing is missing", |node| node.reason().is_empty()).await;
}

#[tokio::test]
async fn an_orphan_is_recognised_after_its_node_was_renamed() {
    let mut node = Node::start().await;
    let uid = node.create().await;
    node.act::<StartSystem>().await.expect("it starts");
    let log = node.world.cluster.save();
    lose(&mut node).await;
    node.world.cluster.restore(log);
    node.world.cluster.rename(Kind::Node, "test", "renamed");
    node.wait("it is known again", |node| node.reason().is_empty()).await;
    node.wait_for_state(uid, SystemState::Running).await;
    assert!(!node.world.was_called("RemoveUnit"));
    node.act::<StopSystem>().await.expect("it is this node's");
}

#[tokio::test]
async fn container_data_is_deleted_only_on_request() {
    let node = Node::start().await;
    let disks = json!({"root": {"slot": 1, "pool": "default", "image": "app"}});
    let spec = json!({"type": "container", "node": "test", "cpus": 1, "memory_bytes": 64 << 20, "disks": disks});
    let uid = node.declare(name(), spec);
    node.wait_for_state(uid, SystemState::Stopped).await;
    node.world.cluster.delete(Kind::System, "demo");
    node.wait("it is forgotten", |node| node.world.was_called("EraseUnit vmm@")).await;
    assert!(!node.world.was_called("EraseUnit container@"), "its unit has its files");
}

/// The hypervisor starts again, and checks the declaration of a system before the framework reports which systems run.
async fn revive_before_the_framework(node: &mut Node) {
    node.world.hold("WatchUnits");
    let before = node.world.count("Get system");
    node.revive().await;
    node.wait("its declaration to be checked", |node| node.world.count("Get system") > before).await;
    for _ in 0..QUESTIONS {
        node.call::<GetNode>(Empty {}).await.expect("the owner task has taken the result");
    }
    node.world.release();
}

#[tokio::test]
async fn a_system_that_was_migrated_during_adoption_is_ended() {
    let mut node = Node::start().await;
    let uid = node.create().await;
    node.act::<StartSystem>().await.expect("it starts");
    node.die().await;
    node.assign(uid, HERE, THERE);
    revive_before_the_framework(&mut node).await;
    node.wait("it to end", |node| node.world.framework().units().is_empty() && !node.record(uid).exists()).await;
}

#[tokio::test]
async fn a_floating_system_that_was_deleted_on_another_node_is_no_orphan() {
    let mut node = Node::with_shared_pool().await;
    let uid = floating(&node).await;
    node.die().await;
    node.world.cluster.delete(Kind::System, "demo");
    revive_before_the_framework(&mut node).await;
    node.wait("it to be forgotten", |node| !node.record(uid).exists()).await;
    assert_eq!(node.reason(), "");
}
