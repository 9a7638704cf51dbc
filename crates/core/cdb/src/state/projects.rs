//! Projects: to which one an object belongs, and what its spec can refer to.
//!
//! **Invariants**: an object refers only to objects of its own project, and to those in the project's `uses`. This also holds for
//! admins and daemons, so a restore or an import cannot do more than a creation. The name of a deleted project stays a project, so
//! that nothing which it has left falls to `default`.

use std::{collections::BTreeMap, net::Ipv4Addr, sync::Arc};

use acp_base::{Code, Name, Uid};
use acp_wire_model::{
    Kind,
    certificate::DEFAULT_ISSUER,
    cidr::Cidr,
    project::{DEFAULT, ProjectSpec, qualify, read_use, suffix},
    resource::Claim,
    system::SystemSpec,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{Effect, EntryEffects, Record, State, quotas::Reservation};
use crate::{Refusal, Spec, admit};

/// The state of a project beside its spec. It stays after the deletion.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct ProjectRecord {
    /// Time of its creation. Earlier events and jobs are those of another project.
    pub(super) created_ms: u64,
    /// Space beyond the specs, by `POOL/VOLUME`.
    pub(super) volumes: BTreeMap<String, Reservation>,
}

/// Returns the projects to which a volume could belong, the most specific one first: `web.shop-root` is a disk of `web.shop`.
pub fn volume_suffixes(volume: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(suffix(volume), |rest| rest.rsplit_once('-').map(|(start, _end)| start))
}

impl State {
    /// Returns the spec of a project.
    pub fn project(&self, name: &str) -> Option<&ProjectSpec> {
        match &self.objects.named(Kind::Project, &name.parse().ok()?)?.spec {
            Spec::Project(spec) => Some(spec),
            _ => None,
        }
    }

    /// Returns the names of all projects that have existed, except `default`.
    pub fn project_names(&self) -> impl Iterator<Item = &str> {
        self.header.projects.keys().map(String::as_str)
    }

    /// Returns the time at which a project was created; 0 for `default`.
    pub fn project_created_ms(&self, name: &str) -> u64 {
        self.header.projects.get(name).map_or(0, |project| project.created_ms)
    }

    /// Returns the project to which an object with this name belongs.
    pub fn project_of<'a>(&self, name: &'a str) -> &'a str {
        suffix(name).filter(|suffix| self.header.projects.contains_key(*suffix)).unwrap_or(DEFAULT)
    }

    /// Returns the project in the name of a volume.
    pub fn project_in_volume<'a>(&self, volume: &'a str) -> &'a str {
        volume_suffixes(volume).find(|suffix| self.header.projects.contains_key(*suffix)).unwrap_or(DEFAULT)
    }

    /// Returns the system that has a volume.
    pub fn volume_holder(&self, pool: &Name, volume: &Name) -> Option<&Record> {
        let pool = self.find(Kind::Pool, pool.as_str()).map_or(pool, |found| &found.name);
        Some(self.get(self.claims().holder(&Claim::Volume(pool.clone(), volume.clone()))?)?)
    }

    /// Returns the project of a volume. A system that has moved to another project keeps the names of its volumes.
    pub fn project_of_volume<'a>(&'a self, pool: &Name, volume: &'a Name) -> &'a str {
        let holder = self.volume_holder(pool, volume);
        holder.map_or_else(
            || self.project_in_volume(volume.as_str()),
            |system| self.project_of(system.known_name().as_str()),
        )
    }

    /// Returns the project of a purged system. Its backups are found by this identity.
    pub fn project_of_identity(&self, identity: Uid) -> Option<&str> {
        let recorded = self.header.identities.get(&identity).map(String::as_str);
        recorded.or_else(|| self.is_ended(identity).then_some(DEFAULT))
    }

    /// Whether the objects of a project can refer to this one, if it exists.
    pub fn may_use(&self, project: &str, kind: Kind, name: &str) -> bool {
        let owner = if kind.is_in_project() { self.project_of(name) } else { DEFAULT };
        let is_common =
            matches!((kind, name), (Kind::Node, _) | (Kind::Pool, DEFAULT) | (Kind::Issuer, DEFAULT_ISSUER));
        // Admission checks that it is the mirror of the system itself.
        let is_mirror = kind == Kind::Pool
            && self.find(kind, name).is_some_and(|pool| {
                admit::mirror::is_mirror(pool) && {
                    self.users_of(pool).iter().any(|user| self.project_of(user.known_name().as_str()) == project)
                }
            });
        owner == project
            || is_mirror
            || is_common
            || self.project(project).is_some_and(|spec| spec.uses.contains(&format!("{kind}/{name}")))
    }

    /// Returns a project that has this object in its `uses`.
    pub(super) fn shared_with(&self, kind: Kind, name: &Name) -> Option<&Name> {
        let mut users = self.claims().users(kind, name).filter_map(|user| self.get(user));
        users.find(|user| user.kind == Kind::Project).map(|project| &project.name)
    }

    /// Returns the full name of what a reference means in a project. A short name means the project's own object, unless it uses one
    /// of that name. IDs of objects that it cannot use stay as they are.
    pub fn resolve(&self, project: &str, kind: Kind, name: &Name) -> Name {
        let found = self.find(kind, name.as_str()).map_or(name, |record| &record.name);
        if self.may_use(project, kind, found.as_str()) {
            return found.clone();
        }
        let is_short = kind.is_in_project() && self.project_of(name.as_str()) == DEFAULT;
        let own = is_short.then(|| self.find(kind, &qualify(name.as_str(), project))).flatten();
        own.map_or(name, |record| &record.name).clone()
    }

    /// Parses the spec of the object with this name, and completes its references.
    pub(crate) fn read_for(&self, kind: Kind, name: &Name, asked: &Value, old: Option<&Spec>) -> Result<Spec, Refusal> {
        if !kind.is_in_project() || self.header.projects.is_empty() {
            return self.read(kind, asked);
        }
        let (project, mut spec) = (self.project_of(name.as_str()), Spec::read(kind, asked)?);
        let own = |name: &mut Name, owner: &str| -> Result<(), Refusal> {
            if owner == DEFAULT {
                *name = qualify(name.as_str(), project)
                    .parse()
                    .map_err(|error| Refusal::invalid(format!("{name}: {error}")))?;
            }
            Ok(())
        };
        let known = old.map(volumes_of).unwrap_or_default();
        let own_volume = |volume: &mut Name| match known.iter().any(|(_pool, known)| *known == volume) {
            true => Ok(()),
            false => own(volume, self.project_in_volume(volume.clone().as_str())),
        };
        match &mut spec {
            Spec::System(system) => {
                system
                    .nics
                    .0
                    .iter_mut()
                    .for_each(|(name, nic)| nic.network = nic.network.take().or(Some(name.clone())));
                system
                    .devices
                    .0
                    .iter_mut()
                    .for_each(|(name, one)| one.mapping = one.mapping.take().or(Some(name.clone())));
                system.disks.0.values_mut().flat_map(|disk| &mut disk.volume).try_for_each(own_volume)?;
                let container = &mut system.container;
                container.network_of = container.network_of.take().map(|name| self.resolve(project, kind, &name));
                let dependencies = std::mem::take(&mut container.depends_on.0).into_iter();
                container.depends_on =
                    dependencies.map(|(name, one)| (self.resolve(project, kind, &name), one)).collect();
            }
            Spec::Share(share) => share.volume.iter_mut().try_for_each(own_volume)?,
            _ => {}
        }
        spec.refer(|kind, name| Some(self.resolve(project, kind, name)));
        self.check_references(project, &spec).map(|()| spec)
    }

    /// Refuses references to objects that a project cannot use. The error does not depend on whether they exist.
    pub(crate) fn check_references(&self, project: &str, spec: &Spec) -> Result<(), Refusal> {
        let mut references = spec.references();
        if let Spec::System(SystemSpec { container, .. }) = spec {
            let others = container.depends_on.0.keys().chain(&container.network_of);
            references.extend(others.map(|name| (Kind::System, name.clone())));
        }
        references.iter().try_for_each(|(kind, name)| self.check_use(project, *kind, name))
    }

    /// Does the same for one reference, which [`Self::resolve`] has completed.
    ///
    /// # Errors
    /// `NotFound`, with the command that shares the object.
    pub fn check_use(&self, project: &str, kind: Kind, name: &Name) -> Result<(), Refusal> {
        let text = match self.project_of(name.as_str()) {
            _ if kind != Kind::Node && name.as_str().parse::<Uid>().is_ok() => {
                return Err(Refusal::not_found(kind, name.as_str()));
            }
            _ if self.may_use(project, kind, name.as_str()) => return Ok(()),
            owner if owner != DEFAULT && kind.is_in_project() => format!("the name belongs to project {owner}"),
            _ if read_use(&format!("{kind}/{name}")).is_none() => "it can only use its own".to_owned(),
            _ => {
                let uses = self.project(project).into_iter().flat_map(|spec| &spec.uses).map(|one| format!("{one},"));
                format!(
                    "an admin can share one: acpctl project set {project} --uses {}{kind}/{name}",
                    uses.collect::<Vec<_>>().concat()
                )
            }
        };
        Err(Refusal::new(Code::NotFound, format!("project {project} has no {kind} {name}: {text}")))
    }

    /// Removes the names of other projects' objects from an error about this object.
    pub(crate) fn without_foreign_names(&self, kind: Kind, name: &Name, mut refusal: Refusal) -> Refusal {
        if !kind.is_in_project() || self.header.projects.is_empty() || self.shared_with(kind, name).is_some() {
            return refusal;
        }
        let (project, text) = (self.project_of(name.as_str()), refusal.message.clone());
        let parts: Vec<&str> = text.split('"').collect();
        for pair in parts.windows(2) {
            let kind = pair[0].split_whitespace().next_back().and_then(|word| word.parse::<Kind>().ok());
            if let Some(kind) = kind.filter(|kind| kind.is_in_project() && !self.may_use(project, *kind, pair[1])) {
                refusal.message =
                    refusal.message.replace(&format!("{kind} {:?}", pair[1]), "an object of another project");
            }
        }
        refusal
    }

    /// Checks that a renamed object stays in its project, or is a system that can move to the other one.
    pub(super) fn check_move(&self, old: &Record, to: &Name) -> Result<(), Refusal> {
        let (kind, name) = (old.kind, old.known_name());
        let (from, project) = (self.project_of(name.as_str()), self.project_of(to.as_str()));
        let is_user = |other: &&Arc<Record>| match (&other.spec, &old.spec) {
            (Spec::System(SystemSpec { container, .. }), _) => {
                container.depends_on.0.contains_key(name) || container.network_of.as_ref() == Some(name)
            }
            (Spec::Ingress(ingress), _) => ingress.systems.contains(name),
            (share, system) => volumes_of(share).iter().any(|volume| volumes_of(system).contains(volume)),
        };
        let reason = match kind {
            Kind::Project | Kind::Proposal => {
                return Err(Refusal::precondition(format!("{} cannot be renamed", kind.one())));
            }
            _ if !kind.is_in_project() || from == project => return Ok(()),
            Kind::System => match [Kind::System, Kind::Ingress, Kind::Share]
                .into_iter()
                .flat_map(|kind| self.objects(kind))
                .find(is_user)
            {
                Some(user) => format!("{} needs it", self.describe(user.uid)),
                None => {
                    let Spec::System(spec) = &old.spec else { return Ok(()) };
                    let mut nics = spec.nics.0.iter();
                    if let Some((nic, _spec)) = nics.find(|(_name, nic)| {
                        nic.network.as_ref().is_some_and(|one| !self.may_use(project, Kind::Network, one.as_str()))
                    }) {
                        return Err(Refusal::precondition(format!(
                            "cannot move {kind} {name} to project {project}, which lacks its network; first: acpctl set {name} --unset nic.{nic}"
                        )));
                    }
                    let mut attached =
                        spec.disks.0.iter().filter(|(_name, disk)| disk.volume.is_some() && !disk.is_own());
                    let Some((disk, _spec)) = attached.next() else { return Ok(()) };
                    format!("its disk {disk} is a separate volume; detach it first")
                }
            },
            _ => "only systems can move".to_owned(),
        };
        Err(Refusal::precondition(format!("cannot move {kind} {name} to project {project}: {reason}")))
    }

    /// Begins a new project, and gives it the network `default`.
    pub(super) fn open_project(&mut self, project: Record) -> Result<EntryEffects, Refusal> {
        let (name, uid) = (project.name.to_string(), Uid::from_u128(project.uid.as_u128() ^ 1));
        let first =
            project.value["subnets"].as_array().into_iter().flatten().find_map(|text| text.as_str()?.split_once('/'));
        let address = first.and_then(|(address, length)| {
            let address = Ipv4Addr::from_bits(address.parse::<Ipv4Addr>().ok()?.to_bits() + 1);
            Cidr::new(address, length.parse::<u8>().ok()?.max(24)).ok()
        });
        // A refusal of the network must leave nothing behind.
        let mut next = self.clone();
        next.header
            .projects
            .insert(name.clone(), ProjectRecord { created_ms: self.header.time.0, ..ProjectRecord::default() });
        let mut effects = next.put(project);
        if let Some((address, name)) = address.zip(qualify(DEFAULT, &name).parse::<Name>().ok()) {
            let spec = json!({ "address": address.to_string() });
            let request = super::judge::Request::create(Kind::Network, &name, uid, &spec);
            let network = next.admitted(&request, |state| state.created(Kind::Network, &name, uid, spec.clone()))?;
            effects.changes.extend(next.put(network).changes);
        }
        *self = next;
        Ok(effects)
    }

    /// Returns the objects of a project, including those in the recycle bin.
    pub(crate) fn objects_in<'a>(&'a self, project: &'a str) -> impl Iterator<Item = &'a Arc<Record>> {
        let all = Kind::DECLARED.iter().filter(|kind| kind.is_in_project()).flat_map(|kind| self.all_objects(*kind));
        all.filter(move |record| suffix(record.known_name().as_str()) == Some(project))
    }

    /// Refuses to delete a project with objects or keys. Returns the objects that are deleted with it.
    ///
    /// # Errors
    /// `FailedPrecondition` with their names.
    pub fn release_project(&self, project: &Name) -> Result<Vec<Arc<Record>>, Refusal> {
        let network = qualify(DEFAULT, project.as_str());
        let is_own = |one: &Arc<Record>| {
            one.kind == Kind::Proposal || (one.kind, one.name.as_str()) == (Kind::Network, &network)
        };
        let (own, others): (Vec<_>, Vec<_>) = self.objects_in(project.as_str()).cloned().partition(is_own);
        let keys = self.members().keys().into_iter().filter(|key| key.projects.contains(project));
        let users: Vec<_> = others
            .iter()
            .map(|one| self.describe(one.uid))
            .chain(keys.map(|key| format!("key {:?}", key.name)))
            .collect();
        if !users.is_empty() {
            return Err(Refusal::precondition(format!(
                "project {project} still has {}",
                acp_base::listed(&users, admit::USERS_NAMED_MAX)
            )));
        }
        own.iter().try_for_each(|record| admit::release(self, record)).map(|()| own)
    }

    /// Deletes an object, and what goes with it.
    pub(super) fn remove_with_parts(&mut self, record: Arc<Record>) -> Result<EntryEffects, Refusal> {
        let parts = if record.kind == Kind::Project { self.release_project(&record.name)? } else { Vec::new() };
        if let Spec::System(spec) = &record.spec {
            let (identity, project) = (spec.identity(record.uid), self.project_of(record.known_name().as_str()));
            if identity != record.uid || project != DEFAULT {
                self.header.identities.insert(identity, project.to_owned());
            }
        }
        let all: Vec<_> = [record].into_iter().chain(parts).collect();
        all.iter().for_each(|record| self.remove(record));
        Ok(EntryEffects { changes: all.into_iter().map(|record| (Effect::Delete, record)).collect() })
    }
}

/// Returns the pools and the volumes that a spec names.
pub(crate) fn volumes_of(spec: &Spec) -> Vec<(&Name, &Name)> {
    match spec {
        Spec::System(system) => system.disks.0.values().flat_map(|disk| disk.places()).collect(),
        Spec::Share(share) => share.volume.iter().map(|volume| (&share.pool, volume)).collect(),
        _ => Vec::new(),
    }
}
