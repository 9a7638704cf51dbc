//! Enlarges the file of a volume.

use std::{fs::File, os::fd::OwnedFd};

use acp_base::ByteSize;
use acp_core_storage::PoolFile;
use acp_io_failpoint::point;
use acp_wire_model::image::DiskFormat;

use super::{
    WorkerError, blocking,
    directory::Directory,
    store::Folder,
    tool::{self, ResizeError},
};

pub(super) async fn enlarge(
    directory: &Directory,
    file: File,
    format: DiskFormat,
    below: Vec<(OwnedFd, DiskFormat)>,
    size: ByteSize,
    place: &PoolFile,
) -> Result<(), WorkerError> {
    if format == DiskFormat::Raw {
        let (directory, name) = (directory.clone(), place.file_name(format));
        let grow = move || {
            directory.store().grow((Folder::Volumes, &name), &file, size.bytes())?;
            point("storage-worker.expand.lengthened")?;
            file.sync_all()
        };
        return blocking(move || grow().map_err(WorkerError::io("enlarge the disk"))).await;
    }
    directory.make_room(place, size).await?;
    let copy = file.try_clone().map_err(WorkerError::io("duplicate a descriptor"))?;
    let layers = std::iter::once((copy.into(), format)).chain(below).collect();
    match tool::resize(layers, size).await {
        Ok(()) => {
            point("storage-worker.expand.resized")?;
            let file =
                blocking(move || file.sync_all().map(|()| file).map_err(WorkerError::io("write the disk"))).await?;
            directory
                .on_block((place, format), "read", move |block, path| block.note_header(path, &file))
                .await
                .map(drop)
        }
        Err(ResizeError::InUse) => Err(WorkerError::InUse(place.clone())),
        Err(ResizeError::Other(error)) => Err(error),
    }
}
