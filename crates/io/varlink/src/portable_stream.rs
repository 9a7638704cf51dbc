//! The stream of a client on macOS or Windows. It is connected to the client's own transport, and passes no descriptors.

use std::{
    io,
    mem::MaybeUninit,
    net::Shutdown,
    path::Path,
    pin::Pin,
    task::{Context, Poll, ready},
};

use acp_io_platform::{BorrowedFd, OwnedFd, Socket};
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};

/// A connected socket. `stream.rs` describes the methods.
#[derive(Debug)]
pub(crate) struct Stream(Socket);

impl Stream {
    pub(crate) fn new(socket: OwnedFd) -> io::Result<Self> {
        Socket::from_std(socket.into()).map(Self)
    }

    pub(crate) fn connect(_path: &Path) -> io::Result<Self> {
        Err(io::Error::new(io::ErrorKind::Unsupported, "nodes run only on Linux"))
    }

    pub(crate) async fn readable(&self) -> io::Result<()> {
        self.0.readable().await
    }

    pub(crate) async fn spoken(&self) {
        drop(self.0.async_io(Interest::READABLE, || self.peek()).await);
    }

    pub(crate) fn is_silent(&self) -> bool {
        self.peek().is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
    }

    pub(crate) fn is_over(&self) -> bool {
        !self.is_silent() && self.peek().unwrap_or(0) == 0
    }

    fn peek(&self) -> io::Result<usize> {
        SockRef::from(&self.0).peek(&mut [MaybeUninit::uninit()])
    }

    pub(crate) fn try_receive(&self, room: &mut [u8]) -> io::Result<(usize, Vec<OwnedFd>)> {
        self.0.try_read(room).map(|count| (count, Vec::new()))
    }

    pub(crate) fn poll_send(
        &self,
        context: &mut Context<'_>,
        bytes: &[u8],
        fds: &[BorrowedFd<'_>],
    ) -> Poll<io::Result<usize>> {
        if !fds.is_empty() {
            return Poll::Ready(Err(io::Error::other("only a node can pass open files")));
        }
        loop {
            ready!(self.0.poll_write_ready(context))?;
            match self.0.try_write(bytes) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                sent => return Poll::Ready(sent),
            }
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_send(context, bytes, &[])
    }

    fn poll_flush(self: Pin<&mut Self>, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(SockRef::from(&self.0).shutdown(Shutdown::Write))
    }
}
