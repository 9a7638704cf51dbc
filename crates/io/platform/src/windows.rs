//! Windows. `unix.rs` describes the items. Sockets are loopback connections, and files have the access rights of their directory.

use std::{
    fs::{self, DirBuilder, File, Metadata, OpenOptions},
    io::{self, Read as _},
    net::{Ipv4Addr, TcpListener},
    os::windows::{
        fs::FileExt as _,
        io::{AsHandle as _, AsRawHandle as _, AsSocket},
    },
    path::Path,
    process::{Command, ExitStatus},
    time::Duration,
};
pub use std::{
    net::TcpStream as BlockingSocket,
    os::windows::io::{BorrowedSocket as BorrowedFd, OwnedSocket as OwnedFd},
};

pub use tokio::net::TcpStream as Socket;
use tokio::{
    io::AsyncWriteExt as _,
    signal::windows::{CtrlC, ctrl_c},
    time::{Interval, interval},
};
use windows_sys::Win32::System::Console::{self as console, GetConsoleMode, SetConsoleMode};

/// Interval at which the size of the console is checked. Its changes cause no signal.
const RESIZE_PAUSE: Duration = Duration::from_millis(500);

pub fn blocking_pair() -> io::Result<(BlockingSocket, BlockingSocket)> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let near = BlockingSocket::connect(listener.local_addr()?)?;
    let (far, peer) = listener.accept()?;
    if peer != near.local_addr()? {
        return Err(io::Error::other("another program has connected to a private socket"));
    }
    near.set_nodelay(true).and_then(|()| far.set_nodelay(true)).map(|()| (near, far))
}

/// Data that arrives at a closed socket would reset the connection, and the other end would lose what it has not read.
pub async fn close(mut socket: Socket) {
    drop(socket.shutdown().await);
    drop(tokio::io::copy(&mut socket, &mut tokio::io::sink()).await);
}

pub fn descriptor(_file: File) -> Option<OwnedFd> {
    None
}

pub fn open_plain(path: &Path) -> io::Result<File> {
    File::open(path)
}

pub fn is_private(_file: &Metadata) -> bool {
    true
}

pub fn set_mode(_file: &File, _mode: u32) -> io::Result<()> {
    Ok(())
}

pub fn sync_directory(_directory: &Path) -> io::Result<()> {
    Ok(())
}

pub fn rename_new(from: &Path, to: &Path) -> io::Result<()> {
    fs::hard_link(from, to).and_then(|()| fs::remove_file(from))
}

pub fn is_root() -> bool {
    false
}

pub fn host_name() -> String {
    std::env::var("COMPUTERNAME").unwrap_or_default()
}

/// Waits for the other program, which gets Ctrl-C.
pub fn hand_over(command: &mut Command) -> io::Result<ExitStatus> {
    let _ignored = ctrl_c()?;
    command.status()
}

pub fn exit_code(status: ExitStatus) -> u8 {
    status.code().and_then(|code| code.try_into().ok()).unwrap_or(u8::MAX)
}

pub fn unbuffered_output() -> io::Result<File> {
    io::stdout().as_handle().try_clone_to_owned().map(File::from)
}

pub fn read_input(buffer: &mut [u8]) -> io::Result<usize> {
    io::stdin().read(buffer)
}

pub trait AsFd: AsSocket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.as_socket()
    }
}

impl<T: AsSocket> AsFd for T {}

pub trait DirBuilderExt {
    fn mode(&mut self, _mode: u32) -> &mut Self {
        self
    }
}

impl DirBuilderExt for DirBuilder {}

pub trait OpenOptionsExt {
    fn mode(&mut self, _mode: u32) -> &mut Self {
        self
    }
}

impl OpenOptionsExt for OpenOptions {}

/// Gives the values that Docker uses for files from Windows.
pub trait MetadataExt {
    fn mode(&self) -> u32 {
        0o755
    }

    fn uid(&self) -> u32 {
        0
    }

    fn gid(&self) -> u32 {
        0
    }
}

impl MetadataExt for Metadata {}

pub trait FileExt {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;
    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;
    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
}

impl FileExt for File {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.seek_read(buffer, offset)
    }

    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        repeat(buffer.len(), |done| self.seek_read(&mut buffer[done..], offset + done as u64))
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        repeat(bytes.len(), |done| self.seek_write(&bytes[done..], offset + done as u64))
    }
}

fn repeat(length: usize, mut step: impl FnMut(usize) -> io::Result<usize>) -> io::Result<()> {
    let mut done = 0;
    while done < length {
        match step(done)? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            count => done += count,
        }
    }
    Ok(())
}

/// The modes of the console's input and output. Redirected output has none.
#[derive(Clone, Debug)]
pub struct TerminalMode(u32, Option<u32>);

#[expect(unsafe_code, reason = "calls of Windows")]
impl TerminalMode {
    pub fn current() -> io::Result<Self> {
        let read = |handle| {
            let mut mode = 0;
            // SAFETY: the call checks the handle, and writes one number.
            check(unsafe { GetConsoleMode(handle, &raw mut mode) }).map(|()| mode)
        };
        Ok(Self(read(io::stdin().as_raw_handle())?, read(io::stdout().as_raw_handle()).ok()))
    }

    #[must_use]
    pub fn raw(self) -> Self {
        let editing = console::ENABLE_ECHO_INPUT | console::ENABLE_LINE_INPUT | console::ENABLE_PROCESSED_INPUT;
        let output = self.1.map(|mode| mode | console::ENABLE_VIRTUAL_TERMINAL_PROCESSING);
        Self(self.0 & !editing | console::ENABLE_VIRTUAL_TERMINAL_INPUT, output)
    }

    pub fn apply(&self) -> io::Result<()> {
        // SAFETY: the call checks the handle and the mode.
        let write = |handle, mode| check(unsafe { SetConsoleMode(handle, mode) });
        write(io::stdin().as_raw_handle(), self.0)?;
        self.1.map_or(Ok(()), |mode| write(io::stdout().as_raw_handle(), mode))
    }
}

fn check(result: i32) -> io::Result<()> {
    if result == 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

#[derive(Debug)]
pub enum Signals {
    Interrupt(CtrlC),
    Resize(Interval),
}

impl Signals {
    pub fn interrupt() -> io::Result<Self> {
        ctrl_c().map(Self::Interrupt)
    }

    pub fn interrupt_or_terminate() -> io::Result<Self> {
        Self::interrupt()
    }

    pub fn ending() -> io::Result<Self> {
        Self::interrupt()
    }

    pub fn resize() -> io::Result<Self> {
        Ok(Self::Resize(interval(RESIZE_PAUSE)))
    }

    pub async fn next(&mut self) -> &'static str {
        match self {
            Self::Interrupt(signal) => signal.recv().await.map_or("the console", |()| "Ctrl-C"),
            Self::Resize(ticks) => {
                ticks.tick().await;
                "time"
            }
        }
    }
}
