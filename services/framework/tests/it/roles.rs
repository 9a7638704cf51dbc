//! Tests of changing the roles of a node.

use acp_base::Code;
use acp_dev_wait::{seen, wait_for_async};
use acp_wire_api::{
    Empty,
    daemon::GetHealth,
    framework::{StartUnit, UnitRequest},
};
use acp_wire_model::unit::UnitState;

use crate::{
    harness::{LIMIT, Node, request},
    peers::Peers,
};

/// Daemons that a node without systems does not need.
const COMPUTE: [&str; 3] = ["hypervisor", "network", "storage"];

async fn wait_health(node: &Node, what: &str, wanted: impl Fn(&str) -> bool) {
    let look = async || {
        let health = node.call::<GetHealth>(Empty {}).await.expect("it answers");
        seen(health.reason, |reason| wanted(reason))
    };
    wait_for_async(what, LIMIT, look).await.expect("it says so");
}

#[tokio::test]
#[ignore = "needs root; run `cargo xtask test`"]
async fn role_changes_stop_daemons_in_order_and_start_them_again() {
    let node = Node::start().await;
    let made = node.spawn_with(request("worker", "w"), Vec::new()).await.expect("it runs");
    let peers = Peers::start(&node, &COMPUTE);
    let hypervisor = node.wait_state("hypervisor", UnitState::Stopped).await;
    assert_eq!(hypervisor.status.reason, "no role of this node names it");
    for name in ["network", "storage"] {
        let needed = node.wait_state(name, UnitState::Stopped).await;
        assert!(needed.status.since_ms >= hypervisor.status.since_ms, "{name} is stopped after what requires it");
    }
    assert_eq!(node.unit("cluster").await.expect("known").status.state, UnitState::Ready, "no role names it");
    let forgotten = async || seen(node.unit("worker@w").await, Result::is_err);
    let gone =
        wait_for_async("the end of what storage has made", LIMIT, forgotten).await.expect("it goes with its owner");
    assert_eq!(gone.expect_err("it is forgotten").code, Code::NotFound);
    assert!(!node.processes().contains(&made.status.pid.expect("it ran")));
    assert!(!node.path("run/hypervisor.sock").exists(), "nobody is let wait there");

    let start = node.call::<StartUnit>(UnitRequest { name: "hypervisor".into() }).await;
    assert_eq!(start.expect_err("no role").code, Code::FailedPrecondition);
    let spawn = node.spawn_with(request("worker", "w"), Vec::new()).await;
    assert_eq!(spawn.expect_err("nobody would mend it").code, Code::FailedPrecondition);

    peers.tell("n1", &[]);
    for name in COMPUTE {
        node.wait_state(name, UnitState::Ready).await;
    }
    assert!(node.path("run/hypervisor.sock").exists());
}

#[tokio::test]
#[ignore = "needs root; run `cargo xtask test`"]
async fn last_known_roles_apply_when_peers_are_unavailable() {
    let mut node = Node::start().await;
    let peers = Peers::start(&node, &COMPUTE);
    node.wait_state("storage", UnitState::Stopped).await;
    drop(peers);
    node.crash();
    node.boot_after_crash().await;
    node.wait_state("cluster", UnitState::Ready).await;
    assert_eq!(node.unit("hypervisor").await.expect("known").status.state, UnitState::Stopped, "after a crash");

    assert_eq!(node.shut_down(), Some(0));
    node.boot_after_crash().await;
    node.wait_state("cluster", UnitState::Ready).await;
    for name in COMPUTE {
        let unit = node.unit(name).await.expect("known");
        assert_eq!((unit.status.state, unit.status.pid), (UnitState::Stopped, None), "{name} after the node was off");
        assert_eq!(node.log(name), "", "{name}");
    }

    let peers = Peers::start(&node, &["network"]);
    for name in COMPUTE {
        node.wait_state(name, UnitState::Ready).await;
    }
    let required = "network keeps running although no role of this node includes it: hypervisor requires it";
    wait_health(&node, "why a unit goes on", |reason| reason.contains(required)).await;

    drop(peers);
    assert_eq!(node.shut_down(), Some(0));
    std::fs::write(node.path("state/framework/node.json"), "{").expect("damaged");
    node.boot().await;
    wait_health(&node, "that nothing is known", |reason| !reason.contains("no role")).await;
}

#[tokio::test]
#[ignore = "needs root; run `cargo xtask test`"]
async fn role_change_does_not_stop_a_daemon_with_running_systems() {
    let mut node = Node::start().await;
    let guest = node.script("script", "g", "exec sleep 1000").await;
    let _peers = Peers::start(&node, &COMPUTE);
    let kept = "hypervisor keeps running although no role of this node includes it: units of running systems: 1";
    wait_health(&node, "why the hypervisor goes on", |reason| reason.contains(kept)).await;
    for name in COMPUTE {
        assert_eq!(node.unit(name).await.expect("known").status.state, UnitState::Ready, "{name}");
    }
    node.crash();
    node.boot().await;
    wait_health(&node, "it, after a crash", |reason| reason.contains(kept)).await;
    assert_eq!(node.unit("script@g").await.expect("known").status.pid, guest.status.pid);

    node.remove("script@g").await;
    for name in COMPUTE {
        node.wait_state(name, UnitState::Stopped).await;
    }
    wait_health(&node, "that all is as the roles say", |reason| !reason.contains("no role")).await;
}

#[tokio::test]
#[ignore = "needs root; run `cargo xtask test`"]
async fn role_dependencies_delay_units_only_at_node_startup() {
    let mut node = Node::start().await;
    let peers = Peers::start(&node, &["network", "hypervisor"]);
    node.wait_state("network", UnitState::Stopped).await;
    peers.bootstrap("storage", false);
    peers.tell("n1", &["hypervisor"]);
    node.wait_state("network", UnitState::Ready).await;
    assert_eq!(node.unit("storage").await.expect("known").status.state, UnitState::Ready, "it runs, and goes on");
    assert_eq!(node.shut_down(), Some(0));
    drop(peers);

    node.boot_after_crash().await;
    node.wait_state("network", UnitState::Ready).await;
    let waiting = node.unit("storage").await.expect("known").status;
    assert!(waiting.state == UnitState::Stopped && waiting.is_withheld(), "{waiting:?}");
    assert!(waiting.reason.starts_with("its role begins when"), "{waiting:?}");
    let peers = Peers::start(&node, &["hypervisor"]);
    peers.bootstrap("storage", true);
    node.wait_state("storage", UnitState::Ready).await;
}
