//! Records the first result of reading from a link's stream.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::watch,
};

use crate::{CertificateRejection, LinkError};

/// Result of the first read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FirstRead {
    /// There was no result yet.
    Nothing,
    /// The peer has sent data, so it has accepted this node.
    Words,
    /// The peer has closed the connection. Contains the reason, if the peer has rejected this node and sent one.
    End(Option<CertificateRejection>),
}

/// Stream that reports the result of its first read.
pub(crate) struct FirstReadStream<S> {
    stream: S,
    first: watch::Sender<FirstRead>,
}

impl<S> FirstReadStream<S> {
    pub(crate) fn new(stream: S) -> (Self, watch::Receiver<FirstRead>) {
        let (first, seen) = watch::channel(FirstRead::Nothing);
        (Self { stream, first }, seen)
    }

    fn note(&self, read: Result<usize, &io::Error>) {
        let seen = match read {
            Ok(0) => FirstRead::End(None),
            Ok(_) => FirstRead::Words,
            Err(error) => match LinkError::of_ended(error) {
                LinkError::Unwelcome(unwelcome) => FirstRead::End(Some(unwelcome)),
                _ => FirstRead::End(None),
            },
        };
        self.first.send_if_modified(|first| {
            let is_first = *first == FirstRead::Nothing;
            if is_first {
                *first = seen;
            }
            is_first
        });
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for FirstReadStream<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(cx, buffer);
        if let Poll::Ready(read) = &read
            && !self.first.is_closed()
        {
            let count = buffer.filled().len() - before;
            self.note(read.as_ref().map(|()| count));
        }
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for FirstReadStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}
