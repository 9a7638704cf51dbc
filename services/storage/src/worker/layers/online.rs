//! Merges of layers below a running system. QEMU performs them, because it has the files open.
//!
//! **Invariant**: a volume reads the same before and after each step, even if QEMU or this process dies between two steps. The lower layer
//! first receives the data of the upper one, and then its name.

use std::os::fd::OwnedFd;

use acp_base::BootInstant;
use acp_core_storage::{PoolFile, tidy_open};
use acp_io_failpoint::point;
use acp_wire_api::{
    Empty,
    storage::{FindMergeReply, Merge},
    worker::{FileRef, MergedRequest},
};
use acp_wire_model::{Kind, image::DiskFormat};
use rustix::fs::OFlags;

use super::covered;
use crate::worker::{Worker, WorkerError, blocking, inventory, lock, staged::check_until, volume};

impl Worker {
    /// Finds two layers below a volume that can be merged, and opens the files to which QEMU has to write.
    pub(crate) async fn find_merge(self, file: FileRef) -> Result<(FindMergeReply, Vec<OwnedFd>), WorkerError> {
        let top = inventory::place(&file)?;
        let _changing = self.change().await?;
        let directory = self.directory().await?;
        let inventory = self.inventory(&directory).await?;
        let chain = inventory.files.chain(&top)?;
        let Some(at) = tidy_open(&inventory.files, &chain, |place| self.needs(&inventory, place)) else {
            return Ok((FindMergeReply { merge: None }, Vec::new()));
        };
        let place = |at: usize| &chain.0[at].0;
        if !self.has_room(&directory, inventory.length_of(place(at - 1))).await? {
            return Ok((FindMergeReply { merge: None }, Vec::new()));
        }
        match directory.prepare_merge(place(at), inventory.length_of(place(at - 1))).await {
            Err(WorkerError::InUseElsewhere(_)) => return Ok((FindMergeReply { merge: None }, Vec::new())),
            claimed => drop(claimed?),
        }
        let (pool, upper) = (directory.clone(), place(at - 1).clone());
        blocking(move || covered::begin_merge(&pool, &upper)).await?;
        // QEMU also rewrites the header of the file above both layers, without changing it. The topmost file is already open for writing.
        let above = Some(at - 2).filter(|above| *above > 0);
        let mut files = Vec::new();
        for written in std::iter::once(at).chain(above) {
            let file = volume::open_file(&directory, place(written), DiskFormat::Qcow2, OFlags::RDWR).await?;
            lock::begin_writing(&file)?;
            files.push(file.into());
        }
        self.set_cache_mode(&files)?;
        let count = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
        let merge = Merge {
            files: count(chain.0.len()),
            at: count(at),
            backing: place(at - 1).backing_name(DiskFormat::Qcow2),
            upper: inventory::reference(place(at - 1)).name,
            lower: inventory::reference(place(at)).name,
        };
        Ok((FindMergeReply { merge: Some(merge) }, files))
    }

    /// Completes a merge: the lower layer replaces the upper one.
    pub(crate) async fn end_merge(self, merged: MergedRequest) -> Result<Empty, WorkerError> {
        let layer = |name: String| inventory::place(&FileRef { kind: Kind::Volume, name });
        let (upper, lower) = (layer(merged.upper)?, layer(merged.lower)?);
        let _changing = self.change().await?;
        let directory = self.directory().await?;
        let inventory = self.inventory(&directory).await?;
        let are_layers = [&upper, &lower].into_iter().all(|place| matches!(place, PoolFile::Layer(..)));
        let is_alone = inventory.files.above(&lower) == [upper.clone()] && !inventory.is_kept(&lower);
        if !are_layers || !is_alone {
            return Err(WorkerError::Invalid(format!("{upper} and {lower} are not two layers that can become one")));
        }
        let until = merged.until_ms.map(BootInstant::from_millis);
        let (until, _claimed) = directory.replace_lease(&inventory, &lower, until, true).await?;
        let file = volume::open_file(&directory, &lower, DiskFormat::Qcow2, OFlags::RDWR).await?;
        point("storage-worker.merge.online")?;
        blocking(move || {
            covered::inherit(&directory, &upper, &file)?;
            file.sync_all().map_err(WorkerError::io("write the merged layer"))?;
            check_until(until, &upper)?;
            directory.replace(&lower, &upper, DiskFormat::Qcow2)
        })
        .await?;
        Ok(Empty {})
    }
}
