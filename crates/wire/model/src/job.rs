//! A job: a long operation on one node that continues after a restart.

use acp_base::{Failure, Uid};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::{Kind, system::PowerIntent};

/// Name of the migration operation in `JobStatus`.
pub const SYSTEM_MOVE: &str = "system-move";

/// Verb of the job that moves a disk of a system to another pool.
pub const DISK_MOVE: &str = "system-disk-move";

/// Beginning of the request ID of a procedure's calls.
const PROCEDURE_REQUEST: &str = "job-";

/// Returns the request ID that the calls of a procedure carry.
pub fn procedure_request_id(job: Uid) -> String {
    format!("{PROCEDURE_REQUEST}{job}")
}

/// Returns the job of the procedure whose calls carry this request ID.
pub fn procedure_of(request_id: &str) -> Option<Uid> {
    request_id.strip_prefix(PROCEDURE_REQUEST)?.parse().ok()
}

/// A request to start or to stop a system.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PowerRequest {
    /// ID of the request. The calls of a job carry the ID of the job, or of the request that has started it.
    pub request_id: String,
    /// Whether the system was to run afterwards.
    pub intent: PowerIntent,
}

/// State of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum JobState {
    /// Running.
    Running,
    /// Waiting for an operator, because it has lost its rights or cannot undo a step. The error says what to do.
    Paused,
    /// Successful.
    Succeeded,
    /// Failed. All its changes are undone unless the error says otherwise.
    Failed,
    /// Cancelled by a user.
    Cancelled,
}

impl JobState {
    /// Whether the job has ended.
    pub const fn is_final(self) -> bool {
        !matches!(self, Self::Running | Self::Paused)
    }
}

/// Status of a job. The object's name is the id of the job.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Job {
    /// Id of the job.
    pub id: Uid,
    /// Its operation as `<kind>-<verb>`, for example `system-start`.
    pub verb: String,
    /// The service that executes it.
    pub owner: String,
    /// Kind of the object that it works on.
    pub object_kind: Kind,
    /// Name of the object.
    pub object_name: String,
    /// State of the job.
    pub state: JobState,
    /// Current step, in a few words.
    #[serde(default)]
    pub step: String,
    /// Progress, 0 to 100; absent: unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub percent: Option<u32>,
    /// Whether you can cancel it now.
    #[serde(default)]
    pub cancellable: bool,
    /// Start time in milliseconds since the Unix epoch.
    pub started_ms: u64,
    /// End time in milliseconds since the Unix epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_ms: Option<u64>,
    /// Error of a failed or paused job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<JobError>,
    /// ID of the request that has started it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request_id: Option<String>,
    /// Of a procedure: the caller whose rights it has, like `user ops`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub actor: Option<String>,
    /// Of a procedure: its steps in their order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub steps: Vec<JobStep>,
    /// Of a procedure: the outputs of its steps, with a sentence in `summary`. Lists of jobs leave it out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<Object>))]
    pub result: Option<serde_json::Value>,
}

/// A step of a procedure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct JobStep {
    /// Name of the step, like `set image`.
    pub name: String,
    /// State of the step.
    pub state: StepState,
}

/// State of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum StepState {
    /// Not started.
    Pending,
    /// Started. A restart repeats it.
    Running,
    /// Done.
    Done,
    /// Failed or cancelled. The job has the error.
    Failed,
    /// Done, and undone afterwards.
    Undone,
}

/// Error of a job: an [`acp_base::Failure`] in JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct JobError {
    /// Error code, as in `acp.error.<code>`.
    pub code: String,
    /// Message: what failed, why, and what to do.
    pub message: String,
}

impl From<&Failure> for JobError {
    fn from(failure: &Failure) -> Self {
        Self { code: failure.code.name().to_owned(), message: failure.message.clone() }
    }
}

impl JobError {
    /// Converts it back to a failure. An unknown code becomes an internal error.
    pub fn to_failure(&self) -> Failure {
        let code = acp_base::Code::from_name(&self.code).unwrap_or(acp_base::Code::Internal);
        Failure::new(code, self.message.clone())
    }
}
