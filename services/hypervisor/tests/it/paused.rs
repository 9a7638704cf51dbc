//! Tests of paused guests.

use std::time::Duration;

use acp_base::{Failure, Uid};
use acp_wire_api::{
    hypervisor::{
        PauseSystem, ResumeSystem, ShutdownGuests, ShutdownGuestsRequest, ShutdownSystem, ShutdownSystemRequest,
        StartSystem, TakeSnapshot, TakeSnapshotRequest,
    },
    vmm::MachineState,
};
use acp_wire_model::system::SystemState;
use serde_json::json;

use crate::node::{Node, name};

async fn paused_container(node: &Node) -> Uid {
    let disks = json!({"root": {"slot": 1, "pool": "default", "image": "app"}});
    let spec = json!({"type": "container", "node": "test", "cpus": 1, "memory_bytes": 64 << 20, "disks": disks});
    let uid = node.declare(name(), spec);
    node.wait_for_spec(uid).await;
    node.act::<StartSystem>().await.expect("it starts");
    node.begin::<PauseSystem>().await.expect("it runs");
    node.wait_for_state(uid, SystemState::Paused).await;
    uid
}

/// Waits until the container is told to end, and returns its state at that time.
async fn state_at_end(node: &Node, uid: Uid) -> Option<MachineState> {
    node.wait("a request to end", |node| node.world.was_called("Powerdown") || node.world.was_called("Quit")).await;
    let machine = node.world.lock().machines.get(&uid.simple()).map(|machine| machine.borrow().clone());
    machine.map(|machine| machine.state)
}

/// Each resume begins a merge of layers, and the third failure in a row is reported.
#[tokio::test]
async fn a_system_without_disks_has_no_problem_after_pauses() {
    let node = Node::start().await;
    let uid = node.declare(name(), json!({"node": "test", "cpus": 1, "memory_bytes": 64 << 20}));
    node.wait_for_spec(uid).await;
    node.act::<StartSystem>().await.expect("it starts");
    for _round in 0..5 {
        node.begin::<PauseSystem>().await.expect("it runs");
        node.wait_for_state(uid, SystemState::Paused).await;
        node.begin::<ResumeSystem>().await.expect("it is paused");
        assert_eq!(node.wait_for_state(uid, SystemState::Running).await.reason, "");
    }
}

#[tokio::test]
async fn a_paused_container_is_resumed_for_its_stop_signal() {
    let node = Node::start().await;
    let uid = paused_container(&node).await;
    let request = ShutdownSystemRequest { name: name(), within_ms: None, force: false };
    node.call::<ShutdownSystem>(request).await.expect("it begins");
    assert_eq!(state_at_end(&node, uid).await, Some(MachineState::Running));
}

#[tokio::test]
async fn a_paused_container_is_resumed_when_its_host_shuts_down() {
    let node = Node::start().await;
    let uid = paused_container(&node).await;
    node.world.framework().set_ending(true);
    assert_eq!(state_at_end(&node, uid).await, Some(MachineState::Running));
}

async fn container_with_disks(node: &Node) -> Uid {
    node.world.lock().has_raw_volumes = true;
    let disks = json!({
        "root": {"slot": 1, "pool": "default", "image": "app"},
        "own": {"slot": 2, "pool": "default", "volume": "own", "size_bytes": 64 << 20, "mount": "/"},
        "work": {"slot": 3, "pool": "default", "volume": "work", "size_bytes": 64 << 20, "mount": "/work"},
    });
    let spec = json!({"type": "container", "node": "test", "cpus": 1, "memory_bytes": 64 << 20, "disks": disks});
    let uid = node.declare(name(), spec);
    node.wait_for_spec(uid).await;
    node.act::<StartSystem>().await.expect("it starts");
    uid
}

fn snapshot_request() -> TakeSnapshotRequest {
    TakeSnapshotRequest { name: name(), snapshot: "long".parse().expect("a name"), keep_ms: None, memory: false }
}

/// Storage also completes a copy whose caller has crashed or given up, when the container may have changed its disks.
#[tokio::test]
async fn a_copy_counts_only_after_the_hypervisor_has_confirmed_it() {
    let node = Node::start().await;
    container_with_disks(&node).await;
    node.call::<TakeSnapshot>(snapshot_request()).await.expect("it is taken");
    let provisional: Vec<bool> = node.world.lock().frozen_with.iter().map(|label| label.started_ms.is_some()).collect();
    assert_eq!(provisional, [true, true]);
    assert_eq!(["own", "work"].map(|disk| node.world.count(&format!("KeepLayer {disk} whole"))), [1, 1]);
}

#[tokio::test]
async fn the_first_disk_is_kept_during_a_long_copy_of_the_second() {
    let node = Node::start().await;
    container_with_disks(&node).await;
    node.world.hold("FreezeVolume default/work");
    let wait = async {
        node.wait("the second copy", |node| node.world.was_called("FreezeVolume default/work")).await;
        tokio::time::pause();
        tokio::time::advance(Duration::from_mins(3)).await;
        tokio::time::resume();
        node.wait("a new label", |node| node.world.was_called("KeepLayer own begun")).await;
    };
    // The call passes its time limit, and the snapshot goes on.
    let (_late, ()) = tokio::join!(node.call::<TakeSnapshot>(snapshot_request()), wait);
    assert!(!node.world.was_called("KeepLayer own whole"));
}

#[tokio::test]
async fn a_snapshot_whose_first_copy_is_gone_keeps_no_other() {
    let node = Node::start().await;
    container_with_disks(&node).await;
    node.world.fail("KeepLayer own whole", Failure::not_found("there is no such layer"));
    node.call::<TakeSnapshot>(snapshot_request()).await.expect_err("a disk is missing");
    assert_eq!(["whole", "nobody"].map(|label| node.world.count(&format!("KeepLayer work {label}"))), [0, 1]);
}

#[tokio::test]
async fn a_host_that_shuts_down_cancels_the_copy_that_pauses_a_container() {
    let node = Node::start().await;
    let uid = container_with_disks(&node).await;
    node.world.hold("FreezeVolume");
    let shut_down = async {
        node.wait("the copy", |node| node.world.was_called("FreezeVolume")).await;
        node.world.framework().set_ending(true);
        state_at_end(&node, uid).await
    };
    let (snapshot, state) = tokio::join!(node.call::<TakeSnapshot>(snapshot_request()), shut_down);
    assert_eq!((state, node.world.was_called("Powerdown")), (Some(MachineState::Running), true));
    let failure = snapshot.expect_err("the copy never ends");
    assert!(failure.message.contains("was cancelled, because its node shuts down"), "{failure}");
}

#[tokio::test]
async fn a_paused_container_does_not_prevent_a_planned_shutdown() {
    let node = Node::start().await;
    let uid = paused_container(&node).await;
    let reply = node.call::<ShutdownGuests>(ShutdownGuestsRequest { force: false }).await.expect("it answers");
    assert_eq!(reply.obstacles, [""; 0]);
    assert_eq!(state_at_end(&node, uid).await, Some(MachineState::Running));
}

#[tokio::test]
async fn a_paused_machine_stays_paused_after_a_reset() {
    let node = Node::start().await;
    let uid = node.create().await;
    node.act::<StartSystem>().await.expect("it starts");
    node.begin::<PauseSystem>().await.expect("it runs");
    node.wait_for_state(uid, SystemState::Paused).await;
    node.world.lock().machines[&uid.simple()].send_modify(|machine| {
        machine.state = MachineState::Prelaunch;
        machine.restarts = 1;
    });
    assert_eq!(node.wait_for_status(uid, |status| status.restarts == 1).await.state, SystemState::Paused);
}
