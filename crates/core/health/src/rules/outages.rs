//! Work that is not done although no service complains: an ingress without a ready system, and systems that a job has left
//! off, closed to clients, or without their last writes.

use std::collections::BTreeMap;

use acp_base::{Name, Risk, Uid};
use acp_core_system::update::is_of_failed_update;
use acp_wire_api::{orchestrator::UpdateSystem, remedy::Request, storage::DeleteSnapshot};
use acp_wire_model::{Kind, job::procedure_of, system::PowerIntent};
use serde_json::json;

use super::{Finding, Rule, RuleInput, backups::finding, is_online, rule};
use crate::{Subject, remedy, subject::FailedJob};

/// No system of an ingress is ready. The hold time is longer than a usual restart.
const UNSERVED: Rule = rule("unserved", 30, [5, 40]);

/// A failed job has left a system off. The hold time lets the user who has seen the failure start it.
const LEFT_OFF: Rule = rule("left-off", 30, [5, 40]);

/// An update keeps clients from a container. The hold time is longer than a usual trial.
const CLOSED: Rule = rule("closed", 600, [5, 40]);

/// A failed update has reverted writes of a container that could connect to other systems.
const UNDONE_WRITES: Rule = rule("undone-writes", 0, [2, 10]);

/// Verbs of the jobs that are meant to leave their systems off.
const STOPPING_VERBS: [&str; 2] = ["stack-down", "stack-stop"];

/// Maximum number of systems that a text names.
const NAMED_MAX: usize = 5;

impl Rule {
    /// Returns whether the problem is an outage, which the summary mentions before the hold time is over.
    pub(crate) fn is_outage(&self) -> bool {
        [UNSERVED, LEFT_OFF].contains(self)
    }
}

pub(super) fn unserved(known: &RuleInput<'_>) -> Vec<Finding> {
    let of_kind = |kind| known.subjects.values().filter(move |subject| subject.kind == kind);
    let systems: BTreeMap<&str, &Subject> = of_kind(Kind::System).map(|one| (one.name.as_str(), one)).collect();
    // The status of a system on a node that is offline is outdated.
    let is_away = |home: &Name| known.nodes.iter().any(|node| node.node.name == *home && !is_online(node));
    let is_ready = |system: &&Subject| {
        system.system.as_ref().is_some_and(|facts| facts.is_ready) && !system.home.as_ref().is_some_and(is_away)
    };
    let unserved = of_kind(Kind::Ingress).filter_map(|ingress| {
        let names: Vec<&Name> =
            ingress.needs.iter().filter(|(kind, _name)| *kind == Kind::System).map(|(_kind, name)| name).collect();
        let own: Vec<&Subject> = names.iter().filter_map(|name| systems.get(name.as_str()).copied()).collect();
        let first = own.first().filter(|_first| !own.iter().any(is_ready))?;
        let remedy = match own.iter().find(|system| !system.is_on) {
            Some(off) => remedy::start_system(&off.name.parse().ok()?),
            None => remedy::system_log(&first.name),
        };
        let text = format!(
            "it serves no requests, because none of its systems is ready: {}",
            acp_base::listed(&names, NAMED_MAX)
        );
        // A problem of that system or of its node is the cause.
        let mut found = Finding { node: first.home.clone(), remedy: vec![remedy], ..finding(UNSERVED, ingress, text) };
        found.lies_on.extend(first.home.iter().map(|node| (Kind::Node, node.to_string())));
        found.lies_on.push((Kind::System, first.name.clone()));
        Some(found)
    });
    unserved.collect()
}

pub(super) fn left_off(known: &RuleInput<'_>) -> impl Iterator<Item = Finding> {
    // A system with a complaint is a problem already.
    known.subjects.values().filter(|system| system.complaints.is_empty()).filter_map(|system| {
        let facts = system.system.as_ref()?;
        let request = facts.off_after.as_ref()?;
        let (text, since_ms) = match (failed_job(known, &request.request_id), &facts.start_failure) {
            (Some((id, job)), _) => {
                let FailedJob { verb, object_name, .. } = job;
                (format!("it is off, because {verb} {object_name} has failed; its job is {id}"), job.ended_ms)
            }
            (None, Some(reason)) => (format!("it is off, because its start has failed: {reason}"), None),
            (None, None) => {
                // A procedure that runs or is paused is a subject. Any other one will not start the system any more.
                let is_over = |id: &Uid| request.intent == PowerIntent::On && !known.subjects.contains_key(id);
                let id = procedure_of(&request.request_id).filter(is_over)?;
                (format!("it is off, because job {id} has ended without starting it"), None)
            }
        };
        let name = system.name.parse().ok()?;
        let remedy = vec![remedy::start_system(&name), remedy::keep_off(&name)];
        Some(Finding { since_ms, remedy, ..finding(LEFT_OFF, system, text) })
    })
}

pub(super) fn closed(known: &RuleInput<'_>) -> impl Iterator<Item = Finding> {
    known.subjects.values().filter_map(|system| {
        let (name, (job, image)) = (&system.name, system.system.as_ref()?.closed_by.as_ref()?);
        // An update to its own image only opens it, and is refused while the other job has it.
        let request = Request::with_inputs::<UpdateSystem>(&json!({ "name": name, "image": image }), &[]);
        let open = request.with_command(format!("system update {name} --image {image}")).remedy("Open", Risk::Safe);
        let text = format!("clients cannot connect to it, because its update has not finished; its job is {job}");
        Some(Finding { remedy: vec![open], ..finding(CLOSED, system, text) })
    })
}

pub(super) fn undone_writes(known: &RuleInput<'_>) -> impl Iterator<Item = Finding> {
    known.subjects.values().filter(|subject| subject.kind == Kind::Snapshot).filter_map(|subject| {
        let (system, snapshot) = subject.name.split_once('/').filter(|(_system, own)| is_of_failed_update(own))?;
        let request = Request::with_inputs::<DeleteSnapshot>(&json!({ "system": system, "snapshot": snapshot }), &[]);
        let delete = request.with_command(format!("snapshot delete {}", subject.name));
        let text = format!(
            "a failed update has reverted the disks of {system}, which could connect to other systems meanwhile; what it has \
             taken from them, like the jobs of a queue, is only in this snapshot, which expires after 7 days; copy what you \
             need from a clone, then delete it"
        );
        let remedy = vec![delete.remedy("Delete snapshot", Risk::Destructive)];
        Some(Finding { remedy, ..finding(UNDONE_WRITES, subject, text) })
    })
}

/// Finds the failed job that has made a request, unless that job was meant to stop systems.
fn failed_job<'a>(known: &RuleInput<'a>, request_id: &str) -> Option<(Uid, &'a FailedJob)> {
    let with_id = |job: &'a Subject| Some((job.uid, job.failed_job.as_deref()?));
    let found = match procedure_of(request_id) {
        Some(procedure) => known.subjects.get(&procedure).and_then(with_id),
        None => {
            known.subjects.values().filter_map(with_id).find(|(_id, job)| job.request_id.as_deref() == Some(request_id))
        }
    };
    found.filter(|(_id, job)| !STOPPING_VERBS.contains(&job.verb.as_str()))
}
