//! Translates bind mounts into shares with a path, which an admin grants.

use std::{collections::BTreeMap, path::Path};

use acp_base::Name;
use acp_wire_model::{
    Kind,
    notes::NOTES,
    repository::NO_BACKUP,
    share::{PUBLIC_PATHS, ShareSpec, can_be_granted},
    stack::{PROJECT_FILES_TAG, is_in_project},
    system::{SharedSpec, SystemSpec},
};
use serde_json::{Value, json};

use crate::{
    mounts::{Mount, Source},
    names::PART_MAX,
    services::Translator,
};

pub(crate) fn is_possible(path: &str) -> bool {
    can_be_granted(path) && !path.ends_with("docker.sock")
}

impl Translator<'_> {
    pub(crate) fn need_grant(&mut self, thing: String) {
        self.result.report.needs.grants.push(thing);
    }

    /// Returns the share that grants a path, and the rest of the path. The outermost one counts, because containers can
    /// rename the directories below it.
    fn grant_of(&self, path: &str, is_read_only: bool) -> Option<(Name, String)> {
        let old = self.all(Kind::Share).filter_map(|share| Some((share.name.parse().ok()?, &share.spec)));
        let new = self.result.objects.iter().filter(|((kind, _name), _spec)| *kind == Kind::Share);
        let all = old.chain(new.map(|((_kind, name), spec)| (name.clone(), spec)));
        let fits = |(name, spec): (Name, &Value)| {
            let is_here =
                spec["nodes"].as_array().is_none_or(|nodes| nodes.is_empty() || nodes.contains(&json!(self.node)));
            let rest = Path::new(path).strip_prefix(spec["path"].as_str()?).ok()?.display().to_string();
            (is_here && (is_read_only || spec["read_only"] != true)).then_some((name, rest))
        };
        all.filter_map(fits).max_by_key(|(_name, rest)| rest.len())
    }

    /// Declares the shares for the paths that are not granted yet.
    pub(crate) fn grant_paths(&mut self, mounts: &[Mount<'_>]) {
        let mut wanted = BTreeMap::new();
        for mount in mounts {
            if let Source::Host(path) = &mount.source
                && is_possible(path)
                && !PUBLIC_PATHS.contains(&path.as_str())
            {
                wanted.entry(path).or_insert((&mount.key, true)).1 &= mount.is_read_only;
            }
        }
        // A directory comes before the paths below it.
        for (&path, &(key, is_read_only)) in &wanted {
            if self.grant_of(path, is_read_only).is_some() {
                continue;
            }
            self.need_grant(if is_read_only { format!("{path} (read-only)") } else { path.clone() });
            let mut spec = json!({ "path": path, "nodes": [self.node], "read_only": is_read_only });
            let inside = Path::new(path).strip_prefix(&self.source.directory).ok().and_then(Path::to_str);
            let name = self.named(
                &format!("{}-{}", self.short(self.name), inside.filter(|rest| !rest.is_empty()).unwrap_or(path)),
                PART_MAX,
            );
            // A volume or the grant of an earlier directory may have that name.
            let is_taken = self.existing(Kind::Share, &name).is_some_and(|old| old.spec["path"] != path.as_str())
                || mounts.iter().any(|mount| mount.volume() == Some(&name));
            let name = if is_taken { self.named(&format!("{}{path}", self.short(self.name)), PART_MAX) } else { name };
            let is_of_project =
                |other: &&String| Path::new(other).starts_with(path) && is_in_project(other, &self.source.directory);
            if is_read_only && wanted.keys().any(is_of_project) {
                spec[NOTES]["tags"][PROJECT_FILES_TAG] = json!("");
            } else if is_read_only {
                // It is the data of somebody else, and often huge, like a library of films.
                spec[NOTES]["tags"][NO_BACKUP] = json!("");
                self.result.report.notes.push(format!(
                    "{path} is only read and is outside the project, so backups leave it out; to include it: acpctl share set \
                     {name} --unset tag.{NO_BACKUP}"
                ));
            }
            self.declare(key, Kind::Share, &name, spec);
        }
    }

    /// Returns the share that a recovery has given a system in place of this one, because the path had other files.
    fn stand_in(&self, mount: &Mount<'_>, share: &Name) -> Option<Name> {
        let old: SystemSpec = self.existing(Kind::System, &mount.system)?.spec_as().ok()?;
        let is_it = |(name, used): &(Name, SharedSpec)| {
            name.as_str().starts_with(&format!("{}-", self.short(share)))
                && used.mounts().iter().any(|old| old.mount == mount.target)
                && self
                    .existing(Kind::Share, name)
                    .is_some_and(|old| old.spec_as::<ShareSpec>().is_ok_and(|old| old.path.is_none()))
        };
        old.shares.0.into_iter().find(is_it).map(|(name, _used)| name)
    }

    pub(crate) fn mount_path(&mut self, mount: &Mount<'_>, path: &str, spec: &mut Value) {
        if PUBLIC_PATHS.contains(&path) {
            spec["container"]["host_files"][&mount.target] = json!(path);
        } else if path.ends_with("docker.sock") {
            mount.key.refuse("ACP has no Docker socket; see From Docker in the manual for what replaces such tools");
        } else if let Some((share, rest)) = self.grant_of(path, mount.is_read_only).filter(|_| is_possible(path)) {
            if self.existing(Kind::Share, &share).is_some_and(|share| !self.is_own(share)) {
                self.result.report.notes.push(format!("{} mounts {path}, which share {share} grants", mount.system));
            }
            if let Some(stand_in) = self.stand_in(mount, &share) {
                mount.key.changed(format!(
                    "since a recovery, the service has its files in share {stand_in}; it gets those in {path} of the node instead"
                ));
            }
            let below = Path::new(&rest).join(mount.subpath.as_deref().unwrap_or_default());
            mount.add_share(spec, &share, below.display().to_string().trim_end_matches('/'));
        } else if path.starts_with("/dev/") {
            self.device(&mount.key, path, &mount.target, spec);
        } else {
            mount.key.refuse(format!(
                "no container can see {path} of its node; mount a part of it, or use a virtual machine"
            ));
        }
    }
}
