//! Data of files. A file gets a volume when it is written beyond its first block, and the volume grows with it.

use std::{
    io,
    sync::{Arc, PoisonError},
    time::Instant,
};

use acp_io_failpoint::point;
use rustix::io::Errno;

use crate::{
    BlockPool,
    catalog::{Inode, VolumeState, encode_head, now_ns},
    device::{BLOCK, Device, index},
    files::OpenFile,
    guest::QCOW2_MAGIC,
    store::EXTENT_BYTES,
};

/// Smallest step in which a volume grows.
pub(crate) const STEP_BYTES_MIN: u64 = 32 << 20;

impl BlockPool {
    /// Reads from a file. With `is_quick`, a qcow2 header comes from the catalog, so that a scan attaches no volume.
    pub(crate) fn read(&self, number: u64, offset: u64, bytes: u64, is_quick: bool) -> io::Result<Vec<u8>> {
        let file = self.file(number);
        let mut inode = self.inode(&file)?;
        let is_header = is_quick && (offset, bytes) == (0, BLOCK) && !inode.head.is_empty();
        let mut data = if inode.capacity == 0 || is_header {
            inode.head()?.split_off(index(offset.min(BLOCK)))
        } else {
            let device =
                self.ready_device(&file, &inode)?.map_or_else(|| (file.exclusive(), self.attach(&file)).1, Ok)?;
            inode = self.inode(&file)?;
            if offset < inode.valid { device.read(offset, bytes.min(inode.valid - offset))? } else { Vec::new() }
        };
        data.resize(index(bytes.min(inode.size.saturating_sub(offset))), 0);
        Ok(data)
    }

    /// Returns the device of a file, if it is attached and contains all the data.
    fn ready_device(&self, file: &OpenFile, inode: &Inode) -> io::Result<Option<Arc<Device>>> {
        let Some(device) = file.device() else { return Ok(None) };
        file.state.lock().used = Some(Instant::now());
        Ok((device.size_bytes()? >= inode.valid).then_some(device))
    }

    pub(crate) fn write(&self, number: u64, offset: u64, data: &[u8]) -> io::Result<()> {
        let (file, end) = (self.file(number), offset + data.len() as u64);
        file.state.lock().modified_ns = now_ns();
        if offset > 0 && (offset | end).is_multiple_of(BLOCK) {
            let (_overwriting, inode) =
                (file.changing.read().unwrap_or_else(PoisonError::into_inner), self.inode(&file)?);
            if let Some(device) = self.ready_device(&file, &inode)?.filter(|_device| end <= inode.size.min(inode.valid))
            {
                return device.write(offset, data);
            }
        }
        let _changing = file.exclusive();
        let put = |inode: &mut Inode, head: &mut [u8]| {
            head[index(offset)..index(end)].copy_from_slice(data);
            inode.size = inode.size.max(end);
        };
        if end <= BLOCK && self.change_small(&file, put)? {
            return Ok(());
        }
        let spare = if end <= EXTENT_BYTES { 0 } else { end.max(STEP_BYTES_MIN).min(self.config.growth_bytes) };
        let size = self.inode(&file)?.size;
        let device = self.reserve(&file, end, if end <= size { size.min(end + spare) } else { end + spare })?;
        if offset > self.inode(&file)?.valid {
            // The gap may contain data that another node has written.
            self.session.refresh()?;
            device.zero(self.inode(&file)?.valid, offset)?;
        }
        device.write(offset, data)?;
        self.note_end(&file, end)?;
        if offset < BLOCK { self.note_head(&file, &device) } else { Ok(()) }
    }

    /// Changes a file whose data is in the catalog. Returns `false` if it has a volume.
    fn change_small(&self, file: &OpenFile, change: impl FnOnce(&mut Inode, &mut [u8])) -> io::Result<bool> {
        if self.inode(file)?.capacity > 0 {
            return Ok(false);
        }
        let (lock, inode) = (self.session.lock()?, self.inode(file)?);
        if inode.capacity == 0 {
            let mut head = inode.head()?;
            lock.update(file.number, |inode| {
                change(inode, &mut head);
                (inode.head, inode.modified_ns) = (encode_head(&head), now_ns());
            })?;
        }
        Ok(inode.capacity == 0)
    }

    pub(crate) fn note_end(&self, file: &OpenFile, end: u64) -> io::Result<()> {
        let inode = self.inode(file)?;
        if end > inode.size.min(inode.valid) {
            let mut state = file.state.lock();
            (state.new_end, state.modified_ns) = (end, now_ns());
        }
        Ok(())
    }

    pub(crate) fn note_head(&self, file: &OpenFile, device: &Device) -> io::Result<()> {
        let inode = self.inode(file)?;
        let head = header(&device.read(0, BLOCK.min(inode.valid))?);
        if head != inode.head {
            file.state.lock().new_head = Some(head);
        }
        Ok(())
    }

    /// Gives a file a volume of at least `needed` bytes. If it has to grow, it gets `wanted` bytes while there is
    /// enough space. The caller has [`OpenFile::exclusive`].
    pub(crate) fn reserve(&self, file: &OpenFile, needed: u64, wanted: u64) -> io::Result<Arc<Device>> {
        // The first check keeps the attempts in a full pool from taking its lock.
        if self.new_capacity(file, needed, wanted)?.is_some() {
            let (lock, store, number) = (self.session.lock()?, &self.session.store, file.number);
            if let Some(capacity) = self.new_capacity(file, needed, wanted)? {
                let before = self.session.inode(number)?;
                let mut after = Inode { capacity, ..before.clone() };
                if before.capacity == 0 {
                    file.state.lock().used = Some(Instant::now());
                    self.publish_with(&lock, file)?;
                    lock.update(number, |inode| inode.volume = VolumeState::Present)?;
                }
                store.allocate(number, capacity, before.capacity == 0)?;
                point("block-pool.reserve.allocated")?;
                if before.capacity == 0 {
                    let device = Device::open(&store.attach(number)?)?;
                    device.write(0, &before.head()?).and_then(|()| device.sync())?;
                    after =
                        Inode { valid: BLOCK, volume: VolumeState::Present, head: header(&before.head()?), ..after };
                }
                lock.update(number, |inode| *inode = after)?;
            }
        }
        self.attach(file)
    }

    fn new_capacity(&self, file: &OpenFile, needed: u64, wanted: u64) -> io::Result<Option<u64>> {
        let (capacity, needed) = (self.session.inode(file.number)?.capacity, needed.next_multiple_of(EXTENT_BYTES));
        if capacity >= needed {
            return Ok(None);
        }
        let free = if self.is_thin() { u64::MAX } else { self.free_bytes() };
        if needed - capacity > free {
            return Err(Errno::NOSPC.into());
        }
        // One volume must not take the last space of all others.
        Ok(Some(wanted.min(capacity + free / 4).max(needed).next_multiple_of(EXTENT_BYTES)))
    }

    /// Returns whether the store allocates on write.
    pub(crate) fn is_thin(&self) -> bool {
        self.space.lock().thin_free_bytes.is_some()
    }

    pub(crate) fn free_bytes(&self) -> u64 {
        let space = *self.space.lock();
        let taken = || self.session.catalog.lock().inodes.values().map(|inode| inode.capacity).sum();
        space.thin_free_bytes.unwrap_or_else(|| space.capacity_bytes.saturating_sub(taken()))
    }

    /// Sets the size of a file. With `only_grows`, a longer file stays as it is.
    pub(crate) fn resize(&self, number: u64, size: u64, only_grows: bool) -> io::Result<()> {
        let file = self.file(number);
        let (_changing, lock) = (file.exclusive(), self.session.lock()?);
        self.publish_with(&lock, &file)?;
        let head = self.inode(&file)?.head()?;
        lock.update(number, |inode| {
            inode.size = if only_grows { size.max(inode.size) } else { size };
            (inode.valid, inode.modified_ns) = (inode.valid.min(inode.size), now_ns());
            inode.head = encode_head(&head[..index(inode.size.min(BLOCK))]);
        })
    }

    /// Makes the volume of a file large enough for this many bytes.
    pub(crate) fn allocate(&self, number: u64, bytes: u64) -> io::Result<()> {
        let file = self.file(number);
        let _changing = file.exclusive();
        if self.inode(&file)?.capacity >= bytes { Ok(()) } else { self.reserve(&file, bytes, bytes).map(drop) }
    }

    pub(crate) fn zero(&self, number: u64, start: u64, end: u64) -> io::Result<()> {
        let file = self.file(number);
        let _changing = file.exclusive();
        file.state.lock().modified_ns = now_ns();
        if self.change_small(&file, |_inode, head| head[index(start.min(BLOCK))..index(end.min(BLOCK))].fill(0))? {
            return Ok(());
        }
        let device = self.attach(&file)?;
        device.zero(start, end.min(self.inode(&file)?.valid))?;
        if start < BLOCK { self.note_head(&file, &device) } else { Ok(()) }
    }

    pub(crate) fn sync(&self, number: u64) -> io::Result<()> {
        let file = self.file(number);
        file.device().map_or(Ok(()), |device| device.sync())?;
        self.publish(&file)
    }
}

/// Returns the head of a file in a volume.
fn header(block: &[u8]) -> String {
    if block.starts_with(QCOW2_MAGIC) { encode_head(block) } else { String::new() }
}
