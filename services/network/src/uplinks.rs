//! Uplinks: attaches links of the node to the bridges of networks, and releases them when no network uses them any
//! more.
//!
//! This is a separate reconciler. A link with the node's own address is tested for some seconds after the change, and
//! taps must not wait for that. It receives the desired state from one watch channel and reports the actual state to
//! another. The configuration of the host is not changed: after a reboot, the link belongs to the host again and is
//! attached again.

mod bridge_port;
mod filters;
mod link;
mod name_service;
mod peers;
mod records;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::Path,
    time::Duration,
};

use acp_base::{Name, Uid, sentence};
use acp_core_network::{ObservedLink, UplinkDecision, bridge_link, turn};
use acp_io_daemon::{Context, Pace, Reconciler};
use acp_io_failpoint::point;
use acp_io_netlink::{Holdings, Netlink};
use acp_io_rpc::Client;
use acp_wire_model::network::{Bond, UplinkState};
use tokio::sync::watch;

use crate::{config::Config, error::StepError, observe::find};
use bridge_port::{BridgePort, return_routes};
use records::{Stage, UplinkRecord, UplinkRecords};

/// Pause before a failed step is retried, or before the order of the nodes is checked again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Prefix of the links of an LACP bond. The name of a link never contains a colon.
const LACP: &str = "lacp:";

/// Returns the identifier of an uplink in this module. For a bond, it includes the mode, which cannot be changed later.
pub(crate) fn uplink_id(uplink: &str, bond: Bond) -> String {
    let is_lacp = bond == Bond::Lacp && uplink.contains('+');
    format!("{}{uplink}", if is_lacp { LACP } else { "" })
}

/// A network with an uplink, and the observed links. A change of any field triggers a reconcile.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DesiredUplink {
    /// Name of the network.
    pub(crate) name: Name,
    /// Version of its spec.
    pub(crate) version: u64,
    /// Name of the link. Several links are joined by `+`, and start with [`LACP`] for that mode.
    pub(crate) link: String,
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

/// State of all uplinks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Status {
    /// State by network.
    pub(crate) reports: BTreeMap<Uid, Report>,
    /// Networks whose bridges may have addresses of the node, even if they no longer have an uplink.
    pub(crate) held: BTreeSet<Uid>,
}

/// Reason why a link is not a port of its bridge.
enum Obstacle {
    /// The problem will be solved by time or by another node.
    Passing(String),
    /// The problem needs an operator.
    Lasting(String),
    /// The link was attached and then released, because the node lost its connection.
    RolledBack(String),
}

impl From<StepError> for Obstacle {
    fn from(error: StepError) -> Self {
        Self::Passing(sentence(&error))
    }
}

impl From<acp_io_netlink::NetlinkError> for Obstacle {
    fn from(error: acp_io_netlink::NetlinkError) -> Self {
        Self::Passing(sentence(&error))
    }
}

impl From<io::Error> for Obstacle {
    fn from(error: io::Error) -> Self {
        Self::Passing(format!("cannot record the node's addresses: {error}"))
    }
}

/// The reconciler.
#[derive(Debug)]
pub(crate) struct Uplinks {
    context: Context,
    client: Client,
    netlink: Netlink,
    reconciler: Reconciler,
    nft: String,
    /// For each network, the node that was last waited for.
    awaited: BTreeMap<Uid, Name>,
    notes: UplinkRecords,
    wanted: watch::Receiver<DesiredUplinks>,
    status: watch::Sender<Status>,
}

impl Uplinks {
    pub(crate) fn new(
        config: &Config,
        context: &Context,
        netlink: Netlink,
        wanted: watch::Receiver<DesiredUplinks>,
        status: watch::Sender<Status>,
    ) -> io::Result<Self> {
        let notes = UplinkRecords::open(context.paths.state.join("uplinks"))?;
        status.send_replace(Status { reports: BTreeMap::new(), held: notes.held() });
        let pace = Pace::every(config.reconcile_interval());
        Ok(Self {
            context: context.clone(),
            client: context.client.clone(),
            netlink,
            reconciler: context.reconciler("uplinks", pace.retry(RETRY_PAUSE, RETRY_PAUSE)),
            nft: config.nft.clone(),
            awaited: BTreeMap::new(),
            notes,
            wanted,
            status,
        })
    }

    /// First completes or undoes the interrupted changes of an earlier run, even if the specs are not known yet. Then
    /// reconciles after each change and at regular intervals. Ends when the channel of the desired state is closed.
    pub(crate) async fn run(mut self) {
        while self.reconciler.due_for(&mut self.wanted).await {
            let wanted = self.wanted.borrow_and_update().clone();
            let are_back = self.go_back(wanted.as_ref()).await;
            let are_attached = self.attach_all(wanted.unwrap_or_default()).await;
            let waiting = "a link is not attached or released yet";
            self.reconciler.done(if are_back && are_attached { Ok(()) } else { Err(waiting) });
        }
    }

    /// Releases links that were being moved, and those that no network uses any more. Returns whether none is left.
    async fn go_back(&mut self, wanted: Option<&BTreeMap<Uid, DesiredUplink>>) -> bool {
        let is_named = |note: &UplinkRecord| {
            wanted.is_none_or(|all| all.get(&note.network).is_some_and(|wish| wish.link == note.link))
        };
        let mut is_settled = true;
        for note in self.notes.all().into_iter().filter(|note| note.stage == Stage::Moving || !is_named(note)) {
            match self.give_back(&note).await {
                Ok(()) => tracing::info!(link = note.link, network = %note.network, "released a link"),
                Err(Obstacle::Passing(reason) | Obstacle::Lasting(reason) | Obstacle::RolledBack(reason)) => {
                    tracing::warn!(link = note.link, reason, "cannot release a link yet");
                    is_settled = false;
                }
            }
        }
        is_settled
    }

    async fn give_back(&mut self, note: &UplinkRecord) -> Result<(), Obstacle> {
        let network = note.network;
        let link = self.wire(network, &note.link).await?;
        let bridge = find(&self.netlink, &bridge_link(network)).await?.filter(|link| link.is_bridge_of(network));
        match (link.filter(|_| !matches!(note.stage, Stage::RolledBack { .. })), bridge) {
            (Some(link), Some(bridge)) => {
                let on_bridge = self.netlink.holdings(bridge.index).await?;
                let holdings = if note.stage == Stage::Moving { note.holdings().with(on_bridge) } else { on_bridge };
                self.notes.put(network, &note.link, &holdings, Stage::Moving)?;
                point("network.uplink.return-noted").map_err(StepError::from)?;
                BridgePort { netlink: &self.netlink, link, bridge, network }.part(&holdings).await?;
            }
            // The bridge was deleted together with its addresses.
            (Some(link), None) => {
                self.netlink.add_addresses(link.index, &note.holdings()).await?;
                return_routes(&self.netlink, link.index, &note.holdings()).await?;
            }
            (None, _) => {}
        }
        self.unbond(network).await?;
        Ok(self.notes.forget(network)?)
    }

    async fn attach_all(&mut self, wanted: BTreeMap<Uid, DesiredUplink>) -> bool {
        self.say(|status| status.reports.retain(|uid, _| wanted.contains_key(uid)));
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
            self.say(|status| drop(status.reports.insert(uid, report)));
        }
        is_settled
    }

    fn say(&self, change: impl FnOnce(&mut Status)) {
        self.status.send_if_modified(|status| {
            let before = status.clone();
            change(status);
            status.held = self.notes.held();
            *status != before
        });
    }

    async fn attach(&mut self, network: Uid, wish: &DesiredUplink) -> Result<(), Obstacle> {
        let name = &wish.link;
        // The previous link must be released first, because two links on one bridge would create a loop.
        let is_left = |note: &UplinkRecord| note.stage == Stage::Moving || note.link != *name;
        if let Some(note) = self.notes.get(network).filter(|note| is_left(note)) {
            return Err(Obstacle::Passing(format!("{} is being released", note.link)));
        }
        let link = self.link(network, wish).await?;
        if let (Some(mac), true) = (link.mac, link.name == *name) {
            self.notes.remember_card(name, mac)?;
        }
        let bridge = find(&self.netlink, &bridge_link(network)).await?.filter(|link| link.bridge_of() == Some(network));
        let bridge = bridge.ok_or_else(|| Obstacle::Passing("the bridge is being created".to_owned()))?;
        let is_port = link.master == Some(bridge.index);
        if !is_port {
            self.is_free(&link).await?;
        }
        let found = self.netlink.holdings(link.index).await?;
        let note = self.notes.get(network).cloned();
        let wire = BridgePort { netlink: &self.netlink, link, bridge, network };
        match note.as_ref().map(|note| &note.stage) {
            Some(Stage::RolledBack { version, reason }) if *version == wish.version && !is_port => {
                return Err(Obstacle::RolledBack(reason.clone()));
            }
            // Either the host has added addresses to the link, or the link or its bridge was changed by another
            // program.
            Some(Stage::Attached) => {
                let on_bridge = self.netlink.holdings(wire.bridge.index).await?;
                let noted =
                    note.as_ref().map(UplinkRecord::holdings).filter(|_| found.is_empty() && on_bridge.is_empty());
                let moving = noted.unwrap_or(found);
                if !is_port || !moving.is_empty() {
                    wire.join(&moving).await?;
                }
                return Ok(self.notes.put(network, name, &moving.with(on_bridge), Stage::Attached)?);
            }
            _ => {}
        }
        let manager = address_manager(name, wire.link.index).filter(|_manager| !found.is_empty() && !is_port);
        if let Some(keeper) = manager {
            return Err(Obstacle::Lasting(format!("{name} carries {found}, {keeper}")));
        }
        // This also applies to a link without addresses: during a boot, the host may not have added them yet.
        if !is_port && let Some(reason) = name_service::obstacle(&wire.link).await {
            return Err(Obstacle::Lasting(format!("{name} was not changed, because {reason}")));
        }
        if found.is_empty() || is_port {
            self.notes.put(network, name, &found, Stage::Attached)?;
            return Ok(wire.join(&found).await?);
        }
        if self.netlink.shares_route(wire.link.index).await? {
            return Err(Obstacle::Lasting(format!(
                "{name} carries {found}, and belongs to a multipath route, which would be lost: change that route to a \
                 single path first"
            )));
        }
        let legacy = filters::naming_legacy(name, &wire.bridge.name).await;
        let legacy = legacy.map_err(|reason| Obstacle::Lasting(format!("{name} carries {found}, and {reason}")))?;
        if let Some(place) = filters::naming(&self.nft, name, &wire.bridge.name).await.or(legacy) {
            let bridge = &wire.bridge.name;
            return Err(Obstacle::Lasting(format!(
                "{name} carries {found}, and a rule of the packet filter names it ({place}): add the same rule for \
                 {bridge}, which will carry the node's traffic"
            )));
        }
        let BridgePort { link, bridge, .. } = wire;
        self.is_our_turn(network, wish).await?;
        self.take_over(network, wish, link, bridge, &found).await
    }

    /// Checks that the link is not used by anything else.
    async fn is_free(&self, link: &ObservedLink) -> Result<(), Obstacle> {
        let name = &link.name;
        let lasting = |reason: String| Err(Obstacle::Lasting(reason));
        if link.is_ours() || name == "lo" || link.mac.is_none() {
            return lasting(format!("{name} is not connected to a physical network: use a network card of the node"));
        }
        match link.master {
            None => Ok(()),
            Some(master) => {
                let links = self.netlink.links().await?;
                let master = links.into_iter().find(|link| link.index == master).map(|link| link.name);
                lasting(format!("{name} is already a port of {}", master.unwrap_or_default()))
            }
        }
    }

    /// Checks that this node may take over its link now. If a node becomes silent while this one waits for it, it may
    /// have lost its connection by the same change. So this node waits until it is back or removed.
    async fn is_our_turn(&mut self, network: Uid, wish: &DesiredUplink) -> Result<(), Obstacle> {
        let name = &wish.link;
        let unknown =
            |failure| Obstacle::Passing(format!("cannot determine whether another node must go first: {failure}"));
        let mut peers = peers::peers(&self.client, network).await.map_err(unknown)?;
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

    /// Takes over a link with the node's own addresses. Undoes this if a neighbour that answers now can no longer be
    /// reached, or if the host can no longer resolve names.
    async fn take_over(
        &mut self,
        network: Uid,
        wish: &DesiredUplink,
        link: ObservedLink,
        bridge: ObservedLink,
        holdings: &Holdings,
    ) -> Result<(), Obstacle> {
        let name = &wish.link;
        let wire = BridgePort { netlink: &self.netlink, link, bridge, network };
        let heard = wire.answering(holdings).await?;
        let resolvers = name_service::working().await;
        self.notes.put(network, name, holdings, Stage::Moving)?;
        self.say(|_status| ());
        tracing::info!(link = name, addresses = %holdings, neighbours = ?heard, "taking over a link");
        let tried = async {
            point("network.uplink.noted")?;
            wire.join(holdings).await?;
            Ok::<_, StepError>(wire.lost(&heard).await?)
        };
        let reason = match tried.await {
            Ok(lost) if lost.is_empty() => match name_service::lost(&resolvers).await {
                None => return Ok(self.notes.put(network, name, holdings, Stage::Attached)?),
                Some(resolver) => format!(
                    "{name} was restored: the host's resolver at {resolver} no longer reached its name servers; remove \
                     {name} from the configuration of the resolver, or create a bridge and use it as the uplink"
                ),
            },
            Ok(lost) => {
                let lost: Vec<_> = lost.iter().map(ToString::to_string).collect();
                format!("{name} was restored: {} did not answer through the bridge", lost.join(", "))
            }
            Err(error) => format!("{name} was restored: {}", sentence(&error)),
        };
        tracing::warn!(link = name, reason, "releasing a link again");
        if let Some(note) = self.notes.get(network).cloned() {
            self.give_back(&note).await?;
        }
        let stage = Stage::RolledBack { version: wish.version, reason: reason.clone() };
        self.notes.put(network, name, &Holdings::default(), stage)?;
        Err(Obstacle::RolledBack(reason))
    }
}

/// Returns whether dhcpcd manages all links, or this one.
fn is_dhcpcds(name: &str) -> bool {
    let files = std::fs::read_dir("/run/dhcpcd").into_iter().flatten().flatten();
    let names = files.filter_map(|file| file.file_name().into_string().ok());
    let is_of = |file: &str| file.strip_prefix(name).is_some_and(|rest| rest.starts_with(['.', '-']));
    names.filter(|file| file.ends_with("pid")).any(|file| file == "pid" || is_of(&file))
}

/// Returns which program of the host manages the addresses of a link and would lose them, and how to solve this.
fn address_manager(name: &str, link: u32) -> Option<&'static str> {
    let kept = |directory: &str| std::fs::read_to_string(Path::new(directory).join(link.to_string())).ok();
    if kept("/run/systemd/netif/leases").is_some() {
        return Some(
            "which systemd-networkd gets by DHCP: configure a fixed address there first, or create a bridge there and \
             use the bridge as the uplink",
        );
    }
    let is_managed = kept("/run/NetworkManager/devices").is_some_and(|text| text.contains("managed=true"));
    // It would restart every time its address is removed from the link.
    if is_dhcpcds(name) {
        return Some(
            "which dhcpcd manages: exclude the link from dhcpcd and configure a fixed address first, or create a \
             bridge and use the bridge as the uplink",
        );
    }
    is_managed.then_some(
        "which NetworkManager manages: exclude the link from NetworkManager and configure a fixed address first, or \
         create a bridge and use the bridge as the uplink",
    )
}
