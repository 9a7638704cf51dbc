//! Runtime state of an object: facts that all nodes must agree on, but that no user has declared.
//!
//! The log stores it beside the spec. A change does not raise the version of the spec, and `apply`, undo, clones and
//! backups ignore it.

use acp_base::{Name, Uid};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::{
    Kind,
    deletion::{Deletion, VolumeRecord},
    mirror::SystemMirror,
    resource::Named,
    section::is_default,
    system::{PowerIntent, SystemSpec},
};

/// Runtime state of an object.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct Runtime {
    /// For a system that is or was floating: whether it should run. For other systems, their node stores this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub power: Option<Power>,
    /// Whether a container was started without its program.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub hold: bool,
    /// Image of a container before an update that has left no entry in `rollbacks`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous_image: Option<Name>,
    /// Updates of a container that `acpctl system update --rollback` can undo, the newest one last.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rollbacks: Vec<Rollback>,
    /// While an update tries a container: its trial.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trial: Option<Trial>,
    /// Number that grows whenever the disks of a virtual machine return to an earlier state. Its generation ID depends on it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_generation: Option<u64>,
    /// Volumes that were created for a floating system, as `POOL/VOLUME`. They must exist on its next node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub created_volumes: Vec<String>,
    /// By disk: the pool with an unused copy of its volume, which a move of the disk still has to delete.
    #[serde(default, skip_serializing_if = "Named::is_empty")]
    pub stale_copies: Named<Name>,
    /// For a system with two copies: its mirror.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mirror: Option<SystemMirror>,
    /// Failure of the last maintenance of a node. The next maintenance or `node undrain` removes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maintenance_failure: Option<String>,
    /// Number of the turn in an upgrade that was the last maintenance of a node; absent: that was another maintenance.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_upgrade_turn: Option<u64>,
    /// Whether a node is a witness: it votes, but has no systems, pools or networks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_witness: bool,
    /// Whether the object is protected against deletion.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub protected: bool,
    /// For a system in the recycle bin: its deletion.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deleted: Option<Deletion>,
    /// For a pool: its volumes that are protected, or in the recycle bin.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<VolumeRecord>,
    /// For a pool: the last time that an entry of the recycle bin was purged early for lack of space, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub purged_early_ms: Option<u64>,
    /// For a pool with a provisioning limit: its capacity in bytes by node, when a disk was last enlarged there.
    #[serde(default, skip_serializing_if = "Named::is_empty")]
    pub capacity: Named<u64>,
}

impl Runtime {
    /// Whether no field is set.
    pub fn is_empty(&self) -> bool {
        is_default(self)
    }

    /// Whether the object is a floating system that should run.
    pub fn is_on(&self) -> bool {
        self.power.is_some_and(|power| power.intent == PowerIntent::On)
    }

    /// Visits all names of other objects, like [`Resource::names`](crate::resource::Resource::names).
    pub fn names(&mut self, each: &mut dyn FnMut(Kind, &mut Name)) {
        self.previous_image.iter_mut().for_each(|image| each(Kind::Image, image));
        self.stale_copies.0.values_mut().for_each(|pool| each(Kind::Pool, pool));
        if let Some(mirror) = &mut self.mirror {
            each(Kind::Pool, &mut mirror.pool);
            each(Kind::Pool, &mut mirror.local_pool);
        }
        for created in &mut self.created_volumes {
            if let Some((Ok(mut pool), volume)) = created.split_once('/').map(|(pool, volume)| (pool.parse(), volume)) {
                each(Kind::Pool, &mut pool);
                *created = format!("{pool}/{volume}");
            }
        }
    }

    /// Lists the pool and the volume of each stale copy.
    pub fn stale_volumes<'a>(&'a self, spec: &'a SystemSpec) -> impl Iterator<Item = (&'a Name, &'a Name)> {
        self.stale_copies.0.iter().filter_map(|(disk, pool)| Some((pool, spec.disks.0.get(disk)?.volume.as_ref()?)))
    }
}

/// The state of a container before an update.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Rollback {
    /// The job of the update.
    pub job: Uid,
    /// ID of the image.
    pub image: Uid,
    /// The snapshot with the disks.
    pub snapshot: Name,
    /// Time of the snapshot in milliseconds since 1970.
    pub taken_ms: u64,
    /// Number of containers that the job has updated together.
    pub containers: u32,
    /// Whether the container was changed after the update. A rollback is refused then.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_outdated: bool,
}

/// The time in which an update may still revert the disks of a container. Clients cannot connect to the container meanwhile.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Trial {
    /// The job of the update.
    pub job: Uid,
    /// Its beginning in milliseconds since 1970.
    pub since_ms: u64,
    /// MAC addresses of the containers that the job would revert together. They can connect to each other.
    pub peers: Vec<String>,
}

/// Power intent of a floating system in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct Power {
    /// Whether the system should run.
    pub intent: PowerIntent,
    /// Number of requests and failovers so far. The node of the system follows `intent` whenever this has increased.
    pub generation: u64,
}

impl Power {
    /// State of a system that becomes floating for the first time.
    pub const NEW: Self = Self { intent: PowerIntent::Off, generation: 0 };

    /// Returns the state after a request to start or stop. It counts even if the intent is the same, because the node may
    /// have another one that it has not reported yet.
    #[must_use]
    pub const fn after_request(self, intent: PowerIntent) -> Self {
        Self { intent, generation: self.generation.saturating_add(1) }
    }

    /// Returns the state after the system was assigned to another node without a migration. That node may still have a
    /// record from an earlier time, which must not count.
    #[must_use]
    pub const fn after_failover(self) -> Self {
        self.after_request(self.intent)
    }

    /// Returns the state after a report from a node that has followed the generation `observed`. Returns `None` if the
    /// node does not own the system, or has missed a request.
    pub fn after_report(self, is_owner: bool, intent: PowerIntent, observed: u64) -> Option<Self> {
        (is_owner && observed == self.generation).then_some(Self { intent, ..self })
    }
}
