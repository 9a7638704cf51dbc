//! `system console` with a pipe and with a real terminal.

use std::{
    fs::File,
    os::fd::OwnedFd,
    process::Stdio,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
};

use acp_base::{Failure, Uid};
use acp_io_daemon::Router;
use acp_wire_api::{
    Method,
    framework::{ListUnits, ListUnitsReply, ReadLog, ReadLogReply, ReadLogRequest, Unit},
    vmm::{AttachConsole, AttachConsoleReply},
};
use rustix::{
    pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt},
    termios::{LocalModes, tcgetattr},
};
use serde_json::json;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::timeout,
};

use crate::node::{LIMIT, Node, only, system};

/// Simulated vmm whose guest echoes every byte in upper case. At `x`, it closes the connection like a vmm that
/// restarts. The client must then reconnect with its last position.
pub(crate) fn add_vmm(node: &mut Node) -> Arc<AtomicU32> {
    let attached = Arc::new(AtomicU32::new(0));
    let counted = Arc::clone(&attached);
    let mut router = Router::new();
    router.upgrade::<AttachConsole, _, _, _, _>(move |call| {
        let life = counted.fetch_add(1, Ordering::Relaxed);
        let position = call.request.position.unwrap_or(1000);
        let screen = call.request.screen.map(|size| format!("{} by {}: ", size.columns, size.rows)).unwrap_or_default();
        let serve = move |mut io: acp_io_rpc::UpgradedStream| async move {
            io.write_all(format!("life {life} at {position}\r\n").as_bytes()).await.expect("the terminal reads");
            let mut byte = [0];
            while let Ok(1) = io.read(&mut byte).await {
                if byte == *b"x" {
                    return;
                }
                io.write_all(&byte.to_ascii_uppercase()).await.expect("the terminal reads");
            }
        };
        std::future::ready(Ok((AttachConsoleReply { position, lost_bytes: 0, screen }, serve)))
    });
    let interfaces = vec![only(acp_wire_api::vmm::interface(), &[AttachConsole::NAME])];
    node.add_instance("vmm", Some(Uid::from_u128(1).simple()), interfaces, router);
    attached
}

#[tokio::test]
async fn piped_input_is_forwarded_and_eof_ends_the_console() {
    let mut node = Node::new();
    node.add_cluster(vec![system(1, "demo", "running")]);
    add_vmm(&mut node);
    let mut child = node
        .command("system console demo")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("acpctl runs");
    let mut input = child.stdin.take().expect("piped");
    input.write_all(b"abc\n").await.expect("written");
    drop(input);
    let output = timeout(LIMIT, child.wait_with_output()).await.expect("it ends").expect("it ran");
    assert_eq!(String::from_utf8_lossy(&output.stdout), "life 0 at 1000\r\nABC\n");
    assert!(output.status.success(), "{output:?}");
}

#[tokio::test]
async fn a_system_that_does_not_run_has_no_console() {
    let mut node = Node::new();
    node.add_cluster(vec![system(1, "demo", "stopped")]);
    let run = node.run("system console demo").await;
    assert_eq!(run.status, Some(4));
    assert!(run.err.starts_with("error: system demo is stopped, and has a console only while it runs"), "{}", run.err);
    assert_eq!(node.run("system console other").await.status, Some(2));
}

/// Returns the framework's answer about the units of system `demo`, whose names contain its ID.
fn add_framework(node: &mut Node) {
    let unit = format!("qemu@{}", Uid::from_u128(1).simple());
    let mut router = Router::new();
    let status = json!({ "state": "failed", "template": "qemu", "uid": 7, "restarts": 0, "since_ms": 0 });
    let stats = json!({ "cpu_ms": 0, "memory_bytes": 0, "log_bytes": 0 });
    let one = json!({ "name": unit, "uid": Uid::from_u128(8), "status": status, "stats": stats });
    let one: Unit = serde_json::from_value(one).expect("a unit");
    router.once::<ListUnits, _, _>(move |_call| std::future::ready(Ok(ListUnitsReply { units: vec![one.clone()] })));
    router.stream::<ReadLog, _, _>(move |call, _sink| {
        let ReadLogRequest { name, log, .. } = call.request;
        let lines = match log.as_deref() {
            _ if name != unit => Err(Failure::not_found(format!("there is no unit {name}; ask for {unit}"))),
            Some("consolelog") => Ok(vec!["\x1b[32mbooting\x1b[6n".to_owned(), "Kernel panic".to_owned()]),
            Some(_) => Err(Failure::not_found("no such log")),
            None => Ok(vec!["qemu: no such device".to_owned()]),
        };
        std::future::ready(lines.map(|lines| ReadLogReply { lines }))
    });
    node.add("framework", acp_wire_api::framework::interface(), &[ListUnits::NAME, ReadLog::NAME], router);
}

#[tokio::test]
async fn logs_of_a_failed_system_can_be_read_by_system_name() {
    let mut node = Node::new();
    node.add_cluster(vec![system(1, "demo", "failed"), system(2, "fresh", "stopped")]);
    add_framework(&mut node);
    assert_eq!(
        node.run("system log demo").await.success(),
        "booting\nKernel panic\n",
        "nothing for a terminal to answer"
    );
    assert_eq!(node.run("system log demo -n 6").await.success(), "panic\n");
    let fresh = node.run("system log fresh").await;
    assert_eq!(
        (fresh.status, fresh.err.as_str()),
        (Some(4), "error: system fresh has not run yet, so there is no console output\n")
    );
    for line in ["system log demo --qemu", "service log qemu@demo"] {
        assert_eq!(node.run(line).await.success(), "qemu: no such device\n", "{line}");
    }
    let listed = node.run("service list").await.success();
    assert!(listed.contains("qemu@demo ") && !listed.contains("qemu@0000"), "{listed}");
    let unknown = node.run("service log qemu@other").await;
    assert_eq!(unknown.err, "error: there is no unit qemu@other; ask for qemu@demo\n");
}

/// Both ends of a pseudo terminal.
pub(crate) fn terminal() -> (tokio::fs::File, OwnedFd) {
    let ours = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).expect("a pseudo terminal");
    grantpt(&ours).expect("granted");
    unlockpt(&ours).expect("unlocked");
    let path = ptsname(&ours, Vec::new()).expect("a name");
    let theirs = File::options().read(true).write(true).open(path.to_str().expect("UTF-8")).expect("opened");
    (tokio::fs::File::from_std(ours.into()), theirs.into())
}

pub(crate) async fn until(screen: &mut tokio::fs::File, seen: &mut String, text: &str) {
    let mut chunk = [0; 1024];
    while !seen.contains(text) {
        let count = timeout(LIMIT, screen.read(&mut chunk)).await;
        let count = count.unwrap_or_else(|_elapsed| panic!("never {text:?}; last: {seen:?}")).expect("readable");
        seen.push_str(&String::from_utf8_lossy(&chunk[..count]));
    }
}

#[tokio::test]
async fn a_terminal_is_raw_attaches_again_and_is_restored() {
    let mut node = Node::new();
    let objects = node.add_cluster(vec![system(1, "demo", "running")]);
    let attached = add_vmm(&mut node);
    for ending in ["\x1d", "stop"] {
        attached.store(0, Ordering::Relaxed);
        let (mut screen, theirs) = terminal();
        let is_cooked = |fd: &OwnedFd| {
            tcgetattr(fd)
                .expect("a terminal")
                .local_modes
                .contains(LocalModes::ICANON | LocalModes::ECHO | LocalModes::ISIG)
        };
        assert!(is_cooked(&theirs));
        let stream = || Stdio::from(theirs.try_clone().expect("cloned"));
        let mut command = node.command("system console demo");
        let mut child = command.stdin(stream()).stdout(stream()).stderr(stream()).spawn().expect("acpctl runs");
        drop(command);

        let mut seen = String::new();
        until(&mut screen, &mut seen, "80 by 24: life 0 at 1000").await;
        screen.write_all(b"a\x03b").await.expect("typed");
        until(&mut screen, &mut seen, "A\x03B").await;
        assert!(!is_cooked(&theirs), "raw: Ctrl-C goes to the guest");
        screen.write_all(b"x").await.expect("typed");
        // The greeting has 16 bytes, and three more were shown.
        until(&mut screen, &mut seen, "life 1 at 1019").await;
        assert!(seen.contains("[acp: connection lost; attaching again"), "{seen:?}");

        if ending == "stop" {
            objects.lock().expect("no panic")[0] = system(1, "demo", "stopped");
            screen.write_all(b"x").await.expect("typed");
            until(&mut screen, &mut seen, "[acp: system demo is stopped]").await;
        } else {
            screen.write_all(ending.as_bytes()).await.expect("typed");
        }
        let status = timeout(LIMIT, child.wait()).await.expect("it ends").expect("it ran");
        assert!(status.success(), "{status:?}: {seen:?}");
        assert!(is_cooked(&theirs), "the terminal is as it was");
        until(&mut screen, &mut seen, "\x1b[?1000l").await;
    }
}

#[tokio::test]
async fn a_signal_restores_the_terminal() {
    let mut node = Node::new();
    node.add_cluster(vec![system(1, "demo", "running")]);
    add_vmm(&mut node);
    let (mut screen, theirs) = terminal();
    let stream = || Stdio::from(theirs.try_clone().expect("cloned"));
    let mut command = node.command("system console demo");
    let mut child = command.stdin(stream()).stdout(stream()).stderr(stream()).spawn().expect("acpctl runs");
    until(&mut screen, &mut String::new(), "life 0").await;
    let pid =
        child.id().and_then(|id| i32::try_from(id).ok()).and_then(rustix::process::Pid::from_raw).expect("it runs");
    rustix::process::kill_process(pid, rustix::process::Signal::TERM).expect("signalled");
    let status = timeout(LIMIT, child.wait()).await.expect("it ends").expect("it ran");
    assert_eq!(status.code(), Some(8));
    assert!(tcgetattr(&theirs).expect("a terminal").local_modes.contains(LocalModes::ICANON));
}
