//! Moves of disks in the owner task: begins and ends them, and deletes what they leave behind.
//!
//! **Invariant**: as during a migration, the state machine of the system is suspended. Deleting the unused volume is not
//! part of that time, so a lost pool does not block the system.

use acp_base::{Code, Failure, Name, Uid};
use acp_core_system::work::Work;
use acp_io_jobs::{InterruptedJob, JobHandle};
use acp_wire_api::{hypervisor::MoveDiskRequest, jobs::StartedJob};
use acp_wire_model::{
    Kind,
    job::DISK_MOVE,
    system::{DiskSpec, SystemSpec},
};
use serde_json::json;

use super::{Message, Owner, work::Cancel};
use crate::{
    guest::disks,
    names::VMM,
    operations::disk_move::{DiskMove, leftover},
    persist::{DiskMoveRecord, PauseReason},
    port::Change,
    service::entry::Entry,
};

/// State of deleting the unused volume of a move.
#[derive(Debug, Default)]
pub(crate) struct LeftoverState {
    is_deleting: bool,
    /// Reason why the last attempt has failed, with the remedy.
    pub(super) problem: String,
    /// Job that waits for the deletion.
    waiting: Option<EndedMove>,
}

impl LeftoverState {
    /// Ends the job of the move. A system has one job at a time, and a stop must not wait for a pool.
    pub(super) fn finish_job(&mut self) {
        if let Some((job, result)) = self.waiting.take() {
            job.finish(result);
        }
    }
}

/// Job of a move, and its result.
pub(crate) type EndedMove = (JobHandle, Result<(), Failure>);

impl Owner {
    /// Returns the ID of the target pool and the disk to move; `None` if the disk is there already.
    pub(super) fn check_disk_move(
        &self,
        entry: &Entry,
        request: &MoveDiskRequest,
    ) -> Result<Option<(Name, DiskSpec)>, Failure> {
        let (to, is_running) = (self.pool_id(&request.to)?, self.qemu_pid(entry.uid).is_some());
        let disk = entry.movable_disk(&request.disk)?.clone();
        if disk.pool.as_ref() == Some(&to) {
            return Ok(None);
        }
        match obstacle(entry).or_else(|| live_obstacle(entry, &request.disk).filter(|_| is_running)) {
            Some(reason) => {
                Err(Failure::precondition(format!("cannot move disk {} of {}: {reason}", request.disk, entry.name)))
            }
            None => Ok(Some((to, disk))),
        }
    }

    /// Begins a move that was admitted.
    pub(super) fn move_disk(&mut self, uid: Uid, request: MoveDiskRequest, by: String) -> Result<StartedJob, Failure> {
        let entry = self.entries.get(&uid).ok_or_else(|| Failure::internal("the system was deleted meanwhile"))?;
        let Some((to, disk)) = self.check_disk_move(entry, &request)? else {
            return Ok(StartedJob { job: None, notes: vec!["it was there already".to_owned()] });
        };
        let is_running = self.qemu_pid(uid).is_some();
        let run = is_running.then(|| entry.run().clone());
        let job =
            self.jobs.begin(DISK_MOVE, Kind::System, entry.name.as_str(), json!((uid, &request.disk, &to)), true)?;
        let record = DiskMoveRecord { job: job.id(), disk: request.disk, to, by, mirror: None, is_switching: false };
        if let Err(failure) =
            self.persist_change(uid, Change::MovesDisk { record: Some(record.clone()), min_version: 0 })
        {
            job.finish(Err(failure.clone()));
            return Err(failure);
        }
        let (started, guest_end) = (StartedJob::new(job.id()), self.guest_end(uid));
        self.spawn_move(uid, job, record, |task| DiskMove { run, ..task }.perform(disk, guest_end));
        Ok(started)
    }

    /// Returns the ID of a pool of this node.
    fn pool_id(&self, pool: &Name) -> Result<Name, Failure> {
        let pools = || self.objects.objects().filter(|object| object.kind == Kind::Pool);
        let found = pools().find(|found| found.name == pool.as_str() || found.uid.to_string() == pool.as_str());
        found.and_then(|found| found.uid.to_string().parse().ok()).ok_or_else(|| {
            let names: Vec<&str> = pools().map(|pool| pool.name.as_str()).collect();
            Failure::precondition(format!(
                "node {} has no pool {pool}; its pools: {}",
                self.context.node(),
                names.join(", ")
            ))
        })
    }

    fn spawn_move<F>(&mut self, uid: Uid, job: JobHandle, record: DiskMoveRecord, go: impl FnOnce(DiskMove) -> F)
    where
        F: Future<Output = Result<(), Failure>> + Send + 'static,
    {
        let Some(entry) = self.entries.get_mut(&uid) else { return };
        // The move may replace the monitor.
        entry.spawned.remove(VMM);
        entry.begin_work(Work::MoveDisk, true, Cancel::Job(job.clone()));
        let (context, inbox, disk) = (self.context.clone(), self.inbox.clone(), record.disk.clone());
        let result =
            go(DiskMove { context, owner: self.port.clone(), system: uid, run: None, job: job.clone(), record });
        self.context.spawn("move of a disk", async move {
            // The owner task may have ended.
            drop(inbox.send(Message::DiskMoved { uid, disk, ended: (job, result.await) }).await);
        });
        self.publish_system(uid);
    }

    /// Ends the moves that a restart of the service has interrupted.
    pub(crate) fn recover_disk_moves(&mut self, mut jobs: Vec<InterruptedJob>) -> Result<(), Failure> {
        let restarted = || Failure::unavailable("the hypervisor was restarted meanwhile: try again");
        let moving =
            self.entries.values().filter_map(|entry| Some((entry.uid, entry.name.clone(), entry.moves_disk.clone()?)));
        for (uid, name, record) in moving.collect::<Vec<_>>() {
            let job = match jobs.iter().position(|(job, _detail)| job.id() == record.job) {
                Some(at) => jobs.swap_remove(at).0,
                None => self.jobs.begin(DISK_MOVE, Kind::System, name.as_str(), json!(null), false)?,
            };
            self.spawn_move(uid, job, record, |task| task.recover(restarted()));
            self.claim(uid);
        }
        // These jobs had only a leftover to delete, or had not begun.
        for (job, detail) in jobs {
            let is_moved = serde_json::from_value(detail).is_ok_and(|(uid, disk, to): (Uid, Name, Name)| {
                self.entries.get(&uid).and_then(|entry| entry.spec.disks.0.get(&disk)?.pool.as_ref()) == Some(&to)
            });
            job.finish(if is_moved { Ok(()) } else { Err(restarted()) });
        }
        Ok(())
    }

    pub(super) fn disk_moved(&mut self, uid: Uid, disk: Name, ended: EndedMove) {
        let Some(entry) = self.entries.get_mut(&uid) else { return };
        entry.end_work(Work::MoveDisk);
        ended.0.step("deleting the unused volume", None);
        entry.leftover.waiting = Some(ended);
        self.delete_leftover(uid, disk);
        self.resume_state_machine(uid);
    }

    /// Cleans up after moves that were interrupted, also on other nodes, or whose unused volume could not be deleted.
    pub(super) fn delete_leftovers(&mut self) {
        let is_idle = |entry: &&mut Entry| entry.suspending_job().is_none() && !entry.leftover.is_deleting;
        let mut due = Vec::new();
        for entry in self.entries.values_mut().filter(is_idle) {
            match entry.disk_with_leftover() {
                Some(disk) => due.push((entry.uid, disk.clone())),
                None => entry.leftover.problem.clear(),
            }
        }
        due.into_iter().for_each(|(uid, disk)| self.delete_leftover(uid, disk));
    }

    fn delete_leftover(&mut self, uid: Uid, disk: Name) {
        let Some(entry) = self.entries.get_mut(&uid) else { return };
        entry.leftover.is_deleting = true;
        let (context, inbox, name) = (self.context.clone(), self.inbox.clone(), entry.name.clone());
        self.context.spawn("leftover of a move", async move {
            let failure = leftover::clean_up(&context, uid, &disk).await.err();
            let problem = failure.filter(|failure| failure.code != Code::Conflict).map(|failure| {
                format!(
                    "cannot delete the unused copy of disk {disk} yet: {}; if its pool is lost: acpctl system \
                     forget-copy {name} {disk}",
                    failure.message
                )
            });
            // The owner task may have ended.
            drop(inbox.send(Message::LeftoverDeleted { uid, problem: problem.unwrap_or_default() }).await);
        });
    }

    pub(super) fn leftover_deleted(&mut self, uid: Uid, problem: String) {
        if let Some(entry) = self.entries.get_mut(&uid) {
            (entry.leftover.is_deleting, entry.leftover.problem) = (false, problem);
            entry.finish_move_if_clean();
            self.publish_system(uid);
        }
    }
}

impl Entry {
    /// Returns a disk that has a second volume.
    pub(super) fn disk_with_leftover(&self) -> Option<&Name> {
        let moving = self.spec.disks.0.iter().find(|(_name, disk)| disk.second_place().is_some());
        moving.map(|(name, _disk)| name).or_else(|| self.runtime.stale_copies.0.keys().next())
    }

    /// Ends the job of a move once this node has the final spec, so that the next command is not rejected. Also ends it if
    /// the unused volume cannot be deleted.
    pub(super) fn finish_move_if_clean(&mut self) {
        if !self.leftover.is_deleting && (self.disk_with_leftover().is_none() || !self.leftover.problem.is_empty()) {
            self.leftover.finish_job();
        }
    }

    /// Updates the created volumes and the spec of the current run if a new spec completes a move.
    pub(super) fn follow_moved_disks(&mut self, new: &SystemSpec) {
        for (name, after) in &new.disks.0 {
            let is_moved = |before: &&DiskSpec| before.moving_to.is_some() && before.second_place() == after.place();
            let Some(before) = self.spec.disks.0.get(name).filter(is_moved) else { continue };
            let size = disks::key(before).and_then(|key| self.made.remove(&key));
            self.made.extend(disks::key(after).zip(size));
            if let Some(running) = self.started.as_mut().and_then(|run| run.disks.0.get_mut(name)) {
                running.pool.clone_from(&after.pool);
            }
        }
    }

    fn movable_disk(&self, name: &Name) -> Result<&DiskSpec, Failure> {
        let disks = || self.spec.disks.0.iter().filter(|(_name, disk)| disk.place().is_some());
        disks().find_map(|(its, disk)| (its == name).then_some(disk)).ok_or_else(|| {
            let names: Vec<&str> = disks().map(|(name, _disk)| name.as_str()).collect();
            let names = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
            Failure::precondition(format!(
                "system {} has no disk {name} that can be moved; its disks: {names}",
                self.name
            ))
        })
    }
}

/// Explains why no disk of a system can be moved now.
fn obstacle(entry: &Entry) -> Option<String> {
    let name = &entry.name;
    Some(if entry.spec.is_restoring() {
        "the system is still being restored: wait until that is done".to_owned()
    } else if entry.disks.have_problem() {
        entry.disks.problem().to_owned()
    } else if entry.leftover.is_deleting || entry.disk_with_leftover().is_some() {
        format!("an earlier move is still being cleaned up; see: acpctl system show {name}")
    } else if let Some(snapshot) = &entry.reverts {
        format!("a revert was interrupted; to complete it: acpctl snapshot restore {name} {snapshot}")
    } else if entry.replicas.iter().any(|node| *node != crate::guest::replicas::BACKUPS) {
        format!("its replicas would stay in the old pool; delete them first: acpctl replica delete NODE/{name}")
    } else {
        return None;
    })
}

/// Explains why a disk cannot be moved while the guest runs.
fn live_obstacle(entry: &Entry, disk: &Name) -> Option<String> {
    let (name, run) = (&entry.name, entry.run());
    Some(if run.is_container() {
        format!("{}: acpctl system stop {name}", acp_core_storage::mirror::CONTAINER_MUST_BE_OFF)
    } else if entry.still == Some(PauseReason::Asked) {
        "the system is paused: resume or stop it first".to_owned()
    } else if entry.pending().contains(&format!("disk {disk}")) {
        format!("the disk has pending changes: acpctl system restart {name}")
    } else {
        return None;
    })
}
