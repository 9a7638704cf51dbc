//! The steps of an update or a rollback for one container.
//!
//! **Invariant**: the snapshot of each entry in a container's `rollbacks` contains the data that belongs to the entry's image.

use std::time::Duration;

use acp_base::{Code, Failure, Name, Uid};
use acp_core_system::update::can_reach_others;
use acp_io_daemon::wall_now;
use acp_io_jobs::steps::Flow;
use acp_wire_api::{
    cluster::{self, GetAt, GetAtRequest, UpdateRequest},
    hypervisor::{RevertSystem, RevertSystemRequest, TakeSnapshot, TakeSnapshotRequest},
};
use acp_wire_model::{Kind, container::DependencyCondition, runtime::Rollback};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::Instant;

use super::{
    snapshots::{self, BEFORE_ROLLBACK, BEFORE_UPDATE},
    trial,
};
use crate::{
    calls::{HYPERVISOR, StepCalls, System, to_name},
    containers::pause,
    procedures::launch::Fetch,
};

/// Marks of a job: it has begun to revert the disks; they are as before the job; the new image was started; somebody has
/// stopped it.
const REVERTING: &str = "is_reverting";
const RESTORED: &str = "is_restored";
const STARTED: &str = "is_started";
const STOPPED: &str = "is_stopped";

/// Marks of a container: the writes of its trial are in a snapshot; somebody has changed it during a rollback.
const SAVED: &str = "is_saved";
const CHANGED: &str = "is_changed";

/// Outputs of a container: the name of that snapshot; the index of the log entry with which the job has set its image.
const SAVED_AS: &str = "saved_as";
const SET_INDEX: &str = "set_index";

/// Output with the rollbacks from before the job. It is stored before the image or a disk changes.
const EARLIER: &str = "rollbacks";

/// Time for which the snapshots are kept, in milliseconds.
const KEEP_MS: u64 = 7 * 24 * 3_600_000;

/// Time for which a program without a health check has to keep running.
const TRIAL: Duration = Duration::from_secs(10);

/// Parameters of all steps of an update.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Update {
    pub(crate) system: Uid,
    /// The new image; `None` if an earlier step fetches it.
    pub(super) image: Option<Name>,
    pub(super) old: Name,
    /// For a rollback: the image that it returns to.
    old_previous: Option<Name>,
    pub(super) was_on: bool,
    /// Whether the container runs to its end.
    pub(super) completes: bool,
    pub(super) timeout_ms: Option<u64>,
    /// In a job that fetches several images: the name of the step for this one.
    #[serde(default)]
    fetched_as: Option<Name>,
    /// The snapshot for the data from before this job.
    #[serde(default)]
    snapshot: Option<Name>,
    /// For a rollback: the update that it undoes.
    #[serde(default)]
    undoes: Option<Rollback>,
    /// Number of containers that the job updates.
    #[serde(default)]
    containers: u32,
}

impl Update {
    /// Returns the update of one of `containers` containers in which it keeps its image, and only gets the snapshot.
    pub(crate) fn new(system: &System, snapshot: &Name, containers: usize) -> Result<Self, Failure> {
        let no_image = || Failure::precondition(format!("container {} has no image", system.name));
        let old = system.spec.image().cloned().ok_or_else(no_image)?;
        Ok(Self {
            system: system.object.uid,
            image: Some(old.clone()),
            old,
            old_previous: None,
            was_on: false,
            completes: false,
            timeout_ms: None,
            fetched_as: None,
            snapshot: Some(snapshot.clone()),
            undoes: None,
            containers: u32::try_from(containers).unwrap_or(u32::MAX),
        })
    }

    /// Takes the new image from the step with this name.
    pub(crate) fn with_fetched(self, step: Name) -> Self {
        Self { image: None, fetched_as: Some(step), ..self }
    }

    /// Returns to this image, and to the disks from before this update.
    pub(crate) fn with_rollback(self, (image, undoes): (Name, Rollback)) -> Self {
        Self { image: Some(image.clone()), old_previous: Some(image), undoes: Some(undoes), ..self }
    }

    pub(crate) fn changes_image(&self, calls: &StepCalls<'_>) -> Result<bool, Failure> {
        Ok(self.new_image(calls)? != self.old)
    }

    /// Returns the name of an output or a mark that belongs to this container.
    fn own(&self, key: &str) -> String {
        format!("{key} {}", self.system)
    }

    pub(super) const fn is_rollback(&self) -> bool {
        self.old_previous.is_some()
    }

    pub(super) const fn starts(&self) -> bool {
        self.was_on || self.completes
    }

    /// Returns the snapshot with the data from before this job.
    pub(super) fn snapshot(&self) -> Result<Name, Failure> {
        let usual = if self.is_rollback() { BEFORE_ROLLBACK } else { BEFORE_UPDATE };
        self.snapshot.clone().map_or_else(|| to_name(usual), Ok)
    }

    fn new_image(&self, calls: &StepCalls<'_>) -> Result<Name, Failure> {
        let fetched = match &self.fetched_as {
            Some(name) => Fetch::result(calls, name.as_str()),
            None => calls.run.output("image").as_str().map(str::to_owned),
        };
        self.image.clone().map_or_else(|| to_name(&fetched.unwrap_or_default()), Ok)
    }

    pub(super) fn change(&self, image: &Name) -> UpdateRequest {
        let patch = json!({ "disks": { "root": { "image": image } } });
        UpdateRequest { kind: Kind::System, uid: self.system, patch, runtime: None, if_version: None }
    }

    /// Sets the image and the rollbacks in one entry of the log, and returns its index.
    async fn write(&self, calls: &StepCalls<'_>, image: &Name, rollbacks: &[Rollback]) -> Result<u64, Failure> {
        let runtime = Some(json!({ "rollbacks": rollbacks, "previous_image": null }));
        let if_version = Some(self.newest(calls).await?.object.version);
        let request = UpdateRequest { runtime, if_version, ..self.change(image) };
        Ok(calls.acp.service("cluster")?.of_controller().call::<cluster::Update>(request).await?.index)
    }

    /// Returns the rollbacks from before the job, once it has begun to change the container.
    fn earlier(&self, calls: &StepCalls<'_>) -> Option<Vec<Rollback>> {
        serde_json::from_value(calls.run.output(&self.own(EARLIER))).ok()
    }

    /// Returns whether the container may have run since the job has changed it. Its node can start it too.
    pub(super) fn has_run(&self, calls: &StepCalls<'_>, system: &System) -> bool {
        let set_ms = calls.run.output(&self.own("set_ms"));
        let has_changed_state = !set_ms.is_null() && set_ms != since_ms(system);
        self.earlier(calls).is_some() && (calls.is_marked(&self.own("tried")) || system.is_on() || has_changed_state)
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
            trial::open(&calls.acp, &system.object).await?;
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
        let is_outdated =
            self.undoes.as_ref().is_some_and(|undone| system.object.runtime.rollbacks.last() != Some(undone));
        if system.spec.image() != Some(&self.old) || is_outdated {
            return Err(Failure::precondition(format!("somebody has changed {} meanwhile", system.name)));
        }
        // It starts with its node if it has `autostart`.
        calls.stop(self.system).await?;
        calls.run.set_output(&self.own("taken_ms"), wall_now().0);
        replace_snapshot(calls, &system, snapshot).await?;
        calls.run.set_output(&self.own("stopped_ms"), since_ms(&calls.system(self.system).await?));
        Ok(())
    }

    /// Deletes the snapshot of this job, unless it is the way back from the present image.
    pub(crate) async fn delete_snapshot(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        match System::find(&calls.acp, &self.system).await? {
            Some(system) if !has_rollback(&system, calls.run.job.id()) => {
                calls.delete_snapshot(&system, &self.snapshot()?).await
            }
            _ => Ok(()),
        }
    }

    pub(crate) async fn set_image(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        let (system, job) = (self.newest(calls).await?, calls.run.job.id());
        let is_set = match &self.undoes {
            Some(undone) => self.earlier(calls).is_some() && !has_rollback(&system, undone.job),
            None => has_rollback(&system, job),
        };
        if !is_set {
            let has_run = calls.run.output(&self.own("stopped_ms")) != since_ms(&system);
            if (has_run || system.spec.image() != Some(&self.old)) && !calls.is_marked(&self.own(REVERTING)) {
                // The snapshot must have the newest data of the old image.
                self.take_snapshot(calls).await?;
            }
            let mut rollbacks = self.earlier(calls).unwrap_or_else(|| system.object.runtime.rollbacks.clone());
            calls.run.set_output(&self.own(EARLIER), &rollbacks);
            calls.run.store_outputs()?;
            if self.is_rollback() {
                let snapshot = rollbacks.pop().map_or_else(|| to_name(BEFORE_UPDATE), |undone| Ok(undone.snapshot))?;
                calls.mark(&self.own(REVERTING))?;
                self.revert(calls, &system, snapshot).await?;
            } else {
                rollbacks.push(Rollback {
                    job,
                    image: calls.acp.objects().get(Kind::Image, self.old.as_str()).await?.uid,
                    snapshot: self.snapshot()?,
                    taken_ms: calls.run.output(&self.own("taken_ms")).as_u64().unwrap_or_else(|| wall_now().0),
                    containers: self.containers,
                    is_outdated: false,
                });
            }
            let index = self.write(calls, &self.new_image(calls)?, &rollbacks).await?;
            calls.run.set_output(&self.own(SET_INDEX), index);
        }
        calls.applied(self.system, self.newest(calls).await?.object.version).await?;
        calls.run.set_output(&self.own("set_ms"), since_ms(&calls.system(self.system).await?));
        Ok(())
    }

    /// Puts the old data and then the old image back, unless somebody has set a third image.
    pub(crate) async fn restore(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        let Some(system) = System::find(&calls.acp, &self.system).await? else { return Ok(()) };
        let is_changed = has_rollback(&system, calls.run.job.id()) || calls.is_marked(&self.own(REVERTING));
        let is_known = [Some(&self.old), Some(&self.new_image(calls)?)].contains(&system.spec.image());
        if is_changed && is_known && !calls.is_marked(&self.own(RESTORED)) {
            self.save_writes(calls, &system).await?;
            if self.is_rollback() {
                self.prepare_undo_of_rollback(calls, &system).await?;
            }
            self.revert(calls, &system, self.snapshot()?).await?;
            let is_outdated = calls.is_marked(&self.own(CHANGED))
                || (self.is_rollback()
                    && self.with_old_image(&system.object.spec)
                        != self.with_old_image(&self.newest(calls).await?.object.spec));
            let mut rollbacks = self.earlier(calls).unwrap_or_default();
            rollbacks.iter_mut().for_each(|rollback| rollback.is_outdated |= is_outdated);
            self.write(calls, &self.old, &rollbacks).await?;
            calls.mark(&self.own(RESTORED))?;
        }
        calls.applied(self.system, self.newest(calls).await?.object.version).await
    }

    /// Decides whether the update can still be rolled back after this rollback is undone. The log marks the rollbacks that a
    /// change outdates, but a rollback takes its own entry out of it.
    async fn prepare_undo_of_rollback(&self, calls: &StepCalls<'_>, system: &System) -> Result<(), Failure> {
        if let Some(index) = calls.run.output(&self.own(SET_INDEX)).as_u64() {
            return if self.is_changed_since(calls, system, index).await {
                calls.mark(&self.own(CHANGED))
            } else {
                Ok(())
            };
        }
        let mut rollbacks = system.object.runtime.rollbacks.clone();
        let is_own = |last: &mut Rollback| self.undoes.as_ref().is_some_and(|undone| undone.job == last.job);
        let (Some(own), Some(image)) = (rollbacks.pop_if(is_own), system.spec.image()) else { return Ok(()) };
        if own.is_outdated {
            calls.mark(&self.own(CHANGED))?;
        }
        // The entry is still there, and the log would count the image that the undo puts back as a change.
        let index = self.write(calls, image, &rollbacks).await?;
        calls.run.set_output(&self.own(SET_INDEX), index);
        calls.run.store_outputs()
    }

    /// Returns whether somebody may have changed a container after this log entry. An earlier attempt of the undo changes
    /// only the image.
    async fn is_changed_since(&self, calls: &StepCalls<'_>, system: &System, index: u64) -> bool {
        if system.object.version <= index {
            return false;
        }
        let request = GetAtRequest { kind: Kind::System, name: None, uid: Some(self.system), node: None, index };
        let past = calls.acp.call::<GetAt>("cluster", request).await;
        !past.is_ok_and(|past| self.with_old_image(&past.spec) == self.with_old_image(&system.object.spec))
    }

    /// Returns a spec of the container with the image from before the job.
    fn with_old_image(&self, spec: &serde_json::Value) -> serde_json::Value {
        let mut spec = spec.clone();
        acp_wire_model::merge(&mut spec, &self.change(&self.old).patch);
        spec
    }

    /// Keeps the writes of a trial that others may rely on in a snapshot, which `health` reports.
    async fn save_writes(&self, calls: &StepCalls<'_>, system: &System) -> Result<(), Failure> {
        let is_needed = self.has_run(calls, system) && system.spec.has_volumes() && can_reach_others(&system.spec);
        if !is_needed || calls.is_marked(&self.own(SAVED)) {
            return Ok(());
        }
        let snapshot = match calls.run.output(&self.own(SAVED_AS)).as_str() {
            Some(chosen) => to_name(chosen)?,
            None => snapshots::for_failed_update(system).await?,
        };
        calls.run.set_output(&self.own(SAVED_AS), &snapshot);
        calls.run.store_outputs()?;
        calls.stop(self.system).await?;
        let note = format!(
            "{name} could connect to other systems while it was tried; snapshot {name}/{snapshot} keeps what it has written",
            name = system.name
        );
        replace_snapshot(calls, system, snapshot).await?;
        calls.run.push_output("notes", note);
        calls.mark(&self.own(SAVED))
    }

    /// Starts the container if it has to run, and fails if its program does not work.
    pub(crate) async fn try_image(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        if !self.starts() {
            return Ok(());
        }
        calls.mark(&self.own("tried"))?;
        if calls.system(self.system).await?.status.is_some_and(|status| !status.pending.is_empty()) {
            calls.stop(self.system).await?;
        }
        // A program that runs to its end, such as the migration of a database, runs once.
        if !(self.completes && calls.is_marked(STARTED)) {
            calls.start(self.system).await?;
            calls.mark(STARTED)?;
        }
        let mut result = self.wait_until_it_works(calls).await;
        if result.is_err() && calls.system(self.system).await?.was_asked_to_stop().await? {
            calls.mark(STOPPED)?;
            result = Err(Failure::precondition("somebody has stopped it during the update"));
        }
        match result {
            Err(failure) if failure.code == Code::FailedPrecondition => Err(trial::explain(calls, failure).await),
            result => result,
        }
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

/// Takes a snapshot, in place of the one that an earlier attempt of the step may have left.
async fn replace_snapshot(calls: &StepCalls<'_>, system: &System, snapshot: Name) -> Result<(), Failure> {
    calls.delete_snapshot(system, &snapshot).await?;
    if system.spec.has_volumes() {
        let request =
            TakeSnapshotRequest { name: system.name.clone(), snapshot, keep_ms: Some(KEEP_MS), memory: false };
        system.home.call::<TakeSnapshot>(HYPERVISOR, request).await?;
    }
    Ok(())
}

fn has_rollback(system: &System, job: Uid) -> bool {
    system.object.runtime.rollbacks.iter().any(|rollback| rollback.job == job)
}

/// Returns the time of the last change of a container's state, as an output.
fn since_ms(system: &System) -> serde_json::Value {
    json!(system.status.as_ref().map(|status| status.since_ms))
}
