//! The members of the cluster: listed by the agent of a node, or by the control plane, which can also change them.

use std::{collections::BTreeMap, time::Duration};

use acp_base::{Code, Failure, Name, Uid};
use acp_io_rpc::{Replies, until};
use acp_wire_api::{
    Empty,
    agent::{AgentStatus, GetStatus, ListMembers, ListMembersReply},
    daemons::NOUNS,
    framework::ListUnits,
    hub::{
        ListNodes, ListNodesReply, MemberLiveness, NodeChange, NodeEvent, NodeFilter, NodePresence, WatchNodes,
        WatchNodesReply,
    },
};

use crate::{Connection, leave};

const AGENT: &str = "agent";
const HUB: &str = "hub";

/// Time limit for a node to list its units.
const UNITS_LIMIT: Duration = Duration::from_secs(2);
/// Time limit for the control plane to list offline nodes.
const PRESENCE_LIMIT: Duration = Duration::from_secs(2);
/// Time for which a node has no session while it connects to another controller, for example after it became a voter.
const RECONNECT_MAX: Duration = Duration::from_millis(1_500);
/// Time after which a node counts as offline although the leader has never seen it: an election and a reconnection.
const NEVER_SEEN_MIN_MS: u64 = 10_000;

/// Delay before a lost watch is opened again, or the nodes are listed again.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The members of the cluster.
#[derive(Clone, Copy, Debug)]
pub struct Nodes<'a> {
    connection: &'a Connection,
}

impl<'a> Nodes<'a> {
    pub(crate) const fn new(connection: &'a Connection) -> Self {
        Self { connection }
    }

    /// Lists the members, sorted by name. This also works while the control plane does not answer. A node without a
    /// cluster lists only itself.
    pub async fn members(self) -> Result<ListMembersReply, Failure> {
        self.connection.call::<ListMembers>(AGENT, Empty {}).await
    }

    /// Returns the status of the node's agent: its cluster, its certificate and its connections.
    pub async fn status(self) -> Result<AgentStatus, Failure> {
        self.connection.call::<GetStatus>(AGENT, Empty {}).await
    }

    /// Lists the members that match the filter, with their standing. The request goes to the control plane, whichever
    /// node is selected.
    ///
    /// # Errors
    /// `NotFound` for an unknown role, `InvalidArgument` for a service whose placement is unknown.
    pub async fn presence(self, filter: NodeFilter) -> Result<ListNodesReply, Failure> {
        self.connection.on(None).call::<ListNodes>(HUB, filter).await
    }

    /// Fails if a node is known to be offline, so that the caller does not wait for it. Succeeds if the control plane
    /// does not answer or has not seen the node since it started, for example while a new leader is elected: the call to
    /// the node itself will then show whether it is online.
    ///
    /// # Errors
    /// `FailedPrecondition` if the node is offline.
    pub async fn check_online(self, name: &Name) -> Result<(), Failure> {
        match self.offline().await.contains(name) {
            true => Err(Failure::precondition(format!(
                "node {name} is offline; to see which nodes are online: acpctl node list"
            ))),
            false => Ok(()),
        }
    }

    /// Returns the nodes that are known to be offline; none if the control plane does not answer. If a node has only just
    /// lost its session, waits up to 1.5 s for its next one.
    pub async fn offline(self) -> Vec<Name> {
        let look = || async move {
            let nodes = self.without_session().await;
            let mut absences = nodes.iter().filter_map(|node| node.for_ms.map(Duration::from_millis));
            let is_recent = absences.any(|absence| absence < RECONNECT_MAX);
            if is_recent { Err("a node has just lost its session") } else { Ok(nodes) }
        };
        let deadline = tokio::time::Instant::now() + RECONNECT_MAX;
        let nodes = match until(deadline, RETRY_PAUSE, "the next session of a node", look).await {
            Ok(nodes) => nodes,
            Err(_recent) => self.without_session().await,
        };
        nodes.into_iter().map(|node| node.node.name).collect()
    }

    async fn without_session(self) -> Vec<NodePresence> {
        let offline = NodeFilter { online: Some(false), ..NodeFilter::default() };
        let asked = self.connection.timeout(PRESENCE_LIMIT);
        let reply = match asked.nodes().presence(offline.clone()).await {
            // Without a quorum, the search for another controller can take all the time.
            Err(_silent) => async { asked.on(None).daemon(HUB)?.call::<ListNodes>(offline).await }.await,
            reply => reply,
        };
        let Ok(ListNodesReply { nodes, degraded, .. }) = reply else { return Vec::new() };
        let is_known = |node: &NodePresence| {
            let is_judged = node
                .liveness
                .as_ref()
                .is_some_and(|judged| judged.state == MemberLiveness::Down || judged.for_ms >= NEVER_SEEN_MIN_MS);
            node.for_ms.is_some() || is_judged || (node.node.controller && !degraded.is_empty())
        };
        nodes.into_iter().filter(is_known).collect()
    }

    /// Watches the members that match the filter: reports the current ones first, then each change.
    pub fn watch(self, filter: NodeFilter) -> NodesWatch {
        NodesWatch {
            connection: self.connection.clone(),
            filter,
            replies: None,
            known: BTreeMap::new(),
            degraded: String::new(),
            is_begun: false,
            is_lost: false,
        }
    }

    /// Removes the selected node, which has this name, from its cluster by a call to its own agent. With `force`, it
    /// leaves even if the control plane does not answer. The control plane then still lists the node.
    pub async fn leave(self, name: &Name, force: bool) -> Result<(), Failure> {
        let (there, here) = (self.connection.service(AGENT)?, self.connection.on(None).service(AGENT)?);
        leave(&there, &here, name, force).await
    }

    /// Checks that units exist. A role with an unknown unit would silently have no effect. In addition to the units of all
    /// nodes, a node can have units from its own configuration.
    ///
    /// # Errors
    /// `InvalidArgument` for a unit that no node knows.
    pub async fn check_units(self, units: &[Name]) -> Result<(), Failure> {
        let mut unknown: Vec<&Name> = units.iter().filter(|unit| !NOUNS.contains(&unit.as_str())).collect();
        if unknown.is_empty() {
            return Ok(());
        }
        for node in self.members().await?.nodes {
            let there = self.connection.on(Some(&node.name)).timeout(UNITS_LIMIT);
            if let Ok(reply) = there.call::<ListUnits>("framework", Empty {}).await {
                unknown.retain(|unit| reply.units.iter().all(|known| known.name != unit.as_str()));
            }
        }
        match unknown.first() {
            None => Ok(()),
            Some(unit) => Err(Failure::invalid(format!(
                "units: no reachable node has a unit {unit}; every node has {}",
                NOUNS.join(", ")
            ))),
        }
    }
}

/// Result of [`NodesWatch::next`].
#[derive(Clone, Debug, PartialEq)]
pub enum NodesNews {
    /// Changes of nodes. The first reply contains all current nodes as added, possibly none. A reply without events
    /// means that the control plane has become writable or read-only.
    Told(WatchNodesReply),
    /// The watch was lost and will be opened again. Changes in the meantime are reported then.
    Lost(Failure),
}

/// Watch of nodes. It continues with another controller if the current one fails.
#[derive(Debug)]
pub struct NodesWatch {
    connection: Connection,
    filter: NodeFilter,
    replies: Option<Replies<WatchNodes>>,
    /// Nodes as last reported.
    known: BTreeMap<Uid, NodePresence>,
    /// Reason, as last reported, for which the control plane accepts no changes; empty if it accepts them.
    degraded: String,
    is_begun: bool,
    is_lost: bool,
}

impl NodesWatch {
    /// Waits for the next changes.
    ///
    /// # Errors
    /// The watch cannot be opened, or the filter is invalid.
    pub async fn next(&mut self) -> Result<NodesNews, Failure> {
        loop {
            match self.try_next().await {
                Ok(reply) => {
                    let is_first = !std::mem::replace(&mut self.is_begun, true);
                    let is_other = std::mem::replace(&mut self.degraded, reply.degraded.clone()) != reply.degraded;
                    let reply = self.take(reply);
                    if is_first || is_other || !reply.events.is_empty() {
                        return Ok(NodesNews::Told(reply));
                    }
                }
                Err(failure) if self.is_begun && is_transient(&failure) => {
                    self.replies = None;
                    self.is_lost = true;
                    return Ok(NodesNews::Lost(failure));
                }
                Err(failure) => return Err(failure),
            }
        }
    }

    async fn try_next(&mut self) -> Result<WatchNodesReply, Failure> {
        if std::mem::take(&mut self.is_lost) {
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        let replies = match &mut self.replies {
            Some(replies) => replies,
            None => {
                let replies = self.connection.service(HUB)?.stream::<WatchNodes>(self.filter.clone()).await?;
                self.replies.insert(replies)
            }
        };
        replies.next().await.unwrap_or_else(|| Err(Failure::unavailable("the watch ended")))
    }

    /// Processes a reply. If it contains the complete list, only the differences from the known nodes are returned.
    fn take(&mut self, mut reply: WatchNodesReply) -> WatchNodesReply {
        let told = reply.events.iter().map(|event| (event.node.node.uid, event));
        if reply.current {
            let now = told.map(|(uid, event)| (uid, event.node.clone())).collect();
            reply.events = NodeEvent::between(&self.known, &now);
            self.known = now;
            return reply;
        }
        for (uid, event) in told {
            match event.change {
                NodeChange::Removed => drop(self.known.remove(&uid)),
                _ => drop(self.known.insert(uid, event.node.clone())),
            }
        }
        reply
    }
}

/// Returns whether a retry with the same or another controller may succeed.
fn is_transient(failure: &Failure) -> bool {
    matches!(failure.code, Code::Unavailable | Code::DeadlineExceeded)
}
