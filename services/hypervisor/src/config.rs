//! Configuration file `hypervisor.toml`.

use std::time::Duration;

use schemars::JsonSchema;
use serde::Deserialize;

/// Configuration of the hypervisor.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// Memory in bytes that is reserved for the host. A system does not start if less would remain. A larger value
    /// protects the host from its guests; a smaller value leaves room for more guests. Default: 2 % of the
    /// host's memory, from 256 MiB to 8 GiB.
    pub host_reserve_bytes: Option<u64>,
    /// Accelerator of QEMU. `probe` uses TCG if the processor has no virtualization. Otherwise it boots a small program under
    /// KVM, and virtual machines wait until that works. `kvm` and `tcg` are used without a test. Default `probe`.
    pub accelerator: AcceleratorChoice,
    /// Time limit of the boot probe in milliseconds. A working KVM needs less than a second on an idle host. Default 30,000.
    pub probe_timeout_ms: u64,
    /// Interval between two measurements in milliseconds, at least 500. Default 5,000.
    pub stats_interval_ms: u64,
    /// Stop time of systems without their own `--stop-timeout`, in milliseconds, when the host shuts down by itself or by
    /// force. After it, their power is cut. At most one day. Default: the usual stop time of each system.
    pub shutdown_ms: Option<u64>,
    /// QEMU program that is probed. It must be the one in the framework's template. Default `qemu-system-x86_64`.
    pub qemu: String,
}

/// See [`Config::accelerator`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum AcceleratorChoice {
    /// Use KVM if a test boot succeeds.
    Probe,
    /// Use KVM without a test.
    Kvm,
    /// Use TCG without a test.
    Tcg,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            host_reserve_bytes: None,
            accelerator: AcceleratorChoice::Probe,
            probe_timeout_ms: 30_000,
            stats_interval_ms: 5_000,
            shutdown_ms: None,
            qemu: "qemu-system-x86_64".to_owned(),
        }
    }
}

/// Upper limit of `shutdown_ms`, the same as for the stop time of a system.
const SHUTDOWN_MS_MAX: u64 = 86_400_000;

/// Lower limit of `stats_interval_ms`: with shorter intervals, the measuring itself dominates the results.
const STATS_INTERVAL_MS_MIN: u64 = 500;

impl Config {
    /// Returns an error that names the first value out of range.
    pub fn check(&self) -> Result<(), String> {
        if self.stats_interval_ms < STATS_INTERVAL_MS_MIN {
            let given = self.stats_interval_ms;
            return Err(format!("stats_interval_ms: {given} is below {STATS_INTERVAL_MS_MIN}"));
        }
        if let Some(given) = self.shutdown_ms.filter(|given| *given > SHUTDOWN_MS_MAX) {
            return Err(format!("shutdown_ms: {given} is above {SHUTDOWN_MS_MAX}"));
        }
        if self.probe_timeout_ms == 0 {
            return Err(
                "probe_timeout_ms: 0 leaves no time to boot; to disable KVM, set accelerator = \"tcg\"".to_owned()
            );
        }
        Ok(())
    }

    /// Interval between two measurements.
    pub const fn stats_interval(&self) -> Duration {
        Duration::from_millis(self.stats_interval_ms)
    }

    /// Time limit of the boot probe.
    pub const fn probe_timeout(&self) -> Duration {
        Duration::from_millis(self.probe_timeout_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_out_of_range_are_named() {
        assert_eq!(Config::default().check(), Ok(()));
        let refused = |config: Config| config.check().expect_err("out of range");
        assert!(refused(Config { stats_interval_ms: 1, ..Config::default() }).starts_with("stats_interval_ms: 1 "));
        assert!(refused(Config { probe_timeout_ms: 0, ..Config::default() }).starts_with("probe_timeout_ms: 0 "));
    }
}
