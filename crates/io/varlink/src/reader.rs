//! Receiving half of a connection.

use std::{io, sync::Arc, time::Duration};

use acp_io_platform::OwnedFd;
use tokio::time::{Instant, timeout_at};

use crate::{
    IncomingCall, IncomingReply, UpgradedStream, Writer,
    frames::{DESCRIPTORS_MAX, Frames, Overflow},
    socket::MemoryUse,
    stream::Stream,
};

/// Time limit for the rest of a message after its first bytes have arrived. ACP's own programs write messages at once.
/// Slower messages only use memory.
const MESSAGE_TIME_MAX: Duration = Duration::from_secs(10);

/// No further message can be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The peer has closed the connection between two messages or within one.
    #[error("the connection was closed")]
    Closed,
    /// A message is larger than this limit in bytes.
    #[error("a message is larger than {0} bytes")]
    TooLarge(usize),
    /// A message has more file descriptors than the kernel passes at once.
    #[error("a message had more than {DESCRIPTORS_MAX} file descriptors")]
    TooManyDescriptors,
    /// The rest of a message has not arrived within the time limit.
    #[error("a message was not completed within {} s", MESSAGE_TIME_MAX.as_secs())]
    TooSlow,
    /// A message is not valid JSON, or not a valid call or reply. The following messages can still be read.
    #[error("a message cannot be read: {0}")]
    Malformed(String),
    /// The socket has failed.
    #[error("the connection failed")]
    Io(#[source] io::Error),
}

impl From<Overflow> for ReadError {
    fn from(overflow: Overflow) -> Self {
        match overflow {
            Overflow::Bytes(max) => Self::TooLarge(max),
            Overflow::Descriptors => Self::TooManyDescriptors,
        }
    }
}

impl From<io::Error> for ReadError {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::ConnectionReset { Self::Closed } else { Self::Io(error) }
    }
}

/// Receives messages.
#[derive(Debug)]
pub struct Reader {
    stream: Arc<Stream>,
    frames: Frames,
    /// Time at which the first bytes of the current message arrived.
    begun: Option<Instant>,
    held: MemoryUse,
}

impl Reader {
    pub(crate) fn new(stream: Arc<Stream>, message_bytes_max: usize, held: MemoryUse) -> Self {
        Self { stream, frames: Frames::new(message_bytes_max), begun: None, held }
    }

    /// Returns the next call with its file descriptors. Cancel-safe.
    pub async fn call(&mut self) -> Result<(IncomingCall, Vec<OwnedFd>), ReadError> {
        self.message(IncomingCall::decode).await
    }

    /// Returns the next reply with its file descriptors. Cancel-safe.
    pub async fn reply(&mut self) -> Result<(IncomingReply, Vec<OwnedFd>), ReadError> {
        self.message(IncomingReply::decode).await
    }

    /// Returns when a complete message is available. Cancel-safe.
    pub async fn arrival(&mut self) -> Result<(), ReadError> {
        while !self.frames.has_message() {
            self.receive().await?;
        }
        Ok(())
    }

    /// Returns whether a complete message is available.
    pub fn has_message(&mut self) -> bool {
        self.frames.has_message()
    }

    async fn message<T>(
        &mut self,
        decode: impl FnOnce(&[u8]) -> Result<T, String>,
    ) -> Result<(T, Vec<OwnedFd>), ReadError> {
        let (range, descriptors) = loop {
            match self.frames.take() {
                Some(message) => break message,
                None => self.receive().await?,
            }
        };
        let decoded = decode(self.frames.bytes(range)).map_err(ReadError::Malformed);
        self.frames.settle();
        self.begun = None;
        self.held.set(self.frames.held());
        Ok((decoded?, descriptors))
    }

    /// Waits for data and receives it.
    async fn receive(&mut self) -> Result<(), ReadError> {
        while !self.try_receive()? {
            if !self.frames.is_midway() {
                self.stream.readable().await?;
                continue;
            }
            let begun = *self.begun.get_or_insert_with(Instant::now);
            match timeout_at(begun + MESSAGE_TIME_MAX, self.stream.readable()).await {
                Ok(readable) => readable?,
                Err(_elapsed) => return Err(ReadError::TooSlow),
            }
        }
        Ok(())
    }

    /// Receives available data. Returns whether there was any.
    fn try_receive(&mut self) -> Result<bool, ReadError> {
        match self.stream.try_receive(self.frames.room()?) {
            Ok((0, _none)) => Err(ReadError::Closed),
            Ok((count, descriptors)) => {
                let arrived = self.frames.arrived(count, descriptors);
                self.held.set(self.frames.held());
                arrived.map(|()| true).map_err(ReadError::from)
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns when the peer has closed the connection or has sent something unexpected.
    pub async fn closed(&self) {
        self.stream.spoken().await;
    }

    /// Returns when the peer has closed the connection. If the peer has sent further data, it counts as connected.
    /// Cancel-safe.
    pub async fn hung_up(&self) {
        self.stream.spoken().await;
        if !self.stream.is_over() {
            std::future::pending().await
        }
    }

    /// Returns whether the connection is open and no data has arrived, so that it can be used for a call. Does not
    /// wait.
    pub fn is_idle(&mut self) -> bool {
        !self.frames.has_message() && !self.frames.is_midway() && self.stream.is_silent()
    }

    /// Converts the connection to a stream of raw bytes. It starts with bytes that have already arrived.
    ///
    /// # Panics
    /// If the writer belongs to another connection.
    pub fn into_upgraded(self, writer: Writer) -> UpgradedStream {
        drop(writer);
        let stream = Arc::into_inner(self.stream).expect("reader and writer were the only owners");
        UpgradedStream::new(self.frames.into_rest(), stream)
    }
}
