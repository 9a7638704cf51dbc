//! The objects to which a system refers, directly or through others. A backup contains them, and a restore creates the missing ones.
//!
//! **Invariant**: a restore changes no object that existed before it, and no card of a host.

use crate::repository::Repository;
use acp_wire_api::backup::worker::StoredBackup;
use std::collections::BTreeSet;

use acp_base::{Code, Failure, Name, Uid};
use acp_core_cdb::Spec;
use acp_wire_api::cluster::{Create, CreateRequest, PlanAction, PlanStep, Update, UpdateRequest};
use acp_wire_model::{
    Kind, Object,
    image::is_downloadable,
    notes::without_notes,
    resource::{Resource as _, conceal},
    system::SystemSpec,
};
use serde_json::{Value, json};

use crate::api::Api;

fn names_in_system(mut spec: SystemSpec) -> Vec<(Kind, Name)> {
    let mut names = Vec::new();
    spec.names(&mut |kind, name| names.push((kind, name.clone())));
    names
}

fn names_in(object: &Object) -> impl Iterator<Item = (Kind, Name)> + use<> {
    let spec = Spec::read(object.kind, &without_notes(&object.spec));
    spec.map(|spec| spec.references()).unwrap_or_default().into_iter().filter(|(kind, _name)| *kind != Kind::Node)
}

/// Returns all objects that a system needs, without their secrets.
pub(crate) async fn of_system(api: &Api, spec: SystemSpec) -> Result<Vec<Object>, Failure> {
    let (mut open, mut seen, mut found) = (names_in_system(spec), BTreeSet::new(), Vec::new());
    while let Some((kind, name)) = open.pop() {
        if seen.insert((kind, name.clone()))
            && let Some(mut object) = api.find(kind, name.as_str()).await?
        {
            open.extend(names_in(&object));
            conceal(kind, &mut object.spec);
            object.slots.clear();
            found.push(object);
        }
    }
    Ok(found)
}

/// Finds the backups of the images and shares of a backed up system: for a share the last one from the system's node.
pub(crate) fn data_of(repository: &Repository, system: &StoredBackup, objects: &[Object]) -> Vec<(Name, StoredBackup)> {
    let all = repository.listed().unwrap_or_default();
    let newest = |object: &Object| {
        let is_of_node = |one: &StoredBackup| one.state.identity.is_none() || one.node == system.node;
        let is_usable = |one: &StoredBackup| one.damage.is_none() && !one.state.is_before_restore;
        let found = all.iter().rfind(|one| one.state.system == object.uid && is_usable(one) && is_of_node(one))?;
        Some((name_of(object).ok()?, found.clone()))
    };
    objects.iter().filter_map(newest).collect()
}

/// The objects in a backup, compared with those of this cluster.
#[derive(Debug, Default)]
pub(crate) struct References {
    /// Objects to create, the firewalls first.
    pub(crate) missing: Vec<Object>,
    /// The backups of the images and shares among them.
    pub(crate) data: Vec<(Name, StoredBackup)>,
    /// Firewalls whose rules differ from those in the backup.
    different: Vec<Name>,
    /// Missing objects that only the operator can create, each with the command.
    obstacles: Vec<String>,
}

impl References {
    /// Finds out what a system lacks. `stored` are the objects in its backup.
    pub(crate) async fn compare(
        api: &Api,
        spec: &SystemSpec,
        stored: Vec<Object>,
        data: &[(Name, StoredBackup)],
    ) -> Result<Self, Failure> {
        let (mut open, mut seen, mut all) = (names_in_system(spec.clone()), BTreeSet::new(), Self::default());
        while let Some((kind, name)) = open.pop() {
            if !seen.insert((kind, name.clone())) {
                continue;
            }
            let old = stored.iter().find(|object| object.kind == kind && object.name == name.as_str());
            if let Some(present) = api.find(kind, name.as_str()).await? {
                let differs = old.is_some_and(|old| kind == Kind::Firewall && settings(old) != settings(&present));
                all.different.extend(differs.then_some(name));
                continue;
            }
            let is_it =
                |(its, backup): &&(Name, StoredBackup)| *its == name && backup.state.kind.object_kind() == Some(kind);
            if let Some((mut object, data)) =
                old.filter(|old| old.spec["path"].is_null()).cloned().zip(data.iter().find(is_it))
            {
                if kind == Kind::Image
                    || api.find(Kind::Pool, object.spec["pool"].as_str().unwrap_or_default()).await?.is_none()
                {
                    object.spec["pool"] = "default".into();
                }
                all.missing.push(object);
                all.data.push(data.clone());
                continue;
            }
            match old.map_or_else(|| Some(format!("acpctl {kind} create {name}")), own_command) {
                Some(command) => all.obstacles.push(format!("{kind} {name} is missing; to create it: {command}")),
                None => {
                    open.extend(old.into_iter().flat_map(names_in));
                    all.missing.extend(old.cloned());
                }
            }
        }
        all.missing.sort_by_key(|object| (object.kind != Kind::Firewall, object.name.clone()));
        Ok(all)
    }

    /// Describes what the restore creates, and what it leaves as it is.
    pub(crate) fn notes(&self) -> impl Iterator<Item = String> {
        let created = self.missing.iter().map(|one| {
            let subnets = ["address", "address6"].into_iter().filter_map(|field| one.spec[field].as_str());
            format!(
                "{} {} is created from the backup{}",
                one.kind,
                one.name,
                subnets.map(|subnet| [", with ", subnet].concat()).collect::<String>()
            )
        });
        created.chain(self.different.iter().map(|name| format!("firewall {name} differs from the one in the backup")))
    }

    /// Returns the changes for a plan of the cluster. Fails if the caller has to create an object first.
    pub(crate) fn plan(&self, is_admin: bool) -> Result<Vec<PlanStep>, Failure> {
        if !self.obstacles.is_empty() {
            return Err(Failure::precondition(self.obstacles.join("\n  also: ")));
        } else if let Some(Object { kind, name, .. }) = self.missing.first().filter(|_| !is_admin) {
            let text = format!("{kind} {name} is missing, and creating it from the backup needs the scope admin");
            return Err(Failure::new(Code::PermissionDenied, text));
        }
        let mut steps = Vec::new();
        for object in &self.missing {
            steps.push(creation(object.kind, name_of(object)?, first_spec(object)));
        }
        for firewall in self.missing.iter().filter(|object| object.kind == Kind::Firewall) {
            let step = creation(Kind::Firewall, name_of(firewall)?, settings(firewall));
            steps.push(PlanStep { action: PlanAction::Update, ..step });
        }
        Ok(steps)
    }
}

/// Returns the command for an object that depends on the hosts, or whose data is not in the backup.
fn own_command(Object { kind, name, spec, .. }: &Object) -> Option<String> {
    let text = |field: &str| spec[field].as_str();
    Some(match kind {
        Kind::Firewall => return None,
        Kind::Network => match (text("uplink"), text("trunk")) {
            (None, None) => return None,
            (Some(card), _) => format!("acpctl network create {name} --uplink CARD (it had {card:?})"),
            (None, Some(trunk)) => {
                format!("acpctl network create {name} --trunk NETWORK (it had {trunk:?}, and VLAN {})", spec["vlan"])
            }
        },
        Kind::Image => match text("source").filter(|source| is_downloadable(source)) {
            Some(source) => format!("acpctl image import {name} {source:?}"),
            None => format!("acpctl image import {name} FILE"),
        },
        Kind::Share if text("volume").is_some() => return None,
        Kind::Share => match text("path") {
            Some(path) => format!("acpctl share create {name} --path PATH (it had {path:?})"),
            None => format!("acpctl share create {name} (its files have no backup)"),
        },
        _ => format!("acpctl {kind} create {name}"),
    })
}

/// Returns the spec of an object for any nodes. Those of the backup may be gone.
fn settings(object: &Object) -> Value {
    let mut spec = object.spec.clone();
    spec.as_object_mut().map(|fields| fields.remove("nodes"));
    spec
}

/// Firewalls may refer to each other, so they get their rules when all of them exist.
fn first_spec(object: &Object) -> Value {
    if object.kind == Kind::Firewall { json!({}) } else { settings(object) }
}

fn name_of(object: &Object) -> Result<Name, Failure> {
    object.name.parse().map_err(|error| Failure::invalid(format!("a name in the backup: {error}")))
}

/// Returns the step of a plan that creates an object.
pub(crate) fn creation(kind: Kind, name: Name, spec: Value) -> PlanStep {
    PlanStep { action: PlanAction::Create, kind, name, spec: Some(spec), to: None, if_version: None, force: false }
}

/// Pairs the missing objects of a new system with their ids, by which a job recognizes its own objects after a restart.
fn with_ids(missing: &[Object], system: Uid) -> impl Iterator<Item = (&Object, Uid)> {
    missing.iter().zip(1..).map(move |(object, number)| (object, Uid::from_u128(system.as_u128() ^ number)))
}

/// Creates the missing objects of the new system with this id.
pub(crate) async fn create(api: &Api, missing: &[Object], system: Uid, by: &str) -> Result<(), Failure> {
    for (object, uid) in with_ids(missing, system) {
        // The storage service declares an image when it has the file.
        if object.kind != Kind::Image && api.find(object.kind, &object.name).await?.is_none() {
            let request = CreateRequest::new(object.kind, name_of(object)?, Some(uid), first_spec(object));
            api.service("cluster").by(by).call::<Create>(request).await?;
        }
    }
    add_rules(api, missing, system, by).await
}

/// Gives the firewalls that were created for a system their rules. A restore that fails does this too, because the next one
/// would use them as they are.
pub(crate) async fn add_rules(api: &Api, missing: &[Object], system: Uid, by: &str) -> Result<(), Failure> {
    for (firewall, uid) in with_ids(missing, system).filter(|(object, _uid)| object.kind == Kind::Firewall) {
        if api.find(Kind::Firewall, &firewall.name).await?.is_some_and(|present| present.uid == uid) {
            let request =
                UpdateRequest { kind: Kind::Firewall, uid, patch: settings(firewall), runtime: None, if_version: None };
            api.service("cluster").by(by).call::<Update>(request).await?;
        }
    }
    Ok(())
}
