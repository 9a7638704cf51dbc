//! Tests of renaming a node.

use std::fs;

use acp_base::Uid;
use acp_dev_wait::{seen, wait_for_async};
use acp_wire_api::{Empty, daemon::GetHealth, framework::GetHost};

use crate::{
    harness::{LIMIT, Node},
    peers::Peers,
};

const DAEMONS: [&str; 4] = ["cluster", "network", "storage", "hypervisor"];

/// Returns the node name in the environment of a unit's process.
async fn told(node: &Node, unit: &str) -> Option<String> {
    let pid = node.unit(unit).await.ok()?.status.pid?;
    let environment = fs::read(format!("/proc/{pid}/environ")).ok()?;
    let environment = String::from_utf8_lossy(&environment).into_owned();
    environment.split('\0').find_map(|line| line.strip_prefix("ACP_NODE=")).map(str::to_owned)
}

async fn pids(node: &Node) -> Vec<Option<u32>> {
    let mut pids = Vec::new();
    for daemon in DAEMONS {
        pids.push(node.unit(daemon).await.expect("known").status.pid);
    }
    pids
}

/// Returns the file from which all daemons read the name of their node.
fn identity(node: &Node) -> String {
    fs::read_to_string(node.path("run/node.json")).expect("the framework has written it")
}

#[tokio::test]
#[ignore = "needs root; run `cargo xtask test`"]
async fn node_rename_reaches_daemons_after_the_database_without_a_restart() {
    let mut node = Node::start().await;
    let (peers, before) = (Peers::start(&node, &[]), pids(&node).await);
    assert!(identity(&node).contains(r#""name":"n1""#));
    peers.tell("a1", &[]);
    let asked = async || seen(peers.asked(), |times| *times >= 2);
    wait_for_async("the database to be asked again", LIMIT, asked).await.expect("the name is waited for");
    assert_eq!(node.call::<GetHost>(Empty {}).await.expect("it answers").node, "n1");

    peers.call("a1");
    let is_told = async || seen(identity(&node), |identity| identity.contains(r#""name":"a1""#));
    wait_for_async("the new name", LIMIT, is_told).await.expect("it is told");
    assert!(identity(&node).contains(&Uid::from_u128(1).to_string()), "{}", identity(&node));
    assert_eq!(node.call::<GetHost>(Empty {}).await.expect("it answers").node, "a1");
    assert_eq!(node.call::<GetHealth>(Empty {}).await.expect("it answers").node, "a1");
    assert_eq!(pids(&node).await, before, "no daemon is restarted");

    drop(peers);
    let told = identity(&node);
    node.crash();
    fs::remove_file(node.path("run/node.json")).expect("as a reboot does");
    node.boot().await;
    assert_eq!(identity(&node), told, "the framework has stored it");
    assert_eq!(pids(&node).await, before, "no daemon is restarted");
}

#[tokio::test]
#[ignore = "needs root; run `cargo xtask test`"]
async fn host_rename_keeps_the_node_name_and_reports_the_mismatch() {
    let mut node = Node::start().await;
    assert!(node.shut_down().is_some(), "its daemons are started anew");
    let file = node.path("etc/framework.toml");
    let config = fs::read_to_string(&file).expect("it is there");
    fs::write(&file, config.replace("node_name = \"n1\"", "node_name = \"web\"")).expect("written");
    node.boot().await;
    assert_eq!(told(&node, "cluster").await.as_deref(), Some("n1"), "its database knows no other name");
    let health = node.call::<GetHealth>(Empty {}).await.expect("it answers");
    let said = health.reason;
    assert!(said.contains("the host is now called web") && said.contains("`acpctl node rename n1 web`"), "{said}");

    let peers = Peers::start(&node, &[]);
    peers.call("web");
    peers.tell("web", &[]);
    let look = async || {
        let health = node.call::<GetHealth>(Empty {}).await.expect("it answers");
        seen(health.reason, |reason| reason.is_empty())
    };
    wait_for_async("the advice to help", LIMIT, look).await.expect("both have one name");
}
