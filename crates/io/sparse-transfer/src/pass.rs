//! Forwards pieces from one stream to another.

use std::{io, time::Duration};

use tokio::{
    io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite, AsyncWriteExt as _, BufReader, ReadHalf, WriteHalf, split},
    time::timeout,
};

use crate::{PIECE_BYTES, PieceHeader, read_piece};

/// Shortest time limit for a receiver. Its storage may be switching to another path, or evicting a node.
const RECEIVER_PATIENCE: Duration = Duration::from_secs(120);

/// Side that has failed.
#[derive(Debug)]
pub enum TransferError {
    /// The sender has failed.
    Sender(io::Error),
    /// The receiver has failed.
    Taker(io::Error),
}

/// Forwards a file up to its end, in complete pieces only. `on_passed` receives the size of each piece including the
/// zeros before it.
///
/// # Errors
/// Errors of both streams, and a timeout if one side makes no progress for `silence`. The receiver gets at least two minutes.
/// Errors of `on_passed` count as errors of the sender.
pub async fn pass(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    silence: Duration,
    mut on_passed: impl FnMut(u64) -> io::Result<()>,
) -> Result<(), TransferError> {
    let mut both = vec![0; PieceHeader::BYTES + PIECE_BYTES];
    loop {
        let (header, length) = read_piece(&mut from, &mut both, silence).await.map_err(TransferError::Sender)?;
        let written = timeout(silence.max(RECEIVER_PATIENCE), to.write_all(&both[..length])).await;
        written.map_err(io::Error::from).and_then(|written| written).map_err(TransferError::Taker)?;
        on_passed(header.length()).map_err(TransferError::Sender)?;
        if header.bytes == 0 {
            return to.flush().await.map_err(TransferError::Taker);
        }
    }
}

/// Sends a file over a connection, and returns the reply of the other side, which is one line. The reply may arrive
/// before the file was sent completely.
///
/// # Errors
/// Errors of the connection if there is no reply. `patience` is the time limit for the reply after everything was sent.
pub async fn deliver<S, F>(
    stream: S,
    patience: Duration,
    sending: impl FnOnce(WriteHalf<S>) -> F,
) -> io::Result<Vec<u8>>
where
    S: AsyncRead + AsyncWrite,
    F: Future<Output = Result<(), TransferError>>,
{
    let (answer, to) = split(stream);
    let heard = read_reply(answer);
    tokio::pin!(heard);
    let sent = tokio::select! {
        said = &mut heard => return said,
        sent = sending(to) => sent,
    };
    let refused = match sent {
        Err(TransferError::Sender(error)) => return Err(error),
        // If the receiver has stopped reading, its reply contains the reason.
        Err(TransferError::Taker(error)) => Some(error),
        Ok(()) => None,
    };
    let said = timeout(patience, heard).await??;
    match refused {
        Some(error) if said.is_empty() => Err(error),
        Some(_) | None => Ok(said),
    }
}

/// Reads one line. Waiting for the end of the connection could lose the reply if the other side closes the connection
/// first.
async fn read_reply(answer: ReadHalf<impl AsyncRead>) -> io::Result<Vec<u8>> {
    let mut said = Vec::new();
    BufReader::new(answer).read_until(b'\n', &mut said).await?;
    Ok(said)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_sender_timeout_does_not_apply_to_a_slow_receiver() {
        let (end, silence) = (PieceHeader { holes: 0, bytes: 0 }.to_bytes(), Duration::from_millis(1));
        let (to, _unread) = tokio::io::duplex(1);
        let passed = timeout(silence * 100, pass(&end[..], to, silence, |_bytes| Ok(()))).await;
        assert!(passed.is_err(), "it has given up: {passed:?}");
    }
}
