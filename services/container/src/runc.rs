//! Calls of `runc`, which starts the container and programs in it.

use std::{
    fs,
    io::{self, IoSliceMut},
    mem::MaybeUninit,
    os::{fd::OwnedFd, unix::net::UnixListener},
    process::{Command, Stdio},
    sync::atomic::{AtomicU32, Ordering},
};

use rustix::{
    net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg},
    process::Pid,
};

use crate::{
    children::{self, OrphanGuard},
    error::or_not,
    scratch::DIRECTORY,
};

/// Name of the only container of this process.
pub(crate) const NAME: &str = "container";

/// A process with its terminal.
#[derive(Debug)]
pub(crate) struct StartedProcess {
    pub(crate) pid: Pid,
    pub(crate) terminal: OwnedFd,
}

/// Number for the files of programs that are started at the same time.
static COUNT: AtomicU32 = AtomicU32::new(0);

/// Returns a call of `runc` in the directory of the container's configuration. Without a log file, `runc` prints errors
/// in plain text.
pub(crate) fn command() -> Command {
    let mut command = Command::new("runc");
    command.args(["--log", "/dev/null", "--root", "runc"]).current_dir(DIRECTORY);
    command
}

/// File in which `runc` writes the process id of the program. It does not exist if the program was not started.
#[derive(Debug)]
pub(crate) struct PidFile(String);

impl PidFile {
    pub(crate) fn new() -> Self {
        Self(format!("pid-{}", COUNT.fetch_add(1, Ordering::Relaxed)))
    }

    /// Returns its name in the working directory of `runc`.
    pub(crate) fn name(&self) -> &str {
        &self.0
    }

    /// Reads the file and removes it.
    pub(crate) fn take(&self) -> Option<Pid> {
        let path = format!("{DIRECTORY}/{}", self.0);
        let pid = fs::read_to_string(&path).ok()?;
        or_not(fs::remove_file(path));
        pid.trim().parse().ok().and_then(Pid::from_raw)
    }
}

/// Starts a process with a terminal. `verb` is `run` or `exec`, and `rest` contains the arguments after its options.
pub(crate) fn start(verb: &str, rest: &[String]) -> io::Result<StartedProcess> {
    let (socket, file) = (format!("terminal-{}", COUNT.fetch_add(1, Ordering::Relaxed)), PidFile::new());
    let listener = UnixListener::bind(format!("{DIRECTORY}/{socket}"))?;
    let mut command = command();
    command.args([verb, "--detach", "--console-socket", &socket, "--pid-file", file.name()]);
    command.args((verb == "exec").then_some("--tty")).args(rest);
    // `runc` ends and leaves the program to this process. It writes the pid to a file.
    let leaving = OrphanGuard::begin();
    let ran = run(command);
    fs::remove_file(format!("{DIRECTORY}/{socket}"))?;
    ran?;
    // `runc` has connected and sent the terminal by now.
    let terminal = receive(&listener)?;
    let pid = file.take().ok_or_else(|| io::Error::other("runc did not report a process id"))?;
    leaving.name(pid);
    Ok(StartedProcess { pid, terminal })
}

/// Runs a command to its end.
fn run(mut command: Command) -> io::Result<()> {
    command.stdin(Stdio::null());
    let (status, said) = children::run(command).map_err(missing)?;
    if status == 0 { Ok(()) } else { Err(io::Error::other(message(&said))) }
}

/// Deletes the container after its first process has ended.
pub(crate) fn forget() {
    // Errors are ignored. The remaining data is in memory and ends with this process, and the next start would report a
    // conflict.
    let mut command = command();
    command.args(["delete", "--force", NAME]);
    or_not(run(command));
}

/// Explains how to install a missing program.
pub(crate) fn missing(error: io::Error) -> io::Error {
    match error.kind() {
        io::ErrorKind::NotFound => io::Error::other("runc is not installed on this node: apt install runc"),
        _ => error,
    }
}

fn receive(listener: &UnixListener) -> io::Result<OwnedFd> {
    let (stream, _address) = listener.accept()?;
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let mut name = [0; 64];
    recvmsg(&stream, &mut [IoSliceMut::new(&mut name)], &mut control, RecvFlags::CMSG_CLOEXEC)?;
    let fds = control.drain().filter_map(|message| match message {
        RecvAncillaryMessage::ScmRights(fds) => Some(fds),
        _ => None,
    });
    fds.flatten().next().ok_or_else(|| io::Error::other("runc sent no terminal"))
}

/// Returns the last line of `runc`'s output.
fn message(said: &str) -> String {
    said.lines().last().unwrap_or("runc failed without a message").replace("unable to start container process: ", "")
}
