//! Files of a repository, in a directory or on a server.
//!
//! **Invariant**: snapshot and index files are listed only if they are complete.

mod directory;
mod rclone;
mod server;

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

use self::{directory::Directory, rclone::Rclone, server::Server};
use crate::error::WorkerError;

pub(crate) use directory::Space;

/// File that allows a new repository in place of one that has disappeared, for example on a new disk.
const BEGIN: &str = "new-repository";

/// The NFS share that this process has mounted. A process can mount only once.
static MOUNT: OnceLock<(String, OwnedFd)> = OnceLock::new();

/// Kind of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Config,
    Key,
    Lock,
    Snapshot,
    Index,
    Pack,
}

impl Kind {
    const FOLDERS: [Self; 5] = [Self::Key, Self::Lock, Self::Snapshot, Self::Index, Self::Pack];

    const fn folder(self) -> &'static str {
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
    pub(crate) fn new(name: &str, login: Option<&str>, state: &Path) -> Result<Self, WorkerError> {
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
        Ok(Self { name: name.to_owned(), location, place, accesses })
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

    /// Lists files with their sizes.
    pub(crate) fn list(&self, kind: Kind) -> io::Result<Vec<(String, u64)>> {
        either!(self, place => place.list(kind))
    }

    pub(crate) fn read(&self, kind: Kind, name: &str) -> io::Result<Vec<u8>> {
        either!(self, place => place.read(kind, name))
    }

    pub(crate) fn read_part(&self, kind: Kind, name: &str, offset: u32, length: u32) -> io::Result<Vec<u8>> {
        either!(self, place => place.read_part(kind, name, offset, length))
    }

    /// Returns the SHA-256 hash of a file's content, which is its name unless it is damaged.
    pub(crate) fn hash(&self, kind: Kind, name: &str) -> io::Result<String> {
        let Some(directory) = self.directory() else { return self.read(kind, name).map(|content| id_of(&content)) };
        let (mut content, mut hasher, mut buffer) = (directory.open(kind, name)?, Sha256::new(), vec![0; 1 << 20]);
        loop {
            match io::Read::read(&mut content, &mut buffer)? {
                0 => return Ok(to_hex(&hasher.finalize())),
                count => hasher.update(&buffer[..count]),
            }
        }
    }

    pub(crate) fn write(&self, kind: Kind, name: &str, content: &[Bytes]) -> io::Result<()> {
        either!(self, place => place.write(kind, name, content))
    }

    /// Deletes a file. A missing file is no error.
    pub(crate) fn remove(&self, kind: Kind, name: &str) -> io::Result<()> {
        either!(self, place => place.remove(kind, name))
    }

    /// Takes a damaged file out of use. Servers cannot rename it, so it is deleted there.
    pub(crate) fn set_aside(&self, kind: Kind, name: &str) -> io::Result<()> {
        self.directory().map_or_else(|| self.remove(kind, name), |directory| directory.set_aside(kind, name))
    }

    /// Deletes incomplete files of processes that have crashed.
    pub(crate) fn remove_leftovers(&self, age: Duration) -> io::Result<()> {
        either!(self, place => place.remove_leftovers(age))
    }

    /// Reads the snapshot and index files on a server again. Returns those that are incomplete or damaged.
    pub(crate) fn ignored(&self) -> io::Result<Vec<String>> {
        match &self.place {
            Place::Directory(_) => Ok(Vec::new()),
            Place::Server(server) => server.ignored(),
        }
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
fn present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}
