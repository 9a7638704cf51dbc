//! Limit for the total size of the volumes of a pool.

use acp_core_storage::PoolFile;
use acp_wire_model::pool::check_provisioning;

use super::{Worker, WorkerError, blocking, directory::Directory, inventory::Inventory};

impl Worker {
    /// Checks that the volumes stay within the limit if their sizes increase by `more_bytes`.
    pub(super) async fn check_limit(
        &self,
        directory: &Directory,
        inventory: &Inventory,
        more_bytes: u64,
    ) -> Result<(), WorkerError> {
        let Some(max_percent) = self.pool.spec().provision_max_percent else { return Ok(()) };
        let directory = directory.clone();
        let capacity_bytes = blocking(move || directory.space()).await?.capacity_bytes;
        check_provisioning(inventory.promised().saturating_add(more_bytes), capacity_bytes, max_percent)
            .map_err(WorkerError::Overprovisioned)
    }
}

impl Inventory {
    /// Returns whether the limit applies to a new file. It must not prevent a system from starting from its replica.
    pub(super) fn is_limited(&self, place: &PoolFile) -> bool {
        let label = self.files.get(place).and_then(|facts| self.labels.get(&facts.backing.as_ref()?.0));
        matches!(place, PoolFile::Volume(_)) && label.is_none_or(|label| label.replica.is_none())
    }
}
