//! Starts the process of a unit with its own shim.

use std::{
    io::{self, Seek as _, Write as _},
    mem::MaybeUninit,
    os::{
        fd::{BorrowedFd, OwnedFd},
        unix::net::UnixStream as BlockingStream,
    },
    path::Path,
    process::{Child, Command, Stdio},
    time::Duration,
};

use rustix::{
    fs::{MemfdFlags, memfd_create},
    net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg},
};
use tokio::{io::AsyncReadExt as _, net::UnixStream, time::timeout};

use crate::{
    Process,
    launch::{DESCRIPTORS_MAX, Launch},
    record::{self, ExitRecord},
};

/// Time limit for a shim to start the program. The shim only needs a few system calls, but the host may be busy.
const SPAWN_LIMIT: Duration = Duration::from_secs(10);

/// The same limit if the shim mounts disks first. After a crash, the kernel replays their journals.
const MOUNT_LIMIT: Duration = Duration::from_secs(100);

/// Maximum size of a shim's report in bytes. The report has two lines.
const REPORT_BYTES_MAX: u64 = 4096;

/// The process of a unit could not be started. No process is left, except for those in its cgroup.
#[derive(Debug, thiserror::Error)]
pub enum SpawnError {
    /// There are more file descriptors than one message can carry.
    #[error("{0} file descriptors given; the maximum is {DESCRIPTORS_MAX}")]
    TooManyDescriptors(usize),
    /// The shim could not be started.
    #[error("cannot start {shim}")]
    Shim {
        /// Path of the shim.
        shim: String,
        /// Error of the operating system.
        source: io::Error,
    },
    /// The shim has ended, or has not responded, before it had started the program.
    #[error("its shim failed: {0}")]
    GaveUp(String),
    /// The program was started but has already ended, with this result. The shim does not write anything else.
    #[error("it ended immediately")]
    Ended(Option<ExitRecord>),
    /// The shim could not start the program, for this reason.
    #[error("{0}")]
    Refused(String),
}

/// A started unit.
#[derive(Debug)]
pub struct SpawnedUnit {
    /// Main process.
    pub main: Process,
    /// Shim, which is a child of this process.
    pub shim: Process,
}

/// Starts a shim and waits until it has started the program. The file descriptors become 3, 4, ... of the program.
///
/// `environment` is the environment of the shim. The environment of the program is in the launch description.
///
/// # Errors
/// The shim or the program could not be started.
pub async fn spawn(
    shim: &Path,
    environment: &[(String, String)],
    launch: &Launch,
    descriptors: &[BorrowedFd<'_>],
) -> Result<SpawnedUnit, SpawnError> {
    if descriptors.len() > DESCRIPTORS_MAX {
        return Err(SpawnError::TooManyDescriptors(descriptors.len()));
    }
    let failed = |source| SpawnError::Shim { shim: shim.display().to_string(), source };
    let (mut child, report) = start(shim, environment, launch, descriptors).map_err(failed)?;
    let limit = if launch.disks.is_empty() { SPAWN_LIMIT } else { MOUNT_LIMIT };
    let answer = match timeout(limit, read_report(report)).await {
        Ok(Ok(text)) => match interpret(&text) {
            Ok(started) => match started.open(&mut child, &launch.records).await {
                // The shim has ended and was already reaped.
                Err(SpawnError::Ended(ended)) => return Err(SpawnError::Ended(ended)),
                opened => opened,
            },
            Err(error) => Err(error),
        },
        Ok(Err(error)) => Err(SpawnError::GaveUp(error.to_string())),
        Err(_elapsed) => Err(SpawnError::GaveUp(format!("the program did not run within {} s", limit.as_secs()))),
    };
    if answer.is_err() {
        abandon(&mut child).await;
    }
    answer
}

fn start(
    shim: &Path,
    environment: &[(String, String)],
    launch: &Launch,
    descriptors: &[BorrowedFd<'_>],
) -> io::Result<(Child, BlockingStream)> {
    record::clear(&launch.records)?;
    let (ours, theirs) = BlockingStream::pair()?;
    send_descriptors(&ours, descriptors)?;
    let mut command = Command::new(shim);
    command.args(["run", &launch.unit]).env_clear().envs(environment.iter().cloned()).current_dir("/");
    command.stdin(Stdio::from(description(launch)?)).stdout(Stdio::from(OwnedFd::from(theirs)));
    Ok((command.spawn()?, ours))
}

/// Creates an anonymous file with the description, positioned at its start.
fn description(launch: &Launch) -> io::Result<OwnedFd> {
    let mut file = std::fs::File::from(memfd_create("acp-launch", MemfdFlags::CLOEXEC)?);
    file.write_all(&launch.encode())?;
    file.rewind()?;
    Ok(file.into())
}

/// Sends one byte with the file descriptors. They wait in the socket until the process of the program receives them.
fn send_descriptors(socket: &BlockingStream, descriptors: &[BorrowedFd<'_>]) -> io::Result<()> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(DESCRIPTORS_MAX))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if !descriptors.is_empty() {
        control.push(SendAncillaryMessage::ScmRights(descriptors));
    }
    sendmsg(socket, &[io::IoSlice::new(&[0])], &mut control, SendFlags::NOSIGNAL)?;
    Ok(())
}

/// Reads the reports of the shim and of the process that becomes the program. They end when the program is running,
/// because the socket closes on exec, or when both processes have ended.
async fn read_report(report: BlockingStream) -> io::Result<String> {
    report.set_nonblocking(true)?;
    let mut text = String::new();
    UnixStream::from_std(report)?.take(REPORT_BYTES_MAX).read_to_string(&mut text).await?;
    Ok(text)
}

/// Report of a shim after the program was started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Report {
    pid: u32,
    start: u64,
    shim_pid: u32,
    shim_start: u64,
}

/// Parses `started PID START SHIM_PID SHIM_START` and `failed SENTENCE`.
fn interpret(text: &str) -> Result<Report, SpawnError> {
    if let Some(sentence) = text.lines().find_map(|line| line.strip_prefix("failed ")) {
        return Err(SpawnError::Refused(sentence.to_owned()));
    }
    let started = text.lines().find_map(|line| line.strip_prefix("started ")).and_then(|line| {
        let mut fields = line.split(' ');
        let pid = fields.next()?.parse().ok()?;
        let start = fields.next()?.parse().ok()?;
        let shim_pid = fields.next()?.parse().ok()?;
        let shim_start = fields.next()?.parse().ok()?;
        Some(Report { pid, start, shim_pid, shim_start })
    });
    started.ok_or_else(|| SpawnError::GaveUp(format!("it reported {text:?}; see also the log of the framework")))
}

impl Report {
    /// Opens both processes. If the program has already ended, waits until the shim has ended too, because then its
    /// record exists.
    async fn open(self, child: &mut Child, records: &Path) -> Result<SpawnedUnit, SpawnError> {
        let lost = |error: io::Error| SpawnError::GaveUp(format!("process {} cannot be watched: {error}", self.pid));
        acp_io_failpoint::point("framework.start.shim-started").map_err(|injected| lost(injected.into()))?;
        let main = Process::open(self.pid, self.start).map_err(lost)?;
        let shim = Process::open(self.shim_pid, self.shim_start).map_err(lost)?;
        if let (Some(main), Some(shim)) = (main, shim) {
            return Ok(SpawnedUnit { main, shim });
        }
        wait(child).await;
        Err(SpawnError::Ended(ExitRecord::read(records)))
    }
}

/// Kills a shim that has not started its program, and reaps it.
async fn abandon(child: &mut Child) {
    if let Err(error) = child.kill() {
        tracing::debug!(%error, "the shim had already ended");
    }
    wait(child).await;
}

/// Waits until a shim without further work ends, and reaps it.
async fn wait(child: &mut Child) {
    let deadline = tokio::time::Instant::now() + SPAWN_LIMIT;
    while matches!(child.try_wait(), Ok(None)) && tokio::time::Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_shim_reports() {
        let report = interpret("started 7 70 6 60\n").expect("well-formed");
        assert_eq!(report, Report { pid: 7, start: 70, shim_pid: 6, shim_start: 60 });
        let refused = interpret("started 7 70 6 60\nfailed cannot run /x: no such file\n").expect_err("it says so");
        assert_eq!(refused.to_string(), "cannot run /x: no such file");
        assert!(matches!(interpret(""), Err(SpawnError::GaveUp(_))));
        assert!(matches!(interpret("started 7"), Err(SpawnError::GaveUp(_))));
    }
}
