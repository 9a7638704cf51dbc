//! Decides what a key or a user who is no admin can see and change.
//!
//! **Invariant**: no answer depends on an object that the caller cannot see. Most decisions need only its name.

pub(crate) mod calls;

use std::sync::Arc;

use acp_base::{Code, Name, Uid};
use acp_core_access::{Decision, decide};
use acp_core_cdb::{Json, Record, Refusal, SlotRecord, State, View, caller_of};
use acp_wire_api::{
    Scope,
    principal::{KeyMode, Rights},
};
use acp_wire_model::{
    Kind,
    deletion::is_reserved_name,
    entry::Action,
    project::{DEFAULT, SHARED_KINDS},
    runtime::Runtime,
};
use serde_json::Value;

/// A caller who is no admin, at one state of the log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tenant<'a> {
    pub(crate) state: &'a State,
    pub(crate) rights: &'a Rights,
    /// The caller as events name it.
    pub(crate) actor: &'a str,
}

/// The project of an object.
#[derive(Clone, Debug)]
pub(crate) struct Place<'a> {
    pub(crate) project: String,
    /// The declared object that it is, or the system that it belongs to.
    pub(crate) owner: Option<&'a Record>,
}

/// Finds the project of an object by its name or its ID. Objects of the cluster and unknown IDs have none.
pub(crate) fn place<'a>(state: &'a State, kind: Kind, name: &str) -> Option<Place<'a>> {
    let (first, rest) = name.split_once('/').unwrap_or((name, ""));
    match kind {
        Kind::Project => Some(Place { project: state.find(kind, name)?.name.to_string(), owner: None }),
        Kind::Snapshot => place(state, Kind::System, first),
        Kind::Replica => place(state, Kind::System, rest),
        Kind::Backup => match rest.split_once('/') {
            Some((kind, name)) => {
                place(state, kind.parse().ok().filter(|kind| [Kind::Share, Kind::Image].contains(kind))?, name)
            }
            // The backups of a purged system are found by its identity.
            None => place(state, Kind::System, rest).or_else(|| {
                Some(Place { project: state.project_of_identity(rest.parse().ok()?)?.to_owned(), owner: None })
            }),
        },
        Kind::Volume => {
            let (pool, volume): (Name, Name) = (first.parse().ok()?, rest.parse().ok()?);
            Some(Place {
                project: state.project_of_volume(&pool, &volume).to_owned(),
                owner: state.volume_holder(&pool, &volume),
            })
        }
        _ if !kind.is_in_project() => None,
        _ => {
            let deleted =
                || state.all_objects(kind).find(|record| record.is_deleted() && record.known_name().as_str() == name);
            match state.find(kind, name).or_else(deleted) {
                Some(record) => Some(Place {
                    project: state.project_of(record.known_name().as_str()).to_owned(),
                    owner: Some(record),
                }),
                None if name.parse::<Uid>().is_ok() || is_reserved_name(name) => None,
                None => Some(Place { project: state.project_of(name).to_owned(), owner: None }),
            }
        }
    }
}

/// Returns the error for an object that does not exist, or is hidden.
pub(crate) fn missing(kind: Kind, name: &str) -> Refusal {
    Refusal::new(Code::NotFound, format!("no {kind} named {name:?}"))
}

pub(crate) fn denied(text: String) -> Refusal {
    Refusal::new(Code::PermissionDenied, text)
}

impl<'a> Tenant<'a> {
    fn decide(&self, scope: Scope, place: &Place<'_>) -> Decision {
        let system = place.owner.filter(|owner| owner.kind == Kind::System).map(|owner| owner.name.as_str());
        decide(self.rights, scope, &place.project, system)
    }

    /// Returns the error for something that only admins can do.
    pub(crate) fn needs_admin(&self, what: &str) -> Refusal {
        let own = self.rights.projects.values().chain(self.rights.systems.values()).max().unwrap_or(&Scope::Read);
        denied(format!("{what} needs the scope admin, and {} has {own}: ask an admin", self.actor))
    }

    /// Whether the caller can read an object of a project, as it was at this time.
    pub(crate) fn sees(&self, kind: Kind, name: &str, at_ms: u64) -> bool {
        self.rights.reads_cluster()
            || place(self.state, kind, name).is_some_and(|place| {
                // A grant on a system does not show its project.
                self.decide(Scope::Read, &place) == Decision::Allowed
                    && at_ms >= self.state.project_created_ms(&place.project)
            })
    }

    /// Whether the caller can see a job, which has the fields of `Job`.
    pub(crate) fn sees_job(&self, job: &Value) -> bool {
        let object = job["object_kind"].as_str().and_then(|kind| kind.parse().ok()).zip(job["object_name"].as_str());
        let at_ms = job["started_ms"].as_u64().unwrap_or_default();
        object.is_some_and(|(kind, name)| self.sees(kind, name, at_ms))
            || job["actor"].as_str().and_then(caller_of).is_some_and(|starter| Some(starter) == caller_of(self.actor))
    }

    /// Checks the scope on an object that may not exist. From `exec` up, it must be open to writers too.
    pub(crate) fn require(&self, scope: Scope, kind: Kind, name: &str) -> Result<Place<'a>, Refusal> {
        let place = place(self.state, kind, name).ok_or_else(|| missing(kind, name))?;
        match self.decide(scope, &place) {
            Decision::Hidden => return Err(missing(kind, name)),
            Decision::Denied(own) => {
                let within =
                    if place.project == DEFAULT { String::new() } else { format!(" in project {}", place.project) };
                let text = format!(
                    "this needs the scope {scope}{within}, and {} has {own}: ask an admin for this scope",
                    self.actor
                );
                return Err(denied(text));
            }
            Decision::Allowed => {}
        }
        let is_granted =
            |owner: &&Record| self.rights.systems.get(owner.name.as_str()).is_some_and(|own| *own >= scope);
        let owner = place.owner.filter(|owner| {
            scope >= Scope::Exec && owner.kind != Kind::Proposal && !(owner.kind == Kind::System && is_granted(owner))
        });
        match owner.and_then(|owner| Some((owner, self.state.closed_reason(owner)?))) {
            Some((owner, reason)) => {
                Err(denied(format!("{} {} needs the scope admin: {reason}", owner.kind, owner.known_name())))
            }
            None => Ok(place),
        }
    }

    /// Checks that the caller can create an object with this name.
    pub(crate) fn require_new(&self, kind: Kind, name: &str) -> Result<Place<'a>, Refusal> {
        self.require(Scope::Write, kind, name).map_err(|refusal| match refusal.code {
            Code::NotFound => {
                let own =
                    self.rights.projects.iter().find(|(project, scope)| **scope >= Scope::Write && *project != DEFAULT);
                let remedy = own
                    .map_or_else(|| "ask an admin".to_owned(), |(project, _scope)| format!("end it with .{project}"));
                denied(format!(
                    "{} does not have the scope write in the project of the name {name}: {remedy}",
                    self.actor
                ))
            }
            _ => refusal,
        })
    }

    /// Checks the rights for a change of the log. Its values are checked later.
    pub(crate) fn check_action(&self, action: &Action) -> Result<(), Refusal> {
        self.state.names_in(action).iter().try_for_each(|(kind, name)| match kind.is_admins() {
            true => Err(self.needs_admin(&format!("changing {}", kind.one()))),
            false => self.require(Scope::Write, *kind, name).map(drop),
        })
    }

    /// Returns the highest scope in the guest of a system.
    pub(crate) fn guest_scope(&self, system: &str) -> Result<Scope, Refusal> {
        let highest = if self.rights.mode == Some(KeyMode::Propose) { Scope::Read } else { Scope::Exec };
        let mut scopes = [Scope::Exec, Scope::Operate].into_iter().filter(|scope| *scope <= highest);
        match scopes.find(|scope| self.require(*scope, Kind::System, system).is_ok()) {
            Some(scope) => Ok(scope),
            None => self.require(Scope::Read, Kind::System, system).map(|_place| Scope::Read),
        }
    }

    /// Returns an object as the caller can see it.
    pub(crate) fn show(&self, view: View) -> Option<View> {
        let (kind, name) = (view.kind, &*view.name);
        let status = || view.status().map(|slot| slot.data.to_value()).unwrap_or_default();
        let is_visible = match (kind, &view.record) {
            _ if self.rights.reads_cluster() => true,
            (Kind::Job, _) => self.sees_job(&status()),
            (Kind::Backup, _) => status()["from"].is_null() && self.sees(kind, name, u64::MAX),
            (Kind::Alarm, Some(alarm)) => {
                let (kind, name) = (
                    alarm.value["object_kind"].as_str().and_then(|kind| kind.parse().ok()),
                    alarm.value["object"].as_str(),
                );
                let since_ms = alarm.value["since_ms"].as_u64().unwrap_or_default();
                kind.zip(name).is_some_and(|(kind, name)| self.sees(kind, name, since_ms))
            }
            _ => self.sees(kind, name, u64::MAX),
        };
        if is_visible {
            // A clone of a container needs its variables and files. Those who may clone it also get its disks.
            let has_secrets = kind == Kind::System
                && self.rights.mode != Some(KeyMode::Propose)
                && view.record.as_ref().is_some_and(|record| record.value["vm"]["cloud_init"]["password"].is_null())
                && self.require(Scope::Write, kind, name).is_ok();
            return Some(if has_secrets { view } else { view.concealed() });
        }
        let is_used = self.rights.projects.keys().any(|project| self.state.may_use(project, kind, name));
        (kind == Kind::TemplateList || (SHARED_KINDS.contains(&kind) && is_used))
            .then(|| without_users(view.concealed()))
    }
}

/// Removes everything from a shared object that can name the objects which use it.
fn without_users(mut view: View) -> View {
    view.record = view.record.map(|record| Arc::new(Record { runtime: Runtime::default(), ..Record::clone(&record) }));
    for slot in &mut view.slots {
        let mut data = slot.data.to_value();
        data.as_object_mut()
            .into_iter()
            .for_each(|fields| fields.retain(|key, value| key == "state" || value.is_number() || value.is_boolean()));
        slot.slot = Arc::new(SlotRecord { data: Json::new(&data), ..SlotRecord::clone(&slot.slot) });
    }
    view
}
