//! Configures and runs a tool.

use std::{
    ffi::OsString,
    io,
    os::fd::{AsFd, AsRawFd, OwnedFd, RawFd},
    path::PathBuf,
    process::Stdio,
    time::Duration,
};

use rustix::{
    fs::{MemfdFlags, memfd_create},
    process::{Pid, Signal, getpid, getppid, set_parent_process_death_signal},
};
use tokio::time::Instant;

use crate::{Output, Process, ProcessError, output::Lines};

/// Search path for programs without a slash in their name: the directories of the distribution, whatever the `PATH` of
/// the daemon is.
pub const ENVIRONMENT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Default time limit of a tool. Usual calls take milliseconds, and the deadline of a caller is 30 s.
pub const TIME_LIMIT: Duration = Duration::from_secs(20);

/// Default limit for the standard output of a tool, in bytes. A ruleset or the description of an image has a few KiB.
pub const STDOUT_BYTES_MAX: usize = 4 << 20;

/// Passes a listening socket to a tool as systemd does: as descriptor 3, with two variables. A shell does this, because
/// one of them is the process ID of the tool.
const LISTEN: &str = r#"exec 3<&0 </dev/null; LISTEN_PID=$$ LISTEN_FDS=1 exec "$0" "$@""#;

/// Descriptor of that socket.
const LISTEN_FD: RawFd = 3;

/// A tool to be run.
#[derive(Debug)]
pub struct Command {
    program: OsString,
    arguments: Vec<OsString>,
    environment: Vec<(OsString, OsString)>,
    directory: Option<PathBuf>,
    stdin: Option<Vec<u8>>,
    inherited: Vec<OwnedFd>,
    listener: Option<OwnedFd>,
    time_limit: Duration,
    stdout_bytes_max: usize,
    logs_errors: bool,
}

impl Command {
    /// Creates a command for this program. A name is searched in [`ENVIRONMENT_PATH`], a path is used directly.
    pub fn new(program: impl Into<OsString>) -> Self {
        Self {
            program: program.into(),
            arguments: Vec::new(),
            environment: Vec::new(),
            directory: None,
            stdin: None,
            inherited: Vec::new(),
            listener: None,
            time_limit: TIME_LIMIT,
            stdout_bytes_max: STDOUT_BYTES_MAX,
            logs_errors: false,
        }
    }

    /// Adds an argument.
    #[must_use]
    pub fn arg(mut self, argument: impl Into<OsString>) -> Self {
        self.arguments.push(argument.into());
        self
    }

    /// Adds arguments.
    #[must_use]
    pub fn args<A: Into<OsString>>(mut self, arguments: impl IntoIterator<Item = A>) -> Self {
        self.arguments.extend(arguments.into_iter().map(Into::into));
        self
    }

    /// Adds a variable to the clean environment.
    #[must_use]
    pub fn env(mut self, key: impl Into<OsString>, value: impl Into<OsString>) -> Self {
        self.environment.push((key.into(), value.into()));
        self
    }

    /// Sets the working directory.
    #[must_use]
    pub fn directory(mut self, directory: impl Into<PathBuf>) -> Self {
        self.directory = Some(directory.into());
        self
    }

    /// Sets the standard input. By default, it is empty.
    #[must_use]
    pub fn stdin(mut self, bytes: impl Into<Vec<u8>>) -> Self {
        self.stdin = Some(bytes.into());
        self
    }

    /// Passes a file descriptor to the tool, and returns its number (`/proc/self/fd/<number>`). Other processes that
    /// are started at the same time do not inherit it.
    pub fn inherit(&mut self, descriptor: OwnedFd) -> RawFd {
        let number = descriptor.as_raw_fd();
        self.inherited.push(descriptor);
        number
    }

    /// Passes a listening socket, on which the tool accepts connections (systemd's socket activation). The tool then has
    /// no standard input.
    #[must_use]
    pub fn listen(mut self, socket: OwnedFd) -> Self {
        self.listener = Some(socket);
        self
    }

    /// Writes the standard error of the tool directly to that of the caller. It is then not part of the output.
    #[must_use]
    pub const fn log_errors(mut self) -> Self {
        self.logs_errors = true;
        self
    }

    /// Kills the tool after this time.
    #[must_use]
    pub fn time_limit(mut self, limit: Duration) -> Self {
        self.time_limit = limit;
        self
    }

    /// Kills the tool if it writes more than this to its standard output. The limit does not apply to
    /// [`Command::run_lines`] and [`Process::read`].
    #[must_use]
    pub fn stdout_bytes_max(mut self, bytes_max: usize) -> Self {
        self.stdout_bytes_max = bytes_max;
        self
    }

    /// Runs the tool until it ends, successfully or not.
    pub async fn run(self) -> Result<Output, ProcessError> {
        let bytes_max = self.stdout_bytes_max;
        let mut process = self.start()?;
        let mut stdout = Vec::new();
        let mut chunk = vec![0; 16 << 10];
        loop {
            let count = process.read(&mut chunk).await?;
            if count == 0 {
                break;
            }
            if stdout.len() + count > bytes_max {
                return Err(ProcessError::TooMuchOutput { program: process.program().to_owned(), bytes_max });
            }
            stdout.extend_from_slice(&chunk[..count]);
        }
        let output = process.finish().await?;
        Ok(Output { stdout, ..output })
    }

    /// Runs the tool until it ends. Fails if the tool fails.
    pub async fn run_ok(self) -> Result<Output, ProcessError> {
        self.run().await?.success()
    }

    /// Runs the tool until it ends, and passes each line of its standard output to `on_line` immediately, as for
    /// `qemu-img convert -p`. Lines end with a line feed or a carriage return. The returned output does not contain the
    /// standard output.
    pub async fn run_lines(self, mut on_line: impl FnMut(&str) + Send) -> Result<Output, ProcessError> {
        let mut process = self.start()?;
        let mut lines = Lines::default();
        let mut chunk = vec![0; 4 << 10];
        loop {
            let count = process.read(&mut chunk).await?;
            if count == 0 {
                break;
            }
            lines.push(&chunk[..count], &mut on_line);
        }
        lines.flush(&mut on_line);
        process.finish().await
    }

    /// Starts the tool. Read its standard output with [`Process::read`]. Call this on a thread of the async runtime:
    /// the kernel kills the tool when the thread that has started it ends, and threads for blocking work end when they
    /// are idle.
    pub fn start(self) -> Result<Process, ProcessError> {
        let program = self.program.to_string_lossy().into_owned();
        let deadline = Instant::now() + self.time_limit;
        let limit = self.time_limit;
        match self.spawn() {
            Ok(child) => Ok(Process::new(program, child, deadline, limit)),
            Err(source) if source.kind() == io::ErrorKind::NotFound => Err(ProcessError::NotInstalled { program }),
            Err(source) => Err(ProcessError::Start { program, source }),
        }
    }

    fn spawn(mut self) -> io::Result<tokio::process::Child> {
        let stdin = match self.listener.take() {
            Some(_) if self.inherited.iter().any(|descriptor| descriptor.as_raw_fd() == LISTEN_FD) => {
                return Err(io::Error::other("descriptor 3 is inherited already"));
            }
            Some(socket) => {
                let program = std::mem::replace(&mut self.program, "sh".into());
                self.arguments.splice(0..0, ["-c".into(), LISTEN.into(), program]);
                socket.into()
            }
            None => self.stdin.map_or_else(|| Ok(Stdio::null()), |bytes| stdin_file(&bytes))?,
        };
        let mut command = tokio::process::Command::new(&self.program);
        command
            .args(&self.arguments)
            .env_clear()
            .env("PATH", ENVIRONMENT_PATH)
            .env("LC_ALL", "C")
            .envs(self.environment)
            .stdin(stdin)
            .stdout(Stdio::piped())
            .stderr(if self.logs_errors { Stdio::inherit() } else { Stdio::piped() })
            .process_group(0)
            .kill_on_drop(true);
        if let Some(directory) = &self.directory {
            command.current_dir(directory);
        }
        let parent = getpid();
        let inherited = self.inherited;
        #[expect(unsafe_code, reason = "the standard library has no safe way to act between fork and exec")]
        // SAFETY: the closure runs in the child between fork and exec. It only makes the system calls fcntl, prctl and
        // getppid through rustix, and neither allocates memory nor takes a lock.
        unsafe {
            command.pre_exec(move || prepare_child(parent, &inherited));
        }
        command.spawn()
    }
}

/// Makes the kernel kill the child when its parent ends, and lets it keep the inherited descriptors. The kernel
/// monitors the thread that has forked. The threads of the async runtime exist as long as the process.
fn prepare_child(parent: Pid, inherited: &[OwnedFd]) -> io::Result<()> {
    set_parent_process_death_signal(Some(Signal::KILL))?;
    if getppid() != Some(parent) {
        return Err(io::Error::from(rustix::io::Errno::CHILD));
    }
    for descriptor in inherited {
        rustix::io::fcntl_setfd(descriptor.as_fd(), rustix::io::FdFlags::empty())?;
    }
    Ok(())
}

/// Creates an in-memory file with these bytes. Unlike a pipe, it does not need to be filled while the output of the
/// tool is read.
fn stdin_file(bytes: &[u8]) -> io::Result<Stdio> {
    use io::{Seek, Write};
    let mut file = std::fs::File::from(memfd_create("stdin", MemfdFlags::CLOEXEC)?);
    file.write_all(bytes)?;
    file.rewind()?;
    Ok(file.into())
}
