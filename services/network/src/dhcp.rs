//! DHCP servers: one unit `dnsmasq@<network>` for each network with DHCP.
//!
//! This is a separate reconciler, so that a slow framework never delays a tap. It receives the desired state from one
//! watch channel and reports the actual state to another.
//!
//! dnsmasq runs as its own unprivileged user. It needs CAP_NET_BIND_SERVICE for port 67, CAP_NET_RAW to check that an
//! address is free before it assigns it, and CAP_NET_ADMIN to answer a guest that has no address yet. If any of them is
//! missing, no guest gets a lease (tested with dnsmasq 2.90, busybox udhcpc and the options of
//! `acp_core_network::dhcp`). Its hosts directory is described in [`hosts`].

pub(crate) mod hosts;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use acp_base::{Failure, Uid, sentence};
use acp_core_network::{
    DesiredNetwork,
    dhcp::{Resolver, UplinkOptions, arguments},
};
use acp_io_daemon::{Context, Pace, Reconciler, wall_now};
use acp_io_failpoint::point;
use acp_io_netlink::Netlink;
use acp_io_rpc::{Client, Unit};
use acp_wire_api::{
    Empty,
    framework::{ListUnits, SpawnUnitRequest},
};
use acp_wire_model::unit::UnitStatus;
use tokio::sync::watch;

use crate::{config::Config, effects::renew_address, resolver_probe::Resolvers};
use hosts::HostsDirectories;

/// Template of the framework for a DHCP server.
const TEMPLATE: &str = "dnsmasq";

/// Time limit for the framework to list its units.
const FRAMEWORK_TIME_MAX: Duration = Duration::from_secs(10);

/// Pause before a failed step is retried.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Minimum runtime of a dnsmasq process before it is replaced because a host was removed. So the removal of several
/// hosts in a row causes only one replacement.
const SETTLED_MS: u64 = 2_000;

/// Networks with DHCP, and the routes and name servers for their guests. `None` until the specs are known.
pub(crate) type DesiredDhcp = Option<(BTreeMap<Uid, DesiredNetwork>, UplinkOptions)>;

/// Actual state of the DHCP servers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Status {
    /// State of each network's server, with the version of the spec that it uses. A removed network stays in the list
    /// until its unit has ended.
    pub(crate) servers: BTreeMap<Uid, (u64, Result<(), String>)>,
    /// Networks whose guests cannot use this node as a name server.
    pub(crate) silent: BTreeSet<Uid>,
}

/// The reconciler.
#[derive(Debug)]
pub(crate) struct Dhcp {
    client: Client,
    netlink: Netlink,
    hosts: HostsDirectories,
    reconciler: Reconciler,
    wanted: watch::Receiver<DesiredDhcp>,
    status: watch::Sender<Status>,
    /// Arguments with which each unit was created since this service started.
    asked: BTreeMap<Uid, Vec<String>>,
    /// Units that have outdated data and must be replaced.
    outdated: BTreeSet<Uid>,
    resolvers: Resolvers,
}

impl Dhcp {
    pub(crate) fn new(
        config: &Config,
        context: &Context,
        netlink: Netlink,
        wanted: watch::Receiver<DesiredDhcp>,
        status: watch::Sender<Status>,
    ) -> Self {
        let pace = Pace::every(config.reconcile_interval());
        Self {
            client: context.client.clone(),
            netlink,
            hosts: HostsDirectories::new(&context.paths.state),
            reconciler: context.reconciler("DHCP servers", pace.retry(RETRY_PAUSE, RETRY_PAUSE)),
            wanted,
            status,
            asked: BTreeMap::new(),
            outdated: BTreeSet::new(),
            resolvers: Resolvers::default(),
        }
    }

    /// Reconciles after each change, at regular intervals, and sooner after a failure. Ends when the channel of the
    /// desired state is closed.
    pub(crate) async fn run(mut self) {
        while self.reconciler.due_for(&mut self.wanted).await {
            let wanted = self.wanted.borrow_and_update().clone();
            let is_settled = match wanted {
                Some((wanted, way_out)) => self.reconcile(&wanted, &way_out).await,
                None => true,
            };
            self.reconciler.done(if is_settled { Ok(()) } else { Err("a DHCP server is not ready") });
        }
    }

    /// Reconciles once. Returns whether everything is done.
    async fn reconcile(&mut self, wanted: &BTreeMap<Uid, DesiredNetwork>, way_out: &UplinkOptions) -> bool {
        let mut next = self.status.borrow().clone();
        let units = match self.units().await {
            Ok(units) => units,
            Err(failure) => {
                // The servers continue without the framework. Only the state of those that were never seen running is
                // unknown.
                for uid in wanted.keys() {
                    let reason = || (0, Err(format!("cannot get its state from the framework: {failure}")));
                    next.servers.entry(*uid).or_insert_with(reason);
                }
                self.publish(next);
                return false;
            }
        };
        let mut is_settled = true;
        let kept = self.hosts.list();
        let known: BTreeSet<Uid> = units.keys().chain(next.servers.keys()).chain(&kept).copied().collect();
        for ended in known.into_iter().filter(|uid| !wanted.contains_key(uid)) {
            let result = self.end(ended).await;
            is_settled &= result.is_ok();
            match result {
                Ok(()) => drop(next.servers.remove(&ended)),
                Err(reason) => drop(next.servers.insert(ended, (0, Err(reason)))),
            }
        }
        for network in wanted.values() {
            let resolver = match &way_out.domain {
                Some(domain) if !way_out.unheard.contains(&network.uid) => self.resolvers.look(network, domain).await,
                _ => Resolver::Absent,
            };
            if resolver == Resolver::Starting {
                is_settled = false;
                // dnsmasq can miss a new address on a busy host, and would then never listen there.
                if let Err(error) = renew_address(&self.netlink, network).await {
                    tracing::info!(network = %network.uid, %error, "cannot announce the address of a bridge again");
                }
            }
            match resolver {
                Resolver::Absent => next.silent.insert(network.uid),
                Resolver::Answers(_) | Resolver::Starting => next.silent.remove(&network.uid),
            };
            let arguments = arguments(network, &self.hosts.path(network.uid).to_string_lossy(), way_out, &resolver);
            let result = self.serve(network, arguments, units.get(&network.uid)).await;
            is_settled &= result.is_ok() && !self.outdated.contains(&network.uid);
            next.servers.insert(network.uid, (network.version, result));
        }
        next.silent.retain(|uid| wanted.contains_key(uid));
        self.publish(next);
        is_settled
    }

    fn publish(&self, next: Status) {
        self.status.send_if_modified(|status| {
            for (uid, result) in &next.servers {
                if let ((_, Err(reason)), true) = (result, status.servers.get(uid) != Some(result)) {
                    tracing::warn!(network = %uid, reason, "a DHCP server is not ready");
                }
            }
            let is_changed = *status != next;
            *status = next;
            is_changed
        });
    }

    async fn serve(
        &mut self,
        network: &DesiredNetwork,
        arguments: Vec<String>,
        unit: Option<&UnitStatus>,
    ) -> Result<(), String> {
        let uid = network.uid;
        let running = unit.filter(|unit| unit.state.is_up());
        // A running server does not watch a directory that was created again.
        let is_listened_to = running.is_none() || self.hosts.path(uid).is_dir();
        let updated = self.hosts.update(uid, &network.hosts);
        // The update may have removed a guest before it failed, and a repeated update would not report this removal
        // again.
        if *updated.as_ref().unwrap_or(&true) || !is_listened_to {
            self.outdated.insert(uid);
        }
        updated.map_err(|error| sentence(&error))?;
        if running.is_some() && !self.asked.contains_key(&uid) {
            // The server may have missed the last change made before this service was restarted.
            self.outdated.insert(uid);
        }
        let status = match running {
            Some(status) if self.asked.get(&uid) == Some(&arguments) => status.clone(),
            _ => self.spawn(uid, arguments.clone()).await.map_err(|failure| failure.to_string())?,
        };
        // If the clock has been set back, the start time of the server is in the future.
        if self.outdated.contains(&uid) && wall_now().0.abs_diff(status.since_ms) >= SETTLED_MS {
            self.replace(uid, arguments).await.map_err(|failure| failure.to_string())?;
            return Ok(());
        }
        if status.state.is_up() { Ok(()) } else { Err(unit_reason(&status)) }
    }

    /// Creates the unit. Replaces an existing one with other arguments.
    async fn spawn(&mut self, uid: Uid, arguments: Vec<String>) -> Result<UnitStatus, Failure> {
        let parameters = SpawnUnitRequest { arguments: arguments.clone(), ..SpawnUnitRequest::default() };
        let unit = self.unit(uid);
        let status = unit.ensure(parameters).await?;
        point("network.dhcp.spawned")?;
        self.asked.insert(uid, arguments);
        tracing::info!(network = %uid, unit = unit.name(), "created a DHCP server");
        Ok(status)
    }

    fn unit(&self, network: Uid) -> Unit {
        Unit::new(&self.client, TEMPLATE, network.simple())
    }

    /// Replaces a server with outdated data. After a signal, dnsmasq would forget the host but not its lease, and
    /// reject the next owner of the address until the lease expires. A new process knows neither. Guests with a lease
    /// continue to use it (`--dhcp-authoritative`).
    async fn replace(&mut self, uid: Uid, arguments: Vec<String>) -> Result<(), Failure> {
        self.unit(uid).remove().await?;
        self.asked.remove(&uid);
        point("network.dhcp.removed")?;
        self.spawn(uid, arguments).await?;
        self.outdated.remove(&uid);
        Ok(())
    }

    async fn end(&mut self, uid: Uid) -> Result<(), String> {
        self.unit(uid).remove().await.map_err(|failure| failure.to_string())?;
        self.asked.remove(&uid);
        self.outdated.remove(&uid);
        self.resolvers.forget(uid);
        point("network.dhcp.ended").map_err(|injected| injected.to_string())?;
        self.hosts.remove(uid).map_err(|error| sentence(&error))
    }

    /// Returns the DHCP units of the framework.
    async fn units(&self) -> Result<BTreeMap<Uid, UnitStatus>, Failure> {
        let reply = self.client.service("framework").deadline(FRAMEWORK_TIME_MAX).call::<ListUnits>(Empty {}).await?;
        let ours = reply.units.into_iter().filter(|unit| unit.status.template == TEMPLATE);
        Ok(ours.filter_map(|unit| Some((instance(&unit.name)?, unit.status))).collect())
    }
}

fn instance(unit: &str) -> Option<Uid> {
    unit.strip_prefix(TEMPLATE)?.strip_prefix('@')?.parse().ok()
}

fn unit_reason(status: &UnitStatus) -> String {
    let state = format!("{:?}", status.state).to_lowercase();
    if status.reason.is_empty() {
        format!("its unit is {state}")
    } else {
        format!("its unit is {state}: {}", status.reason)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unit_names_carry_the_network() {
        let uid = Uid::from_u128(7);
        assert_eq!(instance(&format!("dnsmasq@{}", uid.simple())), Some(uid));
        for other in ["dnsmasq", "dnsmasq@", "dnsmasq@lan", "qemu@00000000000000000000000000000007"] {
            assert_eq!(instance(other), None, "{other}");
        }
    }
}
