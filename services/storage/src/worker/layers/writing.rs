//! Creates frozen layers for restores and replicas, from changes that arrive over a connection.
//!
//! **Invariant**: a layer appears with its label when all changes are on disk, or not at all.
//!
//! A snapshot with memory arrives as two series of changes. The first is the memory, and begins with zeros of its length.

use std::{io, time::Duration};

use acp_base::{ByteSize, Failure};
use acp_core_storage::{LayerId, PoolFile, check_size};
use acp_io_command::{Output, Process};
use acp_io_failpoint::point;
use acp_io_rpc::UpgradedStream;
use acp_io_sparse_transfer::read_change;
use acp_wire_api::{Empty, worker::WriteLayerRequest};
use acp_wire_model::{image::DiskFormat, snapshot::Label};
use tokio::io::AsyncWriteExt as _;

use super::{
    nbd::{self, Disk},
    reading::{ReadGuard, check_unwritten},
};
use crate::{
    jobs::send_result,
    restore_points::has_memory,
    worker::{
        Worker, WorkerError, blocking,
        directory::Directory,
        send::TransferFuture,
        staged::StagedFile,
        store::Room,
        tool,
        volume::{self, open_layers, stage},
    },
};

/// Maximum time that the sender may send nothing, for example because its repository does not respond.
const SILENCE_MAX: Duration = Duration::from_secs(900);

/// Maximum time for writing a layer.
const WRITE_MAX: Duration = Duration::from_secs(7 * 24 * 3_600);

/// Number of bytes after which the free space of the pool is checked again.
const SPACE_EVERY_BYTES: u64 = 64 << 20;

/// A layer that is being written.
#[derive(Debug)]
struct NewLayer {
    worker: Worker,
    directory: Directory,
    place: PoolFile,
    label: Label,
    has_files: bool,
    size: ByteSize,
    /// Layer on which the new one is based.
    below: Option<PoolFile>,
    staged: StagedFile,
    disk: Disk,
    server: Process,
    _below_is_kept: ReadGuard,
}

impl Worker {
    /// Prepares a new layer, which is then written from the connection.
    pub(crate) async fn write_layer(
        self,
        request: WriteLayerRequest,
    ) -> Result<(Empty, impl FnOnce(UpgradedStream) -> TransferFuture + Send), WorkerError> {
        let layer = self.begin_layer(request).await?;
        let rest = move |mut stream: UpgradedStream| -> TransferFuture {
            Box::pin(async move {
                let (directory, place) = (layer.directory.clone(), layer.place.clone());
                let mut written = layer.write(&mut stream).await;
                if written.is_err() {
                    let dropped = move || {
                        directory.drop_memory(&place);
                        Ok(())
                    };
                    written = written.and(blocking(dropped).await);
                }
                send_result(written.map_err(Failure::from), stream).await;
            })
        };
        Ok((Empty {}, rest))
    }

    async fn begin_layer(self, request: WriteLayerRequest) -> Result<NewLayer, WorkerError> {
        let WriteLayerRequest { volume, layer, label, backing, size_bytes: size, firmware, has_files } = request;
        let volume = volume::name(&volume)?;
        check_size(size)?;
        if label.is_only_base() && label.base_for.is_empty() {
            return Err(WorkerError::Invalid("label: nothing needs the layer".into()));
        }
        let directory = self.directory().await?;
        self.check_space(&directory, None).await?;
        let (below, chain, reading) = {
            let _changing = self.change().await?;
            let _using = self.use_files().await?;
            let inventory = self.inventory(&directory).await?;
            // A migration brings a snapshot of its own, even if an outdated replica here contains it.
            let is_in_replica = |present| inventory.labels.get(present).is_some_and(|label| label.replica.is_some());
            if let Ok(present) = inventory.restore_point(&volume, label.restore_point)
                && !(label.snapshot.is_some() && label.replica.is_none() && is_in_replica(present))
            {
                let difference = "and contains this restore point".to_owned();
                return Err(WorkerError::Exists { place: present.clone(), difference });
            }
            let below = backing.map(|backing| inventory.restore_point(&volume, backing).cloned()).transpose()?;
            if let Some(below) = &below {
                inventory.files.check_layer_above(below)?;
            }
            let chain = below.as_ref().map(|below| inventory.files.chain(below)).transpose()?;
            check_unwritten(&directory, chain.iter()).await?;
            let reading = self.readers.begin(chain.iter());
            (below, chain, reading)
        };
        let mut staged = stage(&directory, Room::Qcow2(size)).await?;
        staged.set_firmware(firmware);
        tool::create(&staged, size, chain.as_ref().and_then(|chain| chain.0.first())).await?;
        let mut layers = vec![(staged.descriptor()?, DiskFormat::Qcow2)];
        if let Some(chain) = &chain {
            layers.extend(open_layers(&directory, chain).await?);
        }
        let (server, connection) = nbd::serve(layers, nbd::WRITE, &self.context.paths.state, WRITE_MAX).await?;
        let disk = Disk::open(connection).await.map_err(failed)?;
        let place = PoolFile::Layer(volume, LayerId(layer));
        Ok(NewLayer {
            worker: self,
            directory,
            place,
            label,
            has_files,
            size,
            below,
            staged,
            disk,
            server,
            _below_is_kept: reading,
        })
    }
}

impl NewLayer {
    /// Receives the memory of the snapshot into the staging area.
    async fn write_memory(&mut self, stream: &mut UpgradedStream) -> Result<(), WorkerError> {
        let (mut data, mut written) = (Vec::new(), 0);
        let broken = |_error| WorkerError::BrokenOff;
        let size = ByteSize(read_change(&mut *stream, &mut data, SILENCE_MAX).await.map_err(broken)?.zeros);
        self.worker.check_space(&self.directory, Some(size)).await?;
        let (directory, place) = (self.directory.clone(), self.place.clone());
        let mut file = tokio::fs::File::from_std(blocking(move || directory.begin_memory(&place, size)).await?);
        while !read_change(&mut *stream, &mut data, SILENCE_MAX).await.map_err(broken)?.is_end() {
            written += data.len() as u64;
            if written > size.bytes() {
                return Err(WorkerError::Invalid(format!("the memory is longer than {size}")));
            }
            file.write_all(&data).await.map_err(failed)?;
        }
        if written == 0 || written < size.bytes() {
            return Err(WorkerError::BrokenOff);
        }
        file.flush().await.map_err(failed)?;
        file.sync_all().await.map_err(failed)
    }

    /// Receives all changes, and moves the layer into place.
    async fn write(mut self, stream: &mut UpgradedStream) -> Result<(), WorkerError> {
        if has_memory(&self.label) {
            self.write_memory(stream).await?;
        }
        let (mut data, mut written, mut next_check) = (Vec::new(), 0, SPACE_EVERY_BYTES);
        loop {
            let change = read_change(&mut *stream, &mut data, SILENCE_MAX).await.map_err(|error| {
                tracing::info!(layer = %self.place, %error, "the changes of a new layer have not all arrived");
                WorkerError::BrokenOff
            })?;
            if change.is_end() {
                break;
            }
            let end = change.offset.checked_add(change.zeros).and_then(|end| end.checked_add(change.bytes.into()));
            if end.is_none_or(|end| end > self.size.bytes()) {
                return Err(WorkerError::Invalid(format!("a change is beyond the end of the disk, {}", self.size)));
            }
            self.disk.write_zeros(change.offset, change.zeros).await.map_err(failed)?;
            if !data.is_empty() {
                self.disk.write(change.offset + change.zeros, &data).await.map_err(failed)?;
            }
            written += data.len() as u64;
            if written >= next_check {
                self.worker.check_space(&self.directory, None).await?;
                next_check = written + SPACE_EVERY_BYTES;
            }
        }
        self.finish().await
    }

    async fn finish(self) -> Result<(), WorkerError> {
        let Self { worker, directory, place, label, has_files, below, staged, disk, server, _below_is_kept, .. } = self;
        disk.close().await.map_err(failed)?;
        let ended = server.finish().await.and_then(Output::success);
        ended.map_err(|error| tool::failed("writing the layer", error))?;
        // Sync before locking the pool, so that other operations do not have to wait.
        let staged = blocking(move || staged.sync().map(|()| staged)).await?;
        point("storage-worker.write-layer.synced")?;
        let changing = worker.change().await?;
        let inventory = worker.inventory(&directory).await?;
        if let Some(below) = &below {
            inventory.files.check_layer_above(below)?;
            inventory.check_kept(below)?;
        }
        crate::worker::trust::add_layer(&directory, &inventory, &place, has_files).await?;
        // Until the layer has its label, the lock keeps it from being removed.
        blocking(move || {
            let _changing = changing;
            staged.put(&place, DiskFormat::Qcow2)?;
            point("storage-worker.write-layer.put")?;
            let memory = if has_memory(&label) { directory.keep_memory(&place) } else { Ok(()) };
            let labelled = memory.and_then(|()| directory.write_label(&place, &label));
            labelled.or_else(|error| directory.remove(&place).and(Err(error)))
        })
        .await
    }
}

fn failed(error: io::Error) -> WorkerError {
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            WorkerError::NoSpace { free: ByteSize(0), needed: None }
        }
        _ => WorkerError::io("write the layer")(error),
    }
}
