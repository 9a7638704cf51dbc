//! Sends a file of the pool in pieces, without its holes.

use std::{fs::File, os::fd::OwnedFd, pin::Pin, sync::Arc};

use acp_base::ByteSize;
use acp_core_storage::PoolFile;
use acp_io_failpoint::point;
use acp_io_rpc::UpgradedStream;
use acp_io_sparse_transfer::send_part;
use acp_wire_api::worker::{ReadReply, ReadRequest};
use acp_wire_model::image::DiskFormat;
use rustix::fs::OFlags;

use super::{
    Worker, WorkerError,
    directory::Directory,
    inventory,
    staged::StagedFile,
    store::Room,
    tool::{self, OutputFormat},
    transfer::length,
    volume::{self, open_file, open_for_writing, open_layers, stage},
};

/// Work that remains after the connection was switched to raw bytes.
pub(super) type TransferFuture = Pin<Box<dyn Future<Output = ()> + Send>>;

/// A file that does not change while it is sent.
struct Source {
    format: DiskFormat,
    file: Arc<File>,
    bytes: u64,
    /// Temporary packed file, which is removed when it is dropped, and the volume's own file, locked for writing so that nobody else
    /// changes it.
    packed: Option<(StagedFile, File)>,
}

impl Worker {
    /// Sends a file, beginning at an offset.
    pub(super) async fn read(
        self,
        request: ReadRequest,
    ) -> Result<(ReadReply, impl FnOnce(UpgradedStream) -> TransferFuture + Send), WorkerError> {
        let place = inventory::place(&request.file)?;
        let directory = self.directory().await?;
        let source = self.source(&directory, &place).await?;
        let reply = ReadReply { format: source.format, file_bytes: ByteSize(source.bytes) };
        let rest = move |stream| -> TransferFuture {
            Box::pin(async move {
                let Source { file, bytes, packed, .. } = source;
                let on_sent = |_position| point("storage-worker.read.piece-sent").map_err(Into::into);
                if let Err(error) = send_part(&file, request.offset..bytes, stream, on_sent).await {
                    tracing::info!(%place, %error, "the transfer of a file broke off");
                }
                drop(packed);
            })
        };
        Ok((reply, rest))
    }

    /// Converts a received qcow2 file to the raw disk of a container.
    pub(super) async fn to_raw(
        &self,
        staged: StagedFile,
        size: ByteSize,
        directory: &Directory,
    ) -> Result<StagedFile, WorkerError> {
        self.converted(vec![(staged.descriptor()?, DiskFormat::Qcow2)], DiskFormat::Raw, size, directory).await
    }

    /// Converts layers to one new file. `qemu-img` does not respect the reserve of the pool, so it is stopped there.
    async fn converted(
        &self,
        layers: Vec<(OwnedFd, DiskFormat)>,
        format: DiskFormat,
        size: ByteSize,
        directory: &Directory,
    ) -> Result<StagedFile, WorkerError> {
        let staged = stage(directory, Room::disk(format, size)).await?;
        tokio::select! {
            done = tool::convert(layers, &staged, OutputFormat::Disk(format), self.config.copy_limit(), |_percent| {}) => done?,
            error = super::images::registry::full(directory) => return Err(error),
        }
        Ok(staged)
    }

    /// Opens an image as it is. A snapshot, or a volume with layers, is converted to a single file first.
    async fn source(&self, directory: &Directory, place: &PoolFile) -> Result<Source, WorkerError> {
        if matches!(place, PoolFile::Image(_)) {
            let info = self.inventory(directory).await?.info(place)?;
            let file = Arc::new(open_file(directory, place, info.format, OFlags::RDONLY).await?);
            return Ok(Source { format: info.format, file, bytes: info.file_bytes.0, packed: None });
        }
        let _using = self.use_files().await?;
        if matches!(place, PoolFile::Layer(..)) {
            let inventory = self.inventory(directory).await?;
            let chain = inventory.files.chain(place)?;
            inventory.check_kept(place)?;
            self.check_space(directory, Some(inventory.allocated(&chain))).await?;
            let size = inventory.info(place)?.virtual_size_bytes;
            let staged =
                self.converted(open_layers(directory, &chain).await?, DiskFormat::Qcow2, size, directory).await?;
            let duplicate = || staged.file().try_clone().map_err(WorkerError::io("duplicate a descriptor"));
            let (file, kept) = (duplicate()?, duplicate()?);
            return source(file, DiskFormat::Qcow2, Some((staged, kept))).await;
        }
        let changing = self.change().await?;
        let inventory = self.inventory(directory).await?;
        let chain = inventory.files.chain(place)?;
        let format = chain.0[0].1;
        if chain.0.len() == 1 {
            // The lock for writing keeps others from changing the file.
            return source(open_for_writing(directory, place, format).await?, format, None).await;
        }
        self.check_space(directory, Some(inventory.allocated(&chain))).await?;
        volume::check_free(directory, &inventory, place, format).await?;
        let room = Room::disk(format, inventory.info(place)?.virtual_size_bytes);
        let (layers, staged) = (open_layers(directory, &chain).await?, stage(directory, room).await?);
        // The conversion may take hours. The lock on changes is not needed for it, because `qemu-img` locks the files that it reads.
        drop(changing);
        tool::convert(layers, &staged, OutputFormat::Disk(format), self.config.copy_limit(), |_percent| {}).await?;
        let file = staged.file().try_clone().map_err(WorkerError::io("duplicate a descriptor"))?;
        // A move deletes the volume after the transfer. Until then, this lock prevents writes that would be lost.
        let kept = open_for_writing(directory, place, format).await?;
        source(file, format, Some((staged, kept))).await
    }
}

async fn source(file: File, format: DiskFormat, packed: Option<(StagedFile, File)>) -> Result<Source, WorkerError> {
    Ok(Source { format, bytes: length(&file, format).await?, file: Arc::new(file), packed })
}
