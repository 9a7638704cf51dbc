//! Memory of a guest, saved together with a snapshot of its disks in a file next to one of the layers.
//!
//! **Invariant**: a file next to a layer is complete and durable, and the layer's label mentions it. Until then, the file is in the staging
//! directory, where the next attempt or the next worker removes it.

use std::{
    fs::File,
    os::{fd::OwnedFd, unix::fs::MetadataExt as _},
};

use acp_core_storage::PoolFile;
use acp_wire_api::{Empty, worker::FileRef};
use acp_wire_model::snapshot::Consistency;
use rustix::{
    fs::{AtFlags, Mode, OFlags},
    io::Errno,
};

use crate::worker::{
    Worker, WorkerError, blocking,
    directory::{CONFINED, Directory, names, remove_unfinished},
    inventory::{self, BLOCK_BYTES, Inventory},
    sidecar::beside,
};

/// Extension of the file.
pub(crate) const ENDING: &str = "memory";

impl Directory {
    /// Creates a file for the memory that belongs to this layer. Removes earlier incomplete ones of the same volume. Blocks.
    pub(crate) fn begin_memory(&self, layer: &PoolFile) -> Result<File, WorkerError> {
        let failed = || WorkerError::errno(format!("make a file for the memory of {layer}"));
        let volume = format!("{}@", layer.volume_name().map(ToString::to_string).unwrap_or_default());
        for name in names(self.staging()).map_err(failed())? {
            if name.starts_with(&volume) && name.ends_with(ENDING) {
                remove_unfinished(self.staging(), &name);
            }
        }
        let flags = OFlags::RDWR | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC | OFlags::NOFOLLOW;
        let mode = Mode::RUSR | Mode::WUSR;
        let opened = rustix::fs::openat2(self.staging(), beside(layer, ENDING), flags, mode, CONFINED);
        opened.map(File::from).map_err(failed())
    }

    /// Syncs the file and moves it next to the layer. Blocks.
    pub(crate) fn keep_memory(&self, layer: &PoolFile) -> Result<(), WorkerError> {
        let failed = || WorkerError::errno(format!("keep the memory of {layer}"));
        let (name, target) = (beside(layer, ENDING), self.of(layer));
        let flags = OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NOFOLLOW;
        let written = rustix::fs::openat2(self.staging(), &name, flags, Mode::empty(), CONFINED);
        rustix::fs::fsync(written.map_err(failed())?).map_err(failed())?;
        rustix::fs::renameat(self.staging(), &name, target, &name).map_err(failed())?;
        rustix::fs::fsync(target).and_then(|()| rustix::fs::fsync(self.staging())).map_err(failed())
    }

    /// Removes an incomplete file, if there is one. Blocks.
    pub(crate) fn drop_memory(&self, layer: &PoolFile) {
        let name = beside(layer, ENDING);
        if rustix::fs::statat(self.staging(), &name, AtFlags::SYMLINK_NOFOLLOW).is_ok() {
            remove_unfinished(self.staging(), &name);
        }
    }

    /// Opens the memory that belongs to a layer. Blocks.
    pub(crate) fn memory(&self, layer: &PoolFile) -> Result<File, WorkerError> {
        let opened = self.open_named(layer, &beside(layer, ENDING), OFlags::RDONLY);
        opened.map_err(WorkerError::errno(format!("open the memory of {layer}")))
    }

    /// Returns the allocated space of the memory that belongs to a layer, in bytes.
    pub(crate) fn memory_bytes(&self, layer: &PoolFile) -> u64 {
        let metadata = self.memory(layer).ok().and_then(|file| file.metadata().ok());
        metadata.map_or(0, |metadata| metadata.blocks() * BLOCK_BYTES)
    }

    /// Removes files that no label mentions any more. Blocks.
    pub(crate) fn sweep_memory(&self, inventory: &Inventory) -> Result<(), WorkerError> {
        for name in self.volume_names()? {
            let layer = name.strip_suffix(ENDING).and_then(|stem| PoolFile::of_volume(stem.strip_suffix('.')?));
            let Some(layer @ PoolFile::Layer(..)) = layer else { continue };
            let label = inventory.labels.get(&layer);
            if label.is_some_and(|label| label.consistency == Consistency::Memory)
                || inventory.unclear.contains_key(&layer)
            {
                continue;
            }
            tracing::info!(%layer, "removing the guest memory of a deleted snapshot");
            match rustix::fs::unlinkat(self.of(&layer), &name, AtFlags::empty()) {
                Ok(()) | Err(Errno::NOENT) => {}
                Err(errno) => return Err(WorkerError::errno(format!("remove {name}"))(errno)),
            }
        }
        Ok(())
    }
}

impl Worker {
    pub(crate) async fn open_memory(self, file: FileRef) -> Result<(Empty, Vec<OwnedFd>), WorkerError> {
        let (layer, directory) = (inventory::place(&file)?, self.directory().await?);
        let file = blocking(move || directory.memory(&layer)).await?;
        Ok((Empty {}, vec![file.into()]))
    }
}
