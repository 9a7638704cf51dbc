//! Connections between the QEMU processes of two nodes. Each process has a local socket, and this module forwards the
//! data.

use std::os::fd::OwnedFd;

use acp_base::Failure;
use acp_io_daemon::Context;
use acp_io_rpc::{UpgradedStream, socket_pair};
use tokio::{io::copy_bidirectional_with_sizes, net::UnixStream};
use tokio_util::sync::CancellationToken;

/// Size of the buffers. Disks and memory are sent in large blocks.
const PIECE_BYTES: usize = 256 << 10;

/// Returns a socket for QEMU that is connected to this stream until `end` is cancelled.
pub(crate) fn to_descriptor(
    context: &Context,
    stream: UpgradedStream,
    end: CancellationToken,
) -> Result<OwnedFd, Failure> {
    let (near, far) = socket_pair()?;
    context.tasks.spawn("way of a system", async move {
        let _ended = end.run_until_cancelled(join(stream, near)).await;
    });
    Ok(far)
}

/// Forwards data in both directions until both sides have finished or one has failed.
pub(crate) async fn join(mut stream: UpgradedStream, mut socket: UnixStream) {
    if let Err(error) = copy_bidirectional_with_sizes(&mut stream, &mut socket, PIECE_BYTES, PIECE_BYTES).await {
        tracing::debug!(%error, "the connection between two QEMU processes was interrupted");
    }
}
