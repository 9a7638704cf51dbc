//! Configuration file `framework.toml`.

use acp_base::Name;
use acp_wire_api::daemons::DAEMONS;
use schemars::JsonSchema;
use serde::Deserialize;
use std::collections::BTreeMap;

use crate::template::Template;

/// Shipped configuration. It contains the defaults for everything except the daemons' templates.
pub const SHIPPED: &str = include_str!("../../../config/framework.toml");

/// All settings. Missing ones have the shipped value.
#[derive(Clone, Debug, PartialEq, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// Name of the node. Default: host name up to the first dot.
    #[schemars(with = "Option<String>")]
    pub node_name: Option<Name>,
    /// First of the numeric ids that are used if the host has no user `acp-<noun>` or no group `acp`. The group has
    /// this number, and the users follow it. Those of systems start 1,000 above and end 5,095 above. Change it if the
    /// range is in use. Default 61000.
    pub uid_base: u32,
    /// Directory of the units' control groups in each hierarchy. Two nodes on one machine need different ones. Default
    /// `acp`.
    pub cgroup_root: String,
    /// Size in bytes at which the log file of a unit is rotated. Default 8 MiB.
    pub log_bytes_max: u64,
    /// Number of rotated log files per unit, in addition to the current one. Default 4.
    pub log_files: u32,
    /// Additional templates. They replace shipped ones with the same name.
    pub template: BTreeMap<String, Template>,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            node_name: None,
            uid_base: 61_000,
            cgroup_root: "acp".to_owned(),
            log_bytes_max: 8 << 20,
            log_files: 4,
            template: BTreeMap::new(),
        }
    }
}

/// Minimum size of a log file in bytes. With less, lines would often be split between files.
const LOG_BYTES_MIN: u64 = 4096;

/// Maximum number of log files per unit, which limits the time for searching them.
const LOG_FILES_MAX: u32 = 100;

impl Config {
    /// Checks that all values are within their ranges. Templates are checked together with the shipped ones, in
    /// `catalog`.
    ///
    /// # Errors
    ///
    /// A sentence that names the key.
    pub fn check(&self) -> Result<(), String> {
        let is_folder = self.cgroup_root.parse::<Name>().is_ok();
        if !is_folder {
            return Err(format!("cgroup_root: {:?} is not a valid directory name", self.cgroup_root));
        }
        if self.uid_base < 1000 || self.uid_base > u32::MAX - 10_000 {
            return Err(format!("uid_base: {} is not between 1000 and {}", self.uid_base, u32::MAX - 10_000));
        }
        if self.log_bytes_max < LOG_BYTES_MIN {
            return Err(format!("log_bytes_max: {} is below {LOG_BYTES_MIN}", self.log_bytes_max));
        }
        if self.log_files > LOG_FILES_MAX {
            return Err(format!("log_files: {} is above {LOG_FILES_MAX}", self.log_files));
        }
        Ok(())
    }

    /// Returns the shipped configuration with the templates of all daemons.
    ///
    /// # Errors
    ///
    /// If the shipped file is damaged, which a test excludes.
    pub fn shipped() -> Result<Self, String> {
        let shipped: Self = toml::from_str(SHIPPED).map_err(|error| format!("the shipped configuration: {error}"))?;
        let daemons = DAEMONS.iter().map(|daemon| (daemon.noun.to_owned(), Template::of(daemon)));
        Ok(Self { template: shipped.template.into_iter().chain(daemons).collect(), ..shipped })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shipped_config_matches_the_defaults() {
        let shipped = Config::shipped().expect("it is well-formed");
        assert_eq!(Config { template: BTreeMap::new(), ..shipped }, Config::default());
        assert_eq!(Config::default().check(), Ok(()));
    }

    #[test]
    fn the_example_of_a_daemons_template_is_that_template() {
        let (_before, example) = SHIPPED.split_once("# [template.storage]\n").expect("there is an example");
        let lines = example.lines().map_while(|line| line.strip_prefix("# ")).map(|line| format!("{line}\n"));
        let template: Template = toml::from_str(&lines.collect::<String>()).expect("it is well-formed");
        assert_eq!(Some(template), Config::shipped().expect("it is well-formed").template.remove("storage"));
    }

    #[test]
    fn values_out_of_range_are_named() {
        let refused = |config: Config| config.check().expect_err("out of range");
        assert!(refused(Config { cgroup_root: "../x".into(), ..Config::default() }).starts_with("cgroup_root: "));
        assert!(refused(Config { uid_base: 0, ..Config::default() }).starts_with("uid_base: 0 "));
        assert!(refused(Config { log_bytes_max: 1, ..Config::default() }).starts_with("log_bytes_max: 1 "));
        assert!(refused(Config { log_files: 1000, ..Config::default() }).starts_with("log_files: 1000 "));
    }
}
