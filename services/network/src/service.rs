//! The reconciler of networks: compares the specs with the actual state of the node and fixes the difference.
//!
//! A reconcile is triggered by a changed spec, an event from the kernel, a message from the DHCP reconciler, or a
//! timer. Only taps are created on request.

mod physical;
mod requests;
mod status;
mod switch_ports;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    time::Duration,
};

use acp_base::{Name, Uid, sentence};
use acp_core_network::{
    BRIDGE_FAMILY, DesiredState, NetworkInput, Plan, Problem, SystemInput, TABLE_FAMILY, bridge_document,
    dhcp::UplinkOptions, host_firewall::Traffic, nft_document, plan, switch_link,
};
use acp_io_daemon::{Context, Fatal, Health, Pace, Reconciler};
use acp_io_netlink::{Monitor, Netlink, NetlinkError};
use acp_io_rpc::{Mirror, Reporter};
use acp_wire_model::{
    Kind,
    network::NetworkSpec,
    system::{SystemState, SystemStatus},
    zone::{self, ZoneSpec},
};
use futures_util::FutureExt as _;
use tokio::{
    sync::{mpsc, watch},
    time::Instant,
};

use crate::{
    cables::Cables,
    config::Config,
    dhcp,
    effects::perform,
    faults::Faults,
    filter::{Filter, LastCheck},
    guests::Guests,
    handlers::OpenTap,
    host_network::{HostNetwork, monitor::HostMonitor},
    metrics,
    observe::{Observation, observe},
    overlay_paths::{self, OverlayNeed},
    protected_hosts::ProtectedHosts,
    report::{Reports, is_present},
    shared_addresses::SharedAddresses,
    snapshot::Snapshot,
    switch::{Switch, sockets::VhostSockets},
    uplinks::{self},
};

/// Maximum number of changes of objects that are read before other events get their turn.
const CHANGES_MAX: usize = 4_096;

/// Time for which triggers are collected. A starting system changes its links several times within milliseconds.
const GATHER: Duration = Duration::from_millis(20);

/// Pause before a failed step is retried.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Time for which the tap of a running system may be missing before this is reported. When QEMU ends, its tap
/// disappears, and the changed state arrives within a second.
const TAP_MISSED_AFTER: Duration = Duration::from_secs(2);

/// Sources of triggers.
#[derive(Debug)]
pub(crate) struct Inputs {
    pub(crate) monitor: Monitor,
    pub(crate) commands: mpsc::Receiver<OpenTap>,
    pub(crate) dhcp: watch::Receiver<dhcp::Status>,
    pub(crate) ways: watch::Receiver<overlay_paths::OverlayPaths>,
}

/// Destinations of changes and reports.
#[derive(Debug)]
pub(crate) struct Outputs {
    pub(crate) netlink: Netlink,
    pub(crate) wanted: watch::Sender<dhcp::DesiredDhcp>,
    pub(crate) uplinks: watch::Sender<uplinks::DesiredUplinks>,
    pub(crate) need: watch::Sender<OverlayNeed>,
    pub(crate) reporter: Reporter,
    pub(crate) snapshot: watch::Sender<Snapshot>,
    pub(crate) host: HostNetwork,
    pub(crate) monitor: HostMonitor,
}

/// The reconciler.
#[derive(Debug)]
pub(crate) struct Service {
    context: Context,
    interval: Duration,
    health: Health,
    objects: Mirror,
    netlink: Netlink,
    filter: Filter,
    filter_check: LastCheck,
    flows: crate::flows::Flows,
    forwarding: crate::forwarding::ForwardingRecord,
    /// Table that prevents guests from using the addresses of others.
    guard: Filter,
    /// Links that the table contains.
    guarded: BTreeSet<String>,
    /// Reason why the packet filter is not in its desired state. Guests may not be isolated then.
    unfiltered: Option<String>,
    /// Whether the kernel can track connections within bridges, or `None` if this is not known yet.
    tracks_bridges: Option<bool>,
    /// Guests behind firewalls on other nodes.
    guests: Guests,
    host: HostNetwork,
    monitor: HostMonitor,
    shared: SharedAddresses,
    /// Name servers in the configuration.
    name_servers: Option<Vec<Ipv4Addr>>,
    wanted: watch::Sender<dhcp::DesiredDhcp>,
    dhcp: dhcp::Status,
    uplinks_wanted: watch::Sender<uplinks::DesiredUplinks>,
    uplinks: watch::Receiver<uplinks::Status>,
    need: watch::Sender<OverlayNeed>,
    ways: overlay_paths::OverlayPaths,
    protected: watch::Receiver<ProtectedHosts>,
    reports: Reports,
    snapshot: watch::Sender<Snapshot>,
    schedule: Reconciler,
    /// Time at which the packet filter is checked and statistics are published again.
    next_round: Instant,
    cables: Cables,
    /// Last reported problems.
    problems: Vec<Problem>,
    /// Missing taps of running systems, with the time since which they are missing.
    missing: BTreeMap<String, Instant>,
    /// Systems that are being migrated to this node and already have taps. The rules for their guests apply before they
    /// run here.
    coming: BTreeMap<Uid, SystemInput>,
    switch: Switch,
    sockets: VhostSockets,
    /// The vhost-user interfaces of running guests, and whether each has its socket yet.
    vhost_links: BTreeMap<String, bool>,
}

impl Service {
    pub(crate) fn new(
        config: &Config,
        context: &Context,
        objects: Mirror,
        uplinks: watch::Receiver<uplinks::Status>,
        protected: watch::Receiver<ProtectedHosts>,
        outputs: Outputs,
    ) -> Self {
        let pace = Pace::every(config.reconcile_interval());
        Self {
            context: context.clone(),
            interval: config.reconcile_interval(),
            health: context.health.clone(),
            objects,
            netlink: outputs.netlink,
            filter: Filter::new(config.nft.clone(), TABLE_FAMILY),
            filter_check: LastCheck::default(),
            guard: Filter::new(config.nft.clone(), BRIDGE_FAMILY),
            guarded: BTreeSet::new(),
            flows: crate::flows::Flows::default(),
            forwarding: crate::forwarding::ForwardingRecord::open(&context.paths.state, config.router),
            unfiltered: None,
            tracks_bridges: None,
            guests: Guests::new(context.client.clone()),
            host: outputs.host,
            monitor: outputs.monitor,
            shared: SharedAddresses::start(context, config.reconcile_interval()),
            name_servers: config.name_servers.clone(),
            wanted: outputs.wanted,
            dhcp: dhcp::Status::default(),
            uplinks_wanted: outputs.uplinks,
            uplinks,
            cables: Cables::default(),
            need: outputs.need,
            ways: overlay_paths::OverlayPaths::default(),
            protected,
            reports: Reports::new(outputs.reporter),
            snapshot: outputs.snapshot,
            schedule: context.reconciler("networks", pace.gather(GATHER).retry(RETRY_PAUSE, RETRY_PAUSE)),
            next_round: Instant::now(),
            problems: Vec::new(),
            missing: BTreeMap::new(),
            coming: BTreeMap::new(),
            switch: Switch::start(context, config.reconcile_interval()),
            sockets: VhostSockets::new(&context.paths.state),
            vhost_links: BTreeMap::new(),
        }
    }

    /// Runs until the daemon is drained. All links remain, so guests are not affected.
    pub(crate) async fn run(mut self, mut inputs: Inputs, context: &Context) -> Result<(), Fatal> {
        let mut blocked = self.monitor.blocked.subscribe();
        loop {
            tokio::select! {
                () = context.drain.cancelled() => return Ok(()),
                _change = self.objects.next() => {
                    // A pass can take a second. With one change between two passes, the copy would fall ever further behind.
                    (0..CHANGES_MAX).map_while(|_| self.objects.next().now_or_never()).for_each(drop);
                    self.look_soon();
                }
                () = self.guests.changed() => self.look_soon(),
                is_open = inputs.monitor.changed() => {
                    if !is_open && context.drain.is_cancelled() {
                        return Ok(());
                    }
                    if !is_open {
                        return Err(Fatal::temporary("the kernel no longer reports changes of links"));
                    }
                    self.look_soon();
                }
                Ok(()) = inputs.dhcp.changed() => {
                    self.dhcp = inputs.dhcp.borrow_and_update().clone();
                    self.look_soon();
                }
                Ok(()) = inputs.ways.changed() => {
                    self.ways = inputs.ways.borrow_and_update().clone();
                    self.next_round = Instant::now();
                    self.look_soon();
                }
                Ok(()) = self.uplinks.changed() => self.look_soon(),
                Ok(()) = self.protected.changed() => self.look_soon(),
                Ok(()) = blocked.changed() => self.look_soon(),
                Ok(()) = self.shared.problems.changed() => self.look_soon(),
                Ok(()) = self.switch.reports.changed() => self.look_soon(),
                Some(command) = inputs.commands.recv() => self.answer(command).await,
                is_due = self.schedule.due() => match is_due {
                    true => self.reconcile().await,
                    false => return Ok(()),
                }
            }
        }
    }

    fn look_soon(&mut self) {
        self.schedule.trigger();
    }

    /// Reconciles once. Does nothing until the specs are known.
    async fn reconcile(&mut self) {
        let result = match self.desired() {
            None => Ok(()),
            Some(desired) => match self.pass(desired).await {
                Ok(true) => Ok(()),
                Ok(false) => Err("a step has failed: see `acpctl network list`".to_owned()),
                Err(error) => {
                    let reason = sentence(&error);
                    tracing::error!(reason, "cannot list the links of the node");
                    self.health.degrade(format!("cannot list the node's links: {reason}"));
                    Err(reason)
                }
            },
        };
        self.schedule.done(result);
        self.await_sockets();
    }

    /// Returns the desired state of this node, or `None` until all specs have been received.
    fn desired(&self) -> Option<DesiredState> {
        let objects = &self.objects;
        let is_incoming = |system: &&SystemInput| objects.get(system.uid).is_none();
        let coming = self.coming.values().filter(is_incoming).cloned();
        let systems: Vec<SystemInput> = objects.all().into_iter().chain(coming).collect();
        let domain = || objects.all::<ZoneSpec>().into_iter().find(|zone| zone.name.as_str() == zone::DEFAULT);
        let protected = self.protected.borrow();
        objects.is_whole().then(|| DesiredState {
            domain: domain().map(|zone| zone.spec.domain),
            has_ingress: objects.objects().any(|object| object.kind == Kind::Ingress),
            other_nodes: protected.nodes.values().cloned().collect(),
            storage_ports: protected.storage_ports.clone(),
            ..DesiredState::from_specs(&objects.all(), &self.networks(), &systems)
        })
    }

    /// Returns the name of this node in the specs.
    fn here(&self) -> Name {
        self.objects.here().cloned().unwrap_or_else(|| self.context.node())
    }

    /// Returns the networks with the uplinks of this node.
    fn networks(&self) -> Vec<NetworkInput> {
        let (here, mut networks) = (self.here(), self.objects.all::<NetworkSpec>());
        for NetworkInput { uid, spec, .. } in &mut networks {
            spec.uplink = if spec.is_on_switch() { Some(switch_link(*uid)) } else { spec.uplink_on(&here).cloned() };
        }
        networks
    }

    /// Compares and fixes once. Returns whether nothing is left that a retry could fix.
    async fn pass(&mut self, mut desired: DesiredState) -> Result<bool, NetlinkError> {
        metrics::reconciled();
        if self.tracks_bridges.is_none() && !desired.firewalls.is_empty() {
            self.tracks_bridges = self.guard.tracks_bridges().await;
        }
        desired.tracks_bridges = self.tracks_bridges.unwrap_or_default();
        self.guests.complete(&mut desired);
        let is_round = Instant::now() >= self.next_round;
        let mut seen = observe(&self.netlink, &desired, self.name_servers.as_ref()).await?;
        let has_tap =
            |system: &Uid| seen.observed.links.iter().any(|link| link.tap_of().is_some_and(|(of, _)| of == *system));
        self.vhost_links = self.sockets.sweep();
        let has_socket = |system: &Uid| {
            desired.taps.values().any(|tap| tap.system == *system && self.vhost_links.contains_key(&tap.link))
        };
        self.coming.retain(|uid, _system| self.objects.get(*uid).is_none() && (has_tap(uid) || has_socket(uid)));
        desired.note_node_addresses(&seen.observed);
        desired.own_forwarding = self.forwarding.update(&desired, &seen.observed);
        self.set_overlay_peers(&mut desired, &seen);
        let not_forwarded = desired.remove_unusable_forwards(&seen.observed);
        let desired = &desired;
        let mut plan = plan(desired, &seen.observed);
        plan.problems.extend(not_forwarded);
        plan.problems.extend(self.cables.problems(desired, &seen));
        plan.problems.extend(self.monitor.problems(desired, &seen.observed));
        let mut faults = Faults::of(&plan);
        self.perform(&plan, &mut faults).await;
        self.say(plan.problems);
        if !plan.steps.is_empty() {
            seen = observe(&self.netlink, desired, self.name_servers.as_ref()).await?;
        }
        let document = nft_document(desired, &seen.observed);
        let is_checked = is_round && self.filter_check.is_outdated();
        let filtered = self.filter.ensure(document, is_checked).await.map_err(|failure| failure.to_string());
        if let Err(reason) = &filtered {
            tracing::warn!(reason, "cannot set the nftables table");
            faults.without_filter(desired, reason);
        } else {
            self.flows.follow(desired).await;
        }
        crate::flows::route_loopback(desired, &seen.observed, filtered.is_ok());
        let filtered = filtered.and(self.keep_guard(desired, &seen, is_round, &mut faults).await);
        self.unfiltered = filtered.err();
        self.reports.firewalls(desired, self.unfiltered.as_deref());
        crate::rates::apply(desired, &seen.observed, &mut faults).await;
        self.miss_taps(desired, &seen, &mut faults);
        self.want_dhcp(desired, &faults, self.way_out(desired, &seen));
        self.want_uplinks(desired, &seen);
        self.want_ports(desired, &mut faults);
        self.want_shared_addresses(desired, &seen, &mut faults);
        let statuses = self.statuses(desired, &faults);
        self.reports.networks(&statuses, desired, &seen);
        if is_round {
            seen.refused = self.guard.refused();
            self.reports.stats(desired, &seen, &self.guard.take_senders());
            self.report_links(desired, &seen);
            self.next_round = Instant::now() + self.interval;
        }
        self.show(statuses);
        self.health.ok();
        Ok(!faults.can_pass)
    }

    /// Reports the links of the node.
    fn report_links(&mut self, desired: &DesiredState, seen: &Observation) {
        // Other nodes end the tunnel when they read that this node has no key. So nothing is reported before the key
        // was searched.
        let is_known = self.ways.ways.tunnel.is_some() || *self.need.borrow() < OverlayNeed::Tunnel;
        if let Some(node) = self.context.node_uid().filter(|_| is_known) {
            self.reports.node(node, desired, seen, self.ways.key.as_deref(), self.monitor.problem.borrow().as_ref());
        }
    }

    /// Sets the table that checks the frames of guests first.
    async fn keep_guard(
        &mut self,
        desired: &DesiredState,
        seen: &Observation,
        is_round: bool,
        faults: &mut Faults,
    ) -> Result<(), String> {
        let set = self
            .guard
            .ensure(bridge_document(desired, &seen.observed), is_round)
            .await
            .map_err(|failure| failure.to_string());
        match &set {
            Ok(()) => {
                let taps = desired.taps.values().filter(|tap| tap.needs_rules(&seen.observed));
                self.guarded = taps.map(|tap| tap.link.clone()).collect();
            }
            Err(reason) => {
                tracing::warn!(reason, "cannot prevent guests from using the addresses of others");
                faults.without_guard(desired, reason);
            }
        }
        set
    }

    /// Executes the steps in order. After a failure, the remaining steps for the same link are skipped.
    async fn perform(&self, plan: &Plan, faults: &mut Faults) {
        let mut failed = BTreeSet::new();
        for step in &plan.steps {
            if step.link().is_some_and(|link| failed.contains(link)) {
                continue;
            }
            match perform(&self.netlink, step).await {
                Ok(()) => tracing::info!(%step, "executed a step"),
                Err(error) => {
                    let reason = sentence(&error);
                    tracing::warn!(%step, reason, "a step has failed");
                    failed.extend(step.link());
                    faults.failed(step.network(), format!("cannot {step}: {reason}"));
                }
            }
            metrics::step(step.link().is_none_or(|link| !failed.contains(link)));
        }
    }

    /// Logs each new problem once.
    fn say(&mut self, problems: Vec<Problem>) {
        for problem in problems.iter().filter(|problem| !self.problems.contains(problem)) {
            tracing::warn!(network = %problem.network(), %problem, "a network does not match its spec");
        }
        self.problems = problems;
    }

    /// Reports deleted taps. A deleted tap cannot be returned to its QEMU process.
    fn miss_taps(&mut self, desired: &DesiredState, seen: &Observation, faults: &mut Faults) {
        let before = std::mem::take(&mut self.missing);
        let taps = desired.taps.values().filter(|tap| !tap.is_vhost_user && !self.vhost_links.contains_key(&tap.link));
        for tap in taps.filter(|tap| runs(&self.objects, tap.system) && !is_present(tap, seen)) {
            let since = before.get(&tap.link).copied().unwrap_or_else(Instant::now);
            if since.elapsed() >= TAP_MISSED_AFTER {
                faults.lost_tap(tap);
            }
            self.missing.insert(tap.link.clone(), since);
        }
    }

    /// If name servers for guests are configured, guests use those instead of this node.
    fn way_out(&self, desired: &DesiredState, seen: &Observation) -> UplinkOptions {
        let domain = desired.domain.clone().filter(|_domain| self.name_servers.is_none());
        let is_blocked = self.monitor.blocked.borrow().traffic.contains(&Traffic::Dns);
        let unheard = desired.networks.keys().copied().filter(|_| is_blocked).collect();
        UplinkOptions { domain, unheard, ..seen.observed.way_out() }
    }

    fn want_dhcp(&self, desired: &DesiredState, faults: &Faults, way_out: UplinkOptions) {
        let served = desired.networks.iter().filter(|(uid, network)| network.dhcp && !faults.blocked.contains(uid));
        let wanted = Some((served.map(|(uid, network)| (*uid, network.clone())).collect(), way_out));
        self.wanted.send_if_modified(|current| {
            let is_changed = *current != wanted;
            *current = wanted;
            is_changed
        });
    }

    /// Sets the addresses of the other nodes for overlays, as far as they are known.
    fn set_overlay_peers(&self, desired: &mut DesiredState, seen: &Observation) {
        let needs = desired.bridges.values().filter_map(|bridge| bridge.overlay.as_ref());
        let need =
            needs.map(|overlay| if overlay.encrypt { OverlayNeed::Tunnel } else { OverlayNeed::Addresses }).max();
        let has_mirror =
            self.objects.objects().any(|object| object.kind == Kind::Pool && object.spec["driver"] == "mirror");
        let need = if has_mirror { OverlayNeed::Tunnel } else { need.unwrap_or(OverlayNeed::Nothing) };
        self.need.send_if_modified(|known| std::mem::replace(known, need) != need);
        let nodes = self.objects.objects().filter(|object| object.kind == Kind::Node && !object.runtime.is_witness);
        let nodes = nodes.filter_map(|node| Some((node.name.parse().ok()?, node.uid))).collect();
        desired.lead_overlays(self.context.node_uid(), &nodes, &self.ways.ways, &seen.observed);
    }
}

/// Returns whether a system is reported as running.
fn runs(objects: &Mirror, system: Uid) -> bool {
    let status = objects.get(system).and_then(|system| system.status_as::<SystemStatus>());
    status.is_some_and(|status| matches!(status.state, SystemState::Running | SystemState::Paused))
}
