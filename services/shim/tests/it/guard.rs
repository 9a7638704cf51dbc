//! Tests of `respawn`, the guard.

use std::{
    fs,
    os::unix::net::UnixDatagram,
    path::Path,
    process::{Child, Command},
};

use acp_dev_wait::{seen, wait_for};
use rustix::process::{Pid, Signal, kill_process};

use crate::{LIMIT, SHIM};

fn guard(directory: &Path, script: &str) -> Child {
    let log = directory.join("guard.log");
    let mut command = Command::new(SHIM);
    command.args(["respawn", "--log"]).arg(log).args(["--", "/bin/sh", "-c", script]).current_dir(directory);
    command.spawn().expect("the guard runs")
}

fn signal(pid: i32, signal: Signal) {
    kill_process(Pid::from_raw(pid).expect("a process id"), signal).expect("it is ours");
}

fn id(child: &Child) -> i32 {
    i32::try_from(child.id()).expect("a process id fits")
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

/// Returns the pids that the program has written to the log, one per run, as soon as there are `count`.
fn lives(directory: &Path, count: usize) -> Vec<i32> {
    wait_for("the program to start", LIMIT, || {
        let text = read(&directory.join("guard.log"));
        let lives: Vec<i32> = text.lines().filter_map(|line| line.parse().ok()).collect();
        if lives.len() >= count { Ok(lives) } else { Err(text) }
    })
    .expect("it writes its id")
}

fn wait_gone(pid: i32) {
    let stat = || read(Path::new(&format!("/proc/{pid}/stat")));
    // Where nobody reaps orphans, the process remains a zombie.
    wait_for("the end of the program", LIMIT, || seen(stat(), |stat| stat.is_empty() || stat.contains(") Z ")))
        .expect("it is killed");
}

#[test]
fn killed_program_is_restarted_and_stops_with_its_guard() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut child = guard(directory.path(), "trap 'echo bye; exit 0' TERM; echo $$; while :; do sleep 0.05; done");
    let first = lives(directory.path(), 1)[0];
    signal(first, Signal::KILL);
    let second = lives(directory.path(), 2)[1];
    assert_ne!(first, second);
    signal(id(&child), Signal::TERM);
    let status = child.wait().expect("a child");
    assert_eq!(status.code(), Some(0));
    assert!(read(&directory.path().join("guard.log")).ends_with("bye\n"), "it ended by itself");
    wait_gone(second);
}

/// Ends the guard and its program at the end of a test, also after a failure.
struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

#[test]
#[ignore = "needs Python; run `cargo xtask test`"]
fn program_that_misses_the_watchdog_is_restarted() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut command = Command::new(SHIM);
    command.arg("respawn").arg("--log").arg(directory.path().join("guard.log"));
    command.arg("--notify").arg(directory.path().join("notify"));
    // The program sends a single sign of life. Those of other processes do not count.
    let script = "import os,select,signal,socket
s = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
s.connect(os.environ['NOTIFY_SOCKET'])
print(os.getpid(), flush=True)
s.send(b'WATCHDOG=1')
if os.fork() == 0:
    while True:
        s.send(b'WATCHDOG=1')
        select.select([], [], [], 0.1)
signal.pause()";
    let started = std::time::Instant::now();
    let _guard = KillOnDrop(command.args(["--", "python3", "-c", script]).spawn().expect("the guard runs"));
    let pids = lives(directory.path(), 2);
    assert_ne!(pids[0], pids[1]);
    let silence = std::time::Duration::from_secs(10);
    assert!(started.elapsed() >= silence, "it was ended after {:?}", started.elapsed());
}

#[test]
#[ignore = "needs Python; run `cargo xtask test`"]
fn readiness_and_status_notifications_are_forwarded_to_init() {
    let directory = tempfile::tempdir().expect("a directory");
    let init = UnixDatagram::bind(directory.path().join("init")).expect("bound");
    init.set_read_timeout(Some(LIMIT)).expect("set");
    let mut command = Command::new(SHIM);
    command.arg("respawn").arg("--notify").arg(directory.path().join("notify"));
    command.env("NOTIFY_SOCKET", directory.path().join("init"));
    let script = "import os,socket,sys
s = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
s.connect(os.environ['NOTIFY_SOCKET'])
for said in [b'READY=1', b'READY=1\\nWATCHDOG=1\\nSTATUS=well', b'STATUS=the disk is full', b'EXTEND_TIMEOUT_USEC=5']:
    s.send(said)
sys.exit(78)";
    let mut guard = command.args(["--", "python3", "-c", script]).spawn().expect("the guard runs");
    for expected in ["READY=1\nSTATUS=", "STATUS=the disk is full", "EXTEND_TIMEOUT_USEC=10000005"] {
        let mut heard = [0; 64];
        let length = init.recv(&mut heard).expect("in time");
        assert_eq!(String::from_utf8_lossy(&heard[..length]), expected);
    }
    assert_eq!(guard.wait().expect("a child").code(), Some(78));
}

#[test]
#[ignore = "needs Python; run `cargo xtask test`"]
fn notify_socket_is_recreated_after_removal() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut command = Command::new(SHIM);
    command.arg("respawn").arg("--log").arg(directory.path().join("guard.log"));
    command.arg("--notify").arg(directory.path().join("notify"));
    let script = "import os,select,socket
s = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
s.sendto(b'WATCHDOG=1', os.environ['NOTIFY_SOCKET'])
os.remove(os.environ['NOTIFY_SOCKET'])
print(os.getpid(), flush=True)
while True:
    select.select([], [], [], 0.1)
    try:
        s.sendto(b'WATCHDOG=1', os.environ['NOTIFY_SOCKET'])
    except OSError:
        continue
    open('heard', 'w')";
    let program = ["--", "python3", "-c", script];
    let _guard = KillOnDrop(command.args(program).current_dir(directory.path()).spawn().expect("the guard runs"));
    wait_for("the socket", LIMIT, || seen((), |()| directory.path().join("heard").exists())).expect("made anew");
    assert_eq!(lives(directory.path(), 1).len(), 1, "it was killed");
}

#[test]
fn a_guard_that_is_killed_leaves_no_program() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut child = guard(directory.path(), "echo $$; exec sleep 1000");
    let program = lives(directory.path(), 1)[0];
    signal(id(&child), Signal::KILL);
    child.wait().expect("a child");
    wait_gone(program);
}

#[test]
fn a_hangup_renews_guard_and_program_under_the_same_process_id() {
    let directory = tempfile::tempdir().expect("a directory");
    let (own, next) = (directory.path().join("own"), directory.path().join("next"));
    fs::copy(SHIM, &own).and_then(|_bytes| fs::copy(SHIM, &next)).expect("copied");
    let mut command = Command::new(&own);
    command.args(["respawn", "--log", "guard.log", "--", "/bin/sh", "-c"]);
    command.arg("trap 'exit 0' TERM; echo $$; while :; do sleep 0.05; done").current_dir(directory.path());
    let mut child = command.spawn().expect("the guard runs");
    let first = lives(directory.path(), 1)[0];
    let program = || fs::read_link(format!("/proc/{}/exe", child.id())).expect("it runs").display().to_string();
    fs::rename(&next, &own).expect("replaced");
    assert!(program().ends_with(" (deleted)"), "{}", program());
    signal(id(&child), Signal::HUP);
    let second = lives(directory.path(), 2)[1];
    assert!(!program().ends_with(" (deleted)"), "the guard runs the old program");
    wait_gone(first);
    // If the new guard cannot be executed, the old one continues and restarts the program.
    fs::remove_file(&own).expect("removed");
    signal(id(&child), Signal::HUP);
    let third = lives(directory.path(), 3)[2];
    wait_gone(second);
    signal(id(&child), Signal::TERM);
    assert_eq!(child.wait().expect("a child").code(), Some(0));
    wait_gone(third);
}

#[test]
fn non_restartable_exit_status_ends_the_guard_with_that_status() {
    for status in [0, 64, 78] {
        let directory = tempfile::tempdir().expect("a directory");
        let mut child = guard(directory.path(), &format!("echo $$; exit {status}"));
        assert_eq!(child.wait().expect("a child").code(), Some(status));
        assert_eq!(lives(directory.path(), 1).len(), 1, "not started again");
    }
}

#[test]
fn other_exit_statuses_cause_a_restart() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut child =
        guard(directory.path(), "echo $$; [ -e third ] && exit 0; [ -e second ] && touch third; touch second; exit 75");
    assert_eq!(child.wait().expect("a child").code(), Some(0));
    assert_eq!(lives(directory.path(), 3).len(), 3);
}

#[test]
fn a_wrong_command_line_is_refused() {
    let output = Command::new(SHIM).arg("fly").output().expect("it runs");
    assert_eq!(output.status.code(), Some(64));
    assert!(String::from_utf8_lossy(&output.stderr).starts_with("acp-shim: usage: "));
}
