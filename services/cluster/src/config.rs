//! Configuration file `cluster.toml`.

use std::time::Duration;

use acp_core_cdb::WriterLimits;
use acp_io_log_store::Retention;
use acp_wire_model::prefix::Prefix;
use schemars::JsonSchema;
use serde::Deserialize;

/// Bytes in a mebibyte.
const MIB: u64 = 1 << 20;

/// Seconds in a day.
const DAY_S: u64 = 86_400;

/// Configuration of the cluster service.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Eq)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// Days for which a log entry is kept after the newest snapshot covers it. With a larger value, `ReadLog` reaches
    /// further back and the log takes more disk space.
    pub retention_days: u32,
    /// Maximum size of such entries in mebibytes. The limit that is reached first applies.
    pub retention_mib: u32,
    /// Number of entries after which a snapshot is written. A smaller value makes the start faster, but each snapshot
    /// writes a copy of all specs to disk.
    pub snapshot_entries: u32,
    /// Address ranges in which callers below the scope admin can create networks. Choose ranges that your site does not
    /// use, and set them on every node. With an empty list, only admins choose subnets.
    pub writer_subnets: Vec<String>,
}

impl Default for Config {
    fn default() -> Self {
        // Compose stacks and the web interface choose their subnets in these ranges.
        let writer_subnets = ["10.78.0.0/16", "fd00:78::/32"].map(str::to_owned).into();
        Self { retention_days: 30, retention_mib: 256, snapshot_entries: 4_096, writer_subnets }
    }
}

impl Config {
    /// Checks that all values are valid.
    pub(crate) fn check(&self) -> Result<(), String> {
        let error = self.writer_subnets.iter().find_map(|text| text.parse::<Prefix>().err());
        error.map_or(Ok(()), |error| Err(format!("writer_subnets: {error}")))
    }

    /// Returns the limits for callers below the scope admin.
    pub(crate) fn writer_limits(&self) -> WriterLimits {
        WriterLimits { subnets: self.writer_subnets.iter().filter_map(|text| text.parse().ok()).collect() }
    }

    /// Returns both retention limits in the form that the store needs.
    pub(crate) fn retention(&self) -> Retention {
        Retention {
            age: Duration::from_secs(u64::from(self.retention_days) * DAY_S),
            bytes: u64::from(self.retention_mib) * MIB,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_keys_are_refused_and_absent_ones_have_their_default() {
        let config: Config = toml::from_str("retention_days = 2").expect("valid");
        assert_eq!(config, Config { retention_days: 2, ..Config::default() });
        assert_eq!(config.retention().age, Duration::from_secs(172_800));
        assert!(toml::from_str::<Config>("retention = 2").is_err());
    }
}
