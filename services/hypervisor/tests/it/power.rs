//! Tests of starting and stopping systems, with the node and by users, and of the audit log entries about that.

use acp_base::Uid;
use acp_dev_wait::{seen, wait_for_async};
use acp_wire_api::{
    Empty,
    hypervisor::{
        PauseSystem, RestartGuests, ResumeSystem, ShutdownGuests, ShutdownGuestsReply, ShutdownGuestsRequest,
        ShutdownSystem, ShutdownSystemRequest, StartSystem, StopSystem, SystemRequest,
    },
};
use acp_wire_model::{
    Kind,
    system::{ExitReason, PowerIntent, SystemState, SystemStatus},
    unit::{UnitExit, UnitState},
};
use serde_json::json;

use crate::{
    LIMIT,
    node::{Node, name, other_spec},
};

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
async fn a_guest_that_a_drain_could_not_stop_stays_off_after_a_power_cut() {
    let mut node = Node::start().await;
    let (deaf, left) = (running(&node, "deaf", 10).await, running(&node, "left", 60).await);
    let drain = json!({"by": "root", "action": "drain", "step": "migrate", "since_ms": 1, "stopped": [deaf]});
    node.world.cluster.change(Kind::Node, "test", |spec| spec["maintenance"] = drain);
    node.reboot_host(&[deaf, left]).await;
    node.wait("a guest to start", |node| node.world.count("SpawnUnit qemu") > 2).await;
    node.wait_for_state(left, SystemState::Running).await;
    assert_eq!(node.wait_for_state(deaf, SystemState::Stopped).await.intent, PowerIntent::Off);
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

async fn set_stop_time(node: &Node, uid: Uid, seconds: u32) {
    node.change(uid, |spec| spec["stop_timeout_s"] = json!(seconds));
    assert_eq!(node.wait_for_spec(uid).await.pending, [""; 0], "a virtual machine needs no restart for it");
}

async fn shut_down_guests(node: &Node, force: bool) -> ShutdownGuestsReply {
    node.call::<ShutdownGuests>(ShutdownGuestsRequest { force }).await.expect("it answers")
}

#[tokio::test]
async fn each_guest_has_its_own_time_when_the_host_shuts_down() {
    let mut node = Node::start().await;
    node.shutdown_ms = 0;
    node.die().await;
    node.revive().await;
    let (web, database) = (running(&node, "web", 60).await, running(&node, "database", 10).await);
    set_stop_time(&node, web, 1).await;
    set_stop_time(&node, database, 600).await;
    // A monitor that is busy is no reason to cut the power.
    node.world.fail(&format!("Powerdown {}", database.simple()), acp_base::Failure::unavailable("it is busy"));
    node.world.framework().set_ending(true);
    let killed = node.wait_for_state(web, SystemState::Stopped).await.killed.expect("it has ignored the button");
    assert!(killed.reason.contains("its power was cut"), "{killed:?}");
    node.wait_for_state(database, SystemState::Stopping).await;
    let is_pressed = |node: &Node| node.world.was_called(&format!("Powerdown {}", database.simple()));
    node.wait("the framework to be held back", |node| is_pressed(node) && node.world.was_called("DelayShutdown")).await;
    node.world.end_qemu(&database.simple(), Some(0), None, true);
    assert_eq!(node.wait_for_state(database, SystemState::Stopped).await.killed, None);
    assert_eq!(node.world.count("Quit"), 1);
}

#[tokio::test]
async fn a_planned_shutdown_gives_up_instead_of_cutting_the_power() {
    let node = Node::start().await;
    let (web, database) = (running(&node, "web", 60).await, running(&node, "database", 10).await);
    set_stop_time(&node, database, 1).await;
    let shutdown = ShutdownSystemRequest { name: "database".parse().expect("a name"), within_ms: None, force: false };
    let failure = node.run_job::<ShutdownSystem>(shutdown).await.expect_err("it ignores the button");
    assert!(failure.message.contains("within 1 s"), "a drain uses the stop time too: {failure}");
    assert!(failure.message.ends_with("acpctl system stop database --force"), "{failure}");

    let presses = |node: &Node| node.world.count(&format!("Powerdown {}", database.simple()));
    let before = presses(&node);
    assert_eq!(shut_down_guests(&node, false).await.running.len(), 2);
    node.wait_for_state(web, SystemState::Stopping).await;
    node.world.end_qemu(&web.simple(), Some(0), None, true);
    node.wait_for_state(web, SystemState::Stopped).await;
    node.wait("the turn of the database", |node| presses(node) > before).await;
    let obstacles = async || seen(shut_down_guests(&node, false).await.obstacles.join("; "), |text| !text.is_empty());
    let obstacles = wait_for_async("its stop time to end", LIMIT, obstacles).await.expect("it is an obstacle");
    node.wait_for_state(database, SystemState::Running).await;
    assert!(obstacles.starts_with("system database did not power off within 1 s"), "{obstacles}");
    node.wait_for_state(web, SystemState::Running).await;
    assert!(!node.world.was_called("Quit"));

    // The guest was only slow. It must not stay off.
    node.world.end_qemu(&database.simple(), Some(0), None, true);
    node.wait("the late guest to start again", |node| node.world.count("SpawnUnit qemu") == 4).await;
    node.wait_for_state(database, SystemState::Running).await;

    node.call::<PauseSystem>(SystemRequest { name: "web".parse().expect("a name") }).await.expect("it runs");
    node.wait_for_state(web, SystemState::Paused).await;
    let obstacles = shut_down_guests(&node, false).await.obstacles.join("; ");
    assert!(obstacles.starts_with("system web is paused") && !node.world.was_called("Quit"), "{obstacles}");

    shut_down_guests(&node, true).await;
    node.wait_for_state(database, SystemState::Stopped).await;
    assert_eq!(shut_down_guests(&node, true).await, ShutdownGuestsReply::default());
    node.call::<RestartGuests>(Empty {}).await.expect("it answers");
    node.wait_for_state(database, SystemState::Running).await;
}

#[tokio::test]
async fn a_kill_by_the_kernel_is_reported_after_restarts_of_guest_and_service() {
    let mut node = Node::start().await;
    let uid = running(&node, "web", 50).await;
    node.world.framework().change(&format!("qemu@{}", uid.simple()), |unit| {
        (unit.status.state, unit.status.pid) = (UnitState::Failed, None);
        unit.status.exit = Some(UnitExit { status: None, signal: Some(9), out_of_memory: true, lost: false });
    });
    let is_back = |status: &SystemStatus| status.state == SystemState::Running && status.killed.is_some();
    node.wait_for_status(uid, |status| is_back(status) && status.exit == Some(ExitReason::OutOfMemory)).await;
    node.die().await;
    assert!(node.read_record(uid).to_string().contains("lack of memory"));
    node.revive().await;
    node.wait_for_status(uid, is_back).await;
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
    let by_me = ["started", "paused", "resumed", "stopped", "started"].map(|text| format!("root: {} {text}", name()));
    let all = [&by_me[..], &[format!(": {} the guest powered off", name())]].concat();
    node.wait("the log is told", |node| node.world.cluster.notes() == all).await;
}
