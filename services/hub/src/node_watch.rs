//! Tracks what each watcher of the nodes has received, and computes the next changes.
//!
//! **Invariant**: if a watcher applies all events, it has the newest state. For each watcher, one state is stored and
//! no events.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use acp_base::{Failure, Uid};
use acp_core_membership::Filter;
use acp_wire_api::hub::{Directory, ListNodesReply, Liveness, NodeEvent, NodePresence, Verdict, WatchNodesReply};
use tokio::{sync::Mutex, time::Instant};

/// Time for which the leader's view is shared by all watchers of this hub. It is shorter than the interval of one
/// watcher.
const SHARED_MAX: Duration = Duration::from_millis(400);

/// Time without contact after which an online node is shown as offline. It is longer than a new leader needs to hear
/// from the other controllers which nodes are connected to them, and longer than a node needs to connect to another
/// controller.
pub(crate) const DOUBT: Duration = Duration::from_millis(1_500);

/// Returns the verdict on a member.
pub(crate) const fn verdict(parked: bool, online: bool) -> Verdict {
    match (parked, online) {
        (true, _) => Verdict::Parked,
        (false, true) => Verdict::Online,
        (false, false) => Verdict::Offline,
    }
}

/// The newest view of the nodes, shared by all watchers of this hub.
#[derive(Debug, Default)]
pub(crate) struct NodeView {
    seen: Mutex<Option<(Instant, Arc<ListNodesReply>)>>,
}

impl NodeView {
    /// Returns the shared view if it is new enough and not of an older directory. Otherwise replaces it by the result
    /// of `look`.
    pub(crate) async fn newest(
        &self,
        revision: u64,
        look: impl Future<Output = Result<ListNodesReply, Failure>> + Send,
    ) -> Result<Arc<ListNodesReply>, Failure> {
        let mut seen = self.seen.lock().await;
        let is_new =
            |(at, nodes): &(Instant, Arc<ListNodesReply>)| at.elapsed() < SHARED_MAX && nodes.revision >= revision;
        if let Some((_, nodes)) = seen.as_ref().filter(|seen| is_new(seen)) {
            return Ok(Arc::clone(nodes));
        }
        let nodes = Arc::new(look.await?);
        *seen = Some((Instant::now(), Arc::clone(&nodes)));
        Ok(nodes)
    }
}

/// Last list of nodes that a watcher has received. The changes are computed from it.
#[derive(Debug)]
pub(crate) struct NodeSnapshot {
    filter: Filter,
    /// Presence of all nodes, as the watcher has received it.
    held: BTreeMap<Uid, SentStatus>,
    /// Nodes that match the filter, or `None` before the first reply.
    nodes: Option<BTreeMap<Uid, NodePresence>>,
}

#[derive(Debug)]
struct SentStatus {
    online: bool,
    /// Time since which the node has no contact although it is shown as online.
    doubted: Option<Instant>,
    /// Last verdict of the leader.
    liveness: Option<Liveness>,
}

impl NodeSnapshot {
    /// Creates an empty list.
    pub(crate) const fn new(filter: Filter) -> Self {
        Self { filter, held: BTreeMap::new(), nodes: None }
    }

    /// Returns the next reply with the changes since the last one.
    pub(crate) fn next(&mut self, seen: &ListNodesReply, directory: &Directory, now: Instant) -> WatchNodesReply {
        let is_leaders = seen.age_ms == 0;
        let (mut held, mut nodes) = (std::mem::take(&mut self.held), BTreeMap::new());
        for node in &seen.nodes {
            let node = self.settle(node, held.remove(&node.node.uid), is_leaders, now);
            if self.filter.holds(&node, directory) {
                nodes.insert(node.node.uid, node);
            }
        }
        let events = NodeEvent::between(self.nodes.as_ref().unwrap_or(&BTreeMap::new()), &nodes);
        let current = self.nodes.replace(nodes).is_none();
        let (age_ms, degraded) = (seen.age_ms, seen.degraded.clone());
        WatchNodesReply { revision: seen.revision, current, events, age_ms, degraded }
    }

    /// Returns the node with the presence that the watcher sees. Only the leader's view can take a node offline,
    /// because other hubs know too little.
    fn settle(
        &mut self,
        node: &NodePresence,
        held: Option<SentStatus>,
        is_leaders: bool,
        now: Instant,
    ) -> NodePresence {
        let mut held = held.unwrap_or(SentStatus { online: node.online, doubted: None, liveness: None });
        if node.online {
            (held.online, held.doubted) = (true, None);
        } else if held.online && is_leaders {
            let doubted = *held.doubted.get_or_insert(now);
            held.online = now.duration_since(doubted) < DOUBT;
        }
        // While the presence is in doubt, the verdict stays too. So both change in one event, or neither changes.
        if is_leaders && held.online == node.online {
            held.liveness.clone_from(&node.liveness);
        }
        let (online, for_ms) = (held.online, node.for_ms.filter(|_| node.online == held.online));
        let liveness = held.liveness.clone();
        self.held.insert(node.node.uid, held);
        NodePresence { node: node.node.clone(), online, verdict: verdict(node.node.parked, online), liveness, for_ms }
    }
}

#[cfg(test)]
mod tests {
    use acp_wire_api::hub::{Cluster, Member, MemberLiveness, NodeChange, NodeFilter};

    use super::*;

    fn seen(online: &[bool], age_ms: u64) -> ListNodesReply {
        let nodes = (1..).zip(online).map(|(number, online)| NodePresence {
            node: Member {
                uid: Uid::from_u128(number),
                name: format!("n{number}").parse().expect("a name"),
                address: String::new(),
                fingerprint: String::new(),
                controller: number == 1,
                checkpoint_key: String::new(),
                parked: false,
                roles: Vec::new(),
                domain: None,
                joined_ms: 0,
            },
            online: *online,
            verdict: verdict(false, *online),
            liveness: None,
            for_ms: Some(5),
        });
        ListNodesReply { revision: 7, nodes: nodes.collect(), age_ms, degraded: String::new() }
    }

    fn directory() -> Directory {
        Directory {
            users: Default::default(),
            cluster: Cluster { uid: Uid::from_u128(9), name: "lab".parse().expect("a name") },
            revision: 7,
            authority: String::new(),
            nodes: Vec::new(),
            removed: Vec::new(),
            keys: Vec::new(),
            epoch: String::new(),
            roles: Vec::new(),
            delegations: Vec::new(),
        }
    }

    fn told(filter: NodeFilter) -> NodeSnapshot {
        NodeSnapshot::new(Filter::new(filter, &directory()).expect("it is one"))
    }

    fn changes(reply: &WatchNodesReply) -> Vec<(&str, NodeChange)> {
        reply.events.iter().map(|event| (event.node.node.name.as_str(), event.change)).collect()
    }

    #[test]
    fn a_watch_starts_with_all_nodes_and_continues_with_changes() {
        let (mut told, now) = (told(NodeFilter::default()), Instant::now());
        let first = told.next(&seen(&[true, false], 0), &directory(), now);
        assert_eq!(
            (first.current, changes(&first)),
            (true, vec![("n1", NodeChange::Added), ("n2", NodeChange::Added)])
        );
        assert_eq!(told.next(&seen(&[true, false], 0), &directory(), now).events, []);
        let reply = told.next(&seen(&[true, true, true], 0), &directory(), now);
        assert_eq!(
            (reply.current, changes(&reply)),
            (false, vec![("n2", NodeChange::Online), ("n3", NodeChange::Added)])
        );
        assert_eq!(
            changes(&told.next(&seen(&[true], 0), &directory(), now)),
            [("n2", NodeChange::Removed), ("n3", NodeChange::Removed)]
        );
    }

    #[test]
    fn a_verdict_is_not_told_before_the_node_is_offline() {
        let judged = |online, state| {
            let mut seen = seen(&[true, online], 0);
            seen.nodes[1].liveness = Some(Liveness { state, for_ms: 0, evidence: String::new() });
            seen
        };
        let (mut told, now) = (told(NodeFilter::default()), Instant::now());
        told.next(&judged(true, MemberLiveness::Online), &directory(), now);
        let gone = judged(false, MemberLiveness::Unmanaged);
        assert_eq!(told.next(&gone, &directory(), now).events, []);
        let reply = told.next(&gone, &directory(), now + DOUBT);
        assert_eq!(changes(&reply), [("n2", NodeChange::Offline)]);
        assert_eq!(reply.events[0].node.liveness, gone.nodes[1].liveness);
        let reply = told.next(&judged(false, MemberLiveness::Down), &directory(), now + DOUBT);
        assert_eq!(changes(&reply), [("n2", NodeChange::Changed)]);
    }

    #[test]
    fn a_silent_node_is_offline_after_a_while() {
        let (mut told, now) = (told(NodeFilter::default()), Instant::now());
        told.next(&seen(&[true, true], 0), &directory(), now);
        let gone = seen(&[true, false], 0);
        assert_eq!(told.next(&gone, &directory(), now).events, [], "it may be on its way to another controller");
        assert_eq!(told.next(&seen(&[true, true], 0), &directory(), now + DOUBT).events, [], "and is heard there");
        assert_eq!(told.next(&gone, &directory(), now + DOUBT).events, [], "the doubt begins anew");
        let others = seen(&[false, false], 3_000);
        assert_eq!(
            told.next(&others, &directory(), now + 9 * DOUBT).events,
            [],
            "a hub without a leader does not know"
        );
        let reply = told.next(&gone, &directory(), now + 2 * DOUBT);
        assert_eq!(changes(&reply), [("n2", NodeChange::Offline)]);
        assert_eq!((reply.events[0].node.verdict, reply.events[0].node.for_ms), (Verdict::Offline, Some(5)));
    }

    #[test]
    fn a_filtered_watch_adds_and_removes_changed_nodes() {
        let (mut told, now) = (told(NodeFilter { online: Some(true), ..NodeFilter::default() }), Instant::now());
        let first = told.next(&seen(&[true, false], 0), &directory(), now);
        assert_eq!(changes(&first), [("n1", NodeChange::Added)]);
        assert_eq!(changes(&told.next(&seen(&[true, true], 0), &directory(), now)), [("n2", NodeChange::Added)]);
        told.next(&seen(&[false, true], 0), &directory(), now);
        let reply = told.next(&seen(&[false, true], 0), &directory(), now + DOUBT);
        assert_eq!(changes(&reply), [("n1", NodeChange::Removed)]);
    }

    #[tokio::test]
    async fn watches_share_one_request_to_the_leader() {
        let node_view = NodeView::default();
        let (old, new) = (seen(&[true], 0), ListNodesReply { revision: 8, ..seen(&[true, true], 0) });
        let look = |reply: &ListNodesReply| std::future::ready(Ok(reply.clone()));
        assert_eq!(*node_view.newest(7, look(&old)).await.expect("seen"), old);
        assert_eq!(*node_view.newest(7, look(&new)).await.expect("seen"), old, "it is new enough");
        assert_eq!(*node_view.newest(8, look(&new)).await.expect("seen"), new);
        let failed = std::future::ready(Err(Failure::unavailable("nobody")));
        assert!(node_view.newest(9, failed).await.is_err());
    }
}
