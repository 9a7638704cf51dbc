//! Jobs of the backup service. All other jobs continue as they are.

use acp_base::{Code, Failure, Uid};
use acp_wire_model::job::{Job, JobError, JobState};
use serde::Deserialize as _;
use serde_json::json;

use super::{Host, Record};

/// Cancels a running job that format 2 cannot continue. Its error tells the user why.
pub(super) fn convert(record: &mut Record, host: Host<'_>) -> Result<(), String> {
    let job = record.get("job").and_then(|job| Job::deserialize(job).ok());
    let Some(job) = job.filter(|job| job.state == JobState::Running) else { return Ok(()) };
    let schedule = record.get("detail").and_then(|detail| detail["schedule"].as_str());
    let remedy = match job.verb.as_str() {
        // Format 1 did not continue an import either. The orchestrator runs them now.
        "import" => "unless the system exists, upload the file and start the import again",
        // The job has the ID of its schedule, but now needs the name. A schedule is due until its backup exists.
        "backup-create" if schedule.is_some_and(|id| id.parse::<Uid>().is_ok()) => "its schedule starts it again",
        _ => return Ok(()),
    };
    let failure = Failure::new(Code::Cancelled, format!("the upgrade of this node has interrupted the job: {remedy}"));
    let (ended_ms, error) = (Some(host.now_ms), Some(JobError::from(&failure)));
    let ended = Job { state: JobState::Cancelled, cancellable: false, ended_ms, error, ..job };
    record.insert("job".to_owned(), json!(ended));
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::{
        super::tests::{HOST, converted},
        *,
    };

    #[test]
    fn only_running_imports_and_scheduled_backups_are_cancelled() {
        let id = Uid::from_u128(7);
        let state = |verb: &str, state: &str, detail: Value| {
            let job = json!({
                "id": id, "verb": verb, "owner": "backup", "object_kind": "system", "object_name": "web",
                "state": state, "started_ms": 1,
            });
            let new = converted("backup/jobs/a.json", &json!({"job": job, "detail": detail}), HOST).expect("format 1");
            Job::deserialize(&new["job"]).expect("a job").state
        };
        assert_eq!(state("import", "running", json!(id)), JobState::Cancelled);
        assert_eq!(state("import", "succeeded", json!(id)), JobState::Succeeded);
        assert_eq!(state("backup-create", "running", json!({"schedule": id})), JobState::Cancelled);
        assert_eq!(state("backup-create", "running", json!({"schedule": null})), JobState::Running);
        assert_eq!(state("backup-restore", "running", json!({})), JobState::Running);
    }
}
