//! Sends and receives files.

use std::{fs::File, io, sync::Arc, time::Duration};

use acp_io_platform::FileExt;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};

use crate::{PIECE_BYTES, PieceHeader, read_piece};

/// Maximum number of all-zero pieces that are read before something is sent, so that the receiver does not time out.
pub(crate) const ZEROS_READ_MAX: u32 = 256;

/// Returns the position of the next data in a file of this length. If the file system does not support this, returns
/// `position`.
#[cfg(target_os = "linux")]
pub fn next_data(file: impl std::os::fd::AsFd, position: u64, length: u64) -> u64 {
    use rustix::{
        fs::{SeekFrom, seek},
        io::Errno,
    };
    match seek(file, SeekFrom::Data(position)) {
        Ok(data) => data,
        // The rest of the file is a hole.
        Err(Errno::NXIO) => length,
        Err(_) => position,
    }
}

/// Returns `position`, because only Linux is asked for holes.
#[cfg(not(target_os = "linux"))]
pub fn next_data(_file: &File, position: u64, _length: u64) -> u64 {
    position
}

/// Sends a file from a position to its end. `on_sent` receives the current position.
///
/// # Errors
/// Errors of the file and of the stream.
pub async fn send(
    file: &Arc<File>,
    position: u64,
    to: impl AsyncWrite + Unpin,
    on_sent: impl FnMut(u64) -> io::Result<()>,
) -> io::Result<()> {
    send_part(file, position..file.metadata()?.len(), to, on_sent).await
}

/// Does the same up to a given end, for a device.
///
/// # Errors
/// Errors of the file and of the stream.
pub async fn send_part(
    file: &Arc<File>,
    std::ops::Range { start: mut position, end: length }: std::ops::Range<u64>,
    mut to: impl AsyncWrite + Unpin,
    mut on_sent: impl FnMut(u64) -> io::Result<()>,
) -> io::Result<()> {
    loop {
        let own = Arc::clone(file);
        let read = tokio::task::spawn_blocking(move || next_piece(&own, position, length)).await;
        let (header, piece) = read.map_err(io::Error::other)??;
        to.write_all(&header.to_bytes()).await?;
        if piece.is_empty() {
            return to.flush().await;
        }
        to.write_all(&piece).await?;
        position += header.length();
        on_sent(position)?;
    }
}

/// Receives a file up to its end, and writes it to `file`, which must be empty. Leaves holes for zeros. `on_taken`
/// receives the current position.
///
/// # Errors
/// Errors of the file and of the stream, and a timeout if nothing arrives for `silence`.
pub async fn take(
    mut from: impl AsyncRead + Unpin,
    file: &Arc<File>,
    silence: Duration,
    mut on_taken: impl FnMut(u64),
) -> io::Result<u64> {
    let mut position = 0;
    loop {
        let mut both = vec![0; PieceHeader::BYTES + PIECE_BYTES];
        let (header, length) = read_piece(&mut from, &mut both, silence).await?;
        let (own, at) = (Arc::clone(file), position + header.length() - u64::from(header.bytes));
        position += header.length();
        let write = move || match header.bytes {
            0 => own.set_len(at),
            _ => own.write_all_at(&both[PieceHeader::BYTES..length], at),
        };
        tokio::task::spawn_blocking(write).await.map_err(io::Error::other)??;
        if header.bytes == 0 {
            return Ok(position);
        }
        on_taken(position);
    }
}

/// Reads the next piece that contains data. Blocks the thread.
fn next_piece(file: &File, position: u64, length: u64) -> io::Result<(PieceHeader, Vec<u8>)> {
    let mut header = PieceHeader::default();
    let mut piece = vec![0; PIECE_BYTES];
    let mut zeros = 0;
    loop {
        let at = position + header.length();
        let hole = next_data(file, at, length).saturating_sub(at) / PIECE_BYTES as u64;
        header.holes += u32::try_from(hole).map_err(io::Error::other)?;
        let rest = usize::try_from(length.saturating_sub(position + header.length())).unwrap_or(usize::MAX);
        let count = fill(file, &mut piece[..rest.min(PIECE_BYTES)], position + header.length())?;
        if count < PIECE_BYTES || zeros == ZEROS_READ_MAX || !is_zero(&piece) {
            piece.truncate(count);
            header.bytes = u32::try_from(count).map_err(io::Error::other)?;
            return Ok((header, piece));
        }
        header.holes += 1;
        zeros += 1;
    }
}

pub(crate) fn is_zero(piece: &[u8]) -> bool {
    piece.chunks(ZEROS.len()).all(|block| *block == ZEROS[..block.len()])
}

static ZEROS: [u8; 64 << 10] = [0; 64 << 10];

fn fill(file: &File, piece: &mut [u8], position: u64) -> io::Result<usize> {
    let mut filled = 0;
    while filled < piece.len() {
        match file.read_at(&mut piece[filled..], position + filled as u64) {
            Ok(0) => break,
            Ok(count) => filled += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(filled)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PIECE: u64 = PIECE_BYTES as u64;

    /// Creates a file of nine pieces and a few bytes: allocated zeros in the third, data in the sixth, and a hole at
    /// the end.
    fn sparse() -> Arc<File> {
        let file = tempfile::tempfile().expect("a file");
        file.set_len(9 * PIECE + 7).expect("long");
        file.write_all_at(&vec![0; PIECE_BYTES], 2 * PIECE).expect("zeros that take room");
        file.write_all_at(b"x", 5 * PIECE + 3).expect("written");
        Arc::new(file)
    }

    #[test]
    fn holes_and_zeros_are_not_transferred() {
        let file = sparse();
        let next = |position| next_piece(&file, position, 9 * PIECE + 7).expect("read");
        let (header, read) = next(0);
        assert_eq!((header, read[3], read.len()), (PieceHeader { holes: 5, bytes: 1 << 20 }, b'x', PIECE_BYTES));
        assert_eq!(next(5 * PIECE).0.holes, 0);
        assert_eq!(next(6 * PIECE), (PieceHeader { holes: 3, bytes: 7 }, vec![0; 7]));
        assert_eq!(next(9 * PIECE + 7), (PieceHeader::default(), Vec::new()));
    }

    #[tokio::test]
    async fn the_received_file_equals_the_sent_file() {
        let (source, target) = (sparse(), Arc::new(tempfile::tempfile().expect("a file")));
        let (near, far) = tokio::io::duplex(4096);
        let silence = Duration::from_secs(10);
        let (sent, taken) =
            tokio::join!(send(&source, 0, near, |_position| Ok(())), take(far, &target, silence, |_position| {}));
        sent.expect("sent");
        assert_eq!(taken.expect("taken"), 9 * PIECE + 7);
        let mut both = [vec![1; 10 * PIECE_BYTES], vec![2; 10 * PIECE_BYTES]];
        for (file, bytes) in [&source, &target].into_iter().zip(&mut both) {
            let length = fill(file, bytes, 0).expect("read");
            bytes.truncate(length);
        }
        assert!(both[0] == both[1] && both[0].len() as u64 == 9 * PIECE + 7, "the bytes differ");
    }
}
