//! Enlarges the file of a volume.

use std::{fs::File, os::fd::OwnedFd};

use acp_base::ByteSize;
use acp_core_storage::PoolFile;
use acp_io_failpoint::point;
use acp_wire_model::image::DiskFormat;

use super::{
    WorkerError, blocking,
    tool::{self, ResizeError},
};

pub(super) async fn enlarge(
    file: File,
    format: DiskFormat,
    below: Vec<(OwnedFd, DiskFormat)>,
    size: ByteSize,
    place: &PoolFile,
) -> Result<(), WorkerError> {
    if format == DiskFormat::Raw {
        let grow = move || {
            // If this node was suspended since the check, another node may have enlarged the disk further.
            if file.metadata()?.len() < size.bytes() {
                file.set_len(size.bytes())?;
            }
            point("storage-worker.expand.lengthened")?;
            file.sync_all()
        };
        return blocking(move || grow().map_err(WorkerError::io("enlarge the disk"))).await;
    }
    let copy = file.try_clone().map_err(WorkerError::io("duplicate a descriptor"))?;
    let layers = std::iter::once((copy.into(), format)).chain(below).collect();
    match tool::resize(layers, size).await {
        Ok(()) => {
            point("storage-worker.expand.resized")?;
            blocking(move || file.sync_all().map_err(WorkerError::io("write the disk"))).await
        }
        Err(ResizeError::InUse) => Err(WorkerError::InUse(place.clone())),
        Err(ResizeError::Other(error)) => Err(error),
    }
}
