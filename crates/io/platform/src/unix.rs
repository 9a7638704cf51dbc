//! Linux and macOS.

use std::{
    fs::{File, Metadata, Permissions},
    io,
    os::unix::{
        fs::PermissionsExt as _,
        process::{CommandExt as _, ExitStatusExt as _},
    },
    path::Path,
    process::{Command, ExitStatus},
};
pub use std::{
    os::fd::{AsFd, BorrowedFd, OwnedFd},
    os::unix::{
        fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt},
        net::UnixStream as BlockingSocket,
    },
};

use rustix::{
    fs::{Mode, OFlags},
    io::Errno,
    termios::{OptionalActions, Termios, tcgetattr, tcsetattr},
};
pub use tokio::net::UnixStream as Socket;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Creates two connected sockets.
pub fn blocking_pair() -> io::Result<(BlockingSocket, BlockingSocket)> {
    BlockingSocket::pair()
}

/// Closes a socket. The other end can still read what was written to it.
#[expect(clippy::unused_async, reason = "Windows has to wait")]
pub async fn close(socket: Socket) {
    drop(socket);
}

/// Converts a file to a descriptor for another process, if the system can pass them.
pub fn descriptor(file: File) -> Option<OwnedFd> {
    Some(file.into())
}

/// Opens a file for reading. Does not follow a symbolic link, and does not wait for the writer of a pipe.
pub fn open_plain(path: &Path) -> io::Result<File> {
    match rustix::fs::open(path, OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty())
    {
        Err(Errno::LOOP) => Err(io::Error::other("it is a symbolic link")),
        opened => Ok(opened?.into()),
    }
}

/// Returns whether a file belongs to this user, and no other user has access to it.
pub fn is_private(file: &Metadata) -> bool {
    file.uid() == rustix::process::geteuid().as_raw() && file.mode() & 0o077 == 0
}

/// Sets the permission bits of a file.
pub fn set_mode(file: &File, mode: u32) -> io::Result<()> {
    file.set_permissions(Permissions::from_mode(mode))
}

/// Writes the names in a directory to disk.
pub fn sync_directory(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

/// Renames a file. Fails with `AlreadyExists` if the new name exists.
pub fn rename_new(from: &Path, to: &Path) -> io::Result<()> {
    use rustix::fs::{CWD, RenameFlags, renameat_with};
    Ok(renameat_with(CWD, from, CWD, to, RenameFlags::NOREPLACE)?)
}

/// Returns whether this program runs as root.
pub fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// Returns the name of this machine.
pub fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Replaces this program with another one. Returns only an error.
pub fn hand_over(command: &mut Command) -> io::Result<ExitStatus> {
    Err(command.exec())
}

/// Returns an exit status as a shell reports it.
pub fn exit_code(status: ExitStatus) -> u8 {
    u8::try_from(status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or_default())).unwrap_or(u8::MAX)
}

/// Returns standard output without a buffer.
pub fn unbuffered_output() -> io::Result<File> {
    io::stdout().as_fd().try_clone_to_owned().map(File::from)
}

/// Reads from standard input without a buffer. A terminal that was hung up has no more input.
pub fn read_input(buffer: &mut [u8]) -> io::Result<usize> {
    match rustix::io::retry_on_intr(|| rustix::io::read(io::stdin(), &mut *buffer)) {
        Err(Errno::IO) => Ok(0),
        read => Ok(read?),
    }
}

/// The settings of the terminal of standard input.
#[derive(Clone, Debug)]
pub struct TerminalMode(Termios);

impl TerminalMode {
    /// Reads the settings.
    pub fn current() -> io::Result<Self> {
        Ok(Self(tcgetattr(io::stdin())?))
    }

    /// Returns these settings in raw mode.
    #[must_use]
    pub fn raw(mut self) -> Self {
        self.0.make_raw();
        self
    }

    /// Gives the terminal these settings.
    pub fn apply(&self) -> io::Result<()> {
        Ok(tcsetattr(io::stdin(), OptionalActions::Drain, &self.0)?)
    }
}

/// Signals that no longer have their usual effect, for the rest of the program.
#[derive(Debug)]
pub struct Signals(Vec<(&'static str, Signal)>);

impl Signals {
    /// Catches Ctrl-C.
    pub fn interrupt() -> io::Result<Self> {
        Ok(Self(vec![("SIGINT", signal(SignalKind::interrupt())?)]))
    }

    /// Catches Ctrl-C, and the request to end.
    pub fn interrupt_or_terminate() -> io::Result<Self> {
        Self::interrupt()?.and("SIGTERM", SignalKind::terminate())
    }

    /// Catches all usual ways to end a program.
    pub fn ending() -> io::Result<Self> {
        Self::interrupt_or_terminate()?.and("SIGHUP", SignalKind::hangup())?.and("SIGQUIT", SignalKind::quit())
    }

    /// Catches the hints that the terminal may have another size.
    pub fn resize() -> io::Result<Self> {
        Self(Vec::new()).and("SIGWINCH", SignalKind::window_change())
    }

    fn and(mut self, name: &'static str, kind: SignalKind) -> io::Result<Self> {
        self.0.push((name, signal(kind)?));
        Ok(self)
    }

    /// Waits for the next signal, and returns its name. Cancel-safe.
    pub async fn next(&mut self) -> &'static str {
        std::future::poll_fn(|context| {
            let name = self.0.iter_mut().find_map(|(name, one)| one.poll_recv(context).is_ready().then_some(*name));
            name.map_or(std::task::Poll::Pending, std::task::Poll::Ready)
        })
        .await
    }
}
