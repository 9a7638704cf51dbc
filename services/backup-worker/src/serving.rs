//! Serves a disk of a backup over NBD: for a guest that starts before its data is fetched, and for reading single files.

use std::{
    collections::{BTreeMap, VecDeque},
    os::{fd::OwnedFd, unix::net::UnixStream},
    sync::Arc,
};

use acp_io_nbd::{ReadError, ServedDisk};
use acp_wire_api::backup::worker::ServeDiskRequest;
use rustic_core::{IndexedFullStatus, Repository, repofile::Node};

use crate::{
    chunks::CHUNK_BYTES,
    differences::{read, stored_chunks},
    error::WorkerError,
    lock::{Lock, Purpose},
    repository::Access,
};

/// Number of chunks that are kept in memory, 4 MiB each. A guest reads in a few places at a time.
const CACHED_MAX: usize = 8;

/// Maximum number of chunks that one block status looks at.
const EXTENT_CHUNKS_MAX: usize = 512;

/// A disk of a backup.
struct StoredDisk {
    access: Arc<Access>,
    backup: String,
    /// Whether damage has caused a check of the repository.
    is_checked: bool,
    repository: Repository<IndexedFullStatus>,
    size_bytes: u64,
    chunks: BTreeMap<u64, Node>,
    /// Content of chunks by their numbers, most recently used first.
    cached: VecDeque<(u64, Vec<u8>)>,
    /// Keeps restic from deleting data meanwhile.
    _lock: Lock,
}

/// Opens a disk, and serves it on a thread of its own until the client disconnects.
pub(crate) fn begin(access: &Arc<Access>, request: &ServeDiskRequest, connection: OwnedFd) -> Result<(), WorkerError> {
    let lock = Lock::take(access, Purpose::Use)?;
    let repository = access.repository(None)?.to_indexed()?;
    let (size_bytes, chunks) = stored_chunks(&repository, &request.backup, &request.disk)?;
    let mut disk = StoredDisk {
        access: Arc::clone(access),
        backup: request.backup.clone(),
        is_checked: false,
        repository,
        size_bytes,
        chunks,
        cached: VecDeque::new(),
        _lock: lock,
    };
    let connection = UnixStream::from(connection);
    connection.set_nonblocking(false).map_err(WorkerError::io("take over a connection"))?;
    let serve = move || {
        if let Err(error) = acp_io_nbd::serve(&connection, &mut disk) {
            tracing::info!(%error, "the connection to a reader of a disk has ended");
        }
    };
    std::thread::Builder::new()
        .name("disk".to_owned())
        .spawn(serve)
        .map(drop)
        .map_err(WorkerError::io("start a thread"))
}

impl StoredDisk {
    /// Returns the content of a chunk; nothing for a chunk of zeros.
    fn chunk(&mut self, number: u64) -> Result<&[u8], ReadError> {
        let Some(node) = self.chunks.get(&number) else { return Ok(&[]) };
        let cached =
            self.cached.iter().position(|(cached, _data)| *cached == number).and_then(|at| self.cached.remove(at));
        let data = match cached {
            Some((_number, data)) => data,
            None => read(&self.repository, node).or_else(|error| {
                tracing::warn!(chunk = number, %error, "cannot read a part of a disk");
                // The data counts as damaged only if it cannot be read from a repository that responds.
                self.access.check_present().map_err(|_absent| ReadError::Unreachable)?;
                read(&self.repository, node).map_err(|again| {
                    if !std::mem::replace(&mut self.is_checked, true) {
                        tracing::error!(error = %crate::check::explain(&self.access, &self.backup, again), "a reader has found damage");
                    }
                    ReadError::Damaged
                })
            })?,
        };
        self.cached.truncate(CACHED_MAX - 1);
        self.cached.push_front((number, data));
        Ok(&self.cached[0].1)
    }
}

impl ServedDisk for StoredDisk {
    fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    fn extent(&self, offset: u64) -> (bool, u64) {
        let first = offset / CHUNK_BYTES;
        let following = self.chunks.range(first..).map(|(number, _node)| *number);
        let adjacent =
            following.clone().zip(first..).take(EXTENT_CHUNKS_MAX).take_while(|(number, next)| number == next);
        match adjacent.last() {
            Some((last, _same)) => (true, ((last + 1) * CHUNK_BYTES).min(self.size_bytes)),
            None => (false, following.clone().next().map_or(self.size_bytes, |next| next * CHUNK_BYTES)),
        }
    }

    fn read(&mut self, mut offset: u64, mut buffer: &mut [u8]) -> Result<(), ReadError> {
        while !buffer.is_empty() {
            let index = |bytes: u64| usize::try_from(bytes).unwrap_or(usize::MAX);
            let within = offset % CHUNK_BYTES;
            let (part, rest) = buffer.split_at_mut(buffer.len().min(index(CHUNK_BYTES - within)));
            match self.chunk(offset / CHUNK_BYTES)? {
                [] => {}
                data => {
                    part.copy_from_slice(data.get(index(within)..index(within) + part.len()).ok_or(ReadError::Damaged)?)
                }
            }
            (offset, buffer) = (offset + part.len() as u64, rest);
        }
        Ok(())
    }
}
