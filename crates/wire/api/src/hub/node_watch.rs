//! Lists and watches of nodes with filters.

use std::collections::BTreeMap;

use acp_base::{Name, Uid};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use super::{Liveness, Member, MemberLiveness, Verdict};

/// Filter for nodes. All given conditions must match. See [`ListNodes`](super::ListNodes) and
/// [`WatchNodes`](super::WatchNodes).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct NodeFilter {
    /// Whether they are online.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub online: Option<bool>,
    /// Whether they are controllers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub controller: Option<bool>,
    /// Whether they are parked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parked: Option<bool>,
    /// Name of an existing role that they have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<Name>,
    /// A unit that their roles include. It must be a service of ACP, or part of a role.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<Name>,
}

/// A member and its presence.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct NodePresence {
    /// The member.
    pub node: Member,
    /// Whether it has a session.
    pub online: bool,
    /// The same, or that it is parked.
    #[serde(default)]
    pub verdict: Verdict,
    /// Verdict of the leader with its reason; absent: the member is parked, or there is no leader with enough
    /// information.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub liveness: Option<Liveness>,
    /// Duration of this state in milliseconds; absent: it was not seen since the hub started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub for_ms: Option<u64>,
}

/// See [`WatchNodes`](super::WatchNodes).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct WatchNodesReply {
    /// Revision of the directory. It increases with every change of the members, but not when a node goes online or
    /// offline.
    pub revision: u64,
    /// Whether this is the first reply, which contains all matching nodes.
    #[serde(default)]
    pub current: bool,
    /// Changes in the order of the nodes' names. An empty list is sent at least every 2 seconds as a heartbeat.
    pub events: Vec<NodeEvent>,
    /// Age of the information about which members are online, in milliseconds; 0 from the leader.
    #[serde(default)]
    pub age_ms: u64,
    /// Why nothing can be changed at the moment; empty if changes are possible.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub degraded: String,
}

/// A change of one node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct NodeEvent {
    /// Type of the change.
    pub change: NodeChange,
    /// The current state of the node; for a removed one, its last state.
    pub node: NodePresence,
}

/// Type of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Type)]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum NodeChange {
    /// The node is new in the list: it has joined, or it matches the filter now.
    Added,
    /// The node has left the list.
    Removed,
    /// A controller hears the node again.
    Online,
    /// No controller hears the node any more.
    Offline,
    /// Its name, address, roles, role in the control plane, or verdict has changed.
    Changed,
}

impl NodeEvent {
    /// Returns the changes between two states, in the order of names. A longer duration of the same state is not a
    /// change.
    pub fn between(before: &BTreeMap<Uid, NodePresence>, now: &BTreeMap<Uid, NodePresence>) -> Vec<Self> {
        let told = |change, node: &NodePresence| Self { change, node: node.clone() };
        let went =
            before.iter().filter(|(uid, _)| !now.contains_key(uid)).map(|(_, node)| told(NodeChange::Removed, node));
        let mut events: Vec<Self> = went.collect();
        for (uid, node) in now {
            let changes = before.get(uid).map_or_else(|| vec![NodeChange::Added], |known| changes(known, node));
            events.extend(changes.into_iter().map(|change| told(change, node)));
        }
        events.sort_by(|a, b| (&a.node.node.name, a.change).cmp(&(&b.node.node.name, b.change)));
        events
    }
}

fn changes(before: &NodePresence, now: &NodePresence) -> Vec<NodeChange> {
    let presence = match (before.online, now.online) {
        (false, true) => Some(NodeChange::Online),
        (true, false) => Some(NodeChange::Offline),
        (true, true) | (false, false) => None,
    };
    let is_judged_anew = presence.is_none() && standing(before) != standing(now);
    let other = (before.node != now.node || is_judged_anew).then_some(NodeChange::Changed);
    presence.into_iter().chain(other).collect()
}

/// Returns the state to show. Without enough information, or in doubt whether a node is gone, it depends on its
/// presence alone.
fn standing(node: &NodePresence) -> MemberLiveness {
    match node.liveness.as_ref().map(|judged| judged.state) {
        None | Some(MemberLiveness::Online) if node.online => MemberLiveness::Online,
        None | Some(MemberLiveness::Online) => MemberLiveness::Unknown,
        Some(other) => other,
    }
}
