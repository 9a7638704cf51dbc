//! Direct I/O on a block device. The page cache would hide the writes of other nodes.

use std::{
    fs::File,
    io::{self, Seek as _, SeekFrom},
    os::unix::fs::{FileExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard},
};

use rustix::{
    fs::{FallocateFlags, fallocate},
    io::Errno,
};

/// Unit of all reads and writes: the largest sector size.
pub(crate) const BLOCK: u64 = 4096;

/// Size of the range that one call fills with zeros.
const ZEROS_BYTES_MAX: u64 = 256 << 20;

/// Shared during each read or write of a volume other than the catalog.
static VOLUME_IO: RwLock<()> = RwLock::new(());

/// Keeps this process away from suspended devices. While it waits for one, it cannot end, so no successor could resume it.
pub(crate) fn pause_volumes() -> RwLockWriteGuard<'static, ()> {
    VOLUME_IO.write().unwrap_or_else(PoisonError::into_inner)
}

/// Converts a length to an index.
pub(crate) fn index(bytes: u64) -> usize {
    usize::try_from(bytes).expect("addresses have 64 bits")
}

/// Open block device.
#[derive(Debug)]
pub(crate) struct Device {
    pub(crate) file: File,
    path: PathBuf,
    is_catalog: bool,
}

impl Device {
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        Ok(Self { file: open(path, true, 0)?, path: path.into(), is_catalog: false })
    }

    /// Opens the catalog, whose writes are durable when they return.
    pub(crate) fn open_catalog(path: &Path) -> io::Result<Self> {
        Ok(Self { file: open(path, true, nix::libc::O_DSYNC)?, path: path.into(), is_catalog: true })
    }

    /// Returns a descriptor with its own locks.
    pub(crate) fn reopen(&self, is_writable: bool) -> io::Result<File> {
        open(&self.path, is_writable, 0)
    }

    fn begin_io(&self) -> Option<RwLockReadGuard<'static, ()>> {
        (!self.is_catalog).then(|| VOLUME_IO.read().unwrap_or_else(PoisonError::into_inner))
    }

    pub(crate) fn size_bytes(&self) -> io::Result<u64> {
        (&self.file).seek(SeekFrom::End(0))
    }

    /// Returns the number of writes, the written bytes, and the number of requests in progress. Returns `None` if the
    /// kernel does not count them.
    pub(crate) fn write_counters(&self) -> Option<[u64; 3]> {
        let statistics =
            std::fs::read_to_string(Path::new("/sys/block").join(self.path.file_name()?).join("stat")).ok()?;
        let fields: Vec<u64> = statistics.split_whitespace().filter_map(|field| field.parse().ok()).collect();
        (fields.len() > 8 && fields[0] > 0).then(|| [fields[4], fields[6] * 512, fields[8]])
    }

    pub(crate) fn read(&self, offset: u64, bytes: u64) -> io::Result<Vec<u8>> {
        let (_io, skipped, mut memory) = (self.begin_io(), offset % BLOCK, Vec::new());
        let blocks = aligned(&mut memory, skipped + bytes);
        self.file.read_exact_at(blocks, offset - skipped)?;
        Ok(blocks[index(skipped)..][..index(bytes)].to_vec())
    }

    /// Writes bytes. Nobody else may write to a block that they fill only in part.
    pub(crate) fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        if data.is_empty() {
            return Ok(());
        }
        let (_io, skipped, mut memory) = (self.begin_io(), offset % BLOCK, Vec::new());
        let blocks = aligned(&mut memory, skipped + data.len() as u64);
        if blocks.len() != data.len() {
            self.file.read_exact_at(blocks, offset - skipped)?;
        }
        blocks[index(skipped)..][..data.len()].copy_from_slice(data);
        self.file.write_all_at(blocks, offset - skipped)
    }

    /// Fills a range with zeros, and frees it if the storage can do that.
    pub(crate) fn zero(&self, start: u64, end: u64) -> io::Result<()> {
        if start >= end {
            return Ok(());
        }
        let first = start.next_multiple_of(BLOCK).min(end);
        let last = (end - end % BLOCK).max(first);
        self.write(start, &vec![0; index(first - start)])?;
        self.write(last, &vec![0; index(end - last)])?;
        for offset in (first..last).step_by(index(ZEROS_BYTES_MAX)) {
            let (_io, bytes) = (self.begin_io(), ZEROS_BYTES_MAX.min(last - offset));
            let zero = |method| fallocate(&self.file, method | FallocateFlags::KEEP_SIZE, offset, bytes);
            zero(FallocateFlags::PUNCH_HOLE).or_else(|_unsupported: Errno| zero(FallocateFlags::ZERO_RANGE))?;
        }
        Ok(())
    }

    pub(crate) fn sync(&self) -> io::Result<()> {
        let _io = self.begin_io();
        self.file.sync_data()
    }
}

fn open(path: &Path, is_writable: bool, flags: i32) -> io::Result<File> {
    File::options().read(true).write(is_writable).custom_flags(nix::libc::O_DIRECT | flags).open(path)
}

/// Returns whole blocks for this many bytes, at an address that suits direct I/O.
fn aligned(memory: &mut Vec<u8>, bytes: u64) -> &mut [u8] {
    let length = index(bytes.next_multiple_of(BLOCK));
    *memory = vec![0; length + index(BLOCK)];
    let start = memory.as_ptr().align_offset(index(BLOCK));
    &mut memory[start..][..length]
}
