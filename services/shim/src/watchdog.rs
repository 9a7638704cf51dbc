//! Watchdog for the guarded program (`sd_notify(3)`, `WATCHDOG=1`).
//!
//! Other messages of the program are forwarded to the init system that has started the guard, which may wait for
//! `READY=1`. Programs that never send a sign of life are not monitored. The guard decides what to do with a silent
//! program.

use std::{
    env, io,
    os::{
        fd::{AsFd, BorrowedFd, OwnedFd},
        unix::net::UnixDatagram,
    },
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use acp_io_supervised_process::{Notification, bind_notify, receive_notification};

/// Maximum silence of a running program. It sends three signs of life in this time. A host that is too busy for all of
/// them has been blocked for longer than a restart of the framework takes.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(10);

/// Time that the init system waits longer than the guard, so that the guard is the one that ends a late program.
const GUARD_MARGIN: Duration = Duration::from_secs(10);

/// Mode of the socket. Only the program writes to it, as the same user.
const SOCKET_MODE: u32 = 0o600;

/// Watchdog for consecutive runs of a program.
#[derive(Debug)]
pub(crate) struct Watchdog {
    socket: OwnedFd,
    path: PathBuf,
    /// Last sign of life in the current run.
    last: Option<Instant>,
    /// Whether the program has become ready in the current run.
    is_ready: bool,
    /// Time at which the program last asked for more time to stop, and that time.
    extension: Option<(Instant, Duration)>,
}

impl Watchdog {
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        let socket = bind_notify(path, SOCKET_MODE)?;
        Ok(Self { socket, path: path.to_owned(), last: None, is_ready: false, extension: None })
    }

    /// Prepares the command for a new run.
    pub(crate) fn begin(&mut self, command: &mut Command) {
        self.forget();
        self.is_ready = false;
        command.env("NOTIFY_SOCKET", &self.path).env("WATCHDOG_USEC", SILENCE_MAX.as_micros().to_string());
    }

    /// Reads all messages. Those of other processes are ignored.
    pub(crate) fn listen(&mut self, program: u32) {
        loop {
            match receive_notification(&self.socket) {
                Ok(Some(said)) if said.pid == program => self.take(&said),
                Ok(_other) => {}
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_nothing_more) => return,
            }
        }
    }

    fn take(&mut self, said: &Notification) {
        if said.watchdog {
            self.last = Some(Instant::now());
        }
        if said.ready && !std::mem::replace(&mut self.is_ready, true) {
            // The empty status clears the reason why an earlier run has failed.
            pass_on("READY=1\nSTATUS=");
        }
        if let Some(status) = said.status.as_ref().filter(|_status| !said.watchdog) {
            pass_on(&format!("STATUS={status}"));
        }
        if let Some(time) = said.extension {
            self.extension = Some((Instant::now(), time));
            pass_on(&format!("EXTEND_TIMEOUT_USEC={}", time.saturating_add(GUARD_MARGIN).as_micros()));
        }
    }

    /// Returns the rest of the time to stop that the program has last asked for.
    pub(crate) fn extension_left(&self) -> Duration {
        self.extension.map_or(Duration::ZERO, |(since, time)| time.saturating_sub(since.elapsed()))
    }

    /// Stops the monitoring, because the program has ended or is about to end.
    pub(crate) fn forget(&mut self) {
        self.last = None;
    }

    /// Creates the socket again if it was deleted. In that case the silence means nothing, and the time starts again.
    pub(crate) fn restore_socket(&mut self) -> io::Result<bool> {
        if self.path.exists() {
            return Ok(false);
        }
        self.socket = bind_notify(&self.path, SOCKET_MODE)?;
        self.last = Some(Instant::now());
        Ok(true)
    }

    /// Returns the remaining time until the program counts as frozen, or `None` before its first sign of life.
    pub(crate) fn patience(&self) -> Option<Duration> {
        self.last.map(|last| SILENCE_MAX.saturating_sub(last.elapsed()))
    }
}

impl AsFd for Watchdog {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

/// Sends a message to the init system that has started the guard, if it listens.
fn pass_on(words: &str) {
    let Some(socket) = env::var_os("NOTIFY_SOCKET") else { return };
    drop(UnixDatagram::unbound().and_then(|sender| sender.send_to(words.as_bytes(), &socket)));
}
