//! Merges the layers below the disks of a running guest. Storage selects two layers, QEMU merges them, and storage then
//! renames the result.
//!
//! Storage alone merges the layers of systems that are off.

use std::{os::fd::OwnedFd, pin::pin, time::Duration};

use acp_base::{Code, Failure, Name, Uid, WallTime};
use acp_core_system::{freeze, merge};
use acp_io_failpoint::point;
use acp_wire_api::{
    Empty,
    storage::{EndMerge, EndMergeRequest, FindMerge, ListLayers, ListLayersRequest, VolumeRequest},
    vmm::{Apply, ApplyRequest, Hardware, Inspect},
};
use nix::{
    fcntl::{FcntlArg, fcntl},
    libc,
};
use tokio::time::sleep;

use crate::operations::snapshots::DiskChains;

/// Time limit for merging two layers: all that a guest has written between two snapshots, on a slow disk.
const MERGE_DEADLINE: Duration = Duration::from_secs(3_600);

/// Interval between two attempts to cancel a merge. QEMU cannot cancel a merge that has not started yet.
const CANCEL_EVERY: Duration = Duration::from_millis(50);

impl DiskChains {
    /// Merges all layers that can be merged, until it is cancelled. Returns the number of removed layers, and the first failure.
    pub(crate) async fn merge(&self) -> (u32, Result<(), Failure>) {
        let (mut merged, mut result) = (0, Ok(()));
        for (slot, pool, volume) in self.disks.iter().filter(|_| self.is_running && !self.system.spec.copies_disks()) {
            while !self.cancelled.is_cancelled() {
                match self.while_guest_runs(self.merge_one(*slot, pool, volume)).await {
                    Ok(true) => merged += 1,
                    ended => {
                        result = result.and(ended.map(drop));
                        break;
                    }
                }
            }
        }
        (merged, result)
    }

    async fn merge_one(&self, slot: u32, pool: &Name, volume: &Name) -> Result<bool, Failure> {
        if self.complete_merge(slot, pool).await? {
            return Ok(true);
        }
        let vmm = self.monitor().await?.deadline(MERGE_DEADLINE);
        let has = vmm.call::<Inspect>(Empty {}).await?;
        if freeze::keeps_files(&has) {
            return Ok(false);
        }
        let steps = freeze::close(slot, &has);
        if !steps.is_empty() {
            vmm.call::<Apply>(ApplyRequest { steps }).await?;
        }
        let request = VolumeRequest { pool: pool.clone(), volume: volume.clone() };
        let (found, fds) = self.storage().call_fds::<FindMerge>(request, Vec::new()).await?;
        let Some(found) = found.merge else { return Ok(false) };
        let steps = merge::commit(slot, &found, &has)
            .ok_or_else(|| Failure::precondition(format!("volume {volume} has different layers than in its QEMU")))?;
        let written: Result<Vec<_>, _> = fds.iter().map(OwnedFd::try_clone).collect();
        let written = written.map_err(|error| Failure::unavailable(format!("cannot copy a descriptor: {error}")))?;
        tracing::info!(system = %self.name, upper = found.upper, lower = found.lower, "merging two layers");
        let committed = self.merged_or_cancelled(vmm.call_fds::<Apply>(ApplyRequest { steps }, fds)).await;
        match self.complete_merge(slot, pool).await.inspect(|_is_merged| written.iter().for_each(unlock)) {
            Ok(true) => Ok(true),
            completed => committed.and(completed),
        }
    }

    /// Returns the restore point that still is the state of a paused guest whose layers cannot be merged, if there is one.
    pub(super) async fn unchanged_point(&self) -> Result<Option<Uid>, Failure> {
        let Some((paused_at, has)) = self.pause_without_merges().await? else { return Ok(None) };
        let frozen = self.storage().call::<ListLayers>(ListLayersRequest { system: self.uid }).await?.layers;
        Ok(freeze::unchanged_point(&self.disks, &frozen, &has, paused_at))
    }

    /// Adds the remedy to the failure of a snapshot, if the layers of the guest cannot be merged because it is paused.
    pub(super) async fn explain_pause(&self, taken: Result<(), Failure>) -> Result<(), Failure> {
        let Ok(Some(_pause)) = self.pause_without_merges().await else { return taken };
        taken.map_err(|failure| {
            let remedy =
                format!("this QEMU merges unused layers only while its guest runs: acpctl system resume {}", self.name);
            Failure { message: format!("{}; {remedy}", failure.message), ..failure }
        })
    }

    /// Returns the beginning of the pause and the machine, if its QEMU cannot merge layers before the guest continues.
    async fn pause_without_merges(&self) -> Result<Option<(WallTime, Hardware)>, Failure> {
        let Some(paused_at) = self.paused_at.filter(|_at| !self.system.spec.is_container()) else { return Ok(None) };
        let has = self.while_guest_runs(self.monitor().await?.call::<Inspect>(Empty {})).await?;
        Ok(freeze::keeps_files(&has).then_some((paused_at, has)))
    }

    /// Completes or undoes the merge that QEMU has begun, if any, wherever it has stopped. Returns whether two layers
    /// have become one.
    ///
    /// The merge stays recorded in QEMU until storage knows its result, so an interrupted call can be repeated.
    async fn complete_merge(&self, slot: u32, pool: &Name) -> Result<bool, Failure> {
        let vmm = self.monitor().await?.deadline(MERGE_DEADLINE);
        let apply = |steps| vmm.call_fds::<Apply>(ApplyRequest { steps }, Vec::new());
        let before = vmm.call::<Inspect>(Empty {}).await?;
        let merges = merge::pending(slot, &before);
        if merges.is_empty() {
            return Ok(false);
        }
        self.merged_or_cancelled(apply(merge::remove_upper(&merges))).await?;
        let has = vmm.call::<Inspect>(Empty {}).await?;
        apply(merge::restore(slot, &has)).await?;
        let mut is_merged = false;
        for merge in merges.iter().filter(|merge| merge.is_committed(&has)) {
            point("hypervisor.merge.written")?;
            let (storage, merge::PendingMerge { upper, lower, .. }) = (self.storage(), *merge);
            let request =
                |until_ms| EndMergeRequest { pool: pool.clone(), upper: upper.into(), lower: lower.into(), until_ms };
            match self.within_lease(|until_ms| storage.call::<EndMerge>(request(until_ms))).await {
                Ok(Empty {}) => is_merged = true,
                // Storage has replaced the layer in an earlier call.
                Err(failure) if failure.code == Code::InvalidArgument => {}
                Err(failure) => return Err(failure),
            }
        }
        apply(merge::close(slot, &vmm.call::<Inspect>(Empty {}).await?)).await?;
        Ok(is_merged)
    }

    /// Waits until QEMU has merged two layers, or has cancelled the merge.
    async fn merged_or_cancelled<T>(&self, merge: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
        let mut merge = pin!(merge);
        tokio::select! {
            merged = &mut merge => return merged,
            () = self.cancelled.cancelled() => {}
        }
        loop {
            let cancel = async { self.monitor().await?.call::<Apply>(ApplyRequest { steps: merge::cancel() }).await };
            // The merge ends in any case, so a failure here must not abandon it while QEMU still writes.
            if let Err(failure) = cancel.await {
                tracing::info!(system = %self.uid, reason = %failure, "cannot cancel a merge; trying again");
            }
            tokio::select! {
                merged = &mut merge => return merged,
                () = sleep(CANCEL_EVERY) => {}
            }
        }
    }
}

/// Releases the locks of a descriptor that QEMU no longer writes to. If its guest was paused during the merge, QEMU keeps the
/// descriptor, and the layer would count as being merged for the whole pause.
fn unlock(fd: &OwnedFd) {
    let short = |value| libc::c_short::try_from(value).unwrap_or_default();
    let all =
        libc::flock { l_type: short(libc::F_UNLCK), l_whence: short(libc::SEEK_SET), l_start: 0, l_len: 0, l_pid: 0 };
    if let Err(error) = fcntl(fd, FcntlArg::F_OFD_SETLK(&all)) {
        tracing::warn!(%error, "cannot release the locks of a merged layer");
    }
}
