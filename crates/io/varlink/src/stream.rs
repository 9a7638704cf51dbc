//! A connected Unix socket that notifies its task when data arrives, and waits for buffer space only when the buffer is
//! full.
//!
//! Each time the peer reads data, the kernel notifies tasks that wait for buffer space. Tokio's own stream always does
//! that, so each message would wake up its sender again. This was a third of all wake-ups between daemons.

use std::{
    io::{self, IoSlice, IoSliceMut},
    mem::MaybeUninit,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
    path::Path,
    pin::Pin,
    sync::OnceLock,
    task::{Context, Poll, ready},
};

use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, Shutdown, SocketAddrUnix, SocketFlags, SocketType,
};
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf, unix::AsyncFd};

use crate::frames::DESCRIPTORS_MAX;

/// A connected Unix socket with few wake-ups.
#[derive(Debug)]
pub(crate) struct Stream {
    socket: AsyncFd<OwnedFd>,
    /// Duplicate of the socket, created when the send buffer is full for the first time. From then on, the kernel
    /// reports free buffer space.
    room: OnceLock<AsyncFd<OwnedFd>>,
}

impl Stream {
    /// Creates a stream from a connected non-blocking socket.
    ///
    /// # Errors
    /// The socket cannot be registered with the runtime.
    pub(crate) fn new(socket: OwnedFd) -> io::Result<Self> {
        Ok(Self { socket: watch(socket, Interest::READABLE)?, room: OnceLock::new() })
    }

    /// Connects to the Unix socket at `path`. Does not wait until the listening process has accepted the connection.
    /// Returns `WouldBlock` if too many connections are waiting.
    ///
    /// # Errors
    /// Errors of `connect` and of the runtime.
    pub(crate) fn connect(path: &Path) -> io::Result<Self> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let socket = rustix::net::socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None)?;
        rustix::net::connect(&socket, &SocketAddrUnix::new(path)?)?;
        Self::new(socket)
    }

    pub(crate) fn into_socket(self) -> OwnedFd {
        self.socket.into_inner()
    }

    /// Returns when data may be available. Cancel-safe.
    pub(crate) async fn readable(&self) -> io::Result<()> {
        self.socket.readable().await.map(|mut guard| guard.retain_ready())
    }

    /// Returns when the peer has closed the connection or has sent something unexpected. Cancel-safe.
    pub(crate) async fn spoken(&self) {
        // The readiness in the runtime may be outdated, so check the socket itself.
        while self.readable().await.is_ok() {
            if !is_nothing(&self.socket.try_io(Interest::READABLE, |socket| peek(socket.as_fd()))) {
                break;
            }
        }
    }

    /// Returns whether the connection is open and no data is waiting. Does not wait.
    pub(crate) fn is_silent(&self) -> bool {
        is_nothing(&peek(self.socket.get_ref().as_fd()))
    }

    /// Returns whether the peer has closed the connection and all data was received. Does not wait.
    pub(crate) fn is_over(&self) -> bool {
        let looked = peek(self.socket.get_ref().as_fd());
        !is_nothing(&looked) && looked.unwrap_or(0) == 0
    }

    /// Receives available data. Returns zero bytes at the end of the stream, and `WouldBlock` if there is no data at
    /// the moment.
    pub(crate) fn try_receive(&self, room: &mut [u8]) -> io::Result<(usize, Vec<OwnedFd>)> {
        let (size, mut received) = (room.len(), None);
        let attempt = self.socket.try_io(Interest::READABLE, |socket| {
            let (count, descriptors) = receive_into(socket.as_fd(), room)?;
            // If less data was received than requested, the socket is empty. Recording this now saves another attempt.
            // A read that returns file descriptors always ends early, even if more data follows.
            let is_drained = count > 0 && count < size && descriptors.is_empty();
            received = Some((count, descriptors));
            if is_drained { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(()) }
        });
        received.map_or_else(|| attempt.and(Err(io::ErrorKind::WouldBlock.into())), Ok)
    }

    /// Sends as many bytes as possible. Waits for free buffer space if necessary.
    pub(crate) fn poll_send(
        &self,
        context: &mut Context<'_>,
        bytes: &[u8],
        fds: &[BorrowedFd<'_>],
    ) -> Poll<io::Result<usize>> {
        match send_from(self.socket.get_ref().as_fd(), bytes, fds) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            sent => return Poll::Ready(sent),
        }
        loop {
            let mut guard = ready!(self.room()?.poll_write_ready(context))?;
            if let Ok(sent) = guard.try_io(|socket| send_from(socket.as_fd(), bytes, fds)) {
                return Poll::Ready(sent);
            }
        }
    }

    fn room(&self) -> io::Result<&AsyncFd<OwnedFd>> {
        if let Some(room) = self.room.get() {
            return Ok(room);
        }
        let again = self.socket.get_ref().as_fd().try_clone_to_owned()?;
        let room = watch(again, Interest::WRITABLE)?;
        Ok(self.room.get_or_init(|| room))
    }
}

/// Reads and writes raw bytes.
impl AsyncRead for Stream {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        loop {
            match self.try_receive(buffer.initialize_unfilled()) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                received => return Poll::Ready(received.map(|(count, _none)| buffer.advance(count))),
            }
            ready!(self.socket.poll_read_ready(context))?.retain_ready();
        }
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
        Poll::Ready(Ok(rustix::net::shutdown(self.socket.get_ref(), Shutdown::Write)?))
    }
}

/// A listening Unix socket.
#[derive(Debug)]
pub struct Listener(AsyncFd<OwnedFd>);

impl Listener {
    /// Creates a listener from a listening non-blocking socket.
    ///
    /// # Errors
    /// The socket cannot be registered with the runtime.
    pub fn new(socket: OwnedFd) -> io::Result<Self> {
        watch(socket, Interest::READABLE).map(Self)
    }

    /// Accepts the next connection. The returned socket is non-blocking and not registered with the runtime.
    /// Cancel-safe.
    ///
    /// # Errors
    /// Errors of `accept`, for example if there is no free file descriptor.
    pub async fn accept(&self) -> io::Result<OwnedFd> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        self.0.async_io(Interest::READABLE, |socket| Ok(rustix::net::accept_with(socket, flags)?)).await
    }
}

#[expect(unsafe_code, reason = "tokio asks for a promise")]
fn watch(socket: OwnedFd, interest: Interest) -> io::Result<AsyncFd<OwnedFd>> {
    // SAFETY: an `OwnedFd` is an open descriptor with a constant number. It stays open until the `AsyncFd`, which owns
    // it, drops it.
    unsafe { AsyncFd::register_with_interest(socket, interest) }.map_err(|error| error.into_parts().1)
}

/// Checks whether data can be received, without removing it. Returns zero at the end of the stream.
fn peek(socket: BorrowedFd<'_>) -> io::Result<usize> {
    let mut byte = [0_u8];
    let (_bytes, count) = rustix::net::recv(socket, &mut byte, RecvFlags::PEEK | RecvFlags::DONTWAIT)?;
    Ok(count)
}

fn is_nothing(looked: &io::Result<usize>) -> bool {
    looked.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
}

fn receive_into(socket: BorrowedFd<'_>, room: &mut [u8]) -> io::Result<(usize, Vec<OwnedFd>)> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(DESCRIPTORS_MAX))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let received = rustix::net::recvmsg(socket, &mut [IoSliceMut::new(room)], &mut control, RecvFlags::CMSG_CLOEXEC)?;
    let mut descriptors = Vec::new();
    for message in control.drain() {
        if let RecvAncillaryMessage::ScmRights(rights) = message {
            descriptors.extend(rights);
        }
    }
    Ok((received.bytes, descriptors))
}

fn send_from(socket: BorrowedFd<'_>, bytes: &[u8], fds: &[BorrowedFd<'_>]) -> io::Result<usize> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(DESCRIPTORS_MAX))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if !fds.is_empty() && !control.push(SendAncillaryMessage::ScmRights(fds)) {
        let text = format!("a message can have at most {DESCRIPTORS_MAX} file descriptors, not {}", fds.len());
        return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
    }
    Ok(rustix::net::sendmsg(socket, &[IoSlice::new(bytes)], &mut control, SendFlags::NOSIGNAL)?)
}

#[cfg(test)]
mod tests {
    use std::{
        future::poll_fn,
        os::{fd::AsRawFd as _, unix::net::UnixStream},
    };

    use super::*;

    /// Returns the events for which the runtime has registered this socket in the kernel.
    fn asked(stream: &Stream) -> u32 {
        let name = format!("tfd:{:>9} events:", stream.socket.get_ref().as_raw_fd());
        let infos = std::fs::read_dir("/proc/self/fdinfo").expect("descriptors");
        let infos = infos.filter_map(|info| std::fs::read_to_string(info.ok()?.path()).ok());
        let lines: Vec<String> = infos.flat_map(|info| info.lines().map(str::to_owned).collect::<Vec<_>>()).collect();
        let line = lines.iter().find_map(|line| line.strip_prefix(&name)).expect("it is watched");
        u32::from_str_radix(line.split_whitespace().next().expect("a mask"), 16).expect("a number")
    }

    async fn send(stream: &Stream, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let sent = poll_fn(|context| stream.poll_send(context, bytes, &[])).await.expect("sent");
            bytes = &bytes[sent..];
        }
    }

    async fn receive(stream: &Stream, length: usize) -> Vec<u8> {
        let mut received = Vec::new();
        while received.len() < length {
            let mut room = [0; 4096];
            stream.readable().await.expect("it is there");
            match stream.try_receive(&mut room) {
                Ok((count, _none)) => received.extend_from_slice(&room[..count]),
                Err(error) => assert_eq!(error.kind(), io::ErrorKind::WouldBlock),
            }
        }
        received
    }

    #[tokio::test]
    async fn write_readiness_is_registered_only_after_a_write_would_block() {
        const EPOLLIN: u32 = 1;
        const EPOLLOUT: u32 = 4;
        let (near, far) = UnixStream::pair().expect("a pair");
        let watched = |stream: UnixStream| {
            stream.set_nonblocking(true).expect("does not block");
            Stream::new(stream.into()).expect("watched")
        };
        let (near, far) = (watched(near), watched(far));
        assert!(far.is_silent());
        send(&near, b"small").await;
        assert!(!far.is_silent());
        far.spoken().await;
        assert_eq!(receive(&far, 5).await, b"small");
        assert!(far.is_silent());
        assert_eq!(asked(&near) & (EPOLLIN | EPOLLOUT), EPOLLIN);
        assert!(near.room.get().is_none());

        let large: Vec<u8> = (0..4_000_000_u32).map(|number| number.to_le_bytes()[1]).collect();
        let ((), received) = tokio::join!(send(&near, &large), receive(&far, large.len()));
        assert!(received == large, "what comes is what went");
        assert!(near.room.get().is_some());
        drop(near);
        far.spoken().await;
        assert!(!far.is_silent(), "the end is something, too");
    }
}
