//! Tests of units created on request.

use std::{io::Read as _, os::fd::OwnedFd};

use acp_base::Code;
use acp_wire_api::{
    Empty,
    framework::{
        DelayShutdown, EraseUnit, GetUnit, RemoveUnit, SetMemoryLimit, SetMemoryLimitRequest, SpawnUnit, StartUnit,
        UnitRequest, WatchUnits, WatchUnitsRequest,
    },
};
use acp_wire_model::unit::UnitState;

use crate::harness::{Node, request};

#[tokio::test]
#[ignore = "needs root; run `cargo xtask test`"]
async fn descriptors_are_passed_by_name() {
    let node = Node::start().await;
    let (mut reader, writer) = std::io::pipe().expect("a pipe");
    let mut asked = request("script", "f");
    asked.arguments = vec!["echo {instance} >&{fd:out}; ls {run}/framework.lock >&{fd:out}".into()];
    asked.fds = vec!["out".into()];
    node.spawn_with(asked, vec![OwnedFd::from(writer)]).await.expect("it runs");
    let text = tokio::task::spawn_blocking(move || {
        let mut text = String::new();
        reader.read_to_string(&mut text).map(|_bytes| text)
    });
    // The pipe ends only if neither the framework nor the shim keeps the file descriptor open.
    let text = text.await.expect("no panic").expect("readable");
    assert_eq!(text, format!("f\n{}\n", node.path("run/framework.lock").display()));
}

#[tokio::test]
#[ignore = "needs root; run `cargo xtask test`"]
async fn spawn_is_idempotent_and_rejects_different_parameters() {
    let node = Node::start().await;
    let one = node.script("again", "a", "exec sleep 1000").await;
    let two = node.script("again", "a", "exec sleep 1000").await;
    assert_eq!((one.uid, one.status.pid), (two.uid, two.status.pid));
    let mut other = request("again", "a");
    other.arguments = vec!["exec sleep 2000".into()];
    let refused = node.spawn_with(other.clone(), Vec::new()).await.expect_err("it runs otherwise");
    assert_eq!(
        (refused.code, refused.message.as_str()),
        (Code::AlreadyExists, "again@a is running with other parameters; remove it first")
    );
    node.remove("again@a").await.expect("it was there");
    let three = node.spawn_with(other, Vec::new()).await.expect("now it may");
    assert_ne!(one.uid, three.uid, "it is another unit");
}

#[tokio::test]
#[ignore = "needs root; run `cargo xtask test`"]
async fn bad_requests_are_refused_and_change_nothing() {
    let node = Node::start().await;
    let refused = |template: &str, instance: &str| {
        let asked = request(template, instance);
        let node = &node;
        async move { node.call::<SpawnUnit>(asked).await.expect_err("it is bad") }
    };
    assert_eq!(refused("fly", "x").await.code, Code::NotFound);
    assert_eq!(refused("script", "../x").await.code, Code::InvalidArgument);
    assert_eq!(refused("script", "").await.code, Code::InvalidArgument);
    assert_eq!(refused("cluster", "x").await.code, Code::InvalidArgument);
    let mut bad = request("script", "b");
    bad.arguments = vec!["echo {fd:tap0}".into()];
    let failure = node.spawn_with(bad, Vec::new()).await.expect_err("there is no such descriptor");
    assert!(failure.message.contains("{fd:tap0} does not match a descriptor"), "{failure}");
    assert!(node.unit("nothing").await.is_err());
    let missing = node.call::<StartUnit>(UnitRequest { name: "ghost".into() }).await.expect_err("there is none");
    assert_eq!(missing.code, Code::NotFound);
    node.script("script", "here", "echo up; exec sleep 1000").await;
    node.wait_log("script@here", "up\n").await;
    let erase = |name: &str| node.call::<EraseUnit>(UnitRequest { name: name.to_owned() });
    assert_eq!(erase("script@here").await.expect_err("it is there").code, Code::FailedPrecondition);
    node.remove("script@here").await.expect("it was there");
    assert!(node.path("log/script@here.log").exists(), "a unit's last words outlive it");
    erase("script@here").await.expect("it is gone");
    assert!(!node.path("log/script@here.log").exists());
    let boot = node.call::<RemoveUnit>(UnitRequest { name: "cluster".into() }).await.expect_err("not this one");
    assert_eq!(boot.code, Code::InvalidArgument);
    assert_eq!(
        node.call::<GetUnit>(UnitRequest { name: "a b".into() }).await.expect_err("no name").code,
        Code::InvalidArgument
    );
}

#[tokio::test]
#[ignore = "needs root; run `cargo xtask test`"]
async fn owners_can_stop_their_units_before_the_shutdown_proceeds() {
    let mut node = Node::start().await;
    node.spawn_with(request("guest", "g"), Vec::new()).await.expect("it runs");
    let watch = WatchUnitsRequest { templates: vec!["guest".into()] };
    let mut replies = node.client.service("framework").stream::<WatchUnits>(watch).await.expect("it answers");
    assert!(!replies.next().await.expect("a reply").expect("good").is_stopping);
    node.ask_to_end();
    assert!(replies.next().await.expect("a reply").expect("good").is_stopping);
    for unit in ["guest@g", "hypervisor"] {
        let unit = node.unit(unit).await.expect("it is still answered");
        assert_eq!(unit.status.state, UnitState::Ready, "nothing is stopped yet");
    }
    node.remove("guest@g").await.expect("its owner ends it");
    assert_eq!(node.shut_down(), Some(0));
    assert_eq!(node.processes(), [] as [u32; 0]);
}

#[tokio::test]
#[ignore = "needs root; run `cargo xtask test`"]
async fn a_shutdown_waits_as_long_as_the_owner_delays_it() {
    let mut node = Node::start().await;
    node.spawn_with(request("hasty", "g"), Vec::new()).await.expect("it runs");
    node.ask_to_end();
    let mut ticks = tokio::time::interval(std::time::Duration::from_millis(100));
    for _tick in 0..30 {
        ticks.tick().await;
        node.call::<DelayShutdown>(Empty {}).await.expect("it still answers");
        assert_eq!(node.unit("hasty@g").await.expect("it exists").status.state, UnitState::Ready);
    }
    assert_eq!(node.shut_down(), Some(0), "a silent owner does not prevent the shutdown");
}

#[tokio::test]
#[ignore = "needs root; run `cargo xtask test`"]
async fn a_raised_memory_limit_survives_the_framework() {
    let mut node = Node::start().await;
    let mut hungry = request("script", "m");
    let eat = "head -c 48M /dev/zero | tail >/dev/null && echo fed";
    hungry.arguments = vec![format!("trap '{eat}' USR1; echo up; while :; do sleep 0.05; done")];
    hungry.limits.memory_bytes = Some(16 << 20);
    let pid = node.spawn_with(hungry, Vec::new()).await.expect("it runs").status.pid.expect("it has a process");
    node.wait_log("script@m", "up\n").await;
    for memory_bytes in [256 << 20, 8 << 20] {
        let request = SetMemoryLimitRequest { is_minimum: true, name: "script@m".into(), memory_bytes };
        node.call::<SetMemoryLimit>(request).await.expect("the higher limit applies");
    }
    crate::harness::signal(pid, rustix::process::Signal::USR1);
    node.wait_log("script@m", "up\nfed\n").await;
    node.crash();
    node.boot_after_crash().await;
    crate::harness::signal(pid, rustix::process::Signal::USR1);
    node.wait_log("script@m", "up\nfed\nfed\n").await;
}

#[tokio::test]
#[ignore = "needs root; run `cargo xtask test`"]
async fn watch_reports_added_changed_and_removed_units() {
    let node = Node::start().await;
    let watch = WatchUnitsRequest { templates: vec!["script".into()] };
    let mut replies = node.client.service("framework").stream::<WatchUnits>(watch).await.expect("it answers");
    let first = replies.next().await.expect("a reply").expect("good");
    assert!(first.units.is_empty() && first.removed.is_empty(), "{first:?}");
    node.script("script", "w", "exit 0").await;
    loop {
        let reply = replies.next().await.expect("a reply").expect("good");
        assert!(reply.units.iter().all(|unit| unit.name == "script@w"), "{reply:?}");
        if reply.units.iter().any(|unit| unit.status.state == UnitState::Stopped) {
            break;
        }
    }
    node.remove("script@w").await.expect("it was there");
    loop {
        let reply = replies.next().await.expect("a reply").expect("good");
        if reply.removed == ["script@w"] {
            break;
        }
    }
}
