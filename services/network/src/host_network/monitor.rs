//! Watches the host's own network and its firewall, for `health`.

use std::time::Duration;

use acp_base::Failure;
use acp_core_network::{
    BRIDGE_FILTER_SYSCTL, DesiredBridge, DesiredState, ObservedState, Problem,
    host_firewall::{Traffic, fingerprint},
};
use acp_io_command::Command;
use acp_io_daemon::{Pace, Router};
use acp_wire_api::network::{HostFirewallReply, ProbeHostFirewall};
use acp_wire_model::{network::TO_ALLOW, node::HostNetworkProblem};
use tokio::{sync::watch, time::Instant};

use super::{
    HostNetwork,
    checks::{self, Check},
};
use crate::{
    config::{Config, HostFirewall},
    host_helper::{BlockedTraffic, ProbeRequest, Request, Summary},
};

/// Interval of the checks of gateway, resolver and copied files.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// Time after which a probe is repeated although no rule has changed, and the same after it has failed.
const PROBE_INTERVAL: Duration = Duration::from_secs(3_600);
const PROBE_RETRY: Duration = Duration::from_secs(30);

/// Maximum size of the list of all rules in bytes, which is enough for thousands. A longer one is not compared.
const RULESET_BYTES_MAX: usize = 1 << 20;

/// File that exists while iptables-legacy can have rules, which nft does not list.
const LEGACY_MODULE: &str = "/sys/module/iptable_filter/initstate";

/// Channels to the two tasks.
#[derive(Clone, Debug)]
pub(crate) struct HostMonitor {
    host: HostNetwork,
    registers: bool,
    /// Traffic that the networks need.
    needed: watch::Sender<Vec<Traffic>>,
    pub(crate) blocked: watch::Sender<BlockedTraffic>,
    pub(crate) problem: watch::Sender<Option<HostNetworkProblem>>,
}

/// Returns the traffic that the guests of a network need.
fn needs(bridge: &DesiredBridge, desired: &DesiredState, observed: &ObservedState) -> Vec<Traffic> {
    let network = desired.networks.get(&bridge.uid);
    // Frames within a bridge pass the firewall only with `br_netfilter`, which Docker loads.
    let is_filtered = observed.sysctls.get(BRIDGE_FILTER_SYSCTL).is_some_and(|value| value != "0");
    let all = [
        network.filter(|network| network.dhcp).map(|_network| Traffic::Dhcp),
        network.and(desired.domain.as_ref()).map(|_domain| Traffic::Dns),
        is_filtered.then_some(Traffic::Bridged),
        network.filter(|network| network.nat).map(|_network| Traffic::Routed),
        desired.forwards.iter().any(|forward| forward.network == bridge.uid).then_some(Traffic::Forwarded),
        observed.host_bridge(bridge.uid).filter(|_| is_filtered).map(|link| Traffic::HostBridge(link.name.clone())),
    ];
    all.into_iter().flatten().collect()
}

fn describe<'a>(traffic: impl Iterator<Item = &'a Traffic>) -> String {
    acp_base::listed(&traffic.map(Traffic::describe).collect::<Vec<_>>(), usize::MAX)
}

impl HostMonitor {
    pub(crate) fn start(host: &HostNetwork, config: &Config, router: &mut Router) -> Self {
        let monitor = Self {
            host: host.clone(),
            registers: config.host_firewall == HostFirewall::Register,
            needed: watch::Sender::default(),
            blocked: watch::Sender::default(),
            problem: watch::Sender::default(),
        };
        host.context.spawn("host firewall", monitor.clone().watch_firewall(config.reconcile_interval()));
        host.context.spawn("host network", monitor.clone().watch_connection());
        router.with(&monitor).once::<ProbeHostFirewall, _>(|own, _call| own.probe_now());
        monitor
    }

    /// Sets the traffic to probe. Returns a problem for each network whose traffic the firewall drops.
    pub(crate) fn problems(&self, desired: &DesiredState, observed: &ObservedState) -> Vec<Problem> {
        let (blocked, mut all, mut problems) = (self.blocked.borrow().clone(), Vec::new(), Vec::new());
        for bridge in desired.bridges.values() {
            let needed = needs(bridge, desired, observed);
            let dropped = describe(needed.iter().filter(|traffic| blocked.traffic.contains(traffic)));
            problems.extend((!dropped.is_empty()).then(|| Problem::Filtered {
                network: bridge.uid,
                dropped,
                remedy: blocked.remedy.clone(),
            }));
            all.extend(needed);
        }
        all.sort_unstable();
        all.dedup();
        self.needed.send_if_modified(|known| std::mem::replace(known, all) != *known);
        problems
    }

    /// Returns a number that changes with the rules of other programs, or `None` if there are none.
    async fn foreign_rules(&self) -> Option<u64> {
        let list =
            Command::new(&self.host.nft).args(["-j", "-t", "list", "ruleset"]).stdout_bytes_max(RULESET_BYTES_MAX);
        let listing = list.run_ok().await.ok().and_then(|output| serde_json::from_slice(&output.stdout).ok());
        let has_legacy = std::path::Path::new(LEGACY_MODULE).exists();
        listing.map_or(Some(0), |listing| fingerprint(&listing).or(has_legacy.then_some(0)))
    }

    async fn probe(&self, has_rules: bool) -> Result<BlockedTraffic, Failure> {
        let request = ProbeRequest { traffic: self.needed.borrow().clone(), registers: self.registers };
        let blocked = if has_rules && !request.traffic.is_empty() {
            self.host.ask(&Request::Probe(request)).await?
        } else {
            BlockedTraffic::default()
        };
        self.blocked.send_if_modified(|known| std::mem::replace(known, blocked.clone()) != blocked);
        Ok(blocked)
    }

    async fn probe_now(self) -> Result<HostFirewallReply, Failure> {
        let BlockedTraffic { traffic, remedy } = self.probe(self.foreign_rules().await.is_some()).await?;
        let summary = match traffic.is_empty() {
            true => "the firewall of the host lets the traffic of guests pass".to_owned(),
            false => format!("the firewall of the host drops {}; {TO_ALLOW}{remedy}", describe(traffic.iter())),
        };
        Ok(HostFirewallReply { summary, is_blocking: !traffic.is_empty() })
    }

    async fn watch_firewall(self, interval: Duration) {
        let mut reconciler = self.host.context.reconciler("host firewall", Pace::every(interval));
        let (mut needed, mut probed, mut next) = (self.needed.subscribe(), None, Instant::now());
        while reconciler.due_for(&mut needed).await {
            let traffic = needed.borrow_and_update().clone();
            let rules = if traffic.is_empty() { None } else { self.foreign_rules().await };
            let mut result = Ok(());
            if probed.replace((traffic, rules)) != probed || Instant::now() >= next {
                result = self.probe(rules.is_some()).await.map(drop);
                let is_well = result.is_ok() && self.blocked.borrow().traffic.is_empty();
                next = Instant::now() + if is_well { PROBE_INTERVAL } else { PROBE_RETRY };
            }
            reconciler.done(result);
        }
    }

    async fn watch_connection(self) {
        let mut reconciler = self.host.context.reconciler("host network", Pace::every(CHECK_INTERVAL));
        // A site may have neither. They are a problem only if they have worked, or if a gateway is configured.
        let (mut had_gateway, mut had_resolver) = (false, false);
        while reconciler.due().await {
            had_gateway |= checks::gateway(false).await.is_some();
            let mut failure =
                if had_gateway { Check::Gateway { is_ipv6: false }.run(&self.host).await.err() } else { None };
            if let Some(server) = checks::resolver() {
                let result = Check::Resolver(server, "example.org".to_owned()).run(&self.host).await;
                had_resolver |= result.is_ok();
                failure = failure.or(result.err().filter(|_| had_resolver));
            }
            let mut problem = failure.map(|text| HostNetworkProblem { text, edited_link: None });
            if problem.is_none() && self.host.marker().exists() {
                let edited = self.host.ask::<Summary>(&Request::Inspect).await.unwrap_or_default().edited.pop_first();
                problem = edited.map(|(link, path)| HostNetworkProblem {
                    text: format!("{path} was edited, which has no effect: {link} uses ACP's earlier copy of it"),
                    edited_link: Some(link),
                });
            }
            self.problem.send_replace(problem);
            reconciler.done(Ok::<(), Failure>(()));
        }
    }
}
