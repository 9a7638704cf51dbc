//! Takes over the containers of a compose project of format 1. Such a project has no record of its volumes.
//!
//! **Invariant**: each of its mount points keeps its data, or the translation is refused.

use acp_base::Name;
use acp_wire_model::{Kind, Object, notes::NOTES, system::SystemSpec};

use crate::{
    SERVICE_TAG,
    mounts::{Mount, Source},
    services::Translator,
    volumes::WRITABLE,
};

/// Tag of a container that keeps the files outside its volumes when its service changes.
pub(crate) const KEEPS_FILES_TAG: &str = "keeps-files";

/// Tag of a share whose top directory has the files of a volume. The migration from format 1 sets it.
pub(crate) const TOP_FILES_TAG: &str = "files-at-top";

pub(crate) fn has_tag(object: &Object, tag: &str) -> bool {
    !object.spec[NOTES]["tags"][tag].is_null()
}

/// Returns whether a container of a stack has no revision.
pub(crate) fn keeps_files(system: &Object) -> bool {
    !has_tag(system, SERVICE_TAG) || has_tag(system, KEEPS_FILES_TAG)
}

impl<'a> Translator<'a> {
    /// Returns a system of this stack that no translation has declared yet.
    fn unadopted(&self, system: &Name) -> Option<&'a Object> {
        self.existing(Kind::System, system).filter(|system| self.is_own(system) && !has_tag(system, SERVICE_TAG))
    }

    /// Returns the volume or the share that such a system has at a path.
    pub(crate) fn adopted_volume(&self, system: &Name, target: &str) -> Option<Name> {
        let spec: SystemSpec = self.unadopted(system)?.spec_as().ok()?;
        let disks = spec.disks.0.into_values().map(|disk| (disk.mount, disk.volume));
        let shares = spec.shares.0.into_iter().map(|(name, share)| (share.mount, Some(name)));
        disks.chain(shares).find(|(mount, _volume)| mount.as_deref() == Some(target))?.1
    }

    /// Records a volume as the copy of a directory of the client. A container could write to it, so it is never replaced.
    pub(crate) fn adopt_copy(&mut self, volume: Name, path: String) -> Option<Source> {
        if let Some(digest) = &self.local(&path)?.digest {
            self.old.copied.insert(volume.to_string(), format!("{digest} {path}"));
        }
        self.result.stack.copies = true;
        self.result.stack.copied.insert(format!("{volume}{WRITABLE}"), String::new());
        Some(Source::Copy(volume, path))
    }

    /// Refuses a mount that would hide the data of such a system.
    pub(crate) fn check_adoption(&self, mount: &Mount<'_>) {
        let Mount { key, system, target, .. } = mount;
        if let Some(Err(error)) = self.unadopted(system).map(Object::spec_as::<SystemSpec>) {
            return key.refuse(format!("cannot find out where {system} has its data: {error}"));
        }
        let is_anonymous = matches!(mount.source, Source::Volume(..)) && key.value["source"].is_null();
        match self.adopted_volume(system, target) {
            Some(old) if mount.volume() != Some(&old) => key.refuse(format!(
                "{system} has its data for {target} in {old}; to keep it there, mount a volume that has \"name: {old}\""
            )),
            None if is_anonymous && self.unadopted(system).is_some() => key.refuse(format!(
                "{system} has its data for {target} on its own disk, and a new volume would hide it; remove this entry, or \
                 name the volume and move the files: acpctl cp SYSTEM:PATH FILE"
            )),
            Some(_) | None => {}
        }
    }
}
