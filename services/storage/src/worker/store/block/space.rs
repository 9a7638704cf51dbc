//! Sizes of volumes. The top layer of a disk has room for the whole disk, so nothing grows below a guest. Frozen layers shrink to
//! their data. Deleted volumes are erased before their space returns.

use std::{
    fs::File,
    io,
    os::unix::fs::FileExt as _,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use acp_base::ByteSize;
use acp_core_storage::{PoolFile, Qcow2, RECORD_KEY, VolumeRecord, qcow2_capacity, qcow2_spare_bytes};
use acp_wire_api::block_store::{self as api, Access};
use acp_wire_model::image::DiskFormat;
use rustix::{
    fs::{FallocateFlags, OFlags, fallocate},
    io::Errno,
};

use super::{BlockStore, Claim, Folder, Room, Store as _, StorePath, created, is_staged};
use crate::{
    block_store::IS_OPEN,
    worker::{WorkerError, lock, store::content_bytes, transfer::CLUSTER_BYTES_MAX},
};

/// Size of the range that one call fills with zeros.
const ERASE_STEP_BYTES: u64 = 256 << 20;

/// Length of the zeros that show the end of the data of a crashed writer, and the limit of the search. QEMU keeps the reference counts
/// of 32 GiB in its cache.
const TAIL_STEP_BYTES: u64 = 16 << 20;
const TAIL_BYTES_MAX: u64 = 32 << 30;

/// Age from which an incomplete file that no node has open is removed. Between two steps of a snapshot, nobody has its memory open.
const STAGED_MAX: Duration = Duration::from_secs(120);
const STAGED_MEMORY_MAX: Duration = Duration::from_secs(24 * 3_600);

/// Largest sector size.
const SECTOR_BYTES_MAX: u64 = 4_096;

static ZEROS: [u8; 4_096] = [0; 4_096];

impl BlockStore {
    /// Returns the capacity and the free space, as of the last list. Does not block.
    pub(in crate::worker) fn space(&self) -> (u64, u64) {
        let listing = self.listing.lock();
        (listing.list.capacity_bytes, listing.list.free_bytes)
    }

    /// Gives the qcow2 file of a volume room for a disk of this size.
    pub(in crate::worker) fn make_room(&self, path: StorePath<'_>, disk: ByteSize) -> io::Result<()> {
        let (file, (volume, record)) = (self.open(path, OFlags::RDONLY)?, self.find(path)?);
        let capacity = qcow2_capacity(disk.0, &self.head(&volume), content_bytes(&file, DiskFormat::Qcow2)?);
        // A header that is marked as dirty hides the length, and must not cause growth at each start.
        let usual = self.size_for(Room::Qcow2(disk));
        let size_bytes = capacity.clamp(usual, 2 * usual);
        if size_bytes <= record.size_bytes {
            return Ok(());
        }
        self.resize(&volume, size_bytes)?;
        self.set_record(&volume, &VolumeRecord { size_bytes, writer: None, has_spare_space: false, ..record })
    }

    /// Lists the frozen layers that may have unused space, or a writer. Does not block.
    pub(in crate::worker) fn unsettled_layers(&self) -> Vec<(PoolFile, DiskFormat)> {
        let listing = self.listing.lock();
        let records = listing.records.values().filter(|record| record.has_spare_space || record.writer.is_some());
        let files = records.filter_map(|record| match &record.names[..] {
            [name] => PoolFile::volume(name.strip_prefix("volumes/")?),
            _ => None,
        });
        files.filter(|(place, _format)| matches!(place, PoolFile::Layer(..))).collect()
    }

    /// Shrinks a frozen layer to its data. No process of this node may write to it. Returns `false` if another node uses it.
    pub(in crate::worker) fn shrink(&self, path: StorePath<'_>, format: DiskFormat) -> io::Result<bool> {
        let (volume, mut record) = self.find(path)?;
        let Some(file) = self.claim(path, Claim::Quick)? else {
            record.writer.take_if(|node| *node == self.node);
            return self.set_record(&volume, &record).map(|()| false);
        };
        if format == DiskFormat::Qcow2 {
            // QEMU has written past the page cache, or on another node.
            rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed)?;
            record.size_bytes = content_bytes(&file, format)?.next_multiple_of(SECTOR_BYTES_MAX).min(record.size_bytes);
            self.erase_tail(&file, record.size_bytes)?;
            self.set_record(&volume, &record)?;
            self.resize(&volume, record.size_bytes)?;
        }
        self.set_record(&volume, &VolumeRecord { writer: None, has_spare_space: false, ..record }).map(|()| true)
    }

    /// Returns whether an incomplete file has been left behind, or a record has a name that another one has taken. Does not block.
    pub(in crate::worker) fn has_remains(&self) -> bool {
        let listing = self.listing.lock();
        let has_lost =
            |(volume, record): (&String, &VolumeRecord)| record.names.iter().any(|name| listing.names[name] != *volume);
        listing.records.iter().any(|(volume, record)| has_lost((volume, record)) || is_old(volume, record))
    }

    /// Marks those files as deleted. The caller has the lock of the pool.
    pub(in crate::worker) fn delete_remains(&self) -> io::Result<()> {
        self.remove_lost_names()?;
        let old = self.select(is_old);
        for (volume, record) in old {
            if self.claim_unused(&volume, &record)?.is_some() {
                self.set_entry(
                    &volume,
                    RECORD_KEY,
                    Some(VolumeRecord { names: Vec::new(), ..record }.to_string()),
                    true,
                )?;
                self.has_garbage.notify_one();
            }
        }
        Ok(())
    }

    /// Erases and removes the deleted volumes that no node has open.
    pub(in crate::worker) fn remove_garbage(&self) -> io::Result<()> {
        let discarded = self.discarded.lock().clone();
        if !discarded.is_empty() {
            // A file whose publication has failed may have its name nevertheless.
            self.refresh()?;
        }
        let garbage =
            self.select(|volume, record| record.names.is_empty() || discarded.contains(volume) && is_staged(record));
        self.discarded
            .lock()
            .retain(|volume| !discarded.contains(volume) || garbage.iter().any(|(found, _record)| found == volume));
        let remove = |(volume, record): (String, VolumeRecord)| {
            let Some(file) = self.claim_unused(&volume, &record)? else { return Ok(()) };
            self.erase(&file, 0, u64::MAX)?;
            drop(file);
            self.call::<api::Remove>(api::RemoveRequest { volume: volume.clone() })?;
            let mut listing = self.listing.lock();
            note_size(&mut listing.list, &volume, 0);
            listing.list.volumes.remove(&volume);
            listing.index();
            Ok(())
        };
        garbage.into_iter().map(remove).fold(Ok(()), io::Result::and)
    }

    fn select(&self, is_wanted: impl Fn(&str, &VolumeRecord) -> bool) -> Vec<(String, VolumeRecord)> {
        let listing = self.listing.lock();
        let wanted = listing.records.iter().filter(|(volume, record)| is_wanted(volume, record));
        wanted.map(|(volume, record)| (volume.clone(), record.clone())).collect()
    }

    /// Opens a volume with its exclusive lock, unless a process of any node has it open.
    fn claim_unused(&self, volume: &str, record: &VolumeRecord) -> io::Result<Option<File>> {
        let local = self.open_volume(volume, 0, Access::Inspect)?;
        if local.map_or(Ok(false), |file| lock::is_locked(&file, IS_OPEN)).map_err(io::Error::other)? {
            return Ok(None);
        }
        self.open_volume(volume, record.size_bytes, Access::Exclusive)
    }

    /// Returns the size of a new volume. Where unwritten space is free, a disk also gets room for the gaps that its discards leave.
    pub(super) fn size_for(&self, room: Room) -> u64 {
        match room {
            Room::Exact(bytes) | Room::Stream(bytes) => bytes.max(1),
            Room::Qcow2(disk) if self.is_thin() => 2 * qcow2_capacity(disk.0, &[], 0),
            Room::Qcow2(disk) => qcow2_capacity(disk.0, &[], 0),
            Room::Unknown => 1,
        }
    }

    /// Returns the size that a layer needs for a merge that adds up to this many bytes.
    pub(super) fn merged_size(&self, layer: &File, more_bytes: u64) -> io::Result<u64> {
        Ok((content_bytes(layer, DiskFormat::Qcow2)? + more_bytes + qcow2_spare_bytes(more_bytes))
            .next_multiple_of(SECTOR_BYTES_MAX))
    }

    /// Returns an error if thick volumes cannot get this much more space without using the reserve.
    pub(super) fn check_free(&self, bytes: u64) -> io::Result<()> {
        let listing = self.listing.lock();
        let free = listing.list.free_bytes.saturating_sub(self.reserve_bytes);
        if listing.list.is_thin || bytes <= free {
            return Ok(());
        }
        Err(io::Error::other(WorkerError::NoThickSpace { free: ByteSize(free), needed: ByteSize(bytes) }))
    }

    /// Changes the size of a volume that this node has open.
    pub(super) fn resize(&self, volume: &str, size_bytes: u64) -> io::Result<()> {
        let old_bytes = self.listing.lock().list.volumes.get(volume).ok_or(Errno::NOENT)?.size_bytes;
        // Ceph would try to delete each object behind the new end, although none exists.
        if self.is_thin() && size_bytes <= old_bytes {
            return Ok(());
        }
        self.check_free(size_bytes.saturating_sub(old_bytes))?;
        self.change::<api::Resize>(api::ResizeRequest { volume: volume.into(), old_bytes, size_bytes }, |list| {
            note_size(list, volume, size_bytes)
        })
    }

    /// Fills up to this many bytes of a thick volume with zeros, durably. The storage frees them if it can.
    pub(super) fn erase(&self, file: &File, start: u64, bytes_max: u64) -> io::Result<()> {
        if self.is_thin() {
            return Ok(());
        }
        // The rest of the first sector is zeros already.
        let start = start.next_multiple_of(rustix::fs::ioctl_blksszget(file)?.into());
        let end = content_bytes(file, DiskFormat::Raw)?.min(start.saturating_add(bytes_max));
        for offset in
            (0..end.saturating_sub(start).div_ceil(ERASE_STEP_BYTES)).map(|step| start + step * ERASE_STEP_BYTES)
        {
            let zero = |method| {
                fallocate(file, method | FallocateFlags::KEEP_SIZE, offset, ERASE_STEP_BYTES.min(end - offset))
            };
            zero(FallocateFlags::PUNCH_HOLE).or_else(|_unsupported: Errno| zero(FallocateFlags::ZERO_RANGE))?;
        }
        file.sync_data()
    }

    /// Erases what a killed writer has left behind the end of a qcow2 file. QEMU appends its clusters without gaps.
    fn erase_tail(&self, file: &File, start: u64) -> io::Result<()> {
        let end =
            if self.is_thin() { start } else { content_bytes(file, DiskFormat::Raw)?.min(start + TAIL_BYTES_MAX) };
        for offset in (0..).map(|step| start + step * TAIL_STEP_BYTES).take_while(|offset| *offset < end) {
            let mut part = vec![0; usize::try_from(TAIL_STEP_BYTES.min(end - offset)).map_err(io::Error::other)?];
            file.read_exact_at(&mut part, offset)?;
            if part.chunks(ZEROS.len()).all(|block| *block == ZEROS[..block.len()]) {
                break;
            }
            self.erase(file, offset, TAIL_STEP_BYTES)?;
        }
        Ok(())
    }

    /// Gives an incomplete qcow2 file the size for its place: room for the whole disk, or only for its data.
    pub(in crate::worker) fn fit(&self, name: &str, file: &File, place: &PoolFile) -> io::Result<()> {
        let path = (Folder::Staging, name);
        self.note_header(path, file)?;
        match place {
            PoolFile::Volume(_) => {
                let (volume, record) = self.find(path)?;
                self.make_room(path, Qcow2::parse(&self.head(&volume)).map_err(io::Error::other)?.virtual_size)?;
                // The file may have ended within its last cluster.
                self.erase(file, record.size_bytes, CLUSTER_BYTES_MAX)
            }
            PoolFile::Layer(..) => self.shrink(path, DiskFormat::Qcow2).map(drop),
            PoolFile::Image(_) => Ok(()),
        }
    }
}

/// Records the new size of a volume.
pub(super) fn note_size(list: &mut api::ListReply, volume: &str, size_bytes: u64) {
    let Some(found) = list.volumes.get_mut(volume) else { return };
    if !list.is_thin {
        list.free_bytes = (list.free_bytes + found.size_bytes).saturating_sub(size_bytes);
        found.allocated_bytes = size_bytes;
    }
    found.size_bytes = size_bytes;
}

fn is_old(volume: &str, record: &VolumeRecord) -> bool {
    let limit = if record.names.iter().any(|name| name.ends_with(".memory")) { STAGED_MEMORY_MAX } else { STAGED_MAX };
    is_staged(record) && SystemTime::now() > UNIX_EPOCH + created(volume) + limit
}
