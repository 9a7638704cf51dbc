//! The translation of a whole project.

use std::collections::BTreeSet;

use acp_base::{ByteSize, Name};
use acp_wire_api::orchestrator::stack::{KeyVerdict, StackSource};
use acp_wire_model::{
    Kind, Object, merge,
    notes::NOTES,
    project::{qualify, short},
    stack::{STACK_TAG, StackSpec},
};
use serde_json::{Value, json};

use crate::{
    Cluster, Project, Translation,
    adoption::{KEEPS_FILES_TAG, keeps_files},
    keys::{Key, Verdicts},
    mounts::Mount,
    names::{OBJECT_MAX, digest, fit},
    program,
};

/// Tag of a system with the name of its service.
pub const SERVICE_TAG: &str = "service";

/// Maximum number of systems of one service.
const REPLICAS_MAX: u32 = 64;

/// Size of the disk for the files that a container writes outside its volumes. Disks take space only as they are written.
pub(crate) const DISK_SIZE: ByteSize = ByteSize::gib(10);

/// Keys of a service that no program can notice, or that Docker Compose ignores or has already applied.
const WITHOUT_EFFECT: &str = "expose attach develop profiles labels annotations deploy.labels deploy.placement deploy.mode \
    deploy.update_config deploy.rollback_config deploy.endpoint_mode deploy.restart_policy.delay deploy.restart_policy.window \
    deploy.resources.reservations.cpus";

/// Keys of a service that are left out, with the consequence.
const LEFT_OUT: [(&str, &str); 6] = [
    ("privileged", "it gets no devices and no further capabilities; name those that it needs in devices and cap_add"),
    ("cpu_shares cpuset cpu_period cpu_quota cpu_count cpu_percent", "it is left out; use cpus, or priority in x-acp"),
    ("memswap_limit mem_swappiness oom_score_adj oom_kill_disable", "it is left out; only the memory limit applies"),
    ("blkio_config storage_opt", "it is left out; the container has no such limit"),
    ("dns_opt domainname", "it is left out of the container's resolv.conf and host name"),
    ("userns_mode", "the container has user IDs of its own, like every container"),
];

/// Keys of a service that are refused, with the alternative.
const REFUSED: [(&str, &str); 5] = [
    (
        "pid uts cgroup_parent",
        "containers share no such namespace with their node or each other; use a virtual machine",
    ),
    (
        "gpus deploy.resources.reservations.devices",
        "name the device files in devices, or pass the card to a virtual machine",
    ),
    ("post_start pre_stop pre_start", "hooks are not supported; use the entry point, or a service with depends_on"),
    ("use_api_socket", "ACP has no Docker socket; see From Docker in the manual"),
    ("external_links", "put both services into one external network"),
];

/// Fields of specs that give more rights, or name objects of others.
const REACHING: &str = "cap_add system_container builder network_of devices shares volume snapshot network management trusted \
    forwards uplink trunk";

/// State of a translation.
pub(crate) struct Translator<'a> {
    pub(crate) name: &'a Name,
    pub(crate) top: Key<'a>,
    pub(crate) source: &'a StackSource,
    pub(crate) cluster: &'a Cluster,
    /// The stack before this change.
    pub(crate) old: StackSpec,
    /// The node of new objects.
    pub(crate) node: Name,
    /// Pool of all disks and shares.
    pub(crate) pool: Option<Name>,
    pub(crate) is_floating: bool,
    /// The services that are not skipped.
    pub(crate) services: Vec<Key<'a>>,
    pub(crate) result: Translation,
}

/// A system of a service.
pub(crate) struct Instance<'a> {
    pub(crate) service: Key<'a>,
    pub(crate) name: Name,
    pub(crate) old: Option<&'a Object>,
    pub(crate) spec: Value,
}

/// Translates a project for the stack `name`. The report has everything that stands in the way.
pub fn translate(name: &Name, project: &Project, source: &StackSource, cluster: &Cluster) -> Translation {
    let verdicts = Verdicts::default();
    let top = Key::top(&project.document, &verdicts);
    let old = cluster.objects.iter().find(|object| object.kind == Kind::Stack && object.name == name.as_str());
    let old: StackSpec = old.and_then(crate::stack_of).unwrap_or_default();
    let (skipped, services): (Vec<_>, Vec<_>) = top
        .get("services")
        .children()
        .into_iter()
        .partition(|service| source.skip.iter().any(|one| one == service.name()));
    skipped.iter().for_each(Key::same);
    let (pool, is_floating) = (top.at("x-acp.pool").parsed(), top.at("x-acp.floating").is_true());
    if is_floating && pool.is_none() {
        top.at("x-acp.floating").refuse("this also needs a pool that all nodes share");
    }
    // After a recovery or a migration of all containers, the stack is where they are.
    let is_member = |one: &&Object| one.kind == Kind::System && one.spec[NOTES]["tags"][STACK_TAG] == name.as_str();
    let mut nodes = cluster.objects.iter().filter(is_member).map(|system| system.spec["node"].as_str());
    let common = nodes.next().filter(|first| nodes.all(|other| other == *first)).flatten();
    let node =
        common.and_then(|node| node.parse().ok()).or_else(|| old.host.clone()).unwrap_or_else(|| cluster.node.clone());
    let stack = StackSpec {
        directory: source.directory.clone(),
        host: Some(node.clone()),
        config: Some(project.document.to_string().into()),
        source: source.keep.then(|| serde_json::json!(source).to_string().into()),
        restores_source: false,
        accepted: Vec::new(),
        copies: old.copies || source.copy,
        ..old.clone()
    };
    let result = Translation { stack, image_pool: pool.clone().filter(|_| is_floating), ..Translation::default() };
    let mut translator = Translator { name, top, source, cluster, old, node, pool, is_floating, services, result };
    translator.find_removed(project);
    let mounts = translator.all_mounts();
    translator.grant_paths(&mounts);
    for service in translator.services.clone() {
        translator.systems_of(&service).into_iter().for_each(|system| translator.system(&service, system, &mounts));
    }
    translator.finish(project)
}

impl<'a> Translator<'a> {
    pub(crate) fn all(&self, kind: Kind) -> impl Iterator<Item = &'a Object> + use<'a> {
        self.cluster.objects.iter().filter(move |object| object.kind == kind)
    }

    pub(crate) fn existing(&self, kind: Kind, name: &Name) -> Option<&'a Object> {
        self.all(kind).find(|object| object.name == name.as_str())
    }

    /// Returns a name without the project.
    pub(crate) fn short<'n>(&self, name: &'n Name) -> &'n str {
        short(name.as_str(), &self.cluster.project)
    }

    /// Returns a text as the name of an object in the stack's project.
    pub(crate) fn named(&self, text: &str, length_max: usize) -> Name {
        let project = &self.cluster.project;
        let name = fit(short(text, project), length_max - qualify("", project).len());
        qualify(name.as_str(), project).parse().expect("it is short enough")
    }

    pub(crate) fn is_own(&self, object: &Object) -> bool {
        object.spec[NOTES]["tags"][STACK_TAG] == self.name.as_str()
    }

    pub(crate) fn service(&self, name: &str) -> Option<Key<'a>> {
        self.services.iter().find(|service| service.name() == name).cloned()
    }

    /// Returns the names of the systems of a service.
    pub(crate) fn systems_of(&self, service: &Key<'_>) -> Vec<Name> {
        let [replicas, scale] = ["deploy.replicas", "scale"].map(|path| service.at(path).parsed::<u32>());
        let count = replicas.or(scale).unwrap_or(1);
        if count > REPLICAS_MAX {
            service.refuse(format!("a service has at most {REPLICAS_MAX} replicas"));
        } else if count == 0 {
            service.same();
        }
        let end = |number| if number == 1 { String::new() } else { format!("-{number}") };
        let name =
            |number| self.named(&format!("{}-{}{}", self.short(self.name), service.name(), end(number)), OBJECT_MAX);
        (1..=count.min(REPLICAS_MAX)).map(name).collect()
    }

    /// Adds an object. An existing one must belong to this stack, because its spec is replaced.
    pub(crate) fn declare(&mut self, key: &Key<'_>, kind: Kind, name: &Name, mut spec: Value) {
        if self.existing(kind, name).is_some_and(|old| !self.is_own(old)) {
            key.refuse(format!(
                "{kind} {name} exists and is not part of this stack; use another name: acpctl stack up NAME"
            ));
        }
        spec[NOTES]["tags"][STACK_TAG] = json!(self.name);
        self.result.objects.insert((kind, name.clone()), spec);
    }

    /// Returns the fields that a service or a network adds to its spec with `x-acp`. Those that reach beyond the stack need a grant.
    pub(crate) fn own_fields(&mut self, key: &Key<'_>, old: Option<&Object>) -> Value {
        fn find(value: &Value, old: &Value, path: &str, found: &mut Vec<String>) {
            for (name, value) in value.as_object().into_iter().flatten() {
                let path = format!("{path}.{name}");
                match REACHING.split_whitespace().any(|field| field == name) {
                    true => {
                        let mut merged = old[name].clone();
                        merge(&mut merged, value);
                        found.extend((merged != old[name]).then(|| format!("{path}: {value}")));
                    }
                    false if name == "env" => {}
                    false => find(value, &old[name], &path, found),
                }
            }
        }
        let (fields, start) = (with_sizes(key), format!("{}.x-acp", key.path()));
        find(&fields, old.map_or(&Value::Null, |old| &old.spec), &start, &mut self.result.report.needs.grants);
        fields
    }

    /// Records something that the user has to provide first.
    pub(crate) fn need(&mut self, sentence: String) {
        self.result.report.needs.others.push(sentence);
    }

    /// Finds the systems that have left the file. Those of other profiles and of skipped services stay.
    fn find_removed(&mut self, project: &Project) {
        let wanted: BTreeSet<Name> = self.services.iter().flat_map(|service| self.systems_of(service)).collect();
        let is_removed = |system: &&Object| {
            system.spec[NOTES]["tags"][SERVICE_TAG].as_str().is_some_and(|service| {
                self.service(service).is_some() || project.all_services.iter().all(|known| known != service)
            })
        };
        let own = self.all(Kind::System).filter(|system| self.is_own(system)).filter(is_removed);
        self.result.removed =
            own.filter_map(|system| system.name.parse().ok()).filter(|name| !wanted.contains(name)).collect();
    }

    fn system(&mut self, service: &Key<'a>, name: Name, mounts: &[Mount<'a>]) {
        check_keys(service, self.cluster.architecture);
        let old = self.existing(Kind::System, &name);
        let keeps_files = old.is_some_and(keeps_files);
        let spec = json!({
            "node": old.map_or_else(|| json!(self.node), |old| old.spec["node"].clone()),
            "type": "container",
            "floating": self.is_floating.then_some(true),
            "container": { "revision": (!keeps_files).then(|| revision(service)) },
            NOTES: { "tags": { SERVICE_TAG: service.name(), KEEPS_FILES_TAG: keeps_files.then_some("") } },
        });
        let mut system = Instance { service: service.clone(), name, old, spec };
        // The cluster keeps the size of an existing disk if none is given.
        let size = old.is_none_or(|old| old.spec["disks"]["own"].is_null()).then_some(DISK_SIZE);
        system.spec["disks"]["own"] = json!({ "mount": "/", "pool": self.pool, "size_bytes": size });
        system.spec["disks"]["root"]["image"] = json!(self.image(&system));
        program::translate(service, &mut system.spec);
        self.dependencies(&mut system);
        self.nics(&mut system);
        self.rights(&mut system);
        self.mounts(&mut system, mounts);
        // A merge leaves out the fields that are null.
        let mut spec = json!({});
        merge(&mut spec, &json!({ NOTES: old.map(|old| &old.spec[NOTES]) }));
        merge(&mut spec, &json!({ NOTES: { "tags": { acp_wire_model::container::UNFILLED: null } } }));
        merge(&mut spec, &system.spec);
        merge(&mut spec, &self.own_fields(service, old));
        if self.result.objects.contains_key(&(Kind::System, system.name.clone())) {
            service.refuse(format!("another service or replica is also the system {}; rename one", system.name));
        }
        self.declare(service, Kind::System, &system.name, spec);
    }

    fn finish(mut self, project: &Project) -> Translation {
        for unknown in self.source.skip.iter().filter(|name| !project.all_services.contains(name)) {
            self.need(format!("a service {unknown} to skip; the file has {}", project.all_services.join(", ")));
        }
        if self.services.is_empty() {
            self.top.get("services").refuse("no service is selected; see --profile");
        }
        for definition in
            ["networks", "volumes", "configs", "secrets"].iter().flat_map(|kind| self.top.get(kind).children())
        {
            if self.source.skip.is_empty() {
                definition.get("name").same();
                definition.get("labels").same();
            } else {
                // It may belong to a skipped service. Verdicts below it still count.
                definition.same();
            }
        }
        if self.old.copies && self.source.grant && !self.source.copy {
            self.result
                .report
                .notes
                .push("the stack remembers --copy, so the paths in its directory stay copies".to_owned());
        }
        let report = &mut self.result.report;
        (report.name, report.project) = (Some(self.name.clone()), self.top.get("name").text().unwrap_or_default());
        (report.directory, report.services) =
            (self.source.directory.clone(), self.services.len().try_into().unwrap_or(u32::MAX));
        self.top.list(false, &mut report.keys);
        for key in report.keys.iter_mut().filter(|key| key.verdict == KeyVerdict::Changed) {
            let line = format!("{}: {}", key.path, key.reason);
            key.is_accepted = self.source.accept || self.old.accepted.contains(&line);
            self.result.stack.accepted.extend(key.is_accepted.then_some(line));
        }
        report.verdict = report.keys.iter().map(|key| key.verdict).max().unwrap_or_default();
        let needs = &mut report.needs;
        for list in [&mut needs.files, &mut needs.grants, &mut needs.others, &mut needs.uploads, &mut report.notes] {
            list.sort();
            list.dedup();
        }
        self.result
    }
}

/// Returns a text that changes when Docker Compose would create the container anew.
fn revision(service: &Key<'_>) -> String {
    let counts = |key: &&Key<'_>| {
        !["build", "depends_on", "deploy", "profiles", "pull_policy", "scale", "x-acp"].contains(&key.name())
    };
    digest(
        &service
            .children()
            .iter()
            .filter(counts)
            .flat_map(|key| [key.name().to_owned(), key.value.to_string()])
            .collect::<String>(),
    )
}

/// Gives their verdicts to the keys that have no field.
fn check_keys(service: &Key<'_>, architecture: &str) {
    let keys = |paths: &'static str| paths.split_whitespace().map(|path| service.at(path));
    keys(WITHOUT_EFFECT).for_each(|key| key.same());
    for (paths, difference) in LEFT_OUT {
        keys(paths).for_each(|key| if key.is_set() { key.changed(difference) } else { key.same() });
    }
    for (paths, alternative) in REFUSED {
        keys(paths).for_each(|key| if key.is_set() { key.refuse(alternative) } else { key.same() });
    }
    let platform = format!("linux/{architecture}");
    for (path, allowed, alternative) in [
        (
            "platform",
            [platform.as_str(), if architecture == "amd64" { "linux/x86_64" } else { "linux/arm64/v8" }],
            "the node cannot run programs of this platform; use an image for the node",
        ),
        ("runtime", ["runc", "io.containerd.runc.v2"], "containers run with runc; use a virtual machine"),
        (
            "ipc",
            ["private", "shareable"],
            "each container has its own IPC namespace; for more shared memory, use shm_size",
        ),
        ("cgroup", ["private", ""], "each container has its own cgroup namespace"),
    ] {
        if service.get(path).text().is_some_and(|text| !allowed.contains(&text.as_str())) {
            service.get(path).refuse(alternative);
        }
    }
    let labels = service.get("labels");
    if labels.children().iter().any(|label| label.name().starts_with("traefik.") && label.name() != "traefik.enable") {
        labels.changed("no Traefik reads these labels; to publish the service: acpctl ingress create --help");
    }
}

/// Returns the key `x-acp`, with its sizes as numbers. The cluster checks the fields.
fn with_sizes(key: &Key<'_>) -> Value {
    fn convert(key: &Key<'_>) -> Value {
        match key.value {
            Value::Object(_) => key.children().iter().map(|child| (child.name().to_owned(), convert(child))).collect(),
            Value::String(_) if key.name().ends_with("_bytes") => json!(key.parsed::<ByteSize>()),
            other => other.clone(),
        }
    }
    let own = key.get("x-acp");
    if !own.value.is_object() {
        return json!({});
    }
    own.same();
    convert(&own)
}
