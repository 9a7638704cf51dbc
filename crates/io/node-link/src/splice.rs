//! Forwards data between two streams.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadHalf, WriteHalf, split};

use crate::limits::{SPLICE_BYTES, SPLICE_FIRST_BYTES};

/// Number of bytes in each direction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SpliceTotals {
    /// From the caller to the service.
    pub there: u64,
    /// From the service to the caller.
    pub back: u64,
}

/// Forwards data between a caller and a service until the conversation ends. Both streams are then closed.
///
/// After the caller has ended its direction, it can still receive data. When the service ends its direction, the
/// conversation is over, even if the caller is still sending. An error on one side ends both immediately.
pub async fn splice<C, S>(caller: C, service: S) -> io::Result<SpliceTotals>
where
    C: AsyncRead + AsyncWrite + Unpin,
    S: AsyncRead + AsyncWrite + Unpin,
{
    let (from_caller, to_caller) = split(caller);
    let (from_service, to_service) = split(service);
    let (mut there, mut back) = (0, 0);
    {
        let mut asking = std::pin::pin!(forward(from_caller, to_service, &mut there));
        let mut answering = std::pin::pin!(forward(from_service, to_caller, &mut back));
        tokio::select! {
            answered = &mut answering => answered?,
            asked = &mut asking => {
                asked?;
                answering.await?;
            }
        }
    }
    Ok(SpliceTotals { there, back })
}

/// Size from which a read counts as a bulk transfer, in bytes: one TLS record.
const MUCH_BYTES: usize = 16 * 1024;

/// Forwards one direction until its end, and forwards the end too.
async fn forward<R: AsyncRead, W: AsyncWrite>(
    mut from: ReadHalf<R>,
    mut to: WriteHalf<W>,
    count: &mut u64,
) -> io::Result<()> {
    let mut buffer = vec![0; SPLICE_FIRST_BYTES];
    loop {
        let length = from.read(&mut buffer).await?;
        if length == 0 {
            return to.shutdown().await;
        }
        to.write_all(&buffer[..length]).await?;
        to.flush().await?;
        *count += u64::try_from(length).unwrap_or(u64::MAX);
        if length == buffer.len() && length < SPLICE_BYTES {
            buffer = vec![0; SPLICE_BYTES];
        }
        if length >= MUCH_BYTES {
            // Let other conversations proceed. Otherwise, a stream with available data could run for milliseconds.
            tokio::task::yield_now().await;
        }
    }
}
