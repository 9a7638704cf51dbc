//! A snapshot: the state of a system's disks at one point in time, reported by the storage service.

use std::{collections::BTreeSet, fmt, str::FromStr};

use acp_base::{ByteSize, Name, Uid};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::{replica::ReplicaPart, text::written_as_text};

/// Beginning of the name under which the state of a replica can be used like a snapshot.
const REPLICA: &str = "replica-";

/// Consistency of a snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum Consistency {
    /// As after a power failure: data that the guest had not written yet is missing.
    #[default]
    Crash,
    /// The guest agent had flushed and frozen the file systems.
    Files,
    /// The system was off.
    Off,
    /// The snapshot contains the guest's memory, so the guest can continue from it.
    Memory,
}

/// Label of a frozen layer, which says what needs it. It is stored next to the layer in its pool.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct Label {
    /// Restore point: identifies the content of a system's disks at this time. All disks that are frozen together get
    /// the same one. Copies of the layer on other nodes and in repositories keep it.
    pub restore_point: Uid,
    /// Name of the snapshot; absent: the layer is only a base.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<Name>,
    /// Repositories and nodes for which this layer is the base: their next backup or replica contains only what has
    /// changed since.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub base_for: BTreeSet<Uid>,
    /// Id of the system.
    pub system: Uid,
    /// Name of the system at that time.
    pub system_name: Name,
    /// Time of the snapshot in milliseconds since 1970.
    pub taken_ms: u64,
    /// Time at which it is deleted automatically; absent: never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<u64>,
    /// Consistency. If the snapshot contains memory, it is stored next to one of its layers, and only the label of this
    /// layer says so.
    #[serde(default)]
    pub consistency: Consistency,
    /// The schedule that took it; absent: it was taken by a person.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<Uid>,
    /// Time at which labelling began, in milliseconds since 1970, while other disks of the snapshot may lack their
    /// label. As soon as one label lacks this field, all disks have a label.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_ms: Option<u64>,
    /// Role in a replica; absent: the layer is no part of one. The snapshots of a replica are not listed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replica: Option<ReplicaPart>,
    /// Id of the image that a container had. The files on its disks belong to that image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<Uid>,
}

impl Label {
    /// Creates the label of a snapshot of the system `web`, for tests. Its restore point follows from the name.
    pub fn for_test(snapshot: &str) -> Self {
        let restore_point = snapshot.bytes().fold(1, |sum: u128, byte| sum.wrapping_mul(257).wrapping_add(byte.into()));
        Self {
            restore_point: Uid::from_u128(restore_point),
            snapshot: Some(snapshot.parse().expect("a name")),
            base_for: BTreeSet::new(),
            system: Uid::from_u128(7),
            system_name: "web".parse().expect("a name"),
            taken_ms: 1,
            until_ms: None,
            consistency: Consistency::Crash,
            schedule: None,
            started_ms: None,
            replica: None,
            image: None,
        }
    }

    /// Returns whether no snapshot needs the layer, only the next backup or replica. Without the layer, that one has to
    /// read the whole disk.
    pub const fn is_only_base(&self) -> bool {
        self.snapshot.is_none() && self.replica.is_none()
    }

    /// Returns the label without its snapshot, or `None` if nothing else needs the layer.
    pub fn without_snapshot(&self) -> Option<Self> {
        // The guest's memory is deleted with the snapshot.
        let consistency = if self.consistency == Consistency::Memory { Consistency::Crash } else { self.consistency };
        Self { snapshot: None, until_ms: None, schedule: None, consistency, ..self.clone() }.if_needed()
    }

    /// Returns the label with or without this repository or node in `base_for`, or `None` if nothing needs the layer.
    pub fn with_base(&self, target: Uid, is_base: bool) -> Option<Self> {
        let mut label = self.clone();
        if is_base {
            label.base_for.insert(target);
        } else {
            label.base_for.remove(&target);
        }
        label.if_needed()
    }

    /// Returns the label with another role in a replica, or `None` if nothing needs the layer.
    pub fn with_replica(&self, replica: Option<ReplicaPart>) -> Option<Self> {
        Self { replica, ..self.clone() }.if_needed()
    }

    fn if_needed(self) -> Option<Self> {
        let is_needed = !self.is_only_base() || !self.base_for.is_empty();
        is_needed.then_some(self)
    }
}

/// Status of a snapshot. The object's name is `<system>/<snapshot>`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SnapshotStatus {
    /// The system.
    pub system: Name,
    /// Id of the system, which stays the same when the system is renamed.
    pub system_uid: Uid,
    /// The name of the snapshot.
    pub snapshot: Name,
    /// Time of the snapshot in milliseconds since 1970.
    pub taken_ms: u64,
    /// Time at which it is deleted automatically; absent: never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<u64>,
    /// Consistency.
    #[serde(default)]
    pub consistency: Consistency,
    /// Its volumes, as `pool/volume`.
    pub volumes: Vec<String>,
    /// The same volumes in the same order, with the ids of the pools instead of their names.
    pub volume_ids: Vec<String>,
    /// The schedule that took it; absent: it was taken by a person.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<Uid>,
    /// Whether its schedule was deleted. Nothing deletes the snapshot automatically any more.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_orphaned: bool,
    /// Id of the image that a container had. A revert returns to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<Uid>,
    /// Space that only this snapshot uses, in bytes.
    pub allocated_bytes: ByteSize,
    /// Why it cannot be used, as a sentence; empty if it can.
    #[serde(default)]
    pub reason: String,
}

/// A volume in a snapshot: `VOLUME@SNAPSHOT`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FrozenVolume {
    /// Name of the volume in its pool.
    pub volume: Name,
    /// Name of the snapshot.
    pub snapshot: Name,
}

impl FrozenVolume {
    /// Refers to a volume in a restore point of a replica.
    pub fn of_replica(volume: Name, restore_point: Uid) -> Self {
        let snapshot = format!("{REPLICA}{restore_point}").parse().expect("a word and an id form a name");
        Self { volume, snapshot }
    }

    /// Returns the restore point, if this refers to a replica.
    pub fn replica(&self) -> Option<Uid> {
        self.snapshot.as_str().strip_prefix(REPLICA)?.parse().ok()
    }
}

/// Error: a text is not a valid [`FrozenVolume`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is no volume of a snapshot: write VOLUME@SNAPSHOT, like web-root@before-upgrade")]
pub struct FrozenVolumeError(String);

impl FromStr for FrozenVolume {
    type Err = FrozenVolumeError;

    fn from_str(text: &str) -> Result<Self, FrozenVolumeError> {
        let parts = text.split_once('@').and_then(|(volume, snapshot)| volume.parse().ok().zip(snapshot.parse().ok()));
        let (volume, snapshot) = parts.ok_or_else(|| FrozenVolumeError(text.chars().take(40).collect()))?;
        Ok(Self { volume, snapshot })
    }
}

impl fmt::Display for FrozenVolume {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.volume, self.snapshot)
    }
}

written_as_text!(FrozenVolume {
    // Two names, which are as long as names may be.
    pattern("^[A-Za-z0-9][A-Za-z0-9._-]*@[A-Za-z0-9][A-Za-z0-9._-]*$"),
    max_length(2 * Name::LEN_MAX + 1)
});

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_layer_is_needed_as_long_as_it_is_a_snapshot_or_a_base() {
        let (nas, n2) = (Uid::from_u128(1), Uid::from_u128(2));
        let snapshot = Label { consistency: Consistency::Memory, ..Label::for_test("now") };
        assert_eq!((snapshot.without_snapshot(), snapshot.with_base(nas, false)), (None, Some(snapshot.clone())));
        let both = snapshot.with_base(nas, true).and_then(|label| label.with_base(n2, true)).expect("needed");
        let base = both.without_snapshot().expect("needed");
        assert!(!both.is_only_base() && base.is_only_base() && base.consistency == Consistency::Crash);
        assert_eq!(base.with_base(nas, false).and_then(|label| label.with_base(n2, false)), None);
    }

    #[test]
    fn a_frozen_volume_parses_as_volume_and_snapshot_name() {
        let frozen = "web-root@before".parse::<FrozenVolume>().expect("two names");
        assert_eq!((frozen.volume.as_str(), frozen.snapshot.as_str()), ("web-root", "before"));
        assert_eq!(frozen.to_string(), "web-root@before");
        for bad in ["", "web-root", "@before", "web-root@", "a@b@c", "../a@b"] {
            assert!(bad.parse::<FrozenVolume>().is_err(), "{bad}");
        }
    }
}
