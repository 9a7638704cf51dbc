//! Tells the hypervisors which systems a failed job should have left running.
//!
//! A hypervisor stores that with the system until it runs or a user stops it. So `health` also finds the systems that the
//! job has never touched, and finds them after the job has been deleted.

use std::time::Duration;

use acp_base::{Failure, Name, Uid};
use acp_client::Connection;
use acp_wire_api::hypervisor::StartSystem;
use acp_wire_model::{
    Object,
    job::{Job, procedure_of},
    system::SystemStatus,
};
use futures_util::future::join_all;
use serde::Deserialize;
use serde_json::Value;

use crate::{
    calls::{HYPERVISOR, to_name},
    procedures::{batch::BatchStep, recover_pool::steps::PoolStep, stack::StackStep},
    steps::Step,
};

/// Time limit of a call. The end of the job waits for these calls, and a node may be lost.
pub(crate) const CALL_LIMIT: Duration = Duration::from_secs(5);

/// Verbs of the jobs that are meant to leave their systems off.
const STOPPING_VERBS: [&str; 2] = ["stack-down", "stack-stop"];

/// The part of a job's stored data that lists its steps.
#[derive(Debug, Deserialize)]
struct StoredSteps {
    steps: Vec<Step>,
}

/// Returns the systems that a job is to start, given its stored data.
pub(crate) fn to_start(detail: &Value) -> Vec<Name> {
    let steps = StoredSteps::deserialize(detail).map(|stored| stored.steps).unwrap_or_default();
    steps.iter().flat_map(started_by).collect()
}

fn started_by(step: &Step) -> Vec<Name> {
    match step {
        Step::Stack(StackStep::Start(containers)) => containers.names().cloned().collect(),
        Step::Batch(BatchStep::Start(names)) => names.clone(),
        Step::Recover(recovery) if recovery.row.start => vec![recovery.row.name.clone()],
        Step::RecoverPool(PoolStep::Start(user)) => vec![user.name.clone()],
        Step::RestoreRest(rest) => Vec::from_iter(rest.started().cloned()),
        _ => Vec::new(),
    }
}

/// Returns whether a job was to start this system, or has stopped it only for its work.
fn should_run(system: &Object, job: Uid, to_start: &[Name]) -> bool {
    let last_request = system.status_as::<SystemStatus>().and_then(|status| status.last_request);
    to_start.iter().any(|name| name.as_str() == system.name)
        || last_request.is_some_and(|request| procedure_of(&request.request_id) == Some(job))
}

/// Plans the start of each system that should run. `acp` must carry the request ID of the job.
pub(crate) async fn report(acp: &Connection, job: &Job, to_start: &[Name]) -> Result<(), Failure> {
    if STOPPING_VERBS.contains(&job.verb.as_str()) {
        return Ok(());
    }
    let plan_start = async |system: &Object| {
        let name = to_name(&system.name)?;
        acp.at_system(&name).await?.service(HYPERVISOR)?.plan::<StartSystem>(name.clone().into()).await
    };
    let systems = acp.systems().list().await?;
    // The hypervisor also takes note of a start that it would refuse. A node that does not answer is a problem itself.
    join_all(systems.iter().filter(|system| should_run(system, job.id, to_start)).map(plan_start)).await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_job_is_to_start_the_systems_of_all_its_steps_that_start() {
        let containers = |name: &str| json!({"groups": [[[name, Uid::from_u128(1)]]], "timeout_ms": null});
        let steps = json!([
            {"stack": {"stop": containers("old")}}, {"stack": {"start": containers("web")}}, {"batch": {"start": ["db"]}},
            {"recover_pool": {"start": {"system": Uid::from_u128(2), "name": "vm", "node": "n1", "shares": []}}},
        ]);
        let names = to_start(&json!({"version": 1, "position": 0, "steps": steps}));
        assert_eq!(names.iter().map(Name::as_str).collect::<Vec<_>>(), ["web", "db", "vm"]);
    }
}
