//! Reads frozen layers and unused volumes. `qemu-nbd` serves the disk over one connection, which is passed to the reader.
//!
//! **Invariant**: while a layer is read, no file that it depends on changes or disappears. Layers of other volumes are merged meanwhile.

use std::{
    collections::BTreeSet,
    os::fd::OwnedFd,
    sync::{Arc, Weak},
    time::Duration,
};

use acp_base::Mutex;
use acp_core_storage::{Chain, Extents, PoolFile, split};
use acp_io_command::Output;
use acp_wire_api::{
    storage::OpenLayerReply,
    worker::{FileRequest, OpenLayerRequest},
};
use acp_wire_model::volume::Extent;
use rustix::fs::OFlags;
use tokio::net::UnixStream;

use super::nbd;
use crate::worker::{
    Worker, WorkerError,
    directory::Directory,
    inventory, lock,
    store::Claim,
    tool,
    volume::{self, open_file, open_layers},
};

/// Maximum time for which a layer can be read. A backup ends after six days, and is then resumed.
const READ_MAX: Duration = Duration::from_secs(7 * 24 * 3_600);

/// Files that readers of frozen layers need.
#[derive(Clone, Debug, Default)]
pub(crate) struct Readers(Arc<Mutex<Vec<Weak<BTreeSet<PoolFile>>>>>);

/// Keeps files from being changed and removed until it is dropped.
pub(crate) type ReadGuard = Arc<BTreeSet<PoolFile>>;

impl Readers {
    /// Begins to use the files of these chains.
    pub(crate) fn begin<'a>(&self, chains: impl Iterator<Item = &'a Chain>) -> ReadGuard {
        let files = chains.flat_map(|chain| &chain.0).map(|(place, _format)| place.clone());
        let reading = ReadGuard::new(files.collect());
        let mut all = self.0.lock();
        all.retain(|reading| reading.strong_count() > 0);
        all.push(Arc::downgrade(&reading));
        reading
    }

    /// Returns whether a reader needs this file as it is.
    pub(crate) fn need(&self, file: &PoolFile) -> bool {
        let all = self.0.lock();
        all.iter().filter_map(Weak::upgrade).any(|files| files.contains(file))
    }
}

impl Worker {
    /// Opens a frozen layer for reading, and lists the differences to another one.
    pub(crate) async fn open_layer(
        self,
        request: OpenLayerRequest,
    ) -> Result<(OpenLayerReply, Vec<OwnedFd>), WorkerError> {
        let (volume, directory) = (volume::name(&request.volume)?, self.directory().await?);
        let (chain, since, size_bytes, reading) = {
            let _changing = self.change().await?;
            // This stops a merge, which may concern these layers.
            let _using = self.use_files().await?;
            let inventory = self.inventory(&directory).await?;
            let layer = inventory.restore_point(&volume, request.restore_point)?;
            let chain = inventory.files.chain(layer)?;
            let since = request.since.map(|since| inventory.restore_point(&volume, since)).transpose()?;
            let since = since.map(|since| inventory.files.chain(since)).transpose()?;
            let chains = || std::iter::once(&chain).chain(&since);
            check_unwritten(&directory, chains()).await?;
            let reading = self.readers.begin(chains());
            let size_bytes = inventory.info(layer)?.virtual_size_bytes;
            (chain, since, size_bytes, reading)
        };
        let extents = self.differences(&directory, &chain, since.as_ref()).await?.into_parts();
        Ok((OpenLayerReply { size_bytes, extents }, vec![self.serve_to_reader(&directory, &chain, reading).await?]))
    }

    /// Opens a volume that is not in use for reading, and lists its data.
    pub(crate) async fn open_unused(self, request: FileRequest) -> Result<(OpenLayerReply, Vec<OwnedFd>), WorkerError> {
        let (place, directory) = (inventory::place(&request.file)?, self.directory().await?);
        let (chain, size_bytes, guards) = {
            let _changing = self.change().await?;
            // This stops a merge, which may concern its layers.
            let _using = self.use_files().await?;
            let inventory = self.inventory(&directory).await?;
            let (chain, info) = (inventory.files.chain(&place)?, inventory.info(&place)?);
            volume::check_free(&directory, &inventory, &place, info.format).await?;
            // `qemu-nbd` allows writers of a raw file.
            let locked = open_file(&directory, &place, info.format, OFlags::RDONLY).await?;
            if !lock::refuse_writers(&locked).await? {
                return Err(WorkerError::InUse(place));
            }
            let reading = self.readers.begin(std::iter::once(&chain));
            (chain, info.virtual_size_bytes, (reading, locked))
        };
        let extents = self.differences(&directory, &chain, None).await?.into_parts();
        Ok((OpenLayerReply { size_bytes, extents }, vec![self.serve_to_reader(&directory, &chain, guards).await?]))
    }

    /// Returns a connection to a server with the disk. `guard` is dropped when the reader has closed it.
    async fn serve_to_reader(
        self,
        directory: &Directory,
        chain: &Chain,
        guard: impl Send + 'static,
    ) -> Result<OwnedFd, WorkerError> {
        let layers = open_layers(directory, chain).await?;
        let (server, connection) = nbd::serve(layers, nbd::READ, &self.context.paths.state, READ_MAX).await?;
        let connection = blocking_again(connection).map_err(WorkerError::io("pass on a connection"))?;
        let merging = self.merging;
        self.context.spawn("reader of a layer", async move {
            if let Err(error) = server.finish().await.and_then(Output::success) {
                tracing::warn!(%error, "reading a layer has failed");
            }
            drop(guard);
            merging.look();
        });
        Ok(connection)
    }

    /// Lists the parts of a disk that may differ from another version of it, or all data if there is none.
    async fn differences(
        &self,
        directory: &Directory,
        chain: &Chain,
        since: Option<&Chain>,
    ) -> Result<Extents, WorkerError> {
        let (limit, mut found) = (self.config.copy_limit(), Extents::default());
        let Some(since) = since else {
            let data = |_depth: usize, part: Extent| {
                if !part.is_zero {
                    found.push(part);
                }
            };
            tool::map(open_layers(directory, chain).await?, limit, data).await?;
            return Ok(found);
        };
        let (own, others) = split(chain, since);
        let mut there = Extents::default();
        if others > 0 {
            // After a revert, the other version also has changes that this one lacks.
            let changed = |depth: usize, part: Extent| {
                if depth < others {
                    there.push(part);
                }
            };
            tool::map(open_layers(directory, since).await?, limit, changed).await?;
        }
        let changed = |depth: usize, part: Extent| match depth < own {
            true => found.push(part),
            false => there.within(part).for_each(|part| found.push(part)),
        };
        tool::map(open_layers(directory, chain).await?, limit, changed).await?;
        Ok(found)
    }
}

/// Returns an error if a running system merges some of these layers.
pub(crate) async fn check_unwritten<'a>(
    directory: &Directory,
    chains: impl Iterator<Item = &'a Chain>,
) -> Result<(), WorkerError> {
    for (place, format) in chains.flat_map(|chain| &chain.0) {
        let file = open_file(directory, place, *format, OFlags::RDONLY).await?;
        if lock::is_or_will_be_written(&file).await?
            || directory.is_written_elsewhere((place, *format), Claim::Quick).await?
        {
            return Err(WorkerError::Written(place.clone()));
        }
    }
    Ok(())
}

fn blocking_again(connection: UnixStream) -> std::io::Result<OwnedFd> {
    let connection = connection.into_std()?;
    connection.set_nonblocking(false)?;
    Ok(connection.into())
}
