//! Files of a repository, in a directory or on a server.
//!
//! **Invariant**: snapshot and index files are listed only if they are complete.

mod compared;
mod directory;
mod rclone;
mod server;

use crate::bucket::Bucket;
use acp_base::Mutex;
use acp_io_sparse_transfer::{PACED_BYTES, Pacer};
use acp_wire_api::backup::worker::OpenRequest;
use std::collections::VecDeque;
use std::{
    io,
    os::fd::{AsRawFd as _, OwnedFd},
    path::{Path, PathBuf},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use acp_base::to_hex;
use acp_wire_model::repository::Location;
use bytes::Bytes;
use sha2::{Digest as _, Sha256};

use self::{compared::Comparisons, directory::Directory, rclone::Rclone, server::Server};
use crate::error::WorkerError;

pub(crate) use directory::Space;

/// File that allows a new repository in place of one that has disappeared, for example on a new disk.
const BEGIN: &str = "new-repository";

/// Number of packs that are remembered as the last ones that were read. A restore reads up to 20 at a time.
const RECENT_MAX: usize = 32;

/// The NFS share that this process has mounted. A process can mount only once.
static MOUNT: OnceLock<(String, OwnedFd)> = OnceLock::new();

/// Kind of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Config,
    Key,
    Lock,
    Snapshot,
    Index,
    Pack,
}

impl Kind {
    /// Returns the path of a file in restic's layout.
    pub(crate) fn path(self, name: &str) -> String {
        match self {
            Self::Config => "config".to_owned(),
            Self::Pack => format!("data/{}/{name}", name.get(..2).unwrap_or_default()),
            Self::Key | Self::Lock | Self::Snapshot | Self::Index => format!("{}/{name}", self.folder()),
        }
    }

    const FOLDERS: [Self; 5] = [Self::Key, Self::Lock, Self::Snapshot, Self::Index, Self::Pack];

    pub(crate) const fn folder(self) -> &'static str {
        match self {
            Self::Config => "",
            Self::Key => "keys",
            Self::Lock => "locks",
            Self::Snapshot => "snapshots",
            Self::Index => "index",
            Self::Pack => "data",
        }
    }
}

/// Storage of a repository.
#[derive(Debug)]
pub(crate) struct Store {
    /// Location as in the spec, for messages.
    pub(crate) name: String,
    location: Location,
    place: Place,
    accesses: Arc<Accesses>,
    compared: Comparisons,
    /// The bucket, if its files must be locked.
    pub(crate) bucket: Option<Bucket>,
    is_read_only: bool,
    /// The packs that were read last. If a reader fails, one of them may be damaged.
    recent: Mutex<VecDeque<String>>,
    /// Number of reads that have failed for another reason than damage, and the last of these errors.
    read_errors: Mutex<(u64, String)>,
}

#[derive(Debug)]
enum Place {
    Directory(Directory),
    Server(Box<Server>),
}

/// Calls the method of the same name for either place.
macro_rules! either {
    ($store:expr, $place:ident => $call:expr) => {
        match &$store.place {
            Place::Directory($place) => $call,
            Place::Server($place) => $call,
        }
    };
}

impl Store {
    /// Prepares the access to a location. `state` is the worker's own directory. Blocks while an NFS server does not
    /// respond.
    pub(crate) fn new(request: &OpenRequest, state: &Path) -> Result<Self, WorkerError> {
        let (name, login) = (request.location.as_str(), request.login.as_ref().map(|login| login.reveal()));
        let location: Location = name.parse().map_err(|reason| WorkerError::Invalid(format!("location: {reason}")))?;
        location.check_login(login).map_err(|reason| WorkerError::Invalid(format!("login: {reason}")))?;
        let (accesses, secret) = (Arc::<Accesses>::default(), login.unwrap_or_default());
        let directory = |path| Place::Directory(Directory::new(path, Arc::clone(&accesses)));
        let through = |rclone| Place::Server(Box::new(Server::through(rclone, Arc::clone(&accesses))));
        let place = match &location {
            Location::Directory(path) => directory(path.clone()),
            Location::Nfs(source) => directory(mount(source)?),
            Location::Rest(url) => Place::Server(Box::new(Server::at(url, login, Arc::clone(&accesses)))),
            Location::S3(bucket) => through(Rclone::s3(bucket, secret)),
            Location::Sftp(server) => {
                through(Rclone::sftp(server, secret, state).map_err(WorkerError::io(format!("use {name}")))?)
            }
        };
        let bucket = match (&location, request.immutable_s.filter(|_| !request.read_only)) {
            (Location::S3(bucket), Some(seconds)) => Some(Bucket::new(bucket, secret, seconds)),
            _ => None,
        };
        let (compared, recent, read_errors) = Default::default();
        Ok(Self {
            name: name.to_owned(),
            location,
            place,
            accesses,
            compared,
            bucket,
            is_read_only: request.read_only,
            recent,
            read_errors,
        })
    }

    /// Limits the data that is sent per second; 0: no limit.
    pub(crate) fn set_rate(&self, rate_bytes: u64) {
        self.accesses.pacer.set_rate(rate_bytes);
    }

    /// Tests whether the server refuses to delete files. It is asked for one that does not exist.
    pub(crate) fn is_append_only(&self) -> io::Result<bool> {
        match (&self.place, &self.location) {
            (Place::Server(server), Location::Rest(_)) if !self.is_read_only => {
                server.refuses_deletion(&id_of(b"a test of ACP"))
            }
            _ => Ok(false),
        }
    }

    /// Returns the packs that were read last.
    pub(crate) fn recent(&self) -> Vec<String> {
        self.recent.lock().iter().cloned().collect()
    }

    /// Runs work that takes unreadable data for missing data. Fails if the storage has failed meanwhile.
    pub(crate) fn reliably<T>(&self, work: impl FnOnce() -> T) -> Result<T, WorkerError> {
        let before = self.read_errors.lock().0;
        let result = work();
        let (count, last) = self.read_errors.lock().clone();
        if count == before {
            Ok(result)
        } else {
            Err(WorkerError::io(format!("read {}", self.name))(io::Error::other(last)))
        }
    }

    fn note_error(&self, error: &io::Error) {
        if !matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof) {
            let mut errors = self.read_errors.lock();
            *errors = (errors.0 + 1, error.to_string());
        }
    }

    fn check_writable(&self) -> io::Result<()> {
        let refusal = || io::Error::new(io::ErrorKind::ReadOnlyFilesystem, "it is declared as read-only");
        if self.is_read_only { Err(refusal()) } else { Ok(()) }
    }

    /// Returns the directory, unless the repository is on a server that is not mounted.
    pub(crate) const fn directory(&self) -> Option<&Directory> {
        match &self.place {
            Place::Directory(directory) => Some(directory),
            Place::Server(_) => None,
        }
    }

    /// Returns the file that allows a new repository.
    pub(crate) fn begin_file(&self) -> Option<PathBuf> {
        Some(self.directory()?.path().join(BEGIN))
    }

    /// Returns the error for a repository that has disappeared.
    pub(crate) fn absent(&self) -> WorkerError {
        let remedy = match &self.location {
            Location::Directory(_) => {
                format!("mount its file system. To begin a new repository there: touch {}/{BEGIN}", self.name)
            }
            Location::Nfs(_) => {
                format!("check the server's disks. To begin a new repository, create the file {BEGIN} there")
            }
            Location::Rest(_) | Location::S3(_) | Location::Sftp(_) => {
                "check the server's disks. To begin a new repository there, delete this one in ACP and create it again"
                    .to_owned()
            }
        };
        WorkerError::NoRepository(self.name.clone(), remedy)
    }

    /// Completes when the storage has not responded for this time.
    pub(crate) async fn silence(&self, limit: Duration) {
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let (mut before, mut ticks) = (count(&self.accesses.ended), tokio::time::interval(limit));
        // The first tick comes immediately.
        ticks.tick().await;
        loop {
            ticks.tick().await;
            let ended = count(&self.accesses.ended);
            if ended == before && ended < count(&self.accesses.begun) {
                return;
            }
            before = ended;
        }
    }

    /// Returns whether there is a repository.
    pub(crate) fn exists(&self) -> Result<bool, WorkerError> {
        let found = match &self.place {
            Place::Directory(directory) => directory.list(Kind::Config).map(|found| !found.is_empty()),
            Place::Server(server) => server.exists(),
        };
        found.map_err(WorkerError::io(format!("read {}", self.name)))
    }

    /// Creates the folders of a repository.
    pub(crate) fn create(&self) -> Result<(), WorkerError> {
        // On a node that runs from a checkout, the user has no name.
        let (name, user) = (&self.name, rustix::process::getuid().as_raw());
        either!(self, place => place.create()).map_err(WorkerError::io(match &self.location {
            Location::Directory(_) => {
                format!("create the repository in {name}; to allow it: install -d -o {user} {name}")
            }
            Location::Nfs(_) => {
                format!("create the repository in {name}; the server must let the user with id {user} write there")
            }
            Location::Rest(_) | Location::S3(_) | Location::Sftp(_) => format!("create the repository in {name}"),
        }))
    }

    /// Lists files with their sizes, including incomplete ones.
    fn entries(&self, kind: Kind) -> io::Result<Vec<(String, u64)>> {
        either!(self, place => place.list(kind))
    }

    /// Reads a file from the storage.
    fn fetch(&self, kind: Kind, name: &str) -> io::Result<Vec<u8>> {
        either!(self, place => place.read(kind, name))
    }

    pub(crate) fn read_part(&self, kind: Kind, name: &str, offset: u32, length: u32) -> io::Result<Vec<u8>> {
        let mut recent = self.recent.lock();
        recent.retain(|other| other != name);
        recent.truncate(RECENT_MAX - 1);
        recent.push_front(name.to_owned());
        drop(recent);
        either!(self, place => place.read_part(kind, name, offset, length)).inspect_err(|error| self.note_error(error))
    }

    /// Returns the SHA-256 hash of a file's content, which is its name unless it is damaged.
    pub(crate) fn hash(&self, kind: Kind, name: &str) -> io::Result<String> {
        let Some(directory) = self.directory() else { return self.fetch(kind, name).map(|content| id_of(&content)) };
        let (mut content, mut hasher, mut buffer) = (directory.open(kind, name)?, Sha256::new(), vec![0; 1 << 20]);
        loop {
            match io::Read::read(&mut content, &mut buffer)? {
                0 => return Ok(to_hex(&hasher.finalize())),
                count => hasher.update(&buffer[..count]),
            }
        }
    }

    pub(crate) fn write(&self, kind: Kind, name: &str, content: &[Bytes]) -> io::Result<()> {
        self.check_writable()?;
        either!(self, place => place.write(kind, name, content))?;
        let bucket = self.bucket.as_ref().filter(|_bucket| kind != Kind::Lock);
        bucket.map_or(Ok(()), |bucket| bucket.lock(&[kind.path(name)]).map(drop))
    }

    /// Deletes a file. A missing file is no error.
    pub(crate) fn remove(&self, kind: Kind, name: &str) -> io::Result<()> {
        self.check_writable()?;
        either!(self, place => place.remove(kind, name))
    }

    /// Takes a damaged file out of use. Servers cannot rename it, so it is deleted there.
    pub(crate) fn set_aside(&self, kind: Kind, name: &str) -> io::Result<()> {
        self.check_writable()?;
        self.directory().map_or_else(|| self.remove(kind, name), |directory| directory.set_aside(kind, name))
    }

    /// Deletes incomplete files of processes that have crashed.
    pub(crate) fn remove_leftovers(&self, age: Duration) -> io::Result<()> {
        self.directory().map_or(Ok(()), |directory| directory.remove_leftovers(age))?;
        self.incomplete(age)?.into_iter().try_for_each(|(kind, name)| self.remove(kind, &name))
    }

    /// Returns the free space. Servers do not report it.
    pub(crate) fn space(&self) -> io::Result<Option<Space>> {
        self.directory().map(Directory::space).transpose()
    }
}

/// Mounts an NFS share unless this was done before, and returns a path that leads to it.
fn mount(source: &str) -> Result<PathBuf, WorkerError> {
    if MOUNT.get().is_none() {
        let own = source.to_owned();
        if let Some(mounted) = acp_io_linux::mount::once(move || acp_io_linux::mount::nfs(&own)) {
            let root = mounted.map_err(WorkerError::Server)?;
            MOUNT.get_or_init(|| (source.to_owned(), root));
        }
    }
    let refused = || WorkerError::Server(format!("this worker may not mount {source}: restart it"));
    let (_source, root) = MOUNT.get().filter(|(mounted, _root)| mounted == source).ok_or_else(refused)?;
    Ok(PathBuf::from(format!("/proc/self/fd/{}", root.as_raw_fd())))
}

/// Number of accesses to the storage. If a server does not respond, they never end.
#[derive(Debug, Default)]
struct Accesses {
    begun: AtomicU64,
    ended: AtomicU64,
    pacer: Pacer,
}

/// Content that is read no faster than the limit of the bandwidth allows.
struct PacedReader<'a>(&'a [u8], &'a Accesses);

impl io::Read for PacedReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let (length, _piece) = (buffer.len().min(PACED_BYTES), self.1.begin());
        let count = self.0.read(&mut buffer[..length])?;
        self.1.pacer.wait(count);
        Ok(count)
    }
}

impl Accesses {
    fn begin(&self) -> PendingAccess<'_> {
        self.begun.fetch_add(1, Ordering::Relaxed);
        PendingAccess(self)
    }
}

/// An access that has not ended.
#[derive(Debug)]
struct PendingAccess<'a>(&'a Accesses);

impl Drop for PendingAccess<'_> {
    fn drop(&mut self) {
        self.0.ended.fetch_add(1, Ordering::Relaxed);
    }
}

/// Returns whether a name is a SHA-256 hash, as those of all files except the configuration.
fn is_id(name: &str) -> bool {
    name.len() == 64 && name.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

/// Returns the name of a file with this content.
pub(crate) fn id_of(content: &[u8]) -> String {
    to_hex(&Sha256::digest(content))
}

/// Converts the error for a missing file to `None`: others may delete files at any time.
pub(crate) fn present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}
