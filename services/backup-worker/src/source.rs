//! Files of a new backup, in the form in which `rustic_core` reads them.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io::{self, Cursor, Read as _, Seek as _},
    os::fd::OwnedFd,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use acp_base::Name;
use acp_io_nbd::Client;
use acp_wire_api::backup::worker::BackupRequest;
use acp_wire_model::volume::Extent;
use rustic_core::{
    ReadSource, ReadSourceEntry, ReadSourceOpen, RusticResult,
    jiff::Timestamp,
    repofile::{Metadata, Node, NodeType},
};

use crate::{
    abort::Abort,
    chunks::{self, CHUNK_BYTES, Chunk, StoredChunk},
    error::WorkerError,
};

/// Maximum size of the list of changes. That is enough for a disk of 100 TiB in which every other chunk has changed.
const CHANGES_BYTES_MAX: u64 = 1 << 30;

/// Maximum size of a file that is no disk. The largest one is the configuration of a cluster.
pub(crate) const FILE_BYTES_MAX: u64 = 256 << 20;

/// Name of the file that explains how to restore the system without ACP.
const MANUAL: &str = "HOW-TO-RESTORE.txt";

/// A connected disk with its changes.
#[derive(Debug)]
pub(crate) struct Disk {
    pub(crate) client: Client,
    changes: Vec<Extent>,
}

impl Disk {
    /// Connects to a disk with the two file descriptors of the call.
    pub(crate) fn connect(name: &Name, fds: (OwnedFd, OwnedFd), silence: Duration) -> Result<Self, WorkerError> {
        let text = content(fds.1, CHANGES_BYTES_MAX);
        let text = text.map_err(WorkerError::io(format!("read the changes of disk {name}")))?;
        let changes = serde_json::from_slice(&text);
        let changes = changes.map_err(|error| WorkerError::Invalid(format!("changes of disk {name}: {error}")))?;
        let client = Client::after_request(fds.0, silence);
        let client = client.map_err(|source| WorkerError::Disk { disk: name.clone(), source })?;
        Ok(Self { client, changes })
    }
}

/// Reads a file that was passed with a call from its beginning.
fn content(file: OwnedFd, bytes_max: u64) -> io::Result<Vec<u8>> {
    let (mut file, mut content) = (File::from(file), Vec::new());
    file.rewind()?;
    match file.take(bytes_max + 1).read_to_end(&mut content)? as u64 > bytes_max {
        true => Err(io::ErrorKind::FileTooLarge.into()),
        false => Ok(content),
    }
}

/// Files that are stored with the disks.
pub(crate) type Files = BTreeMap<Name, Vec<u8>>;

/// Reads the files that are stored with the disks.
pub(crate) fn read_files(names: &[Name], fds: impl Iterator<Item = OwnedFd>) -> Result<Files, WorkerError> {
    let read = |(name, fd): (&Name, OwnedFd)| {
        let content = content(fd, FILE_BYTES_MAX).map_err(WorkerError::io(format!("read {name}")))?;
        Ok((name.clone(), content))
    };
    names.iter().zip(fds).map(read).collect()
}

/// Content of a new backup.
#[derive(Debug)]
pub(crate) struct Plan {
    system: Name,
    /// Name of the backups for commands.
    path: String,
    files: Files,
    disks: BTreeMap<Name, (Disk, Vec<Chunk>)>,
    /// Time that identifies the chunks that are read now.
    now: Timestamp,
    /// Data that has been read so far.
    read_bytes: AtomicU64,
}

impl Plan {
    /// Plans a backup. `parents` contains the chunks of each disk in its parent.
    pub(crate) fn new(
        request: &BackupRequest,
        disks: Vec<Disk>,
        files: Files,
        parents: &BTreeMap<Name, BTreeMap<u64, StoredChunk>>,
    ) -> Result<Self, WorkerError> {
        let (none, mut planned) = (BTreeMap::new(), BTreeMap::new());
        for (disk, connected) in request.disks.iter().zip(disks) {
            let name = &disk.name;
            let parent = parents.get(name).unwrap_or(&none);
            let chunks = chunks::plan(connected.client.size_bytes(), parent, &connected.changes);
            let chunks = chunks.map_err(|reason| WorkerError::Invalid(format!("changes of disk {name}: {reason}")))?;
            let is_taken = files.contains_key(name) || name.as_str() == MANUAL;
            if is_taken || planned.insert(name.clone(), (connected, chunks)).is_some() {
                return Err(WorkerError::Invalid(format!("disks: the name {name} is used twice")));
            }
        }
        let (system, now, read_bytes) = (request.state.system_name.clone(), Timestamp::now(), AtomicU64::new(0));
        let mut plan = Self { system, path: request.state.path(), files, disks: planned, now, read_bytes };
        let manual = plan.manual().into_bytes();
        plan.files.insert(MANUAL.parse().map_err(|error| WorkerError::Defect(format!("{MANUAL}: {error}")))?, manual);
        Ok(plan)
    }

    /// Returns the size of each disk in bytes.
    pub(crate) fn sizes(&self) -> Vec<(Name, u64)> {
        self.disks.iter().map(|(name, (disk, _))| (name.clone(), disk.client.size_bytes())).collect()
    }

    /// Returns the directory of the backup in the repository.
    pub(crate) fn root(&self) -> PathBuf {
        PathBuf::from(format!("/{}", self.system))
    }

    /// Returns the number of files.
    pub(crate) fn files(&self) -> usize {
        self.files.len() + self.disks.values().map(|(_, chunks)| chunks.len()).sum::<usize>()
    }

    /// Returns the size of all chunks.
    pub(crate) fn data_bytes(&self) -> u64 {
        self.disks.values().map(|(disk, chunks)| disk.client.size_bytes().min(chunks.len() as u64 * CHUNK_BYTES)).sum()
    }

    pub(crate) fn read_bytes(&self) -> u64 {
        self.read_bytes.load(Ordering::Relaxed)
    }

    /// Returns the progress in percent.
    pub(crate) fn percent(&self) -> u32 {
        let is_read = |chunk: &&Chunk| chunk.read_at.is_none();
        let changed: usize = self.disks.values().map(|(_, chunks)| chunks.iter().filter(is_read).count()).sum();
        let done = self.read_bytes() * 100 / (changed as u64 * CHUNK_BYTES).max(1);
        u32::try_from(done).unwrap_or(u32::MAX).min(99)
    }

    fn manual(&self) -> String {
        let (system, path) = (&self.system, &self.path);
        let mut text = format!(
            "This is a backup of {path}. ACP restores it with: acpctl backup restore REPOSITORY/{path}\n\n\
             Without ACP, fetch its files with restic, and join the chunks of each disk to a raw image:\n\n\
             restic -r REPOSITORY restore latest --path /{system} --target out\n",
        );
        for (name, bytes) in self.sizes() {
            text += &format!(
                "truncate -s {bytes} {name}.raw\n\
                 for p in $(find out/{system}/{name} -type f); do dd if=$p of={name}.raw bs=4M seek=$((10#${{p##*/}})) conv=notrunc,sparse; done\n"
            );
        }
        text
    }

    fn file(&self, name: &Name, content: &[u8]) -> Entry {
        entry(self.root().join(name.as_str()), content.len() as u64, self.now, Content::File(content.to_vec()))
    }

    fn chunk(self: &Arc<Self>, name: &Name, at: usize, abort: &Abort) -> Option<Entry> {
        let (disk, chunks) = self.disks.get(name)?;
        let chunk = *chunks.get(at)?;
        let bytes = chunks::bytes(chunk.number, disk.client.size_bytes());
        let content = Content::Chunk { plan: Arc::clone(self), disk: name.clone(), chunk, abort: abort.clone() };
        let path = self.root().join(name.as_str()).join(chunks::path(chunk.number));
        Some(entry(path, bytes, chunk.read_at.unwrap_or(self.now), content))
    }

    fn read(&self, name: &Name, chunk: Chunk) -> Result<Vec<u8>, WorkerError> {
        let gone = || WorkerError::Defect(format!("disk {name} is not connected"));
        let (disk, _) = self.disks.get(name).ok_or_else(gone)?;
        let bytes = chunks::bytes(chunk.number, disk.client.size_bytes());
        let mut data = vec![0; usize::try_from(bytes).map_err(|error| WorkerError::Defect(error.to_string()))?];
        let read = disk.client.read(chunk.offset(), &mut data);
        read.map_err(|source| WorkerError::Disk { disk: name.clone(), source })?;
        self.read_bytes.fetch_add(bytes, Ordering::Relaxed);
        Ok(data)
    }
}

type Entry = ReadSourceEntry<Content>;

fn entry(path: PathBuf, size: u64, read_at: Timestamp, content: Content) -> Entry {
    let meta = Metadata { size, mtime: Some(read_at), mode: Some(0o600), ..Metadata::default() };
    let node = Node::new_node(path.file_name().unwrap_or_default(), NodeType::File, meta);
    ReadSourceEntry { path, node, open: Some(content) }
}

/// Content of a file. It is read only if the parent has no file with the same path, size and time.
#[derive(Debug)]
pub(crate) enum Content {
    File(Vec<u8>),
    Chunk { plan: Arc<Plan>, disk: Name, chunk: Chunk, abort: Abort },
}

impl ReadSourceOpen for Content {
    type Reader = Cursor<Vec<u8>>;

    fn open(self) -> RusticResult<Self::Reader> {
        Ok(Cursor::new(match self {
            Self::File(content) => content,
            Self::Chunk { plan, disk, chunk, abort } => {
                plan.read(&disk, chunk).unwrap_or_else(|error| abort.fail(error))
            }
        }))
    }
}

/// The files of a plan.
#[derive(Debug)]
pub(crate) struct Source {
    pub(crate) plan: Arc<Plan>,
    pub(crate) abort: Abort,
}

impl ReadSource for Source {
    type Open = Content;
    type Iter = Box<dyn Iterator<Item = RusticResult<Entry>> + Send>;

    fn size(&self) -> RusticResult<Option<u64>> {
        Ok(None)
    }

    /// Returns the files in the order of their paths, as the format requires.
    fn entries(&self) -> Self::Iter {
        let (plan, abort) = (Arc::clone(&self.plan), self.abort.clone());
        let names: BTreeSet<Name> = plan.files.keys().chain(plan.disks.keys()).cloned().collect();
        Box::new(names.into_iter().flat_map(move |name| -> Self::Iter {
            if let Some(content) = plan.files.get(&name) {
                return Box::new(std::iter::once(Ok(plan.file(&name, content))));
            }
            let (plan, abort) = (Arc::clone(&plan), abort.clone());
            Box::new((0..).map_while(move |at| plan.chunk(&name, at, &abort).map(Ok)))
        }))
    }
}
