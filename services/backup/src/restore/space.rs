//! Compares the data that a restore fetches with the free space of the pools.

use acp_base::{ByteSize, Code, Failure, Uid};
use acp_core_system::series::restore::space_needed;
use acp_wire_api::{
    backup::worker::StoredBackup,
    storage::{ListLayers, ListLayersRequest},
};
use acp_wire_model::{Kind, object::Facet, pool::PoolStats};

use super::read;
use crate::{
    api::Api,
    new_system::backed_up,
    parents::{Disk, common, has_layer},
    repository::Repository,
};

/// The data that is fetched for each disk, at most.
#[derive(Debug, Default)]
pub(crate) struct Demand {
    disks: Vec<(Disk, ByteSize)>,
    /// Whether each volume becomes a copy of its fetched layer.
    is_copied: bool,
}

impl Demand {
    /// Measures what the pools lack of these disks. `owner` is the system to which the layers belong.
    pub(crate) async fn measure(
        api: &Api,
        repository: &Repository,
        (owner, disks): (Uid, &[Disk]),
        (backup, salvage): (&StoredBackup, bool),
        stored: &[StoredBackup],
    ) -> Result<Self, Failure> {
        let layers = api.service("storage").call::<ListLayers>(ListLayersRequest { system: owner }).await?.layers;
        let mut demand = Self::default();
        for disk in disks.iter().filter(|disk| !has_layer(disk, &layers, backup.state.restore_point)) {
            let base = common(disk, &layers, stored).filter(|base| base.damage.is_none());
            let (reply, _changes) = read(repository, backup, salvage, &disk.name, base).await?;
            demand.disks.push((disk.clone(), reply.changed_bytes));
        }
        demand.is_copied = !demand.disks.is_empty() && backed_up(repository, backup).await?.1.copies_disks();
        Ok(demand)
    }

    pub(crate) fn of_volumes(disks: Vec<(Disk, ByteSize)>) -> Self {
        Self { disks, is_copied: false }
    }

    pub(crate) fn of(&self, disk: &Disk) -> ByteSize {
        self.disks.iter().find(|(other, _bytes)| other == disk).map_or(ByteSize(0), |(_disk, bytes)| *bytes)
    }

    /// Fails if a pool has too little space. Otherwise, other systems would get less and less space before the restore fails.
    pub(crate) async fn check(&self, api: &Api) -> Result<(), Failure> {
        let reporter = format!("storage@{}", api.context.node());
        for (pool, needed) in space_needed(self.disks.iter().map(|(disk, bytes)| (&disk.pool, *bytes)), self.is_copied)
        {
            let Some(pool) = api.find(Kind::Pool, pool.as_str()).await? else { continue };
            let stats = pool.slots.iter().find(|slot| slot.facet == Facet::Stats && slot.reporter == reporter);
            let stats = stats.and_then(|slot| serde_json::from_value::<PoolStats>(slot.data.clone()).ok());
            if let Some(free) = stats.map(|stats| ByteSize(stats.free_bytes)).filter(|free| *free < needed) {
                let text = format!(
                    "the restore needs {needed}, but pool {} has only {free} left: make room there; a deleted system or a \
                     copy can also go to another pool, with --pool POOL",
                    pool.name
                );
                return Err(Failure::new(Code::ResourceExhausted, text));
            }
        }
        Ok(())
    }
}
