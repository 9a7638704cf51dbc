//! Requests of users: tasks, and commands to the machine monitor.

use acp_base::{Code, Failure, Name, Uid};
use acp_core_system::{Input, Task, work::Work};
use acp_wire_api::jobs::StartedJob;
use acp_wire_model::system::SystemState;

use super::Owner;
use crate::{
    persist::PauseReason,
    service::entry::{Entry, TaskJob},
};

impl Owner {
    pub(super) fn begin(
        &mut self,
        uid: Uid,
        task: Task,
        by: String,
        cancels: Option<Task>,
    ) -> Result<StartedJob, Failure> {
        if task == Task::Start {
            self.refuse_early(uid)?;
        }
        // The restart of a system that is off is a start.
        let starts = |entry: &&Entry| {
            task == Task::Start || (matches!(task, Task::Shutdown { again: true, .. }) && !entry.system.has_guest())
        };
        self.entries.get(&uid).filter(starts).map_or(Ok(()), |entry| self.check_jobs(entry))?;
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
        // A guest that has just arrived may not have its lease yet.
        if let Some(work) = [Work::Leave, Work::Come, Work::MoveDisk].into_iter().find(|work| entry.is_active(*work)) {
            return Err(entry.busy(work));
        }
        entry.system.admit_button()?;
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
