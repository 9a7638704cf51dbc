//! Plans of changes of declared objects: of one call, and of a list whose changes depend on each other.

use std::sync::Arc;

use acp_base::{Failure, Name, listed};
use acp_core_cdb::{Key, Preview, Record, Spec, State, check_spec_keys};
use acp_io_daemon::{Call, Caller, PreparedCall};
use acp_wire_api::{
    Method, cluster,
    cluster::{ObjectPlan, PlanAction, PlanReply, PlanStep, PlannedChange},
    plan::Plan,
};
use acp_wire_model::{
    Kind,
    deletion::DeletionChange,
    diff::{FieldChange, diff},
    entry::Action,
    resource::{CONCEALED, KindInfo, conceal},
    system::SystemSpec,
};
use serde_json::{Value, json};

use super::{
    App,
    conditions::check_conditions,
    fields::{check_first_boot, check_time_zone},
    first_start::{check_keys, clean_keys},
    objects::{WriteOutcome, check_size, is_running, random_key},
    secrets::{check_declares, is_writer, keeps_nodes},
    writers::is_limited,
};

/// Maximum number of steps. All other callers wait for the database while it plans them.
const STEPS_MAX: usize = 1_000;

/// Maximum number of users that a plan names.
const USERS_SHOWN_MAX: usize = 20;

pub(super) async fn plan(app: Arc<App>, call: Call<cluster::Plan>) -> Result<PlanReply, Failure> {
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
        check_step(&call.caller, step).map_err(|failure| about(at, failure))?;
    }
    app.reach(Some(app.hubs.read_index().await?)).await?;
    let is_limited = is_limited(&call.caller);
    let previews = app
        .database
        .look(move |state| {
            for step in steps.iter_mut().filter(|step| is_limited && step.action == PlanAction::Create) {
                super::creation::limit_schedule(state, step.kind, &step.name, step.spec.iter_mut());
            }
            state.plan(&steps)
        })
        .await?;
    let previews = previews.map_err(|(at, refusal)| about(at, refusal.into()))?;
    let mut plans = Vec::new();
    for (at, (step, preview)) in call.request.steps.iter().zip(previews).enumerate() {
        // Placement only knows the objects that exist.
        let can_place =
            plans.iter().all(|earlier: &ObjectPlan| earlier.kind == Kind::System || earlier.changes.is_empty());
        let planned = app.plan_step(&call.caller, step, preview, can_place).await;
        plans.push(planned.map_err(|failure| about(at, failure))?);
    }
    Ok(PlanReply { plans })
}

/// Checks the permission and the keys of a step, and gives a new repository its key.
fn check_step(caller: &Caller, step: &mut PlanStep) -> Result<(), Failure> {
    // A job plans with a stand-in for an image that it will import.
    let is_import = (step.action, step.kind) == (PlanAction::Create, Kind::Image) && caller.is_delegated();
    check_declares(caller, if is_import { Kind::System } else { step.kind })?;
    let Some(spec) = &mut step.spec else { return Ok(()) };
    check_spec_keys(step.kind, spec)?;
    clean_keys(step.kind, spec);
    if step.action == PlanAction::Create {
        check_keys(caller, step.kind, spec)?;
    }
    if (step.action, step.kind) == (PlanAction::Create, Kind::Repository) && spec.is_object() && spec["key"].is_null() {
        spec["key"] = json!(random_key()?);
    }
    Ok(())
}

impl App {
    /// Checks an action. Its commit proposes it, and builds the reply from the result.
    pub(super) async fn prepare<M: Method>(
        self: Arc<Self>,
        call: Call<M>,
        action: Action,
        reply: impl FnOnce(&Caller, WriteOutcome) -> M::Reply + Send + 'static,
    ) -> Result<PreparedCall<M::Reply>, Failure> {
        let unchanged = self.check_action(&call.caller, &action).await?;
        let plan = if call.context.is_plan { self.plan_action(action.clone()).await? } else { Plan::default() };
        Ok(PreparedCall::new(plan, async move {
            let written = match unchanged {
                Some(unchanged) => unchanged,
                None => self.commit(&call, &action).await?,
            };
            Ok(reply(&call.caller, written))
        }))
    }

    /// Runs the rules of the log for an action, and describes its result.
    async fn plan_action(&self, action: Action) -> Result<Plan, Failure> {
        self.reach(Some(self.hubs.read_index().await?)).await?;
        if matches!(action, Action::Deletion { .. }) {
            return self.plan_deletion(action).await;
        }
        let Some(preview) = self.database.look(move |state| state.preview(&action)).await?? else {
            return Ok(Plan::default());
        };
        let is_on_nodes = matches!(
            preview.after.as_ref().map(|new| new.kind),
            Some(Kind::System | Kind::Network | Kind::Pool | Kind::Repository)
        );
        let unchecked = is_on_nodes
            .then(|| "whether its nodes have the volumes, interfaces and directories that it names".to_owned());
        Ok(Plan {
            changes: vec![self.describe(preview).await?],
            unchecked: Vec::from_iter(unchecked),
            ..Plan::default()
        })
    }

    async fn runs(&self, before: Option<&Arc<Record>>) -> bool {
        let Some(old) = before.filter(|old| old.kind == Kind::System) else { return false };
        self.database.get(old.kind, Key::Uid(old.uid)).await.is_ok_and(|found| is_running(&found.view))
    }

    /// Makes the checks of a step that need more than the log, and describes its result.
    async fn plan_step(
        &self,
        caller: &Caller,
        step: &PlanStep,
        preview: Preview,
        can_place: bool,
    ) -> Result<ObjectPlan, Failure> {
        keeps_nodes(&preview.action)?;
        preview.check_new_disks()?;
        if is_writer(caller) {
            let asked = preview.clone();
            self.database.look(move |state| state.check_writer_preview(&asked)).await??;
        }
        let (kind, Preview { action, before, after }) = (step.kind, &preview);
        if is_limited(caller) {
            let (name, usual) =
                (after.as_ref().map_or(&step.name, |new| &new.name).clone(), self.writer_limits.clone());
            self.database
                .look(move |state| state.writer_limits(&name, &usual))
                .await?
                .check(before.as_ref().map(|old| &old.spec), after.as_ref().map(|new| &new.spec))?;
        }
        self.check_mapping(action).await?;
        self.check_mirror(action).await?;
        self.check_project(action).await?;
        if caller.is_direct() {
            self.check_direct(action).await?;
        }
        if caller.is_direct() && caller.node().is_none() {
            preview.check_container_files()?;
        }
        let asked = step.spec.as_ref().filter(|asked| kind == Kind::System && asked["node"].is_null());
        let placed = asked.filter(|_| step.action == PlanAction::Create && !self.peers.borrow().is_alone());
        if placed.is_none() {
            self.check_share_node(caller, &preview).await?;
        }
        match (action, after) {
            (Action::Create { .. }, Some(after)) => {
                let mut spec = Value::clone(&after.value);
                if placed.is_some() {
                    spec.as_object_mut().map(|fields| fields.remove("node"));
                }
                self.check_new(kind, &spec).await?;
            }
            (Action::Update { uid, patch, .. }, _) => {
                self.check_patch(caller, kind, *uid, patch).await?;
                self.keeps_boot_disk(*uid, patch).await?;
            }
            (Action::Delete { .. }, _) if !step.force && self.runs(before.as_ref()).await => {
                let name = &step.name;
                let text = format!("cannot delete system {name}: it is running; stop it: acpctl system stop {name}");
                return Err(Failure::precondition(text));
            }
            _ => {}
        }
        let mut is_kept = false;
        if let Action::Delete { kind: Kind::System, uid } = *action {
            self.check_trash(None, &Action::Deletion { kind, uid, volume: None, change: DeletionChange::Trash })
                .await?;
            is_kept = self.database.look(State::trash_keep_ms).await? > 0;
        }
        if let Some(asked) = placed.filter(|_| can_place) {
            self.placer.place(&step.name, asked).await?;
        }
        let mut plan = ObjectPlan { action: step.action, ..self.describe(preview).await? };
        plan.data_loss.retain(|_loss| !is_kept);
        if placed.is_some() {
            remove_node(&mut plan);
        }
        Ok(plan)
    }

    /// Describes the result of a change.
    pub(super) async fn describe(&self, Preview { action, before, after }: Preview) -> Result<ObjectPlan, Failure> {
        let object = before.as_ref().or(after.as_ref()).ok_or_else(|| Failure::internal("a change has no object"))?;
        let (kind, name, runs) = (object.kind, object.name.clone(), self.runs(before.as_ref()).await);
        let action = match action {
            Action::Create { .. } => PlanAction::Create,
            Action::Rename { .. } => PlanAction::Rename,
            Action::Delete { .. } => PlanAction::Delete,
            _ => PlanAction::Update,
        };
        let Some(mut spec) = after.as_ref().map(|after| Value::clone(&after.value)) else {
            let data_loss =
                KindInfo::of(kind).map(|about| about.data_loss.to_owned()).filter(|data_loss| !data_loss.is_empty());
            let mut data_loss = Vec::from_iter(data_loss);
            if kind == Kind::User {
                let keys = self.database.look(|state| state.key_origins(acp_io_daemon::wall_now().0)).await?;
                let own = keys.into_iter().filter(|key| key.owner == object.uid);
                data_loss.extend(own.map(|key| format!("the API key {}", key.name)));
            }
            return Ok(ObjectPlan {
                kind,
                name,
                action,
                after: None,
                changes: vec![],
                restart: vec![],
                data_loss,
                warnings: vec![],
            });
        };
        let mut changes =
            changes(kind, before.as_ref().map_or_else(|| json!({}), |old| Value::clone(&old.value)), &spec);
        if let Some((old, new)) = before.as_ref().zip(after.as_ref()).filter(|(old, new)| old.name != new.name) {
            let (old, new) = (Some(json!(old.name)), Some(json!(new.name)));
            changes.push(PlannedChange { path: "name".to_owned(), old, new });
        }
        let systems = before.as_deref().and_then(system).zip(after.as_deref().and_then(system));
        let mut restart = systems.filter(|_| runs).map(|(old, new)| new.restart_reasons(old)).unwrap_or_default();
        // The limits of a container change while it runs.
        restart.retain(|field| {
            !systems.is_some_and(|(_old, new)| new.is_container() && ["cpus", "memory"].contains(&field.as_str()))
        });
        let mut data_loss = systems.map(|(old, new)| detached(old, new)).unwrap_or_default();
        let mut warnings = Vec::new();
        if runs && systems.is_some_and(|(old, new)| new.is_container() && old.wants_mirror() != new.wants_mirror()) {
            warnings.push(format!("{name} restarts once, because its files move"));
        }
        if let Some((old, new)) = systems.filter(|(_old, new)| runs && new.is_container()) {
            warnings.extend(resized(old, new).map(|disk| format!("disk {disk} grows with the next start of {name}")));
        }
        if systems.is_some_and(|(old, new)| sets_files_aside(old, new)) {
            warnings.push(format!(
                "with another image, {name} starts without the files that it has written outside its volumes; they come back \
                 with the previous image for 7 days, and are then deleted"
            ));
        }
        if let (Kind::Provider, Some(old), Some(new)) = (kind, before, after) {
            data_loss.extend(self.database.look(move |state| unlinked(state, &old, &new)).await?);
        }
        conceal(kind, &mut spec);
        Ok(ObjectPlan { kind, name, action, after: Some(spec), changes, restart, data_loss, warnings })
    }

    /// Checks a new object.
    async fn check_new(&self, kind: Kind, spec: &Value) -> Result<(), Failure> {
        check_size(spec)?;
        self.check_only(kind, spec).await?;
        check_conditions(kind, spec)?;
        check_first_boot(kind, spec)?;
        check_time_zone(kind, spec)?;
        self.check_host(kind, spec).await.map(drop)
    }
}

/// Removes the node from the plan of a new system, because placement may choose another one for the real call.
pub(super) fn without_node(mut plan: Plan) -> Plan {
    plan.changes.iter_mut().for_each(remove_node);
    plan
}

fn remove_node(plan: &mut ObjectPlan) {
    plan.after.as_mut().and_then(Value::as_object_mut).map(|fields| fields.remove("node"));
    plan.changes.retain(|change| change.path != "node");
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

/// Lists the disks that get another size.
fn resized<'a>(old: &'a SystemSpec, new: &'a SystemSpec) -> impl Iterator<Item = &'a Name> {
    let disks = new.disks.0.iter();
    disks
        .filter(|(name, disk)| old.disks.0.get(*name).is_some_and(|before| before.size_bytes != disk.size_bytes))
        .map(|(name, _disk)| name)
}

/// Returns whether a container that can write to the files of its image gets another image.
fn sets_files_aside(old: &SystemSpec, new: &SystemSpec) -> bool {
    let image = |spec: &SystemSpec| spec.disks.0.values().find_map(|disk| disk.image.clone());
    old.is_container() && !old.container.read_only && image(old) != image(new)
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
