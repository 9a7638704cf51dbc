//! The shares of a clone, of a restored copy and of an archive.
//!
//! **Invariant**: a copy never writes to a share of the original, and never mounts one of its volumes.

use std::fmt;

use acp_base::{Failure, Name};

use super::{HIDDEN_DISKS, ShareSpec};
use crate::{
    Kind, Object,
    system::{ShareMount, SharedSpec, SystemSpec},
};

/// A mount of the original that its copy lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingMount {
    share: Name,
    /// Mount point in a container.
    path: Option<String>,
    is_writable: bool,
}

impl fmt::Display for MissingMount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.path {
            Some(path) => write!(f, "the copy lacks {path}, which is in share {} of the original", self.share),
            None => write!(f, "the copy lacks share {}, to which the original writes", self.share),
        }
    }
}

/// Takes from a copy the mounts with which it would disturb the original. `objects` include the shares of the original.
/// A container mounts its own copy of a volume instead, if it has one.
pub fn leave_shares(copy: &mut SystemSpec, objects: &[Object]) -> Vec<MissingMount> {
    let mut missing = Vec::new();
    for (name, used) in std::mem::take(&mut copy.shares).0 {
        let share = find(objects, &name);
        if let Some(volume) = share.as_ref().and_then(|share| share.volume.as_ref()) {
            missing.extend(mount_own_disk(copy, (&name, &used), volume));
        } else if share.is_some_and(|share| share.read_only) {
            // The share may have become writable since a backup was made, or may do so later.
            let also = used.also.0.into_iter().map(|(key, mount)| (key, ShareMount { read_only: true, ..mount }));
            copy.shares.0.insert(name, SharedSpec { read_only: true, also: also.collect(), ..used });
        } else {
            missing.extend(all_mounts(&name, &used).into_iter().filter(|mount| mount.is_writable));
            copy.shares.0.extend(read_only_part(used).map(|kept| (name, kept)));
        }
    }
    missing
}

/// Takes all shares from the system of an archive, which does not describe them. A share with the name of one of the
/// system's volumes is that volume, as in a stack.
pub fn leave_shares_of_archive(spec: &mut SystemSpec) -> Vec<Name> {
    let all = std::mem::take(&mut spec.shares).0.into_iter();
    all.filter(|(name, used)| !mount_own_disk(spec, (name, used), name).is_empty()).map(|(name, _used)| name).collect()
}

/// Checks that the archive of a system would contain all that it writes to. Returns a note for each other share.
///
/// # Errors
/// `FailedPrecondition` if the system writes to a share that an import could not bring back.
pub fn check_export(system: &str, spec: &SystemSpec, objects: &[Object]) -> Result<Vec<String>, Failure> {
    let (mut imported, mut notes) = (spec.clone(), Vec::new());
    for (name, used) in &spec.shares.0 {
        let share = find(objects, name);
        let missing = match share.as_ref().is_some_and(|share| share.volume.as_ref() == Some(name)) {
            true => mount_own_disk(&mut imported, (name, used), name),
            false => all_mounts(name, used),
        };
        if missing.iter().any(|mount| mount.is_writable) && share.is_none_or(|share| !share.read_only) {
            return Err(Failure::precondition(format!(
                "{system} writes to share {name}, whose files an archive cannot contain; make a backup instead: acpctl \
                 backup create REPOSITORY/{system}"
            )));
        } else if !missing.is_empty() {
            notes.push(format!("share {name}, which {system} only reads, is not in the archive"));
        }
    }
    Ok(notes)
}

fn find(objects: &[Object], name: &Name) -> Option<ShareSpec> {
    objects.iter().find(|object| object.kind == Kind::Share && object.name == name.as_str())?.spec_as().ok()
}

fn all_mounts(share: &Name, used: &SharedSpec) -> Vec<MissingMount> {
    let further = used.also.0.values().map(|mount| (Some(mount.mount.clone()), mount.read_only));
    let all = [(used.mount.clone(), used.read_only)].into_iter().chain(further);
    all.map(|(path, is_read_only)| MissingMount { share: share.clone(), path, is_writable: !is_read_only }).collect()
}

/// Moves the hidden disk with this volume to the first mount of the whole share. Returns the other mounts.
fn mount_own_disk(copy: &mut SystemSpec, (share, used): (&Name, &SharedSpec), volume: &Name) -> Vec<MissingMount> {
    let mut missing = all_mounts(share, used);
    let own = copy.disks.0.values_mut().find(|disk| {
        disk.volume.as_ref() == Some(volume) && disk.mount.as_ref().is_some_and(|path| path.starts_with(HIDDEN_DISKS))
    });
    if let Some((disk, whole)) = own.zip(used.mounts().into_iter().find(|mount| mount.subpath.is_none())) {
        disk.mount = Some(whole.mount);
        missing.retain(|mount| mount.path != disk.mount);
    }
    missing
}

fn read_only_part(mut used: SharedSpec) -> Option<SharedSpec> {
    used.also.0.retain(|_key, mount| mount.read_only);
    if used.read_only {
        return Some(used);
    }
    let (_key, ShareMount { mount, read_only, subpath, no_copy }) = used.also.0.pop_first()?;
    Some(SharedSpec { mount: Some(mount), read_only, subpath, no_copy, ..used })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn shares() -> Vec<Object> {
        let all = [
            ("docs", json!({})),
            ("site", json!({ "path": "/srv/site" })),
            ("films", json!({ "path": "/srv/films", "read_only": true })),
            ("data", json!({ "volume": "data" })),
            ("foreign", json!({ "volume": "foreign" })),
        ];
        let uid = acp_base::Uid::from_u128(1);
        let all =
            all.map(|(name, spec)| json!({ "kind": "share", "name": name, "uid": uid, "version": 1, "spec": spec }));
        serde_json::from_value(json!(all)).expect("objects")
    }

    fn container(shares: &Value) -> SystemSpec {
        let disks = json!({ "data": { "pool": "default", "volume": "data", "mount": "/.acp-volumes/data" } });
        let spec = json!({ "node": "n1", "type": "container", "disks": disks, "shares": shares });
        serde_json::from_value(spec).expect("a spec")
    }

    #[test]
    fn a_copy_keeps_only_mounts_that_cannot_write() {
        let mut copy = container(&json!({
            "docs": { "mount": "/docs" },
            "site": { "mount": "/db", "also": { "a": { "mount": "/conf", "subpath": "conf", "read_only": true } } },
            "films": { "mount": "/films" },
            "data": { "mount": "/data" },
            "foreign": { "mount": "/foreign", "read_only": true },
            "unknown": { "mount": "/unknown" },
        }));
        let missing: Vec<String> = leave_shares(&mut copy, &shares()).into_iter().filter_map(|one| one.path).collect();
        assert_eq!(missing, ["/docs", "/foreign", "/db", "/unknown"]);
        let kept = json!({
            "site": { "mount": "/conf", "subpath": "conf", "read_only": true },
            "films": { "mount": "/films", "read_only": true },
        });
        assert_eq!((json!(copy.shares), &json!(copy.disks)["data"]["mount"]), (kept, &json!("/data")));

        let machine = json!({ "node": "n1", "shares": { "docs": {}, "site": { "read_only": true } } });
        let mut copy: SystemSpec = serde_json::from_value(machine).expect("a spec");
        assert_eq!(leave_shares(&mut copy, &shares()).len(), 1);
        assert_eq!(json!(copy.shares), json!({ "site": { "read_only": true } }));
    }

    #[test]
    fn an_export_is_refused_unless_its_import_has_all_written_data() {
        let check = |used: Value| check_export("db", &container(&used), &shares()).map(|notes| notes.len()).ok();
        for share in ["docs", "site", "foreign"] {
            assert_eq!(check(json!({ share: { "mount": "/db" } })), None, "{share}");
            assert_eq!(check(json!({ share: { "mount": "/db", "read_only": true } })), Some(1), "{share}");
        }
        assert_eq!(check(json!({ "films": { "mount": "/db" } })), Some(1));
        assert_eq!(check(json!({ "data": { "mount": "/db", "subpath": "part" } })), None);
        assert_eq!(check(json!({ "data": { "mount": "/db" } })), Some(0));

        let mut imported = container(&json!({ "data": { "mount": "/db" }, "docs": { "mount": "/docs" } }));
        assert_eq!(json!(leave_shares_of_archive(&mut imported)), json!(["docs"]));
        assert!(imported.shares.is_empty());
        assert_eq!(json!(imported.disks)["data"]["mount"], "/db");
    }
}
