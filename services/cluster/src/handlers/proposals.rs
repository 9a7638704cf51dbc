//! Stores the changes that a key has asked for as a proposal, and converts them to a batch when a person approves it.

use std::{collections::BTreeSet, sync::Arc};

use acp_base::{Code, Failure, Name, Uid, listed};
use acp_core_access::{DecisionTime, key_rights, key_scope};
use acp_core_cdb::{Spec, State, check_spec_keys};
use acp_io_daemon::{Call, Caller, new_uid, wall_now};
use acp_wire_api::{
    Empty,
    cluster::{Authorize, CreateRequest, PlanAction, PlanStep, ProposeChanges},
    principal::{PrincipalKind, Rights},
};
use acp_wire_model::{
    Kind,
    deletion::DeletionChange,
    entry::Action,
    project::qualify,
    proposal::{LIFETIME_MS, ProposalSpec, ProposalState},
};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{App, batch::Batch};
use crate::tenancy::{Tenant, calls::Request, missing, place};

/// Maximum number of changes that a summary names.
const NAMED_MAX: usize = 3;

/// The field `changes` of a proposal.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Changes {
    /// ID of the key.
    key: Option<Uid>,
    steps: Vec<PlanStep>,
    /// Whether new objects get the defaults of commands.
    defaults: bool,
    stop: Vec<Name>,
    start: Vec<Name>,
}

/// Only reached by callers that make their changes themselves.
pub(super) async fn propose_changes(_app: Arc<App>, _call: Call<ProposeChanges>) -> Result<Empty, Failure> {
    Err(Failure::precondition("only a key with the mode propose makes proposals; make the changes directly"))
}

/// Converts a call to changes. `name` is the present name of its object.
fn changes_of(asked: Request<'_>, name: Option<Name>) -> Option<Changes> {
    let given = |field: &str| Some(asked.parameters[field].clone());
    let step = |action, kind: Option<Kind>, spec| {
        let if_version = asked.parameters["if_version"].as_u64();
        Some(PlanStep {
            spec,
            if_version,
            force: asked.parameters["force"] == true,
            ..PlanStep::new(action, kind?, name.clone()?)
        })
    };
    let (kind, system, mut changes) = (asked.kind(), Some(Kind::System), Changes::default());
    changes.defaults = asked.parameters["defaults"] == true;
    match asked.method.short_name() {
        "ProposeChanges" => changes.steps = asked.steps(),
        "Create" => changes.steps.push(step(PlanAction::Create, kind, given("spec"))?),
        "Update" if asked.parameters["runtime"].is_null() => {
            changes.steps.push(step(PlanAction::Update, kind, given("patch"))?)
        }
        "Replace" => changes.steps.push(step(PlanAction::Replace, kind, given("spec"))?),
        "Rename" => changes
            .steps
            .push(PlanStep { to: asked.text("name").parse().ok(), ..step(PlanAction::Rename, kind, None)? }),
        "Delete" => changes.steps.push(step(PlanAction::Delete, kind, None)?),
        "DeleteSystem" if asked.parameters["purge"] != true => {
            changes.steps.push(step(PlanAction::Delete, system, None)?)
        }
        "LaunchSystem" if asked.parameters["protect"] != true => {
            changes.steps.push(step(PlanAction::Create, system, given("spec"))?);
            changes.start.extend(name.filter(|_| asked.parameters["no_start"] != true));
        }
        "StartSystem" if asked.parameters["hold"] != true => changes.start.push(name?),
        "StopSystem" | "ShutdownSystem" => changes.stop.push(name?),
        "RestartSystem" => (changes.stop, changes.start) = (vec![name.clone()?], vec![name?]),
        _ => return None,
    }
    // Images and shares have files, which their own commands handle.
    let is_plain = |step: &PlanStep| {
        step.kind != Kind::Proposal && (step.kind != Kind::Image || step.action == PlanAction::Update)
    };
    changes.steps.iter().all(is_plain).then_some(changes)
}

impl Changes {
    /// Returns the objects, each with a verb.
    fn objects(&self) -> impl Iterator<Item = (&'static str, Kind, &Name)> {
        let verb = |step: &PlanStep| match step.action {
            PlanAction::Create => "create",
            PlanAction::Delete => "delete",
            PlanAction::Rename => "rename",
            PlanAction::Replace | PlanAction::Update => "change",
        };
        let steps = self.steps.iter().map(move |step| (verb(step), step.kind, &step.name));
        let stop = self.stop.iter().map(|name| ("stop", Kind::System, name));
        stop.chain(steps).chain(self.start.iter().map(|name| ("start", Kind::System, name)))
    }
}

impl App {
    /// Stores a call as a proposal. Returns the answer to the call.
    pub(super) async fn propose_call(&self, call: &Call<Authorize>, asked: Request<'_>) -> Failure {
        match self.store_proposal(call, asked).await {
            Ok(name) => Failure::new(
                Code::ApprovalRequired,
                format!("this is proposal {name}, and a person has to run: acpctl proposal approve {name}"),
            ),
            Err(failure) => failure,
        }
    }

    async fn store_proposal(&self, call: &Call<Authorize>, asked: Request<'_>) -> Result<Name, Failure> {
        self.reach(Some(self.hubs.read_index().await?)).await?;
        let (principal, actor) = (&call.request.principal, &call.context.by);
        let state = self.database.look(State::clone).await?;
        let given = if asked.method.target.fields() == ["uid"] { asked.text("uid") } else { asked.text("name") };
        let name = state
            .find(asked.kind().unwrap_or(Kind::System), given)
            .map(|found| found.name.clone())
            .or_else(|| given.parse().ok());
        let refused = || {
            Failure::new(
                Code::PermissionDenied,
                format!("{actor} can only propose changes of specs and of power states"),
            )
        };
        let changes = Changes { key: principal.uid, ..changes_of(asked, name).ok_or_else(refused)? };
        let projects: BTreeSet<_> = changes
            .objects()
            .filter_map(|(_verb, kind, name)| Some(place(&state, kind, name.as_str())?.project))
            .collect();
        let (Some(project), 1) = (projects.first(), projects.len()) else {
            return Err(Failure::invalid("a proposal needs changes, all in one project"));
        };
        let versions = changes.objects().filter_map(|(_verb, kind, name)| state.find(kind, name.as_str()));
        let words: Vec<String> = changes.objects().map(|(verb, kind, name)| format!("{verb} {kind} {name}")).collect();
        let spec = ProposalSpec {
            key: principal.name.clone().unwrap_or_default(),
            summary: listed(&words, NAMED_MAX).to_string(),
            changes: json!(changes).to_string().into(),
            versions: versions.map(|found| (found.uid.to_string(), found.version)).collect(),
            until_ms: wall_now().0 + LIFETIME_MS,
            approved_by: None,
        };
        // Nobody is asked to approve what would be refused.
        let mut batch = Batch::new(state);
        self.add_changes(&mut batch, &changes, &[(principal.rights.clone(), actor.clone())], &call.caller).await?;
        let (uid, spec) = (new_uid(), json!(spec));
        super::objects::check_size(&spec)?;
        let name: Name =
            qualify(&format!("p{}", uid.tail(5)), project).parse().expect("a short word and a project are a name");
        self.order_for(call, &Action::Create { kind: Kind::Proposal, name: name.clone(), uid, spec })
            .await
            .map(|_index| name)
    }

    /// Returns the changes of a proposal; `None` if this job has made them already.
    pub(super) async fn approval(&self, caller: &Caller, name: &Name, state: State) -> Result<Option<Batch>, Failure> {
        let (principal, actor) = (caller.principal(), caller.actor());
        let own = principal.and_then(|principal| principal.rights.clone());
        if let Some(rights) = &own {
            Tenant { state: &state, rights, actor: &actor }.require(
                acp_wire_api::Scope::Write,
                Kind::Proposal,
                name.as_str(),
            )?;
        }
        // The key of a node's root is the only one with this character.
        if principal.is_some_and(|it| {
            it.kind == PrincipalKind::Key && !it.name.as_ref().is_some_and(|name| name.starts_with("root@"))
        }) {
            return Err(Failure::new(Code::PermissionDenied, "a key cannot approve a proposal; sign in: acpctl login"));
        }
        let record =
            state.find(Kind::Proposal, name.as_str()).cloned().ok_or_else(|| missing(Kind::Proposal, name.as_str()))?;
        let Spec::Proposal(spec) = &record.spec else { return Err(Failure::internal("a proposal has another spec")) };
        let (name, key) = (&record.name, &spec.key);
        match (state.proposal_state(spec), &spec.approved_by) {
            (_, Some(_by)) if principal.is_some_and(|principal| principal.job.is_some()) => return Ok(None),
            (_, Some(by)) => {
                return Err(Failure::precondition(format!("proposal {name} was approved already, by {by}")));
            }
            (ProposalState::Stale, _) => {
                let text = format!(
                    "proposal {name} is stale: one of its objects has changed since; {key} has to propose it again"
                );
                return Err(Failure::new(Code::Conflict, text));
            }
            _ if spec.until_ms <= wall_now().0 => {
                return Err(Failure::precondition(format!("proposal {name} has expired")));
            }
            _ => {}
        }
        let changes: Changes = serde_json::from_str(spec.changes.reveal())
            .map_err(|error| Failure::internal(format!("proposal {name}: {error}")))?;
        let of_key = rights_of_key(&state, changes.key).map_err(|reason| {
            Failure::new(
                Code::PermissionDenied,
                format!("key {key} can no longer make the changes of proposal {name}: {reason}"),
            )
        })?;
        let mut batch = Batch::new(state);
        batch
            .versions
            .extend(spec.versions.iter().filter_map(|(uid, version)| Some((uid.parse::<Uid>().ok()?, *version))));
        self.add_changes(&mut batch, &changes, &[(of_key, format!("key {key}")), (own, actor.clone())], caller).await?;
        let (kind, uid, patch) = (Kind::Proposal, record.uid, json!({ "approved_by": actor }));
        batch.actions.push(Action::Update { kind, uid, patch, runtime: None, if_version: Some(record.version) });
        Ok(Some(batch))
    }

    /// Adds changes to a batch, after the checks that each of these callers would get.
    async fn add_changes(
        &self,
        batch: &mut Batch,
        changes: &Changes,
        callers: &[(Option<Rights>, String)],
        caller: &Caller,
    ) -> Result<(), Failure> {
        let tenants = || callers.iter().filter_map(|(rights, actor)| Some((rights.as_ref()?, actor.as_str())));
        for step in &changes.steps {
            let about = |failure: Failure| failure.context(format!("{} {}", step.kind, step.name));
            let action = self.action_of(batch, step, changes.defaults, caller).await.map_err(about)?;
            for (rights, actor) in tenants() {
                self.check_part(Tenant { state: &batch.state, rights, actor }, &action)
                    .map_err(|refusal| about(refusal.into()))?;
            }
            super::batch::check_for_all(&batch.state, &action)
                .and_then(|()| batch.push(action))
                .map_err(|refusal| about(refusal.into()))?;
        }
        for (name, is_stop) in
            changes.stop.iter().map(|name| (name, true)).chain(changes.start.iter().map(|name| (name, false)))
        {
            let system =
                batch.state.find(Kind::System, name.as_str()).ok_or_else(|| missing(Kind::System, name.as_str()))?.uid;
            for (rights, actor) in tenants() {
                Tenant { state: &batch.state, rights, actor }.require(
                    acp_wire_api::Scope::Operate,
                    Kind::System,
                    name.as_str(),
                )?;
            }
            if is_stop { batch.plan.stop.push(system) } else { batch.plan.start.push(name.clone()) }
        }
        Ok(())
    }

    /// Converts a step to the change of the log that its call would make.
    async fn action_of(
        &self,
        batch: &Batch,
        step: &PlanStep,
        defaults: bool,
        caller: &Caller,
    ) -> Result<Action, Failure> {
        let kind = step.kind;
        step.spec.iter().try_for_each(|spec| check_spec_keys(kind, spec))?;
        if step.action == PlanAction::Create {
            let spec = step.spec.clone().unwrap_or_else(|| json!({}));
            let request = CreateRequest { defaults, ..CreateRequest::new(kind, step.name.clone(), None, spec) };
            match self.complete_new(request, true).await {
                Ok((action, _conflicts)) => return Ok(action),
                // Placement knows only the objects that exist, so it fails if an earlier step creates one that the system needs.
                Err(failure) if batch.actions.is_empty() || kind != Kind::System => return Err(failure),
                Err(_depends) => {}
            }
        }
        let planned = batch.state.plan(std::slice::from_ref(step)).map_err(|(_at, refusal)| refusal)?.pop();
        Ok(match planned.ok_or_else(|| Failure::internal("a step has no plan"))?.action {
            Action::Create { name, spec, .. } => {
                self.complete_new(CreateRequest::new(kind, name, None, spec), true).await?.0
            }
            Action::Update { uid, patch, .. } => {
                self.check_patch(caller, kind, uid, &patch).await?;
                self.keeps_boot_disk(uid, &patch).await?;
                Action::Update { kind, uid, patch, runtime: None, if_version: None }
            }
            Action::Delete { kind: Kind::System, uid } => {
                Action::Deletion { kind, uid, volume: None, change: DeletionChange::Trash }
            }
            action => action,
        })
    }
}

/// Returns the present rights of a key, or why it has none.
fn rights_of_key(state: &State, uid: Option<Uid>) -> Result<Option<Rights>, String> {
    let (users, wall_ms) = (state.users(), wall_now().0);
    let key = state.members().keys().into_iter().find(|key| Some(key.uid) == uid).ok_or("it was revoked")?;
    key_scope(&users, &key, DecisionTime { wall_ms, offline_ms: 0 }).map_err(|denial| denial.to_string())?;
    Ok(key_rights(&users, &key, wall_ms))
}
