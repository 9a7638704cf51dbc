//! Frees unused data in frozen layers: data that the files above replace.
//!
//! Only the blocks are freed; the layer's tables do not change. A running system that has the layer open is not affected, because it reads
//! the files above first. Nothing has to be copied, so this also works in a full pool.
//!
//! **Invariants**: data is freed only in layers that no existing or unfinished snapshot needs, and only while nobody copies files of the
//! pool. The newer data must be durable, and no read of a guest that began before the newer data was written may still be in progress. A
//! layer with freed data is marked, and cannot become a snapshot again.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    ops::Range,
    os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _},
    sync::MutexGuard,
    time::{Duration, Instant, SystemTime},
};

use acp_core_storage::{HEAD_BYTES, PoolFile, Tables, above_layer, covered};
use acp_io_failpoint::point;
use acp_io_sparse_transfer::next_data;
use acp_wire_model::image::DiskFormat;
use rustix::{
    fs::{FallocateFlags, Mode, OFlags, fallocate, fchmod},
    io::Errno,
};

use crate::worker::{
    Worker, WorkerError, blocking,
    directory::Directory,
    drivers::shared::Change,
    inventory::{self, Inventory},
    lock,
    store::is_device,
};

/// Time during which a layer without a label may belong to an unfinished snapshot. This is longer than writing the memory of a guest takes.
/// A layer that has lost its label is unused immediately.
const MAKING_MAX: Duration = Duration::from_secs(3600);

/// Maximum time between QEMU's lookup of a block in the layers and the actual read. If the guest writes the block in the meantime, the read
/// still uses the old data.
const READ_MAX: Duration = Duration::from_secs(5);

/// Pause before a failed merge is tried again.
const PUT_OFF: Duration = Duration::from_secs(600);

/// Minimum interval between two searches if the files above a layer were written but have not grown. A discard does that.
const SEARCH_AGAIN: Duration = Duration::from_secs(30);

/// Minimum amount of unused data. Less is not worth syncing the disk of a running guest.
const FREED_BYTES_MIN: u64 = 1 << 20;

/// Maximum number of ranges that are freed at a time. The rest follows after the next scan.
const RANGES_MAX: usize = 1 << 18;

/// Length of the header, which changes when a table of the file is moved.
const HEADER_BYTES: usize = 104;

/// File mode bit of a layer: some of its data has been freed.
const IS_HOLLOW: Mode = Mode::XUSR;
/// File mode bit of a layer: a running system may have merged it into the layer below and may read that one instead. Its data therefore
/// replaces nothing.
const IS_MERGED: Mode = Mode::XGRP;

/// State of the layers between two scans.
#[derive(Debug, Default)]
pub(crate) struct Layers {
    /// Layers that have had a label.
    labelled: BTreeSet<PoolFile>,
    /// Time at which each layer was first seen.
    since: BTreeMap<PoolFile, Instant>,
    /// Last search in each layer. A layer is searched again only after a change.
    looked: BTreeMap<PoolFile, Search>,
    /// Unused data below running guests. It can be freed when no earlier read can still be in progress.
    waiting: BTreeMap<PoolFile, (Instant, Candidate)>,
    /// Time of the last failed merge into each layer.
    failed: BTreeMap<PoolFile, Instant>,
}

/// State of a layer and the files above it at the time of a search.
#[derive(Clone, Copy, Debug)]
struct Search {
    at: Instant,
    allocated_bytes: u64,
    /// Time of the last write to a file above the layer.
    modified: Option<SystemTime>,
}

impl Search {
    fn is_due_after(&self, last: &Self) -> bool {
        self.allocated_bytes != last.allocated_bytes
            || self.modified != last.modified && self.at.duration_since(last.at) >= SEARCH_AGAIN
    }
}

/// A layer that may contain unused data, and the files through which it is read.
#[derive(Clone, Debug)]
struct Candidate {
    layer: PoolFile,
    above: Vec<PoolFile>,
    found: Option<CoveredRanges>,
}

/// Unused data of a layer.
#[derive(Clone, Debug)]
struct CoveredRanges {
    /// Inodes of the layer and of the files above it with newer data. Names are not sufficient, because a merged layer takes the name of
    /// another one.
    files: Vec<u64>,
    /// Ranges in the layer's file.
    ranges: Vec<Range<u64>>,
}

impl CoveredRanges {
    fn bytes(&self) -> u64 {
        self.ranges.iter().map(|range| range.end - range.start).sum()
    }

    fn is_enough(&self) -> bool {
        self.bytes() >= FREED_BYTES_MIN
    }
}

impl Layers {
    /// Updates the state after a scan.
    pub(crate) fn note(&mut self, inventory: &Inventory) {
        let now = Instant::now();
        let is_there = |place: &PoolFile| inventory.files.get(place).is_some();
        self.labelled.retain(is_there);
        self.since.retain(|place, _| is_there(place));
        self.looked.retain(|place, _| is_there(place));
        self.waiting.retain(|place, _| is_there(place));
        self.failed.retain(|place, failed| is_there(place) && failed.elapsed() < PUT_OFF);
        for (place, _) in inventory.files.iter().filter(|(place, _)| matches!(place, PoolFile::Layer(..))) {
            self.since.entry(place.clone()).or_insert(now);
            if inventory.is_kept(place) {
                self.labelled.insert(place.clone());
            }
        }
    }

    /// Postpones a merge that has failed, so that others can proceed.
    pub(crate) fn put_off(&mut self, lower: PoolFile) {
        self.failed.insert(lower, Instant::now());
    }

    pub(crate) fn is_put_off(&self, lower: &PoolFile) -> bool {
        self.failed.contains_key(lower)
    }

    /// Keeps the unused data found below a running guest for later, if it is enough and the limit for waiting ranges is not exceeded.
    fn wait(&mut self, suspect: Candidate) {
        let ranges = |suspect: &Candidate| suspect.found.as_ref().map_or(0, |found| found.ranges.len());
        let waiting: usize = self.waiting.values().map(|(_since, suspect)| ranges(suspect)).sum();
        if waiting > 0 && waiting + ranges(&suspect) > RANGES_MAX {
            self.looked.remove(&suspect.layer);
        } else if suspect.found.as_ref().is_some_and(CoveredRanges::is_enough) {
            self.waiting.insert(suspect.layer.clone(), (Instant::now(), suspect));
        }
    }

    /// Returns the layers that have to be searched or freed.
    fn suspects(&mut self, inventory: &Inventory) -> Vec<Candidate> {
        if inventory.files.unread().next().is_some() {
            return Vec::new();
        }
        let is_new = |place: &PoolFile| self.since.get(place).is_none_or(|since| since.elapsed() < MAKING_MAX);
        let is_kept = |place: &PoolFile| inventory.is_kept(place) || !self.labelled.contains(place) && is_new(place);
        let mut found = Vec::new();
        for (layer, facts) in inventory.files.iter() {
            if !matches!(layer, PoolFile::Layer(..)) || facts.format != DiskFormat::Qcow2 || is_kept(layer) {
                continue;
            }
            if self.waiting.get(layer).is_some_and(|(since, _)| since.elapsed() < READ_MAX) {
                continue;
            }
            let above = above_layer(&inventory.files, layer, is_kept);
            if let Some((_since, suspect)) = self.waiting.remove(layer) {
                // The search result does not apply to other files.
                let is_same = suspect.above == above;
                found.push(Candidate { found: suspect.found.filter(|_| is_same), layer: layer.clone(), above });
                continue;
            }
            let search = Search {
                at: Instant::now(),
                allocated_bytes: above.iter().chain([layer]).map(|place| inventory.allocated_of(place)).sum(),
                modified: above.iter().filter_map(|place| inventory.modified_of(place)).max(),
            };
            if !above.is_empty() && self.looked.get(layer).is_none_or(|last| search.is_due_after(last)) {
                self.looked.insert(layer.clone(), search);
                found.push(Candidate { layer: layer.clone(), above, found: None });
            }
        }
        found
    }
}

impl Worker {
    pub(crate) fn layers(&self) -> MutexGuard<'_, Layers> {
        self.layers.lock()
    }

    /// Frees unused data in layers. Takes over the caller's lock on changes of the pool, and returns it.
    pub(crate) async fn free_covered(
        &self,
        mut changing: Change,
        directory: &Directory,
        inventory: &Inventory,
    ) -> Result<Change, WorkerError> {
        if directory.block().is_some() {
            return Ok(changing);
        }
        // Somebody may still copy a snapshot that has been deleted since.
        let Some((_alone, _ending)) = self.merging.begin() else { return Ok(changing) };
        let suspects = self.layers().suspects(inventory);
        if suspects.is_empty() {
            return Ok(changing);
        }
        let _turns = match self.merge_alone().await {
            Err(WorkerError::Busy(_)) => {
                self.layers().looked.clear();
                return Ok(changing);
            }
            turns => turns?,
        };
        for mut suspect in suspects {
            let layer = suspect.layer.clone();
            if self.readers.need(&layer) || !may_free(directory, &layer, &suspect.above).await? {
                self.layers().looked.remove(&layer);
                continue;
            }
            let directory = directory.clone();
            // This work continues if the task is dropped, so it holds the lock on changes.
            let (lent, suspect, freed) = blocking(move || {
                if suspect.found.is_none() {
                    let covered = find(&directory, &suspect.layer, &suspect.above)?;
                    let is_read = is_read_by_a_guest(&directory, &suspect.above)?;
                    suspect.found = Some(covered);
                    if is_read {
                        return Ok((changing, Some(suspect), 0));
                    }
                }
                let freed = free(&directory, &suspect)?;
                Ok((changing, None, freed))
            })
            .await?;
            changing = lent;
            if let Some(suspect) = suspect {
                self.layers().wait(suspect);
            }
            if freed > 0 {
                tracing::info!(%layer, bytes = freed, "freed unused data of a layer");
            }
        }
        Ok(changing)
    }
}

/// Returns whether nobody writes to these layers. A system does that when it merges layers, or when it did not switch to the new file after
/// a freeze. In a shared pool, neither the volume nor the layer may be in use at all: data written by another node may not be durable yet,
/// and a backup may be reading the layer there.
async fn may_free(directory: &Directory, layer: &PoolFile, above: &[PoolFile]) -> Result<bool, WorkerError> {
    let open = |place: &PoolFile| {
        directory.open(place, DiskFormat::Qcow2, OFlags::RDONLY).map_err(WorkerError::io(format!("open {place}")))
    };
    for place in above.iter().chain([layer]).filter(|place| matches!(place, PoolFile::Layer(..))) {
        if lock::is_or_will_be_written(&open(place)?).await? {
            return Ok(false);
        }
    }
    for place in above.last().into_iter().chain([layer]).filter(|_| directory.is_shared()) {
        if lock::is_in_use(&open(place)?).await? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Returns whether a guest may be reading through these files and writing to the last one.
fn is_read_by_a_guest(directory: &Directory, above: &[PoolFile]) -> Result<bool, WorkerError> {
    let Some(top @ PoolFile::Volume(_)) = above.last() else { return Ok(false) };
    let opened = directory.open(top, DiskFormat::Qcow2, OFlags::RDONLY);
    lock::seems_in_use(&opened.map_err(WorkerError::io(format!("open {top}")))?)
}

/// A layer, opened for writing, and the files above it whose data replaces that of the layer.
struct OpenChain {
    layer: File,
    newer: Vec<File>,
}

impl OpenChain {
    fn open(directory: &Directory, layer: &PoolFile, above: &[PoolFile]) -> std::io::Result<Self> {
        let mut newer = Vec::new();
        for place in above {
            let file = directory.open(place, DiskFormat::Qcow2, OFlags::RDONLY)?;
            if !has(&file, IS_MERGED)? {
                newer.push(file);
            }
        }
        Ok(Self { layer: directory.open(layer, DiskFormat::Qcow2, OFlags::RDWR)?, newer })
    }

    fn inodes(&self) -> std::io::Result<Vec<u64>> {
        std::iter::once(&self.layer).chain(&self.newer).map(|file| Ok(file.metadata()?.ino())).collect()
    }
}

/// Searches a layer for unused data. Blocks.
fn find(directory: &Directory, layer: &PoolFile, above: &[PoolFile]) -> Result<CoveredRanges, WorkerError> {
    let look = || {
        let opened = OpenChain::open(directory, layer, above)?;
        Ok(CoveredRanges { files: opened.inodes()?, ranges: overwritten_ranges(&opened.layer, &opened.newer)? })
    };
    look().map_err(WorkerError::io(format!("look for unused data in {layer}")))
}

/// Frees the data that was found, and returns its size in bytes. Blocks.
fn free(directory: &Directory, Candidate { layer, above, found }: &Candidate) -> Result<u64, WorkerError> {
    let free = || {
        let opened = OpenChain::open(directory, layer, above)?;
        let files = opened.inodes()?;
        // Layers may have been merged since the search, or a running system may have started a merge.
        let found = found.as_ref().filter(|found| found.files == files && found.is_enough());
        let Some(found) = found else { return Ok(0) };
        // Sync the newer data first: if a power failure destroyed it, the guest would have to find the old data.
        opened.newer.iter().try_for_each(File::sync_data)?;
        mark(&opened.layer, IS_HOLLOW)?;
        // Only the last file certainly covers all of the freed data. Snapshots of the layers in between would be incomplete.
        for place in above.iter().rev().skip(1) {
            mark(&directory.open(place, DiskFormat::Qcow2, OFlags::RDONLY)?, IS_HOLLOW)?;
        }
        point("storage-worker.covered.marked")?;
        let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        for Range { start, end } in &found.ranges {
            match fallocate(&opened.layer, flags, *start, end - start) {
                // Some file systems cannot punch holes. Their layers keep their size until they are merged.
                Err(Errno::OPNOTSUPP) => return Ok(0),
                freed => freed?,
            }
        }
        Ok(found.bytes())
    };
    free().map_err(WorkerError::io(format!("free unused data in {layer}")))
}

pub(crate) fn has(file: &File, mark: Mode) -> std::io::Result<bool> {
    Ok(Mode::from_raw_mode(file.metadata()?.permissions().mode()).contains(mark))
}

/// Sets a mark on a layer's file, durably.
fn mark(file: &File, with: Mode) -> std::io::Result<()> {
    set_mark(file, with, true)
}

/// Sets or removes a mark. No data is freed inside the volumes of block storage, so they need none.
pub(crate) fn set_mark(file: &File, mark: Mode, is_set: bool) -> std::io::Result<()> {
    if has(file, mark)? != is_set && !is_device(file) {
        let mode = Mode::from_raw_mode(file.metadata()?.permissions().mode());
        fchmod(file, if is_set { mode | mark } else { mode - mark })?;
        file.sync_all()?;
    }
    Ok(())
}

/// Marks a merged layer as incomplete if the upper layer was incomplete, because it now has the content of the upper one. Blocks.
pub(crate) fn inherit(directory: &Directory, upper: &PoolFile, merged: &File) -> Result<(), WorkerError> {
    let failed = || WorkerError::io(format!("record the new form of {upper}"));
    let file = directory.open(upper, DiskFormat::Qcow2, OFlags::RDONLY).map_err(failed())?;
    has(&file, IS_HOLLOW).and_then(|is_hollow| set_mark(merged, IS_HOLLOW, is_hollow)).map_err(failed())
}

/// Gives the copy of a layer the marks of the original. Blocks.
pub(crate) fn copy_marks(original: &File, copy: &File) -> std::io::Result<()> {
    [IS_HOLLOW, IS_MERGED].into_iter().try_for_each(|bit| if has(original, bit)? { mark(copy, bit) } else { Ok(()) })
}

/// Marks a layer before a running system merges it into the layer below. Blocks.
pub(crate) fn begin_merge(directory: &Directory, upper: &PoolFile) -> Result<(), WorkerError> {
    let failed = || WorkerError::io(format!("mark {upper}"));
    let file = directory.open(upper, DiskFormat::Qcow2, OFlags::RDONLY).map_err(failed())?;
    mark(&file, IS_MERGED).map_err(failed())
}

/// Returns a failure if a layer is incomplete, so it cannot become a snapshot. Blocks.
pub(crate) fn check_whole(directory: &Directory, layer: &PoolFile, format: DiskFormat) -> Result<(), WorkerError> {
    if directory.block().is_some() {
        return Ok(());
    }
    let failed = || WorkerError::io(format!("look at {layer}"));
    let file = directory.open(layer, format, OFlags::RDONLY).map_err(failed())?;
    if has(&file, IS_HOLLOW).map_err(failed())? { Err(WorkerError::Hollow(layer.clone())) } else { Ok(()) }
}

/// Returns the ranges of a layer's file whose data is replaced by the files above. A running system may write to those files at the same
/// time: additions are found by the next search, and if a table is moved, the result is empty.
fn overwritten_ranges(layer: &File, above: &[File]) -> std::io::Result<Vec<Range<u64>>> {
    let beginning = |file: &File| inventory::head(file, HEAD_BYTES);
    let heads = above.iter().map(beginning).collect::<std::io::Result<Vec<_>>>()?;
    let Some(tables) = Tables::parse(&beginning(layer)?) else { return Ok(Vec::new()) };
    let firsts = above.iter().zip(&heads).filter_map(|(file, head)| {
        let above = Tables::parse(head)?;
        Some(read(file, above.first, above.first_bytes).map(|first| (file, above, first)))
    });
    let firsts = firsts.collect::<std::io::Result<Vec<_>>>()?;
    let (own, length) = (read(layer, tables.first, tables.first_bytes)?, layer.metadata()?.len());
    let mut ranges = Vec::new();
    for (second, start) in tables.seconds(&own, 0..u64::MAX) {
        let mut newer = Vec::new();
        for (file, above, first) in &firsts {
            for (second, start) in above.seconds(first, start..start + tables.table_span()) {
                let mapped = above.ranges(&read(file, second, above.cluster_bytes)?, start);
                newer.extend(mapped.into_iter().map(|range| range.disk));
            }
        }
        if newer.is_empty() {
            continue;
        }
        let found = covered(&tables.ranges(&read(layer, second, tables.cluster_bytes)?, start), newer);
        ranges.extend(found.into_iter().filter(|range| next_data(layer, range.start, length) < range.end));
        if ranges.len() >= RANGES_MAX {
            break;
        }
    }
    let is_same =
        above.iter().zip(&heads).map(|(file, head)| Ok(head.starts_with(&inventory::head(file, HEADER_BYTES)?)));
    let is_same = is_same.collect::<std::io::Result<Vec<bool>>>()?;
    Ok(if is_same.into_iter().all(|is_same| is_same) { ranges } else { Vec::new() })
}

/// Reads a part of a file. Bytes beyond its end are zeros.
fn read(file: &File, offset: u64, bytes: u64) -> std::io::Result<Vec<u8>> {
    let mut part = vec![0; usize::try_from(bytes).map_err(std::io::Error::other)?];
    let mut filled = 0;
    while filled < part.len() {
        match file.read_at(&mut part[filled..], offset + filled as u64)? {
            0 => break,
            count => filled += count,
        }
    }
    Ok(part)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_discard_that_allocates_nothing_causes_another_search() {
        let last = Search { at: Instant::now(), allocated_bytes: 1 << 20, modified: Some(SystemTime::UNIX_EPOCH) };
        let later = Search { at: last.at + SEARCH_AGAIN, ..last };
        let written = |search| Search { modified: Some(SystemTime::UNIX_EPOCH + SEARCH_AGAIN), ..search };
        let grown = Search { allocated_bytes: 2 << 20, ..last };
        let is_due = [later, written(last), written(later), grown].map(|search| search.is_due_after(&last));
        assert_eq!(is_due, [false, false, true, true]);
    }
}
