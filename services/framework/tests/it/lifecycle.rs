//! Tests of starting, running and stopping units.

use std::{fs, os::unix::fs::PermissionsExt as _, time::Duration};

use acp_dev_wait::{seen, wait_for_async};
use acp_wire_api::{
    Empty,
    framework::{
        GetHost, ListUnits, RestartUnit, SignalUnit, SignalUnitRequest, StartUnit, StopUnit, Unit, UnitRequest,
    },
};
use acp_wire_model::unit::UnitState;
use rustix::process::Signal;
use tokio::time::Instant;

use crate::{
    harness::{LIMIT, Node, request, signal, status},
    play::{LIVELY, MODE, REFUSING, SILENT},
};

fn named(name: &str) -> UnitRequest {
    UnitRequest { name: name.into() }
}

#[tokio::test]
#[ignore = "needs root; run `cargo xtask test`"]
async fn everything_starts_in_order_and_a_shutdown_leaves_nothing() {
    let mut node = Node::start().await;
    let units = node.call::<ListUnits>(Empty {}).await.expect("it answers").units;
    let names: Vec<&str> = units.iter().map(|unit| unit.name.as_str()).collect();
    assert_eq!(names, ["cluster", "network", "storage", "hypervisor"]);
    let host = node.call::<GetHost>(Empty {}).await.expect("it answers");
    assert_eq!(host.node, "n1");
    assert!(["v1", "v2", "hybrid"].contains(&host.cgroups.as_str()), "{host:?}");
    let guest = node.script("again", "g", "trap 'echo bye; exit 0' TERM; echo up; while :; do sleep 0.05; done").await;
    node.wait_log("again@g", "up\n").await;
    assert_eq!(guest.status.state, UnitState::Ready);
    assert_eq!(node.shut_down(), Some(0));
    assert_eq!(node.log("again@g"), "up\nbye\n");
    assert_eq!(node.log("cluster"), "cluster begins\ncluster ends\n");
    assert_eq!(node.processes(), [] as [u32; 0]);
    let records = fs::read_dir(node.path("state/framework/units")).expect("readable").count();
    assert_eq!(records, 0, "nothing is left to be adopted");
}

#[tokio::test]
#[ignore = "needs root; run `cargo xtask test`"]
async fn units_run_with_the_user_and_capabilities_of_their_template() {
    let node = Node::start().await;
    let network = node.unit("network").await.expect("it runs");
    let pid = network.status.pid.expect("it has a process");
    let uid = network.status.uid.to_string();
    assert_eq!(status(pid, "Uid"), format!("{uid} {uid} {uid} {uid}"));
    assert_eq!(status(pid, "CapEff"), format!("{:016x}", 1 << 12));
    assert_eq!(status(pid, "CapBnd"), format!("{:016x}", 1 << 12));
    assert_eq!(status(pid, "NoNewPrivs"), "1");
    let storage = node.unit("storage").await.expect("it runs").status.pid.expect("it has a process");
    assert_eq!(status(storage, "CapEff"), "0".repeat(16));
    assert_eq!(status(storage, "Groups"), "");
    // Units of the same system share a user, those of another system have a different one.
    let (one, same) =
        (node.script("script", "s1", "exec sleep 1000").await, node.script("again", "s1", "exec sleep 1000").await);
    let other = node.script("script", "s2", "exec sleep 1000").await;
    assert_eq!(one.status.uid, same.status.uid);
    assert_ne!(one.status.uid, other.status.uid);
}

#[tokio::test]
#[ignore = "needs root; run `cargo xtask test`"]
async fn directory_permissions_are_repaired_at_startup() {
    let mut node = Node::start().await;
    node.crash();
    for name in ["etc", "run", "state"] {
        fs::set_permissions(node.path(name), fs::Permissions::from_mode(0o700)).expect("ours");
    }
    node.boot_after_crash().await;
    let mode = |name: &str| fs::metadata(node.path(name)).expect("there").permissions().mode() & 0o777;
    assert_eq!(["etc", "run", "state"].map(mode), [0o755, 0o755, 0o711]);
}

#[tokio::test]
#[ignore = "needs root; run `cargo xtask test`"]
async fn operators_stop_start_and_restart() {
    let mut node = Node::start().await;
    let before = node.unit("cluster").await.expect("it runs");
    let stopped = node.call::<StopUnit>(named("cluster")).await.expect("it stops").unit;
    assert_eq!((stopped.status.state, stopped.status.pid), (UnitState::Stopped, None));
    assert_eq!(stopped.status.exit.as_ref().and_then(|exit| exit.status), Some(0));
    let started = node.call::<StartUnit>(named("cluster")).await.expect("it starts").unit;
    assert_eq!(started.status.state, UnitState::Ready);
    assert_eq!(started.uid, before.uid, "it is the same unit");
    let again = node.call::<RestartUnit>(named("cluster")).await.expect("it restarts").unit;
    assert_eq!(again.status.state, UnitState::Ready);
    assert_ne!(again.status.pid, started.status.pid);
    assert_eq!(again.status.restarts, 0, "what was asked for is no unplanned restart");
    // A unit that requires a stopped one reports this instead of waiting forever.
    node.call::<StopUnit>(named("network")).await.expect("it stops");
    node.call::<StopUnit>(named("hypervisor")).await.expect("it stops");
    let waiting = node.call::<StartUnit>(named("hypervisor")).await.expect("an answer").unit;
    assert_eq!(waiting.status.state, UnitState::Waiting);
    assert_eq!(waiting.status.reason, "waits for network, which is stopped");
    // A shutdown does not wait for it either: a unit that ends without a process creates no event.
    let start = Instant::now();
    assert_eq!(node.shut_down(), Some(0));
    assert!(start.elapsed() < Duration::from_secs(5), "{:?}", start.elapsed());
}

#[tokio::test]
#[ignore = "needs root; run `cargo xtask test`"]
async fn killed_unit_is_restarted() {
    let node = Node::start().await;
    let before = node.unit("storage").await.expect("it runs").status.pid.expect("it has a process");
    signal(before, Signal::KILL);
    let unit =
        node.wait_unit("storage", |unit| unit.status.restarts == 1 && unit.status.state == UnitState::Ready).await;
    assert_ne!(unit.status.pid, Some(before));
    assert_eq!(unit.status.exit.and_then(|exit| exit.signal), Some(9));
}

#[tokio::test]
#[ignore = "needs root; run `cargo xtask test`"]
async fn the_exit_code_contract_holds() {
    let node = Node::start().await;
    node.script("again", "c", "exit 78").await;
    let unit = node.wait_state("again@c", UnitState::Failed).await;
    assert_eq!(unit.status.reason, "ended with status 78: its configuration or its files have an error; see its log");
    assert_eq!(unit.status.restarts, 0);
    node.script("again", "t", "exit 75").await;
    let unit = node.wait_unit("again@t", |unit| unit.status.restarts >= 2).await;
    assert_eq!(unit.status.exit.and_then(|exit| exit.status), Some(75));
    node.script("script", "n", "exit 3").await;
    let unit = node.wait_state("script@n", UnitState::Failed).await;
    assert_eq!((unit.status.reason.as_str(), unit.status.restarts), ("ended with status 3", 0));
    assert_eq!(node.remove("script@n").await.expect("it was listed").status.exit.and_then(|exit| exit.status), Some(3));
    assert!(node.unit("script@n").await.is_err());
}

#[tokio::test]
#[ignore = "needs root; run `cargo xtask test`"]
async fn fatal_daemon_error_becomes_the_unit_failure_reason() {
    let node = Node::start().await;
    let mut refusing = request("play", "r");
    refusing.environment.insert(MODE.into(), REFUSING.into());
    node.spawn_with(refusing, Vec::new()).await.expect("it runs");
    let unit = node.wait_state("play@r", UnitState::Failed).await;
    assert_eq!(unit.status.reason, "gave up: play.toml: unknown field `calls`");
}

#[tokio::test]
#[ignore = "needs root; run `cargo xtask test`"]
async fn a_frozen_unit_is_replaced() {
    let node = Node::start().await;
    for (instance, mode) in [("l", LIVELY), ("s", SILENT)] {
        let mut lively = request("play", instance);
        lively.environment.insert(MODE.into(), mode.into());
        node.spawn_with(lively, Vec::new()).await.expect("it runs");
    }
    node.wait_unit("play@s", |unit| unit.status.restarts >= 1).await;
    let lively = node.wait_state("play@l", UnitState::Ready).await;
    assert_eq!(lively.status.restarts, 0, "whoever says that it lives is left alone");
    let frozen = lively.status.pid.expect("it has a process");
    signal(frozen, Signal::STOP);
    let unit =
        node.wait_unit("play@l", |unit| unit.status.restarts == 1 && unit.status.state == UnitState::Ready).await;
    assert_ne!(unit.status.pid, Some(frozen));
}

#[tokio::test]
#[ignore = "needs root; run `cargo xtask test`"]
async fn a_unit_that_does_not_stop_is_killed_with_all_it_started() {
    let node = Node::start().await;
    let script = "trap '' TERM; setsid sh -c 'trap \"\" TERM; while :; do sleep 0.1; done' & echo up; while :; do sleep 0.1; done";
    node.script("script", "x", script).await;
    node.wait_log("script@x", "up\n").await;
    let before = node.processes().len();
    let start = Instant::now();
    let unit = node.remove("script@x").await.expect("it was there");
    assert!(start.elapsed() >= Duration::from_secs(1), "it had its time");
    assert_eq!(unit.status.reason, "was killed because it did not stop within 1 s");
    assert_eq!(unit.status.exit.and_then(|exit| exit.signal), Some(9));
    // These are the two shells. Their `sleep` processes change all the time.
    assert!(node.processes().len() + 2 <= before);
    assert_eq!(node.remove("script@x").await, None, "removing what is gone is no error");
}

#[tokio::test]
#[ignore = "needs root; run `cargo xtask test`"]
async fn units_are_signalled_on_request() {
    let node = Node::start().await;
    node.script("script", "h", "trap 'echo hup' HUP; echo up; while :; do sleep 0.05; done").await;
    node.wait_log("script@h", "up\n").await;
    let request = |signal: &str| SignalUnitRequest { name: "script@h".into(), signal: signal.into() };
    node.call::<SignalUnit>(request("HUP")).await.expect("it is signalled");
    node.wait_log("script@h", "up\nhup\n").await;
    let refused = node.call::<SignalUnit>(request("STOP")).await.expect_err("not this one");
    assert_eq!(refused.message, "signal: \"STOP\" is not one of HUP, KILL, USR1, USR2");
}

#[tokio::test]
#[ignore = "needs root; run `cargo xtask test`"]
async fn notify_socket_is_recreated_after_removal() {
    let node = Node::start().await;
    let mut lively = request("play", "l");
    lively.environment.insert(MODE.into(), LIVELY.into());
    node.spawn_with(lively, Vec::new()).await.expect("it runs");
    let notify = node.path("run/notify");
    fs::remove_file(&notify).expect("it is there");
    let made = async || seen(notify.exists(), |is_there| *is_there);
    wait_for_async("the socket to be made anew", LIMIT, made).await.expect("it is missed within a second");
    let heard = node.wait_state("play@l", UnitState::Ready).await;
    signal(heard.status.pid.expect("it has a process"), Signal::KILL);
    let again = |unit: &Unit| unit.status.pid != heard.status.pid && unit.status.state == UnitState::Ready;
    node.wait_unit("play@l", again).await;
}

mod slow {
    use super::*;

    #[tokio::test]
    #[ignore = "needs root and the memory controller; run `cargo xtask test --all`"]
    async fn running_out_of_memory_is_told_apart() {
        let node = Node::start().await;
        let has_controller =
            node.call::<GetHost>(Empty {}).await.expect("it answers").controllers.contains(&"memory".to_owned());
        assert!(has_controller, "unmet need: this host has no memory controller");
        let mut hungry = request("script", "m");
        hungry.arguments = vec!["exec tail /dev/zero".into()];
        hungry.limits.memory_bytes = Some(16 << 20);
        node.spawn_with(hungry, Vec::new()).await.expect("it runs");
        let unit = node.wait_state("script@m", UnitState::Failed).await;
        let exit = unit.status.exit.expect("it ended");
        assert_eq!((exit.signal, exit.out_of_memory), (Some(9), true));
        assert_eq!(unit.status.reason, "was killed by the kernel because its memory limit was reached");
        let killed = node.script("script", "k", "exec sleep 1000").await;
        signal(killed.status.pid.expect("it runs"), Signal::KILL);
        let exit = node.wait_state("script@k", UnitState::Failed).await.status.exit.expect("it ended");
        assert_eq!((exit.signal, exit.out_of_memory), (Some(9), false), "killed, not out of memory");
    }
}
