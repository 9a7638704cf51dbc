//! `acp.jobs`: jobs of the service that replies.

use acp_base::Uid;
use acp_wire_model::job::Job;
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::Empty;

interface! {
    /// Jobs of the service that replies. All jobs of the cluster are also objects of kind `job`.
    "acp.jobs";
    /// Returns all jobs that the service remembers, oldest first.
    Once List(Empty) -> ListReply, Read, [], rows;
    /// Returns one job.
    Once Get(JobRequest) -> JobReply, Read, [], job id => GET getJob "/jobs/{uid}";
    /// Sends the job now and after each change, until it has ended.
    Stream Watch(JobRequest) -> JobReply, Read, ["node"], job id;
    /// Cancels a job. Replies immediately. The job undoes its changes.
    Once Cancel(JobRequest) -> JobReply, Operate, ["hypervisor"], job id => POST cancelJob "/jobs/{uid}/cancel" "job cancel";
}

/// See [`List`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct ListReply {
    /// Oldest first.
    pub jobs: Vec<Job>,
}

/// A job by its id.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct JobRequest {
    /// Its id.
    pub id: Uid,
}

/// Current state of a job.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct JobReply {
    /// The job.
    pub job: Job,
}

/// Reply of a method that starts a job.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct StartedJob {
    /// Id of the job; absent if nothing is left to do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<Uid>,
    /// Differences from the request, as sentences.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

impl StartedJob {
    /// Creates the reply for this job, without notes.
    pub fn new(job: impl Into<Option<Uid>>) -> Self {
        Self { job: job.into(), notes: Vec::new() }
    }
}
