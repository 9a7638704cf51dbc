//! Parts that source and target of a migration share: the connections between their QEMU processes, the progress, and the
//! location of the system in the log.

use std::os::fd::OwnedFd;

use acp_base::{Code, Failure};
use acp_core_system::{migration_source::Location, work::Work};
use acp_io_daemon::Context;
use acp_io_rpc::{UpgradedStream, socket_pair};
use acp_wire_api::cluster::GetReply;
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

/// Reads the location of a system from the log's answer. `None`: the system was deleted, or its node was removed from
/// the cluster.
pub(crate) fn location(answer: Result<GetReply, Failure>) -> Result<Option<Location>, Failure> {
    match answer {
        Ok(GetReply { object, node: Some(node), moved_at_version, .. }) => {
            Ok(Some(Location { node, version: object.version, moved_at_version }))
        }
        Ok(_) => Err(Failure::unavailable("the log does not contain the node of the system")),
        Err(failure) if failure.code == Code::NotFound => Ok(None),
        Err(failure) => Err(failure),
    }
}

/// Name of the operation in `busy_with` of the failure of a node that cannot receive more systems at the moment.
pub(crate) const BUSY_RECEIVING: &str = Work::Come.name();

/// Returns the progress in percent, or `None` if the total is not known yet.
pub(crate) fn percent(done: u64, total: u64) -> Option<u32> {
    let percent = u128::from(done.min(total)) * 100 / u128::from(total.max(1));
    u32::try_from(percent).ok().filter(|_| total > 0)
}
