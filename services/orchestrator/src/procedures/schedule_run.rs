//! Runs a schedule on all nodes at once, and waits for each of them.

use acp_base::{Failure, Name, Retry};
use acp_client::{Connection, conditions};
use acp_wire_api::{
    backup::{RunScheduleHere, RunScheduleRequest},
    plan::Plan,
};
use acp_wire_model::{Kind, schedule::ScheduleSpec};
use serde::{Deserialize, Serialize};

use super::Procedure;
use crate::{
    calls::{StepCalls, to_name},
    steps::Step,
};

const BACKUP: &str = "backup";

pub(crate) async fn prepare(acp: Connection, request: RunScheduleRequest) -> Result<Procedure, Failure> {
    let (name, objects) = (request.name.to_string(), acp.objects());
    let spec: ScheduleSpec =
        objects.get(Kind::Schedule, &name).await?.spec_as().map_err(|error| Failure::internal(error.to_string()))?;
    if spec.takes_snapshots() {
        return Err(Failure::invalid(format!(
            "schedule {name} takes snapshots; for one now: acpctl snapshot create SYSTEM NAME"
        )));
    } else if request.test && spec.backup.is_none() {
        return Err(Failure::invalid("test: only backups are tested"));
    }
    let systems = objects.list(Kind::System, conditions(Kind::System, &spec.filter())?).await?;
    let repository =
        if let Some(name) = &spec.backup { Some(objects.get(Kind::Repository, name.as_str()).await?) } else { None };
    let (offline, mut nodes) = (acp.nodes().offline().await, Vec::new());
    for node in objects.list(Kind::Node, Vec::new()).await?.iter().filter(|node| !node.runtime.is_witness) {
        let node = to_name(&node.name)?;
        let has_it = |nodes: &Vec<serde_json::Value>| nodes.iter().any(|one| one == node.as_str());
        let has_repository =
            repository.as_ref().is_some_and(|repository| repository.spec["nodes"].as_array().is_none_or(has_it));
        if systems.iter().any(|system| system.spec["node"] == node.as_str())
            || (has_repository && !offline.contains(&node))
        {
            nodes.push(node);
        }
    }
    if nodes.is_empty() {
        return Err(Failure::precondition(format!("schedule {name} matches no system")));
    }
    let plan = Plan {
        effects: nodes.iter().map(|node| format!("schedule {name} runs on {node}")).collect(),
        ..Plan::default()
    };
    let steps = vec![Step::RunSchedule(ScheduleRun { request, nodes })];
    Ok(Procedure {
        verb: "schedule-run",
        object: (Kind::Schedule, name),
        objects: Vec::new(),
        steps,
        undone: None,
        plan,
    })
}

/// A run of a schedule.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ScheduleRun {
    request: RunScheduleRequest,
    nodes: Vec<Name>,
}

impl ScheduleRun {
    pub(crate) async fn run(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        let (mut started, mut done, mut failed) = (Vec::new(), std::collections::BTreeSet::new(), Vec::new());
        let name = self.request.name.as_str();
        for node in &self.nodes {
            let (there, request) = (calls.acp.on(Some(node)), self.request.clone());
            started.push((node, calls.start_child_for::<RunScheduleHere>(&there, BACKUP, name, request).await));
        }
        for (node, job) in started {
            let ended = async { calls.follow(&calls.acp.on(Some(node)), BACKUP, job?).await }.await;
            let parts = ended.iter().filter_map(|job| job.result.as_ref()?["done"].as_array()).flatten();
            done.extend(parts.filter_map(|part| part.as_str().map(str::to_owned)));
            match ended.and_then(|job| crate::calls::result_of(&job)) {
                Err(failure) if failure.code == acp_base::Code::Cancelled => return Err(failure),
                result => failed.extend(result.err().map(|failure| format!("{node}: {}", failure.message))),
            }
        }
        if done.is_empty() && failed.is_empty() {
            failed.push(format!("it has nothing to copy; for the reason: acpctl schedule show {name}"));
        }
        let done = Vec::from_iter(done).join(", ");
        calls.summarize(format!("schedule {name} has run: {done}"));
        let rest = if done.is_empty() { done } else { format!("\nthese parts are done: {done}") };
        let text = || format!("schedule {name} has failed:\n  {}{rest}", failed.join("\n  "));
        if failed.is_empty() { Ok(()) } else { Err(Failure { retry: Retry::Never, ..Failure::precondition(text()) }) }
    }

    /// Cancels the jobs of the nodes that answer. The backups that are complete stay.
    pub(crate) async fn cancel(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        for there in self.nodes.iter().map(|node| calls.acp.on(Some(node))) {
            if let Ok(Some(job)) = calls.child_for(&there, BACKUP, self.request.name.as_str()).await {
                calls.cancel(&there, &job).await?;
            }
        }
        Ok(())
    }
}
