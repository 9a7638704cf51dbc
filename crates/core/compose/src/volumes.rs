//! Translates volumes. Each is the disk of one container. If others mount it too, or only a part of it, all do so through a share.
//! In a shared pool, such a volume is a directory instead.
//!
//! **Invariants**: files of the client only replace those of a new volume, or of one to which no container could ever write. Until the
//! copy is complete, the volume is recorded as pending, and its containers start without their programs.

use acp_base::{ByteSize, Name};
use acp_wire_api::orchestrator::stack::StackCopy;
use acp_wire_model::{Kind, Object, container::UNFILLED, notes::NOTES, share::HIDDEN_DISKS};
use serde_json::{Value, json};

use crate::{
    adoption::{TOP_FILES_TAG, has_tag},
    mounts::{Mount, Source},
    services::{DISK_SIZE, Instance, Translator},
};

/// Digest in the record of a volume whose copy has begun.
const PENDING: &str = "pending";

/// End of the key that records that a container could write to a copy.
pub(crate) const WRITABLE: &str = ":writable";

/// Directory of a share with the files of a volume. Unlike the top directory, it can belong to a user of the container.
const FILES: &str = "files";

/// Directory in which a container has the volumes that are being filled. There they hide no other mount, and contain none.
const FILLING: &str = "/.acp-copy";

/// Files of the client for a volume.
struct Content<'a> {
    from: &'a str,
    digest: &'a str,
    size: ByteSize,
}

impl<'a> Translator<'a> {
    fn content(&self, source: &Source) -> Option<Content<'a>> {
        match source {
            Source::Volume(_name, docker) => self
                .source
                .docker_volumes
                .get_key_value(docker)
                .map(|(from, size)| Content { from, digest: "docker", size: *size }),
            Source::Copy(_name, path) => {
                let (from, local) = self.source.files.get_key_value(path)?;
                Some(Content { from, digest: local.digest.as_ref()?, size: local.size_bytes.unwrap_or_default() })
            }
            Source::Host(_) | Source::File(_) | Source::Memory(_) => None,
        }
    }

    /// Decides whether a volume has to be filled now, and records its state.
    fn must_fill(&mut self, mount: &Mount<'_>, volume: &str, is_new: bool, is_read_only: bool) -> bool {
        let before =
            self.old.copied.get(volume).and_then(|record| record.split_once(' ')).map(|(digest, _from)| digest);
        let is_pending = before == Some(PENDING);
        let Some(Content { from, digest, .. }) = self.content(&mount.source) else {
            if is_pending {
                mount.key.refuse("the copy of its files is incomplete; repeat the command with the same options");
            } else if let Source::Copy(_name, path) = &mount.source {
                self.result.stack.copied.insert(volume.to_owned(), format!("{} {path}", before.unwrap_or("none")));
            }
            return false;
        };
        let is_docker = matches!(mount.source, Source::Volume(..));
        let has_changed = !is_new && !is_pending && before != Some(digest);
        let must_fill =
            if is_pending { !self.source.has_copied } else { is_new || (has_changed && is_read_only && !is_docker) };
        if has_changed && is_docker {
            mount.key.refuse(format!("volume {volume} exists, so Docker's is not copied; leave out --data, or first: acpctl stack down NAME --volumes"));
        } else if has_changed && !must_fill {
            mount.key.changed(format!(
                "{from} has changed (version {digest:.8}), but the volume keeps its own files; to copy some: acpctl cp FILE SYSTEM:PATH"
            ));
        }
        self.result
            .stack
            .copied
            .insert(volume.to_owned(), format!("{} {from}", if must_fill { PENDING } else { digest }));
        must_fill
    }

    /// Holds a container, and lets the client copy files to it unless another container takes them.
    fn hold(&mut self, system: &mut Instance<'_>, mount: &Mount<'_>, to: String, replaces: bool) {
        system.spec[NOTES]["tags"][UNFILLED] = json!("yes");
        // The owner of its network is not started yet.
        system.spec["container"]["network_of"] = Value::Null;
        let from = self.content(&mount.source).map(|content| content.from.to_owned()).unwrap_or_default();
        if self.result.report.copies.iter().all(|copy| copy.from != from) {
            self.result.report.copies.push(StackCopy { from, system: system.name.clone(), to, replaces });
        }
    }

    pub(crate) fn mount_volume(
        &mut self,
        mount: &Mount<'a>,
        volume: &Name,
        all: &[Mount<'a>],
        system: &mut Instance<'_>,
    ) {
        let uses: Vec<&Mount<'_>> = all.iter().filter(|other| other.volume() == Some(volume)).collect();
        let share = self.existing(Kind::Share, volume);
        let is_disk = |object: &&Object| {
            object.name.ends_with(&format!("/{volume}")) && self.old.volumes.contains_key(volume.as_str())
        };
        let has_disk = self.all(Kind::Volume).any(|object| is_disk(&object)) || self.holder_of(volume).is_some();
        let is_holder = self.holder(volume, all) == system.name.as_str();
        let is_plain = is_holder && uses.len() == 1 && !mount.is_read_only && mount.subpath.is_none() && !mount.no_copy;
        let (mut mount, mark) = (mount.clone(), format!("{volume}{WRITABLE}"));
        if matches!(mount.source, Source::Copy(..)) {
            if uses.iter().any(|other| !other.is_read_only) {
                self.result.stack.copied.insert(mark.clone(), String::new());
            }
            self.check_left_behind(&mount, volume, all);
        }
        let is_read_only = !self.result.stack.copied.contains_key(&mark);
        if self.must_fill(&mount, volume.as_str(), share.is_none() && !has_disk, is_read_only) {
            let target = format!("{FILLING}/{volume}");
            self.hold(system, &mount, target.clone(), true);
            system.spec["shares"][volume.as_str()] = Value::Null;
            mount = Mount { target, is_read_only: false, subpath: None, ..mount };
        }
        // The share of an external volume is used as it is.
        let is_external =
            self.definition(&mount).get("external").is_true() && share.is_some_and(|share| !self.is_own(share));
        if !is_external {
            self.check_users(&mount, volume);
        }
        let pool = self.pool_of(volume, has_disk);
        let is_in_shared_pool = || self.existing(Kind::Pool, &pool).is_some_and(|pool| pool.spec["shared"] == true);
        let has_top_files = share.is_some_and(|share| has_tag(share, TOP_FILES_TAG));
        let is_directory = share.map_or_else(is_in_shared_pool, |share| share.spec["volume"].is_null());
        if let Some(other) = self.holder_of(volume).filter(|holder| !self.is_own(holder) && !is_external) {
            return mount.key.refuse(format!(
                "volume {volume} is a disk of {}, which is not part of this stack; rename it",
                other.name
            ));
        } else if is_plain && share.is_none() {
            return self.mount_disk(&mount, volume, has_disk, system);
        } else if is_directory && has_disk {
            return mount.key.refuse(format!(
                "volume {volume} is a disk in a shared pool, which only one service can mount, as a whole and writable; use a new \
                 volume, and move the files: acpctl cp FILE SYSTEM:PATH"
            ));
        } else if !is_external {
            let mut spec = json!({ "pool": pool, "volume": (!is_directory).then_some(volume) });
            if has_top_files {
                spec[NOTES]["tags"][TOP_FILES_TAG] = json!("");
            }
            self.declare(&mount.key, Kind::Share, volume, spec);
            if is_holder && !is_directory {
                self.hide_disk(&mount, volume, has_disk, system);
            }
        }
        let has_inner_files = is_directory && !is_external && !has_top_files;
        let parts = has_inner_files.then_some(FILES).into_iter().chain(mount.subpath.as_deref());
        mount.add_share(&mut system.spec, volume, parts.collect::<Vec<_>>().join("/").trim_end_matches('/'));
    }

    /// Tells the user about containers outside the file that mount a volume, and about one that loses its history.
    fn check_users(&mut self, mount: &Mount<'_>, volume: &Name) {
        let shares: Vec<&Object> =
            self.all(Kind::Share).filter(|share| share.spec["volume"] == volume.as_str()).collect();
        let own: Vec<Name> = self
            .services
            .iter()
            .flat_map(|service| self.systems_of(service))
            .chain(self.result.removed.clone())
            .collect();
        let is_other = |system: &&Object| {
            own.iter().all(|name| name.as_str() != system.name)
                && shares.iter().any(|share| !system.spec["shares"][&share.name].is_null())
        };
        let others: Vec<&str> = self.all(Kind::System).filter(is_other).map(|system| system.name.as_str()).collect();
        if !others.is_empty() {
            mount.key.changed(format!("volume {volume} is also mounted by {}, outside this file", others.join(", ")));
        }
        if let Some(holder) =
            self.holder_of(volume).filter(|holder| self.result.removed.iter().any(|gone| gone.as_str() == holder.name))
        {
            let note = format!(
                "the snapshots and backups of volume {volume} so far are those of {}; make a new backup afterwards",
                holder.name
            );
            self.result.report.notes.push(note);
        }
    }

    /// Lets a container keep the volumes that only others use now. They would lose their snapshots in another one.
    pub(crate) fn keep_volumes(&mut self, all: &[Mount<'a>], system: &mut Instance<'_>) {
        for (mount, volume) in all.iter().filter_map(|mount| Some((mount, mount.volume()?))) {
            let is_used = all.iter().any(|own| own.system == system.name && own.volume() == Some(volume));
            if !is_used && self.holder(volume, all) == system.name.as_str() {
                self.hide_disk(mount, volume, true, system);
            }
        }
    }

    fn hide_disk(&mut self, mount: &Mount<'_>, volume: &Name, exists: bool, system: &mut Instance<'_>) {
        self.mount_disk(&Mount { target: format!("{HIDDEN_DISKS}/{volume}"), ..mount.clone() }, volume, exists, system);
    }

    /// Returns the name of the system that gets a volume as a disk: the one that has it, or else the first that writes to it.
    fn holder(&self, volume: &Name, all: &[Mount<'_>]) -> String {
        let stays = |holder: &&Object| self.result.removed.iter().all(|gone| holder.name != gone.as_str());
        let first = || all.iter().filter(|mount| mount.volume() == Some(volume)).min_by_key(|mount| mount.is_read_only);
        let holder = self.holder_of(volume).filter(stays).map(|holder| holder.name.clone());
        holder.or_else(|| Some(first()?.system.to_string())).unwrap_or_default()
    }

    fn pool_of(&self, volume: &Name, exists: bool) -> Name {
        let mut disks =
            self.holder_of(volume).and_then(|holder| holder.spec["disks"].as_object()).into_iter().flatten();
        let attached = disks.find(|(_name, disk)| disk["volume"] == volume.as_str()).map(|(_name, disk)| &disk["pool"]);
        let known = attached.or_else(|| Some(&self.existing(Kind::Share, volume)?.spec["pool"]));
        let other = self.old.volumes.get(volume.as_str()).filter(|_| exists).or(self.pool.as_ref()).cloned();
        known
            .and_then(|pool| pool.as_str()?.parse().ok())
            .or(other)
            .unwrap_or_else(|| crate::names::stack_name("default"))
    }

    /// Asks before a new copy takes the place of one that has written data, as after a renaming of both source and service.
    fn check_left_behind(&self, mount: &Mount<'_>, volume: &Name, all: &[Mount<'_>]) {
        let written = self.old.copied.keys().filter_map(|key| key.strip_suffix(WRITABLE));
        let left: Vec<&str> = written
            .filter(|old| all.iter().all(|other| other.volume().is_none_or(|name| name.as_str() != *old)))
            .collect();
        if !left.is_empty() && !self.old.copied.contains_key(volume.as_str()) {
            mount.key.changed(format!(
                "it starts with the local files, while the data in {} is no longer used; to keep that, rename one thing at a time",
                left.join(", ")
            ));
        }
    }

    /// Returns the entry of a mount's volume at the top of the file.
    fn definition(&self, mount: &Mount<'_>) -> crate::keys::Key<'a> {
        self.top.get("volumes").get(mount.key.value["source"].as_str().unwrap_or_default())
    }

    /// Returns the system that has a volume as a disk.
    fn holder_of(&self, volume: &Name) -> Option<&'a Object> {
        let has_it =
            |disks: &serde_json::Map<String, Value>| disks.values().any(|disk| disk["volume"] == volume.as_str());
        self.all(Kind::System).find(|system| system.spec["disks"].as_object().is_some_and(has_it))
    }

    fn mount_disk(&mut self, mount: &Mount<'_>, volume: &Name, exists: bool, system: &mut Instance<'_>) {
        if !exists && self.all(Kind::Volume).any(|other| other.name.ends_with(&format!("/{volume}"))) {
            mount
                .key
                .refuse(format!("volume {volume} exists and is not part of this stack; give this one another name"));
        }
        // The other disks of a container have these names.
        let part =
            if ["own", "root"].contains(&volume.as_str()) { format!("volume-{volume}") } else { volume.to_string() };
        let needed = self
            .content(&mount.source)
            .and_then(|content| content.size.bytes().saturating_mul(2).checked_next_multiple_of(1 << 30));
        let usual = (!exists).then(|| ByteSize(needed.unwrap_or_default()).max(DISK_SIZE));
        let size = self.definition(mount).at("x-acp.size").parsed::<ByteSize>().or(usual);
        if let Some(size) = usual.and(size) {
            self.result
                .report
                .notes
                .push(format!("volume {volume} holds up to {size}; for more, give it x-acp: {{size: SIZE}}"));
        }
        let pool = self.pool_of(volume, exists);
        system.spec["disks"][&part] =
            json!({ "mount": mount.target, "volume": volume, "pool": pool, "size_bytes": size });
        self.result.stack.volumes.insert(volume.to_string(), pool);
    }

    /// Copies the volumes that Docker has created for the `VOLUME` instructions of an image.
    pub(crate) fn fill_image_volumes(&mut self, system: &mut Instance<'a>, all: &[Mount<'a>]) {
        for docker in self.source.docker_volumes.keys() {
            let Some((_service, target)) =
                docker.split_once(':').filter(|(service, _target)| *service == system.service.name())
            else {
                continue;
            };
            let (key, name, target) = (system.service.clone(), system.name.clone(), target.to_owned());
            if all.iter().any(|mount| mount.system == name && mount.target == target) {
                continue;
            }
            let (record, source) = (format!("{name}:{target}"), Source::Volume(name.clone(), docker.clone()));
            let mount = Mount { key, system: name, source, target, is_read_only: false, subpath: None, no_copy: false };
            if self.must_fill(&mount, &record, system.old.is_none(), false) {
                self.hold(system, &mount, mount.target.clone(), false);
            }
        }
    }
}
