//! The volumes on which this node has locks.
//!
//! Each one has a device node of its own that belongs to the worker, because tools open their descriptors again. All descriptors
//! are of that node, so QEMU's file locks work as in a directory. Two more bytes are locked to show what the descriptors are for.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io,
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use acp_base::Uid;
use acp_core_storage::RECORD_KEY;
use acp_wire_api::block_store::{Access, CreateRequest, OpenRequest, ResizeRequest, SetMetadataRequest};
use rustix::fs::{CWD, FileType, Mode, mknodat};

use super::{Engine, FORMAT_KEY, Lock, POOL_VOLUME, Takeover, WANTED_KEY, entries, failure};
use crate::worker::lock::{Kind, is_locked, try_lock};

/// Bytes that are locked on descriptors that need a shared lock, and an exclusive one. QEMU, the worker and the shim use
/// those up to 400.
pub(crate) const IS_OPEN: i64 = 500;
const IS_EXCLUSIVE: i64 = 501;

/// Time for which a lock that is no longer needed stays, because one operation opens a volume several times.
const LINGER: Duration = Duration::from_millis(1_500);

/// Time after which a busy node lets others have the lock of the pool, and the pause for that. LVM tries once a second.
const TURN: Duration = Duration::from_secs(10);
const TURN_PAUSE: Duration = Duration::from_millis(1_200);

/// Pause after a lock could not be released.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug)]
struct Attachment {
    /// `None`: the lock is from an earlier process, or its last change has failed.
    lock: Option<Lock>,
    since: Instant,
    /// Last times at which a descriptor was open, and at which one needed the exclusive lock.
    used: Instant,
    exclusive: Instant,
}

impl Attachment {
    fn new(lock: Option<Lock>) -> Self {
        let now = Instant::now();
        Self { lock, since: now, used: now, exclusive: now }
    }
}

/// The locks of this node. All calls block.
#[derive(Debug)]
pub(super) struct Attachments {
    engine: Arc<dyn Engine>,
    /// Directory of the device nodes.
    nodes: PathBuf,
    volumes: BTreeMap<String, Attachment>,
}

impl Attachments {
    pub(super) fn new(engine: Arc<dyn Engine>, nodes: PathBuf) -> Self {
        Self { engine, nodes, volumes: BTreeMap::new() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.volumes.is_empty()
    }

    pub(super) fn has_lost_locks(&self) -> io::Result<bool> {
        self.engine.has_lost_locks()
    }

    pub(super) fn join(&mut self, may_create: bool, on_lost: &dyn Fn() -> io::Result<()>) -> io::Result<()> {
        self.engine.join(may_create, &|| on_lost().and_then(|()| self.revoke_all()))?;
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.nodes)?;
        self.volumes = self.engine.attached()?.into_iter().map(|volume| (volume, Attachment::new(None))).collect();
        Ok(())
    }

    /// Leaves the pool. `WouldBlock`: volumes are in use.
    pub(super) fn leave(&mut self) -> io::Result<()> {
        for volume in self.volumes.keys().cloned().collect::<Vec<_>>() {
            if self.needed_lock(&volume)?.is_none() {
                self.release(&volume)?;
            }
        }
        if self.is_empty() {
            self.revoke_all().and_then(|()| fs::remove_dir(&self.nodes)).and_then(|()| self.engine.leave())
        } else {
            Err(io::Error::new(io::ErrorKind::WouldBlock, "volumes are still in use"))
        }
    }

    pub(super) fn create(&mut self, request: &CreateRequest) -> io::Result<()> {
        check_name(&request.volume)?;
        let lock = self.engine.create(request)?;
        self.volumes.extend(lock.map(|lock| (request.volume.clone(), Attachment::new(Some(lock)))));
        Ok(())
    }

    pub(super) fn set_metadata(&self, request: &SetMetadataRequest) -> io::Result<()> {
        check_name(&request.volume)?;
        // Some keys would configure the client of Ceph.
        if ![RECORD_KEY, WANTED_KEY, FORMAT_KEY].contains(&request.key.as_str()) && !request.key.starts_with("volumes/")
        {
            return failure(format!("{:?} is not a key of ACP", request.key));
        }
        if request.needs_pool_lock && self.needed_lock(POOL_VOLUME)? != Some(Lock::Exclusive) {
            return failure("this node has lost the lock of the pool meanwhile: try again");
        }
        self.engine.set_metadata(request)
    }

    pub(super) fn resize(&self, request: &ResizeRequest) -> io::Result<()> {
        if self.needed_lock(&request.volume)?.is_none() {
            return failure("this node has lost the lock of the volume meanwhile: try again");
        }
        self.engine.resize(request)
    }

    /// Opens a volume for the user `owner`. Returns `None` if another node has a conflicting lock.
    pub(super) fn open(
        &mut self,
        request: &OpenRequest,
        owner: u32,
        takeover: Takeover<'_>,
    ) -> io::Result<Option<File>> {
        let (volume, access) = (check_name(&request.volume)?, request.access);
        let is_exclusive = matches!(access, Access::Exclusive | Access::Takeover);
        let is_long = self.volumes.get(volume).is_some_and(|held| held.since.elapsed() > TURN);
        if volume == POOL_VOLUME && is_long && self.needed_lock(volume)?.is_none() {
            self.release(volume)?;
            std::thread::sleep(TURN_PAUSE);
        }
        let held = self.volumes.get(volume).and_then(|attachment| attachment.lock);
        // Without a known lock, a descriptor from an earlier process may need the exclusive one.
        let lock = match is_exclusive {
            true => Lock::Exclusive,
            false => held.or(self.needed_lock(volume)?).unwrap_or(Lock::Shared),
        };
        if held != Some(lock) && !self.lock(volume, lock, takeover)? {
            return Ok(None);
        }
        let (path, number) = (self.nodes.join(volume), self.engine.device(volume, request.size_bytes)?);
        if !fs::metadata(&path).is_ok_and(|node| node.rdev() == number && node.uid() == owner) {
            revoke(&path)?;
            mknodat(CWD, &path, FileType::BlockDevice, Mode::RUSR | Mode::WUSR, number)?;
            std::os::unix::fs::chown(&path, Some(owner), None)?;
        }
        let file = File::options().read(true).write(access != Access::Read).open(path)?;
        try_lock(&file, if is_exclusive { IS_EXCLUSIVE } else { IS_OPEN }, Kind::Shared).map_err(io::Error::other)?;
        self.note_use(volume, if is_exclusive { Lock::Exclusive } else { Lock::Shared });
        Ok(Some(file))
    }

    /// Gives up or weakens the locks that no descriptor has needed for a while.
    pub(super) fn release_unused(&mut self) -> io::Result<()> {
        for (volume, held) in self.volumes.clone() {
            let needed = self.needed_lock(&volume)?;
            needed.inspect(|lock| self.note_use(&volume, *lock));
            let released = match needed {
                None if held.used.elapsed() > LINGER => self.release(&volume),
                Some(Lock::Shared) if held.lock != needed && held.exclusive.elapsed() > LINGER => {
                    self.lock(&volume, Lock::Shared, None).map(drop)
                }
                None | Some(_) => continue,
            };
            if let Err(error) = released {
                tracing::warn!(volume, %error, "cannot release the lock of a volume yet");
                let later = Instant::now() + RETRY_PAUSE;
                self.volumes.insert(volume, Attachment { lock: None, used: later, exclusive: later, ..held });
            }
            // Calls of the worker come first.
            break;
        }
        Ok(())
    }

    /// Removes the device of an unused volume, and releases its lock.
    pub(super) fn release(&mut self, volume: &str) -> io::Result<()> {
        if self.needed_lock(check_name(volume)?)?.is_some() {
            return failure(format!("{volume} is in use"));
        }
        let Some(attachment) = self.volumes.get_mut(volume) else { return Ok(()) };
        attachment.lock = None;
        revoke(&self.nodes.join(volume))?;
        self.engine.unlock(volume)?;
        self.volumes.remove(volume);
        Ok(())
    }

    fn lock(&mut self, volume: &str, lock: Lock, takeover: Takeover<'_>) -> io::Result<bool> {
        let attachment = self.volumes.entry(volume.to_owned()).or_insert_with(|| Attachment::new(None));
        let before = attachment.lock.take();
        let is_locked = self.engine.lock(volume, lock, takeover)?;
        attachment.lock = if is_locked { Some(lock) } else { before };
        Ok(is_locked)
    }

    fn revoke_all(&self) -> io::Result<()> {
        entries(&self.nodes)?.iter().try_for_each(|name| revoke(&self.nodes.join(name)))
    }

    fn note_use(&mut self, volume: &str, lock: Lock) {
        let Some(attachment) = self.volumes.get_mut(volume) else { return };
        attachment.used = Instant::now();
        if lock == Lock::Exclusive {
            attachment.exclusive = attachment.used;
        }
    }

    /// Returns the lock that the open descriptors of a volume need.
    fn needed_lock(&self, volume: &str) -> io::Result<Option<Lock>> {
        let Some(device) = inspect(&self.nodes, volume)? else { return Ok(None) };
        let has = |byte| is_locked(&device, byte).map_err(io::Error::other);
        Ok(if has(IS_EXCLUSIVE)? { Some(Lock::Exclusive) } else { has(IS_OPEN)?.then_some(Lock::Shared) })
    }
}

/// Opens the device node of a volume without any lock, if there is one.
pub(super) fn inspect(nodes: &Path, volume: &str) -> io::Result<Option<File>> {
    match File::open(nodes.join(check_name(volume)?)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        // Somebody else has removed the device.
        Err(error) if error.raw_os_error() == Some(nix::libc::ENXIO) => Ok(None),
        opened => opened.map(Some),
    }
}

/// Rejects names that ACP does not give to volumes. The caller is not root.
fn check_name(volume: &str) -> io::Result<&str> {
    let is_id = |id: &str| id.parse::<Uid>().is_ok_and(|uid| uid.simple() == id);
    let is_own = volume == POOL_VOLUME || volume.strip_prefix("acp.").is_some_and(is_id);
    if is_own { Ok(volume) } else { failure(format!("{volume:?} is not a volume of ACP")) }
}

/// Removes a device node, if it exists. A process may keep its inode, and the kernel gives its number to another device.
fn revoke(node: &Path) -> io::Result<()> {
    let closed = std::os::unix::fs::chown(node, Some(0), Some(0))
        .and_then(|()| fs::set_permissions(node, fs::Permissions::from_mode(0o0)));
    let removed = closed.and_then(|()| fs::remove_file(node));
    removed.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
