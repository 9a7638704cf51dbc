//! Error messages and exit statuses.

use std::os::unix::net::UnixListener;

use acp_base::{Code, Failure};
use acp_io_daemon::Router;
use acp_wire_api::{
    Method,
    hypervisor::{DeleteSystem, StartSystem},
    jobs::StartedJob,
};
use serde_json::{Value, json};

use crate::{
    jobs::add_hypervisor,
    node::{Counts, Node, system},
};

#[tokio::test]
async fn missing_daemon_socket_fails_immediately() {
    let node = Node::new();
    for line in ["system list", "event list", "event follow --from 1", "object get system s --at 1", "lease list"] {
        let run = node.run(line).await;
        assert_eq!(run.status, Some(75), "{line}");
        assert!(run.err.starts_with("error: cluster is not running: there is no socket "), "{line}: {}", run.err);
        assert_eq!((run.err.lines().count(), run.out.as_str()), (1, ""), "{line}");
    }
}

#[tokio::test]
async fn every_error_code_has_its_exit_status_and_message() {
    let mut node = Node::new();
    let mut router = Router::new();
    // The simulated daemon fails with the code whose number is in the name of the system.
    router.once::<StartSystem, _, _>(|call| {
        let number = call.request.name.as_str().trim_start_matches("code").parse::<usize>().expect("a number");
        std::future::ready(Err::<StartedJob, _>(Failure::new(Code::ALL[number], "this is why")))
    });
    node.add("hypervisor", acp_wire_api::hypervisor::interface(), &[StartSystem::NAME], router);
    for (number, code) in Code::ALL.into_iter().enumerate() {
        let run = node.run(&format!("system start code{number}")).await;
        assert_eq!(run.status, Some(i32::from(code.exit_status())), "{code:?}");
        assert_eq!(run.err, "error: this is why\n");
        let run = node.run(&format!("system start code{number} -o json")).await;
        assert_eq!(run.status, Some(i32::from(code.exit_status())), "{code:?}");
        let error: Value = serde_json::from_str(&run.err).expect("JSON");
        assert_eq!((&error["code"], &error["message"]), (&json!(code.name()), &json!("this is why")));
    }
}

#[tokio::test]
async fn usage_error_exits_with_64_in_text_and_json_output() {
    let node = Node::new();
    let run = node.run("system strat demo").await;
    assert_eq!(run.status, Some(64));
    assert!(run.err.starts_with("error: ") && run.err.contains("'start'"), "{}", run.err);
    let run = node.run("system show ../etc -o json").await;
    assert_eq!(run.status, Some(64));
    let error: Value = serde_json::from_str(&run.err).expect("JSON");
    assert_eq!(error["code"], "InvalidArgument");
    assert!(error["message"].as_str().expect("text").contains("letters, digits, dot"), "{error}");
    let run = node.run("system show").await;
    assert!(run.err.contains("Usage: acpctl system show <NAME>...\n"), "no more than was said: {}", run.err);
}

#[tokio::test]
async fn destructive_commands_require_confirmation() {
    let mut node = Node::new();
    let counts = Counts::default();
    let mut router = Router::new();
    let mut routes = router.with(&counts);
    routes.planned::<DeleteSystem, _>(|counted, _call| {
        std::future::ready(Ok(acp_io_daemon::PreparedCall::new(acp_wire_api::plan::Plan::default(), async move {
            *counted.lock().expect("no panic").entry("delete").or_default() += 1;
            Ok(StartedJob::default())
        })))
    });
    node.add("hypervisor", acp_wire_api::hypervisor::interface(), &[DeleteSystem::NAME], router);
    let run = node.run("system delete demo").await;
    assert!(run.status == Some(64) && run.err.contains("give --yes"), "{run:?}");
    assert!(counts.lock().expect("no panic").is_empty());
    assert_eq!(node.run("system delete demo --yes").await.success(), "system demo is deleted\n");
    assert_eq!(counts.lock().expect("no panic").get("delete"), Some(&1));
}

#[tokio::test]
async fn call_to_a_hung_daemon_times_out() {
    let node = Node::new();
    let socket = UnixListener::bind(node.folder().join("hypervisor.sock")).expect("bound");
    let run = node.run("system start demo --timeout 200ms").await;
    drop(socket);
    assert_eq!(run.status, Some(6), "{run:?}");
    assert!(
        run.err.contains("hypervisor did not answer") && run.err.contains("whether it was done is not known"),
        "{}",
        run.err
    );
}

#[tokio::test]
async fn a_system_of_this_node_starts_while_the_cluster_service_hangs() {
    let mut node = Node::new();
    let socket = UnixListener::bind(node.folder().join("cluster.sock")).expect("bound");
    add_hypervisor(&mut node);
    let said = node.run("system start demo --no-wait --timeout 5s").await.success();
    drop(socket);
    assert!(said.contains("follow it with: acpctl job watch "), "{said}");
}

#[tokio::test]
async fn an_export_names_the_node_that_needs_an_upgrade() {
    let mut node = Node::new();
    node.add_cluster(vec![system(1, "web", "stopped")]);
    node.add("storage", acp_wire_api::storage::interface(), &[], Router::new());
    let run = node.run(&format!("export web {}", node.folder().join("web.tar").display())).await;
    assert!(run.err.starts_with("error: cannot export web: node n1 runs an earlier version"), "{run:?}");
}
