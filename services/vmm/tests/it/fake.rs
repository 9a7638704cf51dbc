//! Tests with a scripted QEMU.

use std::{fs::OpenOptions, io::Write, path::Path};

use acp_base::Code;
use acp_vmm::config::Config;
use acp_wire_api::{
    Empty,
    vmm::{
        Apply, ApplyRequest, AttachConsoleRequest, MachineState, Powerdown, Quit, ReadConsole, ReadConsoleRequest,
        Resume, ScreenRequest,
    },
};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::{UnixListener, UnixStream},
};

use crate::vmm::{INSTANCE, TestVmm};

/// Sockets and console log of a simulated QEMU.
pub(crate) struct Qemu {
    qmp: UnixListener,
    console: UnixListener,
    log: std::fs::File,
}

impl Qemu {
    pub(crate) fn new(folder: &Path) -> Self {
        let sockets = folder.join("vmm").join(INSTANCE);
        let state = folder.join("state").join("vmm").join(INSTANCE);
        for folder in [&sockets, &state] {
            std::fs::create_dir_all(folder).expect("a folder");
        }
        Self {
            qmp: UnixListener::bind(sockets.join("qmp.sock")).expect("bound"),
            console: UnixListener::bind(sockets.join("console.sock")).expect("bound"),
            log: OpenOptions::new().append(true).create(true).open(state.join("console.log")).expect("created"),
        }
    }

    pub(crate) async fn accept_qmp(&self) -> Monitor {
        let mut monitor = Monitor(BufReader::new(self.qmp.accept().await.expect("a client").0));
        monitor.say("{\"QMP\": {\"version\": {}, \"capabilities\": []}}").await;
        monitor.answer("qmp_capabilities", "{}").await;
        monitor
    }

    async fn accept_console(&self) -> UnixStream {
        self.console.accept().await.expect("a client").0
    }

    /// Writes output as QEMU does: to the client first, then to the log.
    async fn put(&mut self, client: &mut UnixStream, text: &str) {
        client.write_all(text.as_bytes()).await.expect("the vmm reads");
        self.log.write_all(text.as_bytes()).expect("the log takes it");
    }
}

pub(crate) struct Monitor(BufReader<UnixStream>);

impl Monitor {
    pub(crate) async fn say(&mut self, line: &str) {
        self.0.get_mut().write_all(format!("{line}\r\n").as_bytes()).await.expect("the vmm reads");
    }

    async fn next_command(&mut self) -> Value {
        let mut line = String::new();
        self.0.read_line(&mut line).await.expect("the vmm writes");
        serde_json::from_str(&line).expect("JSON")
    }

    /// Receives a command without answering it. Returns its ID.
    pub(crate) async fn hear(&mut self, command: &str) -> Value {
        let mut asked = self.next_command().await;
        assert_eq!(asked["execute"], command);
        asked["id"].take()
    }

    /// Answers that the machine is paused. Until the vmm knows that, it repeats `stop` at intervals.
    pub(crate) async fn stands_after_stops(&mut self) {
        let mut asked = self.next_command().await;
        while asked["execute"] == "stop" {
            self.say(&format!("{{\"return\": {{}}, \"id\": {}}}", asked["id"])).await;
            asked = self.next_command().await;
        }
        assert_eq!(asked["execute"], "query-status");
        let status = r#"{"running": false, "status": "paused"}"#;
        self.say(&format!("{{\"return\": {status}, \"id\": {}}}", asked["id"])).await;
    }

    pub(crate) async fn answer(&mut self, command: &str, value: &str) {
        let id = self.hear(command).await;
        self.say(&format!("{{\"return\": {value}, \"id\": {id}}}")).await;
    }

    pub(crate) async fn stands(&mut self, running: bool, word: &str) {
        self.answer("query-status", &format!("{{\"running\": {running}, \"status\": \"{word}\"}}")).await;
    }
}

fn all() -> AttachConsoleRequest {
    AttachConsoleRequest::default()
}

#[tokio::test]
async fn machine_state_follows_qemu_from_connect_to_exit() {
    let folder = tempfile::tempdir().expect("a folder");
    let qemu = Qemu::new(folder.path());
    let vmm = TestVmm::start(folder.path());
    let mut machine = vmm.watch().await;
    machine.until_state(MachineState::Connecting).await;

    let mut monitor = qemu.accept_qmp().await;
    monitor.stands(false, "prelaunch").await;
    machine.until_state(MachineState::Prelaunch).await;

    let service = vmm.service();
    let script = async {
        monitor.answer("query-named-block-nodes", "[]").await;
        monitor.answer("cont", "{}").await;
        monitor.say("{\"event\": \"SOMETHING_NEW\"}").await;
        monitor.stands(true, "running").await;
    };
    let (resumed, ()) = tokio::join!(service.call::<Resume>(Empty {}), script);
    assert_eq!(resumed.expect("resumed").state, MachineState::Running);

    monitor.say("{\"event\": \"BLOCK_IO_ERROR\", \"data\": {\"device\": \"d0\", \"operation\": \"write\", \"reason\": \"full\"}}").await;
    monitor.stands(false, "io-error").await;
    let paused = machine.until_state(MachineState::Paused).await;
    assert_eq!((paused.run_state.as_str(), paused.reason.as_str()), ("io-error", "disk d0: write failed: full"));

    monitor.say("{\"event\": \"SHUTDOWN\", \"data\": {\"guest\": true, \"reason\": \"guest-shutdown\"}}").await;
    assert!(machine.until_state(MachineState::Shutdown).await.guest_shutdown);
    drop((monitor, qemu));
    let gone = machine.until_state(MachineState::Gone).await;
    assert!(gone.guest_shutdown, "it is still known who ended it");

    let failure = service.call::<Powerdown>(Empty {}).await.expect_err("nobody is there");
    assert_eq!(failure.code, Code::FailedPrecondition, "{failure}");
    service.call::<Quit>(Empty {}).await.expect("what is gone has quit");
    vmm.stop().await;
}

#[tokio::test]
async fn a_step_outlasts_a_flush_that_takes_longer_than_other_commands_may() {
    let folder = tempfile::tempdir().expect("a folder");
    let qemu = Qemu::new(folder.path());
    let vmm = TestVmm::start_with(folder.path(), Config { qmp_timeout_ms: 1_000, ..Config::default() });
    let mut monitor = qemu.accept_qmp().await;
    monitor.stands(true, "running").await;
    let service = vmm.service();
    let dismiss = json!({ "command": { "execute": "job-dismiss", "arguments": { "id": "copy0" } } });
    let request = ApplyRequest { steps: vec![serde_json::from_value(dismiss).expect("a step")] };
    let flush = async {
        let id = monitor.hear("job-dismiss").await;
        // This command is sent later, so its time is over later.
        let late = service.call::<Powerdown>(Empty {}).await.expect_err("QEMU is busy");
        assert!(late.message.contains("did not answer system_powerdown"), "{late}");
        monitor.say(&format!("{{\"return\": {{}}, \"id\": {id}}}")).await;
    };
    let (applied, ()) = tokio::join!(service.call::<Apply>(request), flush);
    applied.expect("the step has waited");
    vmm.stop().await;
}

#[tokio::test]
async fn quit_succeeds_if_qemu_exits_without_a_response() {
    let folder = tempfile::tempdir().expect("a folder");
    let qemu = Qemu::new(folder.path());
    let vmm = TestVmm::start(folder.path());
    let mut monitor = qemu.accept_qmp().await;
    monitor.stands(true, "running").await;
    let script = async {
        let mut line = String::new();
        monitor.0.read_line(&mut line).await.expect("the vmm writes");
        assert!(line.contains("\"quit\""), "{line}");
        drop((monitor, qemu));
    };
    let service = vmm.service();
    let (quit, ()) = tokio::join!(service.call::<Quit>(Empty {}), script);
    quit.expect("it has quit");
    vmm.stop().await;
}

#[tokio::test]
async fn restarted_vmm_recovers_machine_state_and_console() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut qemu = Qemu::new(folder.path());
    qemu.log.write_all(b"said before anybody listened\n").expect("written");

    let vmm = TestVmm::start(folder.path());
    let mut monitor = qemu.accept_qmp().await;
    monitor.stands(true, "running").await;
    let mut client = qemu.accept_console().await;
    let (reply, mut screen) = vmm.attach(all()).await;
    assert_eq!((reply.position, reply.lost_bytes), (0, 0));
    qemu.put(&mut client, "first life\n").await;
    screen.until("first life\n").await;
    let position = u64::try_from(screen.seen.len()).expect("small");
    vmm.stop().await;
    screen.until_end().await;
    drop((monitor, client));

    qemu.log.write_all(b"said meanwhile\n").expect("written");
    let vmm = TestVmm::start(folder.path());
    let mut machine = vmm.watch().await;
    let mut monitor = qemu.accept_qmp().await;
    monitor.stands(true, "running").await;
    machine.until_state(MachineState::Running).await;
    let (reply, mut screen) = vmm.attach(AttachConsoleRequest { position: Some(position), ..Default::default() }).await;
    assert_eq!((reply.position, reply.lost_bytes), (position, 0));
    let mut client = qemu.accept_console().await;
    qemu.put(&mut client, "second life\n").await;
    screen.until("second life\n").await;
    assert_eq!(screen.seen, "said meanwhile\nsecond life\n");

    machine.until("a reader", |status| status.console_readers == 1).await;
    drop(screen);
    machine.until("no reader", |status| status.console_readers == 0).await;
    vmm.stop().await;
}

#[tokio::test]
async fn multiple_console_clients_can_read_and_write() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut qemu = Qemu::new(folder.path());
    let vmm = TestVmm::start(folder.path());
    let mut client = qemu.accept_console().await;
    let (_, mut one) = vmm.attach(all()).await;
    let (_, mut two) = vmm.attach(all()).await;
    qemu.put(&mut client, "login: ").await;
    one.until("login: ").await;
    two.until("login: ").await;
    let mut typed = [0; 2];
    one.type_in("a\n").await;
    client.read_exact(&mut typed).await.expect("typed");
    assert_eq!(&typed, b"a\n");
    two.type_in("b\n").await;
    client.read_exact(&mut typed).await.expect("typed");
    assert_eq!(&typed, b"b\n");

    qemu.put(&mut client, "last words").await;
    drop((client, qemu));
    one.until_end().await;
    assert_eq!(one.seen, "login: last words");
    vmm.stop().await;
}

#[tokio::test]
async fn unanswered_console_input_wakes_the_guest() {
    let folder = tempfile::tempdir().expect("a folder");
    let qemu = Qemu::new(folder.path());
    let vmm = TestVmm::start(folder.path());
    let mut monitor = qemu.accept_qmp().await;
    monitor.stands(true, "running").await;
    let _client = qemu.accept_console().await;
    let (_, mut screen) = vmm.attach(all()).await;
    screen.type_in("\r").await;
    monitor.answer("send-key", "{}").await;
    vmm.stop().await;
}

#[tokio::test]
async fn attach_shows_the_last_screen_without_replaying_terminal_queries() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut qemu = Qemu::new(folder.path());
    (0..50).for_each(|boot| writeln!(qemu.log, "boot {boot}\x1b[6n\x1b[c\r").expect("written"));
    let vmm = TestVmm::start(folder.path());
    let mut client = qemu.accept_console().await;
    qemu.put(&mut client, "login: ").await;
    let (_, mut all) = vmm.attach(all()).await;
    all.until("login: ").await;
    let size = ScreenRequest { rows: 10, columns: 80, lines_before: 0, is_text: false };
    let (reply, mut screen) = vmm.attach(AttachConsoleRequest { screen: Some(size), ..Default::default() }).await;
    assert!(reply.screen.starts_with("\x1b[mboot 42\r\nboot 43\r\n"), "{:?}", reply.screen);
    assert!(reply.screen.ends_with("boot 49\r\nlogin: \r\x1b[7C\x1b[m"), "{:?}", reply.screen);
    assert_eq!(reply.position, u64::try_from(all.seen.len()).expect("small"), "what follows is not what was drawn");
    qemu.put(&mut client, "root\x1b[6n").await;
    screen.until("\x1b[6n").await;
    assert_eq!(screen.seen, "root\x1b[6n", "what is asked now is asked");
    vmm.stop().await;
}

#[tokio::test]
async fn output_is_shown_when_the_log_cannot_be_written() {
    let folder = tempfile::tempdir().expect("a folder");
    let qemu = Qemu::new(folder.path());
    let vmm = TestVmm::start(folder.path());
    let mut client = qemu.accept_console().await;
    let (_, mut screen) = vmm.attach(all()).await;
    client.write_all(b"the disk is full").await.expect("the vmm reads");
    screen.until("the disk is full").await;
    let health = vmm.service().call::<acp_wire_api::daemon::GetHealth>(Empty {}).await.expect("it answers");
    assert!(health.reason.contains("log"), "{health:?}");
    vmm.stop().await;
}

#[tokio::test]
async fn the_log_is_trimmed_and_read_back() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut qemu = Qemu::new(folder.path());
    let vmm = TestVmm::start(folder.path());
    let mut client = qemu.accept_console().await;
    let line = "0123456789abcde\n";
    for _ in 0..(20 << 10) / line.len() {
        qemu.put(&mut client, line).await;
    }
    let request = |bytes: u32, follow: bool| ReadConsoleRequest { bytes, follow };
    let reply = vmm.service().call::<ReadConsole>(request(1 << 20, false)).await.expect("it answers");
    assert_eq!(reply.text.len(), 20 << 10, "the log knows more than the ring of 8 KiB");
    let too_much = vmm.service().call::<ReadConsole>(request((1 << 20) + 1, false)).await.expect_err("too much");
    assert_eq!(too_much.code, Code::InvalidArgument);

    let (_, mut screen) = vmm.attach(AttachConsoleRequest { backlog_bytes: Some(0), ..Default::default() }).await;
    for _ in 0..(60 << 10) / line.len() {
        qemu.put(&mut client, line).await;
        screen.seen.clear();
        screen.until(line).await;
    }
    let old = folder.path().join("state/vmm").join(INSTANCE).join("console.log.1");
    assert!(old.metadata().expect("it was trimmed").len() > 64 << 10);

    let mut replies = vmm.service().stream::<ReadConsole>(request(16, true)).await.expect("it answers");
    let first = replies.next().await.expect("a reply").expect("no error");
    assert_eq!(first.text, line);
    qemu.put(&mut client, "more").await;
    let mut text = String::new();
    while text != "more" {
        text += &replies.next().await.expect("a reply").expect("no error").text;
    }
    vmm.stop().await;
}
