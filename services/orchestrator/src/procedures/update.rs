//! Restarts a container with another image, or with the image and the data from before its last update.
//!
//! **Invariant**: while a container has a `previous_image`, its snapshot `before-update` contains the data that belongs to
//! that image.

use std::time::Duration;

use acp_base::{Code, Failure, Name, Uid};
use acp_client::Connection;
use acp_core_storage::{Reference, image_pool};
use acp_io_jobs::steps::Flow;
use acp_wire_api::{
    cluster::{self, UpdateRequest},
    hypervisor::{BEFORE_REVERT, REVERTS_MAX, RevertSystem, RevertSystemRequest, TakeSnapshot, TakeSnapshotRequest},
    orchestrator::UpdateSystemRequest,
    plan::Plan,
};
use acp_wire_model::{Kind, container::DependencyCondition, notes::NOTES, share::mounts_disk_of, stack::STACK_TAG};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::Instant;

use super::{Procedure, launch::Fetch};
use crate::{
    calls::{HYPERVISOR, StepCalls, System, optional, to_name},
    containers::{check_container, pause},
    steps::Step,
};

/// Snapshots with the data from before an update, and from before a rollback.
const BEFORE_UPDATE: &str = "before-update";
const BEFORE_ROLLBACK: &str = "before-rollback";

/// Marks of a job: a rollback has begun to revert the disks; the new image was started; somebody has stopped it.
const REVERTING: &str = "is_reverting";
const STARTED: &str = "is_started";
const STOPPED: &str = "is_stopped";

/// Mark of a job whose steps are not undone.
pub(crate) const KEPT: &str = "is_kept";

/// Time for which the snapshots are kept, in milliseconds.
const KEEP_MS: u64 = 7 * 24 * 3_600_000;

/// Time for which a program without a health check has to keep running.
const TRIAL: Duration = Duration::from_secs(10);

pub(crate) async fn prepare(acp: Connection, request: UpdateSystemRequest) -> Result<Procedure, Failure> {
    let system = System::read(&acp, &request.name).await?;
    check_container(&system)?;
    let (name, spec) = (&system.name, &system.spec);
    if spec.container.system_container {
        return Err(Failure::precondition(format!(
            "{name} is a system container, which keeps its image; update it with its own package manager: acpctl shell {name}"
        )));
    }
    let old = spec.image().cloned().ok_or_else(|| Failure::precondition(format!("container {name} has no image")))?;
    let (image, fetch) = match (request.rollback, request.image) {
        (true, Some(_)) => {
            return Err(Failure::invalid("image: a rollback returns to the previous image; leave this out"));
        }
        (true, None) => (Some(previous_image(&system).await?), None),
        (false, image) => find_image(&acp, &system, &old, image.as_deref()).await?,
    };
    let update = Update {
        system: system.object.uid,
        image,
        old,
        old_previous: system.object.runtime.previous_image.clone().filter(|_| request.rollback),
        was_on: system.is_on(),
        completes: request.complete && !request.rollback,
        timeout_ms: request.timeout_ms,
        fetched_as: None,
    };
    let mut plan = match (&update.image, &fetch) {
        (Some(image), _) => {
            let request = update.change(image, update.new_previous(), None);
            acp.service("cluster")?.of_controller().plan::<cluster::Update>(request).await?
        }
        (None, fetch) => fetch.as_ref().map(Fetch::plan).unwrap_or_default(),
    };
    if update.image.as_ref() != Some(&update.old) {
        check_reverts(&system).await?;
        check_other_users(&acp, &system).await?;
        describe(&mut plan, &system, &update);
    }
    let undone = Some(format!("the update was undone, and the image is {} again", update.old));
    let mut steps = Vec::from_iter(fetch.map(Step::FetchImage));
    let all = [
        Step::CheckUpdate,
        Step::StopForUpdate,
        Step::SnapshotForUpdate,
        Step::SetImage,
        Step::TryImage,
        Step::FinishUpdate,
    ];
    steps.extend(all.map(|step| step(update.clone())));
    Ok(Procedure {
        verb: "system-update",
        object: (Kind::System, name.to_string()),
        objects: vec![update.system],
        steps,
        undone,
        plan,
    })
}

/// Checks that the disks can be reverted twice: by a rollback, and by its undo.
pub(super) async fn check_reverts(system: &System) -> Result<(), Failure> {
    let prefix = format!("{}/{BEFORE_REVERT}", system.name);
    let snapshots = system.home.objects().list(Kind::Snapshot, Vec::new()).await?;
    let count = snapshots.iter().filter(|snapshot| snapshot.name.starts_with(&prefix)).count();
    if count + 2 > REVERTS_MAX {
        return Err(Failure::precondition(format!(
            "the update could not be undone, because system {} has {count} of at most {REVERTS_MAX} snapshots from earlier \
             reverts; delete some: acpctl snapshot delete {prefix}",
            system.name
        )));
    }
    Ok(())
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

fn describe(plan: &mut Plan, System { name, spec, .. }: &System, update: &Update) {
    plan.effects.extend(update.starts().then(|| format!("container {name} is restarted")));
    plan.unchecked.extend(update.starts().then(|| "whether its program works with the image".to_owned()));
    if update.is_rollback() {
        plan.effects.push(format!(
            "the disks of {name} are reverted; their present data is kept for 7 days as {BEFORE_ROLLBACK}"
        ));
        return;
    }
    if !spec.has_own_disk() || !spec.shares.is_empty() {
        plan.warnings.push(format!(
            "going back restores only the disks of {name}, not its shares, nor the volumes of its image unless it has a disk at /"
        ));
    }
    plan.warnings.push(format!(
        "with a new image, the files that {name} has written outside its volumes are set aside for 7 days"
    ));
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

/// Returns the image of a rollback.
async fn previous_image(system: &System) -> Result<Name, Failure> {
    let (name, image) = (&system.name, system.object.runtime.previous_image.clone());
    let image =
        image.ok_or_else(|| Failure::precondition(format!("system {name} has no update that could be undone")))?;
    let snapshot = format!("{name}/{BEFORE_UPDATE}");
    if system.spec.has_volumes() && optional(system.home.objects().get(Kind::Snapshot, &snapshot).await)?.is_none() {
        return Err(Failure::precondition(format!(
            "the disks of {name} from before the update are no longer kept; to use the old image with the present data: acpctl \
             system update {name} --image {image}"
        )));
    }
    Ok(image)
}

/// Parameters of all steps of an update.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Update {
    pub(crate) system: Uid,
    /// The new image; `None` if an earlier step fetches it.
    image: Option<Name>,
    old: Name,
    /// The `previous_image` after an undo. Only a rollback keeps one.
    old_previous: Option<Name>,
    was_on: bool,
    /// Whether the container runs to its end.
    completes: bool,
    timeout_ms: Option<u64>,
    /// In a job that fetches several images: the name of the step for this one.
    #[serde(default)]
    fetched_as: Option<Name>,
}

impl Update {
    /// Returns the part of a stack's update for one container. Without a new image, it keeps its own, and only gets a snapshot.
    pub(super) async fn in_stack(system: &System, fetched_as: Option<Name>, rollback: bool) -> Result<Self, Failure> {
        check_reverts(system).await?;
        let old = system
            .spec
            .image()
            .cloned()
            .ok_or_else(|| Failure::precondition(format!("container {} has no image", system.name)))?;
        let previous = if rollback { Some(previous_image(system).await?) } else { None };
        let image = previous.clone().or_else(|| fetched_as.is_none().then(|| old.clone()));
        Ok(Self {
            system: system.object.uid,
            image,
            old,
            old_previous: previous,
            was_on: false,
            completes: false,
            timeout_ms: None,
            fetched_as,
        })
    }

    pub(super) fn changes_image(&self, calls: &StepCalls<'_>) -> Result<bool, Failure> {
        Ok(self.new_image(calls)? != self.old)
    }

    /// Returns the name of an output or a mark that belongs to this container.
    fn own(&self, key: &str) -> String {
        format!("{key} {}", self.system)
    }

    const fn is_rollback(&self) -> bool {
        self.old_previous.is_some()
    }

    const fn starts(&self) -> bool {
        self.was_on || self.completes
    }

    fn new_previous(&self) -> Option<&Name> {
        (!self.is_rollback()).then_some(&self.old)
    }

    /// Returns the snapshot with the data from before this job.
    fn snapshot(&self) -> Result<Name, Failure> {
        to_name(if self.is_rollback() { BEFORE_ROLLBACK } else { BEFORE_UPDATE })
    }

    fn new_image(&self, calls: &StepCalls<'_>) -> Result<Name, Failure> {
        let fetched = match &self.fetched_as {
            Some(name) => Fetch::result(calls, name.as_str()),
            None => calls.run.output("image").as_str().map(str::to_owned),
        };
        self.image.clone().map_or_else(|| to_name(&fetched.unwrap_or_default()), Ok)
    }

    fn change(&self, image: &Name, previous: Option<&Name>, if_version: Option<u64>) -> UpdateRequest {
        let (patch, runtime) =
            (json!({ "disks": { "root": { "image": image } } }), json!({ "previous_image": previous }));
        UpdateRequest { kind: Kind::System, uid: self.system, patch, runtime: Some(runtime), if_version }
    }

    async fn write(
        &self,
        calls: &StepCalls<'_>,
        system: &System,
        image: &Name,
        previous: Option<&Name>,
    ) -> Result<(), Failure> {
        let request = self.change(image, previous, Some(system.object.version));
        calls.acp.service("cluster")?.of_controller().call::<cluster::Update>(request).await.map(drop)
    }

    async fn newest(&self, calls: &StepCalls<'_>) -> Result<System, Failure> {
        System::find(&calls.acp, &self.system).await?.ok_or_else(|| Failure::not_found("the system was deleted"))
    }

    async fn revert(&self, calls: &StepCalls<'_>, system: &System, snapshot: Name) -> Result<(), Failure> {
        calls.stop(self.system).await?;
        if !system.spec.has_volumes() {
            return Ok(());
        }
        let request =
            RevertSystemRequest { name: system.name.clone(), snapshot, disk: None, no_memory: true, restart: false };
        calls.act::<RevertSystem>(system, request).await
    }

    /// Ends the job if the container has the image. Otherwise waits until it could be started again.
    pub(crate) async fn check(&self, calls: &StepCalls<'_>) -> Result<Flow, Failure> {
        let (system, image) = (calls.system(self.system).await?, self.new_image(calls)?);
        calls.run.set_output("image", &image);
        if image == self.old && !self.is_rollback() {
            calls.summarize(format!("system {} is up to date with image {image}", system.name));
            return Ok(Flow::Finish);
        }
        for (other, wanted) in &system.spec.container.depends_on.0 {
            if self.was_on && wanted.condition == DependencyCondition::Completed {
                let completed = async {
                    calls.wait_for(calls.acp.systems().get(other).await?.uid, wanted.condition, self.timeout_ms).await
                };
                completed.await.or_else(|failure| if wanted.optional { Ok(()) } else { Err(failure) })?;
            }
        }
        Ok(Flow::Continue)
    }

    pub(crate) async fn start_again(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        let Some(system) = System::find(&calls.acp, &self.system).await?.filter(|_| self.starts()) else {
            return Ok(());
        };
        if calls.is_marked(STOPPED) {
            calls
                .run
                .push_output("notes", format!("{} stays off, because it was stopped during the update", system.name));
        } else {
            calls.start(self.system).await?;
            match calls.wait_until_ready(self.system, self.timeout_ms).await {
                // It may not have worked before the update either.
                Err(failure) if failure.code == Code::FailedPrecondition => {
                    calls.run.push_output("notes", failure.to_string())
                }
                ready => ready.map(drop)?,
            }
        }
        Ok(())
    }

    pub(crate) async fn take_snapshot(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        let (system, snapshot) = (self.newest(calls).await?, self.snapshot()?);
        if system.spec.image() != Some(&self.old) {
            return Err(Failure::precondition(format!("somebody has changed the image of {} meanwhile", system.name)));
        }
        if system.object.runtime.previous_image != self.old_previous {
            self.write(calls, &system, &self.old, self.old_previous.as_ref()).await?;
        }
        // It starts with its node if it has `autostart`.
        calls.stop(self.system).await?;
        calls.delete_snapshot(&system, &snapshot).await?;
        if system.spec.has_volumes() {
            let request =
                TakeSnapshotRequest { name: system.name.clone(), snapshot, keep_ms: Some(KEEP_MS), memory: false };
            system.home.call::<TakeSnapshot>(HYPERVISOR, request).await?;
        }
        calls
            .run
            .set_output(&self.own("stopped_ms"), calls.system(self.system).await?.status.map(|status| status.since_ms));
        Ok(())
    }

    /// Deletes the snapshot of this job, unless it is the way back from the present image.
    pub(crate) async fn delete_snapshot(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        match System::find(&calls.acp, &self.system).await? {
            Some(system) if self.is_rollback() || system.object.runtime.previous_image.is_none() => {
                calls.delete_snapshot(&system, &self.snapshot()?).await
            }
            _ => Ok(()),
        }
    }

    pub(crate) async fn set_image(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        let (system, image) = (self.newest(calls).await?, self.new_image(calls)?);
        if !self.is_set(&system, &image) {
            let has_run = calls.run.output(&self.own("stopped_ms"))
                != json!(system.status.as_ref().map(|status| status.since_ms));
            if (has_run || system.spec.image() != Some(&self.old)) && !calls.is_marked(&self.own(REVERTING)) {
                // The snapshot must have the newest data of the old image.
                self.take_snapshot(calls).await?;
            }
            if self.is_rollback() {
                calls.mark(&self.own(REVERTING))?;
                self.revert(calls, &system, to_name(BEFORE_UPDATE)?).await?;
            }
            self.write(calls, &self.newest(calls).await?, &image, self.new_previous()).await?;
        }
        calls.applied(self.system, self.newest(calls).await?.object.version).await
    }

    fn is_set(&self, system: &System, image: &Name) -> bool {
        system.spec.image() == Some(image) && system.object.runtime.previous_image.as_ref() == self.new_previous()
    }

    /// Puts the old data and then the old image back, unless somebody has set a third image.
    pub(crate) async fn restore(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        let Some(system) = System::find(&calls.acp, &self.system).await? else { return Ok(()) };
        let is_set = self.is_set(&system, &self.new_image(calls)?);
        // A rollback reverts the disks before it sets the image.
        if is_set || (calls.is_marked(&self.own(REVERTING)) && system.spec.image() == Some(&self.old)) {
            self.revert(calls, &system, self.snapshot()?).await?;
            self.write(calls, &self.newest(calls).await?, &self.old, self.old_previous.as_ref()).await?;
        }
        calls.applied(self.system, self.newest(calls).await?.object.version).await
    }

    /// Starts the container if it has to run, and fails if its program does not work.
    pub(crate) async fn try_image(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        if !self.starts() {
            return Ok(());
        }
        if calls.system(self.system).await?.status.is_some_and(|status| !status.pending.is_empty()) {
            calls.stop(self.system).await?;
        }
        // A program that runs to its end, such as the migration of a database, runs once.
        if !(self.completes && calls.is_marked(STARTED)) {
            calls.start(self.system).await?;
            calls.mark(STARTED)?;
        }
        let result = self.wait_until_it_works(calls).await;
        if result.is_err() && calls.system(self.system).await?.was_asked_to_stop().await? {
            calls.mark(STOPPED)?;
            return Err(Failure::precondition("somebody has stopped it during the update"));
        }
        result
    }

    async fn wait_until_it_works(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        if self.completes {
            return calls.wait_for(self.system, DependencyCondition::Completed, self.timeout_ms).await;
        }
        calls.wait_until_ready(self.system, self.timeout_ms).await?;
        let state = |system: &System| system.status.as_ref().map(|status| (status.restarts, status.healthy));
        let (before, until, mut pause) = (calls.system(self.system).await?, Instant::now() + TRIAL, pause());
        let is_on_trial = before.spec.container.health_check.probe.is_none() && !self.is_rollback();
        while is_on_trial && calls.run.wait(async { Ok(pause.until(until).await) }).await? {
            if state(&calls.system(self.system).await?) != state(&before) {
                return Err(Failure::precondition(format!(
                    "its program has ended; to see its output: acpctl logs {}",
                    before.name
                )));
            }
        }
        Ok(())
    }

    pub(crate) async fn finish(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        let (system, image) = (calls.system(self.system).await?, self.new_image(calls)?);
        let name = &system.name;
        let undo = format!("to undo this within 7 days: acpctl system update {name} --rollback");
        calls.summarize(match (self.completes, self.was_on) {
            _ if self.is_rollback() => format!("system {name} uses image {image} again"),
            (true, _) => format!("system {name} has completed with image {image}; {undo}"),
            (false, true) => format!("system {name} runs image {image}; {undo}"),
            (false, false) => format!("system {name} uses image {image} from its next start; {undo}"),
        });
        Ok(())
    }
}
