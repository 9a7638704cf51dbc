//! Configuration of the workers.

use std::time::Duration;

use acp_wire_model::pool::PoolDriver;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Contents of `storage-worker.toml`, which applies to all pools of the node. Sizes are in bytes, times in seconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct WorkerConfig {
    /// Maximum size of an imported file, without holes.
    pub image_bytes_max: u64,
    /// Time limit for copying a volume. It only serves to detect a copy that hangs.
    pub copy_limit_s: u64,
    /// Time limit for checking an imported qcow2 image.
    pub check_limit_s: u64,
    /// Time limit for a complete download.
    pub download_limit_s: u64,
    /// Maximum time that a download or another source may deliver no data.
    pub stall_limit_s: u64,
    /// Time limit for connecting to the server of a download.
    pub connect_limit_s: u64,
    /// Time for which a change of a shared pool waits for changes by other nodes. Keep it below `call_limit_s` in `storage.toml`.
    /// Pools on a SAN or on RBD have six times as long.
    pub lock_limit_s: u64,
    /// Maximum number of redirects that a download follows.
    pub redirects_max: u32,
}

impl Default for WorkerConfig {
    fn default() -> Self {
        Self {
            image_bytes_max: 1 << 40,
            copy_limit_s: 6 * 3600,
            check_limit_s: 600,
            download_limit_s: 6 * 3600,
            stall_limit_s: 60,
            connect_limit_s: 15,
            lock_limit_s: 20,
            redirects_max: 5,
        }
    }
}

impl WorkerConfig {
    pub(super) const fn copy_limit(&self) -> Duration {
        Duration::from_secs(self.copy_limit_s)
    }

    pub(super) const fn check_limit(&self) -> Duration {
        Duration::from_secs(self.check_limit_s)
    }

    pub(super) const fn download_limit(&self) -> Duration {
        Duration::from_secs(self.download_limit_s)
    }

    pub(super) const fn lock_limit(&self, driver: PoolDriver) -> Duration {
        crate::config::limit_for(driver, self.lock_limit_s)
    }

    pub(super) const fn stall_limit(&self) -> Duration {
        Duration::from_secs(self.stall_limit_s)
    }
}
