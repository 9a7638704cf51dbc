//! Provides the measurements of pools for their provisioning limits. The log checks simultaneous enlargements against the capacity.

use std::collections::BTreeMap;

use acp_base::{Failure, Name, Uid};
use acp_core_cdb::{Key, Spec};
use acp_io_daemon::Call;
use acp_wire_api::Method;
use acp_wire_model::{Kind, entry::Action, merge, object::Facet, pool::PoolStats};
use serde_json::{Value, json};

use super::App;

/// The measurement of a pool on a node.
#[derive(Debug)]
struct PoolMeasurement {
    node: Name,
    stats: PoolStats,
    is_in_log: bool,
}

impl App {
    /// Returns the pools with a limit in which a patch sets the size of a system's disk.
    async fn limited_pools(&self, uid: Uid, patch: &Value) -> Result<BTreeMap<Uid, PoolMeasurement>, Failure> {
        let mut all = BTreeMap::new();
        let Some(disks) = patch.get("disks") else { return Ok(all) };
        let record = self.database.look(move |state| state.get(uid).cloned()).await?;
        let Some(Spec::System(system)) = record.as_ref().map(|record| &record.spec) else { return Ok(all) };
        let (node, reporter) = (&system.node, format!("storage@{}", system.node));
        let resized = system.disks.0.iter().filter(|(name, _disk)| !disks[name.as_str()]["size_bytes"].is_null());
        for name in resized.filter_map(|(_name, disk)| disk.pool.as_ref()) {
            let view = self.database.get(Kind::Pool, Key::Name(name.to_string())).await?.view;
            if let Some(pool) = view.record.as_ref().filter(|pool| !pool.value["provision_max_percent"].is_null())
                && let Some(slot) =
                    view.slots.iter().find(|slot| slot.facet == Facet::Stats && *slot.reporter == *reporter)
                && let Ok(stats) = serde_json::from_str::<PoolStats>(slot.data.text())
            {
                let is_in_log = pool.runtime.capacity.0.get(node) == Some(&stats.capacity_bytes);
                all.insert(pool.uid, PoolMeasurement { node: node.clone(), stats, is_in_log });
            }
        }
        Ok(all)
    }

    /// Rejects a patch that enlarges disks beyond a limit.
    pub(super) async fn check_disk_growth(&self, uid: Uid, patch: &Value) -> Result<(), Failure> {
        let (pools, patch) = (self.limited_pools(uid, patch).await?, patch.clone());
        if pools.is_empty() {
            return Ok(());
        }
        let checked = self.database.look(move |state| {
            let Some(old) = state.get(uid) else { return Ok(()) };
            let mut new = Value::clone(&old.value);
            merge(&mut new, &patch);
            state.check_disk_growth(&old.spec, &Spec::read(Kind::System, &new)?, |pool, _node| {
                pools.get(&pool.uid).map(|one| (one.stats.capacity_bytes, one.stats.provisioned_bytes))
            })
        });
        Ok(checked.await??)
    }

    /// Writes the capacities to the log that it needs for this action.
    pub(super) async fn record_capacity<M: Method>(&self, call: &Call<M>, action: &Action) -> Result<(), Failure> {
        let Action::Update { kind: Kind::System, uid, patch, .. } = action else { return Ok(()) };
        for (uid, pool) in self.limited_pools(*uid, patch).await?.into_iter().filter(|(_uid, pool)| !pool.is_in_log) {
            let runtime = Some(json!({ "capacity": { pool.node.as_str(): pool.stats.capacity_bytes } }));
            self.order_for(
                call,
                &Action::Update { kind: Kind::Pool, uid, patch: json!({}), runtime, if_version: None },
            )
            .await?;
        }
        Ok(())
    }
}
