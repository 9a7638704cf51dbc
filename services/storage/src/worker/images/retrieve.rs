//! Reads a source to its end, with limits for size and time.

use std::{
    fs::File,
    os::{fd::OwnedFd, unix::fs::FileExt},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use acp_base::ByteSize;
use acp_core_storage::{Algorithm, Checksum, DISK_BYTES_MAX};
use acp_io_sparse_transfer::{PIECE_BYTES, PieceHeader, next_data};
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    fs::{FileType, SeekFrom, fstat, seek},
    io::Errno,
};

use super::digest::Digests;
use crate::worker::{WorkerError, directory::Directory, inventory::BLOCK_BYTES, store::is_device};

/// Number of bytes that are read at a time. Shorter holes of a source are not skipped.
pub(crate) const CHUNK_BYTES: usize = PIECE_BYTES;
/// Minimum length of a run of zeros that becomes a hole.
const HOLE_BYTES: usize = 64 << 10;
/// Number of bytes after which the free space of the pool is checked again.
const SPACE_EVERY_BYTES: u64 = 64 << 20;
/// Interval between checks for cancellation while waiting for data.
const WAIT: Duration = Duration::from_millis(200);

/// Limits of a retrieval.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    pub(crate) bytes_max: u64,
    pub(crate) stall_limit: Duration,
}

/// Length of a source, as known before reading it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Length {
    pub(crate) bytes: u64,
    /// Length without holes, which is the required space.
    pub(crate) data_bytes: u64,
}

/// Progress of a retrieval.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Progress {
    pub(crate) bytes: u64,
    pub(crate) total: Option<u64>,
}

/// Step in which the progress is reported if the length is unknown.
const SAID_EVERY_BYTES: u64 = 64 << 20;

impl Progress {
    /// Returns the number of bytes received from a source of unknown length, in steps.
    pub(crate) fn so_far(self) -> Option<ByteSize> {
        let bytes = self.bytes - self.bytes % SAID_EVERY_BYTES;
        (self.total.is_none() && bytes > 0).then_some(ByteSize(bytes))
    }

    pub(crate) fn percent(self) -> Option<u32> {
        let total = self.total.filter(|total| *total > 0)?;
        let percent = u128::from(self.bytes.min(total)) * 100 / u128::from(total);
        u32::try_from(percent).ok()
    }
}

/// Result of reading a source to its end.
#[derive(Clone, Debug)]
pub(crate) struct RetrievalSummary {
    pub(crate) bytes: u64,
    /// Hash that identifies the image.
    pub(crate) sha256: String,
    /// Requested checksum.
    pub(crate) checksum: Option<Checksum>,
}

/// Cancels a retrieval on another thread when it is dropped.
#[derive(Debug, Default)]
pub(crate) struct Stop(Arc<AtomicBool>);

impl Stop {
    pub(crate) fn flag(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.0)
    }
}

impl Drop for Stop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Returns the length of a source if it is a regular file.
pub(crate) fn length(source: &OwnedFd) -> Option<Length> {
    let stat = fstat(source).ok().filter(|stat| FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile)?;
    let (bytes, blocks) = (u64::try_from(stat.st_size).ok()?, u64::try_from(stat.st_blocks).ok()?);
    Some(Length { bytes, data_bytes: bytes.min(blocks.saturating_mul(BLOCK_BYTES)) })
}

/// Source of a file.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Input<'a> {
    pub(crate) descriptor: &'a OwnedFd,
    /// Whether the file comes in pieces, as another node sends it.
    pub(crate) is_in_pieces: bool,
}

impl Input<'_> {
    /// Reads the next chunk. Returns the number of zero chunks before it, and its length. `length` is the length of a regular file.
    fn next(
        self,
        chunk: &mut [u8],
        position: u64,
        length: Option<u64>,
        bounds: &Bounds,
        stop: &AtomicBool,
    ) -> Result<(u64, usize), WorkerError> {
        if !self.is_in_pieces {
            let holes = length.map_or(Ok(0), |length| skip_hole(self.descriptor, position, length))?;
            return Ok((holes, fill(self.descriptor, chunk, bounds, stop)?));
        }
        let mut header = [0; PieceHeader::BYTES];
        let is_whole = fill(self.descriptor, &mut header, bounds, stop)? == header.len();
        let header = PieceHeader::parse(header).filter(|_| is_whole).ok_or(WorkerError::BrokenOff)?;
        let piece = &mut chunk[..header.bytes as usize];
        if fill(self.descriptor, piece, bounds, stop)? < piece.len() {
            return Err(WorkerError::BrokenOff);
        }
        Ok((header.holes.into(), piece.len()))
    }
}

/// Copies a source to `target`, or only measures it if there is no target. Zeros become holes, and existing holes are skipped.
/// `on_progress` receives the number of bytes so far, and returns the expected length if it is known. Blocks. Stops early when `stop` is
/// set.
pub(crate) fn copy(
    source: Input<'_>,
    target: Option<&File>,
    asked: Option<Algorithm>,
    bounds: &Bounds,
    directory: &Directory,
    stop: &AtomicBool,
    mut on_progress: impl FnMut(u64) -> Option<Length>,
) -> Result<RetrievalSummary, WorkerError> {
    let mut space = SpaceCheck { next: 0, bounds, directory };
    let mut sink = Sparse { file: target, length: 0, data: 0 };
    let mut digests = Digests::new(asked);
    let mut chunk = vec![0; CHUNK_BYTES];
    let file_length = length(source.descriptor).map(|length| length.bytes);
    loop {
        let (holes, count) = source.next(&mut chunk, sink.length, file_length, bounds, stop)?;
        // A node may announce more zeros than any disk has, and each of them would be hashed.
        if holes > DISK_BYTES_MAX.saturating_sub(sink.length) / CHUNK_BYTES as u64 {
            return Err(WorkerError::TooLarge(ByteSize(DISK_BYTES_MAX)));
        }
        for _ in 0..holes {
            if stop.load(Ordering::Relaxed) {
                return Err(WorkerError::Cancelled);
            }
            digests.zeros();
            sink.length += CHUNK_BYTES as u64;
        }
        if count == 0 {
            break;
        }
        let read = &chunk[..count];
        let is_data = sink.write(read).map_err(|error| space.full(error))?;
        if is_data || count < CHUNK_BYTES {
            digests.data(read);
        } else {
            digests.zeros();
        }
        let length = on_progress(sink.length);
        space.check(&sink, length)?;
    }
    if let Some(target) = target.filter(|target| !is_device(target)) {
        target.set_len(sink.length).map_err(|error| space.full(error))?;
    }
    let (sha256, checksum) = digests.finish();
    Ok(RetrievalSummary { bytes: sink.length, sha256, checksum })
}

/// Skips the hole at `position` of a file, and returns its length in chunks.
fn skip_hole(source: &OwnedFd, position: u64, length: u64) -> Result<u64, WorkerError> {
    let chunks = next_data(source, position, length).saturating_sub(position) / CHUNK_BYTES as u64;
    let next = SeekFrom::Start(position + chunks * CHUNK_BYTES as u64);
    seek(source, next).map_err(WorkerError::errno("read the source of the image"))?;
    Ok(chunks)
}

/// Reads a full chunk, or the rest of the source.
fn fill(source: &OwnedFd, chunk: &mut [u8], bounds: &Bounds, stop: &AtomicBool) -> Result<usize, WorkerError> {
    let mut filled = 0;
    while filled < chunk.len() {
        wait_for_data(source, bounds, stop)?;
        match rustix::io::read(source, &mut chunk[filled..]) {
            Ok(0) => break,
            Ok(count) => filled += count,
            Err(Errno::INTR | Errno::AGAIN) => {}
            Err(errno) => return Err(WorkerError::errno("read the source of the image")(errno)),
        }
    }
    Ok(filled)
}

fn wait_for_data(source: &OwnedFd, bounds: &Bounds, stop: &AtomicBool) -> Result<(), WorkerError> {
    let mut waited = Duration::ZERO;
    let pause = Timespec::try_from(WAIT).expect("it is short");
    loop {
        if stop.load(Ordering::Relaxed) {
            return Err(WorkerError::Cancelled);
        }
        match poll(&mut [PollFd::new(source, PollFlags::IN)], Some(&pause)) {
            Ok(0) => waited += WAIT,
            Ok(_) => return Ok(()),
            Err(Errno::INTR) => {}
            Err(errno) => return Err(WorkerError::errno("wait for the source of the image")(errno)),
        }
        if waited >= bounds.stall_limit {
            return Err(WorkerError::Stalled(bounds.stall_limit.as_secs()));
        }
    }
}

/// Enforces the size limits and the reserve of the pool.
struct SpaceCheck<'a> {
    next: u64,
    bounds: &'a Bounds,
    directory: &'a Directory,
}

impl SpaceCheck<'_> {
    fn check(&mut self, sink: &Sparse<'_>, length: Option<Length>) -> Result<(), WorkerError> {
        let expected = length.map(|length| length.data_bytes);
        if sink.data.max(expected.unwrap_or(0)) > self.bounds.bytes_max {
            return Err(WorkerError::TooLarge(ByteSize(self.bounds.bytes_max)));
        }
        if sink.length > DISK_BYTES_MAX {
            return Err(WorkerError::TooLarge(ByteSize(DISK_BYTES_MAX)));
        }
        if sink.data < self.next {
            return Ok(());
        }
        self.next = sink.data + SPACE_EVERY_BYTES;
        let free = self.free()?;
        let needed = expected.map(|expected| expected.saturating_sub(sink.data));
        if free == 0 || needed.is_some_and(|needed| needed > free) {
            return Err(WorkerError::NoSpace { free: ByteSize(free), needed: needed.map(ByteSize) });
        }
        Ok(())
    }

    fn free(&self) -> Result<u64, WorkerError> {
        Ok(self.directory.space()?.usable_bytes())
    }

    fn full(&self, error: std::io::Error) -> WorkerError {
        match error.kind() {
            std::io::ErrorKind::StorageFull | std::io::ErrorKind::QuotaExceeded => {
                WorkerError::NoSpace { free: ByteSize(self.free().unwrap_or(0)), needed: None }
            }
            _ => WorkerError::io("write the image")(error),
        }
    }
}

/// Writes a file, with holes in place of zeros.
struct Sparse<'a> {
    file: Option<&'a File>,
    length: u64,
    /// Number of bytes that were actually written.
    data: u64,
}

impl Sparse<'_> {
    /// Appends data. Returns whether it contained anything but zeros.
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<bool> {
        let before = self.data;
        for block in bytes.chunks(HOLE_BYTES) {
            if *block != ZEROS[..block.len()] {
                if let Some(file) = self.file {
                    file.write_all_at(block, self.length)?;
                }
                self.data += block.len() as u64;
            }
            self.length += block.len() as u64;
        }
        Ok(self.data > before)
    }
}

static ZEROS: [u8; HOLE_BYTES] = [0; HOLE_BYTES];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percents_need_a_total() {
        assert_eq!(Progress { bytes: 1, total: None }.percent(), None);
        assert_eq!(Progress { bytes: 1 << 26, total: Some(1 << 30) }.so_far(), None);
        assert_eq!(Progress { bytes: (1 << 26) + 1, total: None }.so_far(), Some(ByteSize::mib(64)));
        assert_eq!(Progress { bytes: 0, total: Some(0) }.percent(), None);
        assert_eq!(Progress { bytes: 1, total: Some(3) }.percent(), Some(33));
        assert_eq!(Progress { bytes: u64::MAX, total: Some(u64::MAX) }.percent(), Some(100));
        assert_eq!(Progress { bytes: 9, total: Some(3) }.percent(), Some(100));
    }
}
