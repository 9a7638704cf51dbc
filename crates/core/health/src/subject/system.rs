//! The facts about systems and jobs that the rules about outages and placement groups need.

use acp_base::{Name, Uid};
use acp_wire_model::{
    Kind, Object,
    job::{Job, JobState, PowerRequest},
    notes::Notes,
    repository::{LOST_COPY, LOST_RESERVE},
    system::{ExitReason, Phase, PowerIntent, SystemSpec, SystemState, SystemStatus},
};

/// Power state and placement groups of a system.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct SystemFacts {
    /// Whether it can serve requests: it runs, and the health check of a container passes.
    pub(crate) is_ready: bool,
    /// The request that has left it off, if it is off and has not completed its work.
    pub(crate) off_after: Option<PowerRequest>,
    /// Why the start that this request asked for has failed, if it has.
    pub(crate) start_failure: Option<String>,
    /// The update that has closed it to clients, and its present image.
    pub(crate) closed_by: Option<(Uid, Name)>,
    pub(crate) anti_affinity: Option<Name>,
    pub(crate) affinity: Option<Name>,
    /// Whether it had two copies before its restore, and has only one.
    pub(crate) lacks_copy: bool,
    /// Disks that were reserved before its restore, and are not.
    pub(crate) unreserved: Vec<Name>,
}

impl SystemFacts {
    /// Returns `None` for other objects, for deleted systems, and for systems that no node reports.
    pub(crate) fn of(object: &Object) -> Option<Self> {
        if object.kind != Kind::System || object.runtime.deleted.is_some() {
            return None;
        }
        let (spec, status) = (object.spec_as::<SystemSpec>().ok()?, object.status_as::<SystemStatus>()?);
        let is_off = status.intent == PowerIntent::Off && status.phase != Some(Phase::Completed);
        let off_after = status.last_request.filter(|_request| is_off);
        let was_to_start = off_after.as_ref().is_some_and(|request| request.intent == PowerIntent::On);
        let tags = Notes::of(&object.spec).tags.0;
        let tag = |wanted: &str| tags.iter().find(|(tag, _value)| tag.as_str() == wanted).map(|(_tag, value)| value);
        let was_reserved =
            |disk: &Name| tag(LOST_RESERVE).is_some_and(|all| all.split(',').any(|one| one == disk.as_str()));
        let unreserved = spec.disks.0.iter().filter(|(name, disk)| !disk.reserve && was_reserved(name));
        Some(Self {
            lacks_copy: tag(LOST_COPY).is_some() && !spec.wants_mirror(),
            unreserved: unreserved.map(|(name, _disk)| name.clone()).collect(),
            is_ready: status.state == SystemState::Running
                && (!spec.is_container() || status.phase == Some(Phase::Ready)),
            off_after,
            start_failure: (was_to_start && status.exit == Some(ExitReason::StartFailed)).then_some(status.reason),
            closed_by: object.runtime.trial.as_ref().map(|trial| trial.job).zip(spec.image().cloned()),
            anti_affinity: spec.placement.anti_affinity,
            affinity: spec.placement.affinity,
        })
    }
}

/// A job that has failed or was cancelled.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct FailedJob {
    pub(crate) verb: String,
    pub(crate) object_name: String,
    pub(crate) request_id: Option<String>,
    pub(crate) ended_ms: Option<u64>,
}

impl FailedJob {
    /// Returns `None` for other objects and other jobs.
    pub(crate) fn of(object: &Object) -> Option<Self> {
        let job: Job = Some(object).filter(|object| object.kind == Kind::Job)?.status_as()?;
        let Job { state, verb, object_name, request_id, ended_ms, .. } = job;
        matches!(state, JobState::Failed | JobState::Cancelled).then_some(Self {
            verb,
            object_name,
            request_id,
            ended_ms,
        })
    }
}
