//! Creates the volumes of a system's disks as soon as its spec changes, and at the latest before a guest needs them.
//!
//! **Invariant**: volumes are neither opened nor deleted in the meantime.

use acp_base::{ByteSize, Failure, Retry, Uid};
use acp_core_system::{Step, work::Work};
use acp_wire_model::system::SystemSpec;

use super::{Message, Owner, work::Cancel};
use crate::{
    guest::{disks, images},
    service::entry::Entry,
};

/// State of a system's disks.
#[derive(Debug, Default)]
pub(crate) struct Disks {
    /// Version of the spec for which the disks are being created.
    version: u64,
    /// Existing volumes that were not created for this system.
    found: Vec<String>,
    /// Reason why the disks do not match the spec.
    problem: Option<Failure>,
    /// Whether that failure is older than the last change of the spec, which has left the disks as they were.
    is_inherited: bool,
    /// Progress of fetching an image for the disks.
    coming: String,
    /// Steps that wait for the disks.
    waiting: Vec<(Step, u32)>,
}

impl Disks {
    /// Explains why the disks do not match the spec; empty if they do.
    pub(crate) fn problem(&self) -> &str {
        self.problem.as_ref().map_or(&self.coming, |failure| &failure.message)
    }

    /// Returns whether the problem is a failure that the last change of the spec has not caused.
    pub(super) const fn has_inherited_problem(&self) -> bool {
        self.is_inherited && self.have_problem()
    }

    /// Returns whether the disks do not match the spec because of a failure.
    pub(super) const fn have_problem(&self) -> bool {
        self.problem.is_some()
    }

    /// Sets the version for which the disks are being created.
    pub(super) const fn begin_for(&mut self, version: u64) {
        self.version = version;
    }
}

impl Entry {
    /// Notes which failures a new version of the spec only inherits. They do not make that change fail.
    pub(super) fn inherit_problems(&mut self, new: &SystemSpec) {
        self.disks.is_inherited = new.disks == self.spec.disks && self.disks.have_problem();
        self.plugging.inherit_problem(&self.spec, new);
    }

    /// Returns whether the disks are being created, or could not be created.
    pub(super) fn has_unmade_disks(&self) -> bool {
        self.is_active(Work::Disks) || self.disks.have_problem()
    }
}

impl Owner {
    fn missing(&self, uid: Uid) -> Vec<disks::MissingDisk> {
        let is_off = self.qemu_pid(uid).is_none();
        let is_wanted = |entry: &&Entry| !entry.system.durable().deleting && entry.runtime.deleted.is_none();
        let Some(entry) = self.entries.get(&uid).filter(is_wanted) else {
            return Vec::new();
        };
        let mut found = entry.disks.found.clone();
        // Volumes of a running guest exist, and no other process can open them. Until the framework has answered, the
        // guest may be running.
        if !is_off || self.units.is_none() {
            found.extend(entry.started.iter().flat_map(|run| run.disks.0.values()).filter_map(disks::key));
        }
        disks::missing(&entry.spec, &entry.made, &found, is_off)
    }

    /// Creates and expands volumes so that the disks match the spec.
    pub(super) fn make_disks(&mut self, uid: Uid) {
        let missing = self.missing(uid);
        let (client, inbox) = (self.client.clone(), self.inbox.clone());
        // The operation that uses the volumes calls this function again when it ends.
        if self.entries.get(&uid).is_none_or(Entry::holds_volumes) {
            return;
        }
        if missing.is_empty() {
            if !self.record_volumes(uid) {
                self.disks_ended(uid, Ok(()));
            }
            return;
        }
        if !self.begin_disks(uid) {
            return;
        }
        self.context.spawn("look for volumes", async move {
            let (missing, result) = match disks::look(&client, Some(uid), &missing).await {
                Ok(looked) => (looked, Ok(())),
                Err(failure) => (missing, Err(failure)),
            };
            // The owner task may have ended.
            drop(inbox.send(Message::DisksSeen { uid, missing, result }).await);
        });
        self.publish_system(uid);
    }

    /// Begins to create disks for the current version of the spec, unless another operation forbids it.
    pub(super) fn begin_disks(&mut self, uid: Uid) -> bool {
        let may_begin = matches!(self.may_begin(uid, Work::Disks, true), Ok(true));
        if let Some(entry) = self.entries.get_mut(&uid).filter(|_entry| may_begin) {
            entry.disks.begin_for(entry.version);
            entry.begin_work(Work::Disks, true, Cancel::Never);
        }
        may_begin
    }

    /// Records the volumes that are about to be created, so that after a crash they are still known to belong to the
    /// system. Then creates them.
    pub(super) fn disks_seen(&mut self, uid: Uid, missing: Vec<disks::MissingDisk>, result: Result<(), Failure>) {
        let (client, inbox) = (self.client.clone(), self.inbox.clone());
        let Some(entry) = self.entries.get_mut(&uid) else { return };
        if entry.disks.version != entry.version {
            // Nothing was created yet, and the spec has changed in the meantime.
            return self.disks_made(uid, Vec::new(), result);
        }
        let seen = result.and_then(|()| {
            for disk in &missing {
                let Some(key) = disks::key(&disk.disk) else { continue };
                if matches!(disk.task, disks::Task::Make | disks::Task::Take | disks::Task::Find)
                    && acp_core_system::seed::first_start::is_boot_disk(&entry.spec, &disk.name, &disk.disk)
                {
                    // A start that waits for the disk has begun already.
                    let is_off = !entry.system.durable().is_on();
                    entry.has_new_boot_disk = is_off && disk.task == disks::Task::Make && disk.disk.snapshot.is_none();
                }
                match disk.task {
                    disks::Task::Find => entry.disks.found.push(key),
                    disks::Task::Make => drop(entry.made.insert(key, None)),
                    disks::Task::Take => drop(entry.made.insert(key, Some(ByteSize(0)))),
                    disks::Task::GoOn | disks::Task::Grow | disks::Task::Fit => {}
                }
            }
            self.store.save(&entry.record(&entry.system))
        });
        if let Err(failure) = seen {
            return self.disks_made(uid, Vec::new(), Err(failure));
        }
        let is_there = |task: disks::Task| matches!(task, disks::Task::Grow | disks::Task::Fit | disks::Task::Take);
        let images = missing.iter().filter(|missing| !is_there(missing.task) && missing.disk.snapshot.is_none());
        let images: images::RequiredImages = images.filter_map(|missing| images::below(&missing.disk)).collect();
        self.context.spawn("make volumes", async move {
            let say = |step: &str, percent: Option<u32>| {
                // If the queue is full, this progress message is skipped.
                drop(inbox.try_send(Message::ImageComes { uid, step: step.to_owned(), percent }));
            };
            let (made, result) = match images::fetch(&client.service("storage"), images, say).await {
                Ok(()) => disks::make(&client, Some(uid), &missing).await,
                Err(failure) => (Vec::new(), Err(failure)),
            };
            // The owner task may have ended.
            drop(inbox.send(Message::DisksMade { uid, made, result }).await);
        });
    }

    /// Reports the progress of fetching an image, in the status and in the job of a start that waits for it.
    pub(super) fn report_image_progress(&mut self, uid: Uid, step: &str, percent: Option<u32>) {
        if let Some(entry) = self.entries.get_mut(&uid) {
            if let Some(job) = entry.job().filter(|_job| !entry.disks.waiting.is_empty()) {
                job.step(step, percent);
            }
            let percent = percent.map(|percent| format!(", {percent} %")).unwrap_or_default();
            entry.disks.coming = format!("{step}{percent}");
            self.publish_system(uid);
        }
    }

    pub(super) fn disks_made(&mut self, uid: Uid, made: disks::CreationResults, result: Result<(), Failure>) {
        let Some(entry) = self.entries.get_mut(&uid) else { return };
        entry.end_work(Work::Disks);
        entry.disks.coming.clear();
        let is_outdated = entry.disks.version != entry.version;
        if !made.is_empty() {
            disks::note(&mut entry.made, made);
            self.save_now(uid);
        }
        if is_outdated || result.is_ok() {
            return self.make_disks(uid);
        }
        self.disks_ended(uid, result);
    }

    /// Reports the result in the system's status and to the steps that wait for the disks.
    fn disks_ended(&mut self, uid: Uid, result: Result<(), Failure>) {
        let Some(entry) = self.entries.get_mut(&uid) else { return };
        if let Err(failure) = &result {
            tracing::warn!(system = %entry.name, %failure, "the disks of a system do not match its spec");
        }
        entry.disks.is_inherited &= result.is_err();
        let is_done =
            entry.disks.is_inherited || result.as_ref().err().is_none_or(|failure| failure.retry == Retry::Never);
        entry.disks.problem = result.as_ref().err().cloned();
        // The limits of a container do not depend on its disks.
        let can_plug = result.is_ok() || (entry.disks.is_inherited && entry.spec.is_container());
        // If the system runs, the changes are hot-plugged, and this version of the spec is complete after that.
        if is_done
            && !(can_plug && self.plug(uid, true))
            && let Some(entry) = self.entries.get_mut(&uid)
        {
            entry.observed = entry.version;
        }
        let Some(entry) = self.entries.get_mut(&uid) else { return };
        let is_floating = entry.spec.floating;
        let mut waiting = std::mem::take(&mut entry.disks.waiting);
        waiting.retain(|(step, attempt)| entry.system.awaits(*step, *attempt));
        for (step, attempt) in waiting {
            match &result {
                Err(failure) if step == Step::OpenVolumes => {
                    self.done(uid, step, attempt, Err(disks::not_open(is_floating, failure.clone())));
                }
                _ => self.perform_step(uid, step, attempt),
            }
        }
        self.publish_system(uid);
        self.begin_waiting(uid);
    }

    /// Returns whether a step must wait for the disks. If so, it is performed later. A start waits in its first step,
    /// which has no deadline, because fetching an image can take long.
    pub(super) fn waits_for_disks(&mut self, uid: Uid, step: Step, attempt: u32) -> bool {
        let opens = matches!(step, Step::TakeLease | Step::OpenVolumes);
        let is_missing = opens && (!self.missing(uid).is_empty() || self.has_unrecorded_volumes(uid));
        let Some(entry) = self.entries.get_mut(&uid) else { return false };
        let is_held = matches!(step, Step::OpenVolumes | Step::DeleteVolumes) && entry.holds_volumes();
        if !is_missing && !is_held {
            return false;
        }
        if let Some(job) = entry.job() {
            job.step("waiting for its disks", None);
        }
        entry.disks.waiting.push((step, attempt));
        self.make_disks(uid);
        true
    }

    /// Tries again to create disks after a temporary failure.
    pub(super) fn make_disks_again(&mut self) {
        let can_help = |failure: &Failure| failure.retry != Retry::Never;
        let entries = self.entries.values().filter(|entry| entry.disks.problem.as_ref().is_some_and(can_help));
        for uid in entries.map(|entry| entry.uid).collect::<Vec<_>>() {
            self.make_disks(uid);
        }
    }
}
