//! Opens the files of a pool, and checks that nobody else uses them.

use std::{fs::File, os::fd::OwnedFd};

use acp_core_storage::{Chain, PoolFile};
use acp_wire_model::image::DiskFormat;
use rustix::fs::OFlags;

use crate::worker::{
    WorkerError, blocking,
    directory::Directory,
    inventory::Inventory,
    lock,
    store::{Claim, Folder},
};

pub(in crate::worker) async fn open_file(
    directory: &Directory,
    place: &PoolFile,
    format: DiskFormat,
    access: OFlags,
) -> Result<File, WorkerError> {
    let (directory, place) = (directory.clone(), place.clone());
    blocking(move || directory.open(&place, format, access).map_err(WorkerError::io(format!("open {place}")))).await
}

/// Opens a file to look at the locks of this node. Returns `None` if there cannot be any.
pub(in crate::worker) async fn open_for_locks(
    directory: &Directory,
    place: &PoolFile,
    format: DiskFormat,
) -> Result<Option<File>, WorkerError> {
    let (directory, folder, name) = (directory.clone(), Folder::of(place), place.file_name(format));
    let failed = WorkerError::io(format!("open {place}"));
    blocking(move || directory.store().open_for_locks((folder, &name)).map_err(failed)).await
}

pub(in crate::worker) async fn open_layers(
    directory: &Directory,
    chain: &Chain,
) -> Result<Vec<(OwnedFd, DiskFormat)>, WorkerError> {
    let mut layers = Vec::with_capacity(chain.0.len());
    for (place, format) in &chain.0 {
        layers.push((OwnedFd::from(open_file(directory, place, *format, OFlags::RDONLY).await?), *format));
    }
    Ok(layers)
}

pub(in crate::worker) async fn open_for_writing(
    directory: &Directory,
    place: &PoolFile,
    format: DiskFormat,
) -> Result<File, WorkerError> {
    directory.claim(place, format, Claim::Patient).await?;
    let file = open_file(directory, place, format, OFlags::RDWR).await?;
    if lock::use_for_writing(&file).await? { Ok(file) } else { Err(WorkerError::InUse(place.clone())) }
}

pub(super) async fn open_free(
    directory: &Directory,
    place: &PoolFile,
    format: DiskFormat,
) -> Result<File, WorkerError> {
    directory.claim(place, format, Claim::Patient).await?;
    let file = open_file(directory, place, format, OFlags::RDWR).await?;
    if lock::is_in_use(&file).await? { Err(WorkerError::InUse(place.clone())) } else { Ok(file) }
}

/// Returns an error if the file is in use for writing or is being copied.
pub(in crate::worker) async fn check_free(
    directory: &Directory,
    inventory: &Inventory,
    place: &PoolFile,
    format: DiskFormat,
) -> Result<(), WorkerError> {
    let is_in_use = match open_for_locks(directory, place, format).await? {
        Some(file) => lock::is_in_use(&file).await?,
        None => false,
    };
    if is_in_use || is_written_below(directory, inventory, place).await? {
        return Err(WorkerError::InUse(place.clone()));
    }
    // An image stays readable for other nodes until they have closed it.
    if matches!(place, PoolFile::Image(_)) {
        Ok(())
    } else {
        directory.claim(place, format, Claim::Patient).await.map(drop)
    }
}

/// Returns whether a running system did not switch to the new file after the last freeze. It still writes to the frozen layer, and the
/// volume's own file looks unused.
async fn is_written_below(directory: &Directory, inventory: &Inventory, place: &PoolFile) -> Result<bool, WorkerError> {
    let below = inventory.files.get(place).and_then(|facts| facts.backing.as_ref());
    let Some((layer @ PoolFile::Layer(volume, _), _)) = below else { return Ok(false) };
    let facts = inventory.files.get(layer).filter(|facts| facts.problem.is_empty());
    let Some(facts) = facts.filter(|_| *place == PoolFile::Volume(volume.clone())) else { return Ok(false) };
    if let Some(frozen) = open_for_locks(directory, layer, facts.format).await?
        && lock::is_written(&frozen).await?
    {
        return Ok(true);
    }
    directory.is_written_elsewhere((layer, facts.format), Claim::Patient).await
}
