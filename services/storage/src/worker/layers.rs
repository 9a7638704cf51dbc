//! Frozen layers. To freeze a volume, its file becomes a read-only layer, and a new, empty file above it takes the volume's name.
//!
//! **Invariants**: a volume reads the same before and after each step of freezing, removing and merging, even if the process dies between
//! two steps. A merge writes only to layers that nobody reads on their own, and stops when somebody else needs the files of the pool.

pub(super) mod covered;
pub(super) mod failures;
pub(super) mod files;
pub(super) mod firmware;
pub(super) mod memory;
pub(super) mod nbd;
pub(super) mod online;
pub(super) mod reading;
pub(super) mod writing;

use std::{
    os::fd::OwnedFd,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use acp_base::{BootInstant, ByteSize, Mutex, Name};
use acp_core_storage::{Chain, CleanupStep, Inventory, LayerId, PoolFile, has_room, spare_bases, tidy};
use acp_io_daemon::{boot_now, wall_settled};
use acp_io_failpoint::point;
use acp_wire_api::{
    Empty,
    storage::Layer,
    worker::{FreezeRequest, KeepRequest, OpenReply},
};
use acp_wire_model::{
    image::DiskFormat,
    snapshot::{Consistency, Label},
};
use rustix::fs::OFlags;
use tokio::sync::{Notify, OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock};
use tokio_util::sync::CancellationToken;

use super::{
    Worker, WorkerError, blocking, directory::Directory, drivers::shared, inventory, lock, staged::StagedFile,
    store::Room, tool, volume,
};
use firmware::StagedFirmware;

/// Maximum time between the last check that a layer is not in use and its renaming. A server forgets the locks of a node that was silent
/// for longer, and another node may then start a guest that uses the layer.
const REPLACED_WITHIN: Duration = Duration::from_secs(20);

/// Prevents merges while files of the pool are in use.
#[derive(Clone, Debug, Default)]
pub(super) struct MergeLock {
    /// Locked for reading by all users of the pool's files, and for writing by a merge.
    files: Arc<RwLock<()>>,
    /// Cancels the current merge.
    ending: Arc<Mutex<CancellationToken>>,
    /// Notified when layers may have to be removed or merged.
    untidy: Arc<Notify>,
}

impl MergeLock {
    /// Stops the current merge, and prevents new ones until the guard is dropped.
    pub(super) async fn pause_merges(&self) -> OwnedRwLockReadGuard<()> {
        self.ending.lock().cancel();
        Arc::clone(&self.files).read_owned().await
    }

    /// Requests a search for layers to remove or merge.
    pub(super) fn look(&self) {
        self.untidy.notify_one();
    }

    /// Returns the exclusive lock for a merge, and a token that cancels it. Returns `None` while the files are in use.
    pub(super) fn begin(&self) -> Option<(OwnedRwLockWriteGuard<()>, CancellationToken)> {
        let alone = Arc::clone(&self.files).try_write_owned().ok()?;
        let ending = CancellationToken::new();
        ending.clone_into(&mut self.ending.lock());
        Some((alone, ending))
    }
}

impl Worker {
    /// Freezes a volume, or reverts it to a snapshot. For a running system, opens the files to which QEMU has to switch.
    pub(super) async fn freeze(self, request: FreezeRequest) -> Result<(OpenReply, Vec<OwnedFd>), WorkerError> {
        let name = volume::name(&request.volume)?;
        let (top, frozen) = (PoolFile::Volume(name.clone()), PoolFile::Layer(name.clone(), LayerId(request.layer)));
        let _changing = self.change().await?;
        let _using = self.use_files().await?;
        let directory = self.directory().await?;
        let mut inventory = self.inventory(&directory).await?;
        let until = request.until_ms.map(BootInstant::from_millis);
        let (until, _claimed) = directory.replace_lease(&inventory, &top, until, request.is_running).await?;
        if request.is_running && take_back(&directory, &inventory, &top).await? {
            inventory = self.inventory(&directory).await?;
        }
        let chain = inventory.files.check_write(&top)?;
        let format = chain.0[0].1;
        // A revert is repeated if the lease was too short for its second half.
        let is_begun = request.onto.is_some()
            && request.label.as_ref().is_some_and(|label| inventory.labels.get(&frozen) == Some(label))
            && chain.0.get(1).is_some_and(|(below, _format)| *below == frozen);
        if inventory.files.get(&frozen).is_some() && !is_begun {
            return Err(WorkerError::Exists { place: frozen, difference: "and each freeze makes a new one".into() });
        }
        let bases = chain.0.iter().filter(|(place, _)| inventory.is_only_base(place)).count();
        let is_full = !has_room(chain.0.len(), bases, usize::try_from(request.layers_free).unwrap_or(usize::MAX));
        let present = ((frozen.clone(), format), inventory.info(&top)?.virtual_size_bytes);
        let revert_to = match request.onto.map(|id| PoolFile::Layer(name.clone(), LayerId(id))) {
            None if is_full => {
                let (layers, free) = (chain.0.len(), request.layers_free);
                return Err(WorkerError::Layers { volume: name, layers, free });
            }
            None => None,
            Some(kept) => {
                let facts = inventory.files.check_layer_above(&kept)?;
                inventory.check_kept(&kept)?;
                let (format, size) = (facts.format, facts.virtual_size);
                Some(((kept, format), size))
            }
        };
        self.check_space(&directory, request.memory_bytes).await?;
        if request.is_running {
            // Sync the data that the guest has written so far, so that QEMU has to wait only for the rest.
            let file = volume::open_file(&directory, &top, format, OFlags::RDONLY).await?;
            blocking(move || file.sync_data().map_err(WorkerError::io("write the disk"))).await?;
        } else {
            volume::check_free(&directory, &inventory, &top, format).await?;
        }
        let (pool, onto) = (directory.clone(), revert_to.clone());
        let stage = move || onto.map(|((kept, _), _)| StagedFirmware::new(&pool, &pool.firmware(&kept)?)).transpose();
        let firmware = blocking(stage).await?;
        // Without a file that depends on it, the frozen layer would be removed before it gets its label. Only a full chain has no room for
        // such a file.
        let (at_once, then) =
            if is_full && !is_begun { (revert_to.unwrap_or(present), None) } else { (present, revert_to) };
        if !is_begun {
            let mut staged = new_top(&directory, at_once).await?;
            staged.set_until(until);
            point("storage-worker.freeze.staged")?;
            let places = (top.clone(), frozen.clone());
            blocking(move || staged.put_above(&places.0, &places.1, format)).await?;
        }
        if let Some(label) = &request.label {
            let (directory, frozen, label) = (directory.clone(), frozen.clone(), label.clone());
            blocking(move || directory.write_label(&frozen, &label)).await?;
        }
        if let Some(kept) = then {
            let (mut staged, top) = (new_top(&directory, kept).await?, top.clone());
            staged.set_until(until);
            blocking(move || staged.put_over(&top, &top.file_name(DiskFormat::Qcow2))).await?;
        }
        if let Some(firmware) = firmware {
            let (directory, volume) = (directory.clone(), top.clone());
            let put = blocking(move || {
                point("storage-worker.freeze.disk-reverted")?;
                firmware.put(&directory, &volume, until)
            });
            put.await.map_err(|error| WorkerError::HalfReverted(Box::new(error)))?;
        }
        if !request.is_running {
            return Ok((OpenReply { bases: Vec::new(), layers: Vec::new() }, Vec::new()));
        }
        let written = volume::open_for_writing(&directory, &top, DiskFormat::Qcow2).await?;
        let read = volume::open_file(&directory, &frozen, format, OFlags::RDONLY).await?;
        let layers = [(DiskFormat::Qcow2, true), (format, false)];
        let layers = layers.map(|(format, writable)| Layer { format, writable, label: None }).into();
        let mut fds = vec![written.into(), read.into()];
        self.set_cache_mode(&fds)?;
        if let Some(memory) = request.memory_bytes {
            fds.push(blocking(move || directory.begin_memory(&frozen, memory)).await?.into());
        }
        Ok((OpenReply { bases: Vec::new(), layers }, fds))
    }

    /// Sets or removes the label of a layer.
    pub(super) async fn keep(self, request: KeepRequest) -> Result<Empty, WorkerError> {
        let layer = PoolFile::Layer(volume::name(&request.volume)?, LayerId(request.layer));
        let _changing = self.change().await?;
        let _using = self.use_files().await?;
        let directory = self.directory().await?;
        let is_change = request.if_label.is_some();
        let (pool, place) = (directory.clone(), layer.clone());
        let present = blocking(move || pool.label(&place)).await?;
        if is_change && present != request.if_label {
            return Err(WorkerError::Relabelled(layer));
        }
        let Some(label) = request.label else {
            let forget = move || {
                directory.drop_memory(&layer);
                directory.remove_label(&layer)
            };
            blocking(forget).await?;
            self.merging.look();
            return Ok(Empty {});
        };
        let format = self.inventory(&directory).await?.files.chain(&layer)?.0[0].1;
        let keep = move || {
            covered::check_whole(&directory, &layer, format)?;
            if label.consistency == Consistency::Memory && !is_change {
                directory.keep_memory(&layer)?;
                point("storage-worker.keep.memory-kept")?;
            }
            let written = directory.write_label(&layer, &label);
            // In a full pool, a snapshot can be deleted even if it is also a base.
            if written.is_err() && is_change && label.is_only_base() {
                return directory.remove_label(&layer);
            }
            written
        };
        blocking(keep).await?;
        Ok(Empty {})
    }

    /// Removes the labels of a volume's layers, so that they can be deleted unless other files depend on them.
    pub(super) async fn forget_layers(&self, directory: &Directory, name: &Name) -> Result<(), WorkerError> {
        let labels = self.inventory(directory).await?.labels;
        // A replica does not depend on the volume.
        let own =
            labels.into_iter().filter(|(place, label)| place.volume_name() == Some(name) && label.replica.is_none());
        let own: Vec<PoolFile> = own.map(|(place, _label)| place).collect();
        let directory = directory.clone();
        blocking(move || own.iter().try_for_each(|place| directory.remove_label(place))).await
    }

    /// Removes and merges unused layers whenever that is requested, until the daemon shuts down.
    pub(super) async fn keep_tidy(self, drain: CancellationToken) {
        loop {
            tokio::select! {
                () = drain.cancelled() => return,
                () = self.merging.untidy.notified() => {}
            }
            loop {
                let step = tokio::select! {
                    () = drain.cancelled() => return,
                    step = self.tidy_step() => step,
                };
                match step {
                    Ok(true) => {}
                    Ok(false) => {
                        self.cleanup_failures.lock().round_ended();
                        break;
                    }
                    // Another node of a shared pool has the turn.
                    Err(WorkerError::Busy(_)) => break,
                    Err(error) => {
                        self.cleanup_failures.lock().round_failed(error.into());
                        break;
                    }
                }
            }
        }
    }

    /// Returns whether a layer has a label, or is being read.
    pub(super) fn needs(&self, inventory: &inventory::Inventory, layer: &PoolFile) -> bool {
        inventory.is_kept(layer) || self.readers.need(layer)
    }

    /// Returns the bases of backups that are in the way of snapshots, or take space in a full pool.
    pub(super) fn spare_bases(&self, inventory: &inventory::Inventory) -> Vec<PoolFile> {
        let is_base = |place: &PoolFile| inventory.is_only_base(place) && !self.readers.need(place);
        spare_bases(
            &inventory.files,
            |place| self.needs(inventory, place),
            is_base,
            self.is_full.load(Ordering::Relaxed),
        )
    }

    /// Removes the snapshots that have expired, and the bases that are in the way of others.
    async fn forget_old(&self, directory: &Directory, inventory: &mut inventory::Inventory) -> Result<(), WorkerError> {
        let now = wall_settled();
        let is_over = |label: &Label| label.until_ms.zip(now).is_some_and(|(until, now)| until <= now.0);
        let over = inventory.labels.iter().filter(|(_place, label)| is_over(label));
        let is_full = self.is_full.load(Ordering::Relaxed);
        let rest = |label: &Label| label.without_snapshot().filter(|rest| !is_full || rest.replica.is_some());
        let mut changes: Vec<_> = over.map(|(place, label)| (place.clone(), rest(label))).collect();
        for base in self.spare_bases(inventory) {
            tracing::info!(%base, is_full, "deleting the base of a backup to free a layer; the next backup reads the whole disk");
            changes.push((base, None));
        }
        for (place, label) in changes {
            let (directory, layer, new) = (directory.clone(), place.clone(), label.clone());
            let change = move || match new {
                Some(label) => directory.write_label(&layer, &label),
                None => directory.remove_label(&layer),
            };
            blocking(change).await?;
            match label {
                Some(label) => inventory.labels.insert(place, label),
                None => inventory.labels.remove(&place),
            };
        }
        Ok(())
    }

    /// Performs the next step. Returns whether there may be more steps.
    async fn tidy_step(&self) -> Result<bool, WorkerError> {
        let changing = self.change().await?;
        let directory = self.directory().await?;
        let mut inventory = self.inventory(&directory).await?;
        for volume in std::mem::take(&mut inventory.half_frozen) {
            let directory = directory.clone();
            blocking(move || directory.remove_raw(&volume)).await?;
        }
        self.forget_old(&directory, &mut inventory).await?;
        let pool = directory.clone();
        let inventory = blocking(move || {
            pool.sweep_memory(&inventory).and_then(|()| pool.sweep_firmware(&inventory)).map(|()| inventory)
        })
        .await?;
        let steps = tidy(&inventory.files, |place| self.needs(&inventory, place));
        if let Some(CleanupStep::Remove(place)) = steps.first() {
            tracing::info!(%place, "removing an unused layer");
            let place = place.clone();
            return blocking(move || directory.remove(&place)).await.map(|()| true);
        }
        if self.tidy_volumes(&directory).await? {
            return Ok(true);
        }
        let changing = self.free_covered(changing, &directory, &inventory).await?;
        let Some((upper, lower)) = self.next_merge(&directory, &inventory, steps).await? else { return Ok(false) };
        let Some((_alone, ending)) = self.merging.begin() else { return Ok(false) };
        let turns = match self.merge_alone().await {
            Err(WorkerError::Busy(_)) => return Ok(false),
            turns => turns?,
        };
        let _claimed = match directory.prepare_merge(&lower, inventory.length_of(&upper)).await {
            Err(WorkerError::InUseElsewhere(_)) => {
                self.layers().put_off(lower);
                return Ok(true);
            }
            claimed => claimed?,
        };
        drop(changing);
        if is_below_a_machine(&directory, &inventory.files, &lower, UseCheck::Patient).await? {
            return Ok(false);
        }
        let chain = inventory.files.chain(&upper)?;
        let merged = tokio::select! {
            () = ending.cancelled() => return Ok(false),
            waited = shared::is_waited_for(turns.as_ref()) => return waited.map(|()| false),
            wanted = directory.until_wanted(&lower) => wanted.map(|()| false),
            merged = merge(self, &directory, &inventory, &chain, &lower) => merged,
        };
        let is_put_off = match merged {
            Ok(is_merged) => !is_merged,
            Err(WorkerError::Busy(_)) => true,
            Err(error) => self.cleanup_failures.lock().merge_failed(&lower, error.into()),
        };
        if is_put_off {
            self.layers().put_off(lower);
        }
        Ok(true)
    }

    /// Returns the first merge that is possible now. Skips merges below running guests, merges without enough free space, and those that
    /// have failed recently.
    async fn next_merge(
        &self,
        directory: &Directory,
        inventory: &inventory::Inventory,
        steps: Vec<CleanupStep>,
    ) -> Result<Option<(PoolFile, PoolFile)>, WorkerError> {
        for step in steps {
            let CleanupStep::Merge { upper, lower } = step else { continue };
            // A merge needs additional space until it is complete.
            if !self.layers().is_put_off(&lower)
                && !is_below_a_machine(directory, &inventory.files, &lower, UseCheck::Quick).await?
                && self.has_room(directory, inventory.length_of(&upper)).await?
            {
                return Ok(Some((upper, lower)));
            }
        }
        Ok(None)
    }
}

/// Creates an empty layer of this size above another one.
pub(super) async fn new_top(
    directory: &Directory,
    (below, size): ((PoolFile, DiskFormat), ByteSize),
) -> Result<StagedFile, WorkerError> {
    let staged = volume::stage(directory, Room::Qcow2(size)).await?;
    tool::create(&staged, size, Some(&below)).await?;
    Ok(staged)
}

/// Undoes a freeze after which the running system did not switch to the new file. The system still writes to the frozen layer, and nobody
/// has written to the new file. Otherwise the next freeze would make QEMU read from the empty file instead of the one that it has written.
async fn take_back(
    directory: &Directory,
    inventory: &inventory::Inventory,
    top: &PoolFile,
) -> Result<bool, WorkerError> {
    let chain = inventory.files.check_write(top)?;
    let Some((layer @ PoolFile::Layer(..), format)) = chain.0.get(1) else { return Ok(false) };
    if inventory.is_kept(layer) || inventory.files.above(layer).len() != 1 {
        return Ok(false);
    }
    let written = volume::open_file(directory, layer, *format, OFlags::RDONLY).await?;
    if !lock::is_written(&written).await? {
        return Ok(false);
    }
    let present = volume::open_file(directory, top, chain.0[0].1, OFlags::RDONLY).await?;
    if lock::is_in_use(&present).await? {
        return Ok(false);
    }
    tracing::info!(%top, %layer, "undoing a freeze, because the running system did not switch to the new file");
    let (directory, layer, top, format) = (directory.clone(), layer.clone(), top.clone(), *format);
    blocking(move || directory.unfreeze(&layer, &top, format)).await.map(|()| true)
}

/// Method of checking whether a file is in use.
#[derive(Clone, Copy, Debug)]
enum UseCheck {
    /// By the current locks.
    Quick,
    /// By locks that persist. Locks of a process that is just exiting do not count.
    Patient,
}

/// Returns whether a running system has a volume open that depends on this layer. Such a system merges layers itself, and has no locks on
/// the layers that it only reads.
async fn is_below_a_machine(
    directory: &Directory,
    files: &Inventory,
    lower: &PoolFile,
    look: UseCheck,
) -> Result<bool, WorkerError> {
    let mut above = files.above(lower);
    while let Some(place) = above.pop() {
        let Some(facts) = files.get(&place) else { continue };
        if matches!(place, PoolFile::Volume(_))
            && let Some(file) = volume::open_for_locks(directory, &place, facts.format).await?
        {
            let is_in_use = match look {
                UseCheck::Quick => lock::seems_in_use(&file)?,
                UseCheck::Patient => lock::is_in_use(&file).await?,
            };
            if is_in_use {
                return Ok(true);
            }
        }
        above.extend(files.above(&place));
    }
    Ok(false)
}

/// Writes the data of the chain's first layer to the layer below, which then takes its name. Returns `false` if a running system uses the
/// layers, which stay as they are in this case. An interrupted merge has changed nothing that anybody reads.
async fn merge(
    worker: &Worker,
    directory: &Directory,
    inventory: &inventory::Inventory,
    chain: &Chain,
    lower: &PoolFile,
) -> Result<bool, WorkerError> {
    let (upper, format) = chain.0[0].clone();
    let written = volume::open_file(directory, lower, format, OFlags::RDWR).await?;
    if lock::is_in_use(&written).await? {
        return Ok(false);
    }
    tracing::info!(%upper, %lower, "merging two layers");
    tool::commit(volume::open_layers(directory, chain).await?, worker.config.copy_limit()).await?;
    let synced = move || written.sync_all().map_err(WorkerError::io("write the merged layer")).map(|()| written);
    let written = blocking(synced).await?;
    point("storage-worker.merge.committed")?;
    let changing = worker.confirm_merge(directory, inventory, &upper, lower).await?;
    // The following check is valid only for a limited time. If this node stands still until the server has forgotten its locks, it must not
    // rename the layer.
    let until = boot_now() + REPLACED_WITHIN;
    if is_below_a_machine(directory, &inventory.files, lower, UseCheck::Patient).await? {
        // During a live migration, there is a moment when neither node has a lock, and the merge began just then. The guest reads the file
        // of the upper layer, which would disappear from the server.
        return Ok(false);
    }
    let (directory, lower) = (directory.clone(), lower.clone());
    blocking(move || {
        let _changing = changing;
        covered::inherit(&directory, &upper, &written)?;
        if boot_now() >= until {
            return Ok(false);
        }
        directory.replace(&lower, &upper, format).map(|()| true)
    })
    .await
}
