//! Systems in the recycle bin: keeps them off, and deletes their disks once the log has their purge.

use std::time::Duration;

use acp_base::Uid;
use acp_core_system::Task;
use tokio::time::Instant;

use super::Owner;

/// Pause before a purge is repeated that has failed, for example because a linked clone depends on a disk.
const RETRY_PAUSE: Duration = Duration::from_secs(60);

/// Progress of the purge of a system.
#[derive(Debug, Default)]
pub(crate) struct PurgeState {
    began: Option<Instant>,
    /// Reason why the last attempt has failed.
    pub(super) problem: Option<String>,
}

impl Owner {
    /// Begins the task that a system in the recycle bin needs, if it is idle.
    pub(super) fn follow_deletion(&mut self, uid: Uid) {
        let Some(entry) = self.entries.get(&uid).filter(|entry| entry.job().is_none() && entry.report.is_some()) else {
            return;
        };
        let Some(deletion) = entry.runtime.deleted.as_ref().filter(|_| !entry.system.durable().deleting) else {
            return;
        };
        let is_due = entry.purge.began.is_none_or(|began| began.elapsed() >= RETRY_PAUSE);
        let task = match entry.system.durable().is_on() || entry.system.has_guest() {
            true => Task::Stop,
            false if deletion.is_purging && is_due => Task::Delete,
            false => return,
        };
        if !matches!(self.may_begin_task(uid, task), Ok(true)) {
            return;
        }
        if let Some(entry) = self.entries.get_mut(&uid).filter(|_entry| task == Task::Delete) {
            entry.purge.began = Some(Instant::now());
        }
        if let Err(failure) = self.begin_task(uid, task, String::new()) {
            tracing::warn!(system = %uid, %failure, "cannot stop or purge a deleted system yet");
        }
    }

    /// Does the same for all of them.
    pub(super) fn follow_deletions(&mut self) {
        let deleted = self.entries.values().filter(|entry| entry.runtime.deleted.is_some());
        deleted.map(|entry| entry.uid).collect::<Vec<_>>().into_iter().for_each(|uid| self.follow_deletion(uid));
    }

    /// Describes a purge that has failed, if there is one.
    pub(super) fn failed_purge(&self) -> Option<String> {
        self.entries.values().find_map(|entry| {
            let (name, problem) = (&entry.runtime.deleted.as_ref()?.name, entry.purge.problem.as_ref()?);
            Some(format!("cannot purge system {name}: {problem}"))
        })
    }
}
