//! Creates socket pairs for processes that receive file descriptors: one end is connected to a service, the other end
//! is passed to the process.

use std::{
    io,
    os::{fd::OwnedFd, unix::net::UnixStream as StdStream},
};

use acp_base::Failure;
use tokio::net::UnixStream;

/// Creates a pair of connected sockets: one for this process, and one that is passed to another process.
///
/// # Errors
/// `Unavailable` if there is no free file descriptor.
pub fn socket_pair() -> Result<(UnixStream, OwnedFd), Failure> {
    let make = || {
        let (near, far) = StdStream::pair()?;
        near.set_nonblocking(true)?;
        Ok((UnixStream::from_std(near)?, far.into()))
    };
    make().map_err(|error: io::Error| Failure::unavailable(format!("cannot create a pair of sockets: {error}")))
}
