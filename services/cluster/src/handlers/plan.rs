//! Handler that plans changes: it makes the checks of the real calls, and proposes nothing.

use std::sync::Arc;

use acp_base::{Failure, listed};
use acp_client::{FieldChange, diff};
use acp_core_cdb::{Key, Preview, Record, Spec, State, check_spec_keys};
use acp_io_daemon::{Call, Caller};
use acp_wire_api::cluster::{ObjectPlan, Plan, PlanAction, PlanReply, PlanStep, PlannedChange};
use acp_wire_model::{
    Kind,
    entry::Action,
    resource::{CONCEALED, KindInfo, conceal},
    system::SystemSpec,
};
use serde_json::{Value, json};

use super::{
    App,
    conditions::check_conditions,
    objects::{check_first_boot, check_size, check_time_zone, is_running, random_key},
    secrets::{check_declares, is_writer, keeps_nodes},
    writers::is_limited,
};

/// Maximum number of steps. All other callers wait for the database while it plans them.
const STEPS_MAX: usize = 1_000;

/// Maximum number of users that a plan names.
const USERS_SHOWN_MAX: usize = 20;

pub(super) async fn plan(app: Arc<App>, call: Call<Plan>) -> Result<PlanReply, Failure> {
    let mut steps = call.request.steps.clone();
    if steps.len() > STEPS_MAX {
        let found = steps.len();
        return Err(Failure::invalid(format!("the plan has {found} steps; the maximum is {STEPS_MAX}: split it")));
    }
    // With several steps, an error must say which one it is about.
    let about = |at: usize, failure: Failure| match call.request.steps.as_slice() {
        [_only] => failure,
        all => failure.context(format!("{} {}", all[at].kind, all[at].name)),
    };
    for (at, step) in steps.iter_mut().enumerate() {
        prepare(&call.caller, step).map_err(|failure| about(at, failure))?;
    }
    app.reach(Some(app.hubs.read_index().await?)).await?;
    let previews = app.database.look(move |state| state.plan(&steps)).await?;
    let previews = previews.map_err(|(at, refusal)| about(at, refusal.into()))?;
    let mut plans = Vec::new();
    for (at, (step, preview)) in call.request.steps.iter().zip(previews).enumerate() {
        plans.push(app.describe_plan(&call.caller, step, preview).await.map_err(|failure| about(at, failure))?);
    }
    Ok(PlanReply { plans })
}

/// Checks the permission and the keys of a step, and gives a new repository its key.
fn prepare(caller: &Caller, step: &mut PlanStep) -> Result<(), Failure> {
    check_declares(caller, step.kind)?;
    let Some(spec) = &mut step.spec else { return Ok(()) };
    check_spec_keys(step.kind, spec)?;
    if (step.action, step.kind) == (PlanAction::Create, Kind::Repository) && spec.is_object() && spec["key"].is_null() {
        spec["key"] = json!(random_key()?);
    }
    Ok(())
}

impl App {
    /// Makes the checks that need more than the log, and describes the result of a step.
    async fn describe_plan(&self, caller: &Caller, step: &PlanStep, preview: Preview) -> Result<ObjectPlan, Failure> {
        keeps_nodes(&preview.action)?;
        if is_writer(caller) {
            let asked = preview.clone();
            self.database.look(move |state| state.check_writer_preview(&asked)).await??;
        }
        let (kind, Preview { action, before, after }) = (step.kind, preview);
        let runs = match &before {
            Some(old) if kind == Kind::System => {
                self.database.get(kind, Key::Uid(old.uid)).await.is_ok_and(|found| is_running(&found.view))
            }
            _ => false,
        };
        if is_limited(caller) {
            self.writer_limits.check(before.as_ref().map(|old| &old.spec), after.as_ref().map(|new| &new.spec))?;
        }
        self.check_mapping(&action).await?;
        let mut spec = after.as_ref().map(|after| Value::clone(&after.value));
        match (&action, &mut spec) {
            (Action::Create { .. }, Some(spec)) => self.check_new(step, spec).await?,
            (Action::Update { uid, patch, .. }, _) => {
                self.check_patch(caller, kind, *uid, patch).await?;
                self.keeps_boot_disk(*uid, patch).await?;
            }
            (Action::Delete { .. }, _) if runs && !step.force => {
                let name = &step.name;
                let text = format!("cannot delete system {name}: it is running; stop it: acpctl system stop {name}");
                return Err(Failure::precondition(text));
            }
            _ => {}
        }
        let Some(mut spec) = spec else {
            let data_loss =
                KindInfo::of(kind).map(|about| about.data_loss.to_owned()).filter(|data_loss| !data_loss.is_empty());
            return Ok(ObjectPlan {
                after: None,
                changes: vec![],
                restart: vec![],
                data_loss: Vec::from_iter(data_loss),
            });
        };
        let mut changes =
            changes(kind, before.as_ref().map_or_else(|| json!({}), |old| Value::clone(&old.value)), &spec);
        if let Some((old, new)) = before.as_ref().zip(after.as_ref()).filter(|(old, new)| old.name != new.name) {
            let (old, new) = (Some(json!(old.name)), Some(json!(new.name)));
            changes.push(PlannedChange { path: "name".to_owned(), old, new });
        }
        let systems = before.as_deref().and_then(system).zip(after.as_deref().and_then(system));
        let restart = systems.filter(|_| runs).map(|(old, new)| new.restart_reasons(old)).unwrap_or_default();
        let mut data_loss = systems.map(|(old, new)| detached(old, new)).unwrap_or_default();
        if let (Kind::Provider, Some(old), Some(new)) = (kind, before, after) {
            data_loss.extend(self.database.look(move |state| unlinked(state, &old, &new)).await?);
        }
        conceal(kind, &mut spec);
        Ok(ObjectPlan { after: Some(spec), changes, restart, data_loss })
    }

    /// Checks a new object. Removes the node from the spec of a system that placement will find one for.
    async fn check_new(&self, step: &PlanStep, spec: &mut Value) -> Result<(), Failure> {
        let is_placed = step.kind == Kind::System && step.spec.as_ref().is_none_or(|asked| asked["node"].is_null());
        if is_placed && !self.peers.borrow().is_alone() {
            spec.as_object_mut().map(|fields| fields.remove("node"));
        }
        check_size(spec)?;
        self.check_only(step.kind, spec).await?;
        check_conditions(step.kind, spec)?;
        check_first_boot(step.kind, spec)?;
        check_time_zone(step.kind, spec)?;
        self.check_host(step.kind, spec).await.map(drop)
    }
}

fn system(record: &Record) -> Option<&SystemSpec> {
    if let Spec::System(spec) = &record.spec { Some(spec) } else { None }
}

/// Lists the fields that differ. A changed secret is listed without its values.
fn changes(kind: Kind, mut old: Value, new: &Value) -> Vec<PlannedChange> {
    let (all, mut new) = (diff(&old, new), new.clone());
    conceal(kind, &mut old);
    conceal(kind, &mut new);
    let visible = diff(&old, &new);
    let show = |FieldChange { path, .. }| match visible.iter().find(|change| change.path == path) {
        Some(change) => PlannedChange { path, old: change.old.clone(), new: change.new.clone() },
        None => PlannedChange { path, old: Some(json!(CONCEALED)), new: Some(json!(CONCEALED)) },
    };
    all.into_iter().map(show).collect()
}

/// Describes the disks whose volumes the system no longer uses.
fn detached(old: &SystemSpec, new: &SystemSpec) -> Vec<String> {
    let places = old.disks.0.iter().filter_map(|(name, disk)| Some((name, disk.place()?)));
    let gone = places.filter(|(_name, place)| new.disks.0.values().all(|disk| disk.place() != Some(*place)));
    gone.map(|(name, (pool, volume))| format!("disk {name}, whose data stays in volume {pool}/{volume}")).collect()
}

/// Describes the users who lose their access because their provider gets another issuer.
fn unlinked(state: &State, old: &Record, new: &Record) -> Option<String> {
    let users: Vec<_> = state.unlinked_by(old, new).into_iter().map(|(_uid, name)| name).collect();
    (!users.is_empty()).then(|| {
        format!(
            "the link to its users {}: they have no access until you link each one (acpctl user link --help), and grants to \
             its groups apply to the groups of the new issuer",
            listed(&users, USERS_SHOWN_MAX)
        )
    })
}
