//! Frozen layers of containers without layered disks. The kernel mounts such a volume through a loop device, so it must remain a single
//! raw file. Its layers are therefore copies, which share their data with the volume if the pool's file system can do that.
//!
//! **Invariant**: a copy counts only if nobody wrote to the volume while it was made.

use std::{
    fs::File,
    os::unix::fs::{FileExt as _, MetadataExt as _},
};

use acp_base::ByteSize;
use acp_core_storage::{LayerId, PoolFile, check_size};
use acp_io_failpoint::point;
use acp_io_sparse_transfer::next_data;
use acp_wire_api::{
    Empty,
    worker::{CreateRequest, FileInfo, FileRef, FreezeRequest},
};
use acp_wire_model::image::DiskFormat;
use rustix::fs::OFlags;

use crate::worker::{
    Worker, WorkerError, blocking,
    directory::Directory,
    inventory,
    staged::StagedFile,
    store::{Room, content_bytes, is_device},
    tool::{self, OutputFormat},
    volume::{self, check_free, check_owner, open_file, open_layers, stage},
};

/// Number of attempts to copy a volume. The kernel may complete a few writes after its container was paused.
const ATTEMPTS_MAX: u32 = 3;

impl Worker {
    /// Copies a volume to a new layer. Then replaces the volume by a copy of another layer, if the request names one.
    pub(crate) async fn freeze_files(self, request: FreezeRequest) -> Result<Empty, WorkerError> {
        let name = volume::name(&request.volume)?;
        let (top, frozen) = (PoolFile::Volume(name.clone()), PoolFile::Layer(name.clone(), LayerId(request.layer)));
        let directory = self.directory().await?;
        let inventory = self.inventory(&directory).await?;
        if inventory.files.check_write(&top)?.0 != [(top.clone(), DiskFormat::Raw)] {
            return Err(WorkerError::Invalid(format!("{top} has layers, so its container needs --layered-disks")));
        }
        let mut older = None;
        if let Some(onto) = request.onto {
            check_free(&directory, &inventory, &top, DiskFormat::Raw).await?;
            older = Some(self.copy_layer(&directory, &PoolFile::Layer(name, LayerId(onto))).await?);
        }
        let present = match request.label {
            Some(label) => Some((self.copy_still(&directory, &top, inventory.allocated_of(&top)).await?, label)),
            None => None,
        };
        point("storage-worker.files.copied")?;
        let changing = self.change().await?;
        if older.is_some() {
            check_free(&directory, &inventory, &top, DiskFormat::Raw).await?;
        }
        // Until the layer has its label, the lock keeps it from being removed.
        blocking(move || {
            let _changing = changing;
            if let Some((staged, mut label)) = present {
                // The time for the next label begins now, however long the copy has taken.
                label.started_ms = label.started_ms.map(|_before| acp_io_daemon::wall_now().0);
                staged.put(&frozen, DiskFormat::Raw)?;
                directory.write_label(&frozen, &label).or_else(|error| directory.remove(&frozen).and(Err(error)))?;
            }
            older.map_or(Ok(()), |staged| staged.put_over(&top, &top.file_name(DiskFormat::Raw))).map(|()| Empty {})
        })
        .await
    }

    /// Creates a volume as a copy of a layer.
    pub(crate) async fn create_files(self, request: CreateRequest, layer: &FileRef) -> Result<FileInfo, WorkerError> {
        let (place, directory) = (PoolFile::Volume(volume::name(&request.name)?), self.directory().await?);
        let inventory = self.inventory(&directory).await?;
        if let Some(owner) = request.owner.clone().filter(|_owner| inventory.files.get(&place).is_some()) {
            check_owner(&directory, &place, owner).await?;
            return inventory.info(&place);
        }
        let layer = inventory::place(layer)?;
        crate::worker::trust::check(&directory, &layer).await?;
        let size = inventory.info(&layer)?.virtual_size_bytes.max(request.size_bytes.unwrap_or(ByteSize(0)));
        check_size(size)?;
        let mut staged = self.copy_layer(&directory, &layer).await?;
        staged.set_owner(request.owner);
        let (staged, is_blank) = blocking(move || {
            let staged = staged.grow(size.bytes())?;
            let is_blank = is_blank(staged.file(), size.bytes());
            Ok((staged, is_blank))
        })
        .await?;
        // A backup stores a disk with `backup=no` as zeros, which no container can mount.
        if is_blank {
            tool::make_files(&staged).await?;
        }
        self.put(self.change().await?, &directory, staged, place, DiskFormat::Raw).await
    }

    /// Copies the content of a labelled layer to a raw file.
    async fn copy_layer(&self, directory: &Directory, layer: &PoolFile) -> Result<StagedFile, WorkerError> {
        let (chain, needed, size, _reading) = {
            let _changing = self.change().await?;
            let _using = self.use_files().await?;
            let inventory = self.inventory(directory).await?;
            inventory.check_kept(layer)?;
            let chain = inventory.files.chain(layer)?;
            let (needed, reading) = (inventory.allocated(&chain), self.readers.begin([&chain].into_iter()));
            (chain, needed, inventory.info(layer)?.virtual_size_bytes, reading)
        };
        let staged = if chain.0[0].1 == DiskFormat::Raw {
            self.copy_raw(directory, &open_file(directory, layer, DiskFormat::Raw, OFlags::RDONLY).await?, needed)
                .await?
        } else {
            self.check_space(directory, Some(needed)).await?;
            let (layers, staged) =
                (open_layers(directory, &chain).await?, stage(directory, Room::Exact(size.0)).await?);
            tool::convert(layers, &staged, OutputFormat::Disk(DiskFormat::Raw), self.config.copy_limit(), drop).await?;
            staged
        };
        blocking(move || staged.sync().map(|()| staged)).await
    }

    /// Copies a volume that a paused container may have mounted.
    async fn copy_still(
        &self,
        directory: &Directory,
        top: &PoolFile,
        allocated: u64,
    ) -> Result<StagedFile, WorkerError> {
        let file = open_file(directory, top, DiskFormat::Raw, OFlags::RDONLY).await?;
        let changed = || {
            let found = file.metadata().map_err(WorkerError::io("read the time of the disk"))?;
            Ok::<_, WorkerError>((found.ctime(), found.ctime_nsec()))
        };
        for _attempt in 0..ATTEMPTS_MAX {
            let before = changed()?;
            let staged = self.copy_raw(directory, &file, ByteSize(allocated)).await?;
            if changed()? == before {
                return blocking(move || staged.sync().map(|()| staged)).await;
            }
        }
        Err(WorkerError::Invalid(format!(
            "{top} was written to while it was copied: stop its container, and try again"
        )))
    }

    async fn copy_raw(&self, directory: &Directory, file: &File, needed: ByteSize) -> Result<StagedFile, WorkerError> {
        let from = || file.try_clone().map(Into::into).map_err(WorkerError::io("duplicate a descriptor"));
        self.check_space(directory, None).await?;
        let bytes = content_bytes(file, DiskFormat::Raw).map_err(WorkerError::io("read the size of the disk"))?;
        let (staged, limit) = (stage(directory, Room::Exact(bytes)).await?, self.config.copy_limit());
        if is_device(file) {
            tool::copy_part(from()?, bytes, &staged, limit).await?;
        } else if tool::copy(from()?, &staged, true, limit).await.is_err() {
            self.check_space(directory, Some(needed)).await?;
            tool::copy(from()?, &staged, false, limit).await?;
        }
        Ok(staged)
    }
}

/// Returns whether a file has only zeros. `qemu-img` allocates the beginning of a file, so that part is read. Blocks.
fn is_blank(file: &File, size: u64) -> bool {
    let start_bytes = size.min(ByteSize::mib(1).0);
    let mut start = vec![0; usize::try_from(start_bytes).unwrap_or_default()];
    next_data(file, start_bytes, size) >= size
        && file.read_exact_at(&mut start, 0).is_ok()
        && start.iter().all(|byte| *byte == 0)
}
