//! `qemu-nbd`, which gives access to a disk over one connection, and the writing side of that connection.
//!
//! See <https://github.com/NetworkBlockDevice/nbd/blob/master/doc/proto.md> for the protocol. Only one request is sent at a time.

use std::{
    fs::File,
    io::{self, Write as _},
    os::{
        fd::{AsRawFd as _, OwnedFd},
        unix::net::{UnixListener, UnixStream as StdStream},
    },
    path::Path,
    time::Duration,
};

use acp_io_command::{Command, Output, Process};
use acp_io_daemon::new_uid;
use acp_wire_model::image::DiskFormat;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, Interest},
    net::UnixStream,
};

use crate::worker::{WorkerError, tool};

const PROGRAM: &str = "qemu-nbd";

/// Arguments of a server whose client only reads.
pub(crate) const READ: &[&str] = &["--read-only"];
/// Arguments of a server whose client writes. Zeros take no space.
pub(crate) const WRITE: &[&str] = &["--discard=unmap", "--detect-zeroes=unmap"];

/// Serves the disk of the first layer. Returns the process, which ends when the connection is closed, and the connection. `sockets` is a
/// directory that only this user can enter.
pub(crate) async fn serve(
    layers: Vec<(OwnedFd, DiskFormat)>,
    access: &[&str],
    sockets: &Path,
    limit: Duration,
) -> Result<(Process, UnixStream), WorkerError> {
    let failed = || WorkerError::io("connect to the server of a disk");
    let (listener, connection, closing) = connect(sockets).map_err(failed())?;
    let mut command = Command::new(PROGRAM).time_limit(limit).listen(listener.into());
    // The server keeps it open, so that it can send its replies.
    command.inherit(rustix::io::fcntl_dupfd_cloexec(closing, 4).map_err(|error| failed()(error.into()))?);
    // The server gets its socket as descriptor 3. A layer has that number if this process has closed it before.
    let moved = layers.into_iter().map(|(layer, format)| Ok((rustix::io::fcntl_dupfd_cloexec(layer, 4)?, format)));
    let disk = tool::chain_node(&mut command, moved.collect::<io::Result<Vec<_>>>().map_err(failed())?);
    let command = command.args(access.iter().copied()).arg(format!("json:{disk}"));
    let process = command.start().map_err(|error| tool::failed("opening the disk", error))?;
    // A server that has opened the disk greets its client. Otherwise it ends, and the connection with it.
    if connection.ready(Interest::READABLE).await.map_err(failed())?.is_read_closed() {
        let ended = process.finish().await.and_then(Output::success);
        ended.map_err(|error| tool::failed("opening the disk", error))?;
        return Err(WorkerError::Defect(format!("{PROGRAM} ended without a client")));
    }
    Ok((process, connection))
}

/// Creates a listening socket without a name, and its only two connections: that of the client, and one that ends the server.
///
/// The server ends only after a client that has completed the handshake. Otherwise it would keep its layers from being merged until its
/// time limit. It accepts the second connection when the first is closed, and finds a handshake and a request to disconnect there.
fn connect(sockets: &Path) -> io::Result<(UnixListener, UnixStream, StdStream)> {
    // The path of the directory could be too long for the name of a socket.
    let directory = File::open(sockets)?;
    let path = format!("/proc/self/fd/{}/{}", directory.as_raw_fd(), new_uid().simple());
    let listener = UnixListener::bind(&path)?;
    let (connection, closing) = (StdStream::connect(&path), StdStream::connect(&path));
    std::fs::remove_file(&path)?;
    let (connection, mut closing) = (connection?, closing?);
    closing.write_all(&[handshake(), request(NbdCommand::Disconnect, 0, 0)].concat())?;
    connection.set_nonblocking(true)?;
    Ok((listener, UnixStream::from_std(connection)?, closing))
}

/// Returns the client's part of the handshake, which selects the default export.
fn handshake() -> Vec<u8> {
    [&CLIENT_FLAGS.to_be_bytes()[..], b"IHAVEOPT", &OPTION_EXPORT_NAME.to_be_bytes(), &[0; 4]].concat()
}

/// Returns the header of a request.
fn request(command: NbdCommand, offset: u64, bytes: u32) -> Vec<u8> {
    let start = [REQUEST, command as u32].map(u32::to_be_bytes).concat();
    [&start[..], &[0; 8], &offset.to_be_bytes(), &bytes.to_be_bytes()].concat()
}

const CLIENT_FLAGS: u32 = 3;
const OPTION_EXPORT_NAME: u32 = 1;
const REQUEST: u32 = 0x2560_9513;
const REPLY: u32 = 0x6744_6698;

/// Maximum length of the zeros in a request. The field has 32 bits.
const ZEROS_MAX: u64 = 1 << 30;

/// Command of a request.
#[derive(Clone, Copy, Debug)]
enum NbdCommand {
    Write = 1,
    Disconnect = 2,
    Flush = 3,
    WriteZeros = 6,
}

/// A disk that is written over a connection.
#[derive(Debug)]
pub(crate) struct Disk(UnixStream);

impl Disk {
    /// Reads the greeting of the server, and selects its default export.
    pub(crate) async fn open(mut stream: UnixStream) -> io::Result<Self> {
        let mut greeting = [0; 18];
        stream.read_exact(&mut greeting).await?;
        if !greeting.starts_with(b"NBDMAGICIHAVEOPT") {
            return Err(io::Error::other("the server does not speak NBD"));
        }
        stream.write_all(&handshake()).await?;
        let mut size_and_flags = [0; 10];
        stream.read_exact(&mut size_and_flags).await?;
        Ok(Self(stream))
    }

    pub(crate) async fn write(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        let bytes = u32::try_from(data.len()).map_err(io::Error::other)?;
        self.ask(NbdCommand::Write, offset, bytes, data).await
    }

    pub(crate) async fn write_zeros(&mut self, mut offset: u64, mut bytes: u64) -> io::Result<()> {
        while bytes > 0 {
            let part = bytes.min(ZEROS_MAX);
            self.ask(NbdCommand::WriteZeros, offset, u32::try_from(part).map_err(io::Error::other)?, &[]).await?;
            (offset, bytes) = (offset + part, bytes - part);
        }
        Ok(())
    }

    /// Writes everything to the disk's file, and ends the server.
    pub(crate) async fn close(mut self) -> io::Result<()> {
        self.ask(NbdCommand::Flush, 0, 0, &[]).await?;
        self.send(NbdCommand::Disconnect, 0, 0, &[]).await
    }

    async fn ask(&mut self, deed: NbdCommand, offset: u64, bytes: u32, data: &[u8]) -> io::Result<()> {
        self.send(deed, offset, bytes, data).await?;
        if self.0.read_u32().await? != REPLY {
            return Err(io::Error::other("the server does not speak NBD"));
        }
        let error = self.0.read_i32().await?;
        let _handle = self.0.read_u64().await?;
        // The numbers are those of Linux.
        if error == 0 { Ok(()) } else { Err(io::Error::from_raw_os_error(error)) }
    }

    async fn send(&mut self, deed: NbdCommand, offset: u64, bytes: u32, data: &[u8]) -> io::Result<()> {
        self.0.write_all(&request(deed, offset, bytes)).await?;
        self.0.write_all(data).await
    }
}
