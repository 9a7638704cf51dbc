//! Tests of units when the framework or a shim ends.

use std::{
    io::{Read as _, Write as _},
    os::unix::net::UnixStream,
    time::Duration,
};

use acp_dev_wait::{seen, wait_for};
use acp_wire_api::framework::{StopUnit, UnitRequest};
use acp_wire_model::unit::UnitState;
use rustix::process::Signal;
use tokio::time::Instant;

use crate::{
    harness::{LIMIT, Node, parent, request, signal, status},
    play::{LIVELY, MODE},
};

#[tokio::test]
#[ignore = "needs root; run `cargo xtask test`"]
async fn units_keep_running_and_are_adopted_after_a_framework_crash() {
    let mut node = Node::start().await;
    node.call::<StopUnit>(UnitRequest { name: "storage".into() }).await.expect("it stops");
    let cluster = node.unit("cluster").await.expect("it runs");
    let guest = node.script("script", "g", "exec sleep 1000").await;
    let ended = node.script("script", "e", "read line; exit 3").await;
    assert_eq!(ended.status.exit, None, "standard input is empty, so it ends when it likes");
    node.script("script", "k", "exec sleep 1000").await;
    let killed = node.unit("script@k").await.expect("it runs").status.pid.expect("it has a process");
    node.crash();
    signal(killed, Signal::KILL);
    node.boot_after_crash().await;
    let adopted = node.unit("cluster").await.expect("it is known");
    assert_eq!((adopted.uid, &adopted.status), (cluster.uid, &cluster.status), "nothing changed for it");
    let adopted = node.unit("script@g").await.expect("it is known");
    assert_eq!((adopted.uid, adopted.status.pid, adopted.status.uid), (guest.uid, guest.status.pid, guest.status.uid));
    let exit = node.wait_state("script@e", UnitState::Failed).await.status.exit.expect("it ended");
    assert_eq!(exit.status, Some(3));
    let exit = node.wait_state("script@k", UnitState::Failed).await.status.exit.expect("it was recorded by its shim");
    assert_eq!((exit.signal, exit.lost), (Some(9), false));
    let stopped = node.unit("storage").await.expect("it is known");
    assert_eq!(stopped.status.state, UnitState::Stopped, "what an operator stopped stays stopped");
    // An adopted unit is watched like any other.
    signal(cluster.status.pid.expect("it runs"), Signal::KILL);
    node.wait_unit("cluster", |unit| unit.status.restarts == 1 && unit.status.state == UnitState::Ready).await;
}

/// Returns the state of each thread of a process, as in `/proc`.
fn thread_states(pid: u32) -> Vec<String> {
    let tasks = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    tasks
        .filter_map(|task| task.file_name().to_str()?.parse().ok())
        .map(|thread: u32| status(thread, "State"))
        .collect()
}

#[tokio::test]
#[ignore = "needs root; run `cargo xtask test`"]
async fn a_socket_outlives_unit_and_framework() {
    let mut node = Node::start().await;
    let mut lively = request("play", "p");
    lively.environment.insert(MODE.into(), LIVELY.into());
    node.spawn_with(lively, Vec::new()).await.expect("it runs");
    let ask = |mut stream: UnixStream| {
        stream.set_read_timeout(Some(LIMIT)).expect("set");
        stream.write_all(b"?").expect("written");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).map(|_bytes| answer)
    };
    let connect = || UnixStream::connect(node.path("run/play/p.sock"));
    let first = ask(connect().expect("it listens")).expect("an answer");
    node.crash();
    let connect = || UnixStream::connect(node.path("run/play/p.sock"));
    assert_eq!(ask(connect().expect("it listens")).expect("an answer"), first, "without a framework, too");
    node.boot_after_crash().await;
    let pid = node.wait_state("play@p", UnitState::Ready).await.status.pid.expect("it runs");
    signal(pid, Signal::STOP);
    let stand_still = |states: &Vec<String>| states.iter().all(|state| state.starts_with('T'));
    wait_for("every thread to stand still", LIMIT, || seen(thread_states(pid), stand_still)).expect("they are stopped");
    let connect = || UnixStream::connect(node.path("run/play/p.sock"));
    let early = connect().expect("a frozen unit's socket takes calls");
    signal(pid, Signal::KILL);
    let answer = tokio::task::spawn_blocking(move || ask(early)).await.expect("no panic");
    assert_ne!(answer.expect("the call waited for the successor"), first);
}

#[tokio::test]
#[ignore = "needs root; run `cargo xtask test`"]
async fn node_recovers_after_all_processes_are_killed() {
    let mut node = Node::start().await;
    node.script("script", "g", "exec sleep 1000").await;
    node.crash();
    node.kill_processes();
    node.boot().await;
    let guest = node.wait_state("script@g", UnitState::Failed).await;
    assert!(guest.status.exit.is_some(), "{guest:?}");
    assert_eq!(node.unit("cluster").await.expect("it runs").status.state, UnitState::Ready);
}

#[tokio::test]
#[ignore = "needs root; run `cargo xtask test`"]
async fn guests_survive_the_removal_of_the_run_directory() {
    let mut node = Node::start().await;
    let guest = node.script("script", "g", "sleep 1000 & exec sleep 1000").await;
    node.crash();
    std::fs::remove_dir_all(node.path("run")).expect("removed");
    node.boot().await;
    let adopted = node.unit("script@g").await.expect("it is known");
    assert_eq!((adopted.status.state, adopted.status.pid), (UnitState::Ready, guest.status.pid));
}

/// Kills a shim and then its unit. Returns how long the framework took to report each loss.
async fn lose_shim_and_unit() -> [Duration; 2] {
    let node = Node::start().await;
    let unit = node.script("script", "s", "exec sleep 1000").await;
    let pid = unit.status.pid.expect("it runs");
    signal(parent(pid), Signal::KILL);
    let start = Instant::now();
    let unit = node.wait_unit("script@s", |unit| !unit.status.reason.is_empty()).await;
    let shim_loss = start.elapsed();
    assert_eq!((unit.status.state, unit.status.pid), (UnitState::Ready, Some(pid)));
    assert!(unit.status.reason.starts_with("its shim was lost"), "{}", unit.status.reason);
    let start = Instant::now();
    signal(pid, Signal::KILL);
    let unit = node.wait_state("script@s", UnitState::Failed).await;
    let unit_loss = start.elapsed();
    assert!(unit.status.exit.is_some_and(|exit| exit.lost));
    assert_eq!(unit.status.reason, "ended with an unknown status, because its shim was lost");
    [shim_loss, unit_loss]
}

#[tokio::test]
#[ignore = "needs root; run `cargo xtask test`"]
async fn a_lost_shim_is_reported_and_the_unit_goes_on() {
    lose_shim_and_unit().await;
}

mod alone {
    use super::*;

    #[tokio::test]
    #[ignore = "needs root and an idle machine; run `cargo xtask test --all`"]
    async fn a_lost_shim_is_told_within_a_second() {
        let delays = lose_shim_and_unit().await;
        assert!(delays.iter().all(|delay| *delay < Duration::from_secs(1)), "{delays:?}");
    }
}
