//! The jobs of the services. A job does its work when somebody waits for it.

use std::{fmt, sync::Arc};

use acp_base::{Code, Failure, Name, Uid};
use acp_io_daemon::new_uid;
use acp_wire_api::{
    Method as _,
    jobs::{Cancel, List, Watch},
};
use acp_wire_model::{
    Kind,
    job::{Job, JobError, JobState},
};
use serde_json::{Value, json};

use super::{Call, Site};

/// Makes the changes of a job, and returns its result.
type Work = Arc<dyn Fn(&mut Site) -> Result<Value, Failure> + Send + Sync>;

#[derive(Clone)]
pub(super) struct ServiceJob {
    node: Name,
    pub(super) job: Job,
    work: Work,
}

impl fmt::Debug for ServiceJob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.job.fmt(f)
    }
}

impl ServiceJob {
    fn is_at(&self, call: &Call) -> bool {
        self.node == call.node && self.job.owner == call.service
    }
}

impl Site {
    /// Lets all jobs of the services run to their end.
    pub fn settle(&mut self) {
        (0..self.jobs.len()).for_each(|index| self.finish_job(index));
    }

    pub(super) fn answer_jobs(&mut self, call: &Call) -> Result<Value, Failure> {
        match call.method.as_str() {
            List::NAME => {
                let own = self.jobs.iter().filter(|one| one.is_at(call)).map(|one| &one.job);
                Ok(json!({ "jobs": Vec::from_iter(own) }))
            }
            Watch::NAME => {
                let index = self.job_index(call, call.request::<Watch>()?.id)?;
                self.finish_job(index);
                Ok(json!({ "job": self.jobs[index].job }))
            }
            Cancel::NAME => {
                let index = self.job_index(call, call.request::<Cancel>()?.id)?;
                if self.jobs[index].job.state.is_final() {
                    return Err(Failure::precondition("the job has already ended"));
                }
                self.end_job(index, Err(Failure::new(Code::Cancelled, "the job was cancelled")));
                Ok(json!({ "job": self.jobs[index].job }))
            }
            _ => Err(self.unknown(call)),
        }
    }

    /// Starts a job, and returns the reply. A job that works on the same object refuses the call, and ends soon afterwards.
    pub(super) fn start_job(
        &mut self,
        call: &Call,
        verb: &str,
        (object_kind, object_name): (Kind, String),
        work: impl Fn(&mut Self) -> Result<Value, Failure> + Send + Sync + 'static,
    ) -> Result<Value, Failure> {
        let is_busy = |one: &ServiceJob| one.job.object_name == object_name && !one.job.state.is_final();
        if let Some(index) = self.jobs.iter().position(|one| one.is_at(call) && is_busy(one)) {
            self.finish_job(index);
            return Err(Failure::new(Code::Conflict, format!("another job is working on {object_name}")));
        }
        let id = new_uid();
        let job = Job {
            id,
            verb: verb.to_owned(),
            owner: call.service.clone(),
            object_kind,
            object_name,
            state: JobState::Running,
            step: String::new(),
            percent: None,
            cancellable: true,
            started_ms: self.next_ms(),
            ended_ms: None,
            error: None,
            request_id: Some(call.request_id.clone()),
            actor: None,
            steps: Vec::new(),
            result: None,
        };
        self.jobs.push(ServiceJob { node: call.node.clone(), job, work: Arc::new(work) });
        Ok(json!({ "job": id }))
    }

    fn job_index(&self, call: &Call, id: Uid) -> Result<usize, Failure> {
        let found = self.jobs.iter().position(|one| one.is_at(call) && one.job.id == id);
        found.ok_or_else(|| Failure::not_found(format!("there is no job {id}")))
    }

    fn finish_job(&mut self, index: usize) {
        if !self.jobs[index].job.state.is_final() {
            let result = Arc::clone(&self.jobs[index].work)(self);
            self.end_job(index, result);
        }
    }

    fn end_job(&mut self, index: usize, result: Result<Value, Failure>) {
        let job = &mut self.jobs[index].job;
        job.state = match &result {
            Ok(_result) => JobState::Succeeded,
            Err(failure) if failure.code == Code::Cancelled => JobState::Cancelled,
            Err(_failure) => JobState::Failed,
        };
        job.error = result.as_ref().err().map(JobError::from);
        job.result = result.ok();
    }
}
