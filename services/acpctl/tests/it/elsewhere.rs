//! `--node`, `--key-file`, `--on` and `--trace`: commands for another node.

use std::{
    os::unix::fs::PermissionsExt as _,
    process::Stdio,
    sync::{Arc, Mutex},
};

use acp_base::{Code, Failure};
use acp_dev_fakes::{LIMIT, Nodes};
use acp_io_daemon::Router;
use acp_io_rpc::UpgradedStream;
use acp_io_sparse_transfer::take;
use acp_wire_api::{
    Empty, Method,
    framework::{ReadLog, ReadLogReply},
    storage::{self, DeleteImage, ImportImage, UploadImage, WriteVolumeEnd},
    telemetry::{self, Replay},
};
use acp_wire_model::job::JobError;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::timeout,
};

use crate::{
    console::add_vmm,
    jobs::add_hypervisor,
    node::{Node, member, system, system_on, unseen},
};

/// Number of refused connections, more than `status` opens.
const REFUSALS: usize = 64;

/// Nodes `n1`, where the program runs, and `n2`. Each has a cluster service with one system.
struct Pair {
    nodes: Nodes,
    here: Node,
    there: Node,
}

impl Pair {
    fn start() -> Self {
        let nodes = Nodes::start();
        let (mut here, mut there) = (Node::of(&nodes, "n1"), Node::of(&nodes, "n2"));
        here.add_cluster(vec![system(7, "near", "running")]);
        there.add_cluster(vec![system_on("n2", 1, "far", "running"), system_on("n2", 2, "off", "stopped")]);
        Self { nodes, here, there }
    }
}

/// Creates a key file.
fn put_key(path: &std::path::Path, mode: u32) -> String {
    let secret = format!("acpk.{}", "5e".repeat(32));
    std::fs::write(path, format!("{secret}\n")).expect("written");
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).expect("set");
    secret
}

#[tokio::test]
async fn node_flag_selects_the_node_to_query() {
    let pair = Pair::start();
    for (line, name) in [("system list", "near"), ("--node n2 system list", "far"), ("--node n1 system list", "near")] {
        let listed = pair.here.run(&format!("{line} -o json")).await.json();
        assert_eq!(listed[0]["name"], name, "{line}");
    }
    let shown = pair.here.run("system show far --node n2 -o json").await.json();
    assert_eq!(shown["name"], "far");
    let run = pair.here.run("--node n2 system show near").await;
    assert_eq!((run.status, run.err.as_str()), (Some(2), "error: there is no system \"near\"\n"));
    let status = pair.here.run("status --node n2 -o json").await;
    let status: Value = serde_json::from_str(&status.out).expect("JSON");
    assert_eq!(status["systems"], json!({ "running": 1, "stopped": 1 }), "the far node's");
}

#[tokio::test]
async fn unreachable_node_is_named_in_the_error() {
    let pair = Pair::start();
    let run = pair.here.run("--node n3 --timeout 2s system list").await;
    assert_eq!((run.status, run.err.as_str()), (Some(75), "error: node n3 cannot be reached\n"));
}

#[tokio::test]
async fn status_reports_permission_denied_instead_of_unresponsive_daemons() {
    let pair = Pair::start();
    let refused = Failure::new(Code::PermissionDenied, "the key was revoked");
    pair.nodes.script().refusals.extend(std::iter::repeat_n(refused, REFUSALS));
    let run = pair.here.run("--node n2 status").await;
    assert_eq!((run.status, run.err.as_str(), run.out.as_str()), (Some(77), "error: the key was revoked\n", ""));
}

#[tokio::test]
async fn root_key_is_used_for_remote_calls_and_an_explicit_key_for_all_calls() {
    let pair = Pair::start();
    let keys = || {
        let mut script = pair.nodes.script();
        script.opens.drain(..).map(|open| (open.node.map(|node| node.to_string()), open.key)).collect::<Vec<_>>()
    };
    let root = put_key(&pair.nodes.root_key(), 0o600);
    for line in ["system list", "--node n1 system list", "--node n2 system list"] {
        pair.here.run(line).await.success();
    }
    assert_eq!(keys(), [(Some("n2".to_owned()), Some(root))]);

    let file = pair.here.folder().join("ci.key");
    let missing = pair.here.run(&format!("--key-file {} system list", file.display())).await;
    assert_eq!(missing.status, Some(2), "{missing:?}");
    let secret = put_key(&file, 0o640);
    let open = pair.here.run(&format!("--key-file {} system list", file.display())).await;
    assert_eq!(open.status, Some(4), "{open:?}");
    assert!(open.err.contains("the mode 0600") && !open.err.contains("5e5e"), "{}", open.err);
    put_key(&file, 0o600);
    pair.nodes.script().hub = "n1".into();
    let output = pair.here.command("system list").env("ACP_KEY_FILE", &file).output();
    assert!(timeout(LIMIT, output).await.expect("it ends").expect("it ran").status.success());
    assert_eq!(keys(), [(None, Some(secret))], "here, too");
}

#[tokio::test]
async fn trace_shows_every_step_of_a_call() {
    let pair = Pair::start();
    let run = pair.here.run("--node n2 --trace system show far --all").await;
    let steps: Vec<Vec<&str>> = run.err.lines().map(|line| line.split_whitespace().collect()).collect();
    let of_get = steps.iter().position(|words| words.get(1) == Some(&"acp.cluster.Get")).expect("it is told of");
    let seen: Vec<_> = steps[of_get + 1..].iter().map(|words| words[..words.len() - 2].join(" ")).collect();
    assert_eq!(seen, ["n1 agent link", "n2 cluster link", "n2 cluster answered", "total"], "{}", run.err);
    assert!(steps[of_get + 1..].iter().all(|words| words.last() == Some(&"ms")), "{}", run.err);

    let run = pair.here.run("--trace -o json system show near").await;
    let trace: Value = serde_json::from_str(&run.err).expect("one line of JSON");
    assert_eq!(trace["trace"]["method"], "acp.cluster.Get");
    assert_eq!(trace["trace"]["steps"][0]["transport"], "answered");
    assert!(trace["trace"]["total_us"].as_u64() >= trace["trace"]["steps"][0]["took_us"].as_u64(), "{trace}");
    assert_eq!(serde_json::from_str::<Value>(&run.out).expect("JSON")["name"], "near");
}

#[tokio::test]
async fn remote_jobs_are_followed_and_hints_include_the_node() {
    let mut pair = Pair::start();
    add_hypervisor(&mut pair.there);
    let said = pair.here.run("--node n2 system start demo --no-wait").await.success();
    assert!(said.contains("follow it with: acpctl --node n2 job watch "), "{said}");
    assert_eq!(pair.here.run("--node n2 system start demo").await.success(), "system demo is running\n");
    let id = acp_base::Uid::from_u128(1);
    assert_eq!(pair.here.run(&format!("--node n2 job watch {id}")).await.success(), "system-start demo succeeded\n");
}

#[tokio::test]
async fn remote_console_reattaches() {
    let mut pair = Pair::start();
    add_vmm(&mut pair.there);
    let mut command = pair.here.command("--node n2 system console far");
    let command = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut child = command.spawn().expect("acpctl runs");
    let (mut input, mut output) = (child.stdin.take().expect("piped"), child.stdout.take().expect("piped"));
    let mut seen = String::new();
    for (typed, wanted) in [("ab", "life 0 at 1000\r\nAB"), ("x", "life 1 at 1018\r\n"), ("c", "\nC")] {
        input.write_all(typed.as_bytes()).await.expect("typed");
        let mut chunk = [0; 256];
        while !seen.contains(wanted) {
            let count = timeout(LIMIT, output.read(&mut chunk)).await;
            let count = count.unwrap_or_else(|_elapsed| panic!("never {wanted:?}; last: {seen:?}")).expect("read");
            assert_ne!(count, 0, "it ended: {seen:?}");
            seen.push_str(&String::from_utf8_lossy(&chunk[..count]));
        }
    }
    drop(input);
    assert!(timeout(LIMIT, child.wait()).await.expect("it ends").expect("it ran").success());

    let run = pair.here.run("--node n2 system console off").await;
    assert_eq!(run.status, Some(4), "{run:?}");
    assert!(run.err.contains("acpctl --node n2 system start off"), "{}", run.err);
}

#[tokio::test]
async fn remote_log_is_followed_to_its_end() {
    let mut pair = Pair::start();
    let mut router = Router::new();
    router.stream::<ReadLog, _, _>(|call, sink| async move {
        assert!(call.request.follow);
        sink.send(ReadLogReply { lines: vec!["one".into()] }).await?;
        Ok(ReadLogReply { lines: vec!["two".into()] })
    });
    pair.there.add("framework", acp_wire_api::framework::interface(), &[ReadLog::NAME], router);
    assert_eq!(pair.here.run("--node n2 service log cluster --follow").await.success(), "one\ntwo\n");
}

#[tokio::test]
async fn remote_delete_succeeds_only_with_confirmation() {
    let mut pair = Pair::start();
    let mut router = Router::new();
    router.once::<DeleteImage, _, _>(|_call| std::future::ready(Ok(Empty {})));
    pair.there.add("storage", storage::interface(), &[DeleteImage::NAME], router);
    assert_eq!(pair.here.run("--node n2 image delete old --yes").await.success(), "image old is deleted\n");
    assert_eq!(pair.here.run("--node n2 image delete old").await.status, Some(64), "it is asked about there, too");
}

#[tokio::test]
async fn pipeline_replay_runs_on_all_nodes_unless_one_is_named() {
    let nodes = Nodes::start();
    let (mut here, mut there) = (Node::of(&nodes, "n1"), Node::of(&nodes, "n2"));
    here.add_cluster(vec![member("n1"), member("n2")]);
    let asked = Arc::new(Mutex::new(Vec::new()));
    for (node, name) in [(&mut here, "n1"), (&mut there, "n2")] {
        let (mut router, asked) = (Router::new(), Arc::clone(&asked));
        router.once::<Replay, _, _>(move |_call| {
            asked.lock().expect("no panic").push(name);
            std::future::ready(Ok(Empty {}))
        });
        node.add("telemetry", telemetry::interface(), &[Replay::NAME], router);
    }
    let said = here.run("pipeline replay sink --since 1h").await.success();
    assert_eq!(said, "pipeline sink sends again the messages of the last 1h\n");
    asked.lock().expect("no panic").sort_unstable();
    here.run("--node n2 pipeline replay sink").await.success();
    assert_eq!(*asked.lock().expect("no panic"), ["n1", "n2", "n2"]);
}

#[tokio::test]
async fn remote_image_import_uploads_files_and_passes_urls_through() {
    let mut pair = Pair::start();
    let mut router = Router::new();
    router
        .once_fds::<ImportImage, _, _>(|call| std::future::ready(Err(Failure::not_found(call.fds.len().to_string()))));
    router.upgrade::<UploadImage, _, _, _, _>(|call| async move {
        Ok((Empty {}, move |mut stream: UpgradedStream| async move {
            let file = Arc::new(tempfile::tempfile().expect("a file"));
            let taken = take(&mut stream, &file, LIMIT, |_bytes| {}).await.expect("it comes whole");
            let message = format!("{taken} of {} bytes of {} came", call.request.file_bytes.bytes(), call.request.name);
            let error = Some(JobError { code: "InvalidArgument".into(), message });
            let said = serde_json::to_vec(&WriteVolumeEnd { error }).expect("JSON");
            stream.write_all(&said).await.expect("heard");
            stream.shutdown().await.expect("heard");
        }))
    });
    pair.there.add("storage", storage::interface(), &[ImportImage::NAME, UploadImage::NAME], router);
    let file = pair.here.folder().join("disk.img");
    std::fs::write(&file, "xyz").expect("written");
    let run = pair.here.run(&format!("--node n2 image import i {}", file.display())).await;
    assert_eq!((run.status, run.err.as_str()), (Some(64), "error: 3 of 3 bytes of i came\n"), "{run:?}");
    let run = pair.here.run("--node n2 image import i http://h/x").await;
    assert_eq!((run.status, run.err.as_str()), (Some(2), "error: 0\n"), "an address is passed on");
}

#[tokio::test]
async fn system_create_sets_the_node_only_if_one_is_named() {
    let pair = Pair::start();
    pair.nodes.script().hub = "n1".into();
    let made = pair.here.run("system create s --cpus 1 --no-wait -o json").await.json();
    assert_eq!(made["spec"], json!({ "cpus": 1 }), "the cluster is free to choose");
    let made = pair.here.run("system create s --cpus 1 --on n2 --no-wait -o json").await.json();
    assert_eq!(made["spec"], json!({ "node": "n2", "cpus": 1 }));
    let made = pair.here.run("--node n2 system create s --cpus 1 --no-wait -o json").await.json();
    assert_eq!(made["spec"]["node"], "n2");
}

#[tokio::test]
async fn system_commands_are_routed_to_the_node_of_the_system() {
    let nodes = Nodes::start();
    let (mut here, mut there) = (Node::of(&nodes, "n1"), Node::of(&nodes, "n2"));
    here.add_cluster(vec![system(7, "near", "running"), unseen(system_on("n2", 1, "demo", "running"))]);
    there.add_cluster(vec![system_on("n2", 1, "demo", "running")]);
    add_hypervisor(&mut there);
    let said = here.run("system start demo --no-wait").await.success();
    assert!(said.contains("follow it with: acpctl --node n2 job watch "), "{said}");
    assert_eq!(here.run("system start demo").await.success(), "system demo is running\n");
    let run = here.run("--node n1 --timeout 3s system start demo").await;
    assert_eq!(run.status, Some(75), "a node that is named is asked: {run:?}");
    assert!(run.err.contains("hypervisor"), "{}", run.err);

    add_vmm(&mut there);
    let mut command = here.command("system console demo");
    let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn();
    let mut child = child.expect("acpctl runs");
    let mut input = child.stdin.take().expect("piped");
    input.write_all(b"abc").await.expect("typed");
    drop(input);
    let output = timeout(LIMIT, child.wait_with_output()).await.expect("it ends").expect("it ran");
    assert_eq!(String::from_utf8_lossy(&output.stdout), "life 0 at 1000\r\nABC");
}

#[tokio::test]
async fn lists_cover_the_cluster_and_report_missing_status() {
    let nodes = Nodes::start();
    let mut here = Node::of(&nodes, "n1");
    here.add_cluster(vec![unseen(system_on("n2", 1, "far", "running")), system(7, "near", "running")]);
    let run = here.run("system list").await;
    let lines: Vec<Vec<&str>> = run.out.lines().map(|line| line.split_whitespace().collect()).collect();
    assert_eq!(
        (run.status, lines[1][..2].to_vec(), lines[2][..2].to_vec()),
        (Some(0), vec!["far", "?"], vec!["near", "running"])
    );
    assert_eq!(
        run.err,
        "no status was received from other nodes (n2); see: acpctl domain show, acpctl --node n2 system list\n"
    );
    let listed = here.run("system list -o json").await.json();
    assert_eq!((&listed[0]["status"], &listed[0]["spec"]["node"]), (&Value::Null, &json!("n2")));
    let status = here.run("status -o json").await;
    let status: Value = serde_json::from_str(&status.out).expect("JSON");
    assert_eq!(status["systems"], json!({ "running": 1 }), "those of the node alone");
}
