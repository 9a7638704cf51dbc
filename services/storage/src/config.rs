//! Configuration of the daemon.

use std::time::Duration;

use acp_wire_model::pool::PoolDriver;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Contents of `storage.toml`. Times are in seconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// Interval between scans of a pool while nothing changes. A shorter interval finds problems sooner, but reads more file headers.
    pub scan_interval_s: u64,
    /// Time limit for a scan. A worker that takes longer counts as hung and is replaced. A lower limit finds a dead file system sooner, a
    /// higher one tolerates slower file systems. Pools on a SAN or on RBD have six times as long.
    pub scan_limit_s: u64,
    /// Time limit for other calls to a worker. The deadline of the caller also applies. Pools on a SAN or on RBD have six times as long.
    pub call_limit_s: u64,
    /// Pause before a failed pool is scanned again. It doubles up to the scan interval.
    pub retry_pause_s: u64,
}

impl Default for Config {
    fn default() -> Self {
        Self { scan_interval_s: 30, scan_limit_s: 10, call_limit_s: 25, retry_pause_s: 2 }
    }
}

/// Returns a time limit for a pool. On block storage, one change is a dozen commands of LVM or Ceph, which wait for locks.
pub(crate) const fn limit_for(driver: PoolDriver, seconds: u64) -> Duration {
    Duration::from_secs(seconds).saturating_mul(if driver.is_block() { 6 } else { 1 })
}

impl Config {
    pub(crate) const fn scan_interval(&self) -> Duration {
        Duration::from_secs(self.scan_interval_s)
    }

    pub(crate) const fn scan_limit(&self, driver: PoolDriver) -> Duration {
        limit_for(driver, self.scan_limit_s)
    }

    pub(crate) const fn call_limit(&self, driver: PoolDriver) -> Duration {
        limit_for(driver, self.call_limit_s)
    }

    pub(crate) const fn retry_pause(&self) -> Duration {
        Duration::from_secs(self.retry_pause_s)
    }
}
