//! `acpctl system update`: restarts containers with a newer image, with a way back.
//!
//! **Invariant**: while a container has a `previous_image`, its snapshot `before-update` contains the data that belongs to
//! that image. So `--rollback` also works after an interrupted update.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use acp_base::{Change, Code, Failure, Name};
use acp_io_rpc::Backoff;
use acp_wire_api::{
    hypervisor::{RevertSystem, RevertSystemRequest, TakeSnapshot, TakeSnapshotRequest},
    storage::{DeleteSnapshot, DeleteSnapshotRequest},
};
use acp_wire_model::{Kind, container::DependencyCondition, system::SystemSpec};
use serde_json::json;
use tokio::time::Instant;

use super::{
    LOOK_EVERY,
    image::{self, Reference},
    is_on, launch, look, run_job, start, stop, wait_for,
};
use crate::{
    args::UpdateArgs,
    commands::{conditions_on, in_turn},
    error,
    session::Session,
};

/// Time for which the snapshot is kept, in milliseconds.
const KEEP_MS: u64 = 7 * 24 * 3_600_000;

/// Time for which a program without a health check has to keep running.
const TRIAL: Duration = Duration::from_secs(10);

/// State that a container has to reach with its new image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Afterwards {
    StayOff,
    Run,
    /// For a job, such as a migration, that has to complete before another container is updated.
    Complete,
}

fn snapshot() -> Name {
    "before-update".parse().expect("it is a name")
}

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
    let (fetched, failed) = (RefCell::new(BTreeMap::new()), RefCell::new(BTreeSet::new()));
    let jobs = awaited_jobs(session, &names).await;
    let each = async |session: &mut Session, name: &Name| {
        failed.borrow_mut().insert(name.clone());
        let (spec, status) = look(session, name).await?;
        if let Some(job) = jobs_of(&spec).find(|job| !args.rollback && failed.borrow().contains(*job)) {
            return Err(Failure::precondition(format!(
                "it is not updated, because the update of its job {job} has failed"
            )));
        }
        // The container could not be started again otherwise.
        for (job, wanted) in spec.container.depends_on.0.iter().filter(|_| is_on(status.as_ref())) {
            if wanted.condition == DependencyCondition::Completed {
                let completed = wait_for(session, job, wanted.condition).await;
                completed
                    .or_else(|failure| if wanted.optional { Ok(()) } else { Err(failure.changed(Change::None)) })?;
            }
        }
        let (image, done) = if args.rollback {
            back(session, name, &spec, is_on(status.as_ref())).await?
        } else {
            let image = newest(session, name, &spec, args.image.as_deref(), &fetched).await?;
            let run = match is_on(status.as_ref()) {
                _ if jobs.contains(name) => Afterwards::Complete,
                true => Afterwards::Run,
                false => Afterwards::StayOff,
            };
            let done = update(session, name, &spec, run, &image).await?;
            (image, done)
        };
        failed.borrow_mut().remove(name);
        session.out.done(&format!("system {name} {done}"), &json!({ "name": name, "image": image }))?;
        Ok(crate::DONE)
    };
    in_turn(session, Kind::System, &names, each).await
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
        if let Ok((spec, status)) = look(session, name).await
            && (is_on(status.as_ref()) || jobs.contains(name))
        {
            jobs.extend(jobs_of(&spec).cloned());
        }
    }
    jobs
}

/// Returns the image to update to. `fetched` has the images that this command has fetched before.
async fn newest(
    session: &Session,
    name: &Name,
    spec: &SystemSpec,
    given: Option<&str>,
    fetched: &RefCell<BTreeMap<(Reference, Option<Name>), String>>,
) -> Result<String, Failure> {
    let reference = match given {
        Some(image) if !image.contains(['/', ':']) => return Ok(session.get(Kind::Image, image).await?.name),
        Some(reference) => Reference::parse(reference)?,
        None => {
            let image = session.get(Kind::Image, spec.image().map_or("", Name::as_str)).await?;
            Reference::of(&image).ok_or_else(|| {
                Failure::precondition(format!(
                    "image {} is not from a registry; import a newer one, and then: acpctl system update {name} --image IMAGE",
                    image.name
                ))
            })?
        }
    };
    let wanted = (reference, image::pool_for(&json!(spec)));
    let known = fetched.borrow().get(&wanted).cloned();
    let image = match known {
        Some(image) => image,
        None => image::fetch_newest(session, &wanted.0, wanted.1.as_ref()).await?,
    };
    fetched.borrow_mut().insert(wanted, image.clone());
    Ok(image)
}

/// Sets the image of a container, if one is given, and its previous image. Waits until its node has the new image.
async fn set_images(
    session: &Session,
    name: &Name,
    image: Option<&str>,
    previous: Option<&Name>,
) -> Result<(), Failure> {
    let system = session.get(Kind::System, name.as_str()).await?;
    let patch = image.map_or_else(|| json!({}), |image| json!({ "disks": { "root": { "image": image } } }));
    let written =
        session.acp().objects().change_with_runtime(system.uid, patch, json!({ "previous_image": previous })).await?;
    let is_same = image.is_none_or(|image| system.spec["disks"]["root"]["image"] == image);
    let version = if is_same { system.version } else { written.index };
    crate::commands::declare::settle(session, Kind::System, system.uid, version, true).await
}

/// Updates a container. Returns the result as the end of a sentence.
async fn update(
    session: &Session,
    name: &Name,
    spec: &SystemSpec,
    afterwards: Afterwards,
    image: &str,
) -> Result<String, Failure> {
    let was_on = afterwards == Afterwards::Run;
    let old = spec.image().map_or("", Name::as_str);
    if old == image {
        return Ok(format!("is up to date with image {image}"));
    }
    if !spec.has_own_disk() || !spec.shares.is_empty() {
        error::say(&format!(
            "note: going back restores only the disks of {name}, not its shares, nor the volumes of its image \
             unless it has a disk at /"
        ));
    }
    error::say(&format!("note: the files that {name} has written outside its volumes are set aside for 7 days"));
    if let Err(failure) = replace_image(session, name, spec, image).await {
        // The change may have been saved nevertheless, and `--rollback` undoes it then.
        if was_on && let Err(again) = start(session, name).await {
            error::say(&format!("error: {again}"));
        }
        return Err(failure.context(format!("cannot update {name}")));
    }
    let undo = format!("to undo this within 7 days: acpctl system update {name} --rollback");
    let (tried, verb) = match afterwards {
        Afterwards::StayOff => return Ok(format!("uses image {image} from its next start; {undo}")),
        Afterwards::Run => (try_out(session, name, spec).await, "runs"),
        Afterwards::Complete => (complete(session, name).await, "has completed with"),
    };
    let Err(failure) = tried else { return Ok(format!("{verb} image {image}; {undo}")) };
    let restored = restore(session, name, spec, old, true).await;
    restored.map_err(|again| again.context(format!("{}; going back to image {old} failed too", failure.message)))?;
    let text = format!("the update to image {image} was undone, and image {old} runs again: {}", failure.message);
    Err(Failure::precondition(text))
}

/// Stops a container, takes the snapshot and changes the spec.
async fn replace_image(session: &Session, name: &Name, spec: &SystemSpec, image: &str) -> Result<(), Failure> {
    set_images(session, name, None, None).await?;
    let home = session.patiently(&session.home_of(name).await);
    let request = DeleteSnapshotRequest { system: name.clone(), snapshot: snapshot() };
    match home.call::<DeleteSnapshot>("storage", request).await {
        Err(failure) if failure.code != Code::NotFound => return Err(failure),
        Ok(_) | Err(_) => stop(session, name).await?,
    }
    if spec.has_volumes() {
        let request =
            TakeSnapshotRequest { name: name.clone(), snapshot: snapshot(), keep_ms: Some(KEEP_MS), memory: false };
        home.call::<TakeSnapshot>("hypervisor", request).await?;
    }
    set_images(session, name, Some(image), spec.image()).await
}

/// Runs a job to its end.
async fn complete(session: &Session, name: &Name) -> Result<(), Failure> {
    launch(session, name).await?;
    wait_for(session, name, DependencyCondition::Completed).await
}

/// Starts a container, and fails if its program does not work.
async fn try_out(session: &Session, name: &Name, spec: &SystemSpec) -> Result<(), Failure> {
    start(session, name).await?;
    let state = async || {
        let (_spec, status) = look(session, name).await?;
        Ok::<_, Failure>(status.map(|status| (status.restarts, status.healthy)))
    };
    let (before, until) = (state().await?, Instant::now() + TRIAL);
    let mut pause = Backoff::new(LOOK_EVERY, LOOK_EVERY);
    while spec.container.health_check.probe.is_none() && pause.until(until).await {
        if state().await? != before {
            return Err(Failure::precondition(format!(
                "its program has ended; to see its output: acpctl system log {name}"
            )));
        }
    }
    Ok(())
}

async fn back(session: &Session, name: &Name, spec: &SystemSpec, was_on: bool) -> Result<(String, String), Failure> {
    let Some(image) = session.get(Kind::System, name.as_str()).await?.runtime.previous_image else {
        return Err(Failure::precondition(format!("system {name} has no update that could be undone")));
    };
    if spec.has_volumes() {
        let found = session.home_of(name).await.objects().get(Kind::Snapshot, &format!("{name}/{}", snapshot())).await;
        found.map_err(|failure| match failure.code {
            Code::NotFound => Failure::precondition(format!(
                "the disks of {name} from before the update are no longer kept; to use the old image with the present \
                 data: acpctl system update {name} --image {image}"
            )),
            _ => failure,
        })?;
    }
    session.confirm(&format!(
        "return {name} to image {image} and to its disks from before the update; what it has written since is kept for 7 \
         days as the snapshot before-revert"
    ))?;
    restore(session, name, spec, image.as_str(), was_on).await.map_err(|failure| failure.changed(Change::Partial))?;
    Ok((image.to_string(), format!("uses image {image} again")))
}

/// Puts the image and the disks from before the update back.
async fn restore(
    session: &Session,
    name: &Name,
    spec: &SystemSpec,
    image: &str,
    is_started: bool,
) -> Result<(), Failure> {
    stop(session, name).await?;
    if spec.has_volumes() {
        let request = RevertSystemRequest {
            name: name.clone(),
            snapshot: snapshot(),
            disk: None,
            no_memory: true,
            restart: false,
        };
        run_job::<RevertSystem>(session, name, request).await?;
    }
    set_images(session, name, Some(image), None).await?;
    if is_started {
        start(session, name).await?;
    }
    Ok(())
}
