//! Uplinks: connects the bridges of networks with links of the host, and releases links that no network uses any more.
//!
//! A card without addresses becomes a port of the network's bridge. A card with addresses, or a bond, first gets a bridge of the
//! host, which systemd-networkd owns. A pair of virtual links connects that, or any other bridge of the host, with the network's.
//!
//! This is a separate reconciler, because a change of the host is tested for some seconds, and taps must not wait for that.

mod link;
mod peers;

use std::{collections::BTreeMap, io, time::Duration};

use acp_base::{Code, Failure, Name, Uid, sentence};
use acp_core_network::{
    LinkKind, ObservedLink, UplinkDecision, bridge_link,
    host_links::{HOST_BRIDGE_PREFIX, Request},
    patch_links, turn,
};
use acp_io_daemon::{Context, Pace, Reconciler};
use acp_io_netlink::{Netlink, NetlinkError};
use acp_wire_api::network::SetLinkRequest;
use acp_wire_model::network::UplinkState;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::{config::Config, host_network::HostNetwork, observe::find};

/// Pause before a failed step is retried, or before the order of the nodes is checked again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// File with the [`Records`], and its format version.
const RECORDS: &str = "uplinks.json";
const VERSION: u64 = 1;

/// A network with an uplink, and the observed links. A change of any field triggers a reconcile.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DesiredUplink {
    /// Name of the network.
    pub(crate) name: Name,
    /// Version of its spec.
    pub(crate) version: u64,
    /// The link with its bond mode and MTU.
    pub(crate) request: SetLinkRequest,
    /// The link and the bridge, as they were last seen.
    pub(crate) seen: [Option<ObservedLink>; 2],
}

/// Networks with an uplink, or `None` until the specs are known.
pub(crate) type DesiredUplinks = Option<BTreeMap<Uid, DesiredUplink>>;

/// State of an uplink.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Report {
    /// Version of the spec that was applied.
    pub(crate) version: u64,
    pub(crate) state: UplinkState,
    /// Reason why it is not attached. Empty if it is.
    pub(crate) reason: String,
    /// Whether this service has done everything that it can.
    pub(crate) is_done: bool,
}

/// State of all uplinks, by network.
pub(crate) type Status = BTreeMap<Uid, Report>;

/// Reason why a link is not connected with its network.
enum Obstacle {
    /// The problem will be solved by time or by another node.
    Passing(String),
    /// The problem needs an operator.
    Lasting(String),
    /// The change of the host was rolled back.
    RolledBack(String),
}

impl From<NetlinkError> for Obstacle {
    fn from(error: NetlinkError) -> Self {
        Self::Passing(sentence(&error))
    }
}

impl From<Failure> for Obstacle {
    fn from(failure: Failure) -> Self {
        let is_lasting = failure.code == Code::FailedPrecondition;
        if is_lasting { Self::Lasting(failure.message) } else { Self::Passing(failure.message) }
    }
}

/// A link that is used for a network.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Record {
    /// The uplink as in the spec.
    link: String,
    /// Whether it has a bridge of the host. During a boot, it may look like a card without addresses.
    has_host_bridge: bool,
    /// Version of the spec whose change of the host was rolled back, and the reason. It is not tried again.
    rolled_back: Option<(u64, String)>,
}

/// State on disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Records {
    networks: BTreeMap<Uid, Record>,
    /// MAC addresses of cards by their names in specs. A reboot may change the name of a card.
    cards: BTreeMap<String, String>,
}

/// The reconciler.
#[derive(Debug)]
pub(crate) struct Uplinks {
    context: Context,
    netlink: Netlink,
    host: HostNetwork,
    reconciler: Reconciler,
    /// For each network, the node that was last waited for.
    awaited: BTreeMap<Uid, Name>,
    records: Records,
    wanted: watch::Receiver<DesiredUplinks>,
    status: watch::Sender<Status>,
}

impl Uplinks {
    pub(crate) fn new(
        config: &Config,
        context: &Context,
        (netlink, host): (Netlink, HostNetwork),
        wanted: watch::Receiver<DesiredUplinks>,
        status: watch::Sender<Status>,
    ) -> io::Result<Self> {
        let records = match acp_io_state_file::read(&context.paths.state.join(RECORDS), VERSION) {
            // The links of the host show everything that is needed to continue.
            Err(error @ acp_io_state_file::RecordError::Damaged { .. }) => {
                tracing::error!(%error, "cannot read the records of uplinks; starting new ones");
                None
            }
            records => records?,
        };
        let reconciler =
            context.reconciler("uplinks", Pace::every(config.reconcile_interval()).retry(RETRY_PAUSE, RETRY_PAUSE));
        Ok(Self {
            context: context.clone(),
            netlink,
            host,
            reconciler,
            awaited: BTreeMap::new(),
            records: records.unwrap_or_default(),
            wanted,
            status,
        })
    }

    /// Reconciles after each change and at regular intervals. Ends when the channel of the desired state is closed.
    pub(crate) async fn run(mut self) {
        while self.reconciler.due_for(&mut self.wanted).await {
            let wanted = self.wanted.borrow_and_update().clone();
            let is_settled = match wanted {
                Some(wanted) => self.release_unused(&wanted).await & self.attach_all(wanted).await,
                None => true,
            };
            self.reconciler.done(if is_settled { Ok(()) } else { Err("a link is not attached or released yet") });
        }
    }

    fn record(&mut self, change: impl FnOnce(&mut Records)) -> Result<(), Obstacle> {
        let mut records = self.records.clone();
        change(&mut records);
        if records != self.records {
            let written = acp_io_state_file::write(&self.context.paths.state.join(RECORDS), VERSION, &records);
            written.map_err(|error| Obstacle::Passing(format!("cannot record the uplink: {error}")))?;
            self.records = records;
        }
        Ok(())
    }

    /// Releases the links that no network uses any more. Returns whether none is left.
    async fn release_unused(&mut self, wanted: &BTreeMap<Uid, DesiredUplink>) -> bool {
        let mut is_settled = true;
        for (network, record) in self.records.networks.clone() {
            if wanted.get(&network).is_none_or(|wish| wish.request.link != record.link)
                && let Err(Obstacle::Passing(reason) | Obstacle::Lasting(reason) | Obstacle::RolledBack(reason)) =
                    self.release(network, &record).await
            {
                tracing::warn!(link = record.link, reason, "cannot release a link yet");
                is_settled = false;
            }
        }
        is_settled
    }

    async fn release(&mut self, network: Uid, record: &Record) -> Result<(), Obstacle> {
        self.disconnect(network, &record.link).await?;
        let is_shared = |(other, its): (&Uid, &Record)| *other != network && its.link == record.link;
        if record.has_host_bridge && !self.records.networks.iter().any(is_shared) {
            match self.host.run(&Request::RemoveBridge(record.link.clone())).await.map_err(Obstacle::from) {
                // The host works with the bridge, and the job has the reason.
                Ok(()) | Err(Obstacle::Lasting(_)) => {}
                Err(passing) => return Err(passing),
            }
        }
        self.record(|records| drop(records.networks.remove(&network)))
    }

    async fn attach_all(&mut self, wanted: BTreeMap<Uid, DesiredUplink>) -> bool {
        self.status
            .send_if_modified(|status| status.extract_if(.., |uid, _report| !wanted.contains_key(uid)).count() > 0);
        let mut is_settled = true;
        for (uid, wish) in wanted {
            let (state, reason, is_done) = match self.attach(uid, &wish).await {
                Ok(()) => (UplinkState::Attached, String::new(), true),
                Err(Obstacle::Passing(reason)) => (UplinkState::Waiting, reason, false),
                Err(Obstacle::Lasting(reason)) => (UplinkState::Waiting, reason, true),
                Err(Obstacle::RolledBack(reason)) => (UplinkState::RolledBack, reason, true),
            };
            is_settled &= is_done;
            let report = Report { version: wish.version, state, reason, is_done };
            self.status.send_if_modified(|status| status.insert(uid, report.clone()) != Some(report));
        }
        is_settled
    }

    async fn attach(&mut self, network: Uid, wish: &DesiredUplink) -> Result<(), Obstacle> {
        let name = &wish.request.link;
        let record = self
            .records
            .networks
            .get(&network)
            .cloned()
            .unwrap_or_else(|| Record { link: name.clone(), ..Record::default() });
        // Two links on one bridge would create a loop.
        if record.link != *name {
            return Err(Obstacle::Passing(format!("{} is being released", record.link)));
        } else if let Some((_version, reason)) =
            record.rolled_back.clone().filter(|(version, _reason)| *version == wish.version)
        {
            return Err(Obstacle::RolledBack(reason));
        }
        let bridge = find(&self.netlink, &bridge_link(network)).await?.filter(|link| link.bridge_of() == Some(network));
        let bridge = bridge.ok_or_else(|| Obstacle::Passing("the bridge is being created".to_owned()))?;
        let (card, top) = self.find_card(wish).await?;
        let is_small = |link: &ObservedLink| wish.request.mtu.is_some_and(|mtu| link.mtu < mtu.get());
        let is_ours = top.name.starts_with(HOST_BRIDGE_PREFIX) && top.index != card.index;
        let has_addresses = !card.addresses.is_empty() || !card.addresses6.is_empty();
        let needs_bridge =
            card.kind != LinkKind::Bridge && (record.has_host_bridge || has_addresses || name.contains('+'));
        if !is_ours && !needs_bridge && top.index != card.index && top.index != bridge.index {
            return Err(Obstacle::Lasting(format!("{name} is already a port of {}", top.name)));
        }
        let record = Record { has_host_bridge: record.has_host_bridge || is_ours, rolled_back: None, ..record };
        self.record(|records| drop(records.networks.insert(network, record)))?;
        if is_ours && is_small(&top) || !is_ours && needs_bridge {
            let mtu = wish.request.mtu.filter(|_| is_small(&card) || is_small(&top));
            self.change_host(network, wish, &Request::AddBridge(SetLinkRequest { mtu, ..wish.request.clone() }))
                .await?;
            return Err(Obstacle::Passing(format!("{name} is being connected")));
        }
        let port = if is_ours {
            self.patch(network, &top).await?
        } else if card.kind == LinkKind::Bridge {
            self.patch(network, &card).await?
        } else {
            card
        };
        if let Some(mtu) = wish.request.mtu.filter(|_| is_small(&port) && !patch_links(network).contains(&port.name)) {
            // The network reports a port whose MTU stays too small.
            drop(self.netlink.set_mtu(port.index, mtu.get()).await);
        }
        if port.master != Some(bridge.index) {
            self.netlink.set_master(port.index, bridge.index).await?;
        }
        if !port.up {
            self.netlink.set_up(port.index).await?;
        }
        Ok(())
    }

    /// Creates the bridge of the host, or raises its MTU, when it is the turn of this node.
    async fn change_host(&mut self, network: Uid, wish: &DesiredUplink, request: &Request) -> Result<(), Obstacle> {
        let change = self.host.plan(request).await?;
        if change.before == change.after {
            return Err(Obstacle::Lasting(format!(
                "systemd-networkd has not set up {} yet; see: networkctl status {0}",
                change.top
            )));
        }
        self.is_our_turn(network, wish).await?;
        let link = wish.request.link.clone();
        let had_bridge = self.records.networks.get(&network).is_some_and(|record| record.has_host_bridge);
        self.record(|records| {
            drop(
                records
                    .networks
                    .insert(network, Record { link: link.clone(), has_host_bridge: true, rolled_back: None }),
            )
        })?;
        match self.host.run(request).await.map_err(Obstacle::from) {
            Err(Obstacle::Lasting(reason)) => {
                let record =
                    Record { link, has_host_bridge: had_bridge, rolled_back: Some((wish.version, reason.clone())) };
                self.record(|records| drop(records.networks.insert(network, record)))?;
                Err(Obstacle::RolledBack(reason))
            }
            result => result,
        }
    }
    /// Checks that this node may take over its link now. If a node becomes silent while this one waits for it, it may
    /// have lost its connection by the same change. So this node waits until it is back or removed.
    async fn is_our_turn(&mut self, network: Uid, wish: &DesiredUplink) -> Result<(), Obstacle> {
        let name = &wish.request.link;
        let unknown =
            |failure| Obstacle::Passing(format!("cannot determine whether another node must go first: {failure}"));
        let mut peers = peers::peers(&self.context.client, network).await.map_err(unknown)?;
        let awaited = self.awaited.remove(&network);
        let silent = peers.iter_mut().find(|peer| Some(&peer.name) == awaited.as_ref() && !peer.is_there);
        let is_silent = silent.map(|peer| peer.is_there = true).is_some();
        match turn(&self.context.node(), wish.version, &peers) {
            UplinkDecision::Begin => Ok(()),
            UplinkDecision::Wait(node) => {
                let note = if is_silent && awaited.as_ref() == Some(&node) { ", which no longer responds" } else { "" };
                let reason = format!("{name} is waiting until node {node} has connected its link{note}");
                self.awaited.insert(network, node);
                Err(Obstacle::Passing(reason))
            }
            UplinkDecision::Leave(node) => {
                Err(Obstacle::Lasting(format!("{name} is not connected, because node {node} had to restore its link")))
            }
        }
    }
}
