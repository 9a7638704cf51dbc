//! Creates socket pairs for processes that receive file descriptors: one end is connected to a service, the other end
//! is passed to the process.

use acp_base::Failure;
use acp_io_platform::{OwnedFd, Socket};

/// Creates a pair of connected sockets: one for this process, and one that is passed to another process.
///
/// # Errors
/// `Unavailable` if there is no free file descriptor.
pub fn socket_pair() -> Result<(Socket, OwnedFd), Failure> {
    let pair = acp_io_platform::socket_pair().map(|(near, far)| (near, far.into()));
    pair.map_err(|error| Failure::unavailable(format!("cannot create a pair of sockets: {error}")))
}
