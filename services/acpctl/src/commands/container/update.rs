//! `acpctl system update`: starts one job for each container, in the start order.

use acp_wire_api::orchestrator::ORCHESTRATOR;
use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
};

use acp_base::{Failure, Name};
use acp_wire_api::orchestrator::{UpdateSystem, UpdateSystemRequest};
use acp_wire_model::{
    Kind,
    container::DependencyCondition,
    system::{SystemSpec, SystemState, SystemStatus},
};
use serde_json::json;

use super::spec_of;
use crate::{
    args::UpdateArgs,
    commands::{conditions_on, in_turn, procedure},
    session::Session,
};

pub(crate) async fn run(session: &mut Session, args: UpdateArgs) -> Result<u8, Failure> {
    let mut names = args.names.clone();
    if names.is_empty() {
        let mut systems = session.list(Kind::System, conditions_on(Kind::System, &args.conditions)?).await?;
        systems.retain(|system| system.spec["type"] == "container");
        systems.sort_by_key(|system| system.spec["start_order"].as_u64());
        names.extend(systems.iter().filter_map(|system| system.name.parse().ok()));
    }
    if names.is_empty() {
        return Err(Failure::not_found("no container matches --where; see: acpctl system list"));
    }

    if args.wait.no_wait && names.len() > 1 {
        return Err(Failure::invalid("--no-wait takes one container, because each update waits for the one before it"));
    }
    // New images by the old ones, so that each tag is fetched once.
    let (fetched, failed) = (RefCell::new(BTreeMap::<Option<Name>, String>::new()), RefCell::new(BTreeSet::new()));
    let jobs = awaited_jobs(session, &names).await;
    let each = async |session: &mut Session, name: &Name| {
        if !session.is_plan() {
            failed.borrow_mut().insert(name.clone());
        }
        let (spec, _is_on) = look(session, name).await?;
        if let Some(job) = jobs_of(&spec).find(|job| !args.rollback && failed.borrow().contains(*job)) {
            return Err(Failure::precondition(format!(
                "it is not updated, because the update of its job {job} has failed"
            )));
        }
        let old = spec.image().cloned();
        let image = fetched.borrow().get(&old).cloned().filter(|_| !args.rollback).or_else(|| args.image.clone());
        let (rollback, complete, timeout_ms) = (args.rollback, jobs.contains(name), session.timeout_ms());
        let request = UpdateSystemRequest { name: name.clone(), image, rollback, complete, timeout_ms };
        let home = session.home_of(name).await;
        if rollback && !session.is_plan() {
            let plan = home.service(ORCHESTRATOR)?.plan::<UpdateSystem>(request.clone()).await?;
            let sentences: Vec<String> = plan.warnings.into_iter().chain(plan.effects).collect();
            session.confirm(&format!("roll back {name}: {}", sentences.join("; ")))?;
        }
        let Some(job) = procedure::perform::<UpdateSystem>(session, &home, request, args.wait).await? else {
            return Ok(crate::DONE);
        };
        failed.borrow_mut().remove(name);
        let image = procedure::output(&job, "image");
        fetched.borrow_mut().extend(image.as_str().map(|image| (old, image.to_owned())));
        session.out.done(procedure::summary(&job), &json!({ "name": name, "image": image }))?;
        Ok(crate::DONE)
    };
    in_turn(session, Kind::System, &names, each).await
}

/// Returns the spec of a container, and whether it runs.
async fn look(session: &Session, name: &Name) -> Result<(SystemSpec, bool), Failure> {
    let system = session.home_of(name).await.systems().get(name).await?;
    let state = system.status_as::<SystemStatus>().map(|status| status.state);
    Ok((spec_of(&system)?, matches!(state, Some(SystemState::Starting | SystemState::Running | SystemState::Paused))))
}

/// Lists the jobs that have to complete before a container starts.
fn jobs_of(spec: &SystemSpec) -> impl Iterator<Item = &Name> {
    let all = spec.container.depends_on.0.iter();
    all.filter(|(_name, wanted)| wanted.condition == DependencyCondition::Completed).map(|(name, _wanted)| name)
}

/// Returns the jobs that the running ones of these containers depend on, also through other containers. The update of a
/// container that cannot be read reports that.
async fn awaited_jobs(session: &Session, names: &[Name]) -> BTreeSet<Name> {
    let mut jobs = BTreeSet::new();
    // Dependent containers come last in the start order.
    for name in names.iter().rev() {
        if let Ok((spec, is_on)) = look(session, name).await
            && (is_on || jobs.contains(name))
        {
            jobs.extend(jobs_of(&spec).cloned());
        }
    }
    jobs
}
