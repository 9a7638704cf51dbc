//! Tests of floating systems and their leases.

use std::time::Duration;

use acp_base::{Code, Failure, Uid};
use acp_core_lease::Fact;
use acp_wire_api::hypervisor::{
    MoveSystem, MoveSystemRequest, ShutdownSystem, ShutdownSystemRequest, StartSystem, StopSystem, TakeSnapshot,
    TakeSnapshotRequest,
};
use acp_wire_model::{
    Kind,
    entry::{Action, PowerReport},
    system::{PowerIntent, SystemState},
};
use serde_json::json;

use crate::{
    fakes::{HERE, THERE},
    node::{Node, name, spec},
};

pub(crate) async fn floating(node: &Node) -> Uid {
    let mut spec = spec();
    spec["floating"] = true.into();
    let uid = node.declare(name(), spec);
    // By then, the hypervisor has recorded the volume in the log.
    let first = node.system(uid).version;
    node.wait_for_status(uid, |status| status.observed == first).await;
    uid
}

fn set(node: &Node, uid: Uid, holder: Option<Uid>, term: u64) {
    node.world.change(|state| {
        state.leases.insert(uid, Fact { holder, term });
    });
}

fn fact(node: &Node, uid: Uid) -> Option<Fact> {
    node.world.lock().leases.get(&uid).copied()
}

fn position(calls: &[String], label: &str) -> usize {
    calls.iter().position(|call| call.starts_with(label)).unwrap_or_else(|| panic!("{label} was not called: {calls:?}"))
}

#[tokio::test]
async fn a_start_passes_the_lease_to_the_monitor_before_the_guest_runs() {
    let node = Node::with_shared_pool().await;
    let uid = floating(&node).await;
    assert!(!node.world.was_called("RenewSession"), "nothing is claimed for what does not run");
    node.act::<StartSystem>().await.expect("it starts");
    let calls = node.world.lock().calls.clone();
    assert!(position(&calls, "RenewSession") < position(&calls, "OpenTap"));
    assert!(position(&calls, "ExtendLease") < position(&calls, "Resume"));
    assert_eq!(fact(&node, uid), Some(Fact { holder: Some(HERE), term: 1 }));
    let first = node.world.lock().extended[0];
    assert_eq!((first.term, first.kill_at_ms - first.pause_at_ms), (1, 1_500), "as the session's times say");
    node.wait("it is extended", |node| {
        node.world.lock().extended.last().is_some_and(|last| last.pause_at_ms > first.pause_at_ms)
    })
    .await;

    node.act::<StopSystem>().await.expect("it stops");
    node.wait("it is given back", |node| fact(node, uid) == Some(Fact { holder: None, term: 1 })).await;
}

#[tokio::test]
async fn a_start_reports_that_it_waits_for_the_lease_of_another_node() {
    let node = Node::with_shared_pool().await;
    let uid = floating(&node).await;
    set(&node, uid, Some(THERE), 4);
    let job = node.begin::<StartSystem>().await.expect("it begins").job.expect("a job");
    let status = node.wait_for_status(uid, |status| status.reason.contains("node there has its lease")).await;
    assert_eq!(status.state, SystemState::Starting);
    assert!(!node.world.was_called("OpenTap"), "nothing is done before");
    set(&node, uid, None, 4);
    node.wait_for_job(job).await.expect("it starts once it is free");
    assert_eq!(fact(&node, uid), Some(Fact { holder: Some(HERE), term: 5 }));
    assert_eq!(node.wait_for_state(uid, SystemState::Running).await.reason, "");
}

#[tokio::test]
async fn a_stop_ends_the_wait_for_a_lease() {
    let node = Node::with_shared_pool().await;
    let uid = floating(&node).await;
    set(&node, uid, Some(THERE), 4);
    let start = node.begin::<StartSystem>().await.expect("it begins").job.expect("a job");
    node.wait_for_status(uid, |status| !status.reason.is_empty()).await;
    node.act::<StopSystem>().await.expect("it stops");
    node.wait_for_job(start).await.expect_err("cancelled");
    let status = node.wait_for_state(uid, SystemState::Stopped).await;
    assert_eq!((status.intent, status.reason.as_str()), (PowerIntent::Off, ""));
    assert!(!node.world.was_called("SpawnUnit"));
}

#[tokio::test]
async fn a_guest_that_lost_its_lease_restarts_under_a_new_term() {
    let node = Node::with_shared_pool().await;
    node.world.change(|state| state.ttl = Some(Duration::from_secs(5)));
    let uid = floating(&node).await;
    node.act::<StartSystem>().await.expect("it starts");
    node.world.fail("RenewSession", Failure::unavailable("no leader"));
    node.wait("QEMU is ended, although its monitor did not", |node| node.world.was_called("RemoveUnit qemu")).await;
    let status = node.wait_for_status(uid, |status| status.reason.contains("leases cannot be renewed")).await;
    assert_eq!(status.intent, PowerIntent::On, "it shall run again");
    node.wait("the daemon says so", |node| node.reason().contains("leases cannot be renewed")).await;
    node.world.mend();
    node.wait("QEMU is spawned again", |node| node.world.count("SpawnUnit qemu") == 2).await;
    node.wait_for_status(uid, |status| status.state == SystemState::Running && status.reason.is_empty()).await;
    let last = *node.world.lock().extended.last().expect("it was told");
    assert!(last.term > 1, "{last:?}");
    node.wait("all is well", |node| node.reason().is_empty()).await;
}

#[tokio::test]
async fn a_lease_of_another_node_pauses_the_guest_immediately() {
    let node = Node::with_shared_pool().await;
    let uid = floating(&node).await;
    node.act::<StartSystem>().await.expect("it starts");
    set(&node, uid, Some(THERE), 9);
    node.wait("its monitor pauses it before its time", |node| {
        node.world
            .lock()
            .extended
            .windows(2)
            .any(|pair| pair[1].pause_at_ms < pair[0].kill_at_ms && pair[1].kill_at_ms == pair[0].kill_at_ms)
    })
    .await;
    node.wait_for_status(uid, |status| status.reason.contains("node there has its lease")).await;
}

#[tokio::test]
async fn a_restarted_hypervisor_renews_the_leases_of_running_guests() {
    let mut node = Node::with_shared_pool().await;
    let uid = floating(&node).await;
    node.act::<StartSystem>().await.expect("it starts");
    let before = node.world.lock().extended.len();
    node.die().await;
    node.revive().await;
    node.wait("its monitor hears of the new term", |node| {
        node.world.lock().extended[before..].iter().any(|request| request.term > 1)
    })
    .await;
    node.wait_for_state(uid, SystemState::Running).await;
    assert!(!node.world.was_called("RemoveUnit"), "the guest was left alone");
}

#[tokio::test]
async fn a_migrating_guest_keeps_its_lease_when_the_hypervisor_restarts() {
    let mut node = Node::with_shared_pool().await;
    let uid = floating(&node).await;
    node.act::<StartSystem>().await.expect("it starts");
    node.world.hold("Get system");
    let asked = node.world.count("Get system");
    let request =
        MoveSystemRequest { name: name(), to: "there".parse().expect("a name"), reason: None, pause_max_ms: None };
    let job = node.call::<MoveSystem>(request).await.expect("it begins").job.expect("a job");
    node.wait("it is on its way", |node| node.world.count("Get system") > asked).await;
    node.die().await;
    node.world.release();
    node.world.hold("Apply");
    let before = node.world.lock().extended.len();
    node.revive().await;
    node.wait("its monitor hears of the new term while it is being kept here", |node| {
        node.world.lock().extended[before..].iter().any(|request| request.term > 1)
    })
    .await;
    node.world.release();
    node.wait_for_job(job).await.expect_err("it stays");
    node.wait_for_state(uid, SystemState::Running).await;
    assert!(!node.world.was_called("RemoveUnit"), "the guest was left alone");
}

#[tokio::test]
async fn a_system_of_a_lost_node_starts_from_its_existing_disk() {
    let node = Node::with_shared_pool().await;
    node.world.change(|state| state.volumes.insert("default/demo-root".to_owned()));
    let mut spec = spec();
    (spec["floating"], spec["node"]) = (true.into(), "there".into());
    let uid = node.declare(name(), spec);
    let (patch, runtime) = (json!({}), Some(json!({"created_volumes": ["default/demo-root"]})));
    let recorded = Action::Update { kind: Kind::System, uid, patch, runtime, if_version: None };
    node.world.cluster.order(recorded).expect("it is floating");
    node.request_power(uid, PowerIntent::On);
    node.change(uid, |spec| spec["node"] = crate::node::spec()["node"].clone());
    node.wait_for_state(uid, SystemState::Running).await;
    assert!(!node.world.was_called("CreateVolume"), "it was made where it ran before");
    assert!(node.world.was_called("ExpandVolume"), "it may have been too small there");

    node.change(uid, |spec| spec["node"] = "there".into());
    node.wait("nothing of it is kept", |node| !node.has_record(&uid.to_string())).await;
    assert!(!node.world.was_called("DeleteVolume"), "its disk is another node's");
}

#[tokio::test]
async fn a_system_that_returns_while_it_is_being_removed_runs_again() {
    let node = Node::with_shared_pool().await;
    let uid = floating(&node).await;
    node.act::<StartSystem>().await.expect("it starts");
    node.world.hold("RemoveUnit");
    node.assign(uid, HERE, THERE);
    node.wait("its removal to begin", |node| node.world.was_called("RemoveUnit")).await;
    node.assign(uid, THERE, HERE);
    node.request_power(uid, PowerIntent::On);
    let version = node.system(uid).version;
    let generation = format!("\"generation\":{}", node.system(uid).runtime.power.expect("it is floating").generation);
    node.wait("the return to be recorded", |node| node.read_record(uid).to_string().contains(&generation)).await;
    node.world.release();
    node.wait("QEMU is spawned again", |node| node.world.count("SpawnUnit qemu") == 2).await;
    node.wait_for_status(uid, |status| status.state == SystemState::Running && status.observed >= version).await;
    assert!(node.system(uid).runtime.is_on());
}

#[tokio::test]
async fn the_log_determines_and_records_the_power_state() {
    let node = Node::with_shared_pool().await;
    let uid = floating(&node).await;
    let power = |node: &Node| node.system(uid).runtime.is_on();
    assert_eq!(node.system(uid).runtime.created_volumes, ["default/demo-root"]);
    node.act::<StartSystem>().await.expect("it starts");
    assert!(power(&node), "before whoever asked was answered");
    node.request_power(uid, PowerIntent::Off);
    node.wait_for_state(uid, SystemState::Stopped).await;
    node.request_power(uid, PowerIntent::On);
    node.wait_for_state(uid, SystemState::Running).await;
}

#[tokio::test]
async fn a_running_guest_gets_its_lease_before_it_becomes_floating() {
    let node = Node::with_shared_pool().await;
    let uid = node.create().await;
    node.act::<StartSystem>().await.expect("it starts");
    assert!(!node.world.was_called("RenewSession"), "it is pinned");
    node.world.hold("RenewSession");
    node.change(uid, |spec| spec["floating"] = true.into());
    node.wait("its lease is asked for", |node| node.world.was_called("RenewSession")).await;
    let power = |node: &Node| node.system(uid).runtime.is_on();
    assert!(!power(&node), "another node would start it");
    node.world.release();
    node.wait("the log knows that it runs", power).await;
    assert_eq!(fact(&node, uid).and_then(|fact| fact.holder), Some(HERE));
    assert!(node.world.was_called("ExtendLease"), "its monitor ends it if it is not renewed");
    assert_eq!(node.world.count("SpawnUnit qemu"), 1, "it runs on");
}

#[tokio::test]
async fn a_guest_that_has_just_become_floating_survives_a_restart_of_the_hypervisor() {
    let mut node = Node::with_shared_pool().await;
    let uid = node.create().await;
    node.act::<StartSystem>().await.expect("it starts");
    node.world.hold("RenewSession");
    node.change(uid, |spec| spec["floating"] = true.into());
    node.wait("its lease is asked for", |node| node.world.was_called("RenewSession")).await;
    node.die().await;
    node.world.release();
    node.revive().await;
    node.wait("the log knows that it runs", |node| node.system(uid).runtime.is_on()).await;
    assert!(!node.world.was_called("RemoveUnit"), "the guest was left alone");
}

#[tokio::test]
async fn the_name_of_a_snapshot_from_another_node_is_taken() {
    let node = Node::with_shared_pool().await;
    floating(&node).await;
    let snapshot = "elsewhere".parse().expect("a name");
    let request = TakeSnapshotRequest { name: name(), snapshot, keep_ms: None, memory: false };
    let failure = node.call::<TakeSnapshot>(request).await.expect_err("it exists in the shared pool");
    assert_eq!(failure.code, Code::AlreadyExists, "{failure}");
}

#[tokio::test]
async fn a_stop_without_the_log_takes_effect_and_is_reported_later() {
    let mut node = Node::with_shared_pool().await;
    let uid = floating(&node).await;
    node.act::<StartSystem>().await.expect("it starts");
    node.world.hold("ReportPower");
    let stopped = node.begin::<StopSystem>().await.expect("it needs no quorum");
    assert!(stopped.notes.concat().contains("only this node has the request"), "{stopped:?}");
    node.die().await;
    node.world.release();
    node.revive().await;
    node.wait("the log has the stop", |node| !node.system(uid).runtime.is_on()).await;
    assert_eq!(node.world.count("SpawnUnit qemu"), 1, "the start was not followed twice");
}

#[tokio::test]
async fn a_request_is_not_followed_again_after_a_restart() {
    let mut node = Node::with_shared_pool().await;
    let uid = floating(&node).await;
    node.request_power(uid, PowerIntent::On);
    node.wait_for_state(uid, SystemState::Running).await;
    assert_eq!(node.read_record(uid)["observed_generation"], 1);
    let before = node.world.cluster.save();
    node.request_power(uid, PowerIntent::Off);
    node.wait_for_state(uid, SystemState::Stopped).await;
    node.die().await;
    // The log is restored from a backup that does not have the stop.
    node.world.cluster.restore(before);
    node.revive().await;
    node.wait("the log has the stop", |node| !node.system(uid).runtime.is_on()).await;
    assert_eq!(node.world.count("SpawnUnit qemu"), 1);
    node.request_power(uid, PowerIntent::On);
    node.wait_for_state(uid, SystemState::Running).await;
}

#[tokio::test]
async fn a_failed_shutdown_that_reaches_the_log_late_does_not_cut_the_power() {
    let node = Node::with_shared_pool().await;
    let uid = floating(&node).await;
    node.act::<StartSystem>().await.expect("it starts");
    node.world.hold("ReportPower");
    let request = ShutdownSystemRequest { name: name(), within_ms: Some(1), force: false };
    node.call::<ShutdownSystem>(request).await.expect("it begins");
    node.wait_for_status(uid, |status| status.job.is_none() && status.intent == PowerIntent::On).await;
    let report = Some(PowerReport { node: HERE, observed: 0 });
    node.world.cluster.order(Action::Power { system: uid, intent: PowerIntent::Off, report }).expect("it is current");
    node.world.release();
    node.wait("the log to be corrected", |node| node.system(uid).runtime.is_on()).await;
    assert!(!node.world.was_called("RemoveUnit"), "the guest was left alone");
}
