//! Repeats failed merges of layers, and reports those that keep failing. Each backup adds a layer, so without merges the backups
//! of a system stop when its disks have the maximum number of layers.

use std::time::Duration;

use acp_base::{Failure, Uid};
use acp_wire_model::system::SystemState;
use tokio::time::Instant;

use super::{Owner, entry::Entry};

/// Number of failures in a row from which the status of the system reports them. Earlier ones are repeated within seconds.
const REPORTED_FROM: u32 = 3;

/// Pause before a reported merge is repeated.
const RETRY_PAUSE: Duration = Duration::from_secs(30);

/// The failures of a system's merges since the last one that has succeeded.
#[derive(Debug)]
pub(crate) struct FailedMerges {
    count: u32,
    last: Failure,
    retry_at: Instant,
}

impl Entry {
    /// Describes the merges of the running guest if they keep failing.
    pub(super) fn merge_problem(&self) -> Option<String> {
        let failed = self.guest.failed_merges.as_ref().filter(|failed| failed.count >= REPORTED_FROM)?;
        Some(format!(
            "the unused layers of its disks cannot be merged, so its backups and snapshots will stop ({}); they are merged while \
             it is off: acpctl system stop {}",
            failed.last.message, self.name
        ))
    }
}

impl Owner {
    /// Records the result of a merge that was not cancelled.
    pub(super) fn merged(&mut self, uid: Uid, failure: Option<Failure>) {
        let Some(entry) = self.entries.get_mut(&uid) else { return };
        let count = entry.guest.failed_merges.as_ref().map_or(1, |failed| failed.count.saturating_add(1));
        entry.guest.failed_merges = failure.map(|last| {
            tracing::warn!(system = %entry.name, failure = %last, "cannot merge unused layers; trying again later");
            let pause = if count < REPORTED_FROM { Duration::ZERO } else { RETRY_PAUSE };
            FailedMerges { count, last, retry_at: Instant::now() + pause }
        });
        self.publish_system(uid);
    }

    /// Repeats the failed merges that are due, and forgets those of guests that have ended.
    pub(super) fn merge_again(&mut self) {
        let mut due = Vec::new();
        for entry in self.entries.values_mut() {
            let state = entry.report.as_ref().map(|report| report.state);
            match (&mut entry.guest.failed_merges, state) {
                (Some(failed), Some(SystemState::Running)) if failed.retry_at <= Instant::now() => {
                    failed.retry_at = Instant::now() + RETRY_PAUSE;
                    due.push(entry.uid);
                }
                (_, Some(SystemState::Running | SystemState::Paused)) => {}
                (failed, _) => *failed = None,
            }
        }
        due.into_iter().for_each(|uid| self.merge_layers(uid));
    }
}
