//! Volumes that are protected or in the recycle bin. Their records are in the runtime state of their pool.

use acp_base::{Name, Uid};
use acp_wire_model::{
    Kind,
    deletion::{DeletionChange, VolumeKey, VolumeRecord},
    resource::Claim,
};

use super::{Record, State, trash::check_untrash};
use crate::Refusal;

/// Maximum number of records of one pool. Each node receives all of them with every change.
const RECORDS_MAX: usize = 1_000;

impl State {
    /// Returns a pool after a change of the protection of a volume, or of its place in the recycle bin.
    pub(super) fn after_volume_deletion(
        &self,
        pool: &Record,
        volume: &VolumeKey,
        change: &DeletionChange,
        by: &str,
    ) -> Result<Record, Refusal> {
        if pool.kind != Kind::Pool {
            return Err(Refusal::invalid(format!("{} has no volumes", pool.kind.one())));
        }
        volume.node.iter().try_for_each(|node| self.node_of(*node).map(drop))?;
        let name = format!("{}/{}", pool.name, volume.name);
        let old = pool.runtime.volumes.iter().find(|record| record.volume == *volume);
        let deleted = old.and_then(|old| old.deleted.as_ref());
        let uid = old.map_or_else(|| Uid::from_u128(self.header.index.into()), |old| old.uid);
        let record = |deleted| Some(VolumeRecord { uid, volume: volume.clone(), deleted });
        let new = match change {
            DeletionChange::Protect | DeletionChange::Unprotect if deleted.is_some() => {
                return Err(in_bin(&pool.name, &volume.name));
            }
            DeletionChange::Protect => {
                self.check_detached(pool, volume, "protect the system instead").map(|()| record(None))?
            }
            DeletionChange::Unprotect => None,
            DeletionChange::Trash | DeletionChange::Purge { .. } if old.is_some() && deleted.is_none() => {
                return Err(Refusal::precondition(format!(
                    "cannot delete volume {name}: it is protected; to allow it: acpctl unprotect volume/{name}"
                )));
            }
            DeletionChange::Trash | DeletionChange::Purge { .. } => {
                self.check_detached(pool, volume, "detach it first with --unset disk.NAME, or delete the system")?;
                record(Some(self.deletion(deleted, &volume.name, change, by)?))
            }
            DeletionChange::Untrash { name: Some(_), .. } => {
                return Err(Refusal::invalid("as: a volume keeps its name"));
            }
            DeletionChange::Untrash { .. } => check_untrash(deleted, &volume.name).map(|_deleted| None)?,
            DeletionChange::Forget => old.filter(|_| deleted.is_none_or(|deleted| !deleted.is_purging)).cloned(),
        };
        let is_growing = old.is_none() && new.is_some() && !matches!(change, DeletionChange::Purge { .. });
        if is_growing && pool.runtime.volumes.len() >= RECORDS_MAX {
            return Err(Refusal::exhausted(format!(
                "pool {} has {RECORDS_MAX} protected or deleted volumes, the maximum; see: acpctl trash list",
                pool.name
            )));
        }
        let mut pool = pool.clone();
        pool.runtime.volumes.retain(|record| record.volume != *volume);
        pool.runtime.volumes.extend(new);
        pool.runtime
            .volumes
            .sort_by(|one, other| (&one.volume.name, one.volume.node).cmp(&(&other.volume.name, other.volume.node)));
        Ok(pool)
    }

    /// Refuses a volume that is a disk of a system. Other nodes have their own volume of this name, unless the pool is shared.
    fn check_detached(&self, pool: &Record, volume: &VolumeKey, remedy: &str) -> Result<(), Refusal> {
        let holder = self.claims().holder(&Claim::Volume(pool.name.clone(), volume.name.clone()));
        let node = volume.node.and_then(|node| self.get(node));
        let is_there = |system: &&std::sync::Arc<Record>| node.is_none_or(|node| system.nodes.is_on(&node.name));
        let Some(system) = holder.and_then(|holder| self.get(holder)).filter(is_there) else { return Ok(()) };
        let remedy = if system.is_deleted() { "see: acpctl trash list" } else { remedy };
        let (pool, volume, system) = (&pool.name, &volume.name, self.describe(system.uid));
        Err(Refusal::precondition(format!("volume {pool}/{volume} is a disk of {system}; {remedy}")))
    }

    /// Refuses a volume that is in the recycle bin on this node. Without a node, every node counts.
    pub(crate) fn check_volume_present(&self, pool: &Name, volume: &Name, node: Option<&Name>) -> Result<(), Refusal> {
        let is_there = |key: &VolumeKey| {
            key.node.zip(node).is_none_or(|(its, node)| self.get(its).is_some_and(|its| its.name == *node))
        };
        let is_it = |record: &VolumeRecord| {
            record.deleted.is_some() && record.volume.name == *volume && is_there(&record.volume)
        };
        let is_deleted =
            self.objects.named(Kind::Pool, pool).is_some_and(|pool| pool.runtime.volumes.iter().any(is_it));
        if is_deleted { Err(in_bin(pool, volume)) } else { Ok(()) }
    }

    /// Returns the pools that have records of volumes on a node, without those records.
    pub(super) fn pools_without_volumes_of(&self, node: Uid) -> Vec<Record> {
        let is_its = |record: &VolumeRecord| record.volume.node == Some(node);
        let pools = self.objects(Kind::Pool).filter(|pool| pool.runtime.volumes.iter().any(is_its));
        let cleaned = |pool: &std::sync::Arc<Record>| {
            let mut pool = Record::clone(pool);
            pool.runtime.volumes.retain(|record| !is_its(record));
            pool
        };
        pools.map(cleaned).collect()
    }
}

fn in_bin(pool: &Name, volume: &Name) -> Refusal {
    Refusal::precondition(format!(
        "volume {pool}/{volume} is in the recycle bin; to get it back: acpctl undelete {pool}/{volume}"
    ))
}
