//! A mirror: two copies of a system's disks on two nodes (ADR 0052).

use acp_base::{ByteSize, Name, Uid};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::system::{DiskSpec, SystemSpec};

/// Maximum number of mirrors in a cluster. Each one has a TCP port of its own.
pub const MIRRORS_MAX: u32 = 999;

/// Number to which that of a mirror is added for its TCP port.
pub const PORT_BASE: u32 = 29_000;

/// Directory of a node with the mount points of its mirrors, which are named by their numbers.
pub const MOUNT_POINTS: &str = "/run/acp-mirror";

/// The copies that count.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum MirrorPhase {
    /// None, because the mirror has no file system yet.
    New,
    /// Both copies.
    Both,
    /// Only that on the node of the system. The copies stay disconnected.
    Sole,
    /// Only that on the node of the system. The copies may connect.
    Resync,
}

/// The mirror of a system in the log.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct SystemMirror {
    /// Id of its pool.
    pub uid: Uid,
    /// Its pool, which contains only the disks of this system.
    pub pool: Name,
    /// The local pool that stores the copy on each node.
    pub local_pool: Name,
    /// Number from 1 to 999, which determines its devices and its port.
    pub number: u32,
    /// Id of the node of the system.
    pub owner: Uid,
    /// Id of the other node; absent: it was removed from the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partner: Option<Uid>,
    /// The copies that count.
    pub phase: MirrorPhase,
    /// Number that grows with each change.
    pub version: u64,
    /// Time since which both copies count, or since which they do not, in milliseconds since 1970.
    pub since_ms: u64,
    /// Whether the last change was a migration, so that the previous node is about to release the mirror.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_handed_over: bool,
    /// Whether an operator has overruled the log since the copies were last equal. The other copy may have confirmed writes then.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_forced: bool,
}

impl SystemSpec {
    /// Whether it should have a mirror.
    pub fn wants_mirror(&self) -> bool {
        self.copies.is_some_and(|copies| copies.get() == 2)
    }

    /// Lists the disks that still have to move into the mirror, or out of it. `pool` is the pool of the mirror.
    pub fn disks_to_move<'a>(&'a self, pool: &'a Name) -> impl Iterator<Item = (&'a Name, &'a DiskSpec)> {
        self.disks.0.iter().filter(move |(_name, disk)| {
            disk.place().is_some_and(|(its, _volume)| (its == pool) != self.wants_mirror())
        })
    }

    /// Returns the spec of a pinned system with the same disks in the local pool.
    #[must_use]
    pub fn without_mirror(mut self, mirror: Option<&SystemMirror>) -> Self {
        let Some(mirror) = mirror else { return self };
        for disk in self.disks.0.values_mut() {
            disk.moving_to = None;
            disk.pool
                .iter_mut()
                .filter(|pool| **pool == mirror.pool)
                .for_each(|pool| pool.clone_from(&mirror.local_pool));
        }
        Self { copies: None, partner: None, floating: false, ..self }
    }
}

/// State of a mirror for its operator.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum MirrorHealth {
    /// The partner could start the system now.
    Protected,
    /// The second copy is being created or updated.
    #[default]
    Syncing,
    /// There is only one usable copy.
    Degraded,
    /// The system may not start.
    Blocked,
}

/// Status of the copy on one node. It is part of the status of the mirror's pool.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct CopyStatus {
    /// Version of the mirror that this node knows.
    pub version: u64,
    /// Whether DRBD can use the disk of the copy.
    pub is_attached: bool,
    /// Whether the copy can be read as a whole. It may still lack the latest writes.
    pub is_usable: bool,
    /// Whether DRBD is connected to the other node.
    pub is_connected: bool,
    /// Whether the node has the images that the system needs to start.
    pub has_images: bool,
    /// Size of the copy, including unwritten space.
    pub size_bytes: ByteSize,
    /// State of the mirror. Only the value from the node of the system counts.
    pub state: MirrorHealth,
    /// Explanation of that state.
    pub detail: String,
    /// Failure on this node, as a sentence; empty if there is none.
    pub problem: String,
    /// Data in which the copies are known to differ, rounded up to 1 MiB.
    pub out_of_sync_bytes: ByteSize,
    /// Size of the last resync since the storage service has started.
    pub last_resync_bytes: ByteSize,
    /// Files in the local pool with data that a takeover has superseded.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub superseded: Vec<String>,
}

/// A mirror in a list.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct MirrorSummary {
    /// The system.
    pub system: Name,
    /// Its node.
    pub node: Name,
    /// The other node; absent: it was removed from the cluster.
    pub partner: Option<Name>,
    /// State of the mirror.
    pub state: MirrorHealth,
    /// Explanation of that state, with the remedy.
    pub detail: String,
    /// Data in which the copies are known to differ.
    pub out_of_sync_bytes: ByteSize,
    /// Size of the last resync.
    pub last_resync_bytes: ByteSize,
}
