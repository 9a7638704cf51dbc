//! Access to the files in a pool's directory.

pub(super) mod format;
mod mark;
mod space;

use std::{
    fs::File,
    io,
    os::fd::{AsFd, AsRawFd as _, OwnedFd},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use acp_base::{ByteSize, Mutex, Uid};
use acp_core_storage::PoolFile;
use acp_io_daemon::NodeFile;
use acp_io_failpoint::point;
use acp_wire_model::{format::Format, image::DiskFormat, pool::PoolDriver};
use rustix::{
    fs::{AtFlags, Dir, Mode, OFlags, ResolveFlags},
    io::Errno,
};

use self::mark::{FORMAT_MARK, MARK, MARK_ASIDE, mark_identity, read_mark, write_mark};
use super::{
    Pool, WorkerError,
    drivers::{mount, prepared::PreparedFlag, shared},
    store::{BlockStore, FileStore, Folder, Store},
};

/// Directory of the shares, which are named by their uids.
const SHARES: &str = "shares";
/// Directory of the copies of mirrors.
pub(super) const MIRRORS: &str = "mirrors";
/// Directory of incomplete files.
const STAGING: &str = "staging";
/// Entries that a directory may contain before it becomes a pool: remains of an earlier attempt, and the directory created by `mkfs`.
const KNOWN_ENTRIES: [&str; 10] =
    [".", "..", "images", "volumes", SHARES, MIRRORS, STAGING, MARK, shared::TURNS, "lost+found"];

/// Paths are resolved below a directory, without following any links.
pub(super) const CONFINED: ResolveFlags =
    ResolveFlags::BENEATH.union(ResolveFlags::NO_SYMLINKS).union(ResolveFlags::NO_MAGICLINKS);

const DIRECTORY: OFlags = OFlags::DIRECTORY.union(OFlags::RDONLY).union(OFlags::CLOEXEC);

/// Only the owner has access to a pool. Systems receive file descriptors, not paths.
const DIRECTORY_MODE: Mode = Mode::RWXU;

/// Users of guests write to a share. No process of the host uses their ids, and the parent directory is closed to all other users.
const SHARE_MODE: Mode = Mode::RWXU.union(Mode::RWXG).union(Mode::RWXO);

/// A pool and the state of its directory.
#[derive(Debug)]
pub(super) struct Root {
    pool: Pool,
    prepared: PreparedFlag,
    node: Option<NodeFile>,
    is_swept: AtomicBool,
    /// Free space of the file system that its thin pool has given to other volumes.
    unbacked_bytes: Arc<AtomicU64>,
    /// File system that was mounted for the pool, unless the pool is a directory.
    mounted: Mutex<Option<OwnedFd>>,
    /// This worker's staging directory in a shared pool.
    pub(super) own: Mutex<Option<shared::StagingArea>>,
    /// Volumes of a pool on block storage.
    pub(super) block: Option<Arc<BlockStore>>,
}

/// Open directory of a pool. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct Directory(Arc<Parts>);

#[derive(Debug)]
struct Parts {
    root: OwnedFd,
    /// Directories of the pool. On block storage, they are on the node's own disk, for tools that need files.
    files: FileStore,
    /// Volumes of a pool on block storage, and the place for files of unknown size.
    block: Option<(Arc<BlockStore>, Directory)>,
    reserve_bytes: ByteSize,
    unbacked_bytes: Arc<AtomicU64>,
    identity: String,
    /// Format in the pool's mark at the time of opening.
    format: Option<Format>,
}

impl Root {
    pub(super) fn new(pool: Pool) -> Self {
        let prepared = PreparedFlag::new(pool.is_prepared);
        let (is_swept, unbacked_bytes, mounted, own) = Default::default();
        Self { pool, prepared, node: None, is_swept, unbacked_bytes, mounted, own, block: None }
    }

    /// Stores in the worker's directory whether the pool was prepared.
    pub(super) fn noted(mut self, directory: &Path) -> Self {
        self.prepared = self.prepared.noted(directory, self.pool.uid);
        self.pool.is_prepared = self.prepared.is_set();
        self
    }

    /// Sets the node that mounts the pool, or its volumes.
    pub(super) fn on(self, node: NodeFile, block: Option<Arc<BlockStore>>) -> Self {
        Self { node: Some(node), block, ..self }
    }

    pub(super) const fn spec(&self) -> &Pool {
        &self.pool
    }

    pub(super) const fn is_shared(&self) -> bool {
        self.pool.shared
    }

    /// Returns whether the page cache is unsafe for disks. A cached write could fail after it was acknowledged: in a full thin pool,
    /// or when the storage has evicted this node. A direct write fails at once, and QEMU pauses its guest. In a shared pool, the
    /// target of a migration would also get an outdated length of a file from the cache, and read zeros beyond it.
    pub(super) const fn needs_direct_io(&self) -> bool {
        self.pool.shared
            || matches!(self.pool.driver, PoolDriver::LvmThin | PoolDriver::Nfs | PoolDriver::Cephfs)
            || self.pool.driver.is_block()
    }

    /// Returns whether allocated blocks guarantee space, and can be released safely.
    pub(super) const fn can_reserve(&self) -> bool {
        !self.pool.shared && matches!(self.pool.driver, PoolDriver::Directory | PoolDriver::Btrfs)
    }

    pub(super) fn path(&self) -> String {
        self.pool.path.display().to_string()
    }

    /// Opens the directory. Creates and marks it if the pool is new. Blocks.
    pub(super) fn open(&self) -> Result<Directory, WorkerError> {
        let root = self.open_root()?;
        let format = read_mark(&root, FORMAT_MARK).map_err(|errno| self.refused(errno, "read the format of"))?;
        // Nothing is written to a pool of an unknown format.
        let format = format::parse(format.as_deref(), FORMAT_MARK)?;
        self.check_mark(root.as_fd())?;
        let images = self.subdirectory(&root, "images")?;
        let volumes = self.subdirectory(&root, "volumes")?;
        let staging = self.subdirectory(&root, STAGING)?;
        self.prepared.set().map_err(WorkerError::io("note that the pool is prepared"))?;
        let (mut files, mut identity) =
            (FileStore { images, volumes, staging, is_shared: self.pool.shared }, String::new());
        if self.pool.shared {
            identity = mark_identity(&root).map_err(|errno| self.refused(errno, "read the pool's mark"))?;
            let mut own = self.own.lock();
            let own = match &mut *own {
                Some(own) => own,
                none => none.insert(shared::StagingArea::make(&root, &files.staging)?),
            };
            files.staging = own.directory(&self.pool.path)?;
        }
        let (reserve_bytes, unbacked_bytes) = (self.pool.reserve_bytes, Arc::clone(&self.unbacked_bytes));
        let directory =
            Directory(Arc::new(Parts { root, files, block: None, reserve_bytes, unbacked_bytes, identity, format }));
        if !self.pool.shared && !self.is_swept.swap(true, Ordering::Relaxed) {
            directory.sweep()?;
        }
        Ok(directory)
    }

    /// Opens a pool on block storage. `scratch` is a directory on the node's own disk. Blocks.
    pub(super) fn open_block(&self, block: &Arc<BlockStore>, scratch: Directory) -> Result<Directory, WorkerError> {
        if block.identity().is_empty() {
            block.refresh().map_err(|error| WorkerError::Mount(error.to_string()))?;
        }
        let parts =
            Parts::of_scratch(scratch.root(), self.pool.reserve_bytes).map_err(WorkerError::io("open the pool"))?;
        Ok(Directory(Arc::new(Parts {
            identity: block.identity(),
            format: block.format(),
            block: Some((Arc::clone(block), scratch)),
            ..parts
        })))
    }

    /// Opens the root of the file system that belongs to the pool, and mounts it if necessary.
    fn open_mounted(&self) -> Result<OwnedFd, WorkerError> {
        let mut mounted = self.mounted.lock();
        let root = match &mut *mounted {
            Some(root) => root,
            none => none.insert(mount::mount(&self.pool, self.node.as_ref().and_then(|node| node.identity().uid))?),
        };
        rustix::fs::openat(root, ".", DIRECTORY, Mode::empty())
            .map_err(|errno| self.refused(errno, "open the pool's directory"))
    }

    fn open_root(&self) -> Result<OwnedFd, WorkerError> {
        if !matches!(self.pool.driver, PoolDriver::Directory | PoolDriver::Mirror) {
            return self.open_mounted();
        }
        match rustix::fs::open(&self.pool.path, DIRECTORY, Mode::empty()) {
            Ok(root) => Ok(root),
            Err(Errno::NOENT)
                if self.prepared.is_set() || self.pool.shared || self.pool.driver == PoolDriver::Mirror =>
            {
                Err(WorkerError::NotMounted(self.path()))
            }
            Err(Errno::NOENT) => self.make_root(),
            Err(errno) => Err(self.refused(errno, "open the pool's directory")),
        }
    }

    fn make_root(&self) -> Result<OwnedFd, WorkerError> {
        use std::os::unix::fs::DirBuilderExt;
        let made = std::fs::DirBuilder::new().recursive(true).mode(DIRECTORY_MODE.bits()).create(&self.pool.path);
        if let Err(error) = made {
            tracing::info!(path = self.path(), %error, "cannot create the pool's directory");
            return Err(WorkerError::Missing { path: self.path(), uid: own_uid() });
        }
        let opened = rustix::fs::open(&self.pool.path, DIRECTORY, Mode::empty());
        opened.map_err(|errno| self.refused(errno, "open the pool's new directory"))
    }

    fn check_mark(&self, root: impl AsFd) -> Result<(), WorkerError> {
        match read_mark(&root, MARK) {
            Ok(Some(owner)) if owner == self.pool.uid.to_string() => Ok(()),
            Ok(Some(found)) if found.parse::<Uid>().is_err() => {
                Err(WorkerError::Mark { path: self.path(), found, uid: self.pool.uid })
            }
            Ok(Some(owner)) => Err(self.foreign(owner)),
            Ok(None) if self.prepared.is_set() => Err(WorkerError::NotMounted(self.path())),
            Ok(None) => self.mark(&root),
            Err(errno) => Err(self.refused(errno, "read the pool's mark")),
        }
    }

    fn mark(&self, root: impl AsFd) -> Result<(), WorkerError> {
        let entries = names(root.as_fd()).map_err(|errno| self.refused(errno, "list the pool's directory"))?;
        let is_foreign = |name: &String| !KNOWN_ENTRIES.contains(&name.as_str()) && !name.starts_with(MARK_ASIDE);
        if let Some(entry) = entries.into_iter().find(is_foreign) {
            return Err(WorkerError::NotEmpty { path: self.path(), entry });
        }
        write_mark(&root, MARK, self.pool.uid, false)
            .map_err(|errno| self.refused(errno, "mark the pool's directory"))?;
        // Another worker may have marked the directory at the same time.
        match read_mark(&root, MARK) {
            Ok(Some(owner)) if owner != self.pool.uid.to_string() => Err(self.foreign(owner)),
            Ok(_) => Ok(()),
            Err(errno) => Err(self.refused(errno, "read the pool's mark")),
        }
    }

    fn foreign(&self, owner: String) -> WorkerError {
        WorkerError::Foreign { path: self.path(), owner, remedy: mount::how_to_remove(&self.pool, MARK) }
    }

    fn subdirectory(&self, root: &OwnedFd, name: &str) -> Result<OwnedFd, WorkerError> {
        match rustix::fs::mkdirat(root, name, DIRECTORY_MODE) {
            Ok(()) => rustix::fs::fsync(root).map_err(|errno| self.refused(errno, "make a directory durable in"))?,
            Err(Errno::EXIST) => {}
            Err(errno) => return Err(self.refused(errno, "make a directory in the pool")),
        }
        let opened = rustix::fs::openat2(root, name, DIRECTORY, Mode::empty(), CONFINED);
        opened.map_err(|errno| self.refused(errno, "open a directory in the pool"))
    }

    fn refused(&self, errno: Errno, doing: &str) -> WorkerError {
        match errno {
            Errno::ACCESS | Errno::PERM if self.pool.driver == PoolDriver::Cephfs => WorkerError::Mount(
                "Ceph refuses this node: after an eviction, it reconnects by itself; otherwise check `ceph auth get client.acp`".to_owned(),
            ),
            Errno::ACCESS | Errno::PERM if self.pool.driver == PoolDriver::Nfs => {
                WorkerError::ServerPermission { path: self.path(), uid: own_uid() }
            }
            Errno::ACCESS | Errno::PERM => match closed_parent(&self.pool.path) {
                Some(closed) => WorkerError::Closed { path: self.path(), closed: closed.display().to_string() },
                None => WorkerError::Permission { path: self.path(), uid: own_uid() },
            },
            other => WorkerError::errno(format!("{doing} {}", self.path()))(other),
        }
    }
}

impl Parts {
    fn of_scratch(root: &OwnedFd, reserve_bytes: ByteSize) -> io::Result<Self> {
        let (images, volumes, staging) = (root.try_clone()?, root.try_clone()?, root.try_clone()?);
        let (files, unbacked_bytes) = (FileStore { images, volumes, staging, is_shared: false }, Arc::default());
        let (root, identity) = (root.try_clone()?, String::new());
        Ok(Self { root, files, block: None, reserve_bytes, unbacked_bytes, identity, format: None })
    }
}

impl Directory {
    /// Uses a directory outside of the pool as a staging area. Blocks.
    pub(super) fn scratch(path: &Path, reserve_bytes: ByteSize) -> io::Result<Self> {
        Ok(Self(Arc::new(Parts::of_scratch(&rustix::fs::open(path, DIRECTORY, Mode::empty())?, reserve_bytes)?)))
    }

    pub(super) fn store(&self) -> &dyn Store {
        self.block().map_or(&self.0.files, |block| &**block)
    }

    /// Returns the volumes of a pool on block storage.
    pub(super) fn block(&self) -> Option<&Arc<BlockStore>> {
        self.0.block.as_ref().map(|(block, _scratch)| block)
    }

    /// Returns the place for files of unknown size.
    pub(super) fn with_files(&self) -> &Self {
        self.0.block.as_ref().map_or(self, |(_block, scratch)| scratch)
    }

    /// Returns whether other users cannot reach the volumes. Some file servers do not let this service set the mode. Blocks.
    pub(super) fn is_private(&self) -> Result<bool, Errno> {
        let modes = rustix::fs::fstat(&self.0.files.volumes)?.st_mode | rustix::fs::fstat(self.staging())?.st_mode;
        Ok(self.block().is_some() || !Mode::from_raw_mode(modes).intersects(Mode::XGRP | Mode::XOTH))
    }

    pub(super) fn staging(&self) -> &OwnedFd {
        &self.0.files.staging
    }

    pub(super) fn root(&self) -> &OwnedFd {
        &self.0.root
    }

    /// Returns whether other nodes use the same files.
    pub(super) fn is_shared(&self) -> bool {
        !self.0.identity.is_empty()
    }

    /// Returns an identity that distinguishes the directory from others with the same marker. Empty if the pool is not shared.
    pub(super) fn identity(&self) -> String {
        self.0.identity.clone()
    }

    /// Opens the directory of all shares, and creates it if necessary.
    pub(super) fn shares(&self) -> Result<OwnedFd, WorkerError> {
        if self.block().is_some() {
            return Err(WorkerError::Invalid("a share needs a pool with files, not one on a SAN or on RBD".into()));
        }
        made(&self.0.root, SHARES, DIRECTORY_MODE).map_err(WorkerError::errno("open the pool's shares"))
    }

    /// Opens the directory of the mirrors, and creates it if necessary.
    pub(super) fn mirrors(&self) -> Result<OwnedFd, WorkerError> {
        made(&self.0.root, MIRRORS, DIRECTORY_MODE).map_err(WorkerError::errno("open the pool's mirrors"))
    }

    /// Opens that directory without creating it.
    pub(super) fn existing_mirrors(&self) -> rustix::io::Result<OwnedFd> {
        rustix::fs::openat2(&self.0.root, MIRRORS, OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty(), CONFINED)
    }

    /// Opens the directory of a share, and creates it if necessary.
    pub(super) fn share(&self, share: Uid) -> Result<OwnedFd, WorkerError> {
        made(&self.shares()?, &share.to_string(), SHARE_MODE).map_err(WorkerError::errno("open the share"))
    }

    /// Lists the names in a folder, unordered.
    pub(super) fn names(&self, folder: Folder) -> Result<Vec<String>, WorkerError> {
        self.store().names(folder).map_err(WorkerError::io("list the files of the pool"))
    }

    /// Opens the file of a place.
    pub(super) fn open(&self, place: &PoolFile, format: DiskFormat, access: OFlags) -> io::Result<File> {
        self.open_named(place, &place.file_name(format), access)
    }

    /// Opens a file with another name in the folder of a place.
    pub(super) fn open_named(&self, place: &PoolFile, name: &str, access: OFlags) -> io::Result<File> {
        self.store().open((Folder::of(place), name), access)
    }

    /// Renames a file over another one, durably.
    pub(super) fn replace(&self, file: &PoolFile, other: &PoolFile, format: DiskFormat) -> Result<(), WorkerError> {
        let (store, folder) = (self.store(), Folder::of(file));
        let renamed = store.rename((folder, &file.file_name(format)), (folder, &other.file_name(format)), true);
        renamed.and_then(|()| store.sync(folder)).map_err(WorkerError::io(format!("replace {other}")))
    }

    /// Removes the files of a place in all formats, together with the files that belong to it, durably. Missing files are ignored.
    pub(super) fn remove(&self, place: &PoolFile) -> Result<(), WorkerError> {
        let (store, folder) = (self.store(), Folder::of(place));
        let files = [DiskFormat::Qcow2, DiskFormat::Raw, DiskFormat::Oci].map(|format| place.file_name(format));
        for name in files.into_iter().chain(self.names_beside(place)) {
            if_exists(store.remove((folder, &name))).map_err(WorkerError::io(format!("remove {place}")))?;
        }
        point("storage-worker.remove.unlinked")?;
        store.sync(folder).map_err(WorkerError::io(format!("remove {place} durably")))
    }

    /// Removes the incomplete files of an earlier worker. No other worker uses this directory.
    fn sweep(&self) -> Result<(), WorkerError> {
        let left = names(self.staging()).map_err(WorkerError::errno("list the pool's staging area"))?;
        left.iter().for_each(|name| remove_unfinished(self.staging(), name));
        Ok(())
    }
}

/// Turns the error of a missing file into `None`.
pub(super) fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    result.map(Some).or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(None) } else { Err(error) })
}

/// Opens a directory and sets its mode. Creates it, durably, if it does not exist.
fn made(parent: &OwnedFd, name: &str, mode: Mode) -> Result<OwnedFd, Errno> {
    let is_new = match rustix::fs::mkdirat(parent, name, Mode::RWXU) {
        Ok(()) => true,
        Err(Errno::EXIST) => false,
        Err(errno) => return Err(errno),
    };
    let directory = rustix::fs::openat2(parent, name, DIRECTORY, Mode::empty(), CONFINED)?;
    let has = Mode::from_raw_mode(rustix::fs::fstat(&directory)?.st_mode).intersection(SHARE_MODE);
    if is_new || has != mode {
        // The mode of a new directory depends on the umask, or an earlier worker may have stopped before setting it. Ignore the error if an
        // existing directory belongs to another user.
        rustix::fs::fchmod(&directory, mode).or_else(|errno| if is_new { Err(errno) } else { Ok(()) })?;
        rustix::fs::fsync(parent)?;
    }
    Ok(directory)
}

/// Removes an incomplete file of an earlier worker.
pub(super) fn remove_unfinished(staging: &OwnedFd, name: &str) {
    if matches!(name, "." | "..") {
        return;
    }
    tracing::info!(name, "removing an incomplete file");
    let path = format!("/proc/self/fd/{}/{name}", staging.as_raw_fd());
    let removed = match rustix::fs::unlinkat(staging, name, AtFlags::empty()) {
        // A directory with the downloaded parts of a container image.
        Err(Errno::ISDIR | Errno::PERM) => std::fs::remove_dir_all(path),
        removed => removed.map_err(io::Error::from),
    };
    if let Err(error) = removed {
        tracing::warn!(name, %error, "cannot remove an incomplete file");
    }
}

/// Returns the first directory on a path that this process may not enter.
fn closed_parent(path: &Path) -> Option<PathBuf> {
    let mut way: Vec<&Path> = path.ancestors().collect();
    way.reverse();
    let is_barred = |step: &&Path| {
        let opened = rustix::fs::open(*step, OFlags::PATH | OFlags::CLOEXEC, Mode::empty());
        matches!(opened, Err(Errno::ACCESS))
    };
    let barred = way.into_iter().find(is_barred)?;
    let parent = barred.parent()?;
    match std::fs::read_link(barred) {
        // The link itself is readable, so the closed directory is on the path to its target.
        Ok(target) => closed_parent(&parent.join(target)),
        Err(_no_link) => Some(parent.to_owned()),
    }
}

/// Returns the user id of this process.
fn own_uid() -> u32 {
    rustix::process::geteuid().as_raw()
}

pub(super) fn names(directory: impl AsFd) -> Result<Vec<String>, Errno> {
    let mut names = Vec::new();
    for entry in Dir::read_from(directory)? {
        names.push(entry?.file_name().to_string_lossy().into_owned());
    }
    Ok(names)
}

#[cfg(test)]
mod tests;
