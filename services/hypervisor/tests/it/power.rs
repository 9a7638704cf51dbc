//! Tests of starting and stopping systems, with the node and by users, and of the audit log entries about that.

use acp_base::Uid;
use acp_wire_api::hypervisor::{PauseSystem, ResumeSystem, StartSystem, StopSystem};
use acp_wire_model::system::{ExitReason, PowerIntent, SystemState};
use serde_json::json;

use crate::node::{Node, name, other_spec};

/// Starts a system with this name and start order.
async fn running(node: &Node, called: &str, order: u32) -> Uid {
    let mut wanted = other_spec(called);
    wanted["start_order"] = json!(order);
    let uid = node.declare(called.parse().expect("a name"), wanted);
    node.wait_for_spec(uid).await;
    node.act_on::<StartSystem>(called).await.expect("it starts");
    uid
}

#[tokio::test]
async fn guests_stop_and_start_with_their_node_in_order() {
    let mut node = Node::start().await;
    let (web, database) = (running(&node, "web", 60).await, running(&node, "database", 10).await);
    node.world.change(|state| state.guests_listen = true);
    node.world.framework().set_ending(true);
    for uid in [web, database] {
        let status = node.wait_for_state(uid, SystemState::Stopped).await;
        assert_eq!((status.intent, status.exit), (PowerIntent::On, Some(ExitReason::NodeStopped)));
    }
    let pressed = |uid: Uid| format!("Powerdown {}", uid.simple());
    let calls = node.world.lock().calls.clone();
    let at = |call: &str| calls.iter().position(|made| made == call);
    assert!(at(&pressed(web)) < at(&pressed(database)) && at(&pressed(web)).is_some(), "{calls:?}");
    assert!(!node.world.was_called("Quit"), "a guest that listens is not ended");
    let refused = node.act_on::<StartSystem>("web").await.expect_err("its node is being stopped");
    assert!(refused.message.contains("its node is being stopped"), "{refused}");

    node.die().await;
    node.world.framework().set_ending(false);
    let before = node.world.lock().spawned.len();
    node.revive().await;
    for uid in [web, database] {
        node.wait_for_state(uid, SystemState::Running).await;
    }
    let spawned = node.world.lock().spawned.clone();
    let first = spawned[before..].iter().find(|request| request.template == "qemu").expect("they run again");
    assert_eq!(first.instance, database.simple(), "the lower number is first");
}

#[tokio::test]
async fn a_guest_that_ignores_the_shutdown_ends_with_its_node() {
    let mut node = Node::start().await;
    node.shutdown_ms = 50;
    node.die().await;
    node.revive().await;
    let uid = node.create().await;
    node.act::<StartSystem>().await.expect("it starts");
    node.world.framework().set_ending(true);
    let status = node.wait_for_state(uid, SystemState::Stopped).await;
    assert_eq!((status.intent, status.exit), (PowerIntent::On, Some(ExitReason::NodeStopped)));
    assert!(node.world.was_called("Powerdown") && node.world.was_called("Quit"));
}

#[tokio::test]
async fn the_log_records_who_started_or_stopped_a_system_and_its_exit() {
    let node = Node::start().await;
    let uid = node.create().await;
    node.act::<StartSystem>().await.expect("it starts");
    for _again in 0..2 {
        node.begin::<PauseSystem>().await.expect("it runs, or is paused already");
    }
    node.begin::<ResumeSystem>().await.expect("it is paused");
    node.act::<StopSystem>().await.expect("it stops");
    node.act::<StartSystem>().await.expect("it starts");
    node.world.end_qemu(&uid.simple(), Some(0), None, true);
    let me = node.actor();
    let by_me = ["started", "paused", "resumed", "stopped", "started"].map(|text| format!("{me}: {} {text}", name()));
    let all = [&by_me[..], &[format!(": {} the guest powered off", name())]].concat();
    node.wait("the log is told", |node| node.world.cluster.notes() == all).await;
}
