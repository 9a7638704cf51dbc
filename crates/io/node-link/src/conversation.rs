//! A conversation: provides an HTTP/2 stream like a socket.

use std::{
    fmt, io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::{Buf as _, Bytes};
use http_body::{Body, Frame};
use hyper::body::Incoming;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::{OwnedSemaphorePermit, mpsc},
};
use tokio_util::sync::PollSender;

use crate::limits::{CHUNK_BYTES, CHUNKS_MAX};

/// Stream of bytes in both directions. `shutdown` ends it normally. Dropping it earlier interrupts it, which is an
/// error for the other side.
pub struct Conversation {
    incoming: Incoming,
    read: Bytes,
    outgoing: PollSender<BodyItem>,
    answer: serde_json::Value,
    /// Reserved place in the link's limit of conversations.
    _place: Option<OwnedSemaphorePermit>,
}

impl fmt::Debug for Conversation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Conversation")
    }
}

/// Item that a conversation passes to its link.
#[derive(Debug)]
pub(crate) enum BodyItem {
    Bytes(Bytes),
    /// The normal end of the stream.
    End,
}

/// Sending direction of a conversation, used by the link.
#[derive(Debug)]
pub(crate) struct OutgoingBody(mpsc::Receiver<BodyItem>);

/// Creates both ends of a sending direction.
pub(crate) fn outgoing() -> (PollSender<BodyItem>, OutgoingBody) {
    let (sender, receiver) = mpsc::channel(CHUNKS_MAX);
    (PollSender::new(sender), OutgoingBody(receiver))
}

impl OutgoingBody {
    /// Creates a direction that has already ended.
    pub(crate) fn ended() -> Self {
        let (sender, receiver) = mpsc::channel(1);
        // The channel has space for one item.
        drop(sender.try_send(BodyItem::End));
        Self(receiver)
    }
}

impl Body for OutgoingBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        Poll::Ready(match ready!(self.0.poll_recv(cx)) {
            Some(BodyItem::Bytes(bytes)) => Some(Ok(Frame::data(bytes))),
            Some(BodyItem::End) => None,
            None => Some(Err(cut_off())),
        })
    }
}

fn cut_off() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionReset, "the connection was interrupted")
}

impl Conversation {
    pub(crate) fn new(
        incoming: Incoming,
        outgoing: PollSender<BodyItem>,
        place: Option<OwnedSemaphorePermit>,
        answer: serde_json::Value,
    ) -> Self {
        Self { incoming, read: Bytes::new(), outgoing, answer, _place: place }
    }

    /// Returns whether the conversation is open and the other side has not sent anything. Does not wait.
    pub fn is_silent(&mut self) -> bool {
        let mut context = Context::from_waker(std::task::Waker::noop());
        let incoming = Pin::new(&mut self.incoming).poll_frame(&mut context);
        self.read.is_empty() && incoming.is_pending() && !self.outgoing.is_closed()
    }

    /// Returns the answer of the side that has accepted the conversation; null on that side itself.
    pub const fn answer(&self) -> &serde_json::Value {
        &self.answer
    }
}

impl AsyncRead for Conversation {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        while self.read.is_empty() {
            match ready!(Pin::new(&mut self.incoming).poll_frame(cx)) {
                None => return Poll::Ready(Ok(())),
                // Ignore trailers.
                Some(Ok(frame)) => self.read = frame.into_data().unwrap_or_default(),
                Some(Err(error)) => return Poll::Ready(Err(io::Error::new(io::ErrorKind::ConnectionReset, error))),
            }
        }
        let count = self.read.len().min(buffer.remaining());
        buffer.put_slice(&self.read[..count]);
        self.read.advance(count);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Conversation {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let chunk = &bytes[..bytes.len().min(CHUNK_BYTES)];
        ready!(self.outgoing.poll_reserve(cx)).map_err(|_gone| cut_off())?;
        self.outgoing.send_item(BodyItem::Bytes(Bytes::copy_from_slice(chunk))).map_err(|_gone| cut_off())?;
        Poll::Ready(Ok(chunk.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // Nothing is buffered here. The link sends all data immediately.
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.outgoing.is_closed() {
            return Poll::Ready(Ok(()));
        }
        ready!(self.outgoing.poll_reserve(cx)).map_err(|_gone| cut_off())?;
        self.outgoing.send_item(BodyItem::End).map_err(|_gone| cut_off())?;
        self.outgoing.close();
        Poll::Ready(Ok(()))
    }
}
