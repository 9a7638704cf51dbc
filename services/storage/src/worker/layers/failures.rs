//! Reports removals and merges of unused layers that keep failing. Without them, deleted snapshots free no space, and a disk gets
//! no more snapshots or backups when it has the maximum number of layers.

use std::collections::BTreeMap;

use acp_base::Failure;
use acp_core_storage::{CleanupStep, PoolFile, tidy};

use crate::worker::{Worker, inventory::Inventory};

/// Number of failures in a row from which a merge is reported. Until then, it is repeated at once.
const MERGES_REPORTED_FROM: u32 = 2;

/// Number of failures in a row from which the cleanup of a pool is reported. Each scan repeats it.
const ROUNDS_REPORTED_FROM: u32 = 3;

/// Failures in a row: their number, and the last one.
#[derive(Debug, Default)]
pub(crate) struct CleanupFailures {
    rounds: Option<(u32, Failure)>,
    /// By the lower layer.
    merges: BTreeMap<PoolFile, (u32, Failure)>,
}

fn one_more(before: Option<&(u32, Failure)>) -> u32 {
    before.map_or(1, |(count, _failure)| count.saturating_add(1))
}

impl CleanupFailures {
    pub(super) fn round_ended(&mut self) {
        self.rounds = None;
    }

    pub(super) fn round_failed(&mut self, failure: Failure) {
        tracing::warn!(%failure, "cannot remove or merge unused layers yet");
        self.rounds = Some((one_more(self.rounds.as_ref()), failure));
    }

    /// Returns whether the merge has failed so often that it has to wait.
    pub(super) fn merge_failed(&mut self, lower: &PoolFile, failure: Failure) -> bool {
        tracing::warn!(%lower, %failure, "cannot merge two layers yet");
        let count = one_more(self.merges.get(lower));
        self.merges.insert(lower.clone(), (count, failure));
        count >= MERGES_REPORTED_FROM
    }
}

impl Worker {
    /// Describes a cleanup that keeps failing; empty if there is none. Forgets the merges that are no longer due.
    pub(crate) fn cleanup_problem(&self, inventory: &Inventory) -> String {
        let mut failures = self.cleanup_failures.lock();
        if !failures.merges.is_empty() {
            let steps = tidy(&inventory.files, |place| inventory.is_kept(place));
            // A pending removal hides the merges.
            let may_be_due = |layer: &PoolFile, step: &CleanupStep| match step {
                CleanupStep::Merge { lower, .. } => lower == layer,
                CleanupStep::Remove(_) => true,
            };
            failures.merges.retain(|layer, _failures| steps.iter().any(|step| may_be_due(layer, step)));
        }
        if let Some((_count, last)) = failures.rounds.as_ref().filter(|(count, _last)| *count >= ROUNDS_REPORTED_FROM) {
            return format!(
                "its unused layers cannot be removed or merged, so deleted snapshots free no space: {}",
                last.message
            );
        }
        let merge = failures.merges.iter().find(|(_lower, (count, _last))| *count >= MERGES_REPORTED_FROM);
        merge.map_or_else(String::new, |(lower, (_count, last))| {
            format!(
                "unused {lower} cannot be merged, so the snapshots and backups of this volume will stop ({}); check the disk \
                 of the pool with `dmesg`; the merge is repeated every 10 minutes",
                last.message
            )
        })
    }
}
