//! Translates a compose project into declared objects. It reads the files that the project names, and changes nothing.
//!
//! **Invariant**: every key is translated, has no meaning in ACP, is named in a note, or is refused.

mod dependencies;
pub(super) mod files;
mod mounts;
mod networks;
mod program;
mod rights;
#[cfg(test)]
mod tests;

use acp_core_storage::Reference;
use std::{collections::BTreeSet, path::PathBuf};

use acp_base::{Failure, Name};
use acp_wire_model::{
    Kind, Object,
    container::UNFILLED,
    merge,
    notes::{NOTES, Notes},
    resource::KindInfo,
};
use serde_json::{Map, Value, json};
use zlink::introspect::Type as _;

use self::files::Project;
use super::files::{DesiredObjects, typed};
use crate::{args::ApplyArgs, commands::container::image::NewImage};

/// Keys of a service that are translated.
const TRANSLATED: &str = "image build pull_policy command entrypoint environment env_file user working_dir hostname \
    extra_hosts sysctls init read_only restart stop_signal stop_grace_period healthcheck cpus mem_limit mem_reservation \
    deploy volumes tmpfs configs secrets networks network_mode container_name links ports depends_on profiles labels cap_add \
    cap_drop security_opt ulimits pids_limit group_add shm_size tty dns dns_search";

/// Keys of a service that make no difference in ACP.
const WITHOUT_EFFECT: &str = "expose logging platform cpu_shares stdin_open attach develop";

/// Keys of a service that are left out with a note. Most programs work without them.
const LEFT_OUT: &str =
    "dns_opt memswap_limit mem_swappiness oom_score_adj oom_kill_disable cpuset domainname mac_address annotations";

/// Beginning of the description of a service, if its stack has the name of its directory. The directory follows.
const ORIGIN: &str = "From the compose file in ";

/// The key `x-acp` at the top of a file.
#[derive(Debug, Default)]
struct Settings {
    /// Pool of all disks and shares.
    pool: Option<Name>,
    /// Whether the services fail over.
    floating: bool,
}

impl Settings {
    fn read(given: &Value) -> Result<Self, String> {
        if let Some((key, _value)) = entries(given).find(|(key, _value)| !["pool", "floating"].contains(&key.as_str()))
        {
            return Err(format!("{key} is unknown; the keys are pool and floating"));
        }
        let (pool, floating) = (given["pool"].as_str().map(name).transpose()?, is_true(&given["floating"]));
        if floating && pool.is_none() {
            return Err("floating also needs a pool that all nodes share".to_owned());
        }
        Ok(Self { pool, floating })
    }
}

/// The state of the cluster that the translation depends on.
#[derive(Debug)]
pub(super) struct Cluster {
    /// The node for a new stack.
    pub(super) node: Name,
    /// Its systems, networks, shares, images and volumes.
    pub(super) objects: Vec<Object>,
}

/// The result of a translation.
#[derive(Debug, Default)]
pub(super) struct Stack {
    pub(super) objects: DesiredObjects,
    pub(super) images: Vec<NewImage>,
    pub(super) services: Vec<Service>,
    pub(super) notes: Vec<String>,
}

/// A service of a stack.
#[derive(Debug)]
pub(super) struct Service {
    pub(super) system: Name,
    /// Local directories to copy before its first start, with their paths in the container.
    pub(super) content: Vec<(PathBuf, String)>,
}

/// State of a translation. Errors are sentences for the user.
struct Translator<'a> {
    project: &'a Project,
    cluster: &'a Cluster,
    args: &'a ApplyArgs,
    settings: Settings,
    /// The services of the selected profiles.
    services: Map<String, Value>,
    /// New shares that a service fills.
    filled: BTreeSet<Name>,
    stack: Stack,
}

/// Translates a project.
///
/// # Errors
/// Everything that cannot be translated, one line for each.
pub(super) fn translate(project: &Project, cluster: &Cluster, args: &ApplyArgs) -> Result<Stack, Failure> {
    let settings =
        Settings::read(&project.document["x-acp"]).map_err(|reason| Failure::invalid(format!("x-acp: {reason}")))?;
    let usual = project.variables.get("COMPOSE_PROFILES").filter(|_| args.profile.is_empty());
    let given = args.profile.iter().chain(usual).flat_map(|list| list.split(','));
    let is_selected = |service: &Value| {
        let profiles = texts(&service["profiles"]);
        profiles.is_empty() || given.clone().any(|profile| profile == "*" || profiles.contains(&profile))
    };
    let services = entries(&project.document["services"]).filter(|(_name, service)| is_selected(service));
    let services: Map<String, Value> = services.map(|(name, service)| (name.clone(), service.clone())).collect();
    let stack = Stack { notes: project.notes.clone(), ..Stack::default() };
    let mut translator =
        Translator { project, cluster, args, settings, services: services.clone(), filled: BTreeSet::new(), stack };
    let mut refused: Vec<String> = services.is_empty().then(|| "it has no service".to_owned()).into_iter().collect();
    refused.extend(project.document.get("include").map(|_| "include: give each file with -f instead".to_owned()));
    refused.extend(translator.check_directory().err());
    refused.extend(translator.check_prune().err());
    for (name, service) in &services {
        let unknown = entries(service).filter_map(|(key, value)| translator.check_key(name, key, value).err());
        let mut reasons: Vec<String> = unknown.collect();
        reasons.extend(translator.service(name, service).err());
        refused.extend(reasons.into_iter().map(|reason| format!("service {name}: {reason}")));
    }
    if refused.is_empty() {
        return Ok(translator.stack);
    }
    Err(Failure::invalid(format!("the compose file cannot be applied:\n  {}", refused.join("\n  "))))
}

fn entries(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

/// Returns the items of a list, or a single value as a list.
fn items(value: &Value) -> &[Value] {
    match value {
        Value::Array(items) => items,
        Value::Null => &[],
        one => std::slice::from_ref(one),
    }
}

fn texts(value: &Value) -> Vec<&str> {
    items(value).iter().filter_map(Value::as_str).collect()
}

/// Refuses the keys of a mapping that are not among the words of `known`.
fn check_keys(path: &str, value: &Value, known: &str) -> Result<(), String> {
    let is_known = |key: &str| known.split_whitespace().any(|word| word == key) || key.starts_with("x-");
    match entries(value).find(|(key, _value)| !is_known(key)) {
        Some((key, _value)) => {
            Err(format!("{path}: {key} is unknown or not supported; the keys are {}", known.replace(' ', ", ")))
        }
        None => Ok(()),
    }
}

fn is_true(value: &Value) -> bool {
    value.as_str().is_some_and(|text| ["true", "yes", "on"].contains(&text.to_ascii_lowercase().as_str()))
}

/// Returns the fields that a service or a network adds to its spec with `x-acp`.
fn own_fields(kind: Kind, settings: &Value) -> Result<Value, String> {
    let Some(own) = settings.get("x-acp") else { return Ok(json!({})) };
    let mut own = typed("x-acp", KindInfo::of(kind).expect("the kind is declared").spec, own.clone())?;
    if let Some(notes) = own.get_mut(NOTES) {
        *notes = typed("x-acp.notes", Notes::TYPE, notes.take())?;
    }
    Ok(own)
}

fn name(text: &str) -> Result<Name, String> {
    text.parse().map_err(|error| format!("{text:?} cannot be used as a name: {error}"))
}

impl Translator<'_> {
    fn note(&mut self, note: String) {
        if !self.stack.notes.contains(&note) {
            self.stack.notes.push(note);
        }
    }

    fn existing(&self, kind: Kind, name: &Name) -> Option<&Object> {
        self.cluster.objects.iter().find(|object| object.kind == kind && object.name == name.as_str())
    }

    /// Returns the name of an object of this stack.
    fn own_name(&self, part: &str) -> Result<Name, String> {
        name(&format!("{}-{part}", self.project.name))
    }

    fn tags(&self) -> Value {
        json!({ "tags": { "stack": self.project.name } })
    }

    /// Adds an object. An existing one must belong to this stack: its spec would be replaced.
    fn declare(&mut self, kind: Kind, name: &Name, mut spec: Value) -> Result<(), String> {
        let is_foreign = |old: &Object| old.spec[NOTES]["tags"]["stack"] != self.project.name.as_str();
        if self.existing(kind, name).is_some_and(is_foreign) {
            return Err(format!(
                "{kind} {name} exists and is not part of this stack; choose another name with --manifest"
            ));
        }
        merge(&mut spec[NOTES], &self.tags());
        self.stack.objects.insert((kind, name.clone()), spec);
        Ok(())
    }

    /// Returns the directory of the project, if the stack is named after it.
    fn directory(&self) -> Option<String> {
        self.project.is_named_after_directory.then(|| self.project.directory.display().to_string())
    }

    /// Refuses to replace the stack of another directory with the same name. The new programs would get its data.
    fn check_directory(&self) -> Result<(), String> {
        let (stack, Some(here)) = (&self.project.name, self.directory()) else { return Ok(()) };
        let notes = self.cluster.objects.iter().map(|object| &object.spec[NOTES]);
        let own = notes.filter(|notes| notes["tags"]["stack"] == stack.as_str());
        let mut earlier = own.filter_map(|notes| notes["description"].as_str()?.strip_prefix(ORIGIN));
        earlier.find(|there| *there != here).map_or(Ok(()), |there| {
            Err(format!(
                "the stack {stack} comes from {there}; if this is the same project, add --manifest {stack}, and \
                 otherwise give it another name in the file"
            ))
        })
    }

    /// Refuses to prune while a service that exists is not selected. It is still in the file, and would be deleted.
    fn check_prune(&self) -> Result<(), String> {
        let exists = |key: &str| self.own_name(key).is_ok_and(|name| self.existing(Kind::System, &name).is_some());
        let mut unselected =
            entries(&self.project.document["services"]).filter(|(key, _)| !self.services.contains_key(*key));
        match unselected.find(|(key, _service)| self.args.prune.is_some() && exists(key)) {
            Some((key, service)) => Err(format!(
                "--prune would delete the service {key}: add --profile {}, or remove it from the file",
                texts(&service["profiles"]).join(",")
            )),
            None => Ok(()),
        }
    }

    fn check_key(&mut self, service: &str, key: &str, value: &Value) -> Result<(), String> {
        let is_in = |keys: &str| keys.split_whitespace().any(|known| known == key);
        let instead = match key {
            _ if is_in(TRANSLATED) || is_in(WITHOUT_EFFECT) || key.starts_with("x-") => return Ok(()),
            "privileged" if !is_true(value) => return Ok(()),
            _ if is_in(LEFT_OUT) => {
                self.note(format!("service {service}: {key} is left out"));
                return Ok(());
            }
            "privileged" | "devices" | "pid" | "ipc" | "runtime" | "gpus" | "userns_mode" | "cgroup" => {
                "containers have no access to their node; use a virtual machine"
            }
            "extends" => "copy the settings, or use a YAML anchor",
            "volumes_from" => "name the volumes in both services",
            "scale" => "write one service for each instance",
            _ => "this key is unknown or not supported",
        };
        Err(format!("{key}: {instead}"))
    }

    fn service(&mut self, key: &str, service: &Value) -> Result<(), String> {
        let system = self.own_name(key)?;
        let old = self.existing(Kind::System, &system).cloned();
        let depth = self.depth(key)?;
        let mut spec = json!({
            "node": old.as_ref().map_or_else(|| self.node(), |old| old.spec["node"].clone()),
            "type": "container",
            "disks": { "root": { "image": self.image(key, service, old.as_ref())? } },
            "start_order": (50 + depth).min(99),
        });
        if old.as_ref().is_some_and(|old| old.spec["disks"]["root"]["image"] != spec["disks"]["root"]["image"]) {
            self.note(format!(
                "service {key}: with its new image, the files that it has written outside its volumes are set aside for 7 days"
            ));
        }
        if self.settings.floating {
            spec["floating"] = json!(true);
        }
        if let Some(directory) = self.directory() {
            spec[NOTES]["description"] = json!(format!("{ORIGIN}{directory}"));
        }
        self.program(key, service, &mut spec)?;
        rights::translate(service, &mut spec["container"])?;
        self.dependencies(key, service, &mut spec).map_err(|reason| format!("depends_on: {reason}"))?;
        self.nics(key, service, &mut spec)?;
        for volume in items(&service["volumes"]) {
            check_keys("volumes", volume, "type source target read_only consistency bind volume tmpfs")?;
            check_keys("volumes.bind", &volume["bind"], "create_host_path selinux")?;
            check_keys("volumes.volume", &volume["volume"], "labels")?;
        }
        let content = self.mounts(key, service, old.as_ref(), &mut spec)?;
        if entries(&service["labels"]).any(|(label, _value)| label.starts_with("traefik.")) {
            self.note(format!(
                "service {key}: labels of Traefik are left out; to publish it: acpctl ingress create {system} --host HOST \
                 --systems {system} --port PORT --tls acme"
            ));
        }
        merge(&mut spec, &own_fields(Kind::System, service)?);
        self.declare(Kind::System, &system, spec)?;
        self.stack.services.push(Service { system, content });
        Ok(())
    }

    /// Returns the node of the stack. Unless it is floating, its networks only connect the containers of one node.
    fn node(&self) -> Value {
        let is_own = |object: &&Object| {
            object.kind == Kind::System && object.spec[NOTES]["tags"]["stack"] == self.project.name.as_str()
        };
        self.cluster
            .objects
            .iter()
            .find(is_own)
            .map_or_else(|| json!(self.cluster.node), |old| old.spec["node"].clone())
    }

    /// Returns the name of a service's image. A system keeps its version of the image until it is updated.
    fn image(&mut self, key: &str, service: &Value, old: Option<&Object>) -> Result<Name, String> {
        let built = format!("{}-{key}", self.project.name);
        let text = service["image"].as_str().or(service.get("build").map(|_| built.as_str()));
        let text = text.ok_or("image: the service has none")?;
        let reference = Reference::parse(text).map_err(|failure| failure.message)?;
        let pool = self.settings.pool.clone().filter(|_| self.settings.floating);
        let images: Vec<Object> =
            self.cluster.objects.iter().filter(|object| object.kind == Kind::Image).cloned().collect();
        let current =
            images.iter().find(|image| old.is_some_and(|old| old.spec["disks"]["root"]["image"] == image.name));
        let current = current.filter(|image| match Reference::of(image) {
            Some(fetched) => {
                fetched == reference && pool.as_ref().is_none_or(|pool| image.spec["pool"] == pool.as_str())
            }
            // Versions of an image that is built elsewhere are imported under any name.
            None => service.get("build").is_some(),
        });
        if let Some(image) = current.or_else(|| reference.find(&images, pool.as_ref())) {
            return name(&image.name);
        }
        if service.get("build").is_some() {
            return Err(format!(
                "build: ACP builds no images; build it with Docker, and then: docker save -o image.tar {text}; acpctl \
                 image import {} image.tar",
                reference.stem()
            ));
        }
        if let Some(new) = self.stack.images.iter().find(|new| new.reference == reference) {
            return Ok(new.name.clone());
        }
        let is_taken = |name: &str| {
            images.iter().any(|image| image.name == name)
                || self.stack.images.iter().any(|new| new.name.as_str() == name)
        };
        let name = reference.free_name(is_taken).map_err(|failure| failure.message)?;
        self.stack.images.push(NewImage { reference, name: name.clone(), pool });
        Ok(name)
    }
}
