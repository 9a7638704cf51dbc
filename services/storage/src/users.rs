//! Assignment of volumes to systems. For an unused volume, this is the last system that used it, and the time when it stopped.
//!
//! **Invariant**: no volume counts as unused before the specs of all systems have been received.

use std::collections::BTreeMap;

use acp_base::{Name, Uid};
use acp_io_daemon::wall_now;
use acp_wire_model::{
    Object,
    system::{DiskSpec, SystemSpec},
};
use serde::{Deserialize, Serialize};

use crate::persist::Records;

/// Names of a pool and a volume in it.
type VolumeKey = (Name, Name);

/// System that uses a volume, or used it last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct User {
    pub(crate) uid: Uid,
    /// Last known name, for a system that was deleted since.
    pub(crate) system: Name,
    /// Time at which the system was found to no longer use the volume, in milliseconds since the Unix epoch.
    pub(crate) until_ms: Option<u64>,
}

/// Systems of all nodes by their disks.
#[derive(Debug)]
pub(crate) struct Users {
    records: Records,
    /// Users by the uid of the volume, including the stored ones.
    known: BTreeMap<Uid, User>,
    /// Systems whose specs contain a volume, with their nodes.
    at: BTreeMap<VolumeKey, BTreeMap<Uid, (Name, Name)>>,
    places: BTreeMap<Uid, Vec<VolumeKey>>,
    /// Names of all systems.
    names: BTreeMap<Uid, Name>,
    /// Systems in the recycle bin.
    deleted: std::collections::BTreeSet<Uid>,
    is_whole: bool,
}

impl Users {
    pub(crate) fn new(records: Records) -> Self {
        let known = records.users();
        let (at, places, names, deleted) = Default::default();
        Self { records, known, at, places, names, deleted, is_whole: false }
    }

    /// Notes that the specs of all systems have been received.
    pub(crate) const fn set_whole(&mut self) {
        self.is_whole = true;
    }

    /// Returns whether the specs of all systems have been received.
    pub(crate) const fn is_whole(&self) -> bool {
        self.is_whole
    }

    /// Returns the name of a system on any node.
    pub(crate) fn name_of(&self, system: Uid) -> Option<&Name> {
        self.names.get(&system)
    }

    /// Updates the disks of a system. Returns the pools of its previous and current volumes.
    pub(crate) fn put(&mut self, object: &Object) -> Vec<Name> {
        let before = self.end(object.uid);
        let Some((name, spec)) = object.name.parse::<Name>().ok().zip(object.spec_as::<SystemSpec>().ok()) else {
            return before;
        };
        let deleted = object.runtime.deleted.as_ref();
        self.deleted.extend(deleted.map(|_deleted| object.uid));
        let name = deleted.map_or(name, |deleted| deleted.name.clone());
        let places =
            spec.disks.0.values().filter(|disk| deleted.is_none() || disk.is_own()).filter_map(DiskSpec::place);
        let places: Vec<VolumeKey> = places.map(|(pool, volume)| (pool.clone(), volume.clone())).collect();
        for place in &places {
            self.at.entry(place.clone()).or_default().insert(object.uid, (name.clone(), spec.node.clone()));
        }
        let now = places.iter().map(|(pool, _volume)| pool.clone());
        let mut pools: Vec<Name> = before.into_iter().chain(now).collect();
        pools.sort_unstable();
        pools.dedup();
        self.places.insert(object.uid, places);
        self.names.insert(object.uid, name);
        pools
    }

    /// Removes a system. Returns the pools of its volumes.
    pub(crate) fn end(&mut self, system: Uid) -> Vec<Name> {
        self.names.remove(&system);
        self.deleted.remove(&system);
        let places = self.places.remove(&system).unwrap_or_default();
        for place in &places {
            if let Some(systems) = self.at.get_mut(place) {
                systems.remove(&system);
            }
        }
        self.at.retain(|_place, systems| !systems.is_empty());
        places.into_iter().map(|(pool, _volume)| pool).collect()
    }

    /// Returns whether a volume belongs to a system in the recycle bin. `node` is as for [`Self::of`].
    pub(crate) fn is_deleted(&self, place: &VolumeKey, node: Option<&Name>) -> bool {
        let mut systems = self.at.get(place).into_iter().flatten();
        systems.any(|(uid, (_name, at))| self.deleted.contains(uid) && node.is_none_or(|node| node == at))
    }

    /// Returns the system that uses a volume, or used it last. With `node`, only systems of that node count, because other nodes have their
    /// own pool of that name.
    pub(crate) fn of(&mut self, volume: Uid, place: &VolumeKey, node: Option<&Name>) -> Option<User> {
        let mut systems = self.at.get(place).into_iter().flatten();
        let has = systems.find(|(_uid, (_name, at))| node.is_none_or(|node| node == at));
        let known = self.known.get(&volume);
        let now = match (has, known) {
            (Some((uid, (name, _at))), _) => User { uid: *uid, system: name.clone(), until_ms: None },
            (None, Some(last)) => User {
                uid: last.uid,
                system: self.names.get(&last.uid).unwrap_or(&last.system).clone(),
                until_ms: last.until_ms.or_else(|| self.is_whole.then(|| wall_now().0)),
            },
            (None, None) => return None,
        };
        if known != Some(&now) && self.records.set_user(volume, &now) {
            self.known.insert(volume, now.clone());
        }
        Some(now)
    }

    /// Removes a volume that no longer exists.
    pub(crate) fn forget(&mut self, volume: Uid) {
        if self.known.remove(&volume).is_some() {
            self.records.forget_user(volume);
        }
    }
}

#[cfg(test)]
mod tests {
    use acp_wire_model::Kind;

    use super::*;

    #[test]
    fn the_last_owner_of_a_volume_is_remembered() {
        let state = tempfile::tempdir().expect("a temporary directory");
        let open = || Users::new(Records::open(state.path()).expect("opens"));
        let name = |text: &str| -> Name { text.parse().expect("a name") };
        let (volume, place) = (Uid::from_u128(1), (name("default"), name("web-root")));
        let system = |node: &str| {
            let disk = DiskSpec { pool: Some(place.0.clone()), volume: Some(place.1.clone()), ..DiskSpec::default() };
            let spec = SystemSpec { disks: [(name("root"), disk)].into_iter().collect(), ..SystemSpec::on(name(node)) };
            Object {
                kind: Kind::System,
                name: "web".into(),
                uid: Uid::from_u128(2),
                version: 1,
                spec: serde_json::to_value(spec).expect("JSON"),
                runtime: Default::default(),
                slots: Vec::new(),
            }
        };
        let (here, there) = (name("n1"), name("n2"));
        let mut users = open();
        assert_eq!(users.of(volume, &place, Some(&here)), None, "nobody knows yet");
        assert_eq!(users.put(&system("n1")), [name("default")]);
        assert_eq!(users.of(volume, &place, Some(&there)), None, "that one has another pool of this name");
        let has = Some(User { uid: Uid::from_u128(2), system: name("web"), until_ms: None });
        assert_eq!(users.of(volume, &place, Some(&here)), has);
        let mut users = open();
        assert_eq!(users.of(volume, &place, Some(&here)), has, "its system may not have been heard of yet");
        users.set_whole();
        let last = users.of(volume, &place, Some(&here)).expect("known");
        assert!(last.system == name("web") && last.until_ms.is_some());
        assert_eq!(open().of(volume, &place, None), Some(last));
        users.forget(volume);
        assert_eq!(open().of(volume, &place, None), None);
    }
}
