//! The TCP socket below a TLS connection.

use std::{io, os::fd::AsFd as _};

use tokio::{io::BufReader, net::TcpStream};

use crate::limits::SPLICE_BYTES;

/// Socket of a connection between nodes. It has a read buffer only after [`prepare_for_bulk`].
pub type Socket = BufReader<TcpStream>;

pub(crate) fn unbuffered(tcp: TcpStream) -> Socket {
    // Each read bypasses a buffer of this size, the smallest that tokio allows.
    BufReader::with_capacity(1, tcp)
}

/// Registers a socket with the runtime of the current thread, and gives it a read buffer. Without one, rustls makes a system call for
/// each 4 KiB.
pub fn prepare_for_bulk(socket: &mut Socket) -> io::Result<()> {
    if !socket.buffer().is_empty() {
        return Err(io::Error::other("the socket is already in use for a bulk transfer"));
    }
    let tcp = TcpStream::from_std(socket.get_ref().as_fd().try_clone_to_owned()?.into())?;
    *socket = BufReader::with_capacity(SPLICE_BYTES, tcp);
    Ok(())
}
