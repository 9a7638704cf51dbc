//! Content of a disk in a backup, for a receiver that may have another backup of it.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, Seek as _, Write as _},
    os::fd::OwnedFd,
    sync::Arc,
};

use acp_base::{ByteSize, Name};
use acp_io_sparse_transfer::{CHANGE_BYTES_MAX, ChangeHeader};
use acp_wire_api::backup::worker::{ReadFileRequest, ReadReply, ReadRequest};
use rustic_core::{IndexedFull, IndexedFullStatus, IndexedTree, Repository, TreeId, repofile::Node};
use rustix::fs::{MemfdFlags, memfd_create};
use tokio::sync::mpsc;

use crate::{
    chunks::{self, CHUNK_BYTES},
    error::WorkerError,
    lock::{Lock, Purpose},
    repository::Access,
    snapshot,
    source::FILE_BYTES_MAX,
};

// A chunk is sent as one change.
const _: () = assert!(CHUNK_BYTES == CHANGE_BYTES_MAX as u64);

/// Difference in one chunk.
#[derive(Clone, Debug)]
enum Difference {
    Data(Box<Node>),
    Zeros(u64),
}

/// Differences that are sent to the receiver.
#[derive(Debug)]
pub(crate) struct Differences {
    repository: Repository<IndexedFullStatus>,
    chunks: BTreeMap<u64, Difference>,
    size_bytes: u64,
    /// Keeps restic from deleting data meanwhile.
    _lock: Lock,
}

impl Differences {
    /// Compares a disk in two backups, or with an empty disk.
    pub(crate) fn find(access: &Arc<Access>, request: &ReadRequest) -> Result<Self, WorkerError> {
        let lock = Lock::take(access, Purpose::Use)?;
        let repository = access.repository(None)?.to_indexed()?;
        let (size_bytes, wanted) = stored_chunks(&repository, &request.backup, &request.disk)?;
        let base = match &request.base {
            Some(base) => stored_chunks(&repository, base, &request.disk)?.1,
            None => BTreeMap::new(),
        };
        let bytes = |number: &u64| chunks::bytes(*number, size_bytes);
        let gone = base.keys().filter(|number| !wanted.contains_key(number) && bytes(number) > 0);
        let gone: Vec<_> = gone.map(|number| (*number, Difference::Zeros(bytes(number)))).collect();
        let is_same = |number: &u64, node: &Node| base.get(number).is_some_and(|other| other.content == node.content);
        let changed = wanted.into_iter().filter(|(number, node)| !is_same(number, node));
        let changed = changed.map(|(number, node)| (number, Difference::Data(Box::new(node))));
        let chunks = changed.chain(gone).collect();
        Ok(Self { repository, chunks, size_bytes, _lock: lock })
    }

    pub(crate) fn reply(&self) -> ReadReply {
        let data = self.chunks.values().filter(|difference| matches!(difference, Difference::Data(_)));
        let changed_bytes = ByteSize(data.count() as u64 * CHUNK_BYTES);
        ReadReply { size_bytes: ByteSize(self.size_bytes), changed_bytes }
    }

    /// Sends all differences and the mark of the end. The mark is missing after an error, which the receiver notices.
    pub(crate) fn send(self, to: &mpsc::Sender<Vec<u8>>) -> Result<(), WorkerError> {
        let send = |header: ChangeHeader, data: &[u8]| {
            let sent = to.blocking_send([&header.to_bytes()[..], data].concat());
            sent.map_err(|_closed| WorkerError::Invalid("the receiver has disconnected".to_owned()))
        };
        for (number, difference) in &self.chunks {
            let offset = number * CHUNK_BYTES;
            match difference {
                Difference::Zeros(zeros) => send(ChangeHeader { offset, zeros: *zeros, bytes: 0 }, &[])?,
                Difference::Data(node) => {
                    let data = read(&self.repository, node)?;
                    let bytes = u32::try_from(data.len()).map_err(|error| WorkerError::Defect(error.to_string()))?;
                    send(ChangeHeader { offset, zeros: 0, bytes }, &data)?;
                }
            }
        }
        send(ChangeHeader::END, &[])
    }
}

/// Returns the size of a disk in a backup, and its chunks by number.
pub(crate) fn stored_chunks(
    repository: &Repository<impl IndexedTree>,
    backup: &str,
    disk: &Name,
) -> Result<(u64, BTreeMap<u64, Node>), WorkerError> {
    let missing = || WorkerError::NotFound(format!("backup {backup} with a disk {disk}"));
    let file = repository.get_snapshot_from_str(backup, |_any| true).map_err(|_unknown| missing())?;
    let stored = snapshot::read(&file).ok_or_else(missing)?;
    let size_bytes = stored.disks.0.get(disk).ok_or_else(missing)?.bytes();
    let system = subtree(repository, file.tree, &stored.state.system_name)?.ok_or_else(missing)?;
    let mut chunks = BTreeMap::new();
    // An empty disk has no directory.
    let groups = subtree(repository, system, disk)?.map(|tree| repository.get_tree(&tree));
    for group in groups.transpose()?.into_iter().flat_map(|tree| tree.nodes) {
        let Some(tree) = group.subtree else { continue };
        for node in repository.get_tree(&tree)?.nodes {
            let number = node.name.parse().map_err(|_other| WorkerError::NotFound(format!("chunk {}", node.name)))?;
            chunks.insert(number, node);
        }
    }
    Ok((size_bytes, chunks))
}

/// Finds a directory. One that cannot be read is an error: the disk would seem to be empty.
fn subtree(
    repository: &Repository<impl IndexedTree>,
    parent: TreeId,
    name: &Name,
) -> Result<Option<TreeId>, WorkerError> {
    let found = repository.get_tree(&parent)?.nodes.into_iter().find(|node| node.name == name.as_str());
    Ok(found.and_then(|directory| directory.subtree))
}

/// Reads a file of a backup that is no disk.
pub(crate) fn read_file(access: &Access, request: &ReadFileRequest) -> Result<OwnedFd, WorkerError> {
    let missing = || WorkerError::NotFound(format!("backup {} with a file {}", request.backup, request.file));
    let repository = access.repository(None)?.to_indexed()?;
    let file = repository.get_snapshot_from_str(&request.backup, |_any| true).map_err(|_unknown| missing())?;
    let path = format!("{}/{}", snapshot::system_name(&file), request.file);
    let node = repository.node_from_path(file.tree, path.as_ref()).map_err(|_unknown| missing())?;
    if node.meta.size > FILE_BYTES_MAX || node.content.is_none() {
        return Err(missing());
    }
    let content = read(&repository, &node)?;
    let written = memfd_create("file", MemfdFlags::CLOEXEC).map_err(io::Error::from).and_then(|file| {
        let mut file = File::from(file);
        file.write_all(&content)?;
        file.rewind()?;
        Ok(file.into())
    });
    written.map_err(WorkerError::io(format!("pass on {}", request.file)))
}

/// Reads a file completely.
pub(crate) fn read(repository: &Repository<impl IndexedFull>, node: &Node) -> Result<Vec<u8>, WorkerError> {
    let length = usize::try_from(node.meta.size).map_err(|error| WorkerError::Defect(error.to_string()))?;
    let data = repository.read_file_at(&repository.open_file(node)?, 0, length)?;
    let is_whole = data.len() == length;
    is_whole.then(|| data.to_vec()).ok_or_else(|| WorkerError::NotFound(format!("complete file {}", node.name)))
}
