//! Requests of users: tasks, and commands to the machine monitor.

use acp_base::{Code, Failure, Name, Uid};
use acp_core_system::{Input, Task, Verdict, work::Work};
use acp_wire_api::{hypervisor::MoveDiskRequest, jobs::StartedJob, remedy::stop_system};
use acp_wire_model::system::SystemState;

use super::Owner;
use crate::{
    persist::PauseReason,
    service::entry::{Entry, TaskJob},
};

/// A call whose checks are made without its effect.
#[derive(Clone, Debug)]
pub(crate) enum Check {
    /// Start, stop, shutdown or deletion.
    Task(Task),
    /// Reset, pause or resume.
    Button,
    /// Only whether the guest can react to its power button.
    PowerButton,
    /// Only whether other work on the system allows this one.
    Work(Work),
    /// Move of a disk.
    MoveDisk(MoveDiskRequest),
}

impl Owner {
    /// Makes the checks with which a call begins. Returns the ID of the system, and whether the call has an effect.
    pub(super) fn check(&self, name: &Name, check: &Check) -> Result<(Uid, bool), Failure> {
        let entry = self.find(name).ok_or_else(|| self.unknown(name))?;
        let has_effect = match check {
            Check::Task(task) => match entry.system.admit(*task) {
                Verdict::Nothing => false,
                Verdict::Refuse(failure) => return Err(failure),
                Verdict::Wait if entry.suspending_job().is_none() => true,
                Verdict::Wait => entry.check_work((*task).into()).map(|()| true)?,
                Verdict::Begin { .. } => {
                    entry.check_work((*task).into())?;
                    self.check_start(entry.uid, *task).map(|()| true)?
                }
            },
            Check::Button => entry.check_button().map(|()| true)?,
            Check::PowerButton => entry.check_power_button().map(|()| true)?,
            Check::Work(work) => entry.check_work(*work).map(|()| true)?,
            Check::MoveDisk(request) => {
                entry.check_work(Work::MoveDisk)?;
                self.check_disk_move(entry, request)?.is_some()
            }
        };
        Ok((entry.uid, has_effect))
    }

    /// Refuses a task that would start the guest, if that is known to fail.
    fn check_start(&self, uid: Uid, task: Task) -> Result<(), Failure> {
        let deleted = self.entries.get(&uid).and_then(|entry| entry.runtime.deleted.as_ref());
        if let Some(deleted) = deleted.filter(|_| matches!(task, Task::Start | Task::Shutdown { again: true, .. })) {
            return Err(Failure::not_found(format!(
                "system {} is in the recycle bin; see: acpctl trash list",
                deleted.name
            )));
        }
        if task == Task::Start {
            self.refuse_early(uid)?;
        }
        // The restart of a system that is off is a start.
        let starts = |entry: &&Entry| {
            task == Task::Start || (matches!(task, Task::Shutdown { again: true, .. }) && !entry.system.has_guest())
        };
        self.entries.get(&uid).filter(starts).map_or(Ok(()), |entry| self.check_jobs(entry))
    }
    pub(super) fn begin(
        &mut self,
        uid: Uid,
        task: Task,
        by: String,
        cancels: Option<Task>,
    ) -> Result<StartedJob, Failure> {
        self.check_start(uid, task)?;
        let Some(entry) = self.entries.get_mut(&uid) else { return Ok(StartedJob::default()) };
        if let Some(replaced) = cancels {
            let reason = format!("system {} was asked to {} meanwhile", entry.name, verb(task));
            entry.finish(replaced, Err(Failure::new(Code::Cancelled, reason)));
        }
        entry.leftover.finish_job();
        let name = entry.name.clone();
        let job = self.begin_job(uid, &name, task, &by)?;
        let id = job.id();
        self.add_task(uid, TaskJob { task, job, by, listener: None });
        if let Some(entry) = self.entries.get_mut(&uid) {
            entry.work.start_began = (task == Task::Start).then(tokio::time::Instant::now);
        }
        if let Err(failure) = self.try_drive(uid, Input::Begin(task)) {
            if let Some(entry) = self.entries.get_mut(&uid) {
                entry.finish(task, Err(failure.clone()));
            }
            return Err(failure);
        }
        Ok(StartedJob::new(id))
    }

    /// Refuses a start without enough memory at once, without a job. This is possible as soon as the accelerator is
    /// known.
    fn refuse_early(&self, uid: Uid) -> Result<(), Failure> {
        let decided = self.verdict.borrow().as_ref().map(|verdict| verdict.accelerator);
        match (decided, self.entries.get(&uid)) {
            (Some(accelerator), Some(entry)) if entry.limit.is_none() => self.has_room_for(uid, accelerator),
            _ => Ok(()),
        }
    }

    pub(super) fn ask_button(&mut self, name: &Name, pauses: Option<bool>) -> Result<(Uid, bool), Failure> {
        let entry = self.find(name).ok_or_else(|| self.unknown(name))?;
        entry.check_button()?;
        let uid = entry.uid;
        let Some(pauses) = pauses else { return Ok((uid, true)) };
        let still = pauses.then_some(PauseReason::Asked);
        let runs = entry.report.as_ref().is_some_and(|report| report.state == SystemState::Running);
        let is_change = entry.still != still || !(pauses || runs);
        self.set_pause_reason(uid, still);
        Ok((uid, is_change))
    }

    pub(super) fn unknown(&self, name: &Name) -> Failure {
        if self.objects.is_whole() {
            return Failure::not_found(format!(
                "there is no system {:?} on node {}",
                name.as_str(),
                self.context.node()
            ));
        }
        let reason = "is not known to this node, and the cluster database does not answer; try again";
        Failure::unavailable(format!("system {:?} {reason}", name.as_str()))
    }
}

/// Returns the verb for a task, as used in messages.
fn verb(task: Task) -> &'static str {
    task.verb().trim_start_matches("system-")
}

impl Entry {
    /// Checks that the guest can be reset, paused or resumed.
    fn check_button(&self) -> Result<(), Failure> {
        // A guest that has just arrived may not have its lease yet.
        if let Some(work) = [Work::Leave, Work::Come, Work::MoveDisk].into_iter().find(|work| self.is_active(*work)) {
            return Err(self.busy(work));
        }
        self.system.admit_button()
    }

    /// Refuses a virtual machine that a user has paused. Other pauses end by themselves.
    fn check_power_button(&self) -> Result<(), Failure> {
        if self.spec.is_container() || !self.system.has_guest() || self.still != Some(PauseReason::Asked) {
            return Ok(());
        }
        let name = &self.name;
        let text = format!(
            "system {name} is paused and does not react to its power button; first: acpctl system resume {name}; or to cut \
             its power: acpctl system stop {name} --force"
        );
        Err(Failure::precondition(text).with_remedies([stop_system(name)]))
    }
}
