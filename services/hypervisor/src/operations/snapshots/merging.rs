//! Merges the layers below the disks of a running guest. Storage selects two layers, QEMU merges them, and storage then
//! renames the result.
//!
//! Storage alone merges the layers of systems that are off.

use std::{pin::pin, time::Duration};

use acp_base::{Code, Failure, Name};
use acp_core_system::merge;
use acp_io_failpoint::point;
use acp_wire_api::{
    Empty,
    storage::{EndMerge, EndMergeRequest, FindMerge, VolumeRequest},
    vmm::{Apply, ApplyRequest, Inspect},
};

use tokio::time::sleep;

use crate::operations::snapshots::DiskChains;

/// Time limit for merging two layers: all that a guest has written between two snapshots, on a slow disk.
const MERGE_DEADLINE: Duration = Duration::from_secs(3_600);

/// Interval between two attempts to cancel a merge. QEMU cannot cancel a merge that has not started yet.
const CANCEL_EVERY: Duration = Duration::from_millis(50);

impl DiskChains {
    /// Merges all layers that can be merged, until it is cancelled. Returns the number of removed layers.
    pub(crate) async fn merge(&self) -> Result<u32, Failure> {
        let mut merged = 0;
        for (slot, pool, volume) in self.disks.iter().filter(|_| self.is_running && !self.system.spec.copies_disks()) {
            while !self.cancelled.is_cancelled() {
                match self.while_guest_runs(self.merge_one(*slot, pool, volume)).await {
                    Ok(true) => merged += 1,
                    Ok(false) => break,
                    // The merged layers have freed space already, so this is not an error.
                    Err(failure) if merged > 0 => {
                        tracing::warn!(system = %self.name, %volume, %failure, "cannot merge all unused layers; the rest is merged later");
                        break;
                    }
                    Err(failure) => return Err(failure),
                }
            }
        }
        Ok(merged)
    }

    async fn merge_one(&self, slot: u32, pool: &Name, volume: &Name) -> Result<bool, Failure> {
        if self.complete_merge(slot, pool).await? {
            return Ok(true);
        }
        let request = VolumeRequest { pool: pool.clone(), volume: volume.clone() };
        let (found, fds) = self.storage().call_fds::<FindMerge>(request, Vec::new()).await?;
        let Some(found) = found.merge else { return Ok(false) };
        let vmm = self.monitor().await?.deadline(MERGE_DEADLINE);
        let Some(steps) = merge::commit(slot, &found, &vmm.call::<Inspect>(Empty {}).await?) else {
            tracing::info!(system = %self.name, %volume, "cannot merge layers while the system runs; they are merged when it is off");
            return Ok(false);
        };
        tracing::info!(system = %self.name, upper = found.upper, lower = found.lower, "merging two layers");
        let committed = self.merged_or_cancelled(vmm.call_fds::<Apply>(ApplyRequest { steps }, fds)).await;
        match self.complete_merge(slot, pool).await {
            Ok(true) => Ok(true),
            completed => committed.and(completed),
        }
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
