//! Restarts a container with another image, or with the image and the data from before its last update.

mod container;
pub(crate) mod snapshots;
pub(crate) mod trial;

use acp_base::{Failure, Name, Uid};
use acp_client::Connection;
use acp_core_storage::{Reference, image_pool};
use acp_core_system::{revert::describe_kept_state, update::Target};
use acp_io_rpc::Client;
use acp_wire_api::{cluster, orchestrator::UpdateSystemRequest, plan::Plan};
use acp_wire_model::{Kind, notes::NOTES, share::mounts_disk_of, stack::STACK_TAG};

use self::trial::Trial;
pub(crate) use self::{container::Update, snapshots::check_reverts};
use super::{Procedure, launch::Fetch};
use crate::{
    calls::{System, to_name},
    containers::check_container,
    steps::Step,
};

pub(crate) async fn prepare(
    acp: Connection,
    client: Client,
    request: UpdateSystemRequest,
) -> Result<Procedure, Failure> {
    let systems = [System::read(&acp, &request.name).await?];
    let [system @ System { name, spec, .. }] = &systems;
    check_container(system)?;
    if spec.container.system_container {
        return Err(Failure::precondition(format!(
            "{name} is a system container, which keeps its image; update it with its own package manager: acpctl shell {name}"
        )));
    }
    let (target, snapshot) = (Target::System(name.clone()), snapshots::new_snapshot(&systems, request.rollback).await?);
    trial::check_nodes(&client, &target, request.rollback).await?;
    let (mut update, mut plan, mut fetch) = (Update::new(system, &snapshot, 1)?, Plan::default(), None);
    (update.was_on, update.timeout_ms) = (system.is_on(), request.timeout_ms);
    match (request.rollback, request.image) {
        (true, Some(_)) => {
            return Err(Failure::invalid("image: a rollback returns to the previous image; leave this out"));
        }
        (true, None) => {
            let rollbacks;
            (rollbacks, plan) = snapshots::plan_rollback(&acp, &target, &systems, &snapshot).await?;
            update = rollbacks.into_iter().fold(update, Update::with_rollback);
        }
        (false, image) => {
            (update.image, fetch) = find_image(&acp, system, &update.old, image.as_deref()).await?;
            update.completes = request.complete;
        }
    }
    if let Some(image) = &update.image {
        plan.changes =
            acp.service("cluster")?.of_controller().plan::<cluster::Update>(update.change(image)).await?.changes;
    }
    let mut plan = fetch.as_ref().map_or(plan, Fetch::plan);
    let trial = Trial::new(&acp, target, (&systems, std::slice::from_ref(&update)), update.starts()).await?;
    if update.is_rollback() || update.image.as_ref() != Some(&update.old) {
        check_reverts(system).await?;
        check_other_users(&acp, system).await?;
        if spec.has_volumes() && !update.is_rollback() {
            plan.effects.push(describe_kept_state(name, snapshot.as_str()));
            plan.effects.extend(snapshots::describe_deleted(system, update.starts()).await?);
        }
        plan.effects.extend(update.starts().then(|| format!("container {name} is restarted")));
        plan.effects.extend(trial.describe());
        plan.unchecked.extend(update.starts().then(|| "whether its program works with the image".to_owned()));
        plan.warnings.extend((!update.is_rollback()).then(|| {
            format!("with a new image, the files that {name} has written outside its volumes are set aside for 7 days")
        }));
    }
    let steps = [
        Step::CheckUpdate(update.clone()),
        Step::StopForUpdate(update.clone()),
        Step::BeginTrial(trial.clone()),
        Step::SnapshotForUpdate(update.clone()),
        Step::SetImage(update.clone()),
        Step::TryImage(update.clone()),
        Step::FinishUpdate(update.clone()),
        Step::PassTrial(trial),
    ];
    Ok(Procedure {
        verb: "system-update",
        object: (Kind::System, name.to_string()),
        objects: vec![update.system],
        steps: fetch.map(Step::FetchImage).into_iter().chain(steps).collect(),
        undone: Some(format!("the update was undone, and the image is {} again", update.old)),
        plan,
    })
}

/// Refuses a container whose disks could not be reverted, because others have them mounted.
async fn check_other_users(acp: &Connection, System { name, object, .. }: &System) -> Result<(), Failure> {
    let shares = acp.objects().list(Kind::Share, Vec::new()).await?;
    for user in acp.systems().list().await?.iter().filter(|user| mounts_disk_of(user, object, &shares)) {
        if System::read(acp, &user.uid).await?.is_on() {
            let remedy = match object.spec[NOTES]["tags"][STACK_TAG].as_str() {
                Some(stack) => format!("update them together: acpctl stack update {stack}"),
                None => format!("first: acpctl stop {}", user.name),
            };
            return Err(Failure::precondition(format!(
                "{} uses a disk of {name}, so the update could not be undone; {remedy}",
                user.name
            )));
        }
    }
    Ok(())
}

/// Returns the image to update to, or the step that fetches it.
async fn find_image(
    acp: &Connection,
    system: &System,
    old: &Name,
    given: Option<&str>,
) -> Result<(Option<Name>, Option<Fetch>), Failure> {
    let project = acp.objects().project_of(system.name.as_str()).await?;
    let reference = match given {
        Some(reference) if Reference::is_one(reference) => Reference::parse(reference)?,
        Some(image) => {
    let is_full = project.is_full(image) || project.uses(Kind::Image, image) || image.parse::<Uid>().is_ok();
    let image = if is_full { to_name(image)? } else { project.qualify(image)? };
    return Ok((Some(to_name(&acp.objects().get(Kind::Image, image.as_str()).await?.name)?), None));
}
        None => Reference::of(&acp.objects().get(Kind::Image, old.as_str()).await?).ok_or_else(|| {
            Failure::precondition(format!(
                "image {old} is not from a registry; import a newer one, and then: acpctl system update {} --image IMAGE",
                system.name
            ))
        })?,
    };
    let images = acp.objects().list_for(Kind::Image, &project).await?;
    Ok((None, Some(Fetch::new(&reference, image_pool(&system.object.spec), &project.name, &images)?)))
}
