//! Updates all containers of a stack together. Their snapshots are taken while all of them are stopped.

use std::collections::BTreeMap;

use acp_base::{Code, Failure, Name};
use acp_client::Connection;
use acp_core_storage::{Reference, image_pool};
use acp_core_system::update::Target;
use acp_io_jobs::steps::Flow;
use acp_io_rpc::Client;
use acp_wire_api::{orchestrator::stack::UpdateStackRequest, plan::Plan};
use acp_wire_model::Kind;
use serde::{Deserialize, Serialize};

use super::{Containers, Stack, StackStep, ends_step};
use crate::{
    calls::{StepCalls, System},
    procedures::{
        Procedure,
        launch::Fetch,
        update::{
            Update, check_reverts, snapshots,
            trial::{self, KEPT, Trial},
        },
    },
    steps::Step,
};

/// Returns the update of each container, with the steps that fetch their tags and the plan.
async fn fetch_images(
    acp: &Connection,
    name: &Name,
    systems: &[System],
    snapshot: &Name,
) -> Result<(Vec<Update>, Vec<Step>, Plan), Failure> {
    let images = acp.objects().list(Kind::Image, Vec::new()).await?;
    let project = acp.objects().project_of(name.as_str()).await?;
    let (mut fetched, mut updates, mut steps, mut plan) =
        (BTreeMap::<Reference, Name>::new(), Vec::new(), Vec::new(), Plan::default());
    for system in systems {
        let update = Update::new(system, snapshot, systems.len())?;
        let current = images.iter().find(|image| system.spec.image().is_some_and(|own| own.as_str() == image.name));
        let Some(reference) = current.and_then(Reference::of) else {
            updates.push(update);
            continue;
        };
        if !fetched.contains_key(&reference) {
            let is_taken = |name: &str| {
                images.iter().any(|image| image.name == name) || fetched.values().any(|other| other.as_str() == name)
            };
            let name = reference.free_name(&project.name, is_taken)?;
            steps.push(Step::FetchImage(Fetch::named(&reference, name.clone(), image_pool(&system.object.spec))));
            plan.effects.push(format!("{reference} is fetched"));
            fetched.insert(reference.clone(), name);
        }
        updates.push(update.with_fetched(fetched[&reference].clone()));
    }
    plan.effects
        .push(format!("if an image is new, stack {name} is restarted; its disks are kept for 7 days as {snapshot}"));
    Ok((updates, steps, plan))
}

pub(crate) async fn prepare(
    acp: Connection,
    client: Client,
    request: UpdateStackRequest,
) -> Result<Procedure, Failure> {
    let UpdateStackRequest { name, rollback, timeout_ms } = request;
    let (stack, target, mut systems) =
        (Stack::with_members(&acp, &name).await?, Target::Stack(name.clone()), Vec::new());
    trial::check_nodes(&client, &target, rollback).await?;
    for member in &stack.members {
        let system = System::read(&acp, &member.uid).await?;
        check_reverts(&system).await?;
        systems.push(system);
    }
    let snapshot = snapshots::new_snapshot(&systems, rollback).await?;
    let (updates, mut steps, mut plan) = if rollback {
        let (rollbacks, plan) = snapshots::plan_rollback(&acp, &target, &systems, &snapshot).await?;
        let update = |(system, rollback)| Ok(Update::new(system, &snapshot, systems.len())?.with_rollback(rollback));
        (systems.iter().zip(rollbacks).map(update).collect::<Result<_, Failure>>()?, Vec::new(), plan)
    } else {
        fetch_images(&acp, &name, &systems, &snapshot).await?
    };
    stack.check_outsiders(&acp, &Vec::from_iter(&stack.members)).await?;
    let containers = stack.active(&acp, timeout_ms).await?;
    let starts = !containers.groups.is_empty();
    let trial = Trial::new(&acp, target, (&systems, &updates), starts).await?;
    plan.effects.extend(trial.describe());
    if !rollback {
        for system in &systems {
            plan.effects.extend(snapshots::describe_deleted(system, starts).await?);
        }
    }
    steps.extend((!rollback).then(|| Step::Stack(StackStep::CheckUpdate(name.clone(), updates.clone()))));
    steps.extend([Step::Stack(StackStep::StopForUpdate(containers.clone())), Step::BeginTrial(trial.clone())]);
    steps.extend([Step::SnapshotForUpdate, Step::SetImage].iter().flat_map(|step| updates.iter().cloned().map(step)));
    steps
        .extend([Step::Stack(StackStep::TryUpdate(FirstStart { name, containers, rollback })), Step::PassTrial(trial)]);
    let undone = Some("the stack has its previous images and disks again".to_owned());
    Ok(Procedure {
        undone,
        ..stack.procedure("stack-update", steps, plan.without_checking("whether its programs work"))
    })
}

/// Ends the job if no image is new.
pub(super) async fn check(calls: &StepCalls<'_>, name: &Name, updates: &[Update]) -> Result<Flow, Failure> {
    for update in updates {
        if update.changes_image(calls)? {
            return Ok(Flow::Continue);
        }
    }
    for update in updates {
        trial::open(&calls.acp, &calls.system(update.system).await?.object).await?;
    }
    calls.summarize(format!("stack {name} is up to date"));
    Ok(Flow::Finish)
}

pub(super) async fn start_again(calls: &StepCalls<'_>, containers: &Containers) -> Result<bool, Failure> {
    if calls.is_marked(KEPT) {
        return Ok(false);
    }
    match containers.start(calls, "started_again").await {
        // It may not have worked before the update either.
        Err(failure) if failure.code == Code::FailedPrecondition => calls.run.push_output("notes", failure.to_string()),
        started => started?,
    }
    Ok(true)
}

/// The first start with the new images.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct FirstStart {
    name: Name,
    containers: Containers,
    rollback: bool,
}

impl FirstStart {
    pub(super) async fn run(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        let Self { name, containers, rollback } = self;
        match containers.start(calls, "started").await {
            Err(failure) if !ends_step(&failure) => return Err(trial::explain(calls, failure).await),
            started => started?,
        }
        let states = calls.run.output("summary").as_str().unwrap_or_default().to_owned();
        let result = match rollback {
            true => format!("stack {name} has its previous images and disks again"),
            false => {
                format!("stack {name} is updated; to undo this within 7 days: acpctl stack update {name} --rollback")
            }
        };
        calls.summarize(format!("{states}\n{result}").trim_start().to_owned());
        Ok(())
    }

    pub(super) async fn undo(&self, calls: &StepCalls<'_>) -> Result<bool, Failure> {
        if !calls.is_marked(KEPT) {
            self.containers.stop(calls).await?;
        }
        trial::may_undo(calls).await.map(|_may| false)
    }
}
