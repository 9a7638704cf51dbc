//! Transfer of the differences between two versions of a disk.
//!
//! Each change begins with its position, the number of zeros there, and the length of the data that follows them. An empty
//! change marks the end.

use std::{io, ops::Range, sync::Arc, time::Duration};

use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    time::timeout,
};

use crate::{PACED_BYTES, Pacer, TransferError};

/// Size of the parts in which data is read and sent.
const PART_BYTES: usize = 1 << 20;

/// Maximum length of the data of a change in bytes: that of a chunk in a backup.
pub const CHANGE_BYTES_MAX: usize = 4 << 20;

/// Header of a change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ChangeHeader {
    /// Position of the change in bytes.
    pub offset: u64,
    /// Number of zero bytes at this position.
    pub zeros: u64,
    /// Length of the data behind the zeros in bytes, at most [`CHANGE_BYTES_MAX`].
    pub bytes: u32,
}

impl ChangeHeader {
    /// Size of a header in bytes.
    pub const BYTES: usize = 20;

    /// Marks the end.
    pub const END: Self = Self { offset: 0, zeros: 0, bytes: 0 };

    /// Encodes the header.
    pub fn to_bytes(self) -> [u8; Self::BYTES] {
        let mut bytes = [0; Self::BYTES];
        bytes[..8].copy_from_slice(&self.offset.to_be_bytes());
        bytes[8..16].copy_from_slice(&self.zeros.to_be_bytes());
        bytes[16..].copy_from_slice(&self.bytes.to_be_bytes());
        bytes
    }

    /// Parses a header. Returns `None` if the data is too long.
    pub fn parse(bytes: [u8; Self::BYTES]) -> Option<Self> {
        let (offset, rest) = bytes.split_first_chunk()?;
        let (zeros, rest) = rest.split_first_chunk()?;
        let (offset, zeros) = (u64::from_be_bytes(*offset), u64::from_be_bytes(*zeros));
        let bytes = u32::from_be_bytes(*rest.first_chunk()?);
        usize::try_from(bytes).is_ok_and(|bytes| bytes <= CHANGE_BYTES_MAX).then_some(Self { offset, zeros, bytes })
    }

    /// Whether it marks the end.
    pub const fn is_end(self) -> bool {
        self.zeros == 0 && self.bytes == 0
    }
}

/// Reads a change. `data` then contains its data.
///
/// # Errors
/// Errors of the stream, and a timeout if nothing arrives for `silence`.
pub async fn read_change(
    mut from: impl AsyncRead + Unpin,
    data: &mut Vec<u8>,
    silence: Duration,
) -> io::Result<ChangeHeader> {
    let read = async {
        let mut first = [0; ChangeHeader::BYTES];
        from.read_exact(&mut first).await?;
        let header = ChangeHeader::parse(first).ok_or_else(|| io::Error::other("the received data is not a disk"))?;
        data.resize(usize::try_from(header.bytes).map_err(io::Error::other)?, 0);
        from.read_exact(data).await?;
        Ok(header)
    };
    let silent = |_elapsed| io::Error::new(io::ErrorKind::TimedOut, format!("no data was received for {silence:?}"));
    timeout(silence, read).await.map_err(silent)?
}

/// Sends these parts of a disk as changes. Each has a flag for whether it consists of zeros. `read` fills a buffer from an offset,
/// and may block. `on_sent` gets the length of each piece of data.
///
/// # Errors
/// Errors of `read` and of the stream, and a timeout if the stream takes nothing for `silence`.
pub async fn send_changes(
    read: impl Fn(u64, &mut [u8]) -> io::Result<()> + Send + Sync + 'static,
    parts: Vec<(Range<u64>, bool)>,
    (mut to, pacer, silence): (impl AsyncWrite + Unpin, &Pacer, Duration),
    mut on_sent: impl FnMut(u64),
) -> Result<(), TransferError> {
    let read = Arc::new(read);
    for (Range { start: mut offset, end }, is_zero) in parts {
        if is_zero && offset < end {
            write_change(&mut to, ChangeHeader { offset, zeros: end - offset, bytes: 0 }, &[], silence).await?;
            continue;
        }
        while offset < end {
            let most = if pacer.rate_bytes() > 0 { PACED_BYTES } else { PART_BYTES };
            let (read, mut data) =
                (Arc::clone(&read), vec![0; usize::try_from(end - offset).unwrap_or(most).min(most)]);
            let filled = tokio::task::spawn_blocking(move || read(offset, &mut data).map(|()| data)).await;
            let data = filled.map_err(io::Error::from).and_then(|data| data).map_err(TransferError::Sender)?;
            let bytes = u32::try_from(data.len()).unwrap_or(u32::MAX);
            pacer.pause(data.len()).await;
            write_change(&mut to, ChangeHeader { offset, zeros: 0, bytes }, &data, silence).await?;
            offset += u64::from(bytes);
            on_sent(bytes.into());
        }
    }
    write_change(&mut to, ChangeHeader::END, &[], silence).await
}

async fn write_change(
    mut to: impl AsyncWrite + Unpin,
    header: ChangeHeader,
    data: &[u8],
    silence: Duration,
) -> Result<(), TransferError> {
    let written = async {
        to.write_all(&header.to_bytes()).await?;
        to.write_all(data).await?;
        to.flush().await
    };
    timeout(silence, written).await.map_err(io::Error::from).and_then(|written| written).map_err(TransferError::Taker)
}

/// Forwards all changes up to their end.
///
/// # Errors
/// Errors of both streams, and a timeout if one side makes no progress for `silence`.
pub async fn pass_changes(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    silence: Duration,
) -> Result<(), TransferError> {
    let mut data = Vec::new();
    loop {
        let header = read_change(&mut from, &mut data, silence).await.map_err(TransferError::Sender)?;
        let write = async {
            to.write_all(&header.to_bytes()).await?;
            to.write_all(&data).await?;
            if header.is_end() { to.flush().await } else { Ok(()) }
        };
        let written = timeout(silence, write).await.map_err(io::Error::from).and_then(|written| written);
        written.map_err(TransferError::Taker)?;
        if header.is_end() {
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn changes_are_forwarded_unmodified_up_to_the_end_marker() {
        let (change, silence) = (ChangeHeader { offset: 1 << 40, zeros: 7, bytes: 3 }, Duration::from_secs(10));
        let sent = [&change.to_bytes()[..], b"abc", &ChangeHeader::END.to_bytes(), b"more"].concat();
        let mut passed = Vec::new();
        pass_changes(&sent[..], &mut passed, silence).await.expect("passed");
        assert_eq!(passed, sent[..sent.len() - 4]);
        let (mut from, mut data) = (&passed[..], Vec::new());
        assert_eq!(read_change(&mut from, &mut data, silence).await.expect("a change"), change);
        assert_eq!(data, b"abc");
        assert!(read_change(&mut from, &mut data, silence).await.expect("the end").is_end());
        let cut_off = pass_changes(&sent[..ChangeHeader::BYTES + 1], tokio::io::sink(), silence).await;
        assert!(matches!(cut_off, Err(TransferError::Sender(_))));
        let long = ChangeHeader { bytes: u32::MAX, ..change };
        assert_eq!(ChangeHeader::parse(long.to_bytes()), None);
    }
}
