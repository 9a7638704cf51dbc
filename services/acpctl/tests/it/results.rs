//! Output of results.

use std::time::Duration;

use acp_dev_fakes::Nodes;
use serde_json::json;
use tokio::{io::AsyncReadExt as _, net::UnixListener, time::timeout};

use crate::node::{Node, member, system};

#[tokio::test]
async fn list_is_printed_as_json_table_and_yaml() {
    let mut node = Node::new();
    node.add_cluster(vec![system(1, "demo", "running"), system(2, "other", "stopped")]);

    let list = node.run("system list -o json").await.json();
    let first = &list[0];
    assert_eq!(
        (&first["name"], &first["status"]["state"], &first["age_ms"]),
        (&json!("demo"), &json!("running"), &json!(1000))
    );
    assert_eq!(first["spec"]["cpus"], 2);
    assert_eq!(list.as_array().map(Vec::len), Some(2));

    let table = node.run("system list").await.success();
    let lines: Vec<Vec<&str>> = table.lines().map(|line| line.split_whitespace().collect()).collect();
    assert_eq!(lines[0], ["NAME", "STATE", "CPUS", "MEMORY", "CPU", "ADDRESSES", "NODE", "SINCE", "REASON"]);
    assert_eq!(lines[1][..7], ["demo", "running", "2", "256MiB", "3%", "10.77.0.5", "n1"]);
    assert!(!table.contains('\u{1b}'), "no colours without a terminal: {table:?}");

    let yaml = node.run("-o yaml system show demo").await.success();
    assert!(yaml.contains("\nname: demo\n") && yaml.contains("\n  memory_bytes: 268435456\n"), "{yaml}");
    let shown = node.run("system show demo --all").await.success();
    assert!(shown.contains("\n  Memory: 256MiB\n"), "{shown}");
    let shown = node.run("system show demo --output json").await.json();
    assert_eq!(shown["uid"], "00000000-0000-0000-0000-000000000001");
}

#[tokio::test]
async fn create_is_sent_to_a_controller_and_waits_for_the_nodes() {
    let nodes = Nodes::start();
    nodes.script().hub = "n1".into();
    let mut node = Node::of(&nodes, "n1");
    let objects = node.add_cluster(vec![member("n1")]);
    let line = "network create lan --address 10.1.0.1/24 --nat=no";
    assert_eq!(node.run(line).await.success(), "network lan is created with the address 10.1.0.1/24\n");
    let own = node.run("network create own --address 10.2.0.1/24 -o json").await.json();
    assert_eq!((&own["name"], &own["version"]), (&json!("own"), &json!(7)));
    let asked = || objects.lock().expect("no panic").iter().map(|object| object.spec.clone()).collect::<Vec<_>>();
    assert_eq!(asked()[1], json!({"address": "10.1.0.1/24", "nat": false}));
    assert!(nodes.script().opens.iter().all(|open| open.controller && open.service == "cluster"));
    // The simulated cluster service rejects this name.
    let run = node.run("pool create bad").await;
    let said = "error: pool bad was saved, but some nodes could not apply it: n1: there is no such directory; fix the \
                problem, and these nodes apply it automatically, or delete it: acpctl pool delete bad (part of it was \
                done)\n";
    assert_eq!((run.status, run.err.as_str()), (Some(4), said));
    assert_eq!(node.run("pool create bad --no-wait").await.success(), "pool bad is created\n");
}

#[tokio::test]
async fn status_prints_the_cause_first_and_exits_with_an_error() {
    let mut node = Node::new();
    node.add_cluster(vec![system(1, "demo", "running")]);
    let run = node.run("status -o json").await;
    assert_eq!(run.status, Some(75), "{run:?}");
    let status: serde_json::Value = serde_json::from_str(&run.out).expect("JSON");
    assert_eq!((&status["ok"], &status["systems"]), (&json!(false), &json!({"running": 1})));
    let health = |name: &str| {
        let services = status["services"].as_array().expect("services");
        services.iter().find(|service| service["name"] == name).expect(name)["health"].clone()
    };
    assert_eq!((health("cluster"), health("storage")), (json!("ready"), json!("silent")));
    let run = node.run("status").await;
    assert_eq!(run.status, Some(75));
    assert!(run.out.starts_with("Cause:       the framework, which starts all others, does not answer"), "{}", run.out);
    assert!(!run.out.contains("Problems:"), "{}", run.out);
    let run = Node::new().run("status").await;
    assert!(run.out.is_empty() && run.err.starts_with("error: ACP does not run on this node; start it:"), "{run:?}");
}

#[tokio::test]
async fn node_that_stops_during_a_command_is_not_reported_as_not_running() {
    let node = Node::new();
    let [agent, cluster] =
        ["agent.sock", "cluster.sock"].map(|name| UnixListener::bind(node.folder().join(name)).expect("bound"));
    let daemons = timeout(Duration::from_secs(60), async move {
        loop {
            let accepted = tokio::select! { one = agent.accept() => one, one = cluster.accept() => one };
            // A connection that only checks the socket sends nothing.
            if accepted.expect("a connection").0.read_u8().await.is_ok() {
                return;
            }
        }
    });
    let (run, reached) = tokio::join!(node.run("--timeout 4s network create lan --address 10.9.0.1/24"), daemons);
    assert!(reached.is_ok() && run.status != Some(0) && !run.err.contains("ACP does not run"), "{run:?}");
}

#[tokio::test]
async fn help_version_and_completion_need_no_node() {
    let node = Node::new();
    assert!(node.run("--version").await.success().starts_with("acpctl "));
    assert!(node.run("help system create").await.success().contains("--memory"));
    for shell in ["bash", "zsh", "fish"] {
        let script = node.run(&format!("completion {shell}")).await.success();
        assert!(script.contains("ACP_COMPLETE"), "{shell}: {script}");
    }
}
