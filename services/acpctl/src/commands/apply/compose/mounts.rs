//! Translates the volumes, configs, secrets and tmpfs of a service.
//!
//! | source | becomes |
//! |---|---|
//! | a text file, or a small directory of them that is mounted read-only | files of the spec |
//! | a volume or a directory that one service uses, or a volume without a name | a disk |
//! | a volume or a directory that is mounted several times | a share |
//!
//! **Invariant**: local content is only copied to a disk or share that this command has created, never over existing data.

use std::{
    fs,
    os::unix::fs::MetadataExt as _,
    path::{Component, Path, PathBuf},
};

use acp_base::{ByteSize, Name};
use acp_wire_model::{Kind, Object, notes::NOTES};
use serde_json::{Value, json};

use super::{Translator, UNFILLED, entries, is_true, items, name, program::bytes, texts};

/// Size of a new disk, unless its content needs more. Disks take space only as they are written.
const DISK_SIZE: ByteSize = ByteSize::gib(10);

/// Limits of a file and of a directory that become part of the spec.
const FILE_BYTES_MAX: u64 = 64 << 10;
const FILES_MAX: usize = 32;

/// Maximum depth of directories whose size is measured.
const DEPTH_MAX: usize = 64;

/// Directory of Docker's volumes.
const DOCKER_VOLUMES: &str = "/var/lib/docker/volumes";

/// Paths of the host that are left out, because programs work without them.
const LEFT_OUT: [&str; 3] = ["/etc/localtime", "/etc/timezone", "/lib/modules"];

/// Paths of the host that a container cannot use.
const OF_THE_HOST: [&str; 7] = ["/proc", "/sys", "/dev", "/run", "/var/run", "/var/log", "/var/lib/docker"];

#[derive(Clone, Debug, PartialEq)]
enum Source {
    /// A volume without a name.
    Anonymous,
    Memory(String),
    Volume(String),
    Path(PathBuf),
}

#[derive(Debug)]
struct Mount {
    source: Source,
    target: String,
    is_read_only: bool,
}

/// Local directories to copy, with the names of their disks or shares and their paths in the container.
type Content = Vec<(Name, PathBuf, String)>;

impl Translator<'_> {
    /// Adds the mounts of a service to its spec. Returns the local directories to copy, with their paths in the container.
    pub(super) fn mounts(
        &mut self,
        key: &str,
        service: &Value,
        old: Option<&Object>,
        spec: &mut Value,
    ) -> Result<Vec<(PathBuf, String)>, String> {
        // The cluster keeps the size of an existing disk if none is given.
        let is_new = old.is_none_or(|old| old.spec["disks"]["own"].is_null());
        spec["disks"]["own"] =
            if is_new { json!({ "mount": "/", "size_bytes": DISK_SIZE }) } else { json!({ "mount": "/" }) };
        self.put_in_pool(&mut spec["disks"]["own"]);
        let mut content = Content::new();
        for mount in self.mounts_of(service) {
            let added = match &mount.source {
                Source::Anonymous => self.anonymous(&mount.target, old, spec),
                Source::Memory(options) => tmpfs(&mount.target, options, spec),
                Source::Volume(volume) => self.volume(key, volume, &mount, old, spec, &mut content),
                Source::Path(path) => self.path(key, path, &mount, old, spec, &mut content),
            };
            added.map_err(|reason| format!("volume at {}: {reason}", mount.target))?;
        }
        for (kind, directory) in [("configs", ""), ("secrets", "/run/secrets")] {
            for given in items(&service[kind]) {
                self.config(kind, directory, given, spec).map_err(|reason| format!("{kind}: {reason}"))?;
            }
        }
        if !content.is_empty() {
            let names: Vec<&str> = content.iter().map(|(name, ..)| name.as_str()).collect();
            spec[NOTES]["tags"][UNFILLED] = json!(names.join(" "));
        } else if let Some(names) = old.and_then(|old| old.spec[NOTES]["tags"][UNFILLED].as_str()) {
            return Err(format!(
                "the copy of its data to {names} is incomplete; repeat the command with the same options"
            ));
        }
        Ok(content.into_iter().map(|(_name, from, to)| (from, to)).collect())
    }

    /// Adds a disk for a volume without a name, so that its files stay when the image changes.
    fn anonymous(&self, target: &str, old: Option<&Object>, spec: &mut Value) -> Result<(), String> {
        let part = part_name(&format!("at{target}"))?;
        let disk = &mut spec["disks"][part.as_str()];
        if !disk.is_null() {
            return Err(format!("the service already has {part}; give this volume a name"));
        }
        *disk = json!({ "mount": target });
        if old.is_none_or(|old| old.spec["disks"][part.as_str()].is_null()) {
            disk["size_bytes"] = json!(DISK_SIZE);
        }
        self.put_in_pool(disk);
        Ok(())
    }

    /// Gives a disk or a share the pool of the stack.
    fn put_in_pool(&self, spec: &mut Value) {
        if let Some(pool) = &self.settings.pool {
            spec["pool"] = json!(pool);
        }
    }

    /// Returns the mounts of a service. Of several with the same target, the last one counts.
    fn mounts_of(&self, service: &Value) -> Vec<Mount> {
        let in_memory = texts(&service["tmpfs"]).into_iter().map(|text| {
            let (target, options) = text.split_once(':').unwrap_or((text, ""));
            Mount { source: Source::Memory(options.to_owned()), target: target.to_owned(), is_read_only: false }
        });
        let mut all: Vec<Mount> = Vec::new();
        for mut mount in items(&service["volumes"]).iter().map(|volume| self.parse(volume)).chain(in_memory) {
            mount.target = normal(Path::new(&mount.target)).display().to_string();
            all.retain(|other| other.target != mount.target);
            // It is always there, without a limit of its own.
            all.extend(Some(mount).filter(|mount| mount.target != "/dev/shm"));
        }
        all
    }

    fn parse(&self, volume: &Value) -> Mount {
        let field = |key: &str| volume[key].as_str().unwrap_or_default();
        let (source, target, is_read_only) =
            match volume.as_str().map(|text| text.splitn(3, ':').collect::<Vec<_>>()).as_deref() {
                Some([target]) => ("", *target, false),
                Some([source, target, options @ ..]) => {
                    (*source, *target, options.iter().any(|all| all.split(',').any(|one| one == "ro")))
                }
                Some([]) | None => (field("source"), field("target"), is_true(&volume["read_only"])),
            };
        let source = match source {
            _ if field("type") == "tmpfs" => {
                // The mode is a decimal number, unless it begins with a zero.
                let octal = |text: &str| {
                    text.parse::<u32>()
                        .ok()
                        .filter(|_| !text.starts_with('0'))
                        .map_or_else(|| text.replace('o', ""), |mode| format!("{mode:o}"))
                };
                let option = |(key, value): (&String, &Value)| {
                    Some(format!(
                        "{key}={},",
                        value.as_str().map(|text| if key == "mode" { octal(text) } else { text.to_owned() })?
                    ))
                };
                Source::Memory(entries(&volume["tmpfs"]).filter_map(option).collect())
            }
            "" => Source::Anonymous,
            path if path.starts_with(['.', '/', '~']) || field("type") == "bind" => Source::Path(self.local(path)),
            volume => Source::Volume(volume.to_owned()),
        };
        Mount { source, target: target.to_owned(), is_read_only }
    }

    fn local(&self, path: &str) -> PathBuf {
        let home =
            path.strip_prefix('~').zip(self.project.variables.get("HOME")).map(|(rest, home)| format!("{home}{rest}"));
        normal(&self.project.directory.join(home.as_deref().unwrap_or(path)))
    }

    fn volume(
        &mut self,
        key: &str,
        volume: &str,
        mount: &Mount,
        old: Option<&Object>,
        spec: &mut Value,
        content: &mut Content,
    ) -> Result<(), String> {
        let settings = self.project.document["volumes"]
            .get(volume)
            .ok_or_else(|| format!("{volume} is not defined below volumes"))?;
        if !settings["driver_opts"].is_null() || settings["driver"].as_str().is_some_and(|driver| driver != "local") {
            return Err("drivers and their options are not supported; for NFS, choose a pool with x-acp".to_owned());
        }
        let is_external = is_true(&settings["external"]) || settings["external"].is_object();
        let usual = if is_external { volume.to_owned() } else { format!("{}_{volume}", self.project.name) };
        let local = Path::new(DOCKER_VOLUMES).join(settings["name"].as_str().unwrap_or(&usual)).join("_data");
        let part = part_name(volume)?;
        if !self.store(&part, mount, old, spec, self.args.data.then_some(&local))? {
            return Ok(());
        }
        match (self.args.data, local.is_dir()) {
            (true, true) => content.push((part, local, mount.target.clone())),
            (true, false) => {
                return Err(format!("--data: cannot read {}; run this as root on the Docker host", local.display()));
            }
            (false, true) => self.note(format!("service {key}: volume {volume} starts empty; --data copies Docker's")),
            (false, false) if is_external => {
                self.note(format!("service {key}: the external volume {volume} starts empty"))
            }
            (false, false) => {}
        }
        Ok(())
    }

    fn path(
        &mut self,
        key: &str,
        path: &Path,
        mount: &Mount,
        old: Option<&Object>,
        spec: &mut Value,
        content: &mut Content,
    ) -> Result<(), String> {
        let shown = path.display();
        if LEFT_OUT.iter().any(|known| path == Path::new(known)) {
            self.note(format!("{shown} is left out; to choose a time zone, set the variable TZ"));
            return Ok(());
        }
        if path.ends_with("docker.sock") {
            return Err(
                "ACP has no Docker socket; see From Docker in its manual for what replaces such tools".to_owned()
            );
        }
        let is_own = path.starts_with(&self.project.directory);
        if !is_own && (path == Path::new("/") || OF_THE_HOST.iter().any(|known| path.starts_with(known))) {
            return Err(format!("containers cannot see {shown} of their node"));
        }
        if path.is_file() {
            if !mount.is_read_only {
                self.note(format!(
                    "service {key}: {} is read-only; if the program changes it, mount its directory",
                    mount.target
                ));
            }
            return file(spec, &mount.target, &text(path)?, mode(path));
        }
        let part = part_name(&path.strip_prefix(&self.project.directory).unwrap_or(path).display().to_string())?;
        let has_disk = old.is_some_and(|old| !old.spec["disks"][part.as_str()].is_null());
        if let Some(files) =
            small_files(path, DEPTH_MAX).filter(|files| mount.is_read_only && !has_disk && !files.is_empty())
        {
            let target = |one: &Path| Path::new(&mount.target).join(one.strip_prefix(path).unwrap_or(one));
            return files
                .iter()
                .try_for_each(|one| file(spec, &target(one).display().to_string(), &text(one)?, mode(one)));
        }
        let was_file = |old: &Object| {
            entries(&old.spec["container"]["files"])
                .any(|(_, file)| file["path"].as_str().is_some_and(|at| Path::new(at).starts_with(&mount.target)))
        };
        if !path.exists() && (mount.is_read_only && !has_disk || old.is_some_and(was_file)) {
            return Err(format!("{shown} does not exist"));
        }
        let local = path.to_owned();
        if self.store(&part, mount, old, spec, Some(&local))? && path.is_dir() {
            self.note(format!("service {key}: {shown} is copied once; later changes on either side stay there"));
            content.push((part, local, mount.target.clone()));
        }
        Ok(())
    }

    /// Adds a disk or a share. Returns whether this service has to fill it. `local` is its first content.
    fn store(
        &mut self,
        part: &Name,
        mount: &Mount,
        old: Option<&Object>,
        spec: &mut Value,
        local: Option<&PathBuf>,
    ) -> Result<bool, String> {
        let own = self.own_name(part.as_str())?;
        let uses = |service: &Value| {
            self.mounts_of(service).into_iter().filter(|other| other.source == mount.source).collect::<Vec<_>>()
        };
        let all: Vec<Mount> = self.services.values().flat_map(uses).collect();
        let unfilled = old.and_then(|old| old.spec[NOTES]["tags"][UNFILLED].as_str()).unwrap_or_default();
        let is_unfilled = unfilled.split(' ').any(|name| name == part.as_str());
        let has_it = |system: &&Object| entries(&system.spec["disks"]).any(|(_, disk)| disk["volume"] == own.as_str());
        let holder = self.cluster.objects.iter().find(has_it);
        let is_share = self.existing(Kind::Share, &own).is_some();
        if spec["disks"].get(part.as_str()).is_some() || spec.pointer(&format!("/shares/{own}")).is_some() {
            return Err(format!("the service already has {part}; mount it only once, or rename one of them"));
        }
        if all.len() == 1 && !is_share {
            if let Some(other) = holder.filter(|holder| old.is_none_or(|old| old.uid != holder.uid)) {
                let other = &other.name;
                return Err(format!(
                    "it is a disk of {other}. If you have renamed the service: acpctl system rename {other} {}-SERVICE. \
                     Otherwise remove the volume from the other service first, which keeps its data",
                    self.project.name
                ));
            }
            if mount.is_read_only {
                self.note(format!(
                    "{} can be written: only a volume of several services can be read-only",
                    mount.target
                ));
            }
            let needed = local.map_or(0, |local| size(local, DEPTH_MAX).saturating_mul(2).next_multiple_of(1 << 30));
            let disk = &mut spec["disks"][part.as_str()];
            *disk = json!({ "mount": mount.target, "volume": own });
            self.put_in_pool(disk);
            // A volume that a service has left earlier is attached again with its data.
            let is_it = |object: &Object| object.kind == Kind::Volume && object.name.ends_with(&format!("/{own}"));
            let is_new = holder.is_none() && !self.cluster.objects.iter().any(is_it);
            if is_new {
                disk["size_bytes"] = json!(needed.max(DISK_SIZE.bytes()));
            }
            return Ok(is_unfilled || is_new);
        }
        if let Some(holder) = holder {
            return Err(format!(
                "it is a disk of {}, which a second service cannot mount; use a new volume, and move the files: see acpctl cp --help",
                holder.name
            ));
        }
        spec["shares"][own.as_str()] = json!({ "mount": mount.target, "read_only": mount.is_read_only });
        let mut share = json!({});
        self.put_in_pool(&mut share);
        self.declare(Kind::Share, &own, share)?;
        if !is_share && local.is_some_and(|local| local.is_dir()) && all.iter().all(|mount| mount.is_read_only) {
            return Err("no service may write to it, so its content cannot be copied; remove :ro from one".to_owned());
        }
        Ok(is_unfilled || (!is_share && !mount.is_read_only && self.filled.insert(own)))
    }

    /// Adds a config or a secret. `directory` is the default for its path.
    fn config(&self, kind: &str, directory: &str, given: &Value, spec: &mut Value) -> Result<(), String> {
        let source = given.as_str().or(given["source"].as_str()).unwrap_or_default();
        let defined = &self.project.document[kind][source];
        let content = match (defined["file"].as_str(), defined["environment"].as_str(), defined["content"].as_str()) {
            (Some(path), ..) => text(&self.local(path))?,
            (_, Some(variable), _) => self
                .project
                .variables
                .get(variable)
                .cloned()
                .ok_or_else(|| format!("the variable {variable} is not set"))?,
            (.., Some(content)) => content.to_owned(),
            (None, None, None) => return Err(format!("{source} needs a file, an environment variable or a content")),
        };
        let target =
            Path::new(&format!("{directory}/")).join(given["target"].as_str().unwrap_or(source)).display().to_string();
        let mode = given["mode"].as_str().map_or("444", |mode| mode.trim_start_matches("0o"));
        file(spec, &target, &content, mode.to_owned())?;
        let [uid, gid] = ["uid", "gid"].map(|id| given[id].as_str());
        if uid.or(gid).is_some() {
            spec["container"]["files"][part_name(&target)?.as_str()]["owner"] =
                json!(format!("{}:{}", uid.unwrap_or("0"), gid.unwrap_or("0")));
        }
        Ok(())
    }
}

/// Removes `.`, `..` and a final slash from a path.
fn normal(path: &Path) -> PathBuf {
    path.components().fold(PathBuf::new(), |mut done, part| {
        if part != Component::ParentDir || !done.pop() {
            done.push(part);
        }
        done
    })
}

/// Returns the name of a part for a volume or a path. It has the end of a long path.
fn part_name(text: &str) -> Result<Name, String> {
    let plain = text.replace(|letter: char| !letter.is_ascii_alphanumeric() && !"._".contains(letter), "-");
    match plain[plain.len().saturating_sub(40)..].trim_start_matches(['-', '.', '_']) {
        "" => name("project"),
        taken @ ("root" | "own") => name(&format!("{taken}-volume")),
        plain => name(plain),
    }
}

fn tmpfs(target: &str, options: &str, spec: &mut Value) -> Result<(), String> {
    let tmpfs = &mut spec["container"]["tmpfs"][part_name(target)?.as_str()];
    *tmpfs = json!({ "mount": target, "no_exec": true });
    for option in options.split(',') {
        match option.split_once('=').unwrap_or((option, "")) {
            ("size", size) => tmpfs["size_bytes"] = json!(bytes(size)?),
            ("mode", mode) => tmpfs["mode"] = json!(mode),
            (key @ ("uid" | "gid"), id) => {
                tmpfs[key] = json!(id.parse::<u32>().map_err(|_error| format!("{key}: {id:?} is not a number"))?)
            }
            ("exec", "") => tmpfs["no_exec"] = json!(false),
            ("" | "rw" | "noexec" | "nosuid" | "nodev" | "noatime", "") => {}
            _ => return Err(format!("the option {option} of a tmpfs is not supported")),
        }
    }
    Ok(())
}

fn file(spec: &mut Value, target: &str, content: &str, mode: String) -> Result<(), String> {
    let file = &mut spec["container"]["files"][part_name(target)?.as_str()];
    if !file.is_null() {
        return Err(format!("the paths {target} and {} are too similar; rename one", file["path"]));
    }
    *file = json!({ "path": target, "content": content });
    file["mode"] = mode.into();
    Ok(())
}

fn mode(path: &Path) -> String {
    format!("{:o}", path.metadata().map_or(0o644, |found| found.mode() & 0o777))
}

fn text(path: &Path) -> Result<String, String> {
    let shown = path.display();
    let length = path.metadata().map_err(|error| format!("cannot read {shown}: {error}"))?.len();
    let bytes = if length > FILE_BYTES_MAX {
        vec![0]
    } else {
        fs::read(path).map_err(|error| format!("cannot read {shown}: {error}"))?
    };
    let text = String::from_utf8(bytes).ok().filter(|text| !text.contains('\0'));
    text.ok_or_else(|| {
        format!("{shown} is not a text of at most {}; mount its directory instead", ByteSize(FILE_BYTES_MAX))
    })
}

/// Lists the files below a directory, if they are few small texts.
fn small_files(directory: &Path, depth: usize) -> Option<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).ok()? {
        let path = entry.ok()?.path();
        if path.is_dir() {
            found.extend(small_files(&path, depth.checked_sub(1)?)?);
        } else {
            found.push(Some(path).filter(|path| path.is_file() && text(path).is_ok())?);
        }
        let bytes: u64 = found.iter().filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum();
        if found.len() > FILES_MAX || bytes > FILE_BYTES_MAX {
            return None;
        }
    }
    Some(found)
}

/// Returns the size of the files below a directory. Unreadable ones fail the copy later.
fn size(directory: &Path, depth: usize) -> u64 {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let size = |entry: fs::DirEntry| match entry.metadata() {
        Ok(found) if found.is_dir() && depth > 0 => size(&entry.path(), depth - 1),
        found => found.map_or(0, |found| found.len().next_multiple_of(4096)),
    };
    entries.map(size).sum()
}
