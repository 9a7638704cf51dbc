//! Sending half of a connection.

use std::{future::poll_fn, io, sync::Arc};

use acp_io_platform::BorrowedFd;
use serde::Serialize;

use crate::{socket::MemoryUse, stream::Stream};

/// Sends messages.
#[derive(Debug)]
pub struct Writer {
    stream: Arc<Stream>,
    buffer: Vec<u8>,
    /// Whether sending a message was cancelled. No other message can be sent after that.
    is_midway: bool,
    held: MemoryUse,
}

/// Buffer size that the writer keeps between messages, in bytes. Small messages reuse the buffer. The memory of a large
/// message is released.
const WRITE_BUFFER_KEPT_MAX: usize = 4 * 1024;

/// Size of the kernel's send buffer for a peer that does not read, in bytes, not including the message that does not
/// fit. [`limit_send_buffer`] sets this size.
const SEND_BUFFER_BYTES: usize = 64 * 1024;

/// Limits the kernel's send buffer. The default is several times as large, and counts as memory of the sender.
#[cfg(target_os = "linux")]
pub fn limit_send_buffer(socket: &impl std::os::fd::AsFd) -> io::Result<()> {
    // The kernel doubles the value for its own overhead.
    Ok(rustix::net::sockopt::set_socket_send_buffer_size(socket, SEND_BUFFER_BYTES / 2)?)
}

impl Writer {
    pub(crate) fn new(stream: Arc<Stream>, held: MemoryUse) -> Self {
        Self { stream, buffer: Vec::new(), is_midway: false, held }
    }

    /// Sends one message with these file descriptors. Not cancel-safe: if sending was cancelled, all further messages
    /// fail.
    pub async fn send<T: Serialize>(&mut self, message: &T, fds: &[BorrowedFd<'_>]) -> io::Result<()> {
        if self.is_midway {
            return Err(io::Error::other("the previous message was aborted"));
        }
        self.buffer.clear();
        serde_json::to_writer(&mut self.buffer, message).map_err(io::Error::other)?;
        self.buffer.push(0);
        self.is_midway = true;
        let mut sent = 0;
        while sent < self.buffer.len() {
            let passed = if sent == 0 { fds } else { &[] };
            let (rest, capacity) = (&self.buffer[sent..], self.buffer.capacity());
            sent += poll_fn(|context| {
                let polled = self.stream.poll_send(context, rest, passed);
                if polled.is_pending() {
                    // The sender of the message has a copy of it too.
                    self.held.set(2 * capacity + SEND_BUFFER_BYTES);
                }
                polled
            })
            .await?;
        }
        self.is_midway = false;
        if self.buffer.capacity() > WRITE_BUFFER_KEPT_MAX {
            self.buffer = Vec::new();
        }
        self.held.set(0);
        Ok(())
    }
}
