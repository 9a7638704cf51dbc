//! Requests to a disk.

use std::{
    io::{self, Read as _, Write as _},
    os::{fd::OwnedFd, unix::net::UnixStream},
    time::Duration,
};

use acp_base::Mutex;

use crate::{
    NbdError,
    handshake::{self, Export, HAS_FLUSH, HAS_WRITE_ZEROES, take},
};

pub(crate) const REQUEST_MAGIC: u32 = 0x2560_9513;
pub(crate) const REPLY_MAGIC: u32 = 0x6744_6698;

/// Maximum size of the data in one request. Every server must support 32 MiB; smaller requests keep its memory use low.
pub const REQUEST_BYTES_MAX: usize = 4 << 20;

/// Maximum length of zeros in one request. QEMU supports less than 2 GiB.
const ZEROS_BYTES_MAX: u64 = 1 << 30;

#[derive(Clone, Copy)]
enum Command {
    Read = 0,
    Write = 1,
    Disconnect = 2,
    Flush = 3,
    WriteZeroes = 6,
}

/// A disk that another process serves. Threads can share it; their requests are executed one after the other.
#[derive(Debug)]
pub struct Client {
    export: Export,
    connection: Mutex<Connection>,
}

#[derive(Debug)]
struct Connection {
    /// `None` after an error.
    stream: Option<UnixStream>,
    /// Number of the last request. The server repeats it in its reply.
    number: u64,
}

impl Client {
    /// Performs the handshake on a connected socket. Each later read and write of the socket fails after `silence`.
    ///
    /// # Errors
    /// If the peer is no NBD server, rejects the connection, or does not answer in time.
    pub fn new(socket: OwnedFd, silence: Duration) -> Result<Self, NbdError> {
        Self::with_handshake(socket, silence, |stream| handshake::select(stream, ""))
    }

    /// Like [`Client::new`], for a socket that was given to [`request_default_disk`](crate::request_default_disk).
    ///
    /// # Errors
    /// See [`Client::new`].
    pub fn after_request(socket: OwnedFd, silence: Duration) -> Result<Self, NbdError> {
        Self::with_handshake(socket, silence, |stream| {
            handshake::read_greeting(stream)?;
            handshake::read_replies(stream)
        })
    }

    fn with_handshake(
        socket: OwnedFd,
        silence: Duration,
        handshake: fn(&UnixStream) -> Result<Export, NbdError>,
    ) -> Result<Self, NbdError> {
        let stream = UnixStream::from(socket);
        stream.set_nonblocking(false)?;
        stream.set_read_timeout(Some(silence))?;
        stream.set_write_timeout(Some(silence))?;
        let export = handshake(&stream)?;
        Ok(Self { export, connection: Mutex::new(Connection { stream: Some(stream), number: 0 }) })
    }

    /// Returns the size of the disk in bytes.
    pub const fn size_bytes(&self) -> u64 {
        self.export.size_bytes
    }

    /// Reads from this position until the buffer is full.
    ///
    /// # Errors
    /// If any part of it cannot be read.
    pub fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<(), NbdError> {
        self.check_end(offset, buffer.len() as u64)?;
        for (part, at) in buffer.chunks_mut(REQUEST_BYTES_MAX).zip((offset..).step_by(REQUEST_BYTES_MAX)) {
            self.exchange(Command::Read, at, length(part)?, &[], part)?;
        }
        Ok(())
    }

    /// Writes data at this position. It is durable only after [`Client::flush`].
    ///
    /// # Errors
    /// If any part of it cannot be written.
    pub fn write(&self, offset: u64, data: &[u8]) -> Result<(), NbdError> {
        self.check_end(offset, data.len() as u64)?;
        for (part, at) in data.chunks(REQUEST_BYTES_MAX).zip((offset..).step_by(REQUEST_BYTES_MAX)) {
            self.exchange(Command::Write, at, length(part)?, part, &mut [])?;
        }
        Ok(())
    }

    /// Makes a part of the disk read as zeros. The server may free its space.
    ///
    /// # Errors
    /// If any part of it cannot be written.
    pub fn write_zeroes(&self, offset: u64, bytes: u64) -> Result<(), NbdError> {
        self.check_end(offset, bytes)?;
        let (mut at, end) = (offset, offset + bytes);
        while at < end {
            let is_supported = self.export.flags & HAS_WRITE_ZEROES != 0;
            let most = if is_supported { ZEROS_BYTES_MAX } else { REQUEST_BYTES_MAX as u64 };
            let count = (end - at).min(most);
            if is_supported {
                self.exchange(Command::WriteZeroes, at, as_u32(count)?, &[], &mut [])?;
            } else {
                self.write(at, &vec![0; usize::try_from(count).map_err(io::Error::other)?])?;
            }
            at += count;
        }
        Ok(())
    }

    /// Waits until all written data is durable.
    ///
    /// # Errors
    /// If the server cannot guarantee that.
    pub fn flush(&self) -> Result<(), NbdError> {
        match self.export.flags & HAS_FLUSH {
            0 => Ok(()),
            _ => self.exchange(Command::Flush, 0, 0, &[], &mut []),
        }
    }

    fn check_end(&self, offset: u64, bytes: u64) -> Result<(), NbdError> {
        let (end, size_bytes) = (offset.saturating_add(bytes), self.size_bytes());
        if end <= size_bytes { Ok(()) } else { Err(NbdError::BeyondEnd { offset, end, size_bytes }) }
    }

    fn exchange(
        &self,
        command: Command,
        offset: u64,
        bytes: u32,
        data: &[u8],
        buffer: &mut [u8],
    ) -> Result<(), NbdError> {
        let mut connection = self.connection.lock();
        // The stream returns to its place only if the request was answered completely.
        let stream = connection.stream.take().ok_or(NbdError::Closed)?;
        connection.number += 1;
        let number = connection.number;
        (&stream).write_all(&request(command, number, offset, bytes))?;
        (&stream).write_all(data)?;
        if u32::from_be_bytes(take(&stream)?) != REPLY_MAGIC {
            return Err(NbdError::Protocol("no reply to a request"));
        }
        let error = i32::from_be_bytes(take(&stream)?);
        if u64::from_be_bytes(take(&stream)?) != number {
            return Err(NbdError::Protocol("a reply to another request"));
        }
        if error == 0 {
            (&stream).read_exact(buffer)?;
        }
        connection.stream = Some(stream);
        // The protocol uses the error numbers of Linux.
        if error == 0 { Ok(()) } else { Err(NbdError::Disk { offset, source: io::Error::from_raw_os_error(error) }) }
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        let connection = self.connection.get_mut();
        if let Some(mut stream) = connection.stream.take() {
            // A server that does not receive this notices that the connection is closed.
            drop(stream.write_all(&request(Command::Disconnect, connection.number + 1, 0, 0)));
        }
    }
}

fn request(command: Command, number: u64, offset: u64, bytes: u32) -> [u8; 28] {
    let mut request = [0; 28];
    request[..4].copy_from_slice(&REQUEST_MAGIC.to_be_bytes());
    // Two bytes of flags, which are not used, and two bytes for the command.
    request[6..8].copy_from_slice(&(command as u16).to_be_bytes());
    request[8..16].copy_from_slice(&number.to_be_bytes());
    request[16..24].copy_from_slice(&offset.to_be_bytes());
    request[24..].copy_from_slice(&bytes.to_be_bytes());
    request
}

fn length(part: &[u8]) -> Result<u32, NbdError> {
    as_u32(part.len() as u64)
}

fn as_u32(bytes: u64) -> Result<u32, NbdError> {
    Ok(u32::try_from(bytes).map_err(io::Error::other)?)
}
