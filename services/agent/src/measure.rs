//! `Measure`: transfers a number of bytes in each direction, to measure the connection.

use std::io;

use acp_base::Failure;
use acp_io_node_link::limits::SPLICE_BYTES;
use acp_io_rpc::UpgradedStream;
use acp_wire_api::agent::MeasureRequest;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::limits::MEASURE_BYTES_MAX;

/// Rejects requests above the limit.
pub(crate) fn check(request: &MeasureRequest) -> Result<(), Failure> {
    if request.send_bytes.max(request.receive_bytes) > MEASURE_BYTES_MAX {
        return Err(Failure::invalid(format!(
            "a measurement can transfer at most {MEASURE_BYTES_MAX} bytes in each direction"
        )));
    }
    Ok(())
}

/// Receives the caller's data, then sends the requested number of bytes.
pub(crate) async fn run(request: MeasureRequest, mut io: UpgradedStream) {
    let exchange = async {
        take(&mut io, request.send_bytes).await?;
        give(&mut io, request.receive_bytes).await?;
        io.shutdown().await
    };
    if let Err(error) = exchange.await {
        tracing::debug!(%error, "a measurement was interrupted");
    }
}

async fn take(io: &mut UpgradedStream, mut left: u64) -> io::Result<()> {
    let mut buffer = vec![0; SPLICE_BYTES];
    while left > 0 {
        let length = io.read(&mut buffer[..most(left)]).await?;
        if length == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        left = left.saturating_sub(u64::try_from(length).unwrap_or(u64::MAX));
        // This lets other tasks run in between.
        tokio::task::yield_now().await;
    }
    Ok(())
}

async fn give(io: &mut UpgradedStream, mut left: u64) -> io::Result<()> {
    let buffer = vec![0; SPLICE_BYTES];
    while left > 0 {
        let length = io.write(&buffer[..most(left)]).await?;
        left = left.saturating_sub(u64::try_from(length).unwrap_or(u64::MAX));
        tokio::task::yield_now().await;
    }
    Ok(())
}

/// Returns the size of the next piece.
fn most(left: u64) -> usize {
    usize::try_from(left).map_or(SPLICE_BYTES, |left| left.min(SPLICE_BYTES))
}
