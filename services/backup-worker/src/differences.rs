//! Content of a disk in a backup, for a receiver that may have another backup of it.

use acp_wire_model::volume::Extent;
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

/// Number of chunks that are read at the same time.
const READERS: usize = 4;
/// Maximum number of lost parts in a reply.
const LOST_MAX: usize = 1_000;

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
    /// Parts that are sent as zeros, because the index lacks their data.
    lost: Vec<Extent>,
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
        let (mut chunks, mut lost) = (BTreeMap::from_iter(gone), Vec::<Extent>::new());
        for (number, node) in changed {
            if node.content.iter().flatten().all(|blob| repository.get_index_entry(blob).is_ok()) {
                chunks.insert(number, Difference::Data(Box::new(node)));
                continue;
            } else if !request.salvage {
                return Err(WorkerError::MissingData);
            }
            let (offset, bytes, is_full) = (number * CHUNK_BYTES, bytes(&number), lost.len() == LOST_MAX);
            chunks.insert(number, Difference::Zeros(bytes));
            match lost.last_mut().filter(|last| is_full || last.offset + last.bytes == offset) {
                Some(last) => last.bytes = offset + bytes - last.offset,
                None => lost.push(Extent { offset, bytes, is_zero: true }),
            }
        }
        Ok(Self { repository, chunks, size_bytes, lost, _lock: lock })
    }

    pub(crate) fn reply(&self) -> ReadReply {
        let data = self.chunks.values().filter(|difference| matches!(difference, Difference::Data(_)));
        let changed_bytes = ByteSize(data.count() as u64 * CHUNK_BYTES);
        ReadReply { size_bytes: ByteSize(self.size_bytes), changed_bytes, lost: self.lost.clone() }
    }

    /// Sends all differences and the mark of the end. The mark is missing after an error, which the receiver notices.
    pub(crate) fn send(self, to: &mpsc::Sender<Vec<u8>>) -> Result<(), WorkerError> {
        let encode = |(number, difference): (&u64, &Difference)| match difference {
            Difference::Zeros(zeros) => {
                Ok(ChangeHeader { offset: number * CHUNK_BYTES, zeros: *zeros, bytes: 0 }.to_bytes().to_vec())
            }
            Difference::Data(node) => read(&self.repository, node).map(|data| change(number * CHUNK_BYTES, &data)),
        };
        // Each reader stays one chunk ahead.
        std::thread::scope(|scope| {
            let start = |first: usize| {
                let (chunks, (done, results)) =
                    (self.chunks.iter().skip(first).step_by(READERS), std::sync::mpsc::sync_channel(0));
                scope.spawn(move || chunks.map(encode).all(|result| done.send(result).is_ok()));
                results
            };
            let readers: Vec<_> = (0..READERS).map(start).collect();
            readers.iter().cycle().map_while(|reader| reader.recv().ok()).try_for_each(|change| pass(to, change?))
        })?;
        pass(to, ChangeHeader::END.to_bytes().to_vec())
    }
}

/// Encodes data of at most the size of a chunk.
pub(crate) fn change(offset: u64, data: &[u8]) -> Vec<u8> {
    let bytes = u32::try_from(data.len()).unwrap_or(u32::MAX);
    [&ChangeHeader { offset, zeros: 0, bytes }.to_bytes()[..], data].concat()
}

/// Passes a change to the receiver.
pub(crate) fn pass(to: &mpsc::Sender<Vec<u8>>, change: Vec<u8>) -> Result<(), WorkerError> {
    to.blocking_send(change).map_err(|_closed| WorkerError::Invalid("the receiver has disconnected".to_owned()))
}

/// Returns the size of a disk in a backup, and its chunks by number.
pub(crate) fn stored_chunks(
    repository: &Repository<impl IndexedTree>,
    backup: &str,
    disk: &Name,
) -> Result<(u64, BTreeMap<u64, Node>), WorkerError> {
    let missing = || WorkerError::NotFound(format!("backup {backup} with a disk {disk}"));
    let file = repository.get_snapshot_from_str(backup, |_any| true).map_err(|_unknown| missing())?;
    snapshot::check_format(&file)?;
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
    snapshot::check_format(&file)?;
    let path = format!("{}/{}", snapshot::system_name(&file), request.file);
    let node = crate::tree::find(&repository, file.tree, &path)?.ok_or_else(missing)?;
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
    if node.content.iter().flatten().any(|blob| repository.get_index_entry(blob).is_err()) {
        return Err(WorkerError::MissingData);
    }
    let data = repository.read_file_at(&repository.open_file(node)?, 0, length)?;
    let is_whole = data.len() == length;
    is_whole.then(|| data.to_vec()).ok_or(WorkerError::MissingData)
}
