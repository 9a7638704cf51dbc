//! Header of a piece.

use std::{io, time::Duration};

use tokio::{
    io::{AsyncRead, AsyncReadExt as _},
    time::timeout,
};

/// Maximum size of a piece in bytes. Zeros are counted in pieces of this size.
pub const PIECE_BYTES: usize = 1 << 20;

/// Header of a piece.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PieceHeader {
    /// Number of all-zero pieces before this one, which are not sent.
    pub holes: u32,
    /// Size of this piece in bytes; 0 marks the end of the file.
    pub bytes: u32,
}

impl PieceHeader {
    /// Size of a header in bytes.
    pub const BYTES: usize = 8;

    /// Encodes the header.
    pub fn to_bytes(self) -> [u8; Self::BYTES] {
        (u64::from(self.holes) << 32 | u64::from(self.bytes)).to_be_bytes()
    }

    /// Parses a header. Returns `None` if the size exceeds the maximum.
    pub fn parse(bytes: [u8; Self::BYTES]) -> Option<Self> {
        let [a, b, c, d, e, f, g, h] = bytes;
        let (holes, bytes) = (u32::from_be_bytes([a, b, c, d]), u32::from_be_bytes([e, f, g, h]));
        usize::try_from(bytes).is_ok_and(|bytes| bytes <= PIECE_BYTES).then_some(Self { holes, bytes })
    }

    /// Returns the size of the part of the file that the zeros and the piece cover, in bytes.
    pub fn length(self) -> u64 {
        u64::from(self.holes) * PIECE_BYTES as u64 + u64::from(self.bytes)
    }
}

/// Reads a piece with its header into `both`, which must have space for the largest piece. Returns the header and the
/// total length.
///
/// # Errors
/// Errors of the stream, and a timeout if nothing arrives for `silence`.
pub async fn read_piece(
    mut from: impl AsyncRead + Unpin,
    both: &mut [u8],
    silence: Duration,
) -> io::Result<(PieceHeader, usize)> {
    let read = async {
        let mut first = [0; PieceHeader::BYTES];
        from.read_exact(&mut first).await?;
        let header = PieceHeader::parse(first).ok_or_else(|| io::Error::other("the received data is not a disk"))?;
        let length = PieceHeader::BYTES + usize::try_from(header.bytes).map_err(io::Error::other)?;
        both[..PieceHeader::BYTES].copy_from_slice(&first);
        from.read_exact(&mut both[PieceHeader::BYTES..length]).await?;
        Ok((header, length))
    };
    let silent = |_elapsed| io::Error::new(io::ErrorKind::TimedOut, format!("no data was received for {silence:?}"));
    timeout(silence, read).await.map_err(silent)?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_round_trip_and_oversized_pieces_are_rejected() {
        let header = PieceHeader { holes: 3, bytes: 512 };
        assert_eq!(PieceHeader::parse(header.to_bytes()), Some(header));
        assert_eq!(header.length(), (3 << 20) + 512);
        let long = PieceHeader { holes: 0, bytes: (1 << 20) + 1 };
        assert_eq!(PieceHeader::parse(long.to_bytes()), None);
    }
}
