//! Splits a connected socket into a reader and a writer.

use std::{io, path::Path, sync::Arc};

use acp_io_platform::OwnedFd;

use crate::{Account, Purpose, Reader, Writer, stream::Stream};

/// Process at the other end of a socket, as reported by the kernel.
#[cfg(target_os = "linux")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Peer {
    /// User ID when the connection was opened.
    pub uid: u32,
    /// Process ID when the connection was opened; 0 if the process is in another PID namespace.
    pub pid: u32,
}

#[cfg(target_os = "linux")]
impl Peer {
    /// Returns the process at the other end of this socket.
    pub fn of(socket: &impl std::os::fd::AsFd) -> io::Result<Self> {
        use nix::sys::socket::{getsockopt, sockopt::PeerCredentials};
        let credentials = getsockopt(socket, PeerCredentials)?;
        Ok(Self { uid: credentials.uid(), pid: u32::try_from(credentials.pid()).unwrap_or(0) })
    }
}

/// Splits a connected non-blocking socket. The reader rejects messages larger than `message_bytes_max`. If there is an
/// account, memory beyond a few KiB counts towards it.
///
/// # Errors
/// The socket cannot be registered with the runtime.
pub fn split(socket: OwnedFd, message_bytes_max: usize, account: Option<Arc<Account>>) -> io::Result<(Reader, Writer)> {
    Ok(halves(Stream::new(socket)?, message_bytes_max, account))
}

/// Connects to the socket at `path`. The reader rejects messages larger than `message_bytes_max`.
///
/// # Errors
/// Errors of `connect`: `WouldBlock` if too many connections are waiting. An error if the socket cannot be registered
/// with the runtime.
pub fn connect(path: &Path, message_bytes_max: usize) -> io::Result<(Reader, Writer)> {
    Ok(halves(Stream::connect(path)?, message_bytes_max, None))
}

fn halves(stream: Stream, message_bytes_max: usize, account: Option<Arc<Account>>) -> (Reader, Writer) {
    let stream = Arc::new(stream);
    let receiving = MemoryUse::new(account.clone(), Purpose::Receiving);
    let sending = MemoryUse::new(account, Purpose::Sending);
    (Reader::new(Arc::clone(&stream), message_bytes_max, receiving), Writer::new(stream, sending))
}

/// Memory use of one half of a connection. Changes are reported to the account.
#[derive(Debug)]
pub(crate) struct MemoryUse {
    account: Option<Arc<Account>>,
    purpose: Purpose,
    bytes: usize,
}

impl MemoryUse {
    fn new(account: Option<Arc<Account>>, purpose: Purpose) -> Self {
        Self { account, purpose, bytes: 0 }
    }

    /// Sets the memory use in bytes.
    pub(crate) fn set(&mut self, bytes: usize) {
        if bytes != self.bytes {
            self.bytes = bytes;
            if let Some(account) = &self.account {
                account.hold(self.purpose, bytes);
            }
        }
    }
}
