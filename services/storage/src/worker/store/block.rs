//! Store on a shared volume group or on Ceph RBD (ADR 0034). Each file is a volume, whose record says which file it is. Labels and
//! owners are entries in the metadata of the volume `acp.pool`.
//!
//! **Invariants**: names change only under the lock of the pool, and each change is one write of one record. A volume is shrunk, merged
//! into or erased only by the node with its exclusive lock.

mod claims;
mod space;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io::{self, Read as _},
    sync::{Arc, Weak},
    time::{Duration, UNIX_EPOCH},
};

use acp_base::{Failure, Mutex, Uid};
use acp_core_storage::{RECORD_KEY, VolumeRecord, resolve_names};
use acp_io_daemon::new_uid;
use acp_io_failpoint::point;
use acp_io_rpc::ServiceClient;
use acp_wire_api::{Empty, Method, block_store as api};
use acp_wire_model::format::Format;
use base64::{Engine as _, engine::general_purpose::STANDARD};
pub(in crate::worker) use claims::Claim;
use rustix::{fs::OFlags, io::Errno};
use tokio::{runtime::Handle, sync::Notify};
use tokio_util::sync::CancellationToken;

use super::{Folder, Properties, Room, Store, StorePath};
use crate::{
    block_store::{FORMAT_KEY, POOL_VOLUME},
    worker::{WorkerError, directory::format},
};

/// Time limit of a call to the helper. A scan has a shorter one, after which this process is replaced.
const CALL_LIMIT: Duration = Duration::from_secs(3_600);

/// The volumes of a pool.
#[derive(Debug)]
pub(in crate::worker) struct BlockStore {
    helper: ServiceClient,
    runtime: Handle,
    drain: CancellationToken,
    node: Uid,
    reserve_bytes: u64,
    /// Time for which this node waits for the lock of the pool, and for the end of another node's merge.
    lock_limit: Duration,
    /// Held during each list and each change, so that a list does not hide a later change.
    calls: Mutex<()>,
    listing: Mutex<KnownVolumes>,
    pool_lock: Mutex<Weak<File>>,
    /// Volumes in the staging area that are no longer needed.
    discarded: Mutex<BTreeSet<String>>,
    /// Notified when there may be volumes to remove.
    pub(in crate::worker) has_garbage: Notify,
}

/// Result of the last list, with the changes of this node since then.
#[derive(Debug, Default)]
struct KnownVolumes {
    list: api::ListReply,
    /// Volumes without a readable record are not in here, and are never touched.
    records: BTreeMap<String, VolumeRecord>,
    /// Volume of each path.
    names: BTreeMap<String, String>,
    /// Whether the list was made under the present lock of the pool, and no header has changed since.
    is_current: bool,
}

impl KnownVolumes {
    fn index(&mut self) {
        let record = |volume: &api::Volume| volume.metadata.get(RECORD_KEY)?.parse().ok();
        let records = self.list.volumes.iter().filter_map(|(name, volume)| Some((name.clone(), record(volume)?)));
        self.records = records.collect();
        self.names = resolve_names(self.records.iter().map(|(volume, record)| (volume.as_str(), record)));
    }

    fn entry(&self, volume: &str, key: &str) -> Option<String> {
        self.list.volumes.get(volume)?.metadata.get(key).cloned()
    }

    fn format(&self) -> Result<Option<Format>, WorkerError> {
        format::parse(self.entry(POOL_VOLUME, FORMAT_KEY).as_deref(), "the entry `format` of the volume acp.pool")
    }
}

impl BlockStore {
    /// Must be called in the runtime of the worker.
    pub(in crate::worker) fn new(
        helper: ServiceClient,
        drain: CancellationToken,
        node: Uid,
        reserve_bytes: u64,
        lock_limit: Duration,
    ) -> Self {
        let (calls, listing, pool_lock, discarded, has_garbage) = Default::default();
        let (helper, runtime) = (helper.deadline(CALL_LIMIT), Handle::current());
        Self {
            helper,
            runtime,
            drain,
            node,
            reserve_bytes,
            lock_limit,
            calls,
            listing,
            pool_lock,
            discarded,
            has_garbage,
        }
    }

    /// Returns the identity of the storage, or an empty text before the first list. Does not block.
    pub(in crate::worker) fn identity(&self) -> String {
        self.listing.lock().list.identity.clone()
    }

    /// Returns the problem that the last list has shown. Does not block.
    pub(in crate::worker) fn warning(&self) -> String {
        self.listing.lock().list.warning.clone()
    }

    /// Returns the format in the pool's mark. Does not block.
    pub(in crate::worker) fn format(&self) -> Option<Format> {
        // A list with an unknown format is not kept.
        self.listing.lock().format().ok().flatten()
    }

    /// Marks the pool. All nodes write the same value, so this needs no lock, for which a failover would have to wait.
    pub(in crate::worker) fn set_format(&self, format: Format) -> io::Result<()> {
        self.set_entry(POOL_VOLUME, FORMAT_KEY, Some(format.to_string()), false)
    }

    /// Writes a small text file as metadata.
    pub(in crate::worker) fn write_text(&self, path: StorePath<'_>, text: &[u8]) -> io::Result<()> {
        self.set_entry(POOL_VOLUME, &key(path), Some(String::from_utf8_lossy(text).into()), true)
    }

    fn call<M: Method>(&self, request: M::Request) -> io::Result<M::Reply> {
        self.wait_for(self.helper.call::<M>(request))
    }

    /// Blocks until a call has ended. The runtime has no timers after the drain.
    fn wait_for<T>(&self, call: impl Future<Output = Result<T, Failure>>) -> io::Result<T> {
        let result = self.runtime.block_on(self.drain.run_until_cancelled(call));
        result
            .unwrap_or_else(|| Err(Failure::unavailable("the worker is stopping")))
            .map_err(|failure| io::Error::other(failure.message))
    }

    /// Opens a volume. Returns `None` if another node has a conflicting lock.
    fn open_volume(&self, volume: &str, size_bytes: u64, access: api::Access) -> io::Result<Option<File>> {
        let request = api::OpenRequest { volume: volume.to_owned(), size_bytes, access };
        let (_empty, mut fds) = self.wait_for(self.helper.call_fds::<api::Open>(request, Vec::new()))?;
        Ok(fds.pop().map(File::from))
    }

    fn list(&self) -> io::Result<()> {
        let (_calls, is_current) = (self.calls.lock(), self.pool_lock.lock().strong_count() > 0);
        let mut listing =
            KnownVolumes { list: self.call::<api::List>(Empty {})?, is_current, ..KnownVolumes::default() };
        if let Err(unknown) = listing.format() {
            // Without volumes and an identity, every operation fails.
            *self.listing.lock() = KnownVolumes::default();
            return Err(io::Error::other(unknown));
        }
        listing.index();
        *self.listing.lock() = listing;
        Ok(())
    }

    /// Returns the volume of a file, and its record.
    fn find(&self, path: StorePath<'_>) -> io::Result<(String, VolumeRecord)> {
        let listing = self.listing.lock();
        let volume = listing.names.get(&key(path)).ok_or(Errno::NOENT)?;
        Ok((volume.clone(), listing.records[volume].clone()))
    }

    /// Calls the helper, and applies the change to the listing.
    fn change<M: Method>(&self, request: M::Request, apply: impl FnOnce(&mut api::ListReply)) -> io::Result<()> {
        let _calls = self.calls.lock();
        let (changed, mut listing) = (self.call::<M>(request), self.listing.lock());
        if changed.is_err() {
            // It may have happened nevertheless. Further changes fail until the next list.
            listing.is_current = false;
            return changed.map(drop);
        }
        apply(&mut listing.list);
        listing.index();
        drop(listing);
        Ok(point("storage-worker.block.changed")?)
    }

    fn set_entry(&self, volume: &str, key: &str, new: Option<String>, needs_pool_lock: bool) -> io::Result<()> {
        if needs_pool_lock && !self.is_current() {
            return Err(io::Error::other("an earlier change of the pool has failed: try again"));
        }
        let old = self.listing.lock().entry(volume, key);
        if old == new {
            return Ok(());
        }
        let request =
            api::SetMetadataRequest { volume: volume.into(), key: key.into(), old, new: new.clone(), needs_pool_lock };
        self.change::<api::SetMetadata>(request, |list| {
            let Some(metadata) = list.volumes.get_mut(volume).map(|volume| &mut volume.metadata) else { return };
            metadata.remove(key);
            metadata.extend(new.map(|new| (key.to_owned(), new)));
        })
    }

    /// Replaces a record. Only the node that has created an incomplete file changes it, so that needs no lock.
    fn set_record(&self, volume: &str, record: &VolumeRecord) -> io::Result<()> {
        self.set_entry(volume, RECORD_KEY, Some(record.to_string()), !is_staged(record))
    }

    fn is_thin(&self) -> bool {
        self.listing.lock().list.is_thin
    }

    fn is_current(&self) -> bool {
        self.pool_lock.lock().strong_count() > 0 && self.listing.lock().is_current
    }

    /// Removes the names that other records have taken over. They would count again after the removal of those records.
    fn remove_lost_names(&self) -> io::Result<()> {
        let changes: Vec<_> = {
            let listing = self.listing.lock();
            let rest = |(volume, record): (&String, &VolumeRecord)| {
                let names: Vec<String> =
                    record.names.iter().filter(|name| listing.names[*name] == *volume).cloned().collect();
                (names != record.names).then(|| (volume.clone(), VolumeRecord { names, ..record.clone() }))
            };
            listing.records.iter().filter_map(rest).collect()
        };
        changes
            .iter()
            .try_for_each(|(volume, record)| self.set_entry(volume, RECORD_KEY, Some(record.to_string()), true))?;
        if changes.iter().any(|(_volume, record)| record.names.is_empty()) {
            self.has_garbage.notify_one();
        }
        Ok(())
    }

    /// Reads the header of a file again, after a tool of this node has written it.
    pub(in crate::worker) fn note_header(&self, path: StorePath<'_>, file: &File) -> io::Result<()> {
        let (volume, _record) = self.find(path)?;
        let head = crate::worker::inventory::head(file, crate::block_store::HEAD_BYTES)?;
        if let Some(found) = self.listing.lock().list.volumes.get_mut(&volume) {
            found.head = crate::block_store::encode_head(&head);
        }
        Ok(())
    }

    fn head(&self, volume: &str) -> Vec<u8> {
        let mut head = self
            .listing
            .lock()
            .list
            .volumes
            .get(volume)
            .and_then(|found| STANDARD.decode(&found.head).ok())
            .unwrap_or_default();
        head.resize(crate::block_store::HEAD_BYTES, 0);
        head
    }
}

impl Store for BlockStore {
    fn refresh(&self) -> io::Result<()> {
        if self.is_current() { Ok(()) } else { self.list() }
    }

    fn names(&self, folder: Folder) -> io::Result<Vec<String>> {
        let (listing, prefix) = (self.listing.lock(), key((folder, "")));
        let texts = listing.list.volumes.get(POOL_VOLUME).into_iter().flat_map(|pool| pool.metadata.keys());
        Ok(listing.names.keys().chain(texts).filter_map(|name| name.strip_prefix(&prefix)).map(str::to_owned).collect())
    }

    fn inspect(&self, path: StorePath<'_>, _head_bytes: usize) -> io::Result<(Properties, Vec<u8>)> {
        let (volume, record) = self.find(path)?;
        let limit = if self.is_thin() { record.size_bytes } else { u64::MAX };
        let allocated_bytes =
            self.listing.lock().list.volumes.get(&volume).map_or(0, |found| found.allocated_bytes.min(limit));
        let identity = format!("{}-{:x}", &volume[volume.len().saturating_sub(16)..], created(&volume).as_nanos());
        Ok((
            Properties { file_bytes: record.size_bytes, allocated_bytes, identity, ..Properties::default() },
            self.head(&volume),
        ))
    }

    fn open(&self, path: StorePath<'_>, access: OFlags) -> io::Result<File> {
        let (volume, record) = self.find(path)?;
        let file = self.open_shared(&volume, record.size_bytes, access.contains(OFlags::RDWR))?;
        if path.0 == Folder::Images {
            // Containers recognise an image that was unpacked before by this time.
            file.set_modified(UNIX_EPOCH + created(&volume))?;
        } else {
            // Another node may have merged into it while a reader of this node had it open.
            rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed)?;
        }
        Ok(file)
    }

    fn open_for_locks(&self, path: StorePath<'_>) -> io::Result<Option<File>> {
        self.open_volume(&self.find(path)?.0, 0, api::Access::Inspect)
    }

    fn read(&self, path: StorePath<'_>, bytes_max: usize) -> io::Result<Vec<u8>> {
        let text = self.listing.lock().entry(POOL_VOLUME, &key(path));
        if let Some(text) = text {
            return Ok(text.into_bytes());
        }
        let (length, mut bytes) = (self.find(path)?.1.size_bytes.min(bytes_max as u64), Vec::new());
        self.open(path, OFlags::RDONLY)?.take(length).read_to_end(&mut bytes).map(|_count| bytes)
    }

    fn create(&self, name: &str, room: Room) -> io::Result<File> {
        let (volume, size_bytes) = (format!("acp.{}", new_uid().simple()), self.size_for(room));
        self.check_free(size_bytes)?;
        let record = VolumeRecord { names: vec![key((Folder::Staging, name))], size_bytes, ..VolumeRecord::default() }
            .to_string();
        let request = api::CreateRequest { volume: volume.clone(), size_bytes, record: record.clone() };
        self.change::<api::Create>(request, |list| {
            let metadata = BTreeMap::from([(RECORD_KEY.to_owned(), record)]);
            list.volumes.insert(volume.clone(), api::Volume { metadata, ..api::Volume::default() });
            space::note_size(list, &volume, size_bytes);
        })?;
        let file = self.open_shared(&volume, size_bytes, true)?;
        if matches!(room, Room::Exact(_)) {
            self.erase(&file, 0, u64::MAX)?;
        }
        Ok(file)
    }

    fn grow(&self, path: StorePath<'_>, file: &File, bytes: u64) -> io::Result<()> {
        let (volume, record) = self.find(path)?;
        if bytes <= record.size_bytes {
            return Ok(());
        }
        self.resize(&volume, bytes)?;
        self.erase(file, record.size_bytes, u64::MAX)?;
        self.set_record(&volume, &VolumeRecord { size_bytes: bytes, ..record })
    }

    fn rename(&self, from: StorePath<'_>, to: StorePath<'_>, may_replace: bool) -> io::Result<()> {
        self.remove_lost_names()?;
        if !may_replace && self.find(to).is_ok() {
            return Err(Errno::EXIST.into());
        }
        let (volume, mut record) = self.find(from)?;
        record.names.retain(|name| *name != key(from) && *name != key(to));
        record.names.push(key(to));
        record.generation = self.listing.lock().records.values().map(|record| record.generation).max().unwrap_or(0) + 1;
        self.set_record(&volume, &record)?;
        // The file has its name, whatever happens now.
        self.remove_lost_names().or_else(|error| {
            let _: () = tracing::warn!(%error, "cannot update the record of a replaced file yet");
            Ok(())
        })
    }

    fn link(&self, name: &str, second: &str) -> io::Result<()> {
        self.remove_lost_names()?;
        if self.find((Folder::Volumes, second)).is_ok() {
            return Err(Errno::EXIST.into());
        }
        let (volume, mut record) = self.find((Folder::Volumes, name))?;
        record.names.push(key((Folder::Volumes, second)));
        self.set_record(&volume, &VolumeRecord { writer: Some(self.node), has_spare_space: true, ..record })
    }

    fn remove(&self, path: StorePath<'_>) -> io::Result<()> {
        if self.listing.lock().entry(POOL_VOLUME, &key(path)).is_some() {
            return self.set_entry(POOL_VOLUME, &key(path), None, true);
        }
        self.find(path)?;
        self.remove_lost_names()?;
        let (volume, mut record) = self.find(path)?;
        record.names.retain(|name| *name != key(path));
        self.set_record(&volume, &record).map(|()| self.has_garbage.notify_one())
    }

    fn discard(&self, name: &str) -> io::Result<()> {
        // A later file may have the same name.
        self.discarded.lock().insert(self.find((Folder::Staging, name))?.0);
        self.has_garbage.notify_one();
        Ok(())
    }

    fn sync(&self, _folder: Folder) -> io::Result<()> {
        Ok(())
    }
}

/// Returns the path of a file as its record has it.
fn key((folder, name): StorePath<'_>) -> String {
    let folder = match folder {
        Folder::Images => "images",
        Folder::Volumes => "volumes",
        Folder::Staging => "staging",
    };
    format!("{folder}/{name}")
}

fn is_staged(record: &VolumeRecord) -> bool {
    record.names.iter().any(|name| name.starts_with("staging/"))
}

/// Returns the time of a volume's creation since 1970. It is a part of its ID.
fn created(volume: &str) -> Duration {
    let id = volume.strip_prefix("acp.").and_then(|id| id.parse::<Uid>().ok()).map_or(0, |id| id.as_u128());
    // The last digits distinguish the volumes of one millisecond.
    let [ms, ns] = [id >> 80, id % 1_000_000].map(|number| u64::try_from(number).unwrap_or_default());
    Duration::from_millis(ms) + Duration::from_nanos(ns)
}

/// Lock of the pool. It is released when the last copy is dropped.
pub(in crate::worker) type PoolLock = Arc<File>;
