//! Calls of `runc`, which starts further programs in the container. Podman would need a third of a second for each.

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
    paths::DIRECTORY,
};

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
    let mut command = Command::new("/acp-container");
    command.args(["runtime", "--log", "/dev/null"]).current_dir(DIRECTORY);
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

/// Starts a process with a terminal. `rest` contains the arguments after the options of `runc exec`.
pub(crate) fn start(rest: &[String]) -> io::Result<StartedProcess> {
    let (socket, file) = (format!("terminal-{}", COUNT.fetch_add(1, Ordering::Relaxed)), PidFile::new());
    let listener = UnixListener::bind(format!("{DIRECTORY}/{socket}"))?;
    let mut command = command();
    command.args(["exec", "--tty", "--detach", "--console-socket", &socket, "--pid-file", file.name()]);
    command.args(rest);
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
    let (status, said) = children::run(command)?;
    if status == 0 { Ok(()) } else { Err(io::Error::other(message(&said))) }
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
