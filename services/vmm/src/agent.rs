//! Client of the guest agent (`qemu-guest-agent`), which runs programs in the guest.
//!
//! **Invariant**: unread answers to earlier requests are skipped, so each answer belongs to the current request.

use std::{
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use acp_base::{Change, Code, Failure, from_base64};
use acp_io_daemon::wall_now;
use acp_io_rpc::persistently;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::UnixStream,
    sync::Mutex,
    time::{sleep, timeout},
};
use tracing::{debug, warn};

use crate::service::Machine;

/// ID of QEMU's character device for the agent, as set by the hypervisor.
const CHANNEL: &str = "agent";

/// Time limit for an answer. The agent responds immediately, but the output of a program is transferred slowly.
const ANSWER_LIMIT: Duration = Duration::from_secs(30);

/// Maximum size of an answer in bytes: the agent keeps 16 MiB of each output stream, encoded as base64.
const ANSWER_BYTES_MAX: u64 = 48 << 20;

/// Maximum length of an error message of the agent. It normally has one line.
const REASON_CHARS_MAX: usize = 500;

/// Time limit for the agent to freeze all file systems of the guest. After that, the snapshot is taken without a
/// freeze.
const FREEZE_LIMIT: Duration = Duration::from_secs(10);

/// Pause before another attempt to thaw the file systems.
const THAW_PAUSE: Duration = Duration::from_millis(500);

/// Time limit for a program.
const PROGRAM_LIMIT: Duration = Duration::from_secs(3600);

/// First and longest pause between checks whether a program has ended.
const PAUSES: [Duration; 2] = [Duration::from_millis(20), Duration::from_secs(1)];

/// Error message of the agent if a program does not exist or is not executable.
const NOT_STARTED: &str = "Failed to execute child process";

/// Marks the beginning of an answer. The byte never occurs in JSON text.
const SENTINEL: u8 = 0xff;

/// Result of a program.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct ExecResult {
    /// Exit status in the convention of a shell.
    pub(crate) status: u32,
    pub(crate) output: Vec<u8>,
    pub(crate) errors: Vec<u8>,
    /// Whether the agent has truncated the output.
    pub(crate) is_cut: bool,
}

/// Connection to the agent. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Agent {
    machine: Machine,
    socket: PathBuf,
    /// QEMU serves one connection at a time.
    turn: Arc<Mutex<()>>,
    questions: Arc<AtomicU32>,
}

impl Agent {
    pub(crate) fn new(machine: Machine, socket: PathBuf) -> Self {
        Self { machine, socket, turn: Arc::default(), questions: Arc::default() }
    }

    /// Runs a program and waits for its end.
    pub(crate) async fn execute(&self, program: &str, arguments: &[String]) -> Result<ExecResult, Failure> {
        let begun = json!({ "path": program, "arg": arguments, "capture-output": true });
        let begun = match self.ask("guest-exec", begun).await {
            Err(failure) if failure.message.contains(NOT_STARTED) => return Ok(ExecResult::not_started(&failure)),
            begun => begun?,
        };
        let question = json!({ "pid": begun["pid"] });
        let ended = async {
            let [mut pause, longest] = PAUSES;
            loop {
                let status = self.ask("guest-exec-status", question.clone()).await?;
                if status["exited"] == true {
                    return Ok(ExecResult::read(&status));
                }
                sleep(pause).await;
                pause = longest.min(pause * 2);
            }
        };
        let long = || {
            let text =
                format!("{program} still runs in the guest after {} s, and was not stopped", PROGRAM_LIMIT.as_secs());
            Failure::new(Code::DeadlineExceeded, text)
        };
        let ended = timeout(PROGRAM_LIMIT, ended).await.unwrap_or_else(|_elapsed| Err(long()));
        ended.map_err(|failure| failure.changed(Change::Unknown))
    }

    /// Writes the guest's caches to disk and freezes its file systems. Returns whether they are frozen.
    pub(crate) async fn freeze(&self) -> bool {
        match timeout(FREEZE_LIMIT, self.ask("guest-fsfreeze-freeze", json!({}))).await {
            Ok(Ok(count)) => count.as_u64() > Some(0),
            Ok(Err(failure)) => {
                debug!(%failure, "cannot freeze the guest's file systems");
                false
            }
            Err(_elapsed) => {
                warn!("the guest agent did not freeze the file systems in time");
                false
            }
        }
    }

    /// Thaws the file systems. Retries as long as there is an agent, because a guest with frozen file systems is
    /// blocked.
    pub(crate) async fn thaw(&self) {
        let thaw = || async {
            match self.ask("guest-fsfreeze-thaw", json!({})).await {
                Err(failure) if failure.code != Code::FailedPrecondition => Err(failure),
                // Thawed, or the agent or the guest has ended, or no file system can be frozen.
                _ => Ok(()),
            }
        };
        persistently(THAW_PAUSE, "the guest's file systems to thaw", thaw).await;
    }

    /// Sets the guest's clock to the time of the host. It stops while the processors are paused.
    pub(crate) async fn set_clock(&self) -> Result<(), Failure> {
        let now_ns = u128::from(wall_now().0) * 1_000_000;
        self.ask("guest-set-time", json!({ "time": u64::try_from(now_ns).unwrap_or(u64::MAX) })).await.map(drop)
    }

    pub(crate) async fn ask(&self, command: &str, arguments: Value) -> Result<Value, Failure> {
        let _turn = self.turn.lock().await;
        self.listens().await?;
        let number = self.questions.fetch_add(1, Ordering::Relaxed);
        let answer = timeout(ANSWER_LIMIT, converse(&self.socket, number, command, arguments)).await;
        let silent = || Failure::unavailable(format!("the guest's agent has not answered within {ANSWER_LIMIT:?}"));
        let answer = answer.map_err(|_elapsed| silent())?;
        let answer = answer.map_err(|error| Failure::unavailable(format!("the guest's agent is gone: {error}")))?;
        match &answer["error"]["desc"] {
            Value::String(reason) => {
                // The text comes from the guest and is shown on a terminal.
                let reason: String = reason.chars().filter(|c| !c.is_control()).take(REASON_CHARS_MAX).collect();
                Err(Failure::precondition(format!("the guest's agent refuses: {reason}")))
            }
            _ => Ok(answer["return"].clone()),
        }
    }

    /// Returns an error unless an agent in the guest has opened the channel.
    pub(crate) async fn listens(&self) -> Result<(), Failure> {
        let channels = self.machine.run("query-chardev", Value::Null, None).await?;
        let mut channels = channels.as_array().into_iter().flatten();
        if channels.any(|channel| channel["label"] == CHANNEL && channel["frontend-open"] == true) {
            return Ok(());
        }
        let name = self.machine.run("query-name", Value::Null, None).await?;
        let name = name["name"].as_str().unwrap_or("this system");
        Err(Failure::precondition(format!("the guest of {name} {}", acp_wire_api::vmm::NO_AGENT)))
    }
}

impl ExecResult {
    /// Uses the exit status with which a shell reports that it cannot find a program.
    fn not_started(failure: &Failure) -> Self {
        Self { status: 127, errors: format!("{failure}\n").into_bytes(), ..Self::default() }
    }

    fn read(status: &Value) -> Self {
        let number = |key: &str| status[key].as_u64().and_then(|number| u32::try_from(number).ok());
        let bytes = |key: &str| status[key].as_str().and_then(from_base64).unwrap_or_default();
        Self {
            // For a program that was killed, shells report 128 plus the signal's number.
            status: number("signal").map_or_else(|| number("exitcode").unwrap_or_default(), |signal| 128 + signal),
            output: bytes("out-data"),
            errors: bytes("err-data"),
            is_cut: status["out-truncated"] == true || status["err-truncated"] == true,
        }
    }
}

/// Sends one request on a connection of its own, after skipping old data.
async fn converse(socket: &Path, number: u32, command: &str, arguments: Value) -> std::io::Result<Value> {
    let mut stream = BufReader::new(UnixStream::connect(socket).await?);
    let begin = json!({ "execute": "guest-sync-delimited", "arguments": { "id": number } });
    // The first byte ends an incomplete request of an earlier client.
    stream.write_all(&[&[SENTINEL], begin.to_string().as_bytes(), b"\n"].concat()).await?;
    let mut stream = stream.take(ANSWER_BYTES_MAX);
    loop {
        let mut skipped = Vec::new();
        stream.read_until(SENTINEL, &mut skipped).await?;
        if read(&mut stream).await?["return"] == number {
            break;
        }
    }
    let question = json!({ "execute": command, "arguments": arguments });
    stream.get_mut().write_all(format!("{question}\n").as_bytes()).await?;
    read(&mut stream).await
}

async fn read(stream: &mut tokio::io::Take<BufReader<UnixStream>>) -> std::io::Result<Value> {
    let mut line = Vec::new();
    if stream.read_until(b'\n', &mut line).await? == 0 {
        return Err(std::io::ErrorKind::UnexpectedEof.into());
    }
    Ok(serde_json::from_slice(&line)?)
}

#[cfg(test)]
mod tests {
    use tokio::net::UnixListener;

    use super::*;

    #[test]
    fn exec_result_uses_shell_exit_status_conventions() {
        let read = |status: Value| ExecResult::read(&status);
        let ended = read(json!({ "exited": true, "exitcode": 3, "out-data": "aGkK", "err-truncated": true }));
        assert_eq!(ended, ExecResult { status: 3, output: b"hi\n".to_vec(), errors: Vec::new(), is_cut: true });
        assert_eq!(read(json!({ "exited": true, "signal": 9 })).status, 137);
    }

    #[tokio::test]
    async fn stale_guest_agent_responses_are_skipped() {
        let folder = tempfile::tempdir().expect("a folder");
        let socket = folder.path().join("agent.sock");
        let listener = UnixListener::bind(&socket).expect("bound");
        let agent = async {
            let mut stream = BufReader::new(listener.accept().await.expect("a client").0);
            let mut line = String::new();
            stream.read_until(SENTINEL, &mut Vec::new()).await.expect("it begins anew");
            stream.read_line(&mut line).await.expect("a question");
            assert!(line.contains("guest-sync-delimited"), "{line}");
            let before = b"{\"return\": {\"pid\": 1}}\n\xff{\"return\": 6}\n";
            stream.write_all(before).await.expect("it reads");
            stream.write_all(b"\xff{\"return\": 7}\n").await.expect("it reads");
            line.clear();
            stream.read_line(&mut line).await.expect("a question");
            assert!(line.contains("guest-exec"), "{line}");
            stream.write_all(b"{\"return\": {\"pid\": 2}}\n").await.expect("it reads");
        };
        let (answer, ()) = tokio::join!(converse(&socket, 7, "guest-exec", json!({})), agent);
        assert_eq!(answer.expect("an answer")["return"]["pid"], 2);
    }
}
