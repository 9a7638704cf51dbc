//! The interface between the worker and the storage of a pool: named files that appear and are replaced atomically.
//!
//! `files` implements it with a directory, and `block` with the volumes of LVM or Ceph. All calls block, and the process may be killed
//! at any time.

mod block;
mod files;

use std::{
    fmt,
    fs::File,
    io::{self, Seek as _, SeekFrom},
    os::{
        fd::AsFd,
        unix::fs::{FileExt as _, FileTypeExt as _},
    },
    time::SystemTime,
};

use acp_base::ByteSize;
use acp_core_storage::{PoolFile, qcow2_length};
use acp_wire_model::image::DiskFormat;
pub(super) use block::{BlockStore, Claim, PoolLock};
pub(super) use files::{FileStore, move_anew};
use rustix::fs::{FileType, OFlags};

/// Part of a pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Folder {
    Images,
    Volumes,
    /// Incomplete files.
    Staging,
}

impl Folder {
    pub(super) const fn of(place: &PoolFile) -> Self {
        match place {
            PoolFile::Image(_) => Self::Images,
            PoolFile::Volume(_) | PoolFile::Layer(..) => Self::Volumes,
        }
    }
}

/// A file of a store: its folder and its name.
pub(super) type StorePath<'a> = (Folder, &'a str);

/// Expected content of a new file. A volume needs its size in advance.
#[derive(Clone, Copy, Debug)]
pub(super) enum Room {
    /// This many bytes. Those that are not written read as zeros.
    Exact(u64),
    /// A stream of at most this many bytes, which contains its own end.
    Stream(u64),
    /// A qcow2 file with a disk of this size.
    Qcow2(ByteSize),
    /// Anything. On block storage, such a file is on the node's own disk until it is complete.
    Unknown,
}

impl Room {
    /// Returns the room for a disk.
    pub(super) const fn disk(format: DiskFormat, size: ByteSize) -> Self {
        match format {
            DiskFormat::Qcow2 => Self::Qcow2(size),
            DiskFormat::Raw | DiskFormat::Oci => Self::Exact(size.0),
        }
    }
}

/// Properties of a file.
#[derive(Clone, Debug, Default)]
pub(super) struct Properties {
    pub(super) file_bytes: u64,
    pub(super) allocated_bytes: u64,
    pub(super) is_reserved: bool,
    pub(super) modified: Option<SystemTime>,
    /// A number and the time of creation in nanoseconds, both hexadecimal.
    pub(super) identity: String,
}

/// Storage of a pool.
pub(super) trait Store: fmt::Debug + Send + Sync {
    /// Learns the changes of other nodes.
    fn refresh(&self) -> io::Result<()>;
    /// Lists the names in a folder, unordered.
    fn names(&self, folder: Folder) -> io::Result<Vec<String>>;
    /// Returns the properties of a file, and up to `head_bytes` from the beginning of a qcow2 file. Takes no lock.
    fn inspect(&self, path: StorePath<'_>, head_bytes: usize) -> io::Result<(Properties, Vec<u8>)>;
    /// Opens a file.
    fn open(&self, path: StorePath<'_>, access: OFlags) -> io::Result<File>;
    /// Opens a file to look at its locks. Returns `None` if no process of this node can have any.
    fn open_for_locks(&self, path: StorePath<'_>) -> io::Result<Option<File>>;
    /// Reads up to this many bytes of a small file.
    fn read(&self, path: StorePath<'_>, bytes_max: usize) -> io::Result<Vec<u8>>;
    /// Creates a file in the staging area.
    fn create(&self, name: &str, room: Room) -> io::Result<File>;
    /// Makes an open file at least this long. The new bytes are zeros.
    fn grow(&self, path: StorePath<'_>, file: &File, bytes: u64) -> io::Result<()>;
    /// Renames a file, atomically. `AlreadyExists`: the name is taken, and `may_replace` is not set.
    fn rename(&self, from: StorePath<'_>, to: StorePath<'_>, may_replace: bool) -> io::Result<()>;
    /// Gives a file of the folder `Volumes` a second name.
    fn link(&self, name: &str, second: &str) -> io::Result<()>;
    /// Removes a name.
    fn remove(&self, path: StorePath<'_>) -> io::Result<()>;
    /// Removes a file from the staging area. Does not block on block storage.
    fn discard(&self, name: &str) -> io::Result<()>;
    /// Makes the changes of the names in a folder durable.
    fn sync(&self, folder: Folder) -> io::Result<()>;
}

/// Returns whether this is a volume of block storage.
pub(super) fn is_device(file: impl AsFd) -> bool {
    rustix::fs::fstat(file).is_ok_and(|found| FileType::from_raw_mode(found.st_mode) == FileType::BlockDevice)
}

/// Returns the length of the content of a file or a volume. A volume with a qcow2 file is usually larger. Blocks.
pub(super) fn content_bytes(mut file: &File, format: DiskFormat) -> io::Result<u64> {
    let metadata = file.metadata()?;
    if !metadata.file_type().is_block_device() {
        return Ok(metadata.len());
    }
    let size = file.seek(SeekFrom::End(0))?;
    file.rewind()?;
    if format != DiskFormat::Qcow2 {
        return Ok(size);
    }
    qcow2_length(size, |offset, bytes| {
        let mut part = vec![0; usize::try_from(bytes).map_err(io::Error::other)?];
        file.read_exact_at(&mut part, offset).map(|()| part)
    })
}
