//! Stream with a write timeout, and a graceful close that gives the client time to read the response.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Instant, Sleep},
};

/// Time for which the rest of a rejected request is read after the response. If the socket were closed with unread
/// data, the kernel would reset the connection and discard the response.
pub const LINGER: Duration = Duration::from_secs(1);
/// Maximum amount of data that is read then, in bytes.
const LINGER_BYTES_MAX: usize = 1024 * 1024;

/// Stream that fails if nothing can be written for too long. When it is closed, it waits for the client to read the
/// rest.
#[derive(Debug)]
pub struct WriteTimeoutStream<S> {
    stream: S,
    patience: Duration,
    stalled: Pin<Box<Sleep>>,
    is_stalled: bool,
    /// Number of bytes read since the write side was closed.
    lingered: Option<usize>,
}

impl<S> WriteTimeoutStream<S> {
    pub fn new(stream: S, patience: Duration) -> Self {
        Self { stream, patience, stalled: Box::pin(tokio::time::sleep(patience)), is_stalled: false, lingered: None }
    }

    /// Turns a write that makes no progress for too long into an error.
    fn check_stall<T>(&mut self, written: Poll<io::Result<T>>, context: &mut Context<'_>) -> Poll<io::Result<T>> {
        if written.is_ready() {
            self.is_stalled = false;
            return written;
        }
        if !self.is_stalled {
            self.is_stalled = true;
            let until = Instant::now() + self.patience;
            self.stalled.as_mut().reset(until);
        }
        self.stalled.as_mut().poll(context).map(|()| Err(io::Error::from(io::ErrorKind::TimedOut)))
    }
}

impl<S: AsyncRead + Unpin> WriteTimeoutStream<S> {
    /// Discards incoming data until the client has closed its side, or the time or size limit is reached.
    fn linger(&mut self, context: &mut Context<'_>, mut taken: usize) -> Poll<()> {
        let mut scratch = [0; 4096];
        loop {
            let mut buffer = ReadBuf::new(&mut scratch);
            match Pin::new(&mut self.stream).poll_read(context, &mut buffer) {
                Poll::Ready(Ok(())) if !buffer.filled().is_empty() && taken < LINGER_BYTES_MAX => {
                    taken += buffer.filled().len();
                    self.lingered = Some(taken);
                }
                Poll::Ready(_over) => return Poll::Ready(()),
                Poll::Pending => return self.stalled.as_mut().poll(context),
            }
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for WriteTimeoutStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for WriteTimeoutStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.check_stall(written, context)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let written = Pin::new(&mut self.stream).poll_flush(context);
        self.check_stall(written, context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let taken = match self.lingered {
            Some(taken) => taken,
            None => {
                let closed = Pin::new(&mut self.stream).poll_shutdown(context);
                std::task::ready!(self.check_stall(closed, context))?;
                let until = Instant::now() + LINGER;
                self.stalled.as_mut().reset(until);
                *self.lingered.insert(0)
            }
        };
        self.linger(context, taken).map(Ok)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(context, slices);
        self.check_stall(written, context)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}
