//! Disks with `reserve`: the top file of the volume has blocks for the whole disk, for qcow2 mostly beyond its end.
//! After each scan, a task allocates the blocks that are missing because of a snapshot, an enlargement or a discard.
//!
//! **Invariant**: blocks are released only while nobody can write to the file, because that truncates it to its length.

use std::{fs::File, io, os::unix::fs::MetadataExt as _};

use acp_base::{ByteSize, Failure, Mutex, Name};
use acp_core_storage::PoolFile;
use acp_wire_model::{image::DiskFormat, pool::PoolDriver};
use rustix::{
    fs::{FallocateFlags, Mode, OFlags, fallocate},
    io::Errno,
};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::{
    Worker, WorkerError, blocking,
    directory::Directory,
    inventory::{BLOCK_BYTES, Inventory},
    layers::covered::{has, set_mark},
    lock,
    volume::open_file,
};

/// File mode bit: the file may have blocks beyond its end.
pub(super) const IS_RESERVED: Mode = Mode::SVTX;

/// Size of one allocation. Writes of the guest wait for it.
const STEP_BYTES: usize = 128 << 20;

/// Desired state and problems of the reservations in a pool.
#[derive(Debug, Default)]
pub(super) struct Reservations {
    /// Reserved volumes; `None` until the first scan.
    wanted: Mutex<Option<Vec<Name>>>,
    /// Problem of the last pass; empty if there was none.
    warning: Mutex<String>,
    due: Notify,
}

impl Reservations {
    /// Sets the reserved volumes, and requests a pass if necessary. Returns the problem of the previous pass.
    pub(super) fn update(&self, wanted: Vec<Name>, inventory: &Inventory) -> String {
        let is_idle = wanted.is_empty() && inventory.reserved_layers().next().is_none();
        *self.wanted.lock() = Some(wanted);
        if is_idle {
            self.warning.lock().clear();
        } else {
            self.due.notify_one();
        }
        self.warning.lock().clone()
    }
}

impl Worker {
    /// Reconciles the reservations on request, until the daemon shuts down.
    pub(super) async fn keep_reserved(self, drain: CancellationToken) {
        let pass = || async {
            self.reservations.due.notified().await;
            self.reconcile_reservations().await
        };
        while let Some(result) = drain.run_until_cancelled(pass()).await {
            *self.reservations.warning.lock() = result.err().map(|failure| failure.message).unwrap_or_default();
        }
    }

    async fn reconcile_reservations(&self) -> Result<(), Failure> {
        let directory = self.directory().await?;
        let mut wanted = self.reservations.wanted.lock().clone().unwrap_or_default();
        let _changing = self.change().await?;
        let inventory = self.inventory(&directory).await?;
        for layer in inventory.reserved_layers().collect::<Vec<_>>() {
            let file = open_file(&directory, layer, inventory.info(layer)?.format, OFlags::RDWR).await?;
            let _using = self.use_files().await?;
            if lock::is_or_will_be_written(&file).await? {
                // Otherwise the volume would have its space twice.
                wanted.retain(|volume| Some(volume) != layer.volume_name());
            } else {
                release(&file).await?;
            }
        }
        let mut result = Ok(());
        for place in wanted.into_iter().map(PoolFile::Volume) {
            let Ok(info) = inventory.info(&place) else { continue };
            let file = open_file(&directory, &place, info.format, OFlags::RDWR).await?;
            if let Err(error) = self.allocate(&directory, &file, info.format, info.virtual_size_bytes).await {
                result = Err(Failure::from(error).context(format!("cannot reserve the space of {place}")));
            }
        }
        result
    }

    /// Allocates the missing blocks of a disk's top file, without using the reserve of the pool.
    pub(super) async fn allocate(
        &self,
        directory: &Directory,
        file: &File,
        format: DiskFormat,
        size: ByteSize,
    ) -> Result<(), WorkerError> {
        // The tables of qcow2 take 10 bytes for each cluster of 64 KiB.
        let total = size.0 + if format == DiskFormat::Qcow2 { size.0 / 4_096 + (1 << 20) } else { 0 };
        if self.pool.spec().driver == PoolDriver::Lvm {
            // Its volumes are thick anyway.
            return Ok(());
        }
        if !self.pool.can_reserve() {
            return Err(WorkerError::Invalid("only lvm, btrfs and unshared directory pools can reserve space".into()));
        }
        let missing = move |file: &File| Ok(total.saturating_sub(file.metadata()?.blocks() * BLOCK_BYTES));
        let needed = with_file(file, missing).await?;
        if needed == 0 {
            return Ok(());
        }
        self.check_space(directory, Some(ByteSize(needed))).await?;
        let is_supported = with_file(file, move |file| {
            set_mark(file, IS_RESERVED, true)?;
            for start in (0..total).step_by(STEP_BYTES) {
                match fallocate(file, FallocateFlags::KEEP_SIZE, start, (total - start).min(STEP_BYTES as u64)) {
                    Err(Errno::OPNOTSUPP) => return Ok(false),
                    allocated => allocated?,
                }
            }
            // ZFS reports success and allocates nothing.
            Ok(missing(file)? < needed)
        });
        let unsupported = "its file system does not allocate space in advance: give the disk reserve=no";
        if is_supported.await? { Ok(()) } else { Err(WorkerError::Invalid(unsupported.to_owned())) }
    }

    /// Releases the blocks of a volume that is no longer reserved. The caller has locked the file for writing.
    pub(super) async fn release_unwanted(&self, place: &PoolFile, file: &File) {
        let lacks_it = |wanted: &Vec<Name>| wanted.iter().all(|volume| Some(volume) != place.volume_name());
        let is_unwanted = self.pool.can_reserve() && self.reservations.wanted.lock().as_ref().is_some_and(lacks_it);
        if is_unwanted && let Err(error) = release(file).await {
            tracing::warn!(%place, %error, "cannot release reserved space");
        }
    }
}

/// Frees the blocks beyond the end of a marked file. On ext4, punching a hole there has no effect.
async fn release(file: &File) -> Result<(), WorkerError> {
    with_file(file, |file| {
        if has(file, IS_RESERVED)? {
            file.set_len(file.metadata()?.len())?;
        }
        set_mark(file, IS_RESERVED, false)
    })
    .await
}

async fn with_file<T: Send + 'static>(
    file: &File,
    work: impl FnOnce(&File) -> io::Result<T> + Send + 'static,
) -> Result<T, WorkerError> {
    let file = file.try_clone();
    blocking(move || file.and_then(|file| work(&file)).map_err(WorkerError::io("change the reserved space"))).await
}
