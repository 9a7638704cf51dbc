//! Handlers that plan and make the changes of an undo or of a proposal, as one entry.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use acp_base::{Code, Failure, Uid};
use acp_core_cdb::{Key, PastChange, Preview, Refusal, Reversal, State, caller_of};
use acp_io_daemon::{Call, Caller};
use acp_wire_api::{
    Empty, Scope,
    cluster::{ApplyBatch, BatchPlan, BatchRequest, PlanBatch, PlannedChange, SystemSnapshot},
};
use acp_wire_model::{Kind, diff::diff, entry::Action};
use serde_json::{Value, json};

use super::{App, objects::is_running, secrets::keeps_nodes};
use crate::tenancy::Tenant;

/// Maximum number of conflicts that an error names.
const CONFLICTS_NAMED_MAX: usize = 8;

/// Time in milliseconds by which an undo may reach beyond the recycle bin, so that its exact period is accepted.
const BIN_MARGIN_MS: u64 = 60_000;

/// Changes, and the state after them.
#[derive(Debug)]
pub(super) struct Batch {
    before: State,
    pub(super) state: State,
    pub(super) actions: Vec<Action>,
    pub(super) versions: BTreeMap<Uid, u64>,
    pub(super) plan: BatchPlan,
    objects: BTreeSet<Uid>,
    undoes: Vec<u64>,
}

impl Batch {
    pub(super) fn new(state: State) -> Self {
        let (plan, versions) = (BatchPlan { index: state.index(), ..BatchPlan::default() }, BTreeMap::new());
        Self {
            before: state.clone(),
            state,
            actions: Vec::new(),
            versions,
            plan,
            objects: BTreeSet::new(),
            undoes: Vec::new(),
        }
    }

    pub(super) fn push(&mut self, action: Action) -> Result<(), Refusal> {
        self.objects.extend(self.state.apply_part(action.clone(), "")?);
        self.actions.push(action);
        Ok(())
    }

    /// Returns the systems that go to the recycle bin.
    fn deleted(&self) -> impl Iterator<Item = Uid> {
        let is_there =
            |state: &State, uid: Uid| state.get(uid).is_some_and(|one| one.kind == Kind::System && !one.is_deleted());
        self.objects.iter().copied().filter(move |uid| is_there(&self.before, *uid) && !is_there(&self.state, *uid))
    }
}

/// Makes the checks of a change that all callers get before the log.
pub(super) fn check_for_all(state: &State, action: &Action) -> Result<(), Refusal> {
    keeps_nodes(action).map_err(|failure| Refusal::new(failure.code, failure.message))?;
    state.check_new_disks(action)?;
    state.check_volume_users(action, false).and_then(|()| state.shares_no_subnet(action))
}

pub(super) async fn plan(app: Arc<App>, call: Call<PlanBatch>) -> Result<BatchPlan, Failure> {
    let Some(mut batch) = app.batch(&call.caller, &call.request).await? else { return Ok(BatchPlan::default()) };
    let mut plan = std::mem::take(&mut batch.plan);
    plan.stop.extend(batch.deleted());
    let runs = async |system: Uid| {
        app.database.get(Kind::System, Key::Uid(system)).await.is_ok_and(|found| is_running(&found.view))
    };
    for system in std::mem::take(&mut plan.stop).into_iter().collect::<BTreeSet<_>>() {
        plan.stop.extend(runs(system).await.then_some(system));
    }
    for name in std::mem::take(&mut plan.start) {
        let system = batch.state.find(Kind::System, name.as_str()).map_or(Uid::from_u128(0), |found| found.uid);
        plan.start.extend((plan.stop.contains(&system) || !runs(system).await).then_some(name));
    }
    for uid in &batch.objects {
        let present = |state: &State| state.get(*uid).filter(|record| !record.is_deleted()).cloned();
        let (before, after) = (present(&batch.before), present(&batch.state));
        let Some(record) = after.clone().or(before.clone()) else { continue };
        let (kind, name, uid) = (record.kind, record.name.clone(), *uid);
        let old = before.as_ref().map_or_else(|| json!({}), |old| Value::clone(&old.value));
        let action = match (&before, &after) {
            (None, _) if batch.before.get(uid).is_some() => {
                plan.effects.push(format!("{kind} {name} comes back from the recycle bin"));
                continue;
            }
            (_, None) if kind == Kind::System => {
                plan.effects.push(format!("{kind} {name} goes to the recycle bin"));
                continue;
            }
            (None, _) => Action::Create { kind, name, uid, spec: Value::Null },
            (_, None) => Action::Delete { kind, uid },
            (Some(old), Some(new)) => {
                if (old.runtime.protected, &old.runtime.volumes) != (new.runtime.protected, &new.runtime.volumes) {
                    plan.effects.push(format!("the protection or the recycle bin of {kind} {name} changes back"));
                }
                Action::Update { kind, uid, patch: Value::Null, runtime: None, if_version: None }
            }
        };
        let is_deleted = after.is_none();
        let mut described = app.describe(Preview { action, before, after }).await?;
        // A person cannot approve a command or user data without seeing it.
        for change in diff(&old, &record.value).into_iter().filter(|_| call.request.proposal.is_some()) {
            described
                .changes
                .iter_mut()
                .filter(|one| one.path == change.path)
                .for_each(|one: &mut PlannedChange| one.new.clone_from(&change.new));
        }
        plan.changes.extend((is_deleted || !described.changes.is_empty()).then_some(described));
    }
    let name = |uid: &Uid| batch.before.get(*uid).map(|found| found.known_name().to_string()).unwrap_or_default();
    plan.effects.splice(..0, plan.stop.iter().map(|uid| format!("system {} is stopped", name(uid))));
    plan.effects.extend(plan.start.iter().map(|name| format!("system {name} is started")));
    Ok(BatchPlan { has_entry: !batch.actions.is_empty(), ..plan })
}

pub(super) async fn apply(app: Arc<App>, call: Call<ApplyBatch>) -> Result<Empty, Failure> {
    if call.caller.principal().is_none_or(|principal| principal.job.is_none()) {
        return Err(Failure::new(Code::PermissionDenied, "only the job of an undo or of an approval can call this"));
    }
    let Some(batch) = app.batch(&call.caller, &call.request).await?.filter(|batch| !batch.actions.is_empty()) else {
        return Ok(Empty {});
    };
    for uid in batch.deleted() {
        let change = acp_wire_model::deletion::DeletionChange::Trash;
        app.check_trash(Some(&call.caller), &Action::Deletion { kind: Kind::System, uid, volume: None, change })
            .await?;
    }
    for action in &batch.actions {
        app.check_mirror(action).await?;
        app.check_shares(&call.caller, action).await?;
    }
    let known = batch.objects.iter().filter_map(|uid| Some((*uid, batch.before.get(*uid)?.version)));
    let versions = known.chain(batch.versions).collect::<BTreeMap<_, _>>().into_iter().collect();
    let action = Action::Batch { actions: batch.actions, versions, undoes: batch.undoes };
    super::objects::check_size(&json!(action))
        .map_err(|_large| Failure::invalid("these are too many changes for one entry; undo a shorter time first"))?;
    app.order_for(&call, &action).await.map(|_index| Empty {})
}

impl App {
    /// Makes the checks of a change that a caller who is no admin gets.
    pub(super) fn check_part(&self, tenant: Tenant<'_>, action: &Action) -> Result<(), Refusal> {
        check_tenant(tenant, &self.writer_limits, action)
    }

    async fn batch(&self, caller: &Caller, request: &BatchRequest) -> Result<Option<Batch>, Failure> {
        self.reach(Some(self.hubs.read_index().await?)).await?;
        let state = self.database.look(State::clone).await?;
        let batch = match (&request.proposal, &request.by) {
            (Some(name), None) => self.approval(caller, name, state).await?,
            (None, Some(by)) => Some(self.reversal(caller, by, request, state).await?),
            _ => return Err(Failure::invalid("give either a proposal or by")),
        };
        let Some(batch) = batch else { return Ok(None) };
        // The earlier changes of a system that the batch deletes need not reach its guest.
        let deleted: Vec<Uid> = batch.deleted().collect();
        for action in &batch.actions {
            if let Action::Update { kind: Kind::System, uid, patch, .. } = action
                && !deleted.contains(uid)
            {
                self.check_first_start(caller, *uid, patch).await?;
            }
        }
        Ok(Some(batch))
    }

    async fn reversal(
        &self,
        caller: &Caller,
        by: &str,
        request: &BatchRequest,
        state: State,
    ) -> Result<Batch, Failure> {
        let earliest_ms = acp_io_daemon::wall_now().0.saturating_sub(state.trash_keep_ms());
        // The job of an allowed undo calls again later.
        if state.trash_keep_ms() > 0
            && request.from_ms.saturating_add(BIN_MARGIN_MS) < earliest_ms
            && !request.partial
            && request.until.is_none()
        {
            return Err(Failure::precondition(format!(
                "since: the recycle bin reaches back only to {}; give a shorter time, or add --partial",
                acp_base::WallTime(earliest_ms)
            )));
        }
        self.stored(state.index()).await?;
        let changes = self.history.changes_since(request.from_ms, state.index()).await?;
        let callers = callers(&state, &changes, by)?;
        let (rights, actor) = (caller.principal().and_then(|principal| principal.rights.clone()), caller.actor());
        let (until, limits, mut batch) =
            (request.until.unwrap_or(u64::MAX), self.writer_limits.clone(), Batch::new(state));
        let (own, name) = (rights.clone(), by.to_owned());
        let (mut batch, reversal): (Batch, Reversal) = crate::history::aside(move || {
            let tenant = own.as_ref().map(|rights| Tenant { state: &batch.before, rights, actor: &actor });
            let is_own = |change: &PastChange| {
                let is_by = caller_of(&change.actor)
                    .is_some_and(|(kind, name)| callers.contains(&(kind.to_owned(), name.to_owned())));
                is_by && change.index <= until && tenant.is_none_or(|tenant| is_visible(tenant, change))
            };
            if !changes.iter().any(is_own) {
                return Err(Failure::not_found(format!(
                    "no key or user named {name} has changed anything in this time; see: acpctl event list"
                )));
            }
            let check = |state: &State, action: &Action| {
                tenant.iter().try_for_each(|tenant| check_tenant(Tenant { state, ..*tenant }, &limits, action))?;
                check_for_all(state, action)
            };
            let reversal = batch.state.reverse(&changes, is_own, check);
            Ok((batch, reversal))
        })
        .await?;
        let Reversal { actions, undoes, objects, conflicts, kept, power, snapshots } = reversal;
        if !conflicts.is_empty() && !request.partial {
            let more = Some(conflicts.len().saturating_sub(CONFLICTS_NAMED_MAX))
                .filter(|more| *more > 0)
                .map(|more| format!("and {more} more"));
            let all = conflicts.into_iter().take(CONFLICTS_NAMED_MAX).chain(more).collect::<Vec<_>>().join("\n  ");
            return Err(Failure::new(
                Code::Conflict,
                format!("cannot undo all changes of {by}; to undo the others, add --partial:\n  {all}"),
            ));
        }
        keeps_bin(&batch)?;
        let gives_access = |uid: &Uid| {
            batch.before.get(*uid).is_some_and(|one| [Kind::User, Kind::Grant, Kind::Provider].contains(&one.kind))
        };
        if objects.iter().any(gives_access) {
            caller.check_recent_sign_in("changing users and grants")?;
        }
        (batch.actions, batch.undoes, batch.objects) = (actions, undoes.into_iter().collect(), objects);
        (batch.plan.conflicts, batch.plan.irreversible) = (conflicts, kept);
        self.add_guests(&mut batch, (rights.as_ref(), &caller.actor()), power, snapshots, request.data)
            .await
            .map(|()| batch)
    }

    /// Adds the power states and the snapshots to an undo.
    async fn add_guests(
        &self,
        batch: &mut Batch,
        (rights, actor): (Option<&acp_wire_api::principal::Rights>, &str),
        mut power: BTreeMap<Uid, bool>,
        snapshots: BTreeMap<Uid, acp_base::Name>,
        has_data: bool,
    ) -> Result<(), Failure> {
        let Batch { state, plan, before, .. } = batch;
        let present = |uid: Uid, scope| {
            let system = state.get(uid).filter(|system| !system.is_deleted())?;
            rights
                .is_none_or(|rights| {
                    Tenant { state, rights, actor }.require(scope, Kind::System, system.name.as_str()).is_ok()
                })
                .then_some(&system.name)
        };
        for (system, snapshot) in snapshots {
            let Some(name) = present(system, Scope::Write) else { continue };
            let known = format!("{}/{snapshot}", before.get(system).map_or(name, |found| &found.name));
            let found = self.database.get(Kind::Snapshot, Key::Name(known)).await.ok();
            let taken = found
                .and_then(|found| found.view.status()?.data.to_value()["taken_ms"].as_u64())
                .map(acp_base::WallTime);
            // Snapshots of a system in the recycle bin are not listed.
            if taken.is_none() && before.get(system).is_some_and(|found| !found.is_deleted()) {
                plan.irreversible.push(format!("the data of system {name}: its snapshot {snapshot} is gone"));
                continue;
            }
            let since = taken.map_or_else(|| "it".to_owned(), |taken| taken.to_string());
            if !has_data {
                plan.irreversible
                    .push(format!("the data of system {name}: to return to its snapshot {snapshot}, add --data"));
                continue;
            }
            plan.effects.push(format!("the disks of system {name} return to snapshot {snapshot}: all writes since {since} are lost, also those of others"));
            let runs =
                self.database.get(Kind::System, Key::Uid(system)).await.is_ok_and(|found| is_running(&found.view));
            power.entry(system).or_insert(runs);
            plan.stop.push(system);
            plan.revert.push(SystemSnapshot { system, snapshot });
        }
        for (system, was_on) in power {
            match present(system, Scope::Operate) {
                Some(name) if was_on => plan.start.push(name.clone()),
                Some(_name) => plan.stop.push(system),
                None => {}
            }
        }
        Ok(())
    }
}

/// Refuses changes that overfill the recycle bin of a project.
fn keeps_bin(Batch { before, state, .. }: &Batch) -> Result<(), Failure> {
    let is_full = |project: &&str| {
        let quota = state.project(project).and_then(|spec| spec.disk_bytes);
        quota.is_some_and(|quota| state.usage(project).deleted_bytes > quota.0.max(before.usage(project).deleted_bytes))
    };
    state.project_names().find(is_full).map_or(Ok(()), |project| {
        let remedy = "undelete something, or ask an admin to purge an entry or to raise the quota";
        Err(Failure::precondition(format!(
            "the new systems do not fit into the recycle bin of project {project}: {remedy}"
        )))
    })
}

fn check_tenant(tenant: Tenant<'_>, limits: &acp_core_cdb::WriterLimits, action: &Action) -> Result<(), Refusal> {
    tenant.check_action(action)?;
    // An object that comes back has its old ID, which a creation would not accept.
    let fresh = match action.clone() {
        Action::Create { kind, name, spec, .. } => Action::Create { kind, name, spec, uid: Uid::from_u128(u128::MAX) },
        other => other,
    };
    tenant.state.check_writer(&fresh).and_then(|()| tenant.state.check_writer_network(&fresh, limits))
}

/// Whether a caller can see the object of a change, under its old and its new name.
fn is_visible(tenant: Tenant<'_>, change: &PastChange) -> bool {
    let names = match &change.action {
        Action::Deletion { volume: Some(_), .. } => tenant.state.names_in(&change.action),
        _ => change
            .before
            .iter()
            .chain(&change.after)
            .map(|record| (record.kind, record.known_name().to_string()))
            .collect(),
    };
    let now =
        change.after.as_ref().and_then(|record| tenant.state.get(record.uid)).filter(|now| now.kind != Kind::Pool);
    let mut all = names.iter().cloned().chain(now.map(|now| (now.kind, now.known_name().to_string())));
    tenant.rights.reads_cluster()
        || (!names.is_empty() && all.all(|(kind, name)| tenant.sees(kind, &name, change.time_ms)))
}

/// Returns the keys and the user that `by` means, as [`caller_of`] names them.
fn callers(state: &State, changes: &[PastChange], by: &str) -> Result<BTreeSet<(String, String)>, Failure> {
    let (kinds, name) = match by.split_once('/') {
        Some((kind @ ("key" | "user"), name)) => (vec![kind], name),
        _ => (vec!["key", "user"], by),
    };
    let user = state.find(Kind::User, name).filter(|_| kinds.contains(&"user")).map(|user| user.uid);
    let keys = state.members().keys();
    let has_acted = |kind| changes.iter().any(|change| caller_of(&change.actor) == Some((kind, name)));
    if kinds.len() > 1
        && has_acted("user")
        && has_acted("key")
        && !keys.iter().any(|key| key.name == name && key.owner == user)
    {
        return Err(Failure::invalid(format!(
            "by: a key and a user are named {name}; write key/{name} or user/{name}"
        )));
    }
    let own =
        keys.into_iter().filter(|key| user.is_some() && key.owner == user).map(|key| ("key".to_owned(), key.name));
    Ok(kinds.into_iter().map(|kind| (kind.to_owned(), name.to_owned())).chain(own).collect())
}
