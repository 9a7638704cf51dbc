//! A connection after an upgrade.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::stream::Stream;

/// Stream of raw bytes in both directions. It starts with the bytes that the peer sent before the reply to the upgrade.
#[derive(Debug)]
pub struct UpgradedStream {
    early: Vec<u8>,
    taken: usize,
    stream: Stream,
}

impl UpgradedStream {
    pub(crate) fn new(early: Vec<u8>, stream: Stream) -> Self {
        Self { early, taken: 0, stream }
    }

    /// Returns the bytes that were received but not read yet, and the socket, which is non-blocking.
    #[cfg(target_os = "linux")]
    pub fn into_parts(mut self) -> (Vec<u8>, std::os::fd::OwnedFd) {
        (self.early.split_off(self.taken), self.stream.into_socket())
    }

    /// Registers the socket with the runtime of the current thread.
    ///
    /// # Errors
    /// The runtime has no resources for it.
    #[cfg(target_os = "linux")]
    pub fn register_here(self) -> io::Result<Self> {
        let (early, socket) = self.into_parts();
        Ok(Self::new(early, Stream::new(socket)?))
    }
}

impl AsyncRead for UpgradedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.taken == self.early.len() {
            return Pin::new(&mut self.stream).poll_read(context, buffer);
        }
        let rest = &self.early[self.taken..];
        let count = rest.len().min(buffer.remaining());
        buffer.put_slice(&rest[..count]);
        self.taken += count;
        if self.taken == self.early.len() {
            self.early = Vec::new();
            self.taken = 0;
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for UpgradedStream {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
