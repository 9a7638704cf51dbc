//! Configuration file `network.toml`.

use std::{net::Ipv4Addr, time::Duration};

use schemars::JsonSchema;
use serde::Deserialize;

/// Configuration of the network service.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// Program that sets packet filters: a name that is searched in the distribution's directories, or a path.
    pub nft: String,
    /// Interval in milliseconds, 500 to 60,000, at which links, packet filters and DHCP units are checked without a
    /// reported change, and statistics are published. With a shorter one, a deleted nftables table is restored sooner.
    /// With a longer one, the node is woken up less often.
    pub reconcile_interval_ms: u64,
    /// IPv4 addresses of the name servers for guests in networks with NAT, at most 3. An empty list means none.
    /// Default: the name servers of the node that guests can reach, also behind a local resolver such as
    /// systemd-resolved. Changes are followed.
    pub name_servers: Option<Vec<Ipv4Addr>>,
    /// With `register`, the default, ACP adds rules for its guests to ufw, firewalld and Docker if they drop their traffic. With
    /// `leave`, `health` only prints these rules.
    pub host_firewall: HostFirewall,
    /// Whether the node may route packets between its own network cards. By default, it drops them if ACP has switched IP
    /// forwarding on for its guests.
    pub router: bool,
}

/// Treatment of the host's firewall.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum HostFirewall {
    /// Add rules.
    Register,
    /// Change nothing.
    Leave,
}

const RECONCILE_INTERVAL_MS: std::ops::RangeInclusive<u64> = 500..=60_000;

/// Maximum number of name servers for a guest, which is the limit of resolvers.
pub(crate) const NAME_SERVERS_MAX: usize = 3;

impl Default for Config {
    fn default() -> Self {
        Self {
            nft: "nft".to_owned(),
            reconcile_interval_ms: 5_000,
            name_servers: None,
            host_firewall: HostFirewall::Register,
            router: false,
        }
    }
}

impl Config {
    /// Returns the interval at which everything is checked again.
    pub fn reconcile_interval(&self) -> Duration {
        Duration::from_millis(self.reconcile_interval_ms)
    }

    /// Checks that all values are within their ranges.
    pub fn check(&self) -> Result<(), String> {
        if self.nft.is_empty() {
            return Err("nft: name the program".to_owned());
        }
        if !RECONCILE_INTERVAL_MS.contains(&self.reconcile_interval_ms) {
            return Err(format!(
                "reconcile_interval_ms: {} is not within {RECONCILE_INTERVAL_MS:?}",
                self.reconcile_interval_ms
            ));
        }
        match self.name_servers.as_ref().map(Vec::len) {
            Some(count) if count > NAME_SERVERS_MAX => {
                Err(format!("name_servers: {count} are given, but resolvers support at most {NAME_SERVERS_MAX}"))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_out_of_range_are_named() {
        assert_eq!(Config::default().check(), Ok(()));
        let refusal = |config: Config| config.check().expect_err("it is out of range");
        assert!(refusal(Config { nft: String::new(), ..Config::default() }).starts_with("nft"));
        assert!(
            refusal(Config { reconcile_interval_ms: 10, ..Config::default() }).starts_with("reconcile_interval_ms: 10")
        );
        let servers = Some(vec![Ipv4Addr::LOCALHOST; 4]);
        assert!(refusal(Config { name_servers: servers, ..Config::default() }).starts_with("name_servers: 4"));
    }
}
