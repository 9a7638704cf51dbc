//! Checks enlarged disks against the provisioning limits of their pools. The storage service cannot do that: QEMU
//! enlarges the disks of a running guest, and a size in the log cannot be reduced again.

use std::collections::BTreeMap;

use acp_base::Name;
use acp_wire_model::{Kind, pool::check_provisioning};

use super::{Record, State};
use crate::{Refusal, Spec};

impl State {
    /// Refuses to enlarge the disks of a system beyond the limit of a pool. For a pool and a node, `measured` returns the capacity
    /// and the total size of the volumes in bytes.
    ///
    /// # Errors
    /// `FailedPrecondition` with the limit.
    pub fn check_disk_growth(
        &self,
        old: &Spec,
        new: &Spec,
        measured: impl Fn(&Record, &Name) -> Option<(u64, u64)>,
    ) -> Result<(), Refusal> {
        let (Spec::System(old), Spec::System(new)) = (old, new) else { return Ok(()) };
        let mut growth = BTreeMap::<&Name, u64>::new();
        for (name, disk) in &old.disks.0 {
            if let (Some(pool), Some(before), Some(after)) =
                (&disk.pool, disk.size_bytes, new.disks.0.get(name).and_then(|disk| disk.size_bytes))
                && after > before
            {
                let sum = growth.entry(pool).or_default();
                *sum = sum.saturating_add(after.0 - before.0);
            }
        }
        for (name, more_bytes) in growth {
            if let Some(record) = self.find(Kind::Pool, name.as_str())
                && let Spec::Pool(pool) = &record.spec
                && let Some(limit) = pool.provision_max_percent
                && let Some((capacity_bytes, volume_bytes)) = measured(record, &old.node)
            {
                // A measurement lacks recent enlargements, and the specs lack volumes without a system.
                let bytes = self.declared_bytes(name, (!pool.shared).then_some(&old.node)).max(volume_bytes);
                check_provisioning(bytes.saturating_add(more_bytes), capacity_bytes, limit.get()).map_err(
                    |reason| Refusal::precondition(format!("cannot enlarge a disk in pool {name}: {reason}")),
                )?;
            }
        }
        Ok(())
    }

    /// Returns the total size of the disks that systems have in a pool, on one node or on all.
    fn declared_bytes(&self, pool: &Name, node: Option<&Name>) -> u64 {
        let systems = self.objects(Kind::System).filter_map(|record| match &record.spec {
            Spec::System(system) if node.is_none_or(|node| *node == system.node) => Some(system),
            _ => None,
        });
        let disks = systems.flat_map(|system| system.disks.0.values()).filter(|disk| disk.pool.as_ref() == Some(pool));
        disks.filter_map(|disk| disk.size_bytes).fold(0, |sum, size| sum.saturating_add(size.0))
    }
}
