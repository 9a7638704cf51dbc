//! Operations on volumes: create, copy, enlarge, remove, open.

mod opening;

use std::{
    fs::File,
    os::fd::OwnedFd,
    sync::atomic::{AtomicU32, Ordering},
};

use acp_base::{ByteSize, Failure, Name};
use acp_core_storage::{Chain, ChainError, PoolFile, check_expansion, check_size};
use acp_io_daemon::Sink;
use acp_io_failpoint::point;
use acp_wire_api::{
    storage::Layer,
    worker::{Copy, CopyReply, CopyRequest, CreateRequest, ExpandRequest, FileInfo, OpenReply, OpenRequest},
};
use acp_wire_model::{image::DiskFormat, system::VolumeOwner};
use rustix::fs::OFlags;

use self::opening::open_free;
pub(super) use self::opening::{check_free, open_file, open_for_locks, open_for_writing, open_layers};
use super::{
    Worker, WorkerError, blocking,
    directory::Directory,
    drivers::shared::Change,
    enlarge::enlarge,
    inventory::{self, Inventory},
    layers::firmware,
    sidecar,
    staged::StagedFile,
    store::{Claim, Room},
    tool::{self, OutputFormat},
    trust,
};

/// Properties of a new volume.
struct NewVolume {
    place: PoolFile,
    format: DiskFormat,
    size: ByteSize,
    backing: Option<(PoolFile, DiskFormat)>,
}

impl Worker {
    /// Creates a volume. If it already exists with the same properties, returns it.
    pub(super) async fn create(self, request: CreateRequest) -> Result<FileInfo, WorkerError> {
        if let Some(layer) = request.backing.clone().filter(|_layer| request.has_files) {
            return self.create_files(request, &layer).await;
        }
        let mut zeroed = None;
        if self.pool.block.is_some() {
            // A lost node may have the lock on changes, and a failover comes here first. Filling a volume with zeros can take long.
            let directory = self.directory().await?;
            let inventory = self.inventory(&directory).await?;
            let wanted = wanted(&request, &inventory)?;
            if inventory.files.get(&wanted.place).is_some() {
                return found(&directory, &wanted, &inventory, request.owner).await;
            }
            if wanted.format == DiskFormat::Raw {
                self.check_space(&directory, None).await?;
                zeroed = Some(stage(&directory, Room::Exact(wanted.size.0)).await?);
            }
        }
        let changing = self.change().await?;
        let _using = self.use_files().await?;
        let directory = self.directory().await?;
        let inventory = self.inventory(&directory).await?;
        let wanted = wanted(&request, &inventory)?;
        if inventory.files.get(&wanted.place).is_some() {
            return found(&directory, &wanted, &inventory, request.owner).await;
        }
        if zeroed.is_none() {
            self.check_space(&directory, None).await?;
        }
        if let Some((below @ PoolFile::Volume(_), format)) = &wanted.backing {
            check_free(&directory, &inventory, below, *format).await?;
        }
        let mut staged = match zeroed {
            Some(staged) => staged,
            None => stage(&directory, Room::disk(wanted.format, wanted.size)).await?,
        };
        staged.set_owner(request.owner);
        if let Some((below, _format)) = &wanted.backing {
            staged.set_firmware(firmware::read(&directory, below).await?);
        }
        let staged = match wanted.format {
            DiskFormat::Raw | DiskFormat::Oci => {
                let size = wanted.size.bytes();
                let staged = blocking(move || staged.grow(size)).await?;
                if request.has_files {
                    tool::make_files(&staged).await?;
                }
                staged
            }
            DiskFormat::Qcow2 if request.is_restoring && wanted.backing.is_none() => {
                tool::create_for_restore(&staged, wanted.size).await?;
                staged
            }
            DiskFormat::Qcow2 => {
                tool::create(&staged, wanted.size, wanted.backing.as_ref()).await?;
                staged
            }
        };
        if request.reserve {
            self.allocate(&directory, staged.file(), wanted.format, wanted.size).await?;
        }
        point("storage-worker.create.formatted")?;
        self.put(changing, &directory, staged, wanted.place, wanted.format).await
    }

    /// Copies a volume, including its backing files, to a new volume without a backing file.
    pub(super) async fn copy(self, request: CopyRequest, sink: Sink<Copy>) -> Result<CopyReply, Failure> {
        let percent = AtomicU32::new(0);
        let work = self.copy_file(&request, &percent);
        tokio::pin!(work);
        let mut said = 0;
        let mut pause = tokio::time::interval(PROGRESS_PAUSE);
        loop {
            tokio::select! {
                done = &mut work => return Ok(CopyReply { percent: 100, done: Some(done?) }),
                _ = pause.tick() => {
                    let now = percent.load(Ordering::Relaxed);
                    if now != said {
                        said = now;
                        sink.send(CopyReply { percent: now, done: None }).await?;
                    }
                }
            }
        }
    }

    async fn copy_file(&self, request: &CopyRequest, percent: &AtomicU32) -> Result<FileInfo, WorkerError> {
        let source = inventory::place(&request.source)?;
        let target = PoolFile::Volume(name(&request.target)?);
        let directory = self.directory().await?;
        let (_using, owner) = (self.use_files().await?, trust::of_copy(&directory, &source).await?);
        let (layers, format, size) = {
            let _changing = self.change().await?;
            let inventory = self.inventory(&directory).await?;
            if inventory.files.get(&target).is_some() {
                return Err(WorkerError::Exists { place: target, difference: "and a copy needs a new name".into() });
            }
            let chain = inventory.files.chain(&source)?;
            self.check_space(&directory, Some(inventory.allocated(&chain))).await?;
            self.check_limit(&directory, &inventory, inventory.info(&source)?.virtual_size_bytes.0).await?;
            let format = chain.0[0].1;
            check_free(&directory, &inventory, &source, format).await?;
            (open_layers(&directory, &chain).await?, format, inventory.info(&source)?.virtual_size_bytes)
        };
        let mut staged = stage(&directory, Room::disk(format, size)).await?;
        staged.set_firmware(firmware::read(&directory, &source).await?);
        let say = |now| percent.store(now, Ordering::Relaxed);
        tool::convert(layers, &staged, OutputFormat::Disk(format), self.config.copy_limit(), say).await?;
        point("storage-worker.copy.converted")?;
        // Sync before locking the pool, so that other operations do not have to wait.
        let mut staged = blocking(move || staged.sync().map(|()| staged)).await?;
        staged.set_owner(trust::of_copy(&directory, &source).await?.and(owner));
        self.put(self.change().await?, &directory, staged, target, format).await
    }

    /// Enlarges a volume.
    pub(super) async fn expand(self, request: ExpandRequest) -> Result<FileInfo, WorkerError> {
        let place = PoolFile::Volume(name(&request.name)?);
        let _changing = self.change().await?;
        let _using = self.use_files().await?;
        let directory = self.directory().await?;
        let inventory = self.inventory(&directory).await?;
        let chain = inventory.files.check_write(&place)?;
        let info = inventory.info(&place)?;
        check_expansion(info.virtual_size_bytes, request.size_bytes)?;
        if info.virtual_size_bytes == request.size_bytes {
            return Ok(info);
        }
        self.check_limit(&directory, &inventory, request.size_bytes.0 - info.virtual_size_bytes.0).await?;
        let format = chain.0[0].1;
        if request.is_running {
            return self.prepare_expansion(&directory, &place, format, request.size_bytes).await.map(|()| info);
        }
        let file = match format {
            // `qemu-img` locks the file itself.
            DiskFormat::Qcow2 => open_free(&directory, &place, format).await?,
            // A mounted file system does not notice that its file gets longer.
            _ if !self.pool.spec().shared && trust::check(&directory, &place).await.is_ok() => {
                self.open_shared(&directory, &chain).await?
            }
            DiskFormat::Raw | DiskFormat::Oci => open_for_writing(&directory, &place, format).await?,
        };
        let below = open_layers(&directory, &Chain(chain.0[1..].to_vec())).await?;
        enlarge(&directory, file, format, below, request.size_bytes, &place).await?;
        point("storage-worker.expand.durable")?;
        self.inventory(&directory).await?.info(&place)
    }

    /// Makes room for a guest that enlarges its disk itself.
    async fn prepare_expansion(
        &self,
        directory: &Directory,
        place: &PoolFile,
        format: DiskFormat,
        size: ByteSize,
    ) -> Result<(), WorkerError> {
        if format == DiskFormat::Qcow2 {
            return directory.make_room(place, size).await;
        }
        enlarge(directory, open_file(directory, place, format, OFlags::RDWR).await?, format, Vec::new(), size, place)
            .await
    }

    /// Removes a file that is not in use and that no other file depends on. `is_check`: only checks whether it could.
    pub(super) async fn remove_file(&self, place: &PoolFile, is_check: bool) -> Result<(), WorkerError> {
        let _changing = self.change().await?;
        let _using = self.use_files().await?;
        let directory = self.directory().await?;
        let inventory = self.inventory(&directory).await?;
        let Some(facts) = inventory.files.get(place) else { return Ok(()) };
        inventory.files.check_remove(place)?;
        sidecar::check(&directory, &inventory, place).await?;
        if facts.problem.is_empty() {
            check_free(&directory, &inventory, place, facts.format).await?;
        }
        if is_check {
            return Ok(());
        }
        if let PoolFile::Volume(name) = place {
            self.forget_layers(&directory, name).await?;
            self.merging.look();
        }
        let place = place.clone();
        blocking(move || directory.remove(&place)).await
    }

    /// Opens a volume for writing and its backing files for reading. Images are opened for reading.
    pub(super) async fn open(self, request: OpenRequest) -> Result<(OpenReply, Vec<OwnedFd>), WorkerError> {
        let place = inventory::place(&request.file)?;
        if matches!(place, PoolFile::Image(_)) {
            return self.open_image(place).await;
        }
        let is_start = request.created_for.is_none() && !request.is_incoming;
        let _claimed = if is_start { self.take_over(&place).await? } else { None };
        // A check needs only one list, and must not wait for a lost node.
        let is_list_enough = request.created_for.is_some() && self.pool.block.is_some();
        let _locks = if is_list_enough { None } else { Some((self.change().await?, self.use_files().await?)) };
        let directory = self.directory().await?;
        let inventory = self.inventory(&directory).await?;
        let chain = inventory.files.check_write(&place)?;
        if let Some(owner) = request.created_for {
            check_owner(&directory, &place, owner).await?;
            return Ok((OpenReply { bases: Vec::new(), layers: Vec::new() }, Vec::new()));
        }
        let (top, below) = (chain.0[0].clone(), Chain(chain.0[1..].to_vec()));
        if let Some((layer @ PoolFile::Layer(..), format)) = below.0.first().filter(|_layer| is_start)
            && directory.is_written_elsewhere((layer, *format), Claim::Takeover).await?
        {
            // QEMU does not see the locks of a node whose guest did not switch to the new file after a freeze.
            return Err(WorkerError::InUseElsewhere(place));
        }
        let written = match request.is_incoming {
            // For an incoming live migration, QEMU locks the file itself when the other QEMU has released its locks.
            true => open_file(&directory, &top.0, top.1, OFlags::RDWR).await?,
            false if request.is_shared => self.open_shared(&directory, &chain).await?,
            false => open_for_writing(&directory, &top.0, top.1).await?,
        };
        if !request.is_incoming {
            self.release_unwanted(&place, &written).await;
            if top.1 == DiskFormat::Qcow2
                && let Err(error) = directory.make_room(&place, inventory.info(&place)?.virtual_size_bytes).await
            {
                tracing::warn!(%place, %error, "cannot enlarge a volume whose margin is used up");
            }
        }
        let mut files = vec![OwnedFd::from(written)];
        if let Some(owner) = request.owner {
            trust::hand_over(&directory, place, owner).await?;
        }
        point("storage-worker.open.marked")?;
        files.extend(open_layers(&directory, &below).await?.into_iter().map(|(file, _format)| file));
        self.set_cache_mode(&files)?;
        let layers = chain.0.iter().enumerate();
        let layers = layers.map(|(depth, (place, format))| {
            let label = inventory.labels.get(place).cloned();
            Layer { format: *format, writable: depth == 0, label }
        });
        let layers = layers.collect();
        let own = inventory.labels.iter().filter(|(layer, _label)| layer.volume_name() == top.0.volume_name());
        let bases = own.flat_map(|(_layer, label)| &label.base_for).copied().collect();
        Ok((OpenReply { bases, layers }, files))
    }

    /// On block storage, takes a volume from a lost node. This comes first, because that node may also have the lock on changes.
    async fn take_over(&self, place: &PoolFile) -> Result<Option<File>, WorkerError> {
        if self.pool.block.is_none() {
            return Ok(None);
        }
        let directory = self.directory().await?;
        directory.claim(place, self.inventory(&directory).await?.info(place)?.format, Claim::Takeover).await
    }

    async fn open_image(&self, place: PoolFile) -> Result<(OpenReply, Vec<OwnedFd>), WorkerError> {
        let directory = self.directory().await?;
        let format = self.inventory(&directory).await?.info(&place)?.format;
        let file = open_file(&directory, &place, format, OFlags::RDONLY).await?;
        Ok((
            OpenReply { bases: Vec::new(), layers: vec![Layer { format, writable: false, label: None }] },
            vec![file.into()],
        ))
    }

    /// Moves a complete file into place. This continues if the caller is gone. It holds the lock on changes, so the next operation waits
    /// for it and sees the file.
    pub(super) async fn put(
        &self,
        changing: Change,
        directory: &Directory,
        staged: StagedFile,
        place: PoolFile,
        format: DiskFormat,
    ) -> Result<FileInfo, WorkerError> {
        let inventory = self.inventory(directory).await?;
        if inventory.files.get(&place).is_some() {
            return Err(WorkerError::Exists { place, difference: "it was created meanwhile".into() });
        }
        trust::check_new(directory, &inventory, &place, staged.owner()).await?;
        let target = place.clone();
        let _changing = blocking(move || staged.put(&target, format).map(|()| changing)).await?;
        let info = self.look_at(directory, &place).await;
        if info.is_err() {
            // The caller is told that the file does not exist, so it must not exist.
            let (directory, place) = (directory.clone(), place);
            blocking(move || directory.remove(&place)).await?;
        }
        info
    }

    async fn look_at(&self, directory: &Directory, place: &PoolFile) -> Result<FileInfo, WorkerError> {
        point("storage-worker.put.durable")?;
        let inventory = self.inventory(directory).await?;
        if inventory.is_limited(place) {
            self.check_limit(directory, &inventory, 0).await?;
        }
        inventory.info(place)
    }

    /// Returns an error if only the reserve of the pool is left, or if less space than needed is free.
    pub(super) async fn check_space(&self, directory: &Directory, needed: Option<ByteSize>) -> Result<(), WorkerError> {
        let directory = directory.clone();
        let space = blocking(move || directory.space()).await?;
        let free = space.usable_bytes();
        if free == 0 || needed.is_some_and(|needed| needed.bytes() > free) {
            return Err(WorkerError::NoSpace { free: ByteSize(free), needed });
        }
        if space.is_out_of_inodes() { Err(WorkerError::NoFiles) } else { Ok(()) }
    }

    /// Returns whether the space is available without using the reserve.
    pub(super) async fn has_room(&self, directory: &Directory, needed: ByteSize) -> Result<bool, WorkerError> {
        match self.check_space(directory, Some(needed)).await {
            Ok(()) => Ok(true),
            Err(WorkerError::NoSpace { .. } | WorkerError::NoFiles) => Ok(false),
            Err(error) => Err(error),
        }
    }
}

/// Minimum interval between progress reports of a long operation.
pub(super) const PROGRESS_PAUSE: std::time::Duration = std::time::Duration::from_millis(200);

pub(super) async fn stage(directory: &Directory, room: Room) -> Result<StagedFile, WorkerError> {
    let directory = directory.clone();
    let staged = blocking(move || StagedFile::new(&directory, room)).await?;
    point("storage-worker.stage.made")?;
    Ok(staged)
}

pub(super) fn name(text: &str) -> Result<Name, WorkerError> {
    text.parse().map_err(|error| WorkerError::Invalid(format!("{text:?} is not a valid name of a volume: {error}")))
}

fn wanted(request: &CreateRequest, inventory: &Inventory) -> Result<NewVolume, WorkerError> {
    if request.format == DiskFormat::Oci {
        return Err(WorkerError::Invalid("a volume has the format qcow2 or raw".into()));
    }
    let place = PoolFile::Volume(name(&request.name)?);
    let Some(below) = &request.backing else {
        let size = request.size_bytes.ok_or_else(|| WorkerError::Invalid("an empty volume needs a size".into()))?;
        check_size(size)?;
        return Ok(NewVolume { place, format: request.format, size, backing: None });
    };
    if request.format != DiskFormat::Qcow2 {
        return Err(WorkerError::Invalid("a linked clone is always of the format qcow2".into()));
    }
    let below = inventory::place(below)?;
    if below == place {
        return Err(ChainError::Loop(place).into());
    }
    let facts = inventory.files.check_layer_above(&below)?;
    inventory.check_kept(&below)?;
    let size = request.size_bytes.unwrap_or(facts.virtual_size);
    check_size(size)?;
    if size < facts.virtual_size {
        let least = facts.virtual_size;
        let text = format!("the base disk has {least}, so the clone cannot have {size}: request {least} or more");
        return Err(WorkerError::Invalid(text));
    }
    Ok(NewVolume { place, format: request.format, size, backing: Some((below, facts.format)) })
}

/// Returns an error if an existing volume does not belong to this disk of the system, now or last.
pub(super) async fn check_owner(
    directory: &Directory,
    place: &PoolFile,
    owner: VolumeOwner,
) -> Result<(), WorkerError> {
    let (directory, volume) = (directory.clone(), place.clone());
    if blocking(move || directory.owner(&volume)).await? == Some(owner) {
        return Ok(());
    }
    Err(WorkerError::Exists { place: place.clone(), difference: "and is not a disk of this system".into() })
}

/// Returns an existing volume if it has the requested properties. The volume of a system may be larger than requested, because an operator
/// may have enlarged it, while the spec still contains the original size.
async fn found(
    directory: &Directory,
    wanted: &NewVolume,
    inventory: &Inventory,
    owner: Option<VolumeOwner>,
) -> Result<FileInfo, WorkerError> {
    let is_systems = owner.is_some();
    if let Some(owner) = owner {
        check_owner(directory, &wanted.place, owner).await?;
    }
    let info = inventory.info(&wanted.place)?;
    let backing = wanted.backing.as_ref().map(|(below, _)| below);
    let present = info.backing.as_ref().map(inventory::place).transpose()?;
    let difference = if present.as_ref() != backing {
        "and is based on another image or volume".to_owned()
    } else if info.format != wanted.format {
        "and has another format".to_owned()
    } else if info.virtual_size_bytes != wanted.size && !(is_systems && info.virtual_size_bytes > wanted.size) {
        format!("and has a size of {}", info.virtual_size_bytes)
    } else {
        return Ok(info);
    };
    Err(WorkerError::Exists { place: wanted.place.clone(), difference })
}
