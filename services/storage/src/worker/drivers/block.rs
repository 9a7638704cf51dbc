//! Steps that only pools on shared block storage need. In other pools, these functions change nothing.

use std::{fs::File, io, sync::Arc, time::Duration};

use acp_base::{BootInstant, ByteSize, Failure};
use acp_core_storage::{CleanupStep, PoolFile, tidy};
use acp_io_rpc::Backoff;
use acp_wire_model::image::DiskFormat;
use rustix::fs::OFlags;
use tokio_util::sync::CancellationToken;

use crate::worker::{
    Worker, WorkerError, blocking,
    directory::Directory,
    drivers::shared::Change,
    inventory::Inventory,
    lock,
    staged::check_until,
    store::{BlockStore, Claim, Folder, StorePath},
    volume::{open_file, open_for_locks},
};

/// Interval at which a merge checks whether another node needs its layers.
const GIVE_WAY_PAUSE: Duration = Duration::from_secs(3);

impl Directory {
    /// Runs a step for a file on block storage. Returns `None` in other pools.
    pub(crate) async fn on_block<T: Send + 'static>(
        &self,
        (place, format): (&PoolFile, DiskFormat),
        doing: &str,
        step: impl FnOnce(&BlockStore, StorePath<'_>) -> io::Result<T> + Send + 'static,
    ) -> Result<Option<T>, WorkerError> {
        let Some(block) = self.block().cloned() else { return Ok(None) };
        let (folder, name, failed) =
            (Folder::of(place), place.file_name(format), WorkerError::io(format!("{doing} {place}")));
        blocking(move || step(&block, (folder, &name)).map(Some).map_err(failed)).await
    }

    /// Returns an error if another node uses a volume, which file locks do not show. None can open it while the result exists.
    pub(crate) async fn claim(
        &self,
        place: &PoolFile,
        format: DiskFormat,
        claim: Claim,
    ) -> Result<Option<File>, WorkerError> {
        match self.on_block((place, format), "lock", move |block, path| block.claim(path, claim)).await? {
            Some(None) => Err(WorkerError::InUseElsewhere(place.clone())),
            claimed => Ok(claimed.flatten()),
        }
    }

    /// Returns the time until which a file of a floating system may be changed. On block storage, a change can take longer than a
    /// lease lasts, so locks replace it: that of the pool, which the caller has, and for a running system that of the file.
    pub(crate) async fn replace_lease(
        &self,
        inventory: &Inventory,
        place: &PoolFile,
        until: Option<BootInstant>,
        is_running: bool,
    ) -> Result<(Option<BootInstant>, Option<File>), WorkerError> {
        match self.block() {
            None => Ok((until, None)),
            Some(_) if is_running => {
                Ok((None, self.claim(place, inventory.info(place)?.format, Claim::Patient).await?))
            }
            Some(_) => check_until(until, place).map(|()| (None, None)),
        }
    }

    /// Returns whether a guest of another node may be writing to a frozen layer.
    pub(crate) async fn is_written_elsewhere(
        &self,
        layer: (&PoolFile, DiskFormat),
        claim: Claim,
    ) -> Result<bool, WorkerError> {
        Ok(self.on_block(layer, "lock", move |block, path| block.is_written_elsewhere(path, claim)).await?
            == Some(true))
    }

    /// Gives the qcow2 file of a volume room for a disk of this size.
    pub(crate) async fn make_room(&self, volume: &PoolFile, size: ByteSize) -> Result<(), WorkerError> {
        self.on_block((volume, DiskFormat::Qcow2), "enlarge", move |block, path| block.make_room(path, size))
            .await
            .map(drop)
    }

    /// Makes room in a layer for the data of the one above. No other node opens it while the result exists.
    pub(crate) async fn prepare_merge(&self, lower: &PoolFile, more: ByteSize) -> Result<Option<File>, WorkerError> {
        match self
            .on_block((lower, DiskFormat::Qcow2), "enlarge", move |block, path| block.begin_merge(path, more.0))
            .await?
        {
            Some(None) => Err(WorkerError::InUseElsewhere(lower.clone())),
            claimed => Ok(claimed.flatten()),
        }
    }

    /// Returns when another node waits for the end of the merge into this layer.
    pub(crate) async fn until_wanted(&self, lower: &PoolFile) -> Result<(), WorkerError> {
        let mut pause = Backoff::new(GIVE_WAY_PAUSE, GIVE_WAY_PAUSE);
        while self.block().is_some() {
            pause.wait().await;
            if self.on_block((lower, DiskFormat::Qcow2), "look at", BlockStore::is_wanted).await? == Some(true) {
                return Ok(());
            }
        }
        std::future::pending().await
    }
}

impl Worker {
    /// Returns whether the pool may need tidying. On block storage, a look under the lock of the pool is too expensive for each scan.
    pub(crate) fn may_be_untidy(&self, inventory: &Inventory) -> bool {
        let Some(block) = &self.pool.block else { return true };
        block.has_garbage.notify_one();
        let now = acp_io_daemon::wall_now().0;
        let steps = tidy(&inventory.files, |place| self.needs(inventory, place));
        let is_due = |step: &CleanupStep| match step {
            CleanupStep::Remove(_) => true,
            CleanupStep::Merge { lower, .. } => !self.layers().is_put_off(lower),
        };
        steps.iter().any(is_due)
            || block.has_remains()
            || block.unsettled_layers().iter().any(|(layer, _format)| !self.layers().is_put_off(layer))
            || inventory.labels.values().any(|label| label.until_ms.is_some_and(|until| until <= now))
            || !self.spare_bases(inventory).is_empty()
            || !inventory.half_frozen.is_empty()
    }

    /// Deletes what interrupted operations have left, and shrinks one frozen layer. Returns whether it has. The caller has the lock on
    /// changes.
    pub(crate) async fn tidy_volumes(&self, directory: &Directory) -> Result<bool, WorkerError> {
        let Some(block) = directory.block() else { return Ok(false) };
        let own = Arc::clone(block);
        blocking(move || own.delete_remains().map_err(WorkerError::io("delete incomplete files"))).await?;
        for (layer, format) in block.unsettled_layers() {
            let local = open_for_locks(directory, &layer, format).await?;
            if self.layers().is_put_off(&layer) || is_written(local.as_ref()).await? {
                continue;
            }
            if directory.on_block((&layer, format), "shrink", move |block, path| block.shrink(path, format)).await?
                == Some(true)
            {
                return Ok(true);
            }
            self.layers().put_off(layer);
        }
        Ok(false)
    }

    /// Locks the pool for the end of a merge, and checks that both layers are still those that were merged. This node may have lost
    /// its locks meanwhile.
    pub(crate) async fn confirm_merge(
        &self,
        directory: &Directory,
        before: &Inventory,
        upper: &PoolFile,
        lower: &PoolFile,
    ) -> Result<Option<Change>, WorkerError> {
        if directory.block().is_none() {
            return Ok(None);
        }
        let (changing, now) = (self.change().await?, self.inventory(directory).await?);
        let is_same =
            |layer| now.info(layer).ok().map(|info| info.identity) == before.info(layer).ok().map(|info| info.identity);
        if !is_same(upper) || !is_same(lower) || now.files.above(lower) != [upper.clone()] || now.is_kept(lower) {
            return Err(WorkerError::Written(lower.clone()));
        }
        // This stops another node's merge into the upper layer.
        open_file(directory, upper, DiskFormat::Qcow2, OFlags::RDONLY).await?;
        directory.claim(lower, DiskFormat::Qcow2, Claim::Quick).await.map(|_claimed| Some(changing))
    }

    /// Removes deleted volumes whenever that is requested, until the daemon shuts down.
    pub(crate) async fn keep_removing(self, drain: CancellationToken) {
        let Some(block) = &self.pool.block else { return };
        let pass = || async {
            block.has_garbage.notified().await;
            let block = Arc::clone(block);
            blocking(move || block.remove_garbage().map_err(WorkerError::io("remove a deleted volume"))).await
        };
        while let Some(result) = drain.run_until_cancelled(pass()).await {
            if let Err(failure) = result.map_err(Failure::from) {
                tracing::warn!(%failure, "the space of a deleted volume has not returned yet");
            }
        }
    }
}

async fn is_written(file: Option<&File>) -> Result<bool, WorkerError> {
    match file {
        Some(file) => lock::is_or_will_be_written(file).await,
        None => Ok(false),
    }
}
