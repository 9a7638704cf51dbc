//! `acp-shim respawn`: keeps the framework running.

use std::{
    ffi::OsString,
    io::{self, PipeReader, Read as _},
    os::{fd::AsFd as _, unix::process::CommandExt as _},
    path::Path,
    process::{Command, ExitCode, Stdio},
    time::{Duration, Instant},
};

use acp_io_supervised_process::{close_on_exec, guard::VARIABLE};
use nix::sys::{signal::Signal, signalfd::SignalFd};
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    io::ioctl_fionbio,
    process::{Pid, getppid, kill_process, set_child_subreaper, set_parent_process_death_signal},
};

use crate::{
    log::Log,
    say,
    signals::{self, End},
    watchdog::{SILENCE_MAX, Watchdog},
};

/// Pauses before a restart; see the crate's documentation.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// Runtime after which the next pause is [`PAUSE_MIN`] again.
const GOOD_LIFE: Duration = Duration::from_secs(10);

/// Time limit for the program to end after SIGTERM. The framework waits 2 minutes for the hypervisor, and then stops all
/// units in several stages. It extends this limit while guests are within their stop times.
const STOP_LIMIT: Duration = Duration::from_secs(260);

/// Size at which the log file is rotated, and number of rotated files: the same as the default for units.
const LOG_BYTES_MAX: u64 = 8 << 20;
const LOG_FILES: u32 = 4;

const CHUNK_BYTES: usize = 4096;

/// Runs the program until it has ended permanently, or this process should end.
pub(crate) fn run(log: Option<&Path>, notify: Option<&Path>, program: &[OsString]) -> Result<ExitCode, String> {
    let prepare = || -> io::Result<SignalFd> {
        close_on_exec()?;
        set_child_subreaper(Some(rustix::process::getpid()))?;
        signals::open(&[Signal::SIGCHLD, Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP])
    };
    let signals = prepare().map_err(|error| format!("cannot set up: {error}"))?;
    let log = log.map(|path| Log::new(path, LOG_BYTES_MAX, LOG_FILES));
    let pulse =
        notify.map(Watchdog::open).transpose().map_err(|error| format!("cannot listen to the program: {error}"))?;
    let guard = Guard { log, output: None, pulse, signals, is_ending: None, is_renewing: false };
    guard.run(program).map_err(|error| format!("cannot guard {}: {error}", program[0].to_string_lossy()))
}

/// Becomes the guarded program, which is killed if the guard ends. Returns only after a failure, with the reason.
pub(crate) fn exec_guarded(program: &[OsString]) -> String {
    let prepared = set_parent_process_death_signal(Some(rustix::process::Signal::KILL)).map_err(io::Error::from);
    let prepared = prepared.and_then(|()| signals::unblock());
    if let Err(error) = prepared {
        return format!("cannot bind the program to its guard: {error}");
    }
    // The guard may have ended before this was set.
    if std::env::var_os(VARIABLE).is_none_or(|pid| getppid().is_none_or(|parent| pid != *parent.to_string())) {
        return "the guard has ended".to_owned();
    }
    let error = Command::new(&program[0]).args(&program[1..]).exec();
    format!("cannot run {}: {error}", program[0].to_string_lossy())
}

/// Executes this process's own program again, in its current version on disk. Returns only after a failure.
fn reexec() -> io::Error {
    let mut words = std::env::args_os();
    let Some(program) = words.next() else {
        return io::Error::other("this process was started without a program name");
    };
    Command::new(program).args(words).exec()
}

/// Request received as a signal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SignalRequest {
    Nothing,
    /// SIGTERM, SIGINT: end the program, then this process.
    End,
    /// SIGHUP: restart the program and this process with their current versions on disk.
    Renew,
}

#[derive(Debug)]
struct Guard {
    /// `None`: the program writes to the output of the guard.
    log: Option<Log>,
    output: Option<PipeReader>,
    /// `None`: the program is not monitored by a watchdog.
    pulse: Option<Watchdog>,
    signals: SignalFd,
    /// Time at which this process was asked to end.
    is_ending: Option<Instant>,
    /// Whether the program was killed to start a newer version.
    is_renewing: bool,
}

impl Guard {
    fn run(mut self, program: &[OsString]) -> io::Result<ExitCode> {
        let mut pause = PAUSE_MIN;
        loop {
            let start = Instant::now();
            let pid = self.spawn(program)?;
            let end = self.watch(pid)?;
            let done = match end {
                End::Status(status @ (0 | 64 | 78)) => u8::try_from(status).ok(),
                End::Status(_) | End::Signal(_) => self.is_ending.map(|_since| 0),
            };
            if let Some(status) = done {
                return Ok(ExitCode::from(status));
            }
            if std::mem::take(&mut self.is_renewing) {
                self.renew();
                continue;
            }
            if start.elapsed() >= GOOD_LIFE {
                pause = PAUSE_MIN;
            }
            say(&format!(
                "{} has ended ({end:?}); restarting it in {} ms",
                program[0].to_string_lossy(),
                pause.as_millis()
            ));
            match self.rest(pause)? {
                SignalRequest::End => return Ok(ExitCode::SUCCESS),
                SignalRequest::Renew => self.renew(),
                SignalRequest::Nothing => {}
            }
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    /// Executes the new version of the guard under the same pid, which then starts the new program. Returns only after
    /// a failure. In that case, this guard continues.
    fn renew(&mut self) {
        self.copy();
        say("restarting this guard and its program with the versions on disk");
        let error = reexec();
        say(&format!("cannot execute the guard on disk, continuing with the current one: {error}"));
    }

    fn spawn(&mut self, program: &[OsString]) -> io::Result<u32> {
        let mut command = Command::new("/proc/self/exe");
        command.arg("guarded").args(program).env(VARIABLE, std::process::id().to_string()).stdin(Stdio::null());
        if self.log.is_some() {
            let (output, writer) = io::pipe()?;
            ioctl_fionbio(&output, true)?;
            command.stdout(writer.try_clone()?).stderr(writer);
            self.output = Some(output);
        }
        if let Some(pulse) = &mut self.pulse {
            pulse.begin(&mut command);
        }
        command.spawn().map(|child| child.id())
    }

    /// Waits for the end of the program. Forwards the request to end.
    fn watch(&mut self, pid: u32) -> io::Result<End> {
        let process =
            i32::try_from(pid).ok().and_then(Pid::from_raw).ok_or_else(|| io::Error::other("no process id"))?;
        loop {
            let extension = self.pulse.as_ref().map_or(Duration::ZERO, Watchdog::extension_left);
            let left = self.is_ending.map(|since| STOP_LIMIT.saturating_sub(since.elapsed()).max(extension));
            if left == Some(Duration::ZERO) {
                kill_process(process, rustix::process::Signal::KILL)?;
            }
            let limit = left.map(|left| left.max(PAUSE_MIN));
            let patience = self.pulse.as_ref().and_then(Watchdog::patience).map(|patience| patience.max(PAUSE_MIN));
            let told = self.wait([limit, patience].into_iter().flatten().min())?;
            self.end_if_silent(pid, process)?;
            let end = signals::reap(pid);
            self.copy();
            if let Some(end) = end {
                if let Some(pulse) = &mut self.pulse {
                    // Reads the program's last messages.
                    pulse.listen(pid);
                }
                return Ok(end);
            }
            match told {
                SignalRequest::End => {
                    self.is_ending = Some(Instant::now());
                    kill_process(process, rustix::process::Signal::TERM)?;
                }
                // The next process adopts all units, as after any other end.
                SignalRequest::Renew if self.is_ending.is_none() => {
                    self.is_renewing = true;
                    kill_process(process, rustix::process::Signal::KILL)?;
                }
                SignalRequest::Renew | SignalRequest::Nothing => {}
            }
        }
    }

    /// Kills a program that has not sent a sign of life in time. Its end is then handled like any other.
    fn end_if_silent(&mut self, pid: u32, process: Pid) -> io::Result<()> {
        let Some(pulse) = &mut self.pulse else { return Ok(()) };
        pulse.listen(pid);
        if pulse.patience() == Some(Duration::ZERO) {
            if pulse.restore_socket()? {
                say("the socket for heartbeats was deleted; creating it again");
                return Ok(());
            }
            say(&format!("process {pid} has sent no heartbeat for {} s; killing it", SILENCE_MAX.as_secs()));
            pulse.forget();
            kill_process(process, rustix::process::Signal::KILL)?;
        }
        Ok(())
    }

    /// Waits for the pause, or until a signal arrives.
    fn rest(&mut self, pause: Duration) -> io::Result<SignalRequest> {
        let end = Instant::now() + pause;
        while Instant::now() < end {
            let told = self.wait(Some(end.saturating_duration_since(Instant::now())))?;
            if told != SignalRequest::Nothing {
                return Ok(told);
            }
            signals::reap(0);
            self.copy();
            if let Some(pulse) = &mut self.pulse {
                // Discards messages of the ended program.
                pulse.listen(0);
            }
        }
        Ok(SignalRequest::Nothing)
    }

    /// Waits for output or a signal. Returns the request of the signals.
    fn wait(&self, limit: Option<Duration>) -> io::Result<SignalRequest> {
        let mut fds = vec![PollFd::from_borrowed_fd(self.signals.as_fd(), PollFlags::IN)];
        fds.extend(self.output.as_ref().map(|output| PollFd::new(output, PollFlags::IN)));
        fds.extend(self.pulse.as_ref().map(|pulse| PollFd::new(pulse, PollFlags::IN)));
        let limit = limit.and_then(|limit| Timespec::try_from(limit).ok());
        match poll(&mut fds, limit.as_ref()) {
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
        let came = signals::drain(&self.signals);
        let is_any = |wanted: &[Signal]| came.iter().any(|signal| wanted.contains(signal));
        Ok(if is_any(&[Signal::SIGTERM, Signal::SIGINT]) {
            SignalRequest::End
        } else if is_any(&[Signal::SIGHUP]) {
            SignalRequest::Renew
        } else {
            SignalRequest::Nothing
        })
    }

    fn copy(&mut self) {
        let mut chunk = [0_u8; CHUNK_BYTES];
        while let (Some(output), Some(log)) = (&mut self.output, &mut self.log) {
            match output.read(&mut chunk) {
                Ok(0) => self.output = None,
                Ok(bytes) => log.write(&chunk[..bytes]),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                Err(_broken) => self.output = None,
            }
        }
    }
}
