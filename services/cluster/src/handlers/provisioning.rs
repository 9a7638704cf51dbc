//! Checks enlarged disks against the provisioning limits of their pools. The storage service cannot do that: QEMU
//! enlarges the disks of a running guest, and a size in the log cannot be reduced again.

use std::collections::BTreeMap;

use acp_base::{Failure, Name, Uid};
use acp_core_cdb::{Key, Spec, State};
use acp_wire_model::{
    Kind,
    object::Facet,
    pool::{PoolStats, check_provisioning},
};
use serde_json::Value;

use super::App;

impl App {
    /// Rejects a patch that enlarges disks beyond a limit.
    pub(super) async fn check_disk_growth(&self, uid: Uid, patch: &Value) -> Result<(), Failure> {
        let Some(disks) = patch.get("disks") else { return Ok(()) };
        let record = self.database.look(move |state| state.get(uid).cloned()).await?;
        let Some(Spec::System(system)) = record.as_ref().map(|record| &record.spec) else { return Ok(()) };
        let mut growth = BTreeMap::<&Name, u64>::new();
        for (name, disk) in &system.disks.0 {
            if let (Some(pool), Some(old), Some(new)) =
                (&disk.pool, disk.size_bytes, disks[name.as_str()]["size_bytes"].as_u64())
                && new > old.0
            {
                let sum = growth.entry(pool).or_default();
                *sum = sum.saturating_add(new - old.0);
            }
        }
        let reporter = format!("storage@{}", system.node);
        for (name, more_bytes) in growth {
            let view = self.database.get(Kind::Pool, Key::Name(name.to_string())).await?.view;
            let Some(Spec::Pool(pool)) = view.record.as_ref().map(|record| &record.spec) else { continue };
            let slot = view.slots.iter().find(|slot| slot.facet == Facet::Stats && *slot.reporter == *reporter);
            let stats = slot.and_then(|slot| serde_json::from_str::<PoolStats>(slot.data.text()).ok());
            let Some((stats, limit)) = stats.zip(pool.provision_max_percent) else { continue };
            // The last scan lacks recent enlargements, and the specs lack volumes without a system.
            let (place, node) = (name.clone(), (!pool.shared).then(|| system.node.clone()));
            let declared_bytes = self.database.look(move |state| declared_bytes(state, &place, node.as_ref())).await?;
            check_provisioning(
                stats.provisioned_bytes.max(declared_bytes).saturating_add(more_bytes),
                stats.capacity_bytes,
                limit.get(),
            )
            .map_err(|reason| Failure::precondition(format!("cannot enlarge a disk in pool {name}: {reason}")))?;
        }
        Ok(())
    }
}

/// Returns the total size of the disks that systems have in a pool, on one node or on all.
fn declared_bytes(state: &State, pool: &Name, node: Option<&Name>) -> u64 {
    let systems = state.objects(Kind::System).filter_map(|record| match &record.spec {
        Spec::System(system) if node.is_none_or(|node| *node == system.node) => Some(system),
        _ => None,
    });
    let disks = systems.flat_map(|system| system.disks.0.values()).filter(|disk| disk.pool.as_ref() == Some(pool));
    disks.filter_map(|disk| disk.size_bytes).fold(0, |sum, size| sum.saturating_add(size.0))
}
