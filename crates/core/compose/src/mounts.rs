//! Translates the volumes, configs, secrets and tmpfs of a service.

use std::path::{Component, Path, PathBuf};

use acp_base::Name;
use acp_wire_api::orchestrator::stack::LocalFile;
use acp_wire_model::{Kind, share::PUBLIC_PATHS};
use serde_json::{Value, json};

use crate::{
    keys::{Key, bytes},
    names::{PART_MAX, fit},
    services::{Instance, Translator},
};

/// Maximum size of a file that becomes part of a spec.
const FILE_BYTES_MAX: usize = 64 << 10;

/// The origin of the files at a mount point.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Source {
    /// A volume, and the key of Docker's volume from which it can be filled.
    Volume(Name, String),
    /// A volume, and the directory of the client from which it is filled.
    Copy(Name, String),
    /// A path of the node.
    Host(String),
    /// The fields of a file of the spec.
    File(Value),
    /// The fields of a tmpfs.
    Memory(Value),
}

/// A mount point of a system.
#[derive(Clone, Debug)]
pub(crate) struct Mount<'a> {
    pub(crate) key: Key<'a>,
    pub(crate) system: Name,
    pub(crate) source: Source,
    pub(crate) target: String,
    pub(crate) is_read_only: bool,
    pub(crate) subpath: Option<String>,
    pub(crate) no_copy: bool,
}

impl<'a> Mount<'a> {
    fn new(key: &Key<'a>, system: &Name, source: Source, target: &str) -> Self {
        let (key, system, target) = (key.clone(), system.clone(), normal(target));
        Self { key, system, source, target, is_read_only: false, subpath: None, no_copy: false }
    }

    pub(crate) const fn volume(&self) -> Option<&Name> {
        match &self.source {
            Source::Volume(name, _) | Source::Copy(name, _) => Some(name),
            Source::Host(_) | Source::File(_) | Source::Memory(_) => None,
        }
    }

    /// Adds it to a spec as a part of a share.
    pub(crate) fn add_share(&self, spec: &mut Value, share: &Name, subpath: &str) {
        let fields = json!({
            "mount": self.target,
            "read_only": self.is_read_only.then_some(true),
            "subpath": Some(subpath).filter(|subpath| !subpath.is_empty()),
            "no_copy": self.no_copy.then_some(true),
        });
        match &mut spec["shares"][share.as_str()] {
            first @ Value::Null => *first = fields,
            first => first["also"][fit(&self.target, PART_MAX).as_str()] = fields,
        }
    }
}

impl<'a> Translator<'a> {
    /// Returns the mounts of all systems. Of several with the same target, the last one counts.
    pub(crate) fn all_mounts(&mut self) -> Vec<Mount<'a>> {
        let mut own = Vec::new();
        for service in self.services.clone() {
            for system in self.systems_of(&service) {
                for volume in service.get("volumes").children() {
                    let found = self.read_volume(&volume, &service, &system, &own);
                    own.extend(found);
                }
                own.extend(service.get("tmpfs").children().iter().map(|key| {
                    let text = key.text().unwrap_or_default();
                    let (target, options) = text.split_once(':').unwrap_or((&text, ""));
                    Mount::new(key, &system, tmpfs(key, options), target)
                }));
                for kind in ["configs", "secrets"] {
                    own.extend(
                        service.get(kind).children().iter().filter_map(|key| self.read_config(kind, key, &system)),
                    );
                }
            }
        }
        let mut all: Vec<Mount<'a>> = Vec::new();
        for mount in self.inherited(&own).into_iter().chain(own) {
            all.retain(|other| (&other.system, &other.target) != (&mount.system, &mount.target));
            all.push(mount);
        }
        all
    }

    /// Returns the mounts that `volumes_from` adds.
    fn inherited(&self, own: &[Mount<'a>]) -> Vec<Mount<'a>> {
        let mut all = Vec::new();
        for (service, key) in self
            .services
            .iter()
            .flat_map(|service| service.get("volumes_from").children().into_iter().map(move |key| (service, key)))
        {
            let text = key.text().unwrap_or_default();
            let name = text.trim_end_matches(":ro").trim_end_matches(":rw");
            let Some(owner) = self.service(name).or_else(|| self.owner_of(name)) else {
                key.refuse("name a service of this stack");
                continue;
            };
            key.changed("only the volumes in the file are shared, not those that the image declares");
            let first = self.systems_of(&owner).into_iter().next();
            let is_shared = |mount: &&Mount<'a>| {
                Some(&mount.system) == first.as_ref() && !matches!(mount.source, Source::Memory(_))
            };
            for system in self.systems_of(service) {
                all.extend(own.iter().filter(is_shared).map(|mount| Mount {
                    system: system.clone(),
                    is_read_only: mount.is_read_only || text.ends_with(":ro"),
                    ..mount.clone()
                }));
            }
        }
        all
    }

    fn read_volume(
        &mut self,
        key: &Key<'a>,
        service: &Key<'a>,
        system: &Name,
        earlier: &[Mount<'a>],
    ) -> Option<Mount<'a>> {
        let [kind, source, target] =
            ["type", "source", "target"].map(|field| key.get(field).text().unwrap_or_default());
        ["consistency", "bind.create_host_path", "bind.selinux", "volume.labels"]
            .iter()
            .for_each(|path| key.at(path).same());
        if key.value["bind"]["create_host_path"] == false {
            key.at("bind.create_host_path").changed("a missing directory is created at the first start");
        }
        if key.at("bind.propagation").text().is_some_and(|text| !text.ends_with("private")) {
            key.at("bind.propagation").changed("later mounts below it are not passed on");
        }
        let (is_read_only, target) = (key.get("read_only").is_true(), normal(&target));
        let own_volume = self.named(&format!("{}{target}", self.short(system)), PART_MAX);
        let source = match kind.as_str() {
            "tmpfs" => {
                let mode = key.at("tmpfs.mode").parsed::<u32>().map(|mode| format!("{mode:o}"));
                Source::Memory(
                    json!({ "no_exec": true, "size_bytes": key.at("tmpfs.size").parsed::<u64>(), "mode": mode }),
                )
            }
            "volume" if source.is_empty() => Source::Volume(own_volume, format!("{}:{target}", service.name())),
            "volume" => self.named_volume(&self.top.get("volumes").get(&source)),
            // Every container has its own.
            "bind" if source == "/dev/shm" && target == source => return None,
            "bind" => match self.adopted_volume(system, &target) {
                Some(volume) => self.adopt_copy(volume, normal(&source))?,
                None => self.bind(key, normal(&source), own_volume, is_read_only, earlier)?,
            },
            _ => {
                key.refuse("use the type volume, bind or tmpfs");
                return None;
            }
        };
        let subpath = key.at("volume.subpath").text().map(|path| normal(&path).trim_start_matches('/').to_owned());
        let no_copy = key.at("volume.nocopy").is_true();
        Some(Mount { is_read_only, subpath, no_copy, ..Mount::new(key, system, source, &target) })
    }

    fn named_volume(&mut self, about: &Key<'_>) -> Source {
        let (options, docker) = (about.get("driver_opts"), about.get("name").text().unwrap_or_default());
        if about.get("driver").text().is_some_and(|driver| driver != "local") {
            about.refuse("plugins are not supported; for other storage, choose a pool with x-acp");
        } else if options.value["o"].as_str().is_some_and(|all| all.split(',').any(|one| one.ends_with("bind"))) {
            options.same();
            return Source::Host(normal(&options.get("device").text().unwrap_or_default()));
        } else if options.pairs().values().any(|value| !value.is_empty()) {
            options.refuse("mount this file system on the node and use a bind mount, or choose a pool with x-acp");
        }
        let usual = format!("{}_{}", self.top.get("name").text().unwrap_or_default(), about.name());
        let name = self.named(
            &if docker == usual { format!("{}-{}", self.short(self.name), about.name()) } else { docker.clone() },
            PART_MAX,
        );
        let exists = self.existing(Kind::Share, &name).is_some() || self.old.volumes.contains_key(name.as_str());
        if about.get("external").is_true() && !exists && !self.source.docker_volumes.contains_key(&docker) {
            self.need(format!(
                "the external volume {docker}: add --data to copy Docker's, or: acpctl share create {name}"
            ));
        }
        Source::Volume(name, docker)
    }

    /// Returns the description of a path of the client, and asks for it if it is missing.
    pub(crate) fn local(&mut self, path: &str) -> Option<&'a LocalFile> {
        let found = self.source.files.get(path);
        self.result.report.needs.files.extend(found.is_none().then(|| path.to_owned()));
        found
    }

    /// Returns the source of a bind mount. A copy stays in its volume if either its source or its target is renamed.
    fn bind(
        &mut self,
        key: &Key<'_>,
        path: String,
        own_volume: Name,
        is_read_only: bool,
        earlier: &[Mount<'a>],
    ) -> Option<Source> {
        let is_of_path =
            |(_name, record): &(&String, &String)| record.split_once(' ').is_some_and(|(_digest, from)| from == path);
        let recorded = self.old.copied.iter().find(is_of_path).and_then(|(name, _record)| name.parse().ok());
        let is_wanted = Path::new(&path).starts_with(&self.source.directory)
            || recorded.is_some()
            || (self.source.copy && !self.source.grant);
        if !(self.result.stack.copies && is_wanted)
            || PUBLIC_PATHS.contains(&path.as_str())
            || !crate::grants::is_possible(&path)
        {
            return Some(Source::Host(path));
        }
        let local = self.local(&path)?;
        if local.mode.is_none() {
            let is_same = |other: &&Mount<'_>| matches!(&other.source, Source::Copy(_name, from) if *from == path);
            let name = earlier.iter().find(is_same).and_then(Mount::volume).cloned().or(recorded).unwrap_or(own_volume);
            return Some(Source::Copy(name, path));
        }
        if local.text.as_ref().is_none_or(|text| text.len() > FILE_BYTES_MAX) {
            key.refuse("--copy takes single files only if they are texts of at most 64 KiB; mount its directory, or use --grant");
            return None;
        }
        if !is_read_only {
            key.changed("the copy of a single file is read-only; if the program changes it, mount its directory");
        }
        Some(copy_of(local))
    }

    fn read_config(&mut self, kind: &str, key: &Key<'a>, system: &Name) -> Option<Mount<'a>> {
        let source = key.get("source").text().unwrap_or_default();
        let (about, directory) =
            (self.top.get(kind).get(&source), if kind == "secrets" { "/run/secrets" } else { "/" });
        let target = Path::new(directory).join(key.get("target").text().unwrap_or(source)).display().to_string();
        let [uid, gid, mode] = ["uid", "gid", "mode"].map(|field| key.get(field).text());
        let mount = |source| Some(Mount { is_read_only: true, ..Mount::new(key, system, source, &target) });
        let content = match ["file", "environment", "content"].map(|field| about.get(field).text()) {
            [_, _, Some(content)] => content,
            [Some(path), ..] => match self.local(&path)? {
                local @ LocalFile { text: Some(text), .. } if text.len() <= FILE_BYTES_MAX => {
                    return mount(copy_of(local));
                }
                LocalFile { mode: None, digest: None, .. } => {
                    self.need(format!("{}: the file {path}", about.path()));
                    return None;
                }
                _other => return mount(Source::Host(path)),
            },
            [_, Some(variable), _] => {
                self.need(format!("{}: the variable {variable}", about.path()));
                return None;
            }
            [None, None, None] => {
                about.refuse("give a file, an environment variable or a content");
                return None;
            }
        };
        let owner = uid
            .as_ref()
            .or(gid.as_ref())
            .map(|_| format!("{}:{}", uid.as_deref().unwrap_or("0"), gid.as_deref().unwrap_or("0")));
        mount(Source::File(json!({ "content": content, "mode": mode.as_deref().unwrap_or("444"), "owner": owner })))
    }

    /// Adds the mounts of a system to its spec.
    pub(crate) fn mounts(&mut self, system: &mut Instance<'a>, all: &[Mount<'a>]) {
        let name = system.name.clone();
        for mount in all.iter().filter(|mount| mount.system == name) {
            self.check_adoption(mount);
            let (container, part) = (&mut system.spec["container"], fit(&mount.target, PART_MAX));
            match &mount.source {
                Source::Memory(fields) if mount.target == "/dev/shm" => {
                    container["shm_size_bytes"] = fields["size_bytes"].clone()
                }
                Source::Memory(fields) => {
                    container["tmpfs"][part.as_str()] = fields.clone();
                    container["tmpfs"][part.as_str()]["mount"] = json!(mount.target);
                }
                Source::File(fields) => {
                    container["files"][part.as_str()] = fields.clone();
                    container["files"][part.as_str()]["path"] = json!(mount.target);
                }
                Source::Host(path) => self.mount_path(mount, path, &mut system.spec),
                Source::Volume(volume, _) | Source::Copy(volume, _) => self.mount_volume(mount, volume, all, system),
            }
        }
        self.keep_volumes(all, system);
        self.fill_image_volumes(system, all);
    }
}

/// Returns a file of the spec with the content, the mode and the owner of the client's.
fn copy_of(LocalFile { text, mode, owner, .. }: &LocalFile) -> Source {
    Source::File(json!({ "content": text, "mode": mode.map(|mode| format!("{:o}", mode & 0o777)), "owner": owner }))
}

/// Removes `.`, `..` and a final slash from a path, and makes it absolute.
fn normal(path: &str) -> String {
    let mut done = PathBuf::from("/");
    for part in Path::new(path).components() {
        match part {
            Component::ParentDir => drop(done.pop()),
            Component::Normal(name) => done.push(name),
            _ => {}
        }
    }
    done.display().to_string()
}

fn tmpfs(key: &Key<'_>, options: &str) -> Source {
    let mut fields = json!({ "no_exec": true });
    for option in options.split(',') {
        match option.split_once('=').unwrap_or((option, "")) {
            ("size", size) if bytes(size).is_some() => fields["size_bytes"] = json!(bytes(size)),
            ("mode", mode) => fields["mode"] = json!(mode),
            (key @ ("uid" | "gid"), id) if id.parse::<u32>().is_ok() => fields[key] = json!(id.parse::<u32>().ok()),
            ("exec", "") => fields["no_exec"] = json!(false),
            ("" | "rw" | "noexec" | "nosuid" | "nodev" | "noatime" | "defaults", "") => {}
            _ => key.refuse(format!("the option {option} is not supported")),
        }
    }
    Source::Memory(fields)
}
