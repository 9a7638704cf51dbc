//! Objects that only admins may change, although their kind is open to the scope `write`.
//!
//! This check is only for proposals, because an entry does not contain the scope of its actor.
//!
//! **Invariant**: a writer can neither create such an object, nor turn another one into it, nor change or delete it.

use std::sync::Arc;

use acp_base::{Code, Name};
use acp_wire_model::{
    Kind,
    deletion::DeletionChange,
    entry::Action,
    host_name::HostName,
    ingress::IngressSpec,
    manifest::{ManifestEntry, ManifestSpec},
    merge,
    notes::NOTES,
    pool::PoolDriver,
    project::DEFAULT,
    resource::Secret,
    share::ShareSpec,
    stack::STACK_TAG,
    system::SystemSpec,
};
use serde_json::Value;

use super::{Preview, Record, State, writer_networks::closed_field};
use crate::{refusal::Refusal, spec::Spec};

/// Kinds whose objects name a server that the nodes trust; see [`server`].
const KINDS_WITH_SERVERS: [Kind; 6] =
    [Kind::Provider, Kind::Registry, Kind::Issuer, Kind::Repository, Kind::Pool, Kind::Pipeline];

/// Fields of a container that its compose file does not decide.
const FREE_IN_STACKS: [&str; 2] = ["node", NOTES];

impl State {
    /// Checks an action of a caller who is no admin.
    ///
    /// # Errors
    /// `PermissionDenied` with the reason, or the refusal of an action that cannot be checked.
    pub fn check_writer(&self, action: &Action) -> Result<(), Refusal> {
        match action {
            Action::Delete { kind: Kind::Proposal, .. } => Ok(()),
            Action::Create { kind, name, spec, .. } => self.check_open(name, &self.read_for(*kind, name, spec, None)?),
            Action::Update { kind, uid, patch, .. } => {
                let record = self.living(*kind, *uid)?;
                self.check_open(&record.name, &record.spec)?;
                let mut after = Value::clone(&record.value);
                merge(&mut after, patch);
                self.check_open(&record.name, &self.read_for(*kind, &record.name, &after, Some(&record.spec))?)
            }
            Action::Rename { kind, uid, .. }
            | Action::Delete { kind, uid }
            | Action::Deletion { kind, uid, volume: None, .. } => {
                self.living(*kind, *uid).and_then(|record| self.check_open(&record.name, &record.spec))
            }
            _ => Ok(()),
        }
    }

    /// Checks a step of a plan like [`Self::check_writer`]. Its object may come from an earlier step.
    ///
    /// # Errors
    /// `PermissionDenied` with the reason.
    pub fn check_writer_preview(&self, preview: &Preview) -> Result<(), Refusal> {
        preview.before.iter().chain(&preview.after).try_for_each(|record| self.check_open(&record.name, &record.spec))
    }

    /// Refuses a change of a container that the next `stack up` would undo.
    ///
    /// # Errors
    /// `FailedPrecondition` with the field.
    pub fn check_stack_member(&self, action: &Action) -> Result<(), Refusal> {
        let Action::Update { kind: Kind::System, uid, patch, .. } = action else { return Ok(()) };
        let Some(record) = self.get(*uid) else { return Ok(()) };
        let mut after = Value::clone(&record.value);
        merge(&mut after, patch);
        let stack =
            record.value[NOTES]["tags"][STACK_TAG].as_str().filter(|stack| after[NOTES]["tags"][STACK_TAG] == *stack);
        // A disk keeps its size unless the file gives one.
        let only_grows =
            |disk: &Value| disk.as_object().is_some_and(|fields| fields.keys().all(|field| field == "size_bytes"));
        let grows = patch["disks"].as_object().is_some_and(|disks| disks.values().all(only_grows));
        let is_decided = |field: &&String| !(FREE_IN_STACKS.contains(&field.as_str()) || (grows && *field == "disks"));
        let field = patch
            .as_object()
            .into_iter()
            .flat_map(|all| all.keys())
            .filter(is_decided)
            .find(|field| after[field] != record.value[field]);
        match stack.filter(|stack| self.find(Kind::Stack, stack).is_some()).zip(field) {
            Some((stack, field)) => Err(Refusal::precondition(format!(
                "{field}: the compose file of stack {stack} decides this for {}; change it there, or add the field to x-acp of its \
                 service, and then: acpctl stack up",
                record.name
            ))),
            None => Ok(()),
        }
    }

    fn check_open(&self, name: &Name, spec: &Spec) -> Result<(), Refusal> {
        self.admin_reason(name, spec).map_or(Ok(()), |reason| {
            let text = format!("{} {name} needs the scope admin: {reason}", spec.kind());
            Err(Refusal::new(Code::PermissionDenied, text))
        })
    }

    /// Returns why only admins may change an object with this spec, and what to do.
    fn admin_reason(&self, name: &Name, spec: &Spec) -> Option<String> {
        let project = self.project_of(name.as_str());
        match spec {
            _ if self.shared_with(spec.kind(), name).is_some() => {
                Some("other projects use it; ask an admin".to_owned())
            }
            Spec::Schedule(schedule)
                if schedule.project.is_none() && project == DEFAULT && self.count(Kind::Project) > 0 =>
            {
                Some("it selects the systems of all projects; add --project default, or ask an admin".to_owned())
            }
            Spec::Ingress(ingress) => self.ingress_reason(project, ingress),
            Spec::Share(share) => share
                .path
                .as_ref()
                .map(|path| format!("it grants {path} of the nodes; ask an admin"))
                .or_else(|| self.volume_reason(share)),
            Spec::System(system) => {
                let volume = |name| match self.named(Kind::Share, name)? {
                    Spec::Share(share) => self.volume_reason(share),
                    _ => None,
                };
                self.granted_path(system)
                    .or_else(|| self.joined_reason(system))
                    .or_else(|| system.shares.0.keys().find_map(volume))
            }
            Spec::Manifest(manifest) => self.manifest_reason(project, manifest),
            _ => None,
        }
    }

    /// Returns why only admins may change an object, or get at its guest and its data.
    pub fn closed_reason(&self, record: &Record) -> Option<String> {
        let field = closed_field(&record.spec).map(|field| format!("it has {field}; ask an admin"));
        self.admin_reason(&record.name, &record.spec).or(field)
    }

    fn named(&self, kind: Kind, name: &Name) -> Option<&Spec> {
        name.as_str()
            .parse()
            .ok()
            .and_then(|uid| self.get(uid))
            .or_else(|| self.find(kind, name.as_str()))
            .map(|found| &found.spec)
    }

    fn granted_path(&self, system: &SystemSpec) -> Option<String> {
        system.shares.0.keys().find_map(|name| {
            let Spec::Share(share) = self.named(Kind::Share, name)? else { return None };
            Some(format!("it mounts {} of its node; ask an admin", share.path.as_ref()?))
        })
    }

    /// A container that uses the network of another one also has its user namespace.
    fn joined_reason(&self, system: &SystemSpec) -> Option<String> {
        let other = self.named(Kind::System, system.container.network_of.as_ref()?)?;
        self.is_closed(other)
            .then(|| "it uses the network of a container that only admins may change; ask an admin".to_owned())
    }

    /// Whether a system has a path of its node, or more rights than a writer can give.
    fn is_closed(&self, system: &Spec) -> bool {
        matches!(system, Spec::System(spec) if self.granted_path(spec).is_some()) || closed_field(system).is_some()
    }

    /// The files of a volume can be the programs of its container.
    fn volume_reason(&self, share: &ShareSpec) -> Option<String> {
        let volume = share.volume.as_ref()?;
        let closed = self
            .objects(Kind::System)
            .find(|one| self.volumes_of(&one.spec).contains(&volume) && self.is_closed(&one.spec))?;
        Some(format!("volume {volume} is used by {}, which only admins may change; ask an admin", closed.name))
    }

    /// Returns the volumes that a system has as disks, or mounts through shares.
    fn volumes_of<'a>(&'a self, system: &'a Spec) -> Vec<&'a Name> {
        let Spec::System(system) = system else { return Vec::new() };
        let shared = system.shares.0.keys().filter_map(|name| match self.named(Kind::Share, name)? {
            Spec::Share(share) => share.volume.as_ref(),
            _ => None,
        });
        shared.chain(system.disks.0.values().filter(|_| system.is_container()).flat_map(|disk| &disk.volume)).collect()
    }

    fn volume_users(&self, volume: &Name) -> Vec<&Arc<Record>> {
        let is_shared = self
            .objects(Kind::Share)
            .any(|one| matches!(&one.spec, Spec::Share(share) if share.volume.as_ref() == Some(volume)));
        let all = is_shared.then(|| self.objects(Kind::System)).into_iter().flatten();
        all.filter(|one| one.runtime.deleted.is_none() && self.volumes_of(&one.spec).contains(&volume)).collect()
    }

    /// Refuses to take a disk away from the containers that mount it, and to give rights to a container whose volume others can
    /// write to. The plan of a stack checks the latter itself.
    ///
    /// # Errors
    /// `FailedPrecondition` with the other container.
    pub fn check_volume_users(&self, action: &Action, is_job: bool) -> Result<(), Refusal> {
        if !self.objects(Kind::Share).any(|one| one.value["volume"].is_string()) {
            return Ok(());
        }
        // The log refuses what is invalid.
        let (before, after) = match action {
            Action::Create { kind: Kind::System, name, uid, spec } => {
                (None, self.created(Kind::System, name, *uid, spec.clone()).ok())
            }
            Action::Update { kind: Kind::System, uid, patch, .. } => {
                match self.updated(Kind::System, *uid, patch, None, None) {
                    Ok((_before, after)) => (self.get(*uid), Some(after)),
                    Err(_invalid) => return Ok(()),
                }
            }
            Action::Deletion { change: DeletionChange::Protect | DeletionChange::Unprotect, .. } => return Ok(()),
            Action::Deletion { kind: Kind::System, uid, volume: None, .. } => {
                (self.get(*uid).filter(|one| one.runtime.deleted.is_none()), None)
            }
            _ => return Ok(()),
        };
        let Some(own) = after.as_ref().or(before.map(|record| &**record)) else { return Ok(()) };
        if is_job && after.is_some() && own.value[NOTES]["tags"][STACK_TAG].is_string() {
            return Ok(());
        }
        let disks = |record: &Record| match &record.spec {
            Spec::System(spec) => spec.disks.0.values().filter_map(|disk| disk.volume.clone()).collect(),
            _ => Vec::new(),
        };
        let (name, kept) = (&own.name, after.as_ref().map(disks).unwrap_or_default());
        let other = |volume: &Name| {
            self.volume_users(volume)
                .into_iter()
                .find(|user| user.uid != own.uid)
                .map(|user| (volume.clone(), &user.name))
        };
        if let Some((volume, user)) =
            before.map(|record| disks(record)).iter().flatten().filter(|one| !kept.contains(one)).find_map(other)
        {
            return Err(Refusal::precondition(format!(
                "{user} mounts the volume {volume} of {name}; first remove that share from it"
            )));
        }
        let known = before
            .filter(|record| self.is_closed(&record.spec))
            .map(|record| self.volumes_of(&record.spec))
            .unwrap_or_default();
        let closed =
            after.as_ref().filter(|record| self.is_closed(&record.spec)).map(|record| self.volumes_of(&record.spec));
        // The admin has chosen the shares, but not who mounts a disk.
        match closed.into_iter().flatten().filter(|one| !known.contains(one) && kept.contains(one)).find_map(other) {
            Some((volume, user)) => Err(Refusal::precondition(format!(
                "{user} mounts the volume {volume}, so its users would get the rights of {name}; first remove that share from it"
            ))),
            None => Ok(()),
        }
    }

    /// The nodes resolve the host of an ingress to themselves. So an admin has to introduce each host.
    fn ingress_reason(&self, project: &str, ingress: &IngressSpec) -> Option<String> {
        let host = &ingress.host;
        if ingress.tls.is_some() && !ingress.uses_acme() {
            return Some("tls is a directory of the nodes; ask an admin, or use --tls acme".to_owned());
        }
        let same = self
            .objects(Kind::Ingress)
            .filter(|other| matches!(&other.spec, Spec::Ingress(other) if other.host == *host));
        let owners: Vec<&str> = same.map(|other| self.project_of(other.name.as_str())).collect();
        if project != DEFAULT && !self.project(project).is_some_and(|own| own.has_host(host.as_str())) {
            // The log refuses a new host, with the command that adds it.
            return None;
        } else if project != DEFAULT && owners.iter().any(|owner| *owner != project) {
            return Some(format!("the host {host} is also used outside of project {project}; ask an admin"));
        } else if project == DEFAULT && !owners.contains(&DEFAULT) {
            return Some(format!(
                "the host {host} has no ingress yet; ask an admin to create the first one: acpctl ingress create NAME \
                 --host {host} --systems SYSTEM"
            ));
        }
        let mut others = KINDS_WITH_SERVERS.into_iter().flat_map(|kind| self.objects(kind));
        let user = others.find(|other| server(&other.spec).is_some_and(|address| is_at(address, host)))?;
        let user = if project == DEFAULT { self.describe(user.uid) } else { "an object of the admins".to_owned() };
        Some(format!("{host} is the server of {user}; ask an admin"))
    }

    /// The next `apply --prune` of an admin deletes the objects of a manifest, whatever kind their entries claim.
    fn manifest_reason(&self, project: &str, manifest: &ManifestSpec) -> Option<String> {
        // Manifests could list each other without an end.
        let is_closed = |kind: Kind| kind.is_admins() || kind == Kind::Manifest;
        let closed =
            |(uid, entry): (&Name, &ManifestEntry)| match uid.as_str().parse().ok().and_then(|uid| self.get(uid)) {
                Some(found)
                    if self.project_of(found.known_name().as_str()) != project
                        || (project != DEFAULT && !found.kind.is_in_project()) =>
                {
                    Some("an object of another project".to_owned())
                }
                Some(found)
                    if is_closed(found.kind)
                        || is_physical(&found.spec)
                        || self.admin_reason(&found.name, &found.spec).is_some() =>
                {
                    Some(self.describe(found.uid))
                }
                _ => is_closed(entry.kind).then(|| format!("{} {:?}", entry.kind, entry.name.as_str())),
            };
        let object = manifest.objects.0.iter().find_map(closed)?;
        Some(format!("it lists {object}, which only admins may change; ask an admin, or use another --manifest"))
    }
}

/// Whether the spec is that of a network on the network cards of the nodes, which only admins may delete.
fn is_physical(spec: &Spec) -> bool {
    matches!(spec, Spec::Network(network) if network.uplink.is_some() || network.trunk.is_some())
}

/// Returns the address of the server that an object names.
fn server(spec: &Spec) -> Option<&str> {
    match spec {
        Spec::Provider(provider) => provider.issuer.as_deref().or(provider.ldap.as_deref()),
        Spec::Registry(registry) => Some(&registry.host),
        Spec::Issuer(issuer) => Some(&issuer.url),
        Spec::Repository(repository) => Some(&repository.location),
        Spec::Pool(pool) if pool.driver == PoolDriver::Nfs => pool.source.as_deref(),
        Spec::Pipeline(pipeline) => pipeline.to.as_ref().map(Secret::reveal),
        _ => None,
    }
}

/// Whether an address like `https://HOST:8443/path`, `nfs:HOST:/path` or `sftp:USER@HOST/path` has this host.
fn is_at(address: &str, host: &HostName) -> bool {
    let rest = address.split_once("://").map_or(address, |(_scheme, rest)| rest);
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    authority.split([':', '@']).any(|part| part.trim_end_matches('.').eq_ignore_ascii_case(host.as_str()))
}
