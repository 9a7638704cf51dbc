//! Devices of qcow2 layers that QEMU uses directly.
//!
//! QEMU locks bytes of the device as it would in a file, and this node copies those locks to the catalog. The end of the
//! data follows from the reference counts in the layer. The volume grows before QEMU reaches its end.

use std::{collections::BTreeSet, fs::File, io, time::Instant};

use nix::{
    fcntl::{FcntlArg, fcntl},
    libc,
};
use rustix::io::Errno;

use crate::{
    BlockPool,
    catalog::{Lock, VolumeState},
    data::STEP_BYTES_MIN,
    device::{BLOCK, Device},
    files::OpenFile,
    store::EXTENT_BYTES,
};

pub(crate) const QCOW2_MAGIC: &[u8] = b"QFI\xfb";

/// Bytes that QEMU locks while it writes, and while nobody else may write. The worker locks the third before a merge.
const WRITE_USED: u16 = 101;
const WRITE_REFUSED: u16 = 201;
const WRITE_BEGINS: u16 = 300;

/// Bytes that are locked on each descriptor that was given out, and on each writable one.
const IS_OPEN: u16 = 400;
const IS_WRITABLE: u16 = 401;

/// Number of half heartbeats for which a claim waits. That is enough to notice a silent node.
const CLAIM_POLLS: u32 = 20;

/// Time within which a guest usually flushes its disk, in milliseconds. Later writes may not have reference counts yet.
const FLUSH_MS: u64 = 8_000;

/// Maximum size of a table of reference counts. QEMU creates no larger one.
const TABLE_BYTES_MAX: u64 = 8 << 20;

/// Use of a device by other processes of this node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct GuestUse {
    pub(crate) is_open: bool,
    pub(crate) writable_bytes: Option<u64>,
    pub(crate) locks: BTreeSet<Lock>,
}

impl GuestUse {
    pub(crate) fn of(device: &Device) -> io::Result<Self> {
        let (is_writable, mut locks) = (is_locked(device, IS_WRITABLE)?, BTreeSet::new());
        for byte in [WRITE_USED, WRITE_REFUSED, WRITE_BEGINS] {
            // The target of a live migration has no locks yet, and other nodes would see them too late.
            if is_locked(device, byte)? || is_writable && byte == WRITE_REFUSED {
                locks.insert(shared(byte));
            }
        }
        let writable_bytes = is_writable.then(|| device.size_bytes()).transpose()?;
        Ok(Self { is_open: is_locked(device, IS_OPEN)?, writable_bytes, locks })
    }
}

/// Block in the free part of a volume. Its change shows that QEMU has come this far, before QEMU has written its
/// cached reference counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Threshold {
    offset: u64,
    checksum: u32,
}

impl Threshold {
    fn read(device: &Device, offset: u64) -> io::Result<Self> {
        Ok(Self { offset, checksum: crc32fast::hash(&device.read(offset, BLOCK)?) })
    }
}

impl BlockPool {
    /// Prepares the start of a guest whose disk the cluster has assigned to this node. Waits briefly until no other node
    /// writes to the file, and evicts one that is silent. The locks of a live node stay.
    pub fn claim(&self, number: u64) -> io::Result<()> {
        for _poll in 0..CLAIM_POLLS {
            self.session.refresh()?;
            let catalog = self.session.catalog.lock();
            let holders = catalog.users(number).filter(|(slot, usage)| {
                *slot != self.session.slot
                    && (usage.writable_bytes.is_some() || usage.locks.contains(&shared(WRITE_USED)))
            });
            let holders: Vec<usize> = holders.map(|(slot, _usage)| slot).collect();
            drop(catalog);
            if holders.is_empty() {
                break;
            }
            self.session.evict(&holders)?;
            std::thread::sleep(self.config.heartbeat / 2);
        }
        Ok(())
    }

    /// Opens the device of the qcow2 file with this inode number, with direct I/O.
    pub fn open_device(&self, number: u64, is_writable: bool) -> io::Result<File> {
        let file = self.file(number);
        let _changing = file.exclusive();
        self.session.refresh()?;
        self.fill_last_cluster(&file)?;
        let device = self.attach(&file)?;
        let opened = device.reopen(is_writable)?;
        for byte in [IS_OPEN].into_iter().chain(is_writable.then_some(IS_WRITABLE)) {
            fcntl(&opened, FcntlArg::F_OFD_SETLK(&range(byte, libc::F_RDLCK)))?;
        }
        self.watch_guest(&file).and_then(|()| self.publish(&file))?;
        // Another node may have enlarged the volume before it knew of this descriptor.
        self.fit(&file, &device).map(|()| opened)
    }

    /// Writes the zeros that QEMU would read at the end of the file.
    fn fill_last_cluster(&self, file: &OpenFile) -> io::Result<()> {
        let missing = || {
            let inode = self.inode(file)?;
            let end = inode.size.next_multiple_of(cluster_bytes(&inode.head()?).ok_or(Errno::INVAL)?);
            io::Result::Ok((inode.valid < end && inode.volume != VolumeState::Growing).then_some(inode.valid..end))
        };
        let Some(range) = missing()? else { return Ok(()) };
        let (device, lock) = (self.reserve(file, range.end, range.end)?, self.session.lock()?);
        let Some(range) = missing()? else { return Ok(()) };
        device.zero(range.start, range.end).and_then(|()| device.sync())?;
        lock.update(file.number, |inode| inode.valid = range.end)
    }

    /// Publishes changes of QEMU's locks, and enlarges the volume in time. The caller has [`OpenFile::exclusive`].
    pub(crate) fn watch_guest(&self, file: &OpenFile) -> io::Result<()> {
        let Some(device) = file.device() else { return Ok(()) };
        let (guest, counters) = (GuestUse::of(&device)?, device.write_counters());
        let (is_changed, is_written) = {
            let state = file.state.lock();
            (state.guest != guest, counters.is_none() || state.write_counters != counters)
        };
        if is_changed {
            self.measure(file, &device)?;
        }
        if guest.writable_bytes.is_none() {
            return Ok(());
        }
        self.fit(file, &device)?;
        if is_written || is_changed {
            match self.grow(file, &device, recent_bytes(file, counters)) {
                // QEMU pauses the guest when it needs the space. The next look tries again.
                Err(error) if error.kind() == io::ErrorKind::StorageFull => {}
                grown => file.state.lock().write_counters = grown.map(|()| counters)?,
            }
        }
        Ok(())
    }

    fn grow(&self, file: &OpenFile, device: &Device, recent_bytes: u64) -> io::Result<()> {
        let (head, capacity) = (device.read(0, BLOCK)?, self.inode(file)?.capacity);
        let (mut end, threshold) = (data_end(device)?.unwrap_or(0), file.state.lock().threshold);
        if let Some(before) = threshold
            && Threshold::read(device, before.offset)? != before
        {
            end = end.max(before.offset + BLOCK);
        }
        // A small disk needs less. A layer that is larger than its disk continues to grow, up to twice that size.
        let disk_bytes = number::<8>(&head, 24);
        let unwritten = disk_bytes.saturating_add(disk_bytes / 64).saturating_sub(end);
        let room = unwritten.min(self.config.growth_bytes.max(2 * recent_bytes)).max(STEP_BYTES_MIN);
        if capacity < end + room / 2 && capacity.saturating_sub(STEP_BYTES_MIN) / 2 < disk_bytes {
            self.reserve(file, capacity + 1, end + room)?;
        }
        let offset = device.size_bytes()?.saturating_sub(room / 2) / BLOCK * BLOCK;
        if threshold.is_none_or(|before| before.offset != offset) {
            let threshold = Threshold::read(device, offset)?;
            file.state.lock().threshold = Some(threshold);
        }
        Ok(())
    }

    /// Returns the unused space of a layer that guests of this node only read.
    pub(crate) fn shrink_frozen(&self, file: &OpenFile) -> io::Result<()> {
        let smaller = || {
            let (inode, state) = (self.inode(file).ok()?, file.state.lock());
            let is_frozen = state.guest.is_open && state.handles.is_empty() && inode.volume == VolumeState::Present;
            let is_alone =
                self.session.catalog.lock().users(file.number).all(|(slot, _usage)| slot == self.session.slot);
            Some(inode.valid.next_multiple_of(EXTENT_BYTES))
                .filter(|bytes| is_frozen && is_alone && *bytes < inode.capacity)
        };
        if self.is_thin() || smaller().is_none() {
            return Ok(());
        }
        let (_changing, lock) = (file.exclusive(), self.session.lock()?);
        let Some(bytes) = smaller() else { return Ok(()) };
        file.state.lock().threshold = None;
        lock.update(file.number, |inode| inode.capacity = bytes)?;
        self.session.store.shrink(file.number, bytes)
    }

    /// Gives a device the size of its volume.
    pub(crate) fn fit(&self, file: &OpenFile, device: &Device) -> io::Result<()> {
        let capacity = self.session.inode(file.number)?.capacity;
        if device.size_bytes()? >= capacity {
            return Ok(());
        }
        // The target of a live migration comes first. Its QEMU would read zeros beyond the end of its device.
        let is_other_smaller = self.session.catalog.lock().users(file.number).any(|(slot, usage)| {
            slot != self.session.slot && usage.writable_bytes.is_some_and(|bytes| bytes < capacity)
        });
        if is_other_smaller && is_locked(device, WRITE_USED)? {
            return Ok(());
        }
        self.session.local_lock().and_then(|_local| self.session.store.refresh(file.number))
    }

    /// Publishes QEMU's locks together with the size of the layer. The caller has [`OpenFile::exclusive`].
    pub(crate) fn measure(&self, file: &OpenFile, device: &Device) -> io::Result<()> {
        let note_size = || {
            self.note_end(file, data_end(device)?.map_or_else(|| device.size_bytes(), Ok)?)?;
            self.note_head(file, device)
        };
        // The locks come first: the size is final only after the writer has gone.
        let guest = GuestUse::of(device)?;
        if self.inode(file)?.volume == VolumeState::Growing {
            self.fit(file, device).and_then(|()| note_size())?;
        }
        file.state.lock().guest = guest;
        self.publish(file)?;
        let is_abandoned = || self.session.catalog.lock().is_abandoned(file.number);
        if !is_abandoned() {
            return Ok(());
        }
        let lock = self.session.lock()?;
        if is_abandoned() && device.size_bytes()? >= self.inode(file)?.capacity {
            note_size().and_then(|()| self.publish_with(&lock, file))?;
            lock.update(file.number, |inode| inode.volume = VolumeState::Present)?;
        }
        Ok(())
    }
}

/// Estimates the bytes that were written within [`FLUSH_MS`].
fn recent_bytes(file: &OpenFile, counters: Option<[u64; 3]>) -> u64 {
    let mut state = file.state.lock();
    let new = counters.zip(state.write_counters).map_or(0, |(now, before)| now[1].saturating_sub(before[1]));
    let left_ms = |since: Instant| FLUSH_MS.saturating_sub(since.elapsed().as_millis().try_into().unwrap_or(FLUSH_MS));
    let bytes = new + state.recent_writes.map_or(0, |(since, bytes)| bytes / FLUSH_MS * left_ms(since));
    (state.recent_writes, state.write_counters) = (Some((Instant::now(), bytes)), None);
    bytes
}

/// Returns the end of the last cluster that is in use, or `None` if the reference counts cannot be trusted. QEMU writes
/// them before the tables that refer to the clusters.
fn data_end(device: &Device) -> io::Result<Option<u64>> {
    let (head, size) = (device.read(0, BLOCK)?, device.size_bytes()?);
    let Some(cluster) = cluster_bytes(&head) else { return Ok(None) };
    // Version 2 has neither the flags "dirty" and "corrupt" nor other counts than of 16 bits.
    let (flags, order) =
        if number::<4>(&head, 4) < 3 { (0, 4) } else { (number::<8>(&head, 72) & 3, number::<4>(&head, 96)) };
    let (table, table_bytes) = (number::<8>(&head, 48), number::<4>(&head, 56) * cluster);
    if flags != 0 || order > 6 || table_bytes > TABLE_BYTES_MAX || table.saturating_add(table_bytes) > size {
        return Ok(None);
    }
    for (position, entry) in device.read(table, table_bytes)?.chunks(8).enumerate().rev() {
        let block = number::<8>(entry, 0);
        if block.saturating_add(cluster) > size {
            return Ok(None);
        }
        if block != 0
            && let Some(last) = device.read(block, cluster)?.iter().rposition(|byte| *byte != 0)
        {
            let bits = (position as u64 * cluster + last as u64 + 1) * 8;
            return Ok(Some(bits.div_ceil(1 << order).saturating_mul(cluster).min(size)));
        }
    }
    Ok(None)
}

fn cluster_bytes(head: &[u8]) -> Option<u64> {
    let bits = number::<4>(head, 20);
    (head.starts_with(QCOW2_MAGIC) && (9..=21).contains(&bits)).then(|| 1 << bits)
}

fn number<const BYTES: usize>(data: &[u8], at: usize) -> u64 {
    data[at..at + BYTES].iter().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

/// Returns whether this is one of QEMU's other locks. They exclude nobody whom its locks for writing do not exclude.
pub(crate) const fn is_implied(lock: Lock) -> bool {
    matches!(lock, Lock(100 | 102..=104 | 200 | 202..=204, last, false) if last == lock.0)
}

fn shared(byte: u16) -> Lock {
    Lock(byte.into(), byte.into(), false)
}

fn range(byte: u16, kind: libc::c_int) -> libc::flock {
    let l_type = kind.try_into().expect("lock types are 0, 1 and 2");
    libc::flock { l_type, l_whence: 0, l_start: byte.into(), l_len: 1, l_pid: 0 }
}

fn is_locked(device: &Device, byte: u16) -> io::Result<bool> {
    let mut lock = range(byte, libc::F_WRLCK);
    fcntl(&device.file, FcntlArg::F_OFD_GETLK(&mut lock))?;
    Ok(i32::from(lock.l_type) != libc::F_UNLCK)
}
