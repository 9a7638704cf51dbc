//! Memory of a guest, saved together with a snapshot of its disks in a file next to one of the layers.
//!
//! **Invariant**: a file next to a layer is complete and durable, and the layer's label mentions it. Until then, the file is in the staging
//! directory, where the next attempt or the next worker removes it.

use std::{fs::File, os::fd::OwnedFd};

use acp_base::ByteSize;
use acp_core_storage::PoolFile;
use acp_wire_api::{Empty, worker::FileRef};
use acp_wire_model::snapshot::Consistency;
use rustix::fs::OFlags;

use crate::worker::{
    Worker, WorkerError, blocking,
    directory::{Directory, if_exists},
    inventory::{self, Inventory},
    sidecar::beside,
    store::{Folder, Room},
};

/// Extension of the file.
pub(crate) const ENDING: &str = "memory";

/// Space for the state of the devices, and for the memory of the graphics card.
const DEVICE_BYTES_MAX: u64 = 64 << 20;

impl Directory {
    /// Creates a file for the memory that belongs to this layer. Removes earlier incomplete ones of the same volume. Blocks.
    pub(crate) fn begin_memory(&self, layer: &PoolFile, memory: ByteSize) -> Result<File, WorkerError> {
        let failed = || WorkerError::io(format!("make a file for the memory of {layer}"));
        let volume = format!("{}@", layer.volume_name().map(ToString::to_string).unwrap_or_default());
        for name in
            self.names(Folder::Staging)?.iter().filter(|name| name.starts_with(&volume) && name.ends_with(ENDING))
        {
            self.store().remove((Folder::Staging, name)).map_err(failed())?;
        }
        // Each page has a header of 8 bytes.
        let room = Room::Stream(memory.0 + memory.0 / 256 + DEVICE_BYTES_MAX);
        self.store().create(&beside(layer, ENDING), room).map_err(failed())
    }

    /// Syncs the file and moves it next to the layer. Blocks.
    pub(crate) fn keep_memory(&self, layer: &PoolFile) -> Result<(), WorkerError> {
        let (store, name) = (self.store(), beside(layer, ENDING));
        store
            .open((Folder::Staging, &name), OFlags::RDONLY)
            .and_then(|written| written.sync_all())
            .and_then(|()| store.rename((Folder::Staging, &name), (Folder::Volumes, &name), true))
            .and_then(|()| store.sync(Folder::Volumes))
            .and_then(|()| store.sync(Folder::Staging))
            .map_err(WorkerError::io(format!("keep the memory of {layer}")))
    }

    /// Removes an incomplete file, if there is one. Blocks.
    pub(crate) fn drop_memory(&self, layer: &PoolFile) {
        if let Err(error) = if_exists(self.store().remove((Folder::Staging, &beside(layer, ENDING)))) {
            tracing::warn!(%layer, %error, "cannot remove the incomplete memory of a snapshot");
        }
    }

    /// Opens the memory that belongs to a layer. Blocks.
    pub(crate) fn memory(&self, layer: &PoolFile) -> Result<File, WorkerError> {
        let opened = self.open_named(layer, &beside(layer, ENDING), OFlags::RDONLY);
        opened.map_err(WorkerError::io(format!("open the memory of {layer}")))
    }

    /// Returns the allocated space of the memory that belongs to a layer, in bytes.
    pub(crate) fn memory_bytes(&self, layer: &PoolFile) -> u64 {
        self.store()
            .inspect((Folder::Volumes, &beside(layer, ENDING)), 0)
            .map_or(0, |(found, _head)| found.allocated_bytes)
    }

    /// Removes files that no label mentions any more. Blocks.
    pub(crate) fn sweep_memory(&self, inventory: &Inventory) -> Result<(), WorkerError> {
        for name in self.names(Folder::Volumes)? {
            let layer = name.strip_suffix(ENDING).and_then(|stem| PoolFile::of_volume(stem.strip_suffix('.')?));
            let Some(layer @ PoolFile::Layer(..)) = layer else { continue };
            let label = inventory.labels.get(&layer);
            if label.is_some_and(|label| label.consistency == Consistency::Memory)
                || inventory.unclear.contains_key(&layer)
            {
                continue;
            }
            tracing::info!(%layer, "removing the guest memory of a deleted snapshot");
            if_exists(self.store().remove((Folder::Volumes, &name)))
                .map_err(WorkerError::io(format!("remove {name}")))?;
        }
        Ok(())
    }
}

impl Worker {
    pub(crate) async fn open_memory(self, file: FileRef) -> Result<(Empty, Vec<OwnedFd>), WorkerError> {
        let (layer, directory) = (inventory::place(&file)?, self.directory().await?);
        let file = blocking(move || {
            directory
                .store()
                .refresh()
                .map_err(WorkerError::io("list the files of the pool"))
                .and_then(|()| directory.memory(&layer))
        })
        .await?;
        Ok((Empty {}, vec![file.into()]))
    }
}
