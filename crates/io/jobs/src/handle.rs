//! Handle of a running job.

use acp_base::{Failure, Uid};
use acp_wire_model::job::Job;
use serde_json::Value;
use tokio_util::sync::CancellationToken;

use crate::Jobs;

/// Handle of a running job. Its owner executes the job and ends it with [`JobHandle::finish`].
#[derive(Clone, Debug)]
pub struct JobHandle {
    pub(crate) jobs: Jobs,
    pub(crate) id: Uid,
    pub(crate) cancel: CancellationToken,
}

impl JobHandle {
    /// Returns the ID of the job.
    pub fn id(&self) -> Uid {
        self.id
    }

    /// Returns the current state of the job; `None` if it has ended and was deleted.
    pub fn job(&self) -> Option<Job> {
        self.jobs.get(self.id)
    }

    /// Sets the current step and the progress in percent. They are published but not stored on disk.
    pub fn step(&self, step: &str, percent: Option<u32>) {
        self.jobs.change(self.id, |job| {
            step.clone_into(&mut job.step);
            job.percent = percent.map(|percent| percent.min(100));
        });
    }

    /// Sets the result, which is stored when the job ends.
    pub fn set_result(&self, result: Value) {
        self.jobs.change(self.id, |job| job.result = Some(result));
    }

    /// Sets whether the job can be cancelled from now on.
    pub fn set_cancellable(&self, cancellable: bool) {
        self.jobs.change(self.id, |job| job.cancellable = cancellable);
    }

    /// Stores the data that is needed to resume or revert the job after a restart. It is on disk when this method
    /// returns.
    pub fn detail(&self, detail: &Value) -> Result<(), Failure> {
        self.jobs.store_detail(self.id, detail)
    }

    /// Cancels the job.
    ///
    /// # Errors
    /// `FailedPrecondition` if it has ended or cannot be cancelled at this point.
    pub fn cancel(&self) -> Result<Job, Failure> {
        self.jobs.cancel(self.id)
    }

    /// Returns when the job was cancelled.
    pub async fn cancelled(&self) {
        self.cancel.cancelled().await;
    }

    /// Returns whether the job was cancelled.
    pub fn is_cancelled(&self) -> bool {
        self.cancel.is_cancelled()
    }

    /// Ends the job. The result is on disk when this method returns. An error with the code `Cancelled` marks the job
    /// as cancelled.
    pub fn finish(&self, result: Result<(), Failure>) {
        self.jobs.end(self.id, result);
    }
}
