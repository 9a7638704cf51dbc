//! Converts between pieces and plain byte streams that contain all zeros, as in HTTP.

use std::{io, time::Duration};

use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    time::timeout,
};

use crate::{
    PIECE_BYTES, PieceHeader, TransferError,
    file::{ZEROS_READ_MAX, is_zero},
    read_piece,
};

/// Splits a stream into pieces, up to its end, and sends them without zeros.
///
/// # Errors
/// Errors of both streams, and a timeout if one side makes no progress for `silence`.
pub async fn cut(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    silence: Duration,
) -> Result<(), TransferError> {
    const WHOLE: usize = PieceHeader::BYTES + PIECE_BYTES;
    let mut both = Vec::<u8>::with_capacity(WHOLE);
    let mut holes = 0;
    loop {
        both.clear();
        both.resize(PieceHeader::BYTES, 0);
        while both.len() < WHOLE {
            let room = (WHOLE - both.len()) as u64;
            let read = timeout(silence, (&mut from).take(room).read_buf(&mut both)).await;
            if read.map_err(io::Error::from).and_then(|read| read).map_err(TransferError::Sender)? == 0 {
                break;
            }
        }
        let piece = &both[PieceHeader::BYTES..];
        if piece.len() == PIECE_BYTES && holes < ZEROS_READ_MAX && is_zero(piece) {
            holes += 1;
            continue;
        }
        let header = PieceHeader { holes, bytes: u32::try_from(piece.len()).expect("a piece is no longer") };
        both[..PieceHeader::BYTES].copy_from_slice(&header.to_bytes());
        let written = timeout(silence, to.write_all(&both)).await;
        written.map_err(io::Error::from).and_then(|written| written).map_err(TransferError::Taker)?;
        if header.bytes == 0 {
            return to.flush().await.map_err(TransferError::Taker);
        }
        holes = 0;
    }
}

/// Converts a file in pieces to a plain stream including its zeros.
#[derive(Debug)]
pub struct PlainReader<S> {
    from: S,
    silence: Duration,
    /// The last received piece, and the number of all-zero pieces that must still be returned before it.
    piece: Vec<u8>,
    holes: u32,
    is_over: bool,
}

impl<S: AsyncRead + Unpin> PlainReader<S> {
    /// Creates the stream. It fails if nothing arrives for `silence`.
    pub const fn new(from: S, silence: Duration) -> Self {
        Self { from, silence, piece: Vec::new(), holes: 0, is_over: false }
    }

    /// Returns the next part of the file; `None` at its end.
    ///
    /// # Errors
    /// Errors of the stream.
    pub async fn next(&mut self) -> io::Result<Option<Vec<u8>>> {
        loop {
            if self.holes > 0 {
                self.holes -= 1;
                return Ok(Some(vec![0; PIECE_BYTES]));
            }
            if !self.piece.is_empty() {
                return Ok(Some(std::mem::take(&mut self.piece)));
            }
            if self.is_over {
                return Ok(None);
            }
            let mut both = vec![0; PieceHeader::BYTES + PIECE_BYTES];
            let (header, length) = read_piece(&mut self.from, &mut both, self.silence).await?;
            both.truncate(length);
            both.drain(..PieceHeader::BYTES);
            (self.piece, self.holes, self.is_over) = (both, header.holes, header.bytes == 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SILENCE: Duration = Duration::from_secs(10);

    #[tokio::test]
    async fn a_file_is_unchanged_after_splitting_and_joining() {
        let mut file = vec![0; 5 * PIECE_BYTES + 7];
        (file[3], file[3 * PIECE_BYTES]) = (b'x', b'y');
        for length in [0, 7, 2 * PIECE_BYTES, 5 * PIECE_BYTES, file.len()] {
            let (near, far) = tokio::io::duplex(4096);
            let joining = async {
                let (mut joined, mut whole) = (PlainReader::new(far, SILENCE), Vec::new());
                while let Some(more) = joined.next().await.expect("it comes") {
                    whole.extend(more);
                }
                whole
            };
            let (sent, whole) = tokio::join!(cut(&file[..length], near, SILENCE), joining);
            sent.expect("sent");
            assert!(whole == file[..length], "{length} bytes became {}", whole.len());
        }
    }

    #[tokio::test]
    async fn a_silent_sender_times_out() {
        let (_silent, from) = tokio::io::duplex(1);
        let given_up = cut(from, tokio::io::sink(), Duration::from_millis(1)).await;
        assert!(matches!(given_up, Err(TransferError::Sender(error)) if error.kind() == io::ErrorKind::TimedOut));
    }
}
