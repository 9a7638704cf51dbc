//! Files that this node uses: their handles, locks and devices, and how the catalog learns of them.
//!
//! Locks are taken in this order: [`OpenFile::exclusive`], the pool's lock, [`OpenFile::state`], the catalog.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::{Arc, PoisonError, RwLock, RwLockWriteGuard, atomic::Ordering},
    time::{Duration, Instant},
};

use acp_base::Mutex;
use rustix::io::Errno;

use crate::{
    BlockPool, CATALOG,
    catalog::{Change, Inode, Lock, Use, VolumeState},
    device::Device,
    guest::{GuestUse, Threshold, is_implied},
    session::PoolLock,
};

#[derive(Debug, Default)]
pub(crate) struct OpenFile {
    pub(crate) number: u64,
    /// Shared while whole blocks are overwritten, exclusive for all other changes of the data or the device.
    pub(crate) changing: RwLock<()>,
    pub(crate) state: Mutex<FileState>,
}

#[derive(Debug, Default)]
pub(crate) struct FileState {
    /// Locks of each open handle.
    pub(crate) handles: BTreeMap<u64, BTreeSet<Lock>>,
    pub(crate) device: Option<Arc<Device>>,
    /// Time of the last use of the volume. `Some` from before it is attached until it is detached.
    pub(crate) used: Option<Instant>,
    pub(crate) guest: GuestUse,
    pub(crate) threshold: Option<Threshold>,
    /// Counters of the device when it was last measured.
    pub(crate) write_counters: Option<[u64; 3]>,
    /// Time of that measurement, and the bytes that were written shortly before.
    pub(crate) recent_writes: Option<(Instant, u64)>,
    /// End of the data, unless the catalog has it already.
    pub(crate) new_end: u64,
    /// Head of the file, unless the catalog has it already.
    pub(crate) new_head: Option<String>,
    pub(crate) modified_ns: u64,
}

impl OpenFile {
    pub(crate) fn exclusive(&self) -> RwLockWriteGuard<'_, ()> {
        self.changing.write().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn device(&self) -> Option<Arc<Device>> {
        self.state.lock().device.clone()
    }
}

impl FileState {
    pub(crate) fn is_idle(&self) -> bool {
        self.handles.is_empty() && self.used.is_none()
    }

    /// Adds the changes of this node to an inode of the catalog.
    fn amend(&self, inode: Inode) -> Inode {
        let (size, valid) = (inode.size.max(self.new_end), inode.valid.max(self.new_end));
        let volume = if self.guest.writable_bytes.is_some() { VolumeState::Growing } else { inode.volume };
        Inode { size, valid, volume, head: self.new_head.clone().unwrap_or(inode.head), ..inode }
    }

    fn usage(&self, inode: &Inode) -> Option<Use> {
        let locks: BTreeSet<Lock> = self.handles.values().flatten().chain(&self.guest.locks).copied().collect();
        let is_used = !locks.is_empty() || self.used.is_some() || inode.links == 0 && !self.handles.is_empty();
        is_used.then_some(Use { locks, writable_bytes: self.guest.writable_bytes })
    }
}

impl BlockPool {
    pub(crate) fn file(&self, number: u64) -> Arc<OpenFile> {
        Arc::clone(
            self.files.lock().entry(number).or_insert_with(|| Arc::new(OpenFile { number, ..OpenFile::default() })),
        )
    }

    pub(crate) fn open_files(&self) -> Vec<Arc<OpenFile>> {
        self.files.lock().values().cloned().collect()
    }

    /// Returns an inode with the changes of this node.
    pub(crate) fn inode(&self, file: &OpenFile) -> io::Result<Inode> {
        let state = file.state.lock();
        let inode = state.amend(self.session.inode(file.number)?);
        Ok(Inode { modified_ns: inode.modified_ns.max(state.modified_ns), ..inode })
    }

    /// Takes over the devices of an earlier process, and releases its other uses.
    pub(crate) fn adopt(&self) -> io::Result<()> {
        for number in self.session.store.attached()?.into_iter().filter(|number| *number != CATALOG) {
            if self.session.inode(number).is_err() {
                self.session.store.detach(number)?;
                continue;
            }
            let device = Device::open(&self.session.store.attach(number)?)?;
            let (guest, used) = (GuestUse::of(&device)?, Some(Instant::now()));
            *self.file(number).state.lock() =
                FileState { device: Some(device.into()), guest, used, ..FileState::default() };
        }
        let uses: Vec<(u64, usize)> = self.session.catalog.lock().uses.keys().copied().collect();
        let mut own = uses.into_iter().filter(|(_number, slot)| *slot == self.session.slot);
        own.try_for_each(|(number, _slot)| match self.session.inode(number) {
            Ok(_inode) => self.publish(&self.file(number)),
            Err(_being_removed) => self.session.lock()?.commit(vec![Change::Use(number, self.session.slot, None)]),
        })
    }

    /// Returns a new handle. Unless `is_quick`, the size is exact even if another node has written to the file.
    pub(crate) fn open(&self, number: u64, is_quick: bool) -> io::Result<u64> {
        let file = self.file(number);
        if !is_quick {
            self.session.refresh()?;
        }
        if self.inode(&file)?.volume == VolumeState::Growing && (!is_quick || file.device().is_some()) {
            let _changing = file.exclusive();
            let device = file.device().map_or_else(|| self.attach(&file), Ok)?;
            self.measure(&file, &device)?;
        }
        let handle = self.next_handle.fetch_add(1, Ordering::Relaxed);
        file.state.lock().handles.insert(handle, BTreeSet::new());
        Ok(handle)
    }

    pub(crate) fn close(&self, number: u64, handle: u64) -> io::Result<()> {
        let file = self.file(number);
        file.state.lock().handles.remove(&handle);
        self.publish(&file)
    }

    fn unpublished(&self, file: &OpenFile) -> io::Result<Vec<Change>> {
        let (state, catalog) = (file.state.lock(), self.session.catalog.lock());
        let (known, slot, mut changes) = (catalog.inode(file.number)?, self.session.slot, Vec::new());
        let (inode, usage) = (state.amend(known.clone()), state.usage(&known));
        if inode != known {
            let modified_ns = known.modified_ns.max(state.modified_ns);
            changes.push(Change::Inode(file.number, Some(Inode { modified_ns, ..inode })));
        }
        if catalog.uses.get(&(file.number, slot)) != usage.as_ref() {
            changes.push(Change::Use(file.number, slot, usage));
        }
        Ok(changes)
    }

    /// Writes the size, the head and this node's use of a file to the catalog, if they have changed.
    pub(crate) fn publish(&self, file: &OpenFile) -> io::Result<()> {
        if self.unpublished(file)?.is_empty() { Ok(()) } else { self.publish_with(&self.session.lock()?, file) }
    }

    pub(crate) fn publish_with(&self, lock: &PoolLock<'_>, file: &OpenFile) -> io::Result<()> {
        let changes = self.unpublished(file)?;
        if let (Some(Change::Inode(..)), Some(device)) = (changes.first(), file.device()) {
            // Otherwise a power failure could leave the data of a deleted volume in the file.
            device.sync()?;
        }
        lock.commit(changes)?;
        let (inode, mut state) = (self.session.inode(file.number)?, file.state.lock());
        state.new_head.take_if(|head| *head == inode.head);
        if state.new_end <= inode.size.min(inode.valid) {
            state.new_end = 0;
        }
        Ok(())
    }

    /// Returns the device of a file with its current size. The caller has [`OpenFile::exclusive`].
    pub(crate) fn attach(&self, file: &OpenFile) -> io::Result<Arc<Device>> {
        file.state.lock().used = Some(Instant::now());
        if let Some(device) = file.device() {
            return self.fit(file, &device).map(|()| device);
        }
        self.publish_with(&self.session.lock()?, file)?;
        let path = self.session.local_lock().and_then(|_local| self.session.store.attach(file.number))?;
        let device = Arc::new(Device::open(&path)?);
        self.fit(file, &device)?;
        if self.inode(file)?.volume == VolumeState::Growing {
            self.measure(file, &device)?;
        }
        file.state.lock().device = Some(Arc::clone(&device));
        Ok(device)
    }

    /// Detaches a volume that nobody has used for this time.
    pub(crate) fn detach_idle(&self, file: &OpenFile, time: Duration) -> io::Result<()> {
        let is_due =
            |state: &FileState| state.handles.is_empty() && state.used.is_some_and(|used| used.elapsed() >= time);
        if !is_due(&file.state.lock()) {
            return Ok(());
        }
        let _changing = file.exclusive();
        self.watch_guest(file)?;
        self.publish(file)?;
        let mut state = file.state.lock();
        if !is_due(&state) || state.guest.is_open {
            return Ok(());
        }
        // After a failure, the next attempt waits as long again.
        (state.device, state.threshold, state.used) = (None, None, Some(Instant::now()));
        drop(state);
        self.session.local_lock().and_then(|_local| self.session.store.detach(file.number))?;
        file.state.lock().used = None;
        self.publish(file)
    }

    /// Returns a lock of another handle, a guest or another node that excludes this one.
    pub(crate) fn conflict(&self, number: u64, handle: u64, wanted: Lock) -> io::Result<Option<Lock>> {
        self.session.refresh()?;
        let file = self.file(number);
        let guest = file.device().map(|device| GuestUse::of(&device)).transpose()?.unwrap_or_default();
        let (state, catalog) = (file.state.lock(), self.session.catalog.lock());
        let here = state.handles.iter().filter(|(other, _locks)| **other != handle).flat_map(|(_handle, locks)| locks);
        let others = catalog.users(number).filter(|(slot, _usage)| *slot != self.session.slot);
        let mut locks = here.chain(&guest.locks).chain(others.flat_map(|(_slot, usage)| &usage.locks));
        Ok(locks.find(|lock| lock.excludes(&wanted)).copied())
    }

    /// Takes a lock, which replaces the locks of this handle that it overlaps.
    pub(crate) fn lock(&self, number: u64, handle: u64, wanted: Lock) -> io::Result<()> {
        let check =
            || self.conflict(number, handle, wanted)?.map_or(Ok(()), |_other| Err(io::Error::from(Errno::AGAIN)));
        if is_implied(wanted) {
            return Ok(());
        }
        // Callers poll, which must not keep the pool's lock busy.
        check()?;
        let (file, lock) = (self.file(number), self.session.lock()?);
        check()?;
        let before = file.state.lock().handles.get(&handle).cloned().ok_or(Errno::BADF)?;
        let after = before.iter().copied().filter(|other| !other.overlaps(&wanted)).chain([wanted]).collect();
        file.state.lock().handles.insert(handle, after);
        self.publish_with(&lock, &file).inspect_err(|_error| drop(file.state.lock().handles.insert(handle, before)))
    }

    pub(crate) fn unlock(&self, number: u64, handle: u64, range: Lock) -> io::Result<()> {
        let file = self.file(number);
        file.state.lock().handles.entry(handle).and_modify(|locks| locks.retain(|lock| !lock.overlaps(&range)));
        self.publish(&file)
    }
}
