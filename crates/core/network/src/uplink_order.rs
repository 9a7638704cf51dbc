//! Decides when a node may move an uplink that carries its own address to a bridge. The nodes do this one after
//! another, sorted by name, and stop as soon as one node had to revert the change. So a wrong setting disconnects one
//! node for ten seconds, instead of costing the cluster its quorum.

use acp_base::Name;
use acp_wire_model::network::{NetworkStatus, UplinkState};

/// Another node of the network, with its latest status.
#[derive(Clone, Debug, PartialEq)]
pub struct Peer {
    /// Name of the node.
    pub name: Name,
    /// Whether the node has reported recently. Others do not wait for unreachable nodes.
    pub is_there: bool,
    /// Status of the network on that node.
    pub status: Option<NetworkStatus>,
}

/// Decision about the uplink of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UplinkDecision {
    /// Move the uplink now.
    Begin,
    /// Wait for this node.
    Wait(Name),
    /// Do not move the uplink, because this node had to revert the change.
    Leave(Name),
}

/// Returns the decision for `node` and this version of the network's spec.
pub fn turn(node: &Name, version: u64, peers: &[Peer]) -> UplinkDecision {
    let others = || peers.iter().filter(|peer| peer.name != *node);
    let is_done = |status: &NetworkStatus| status.observed >= version;
    let put_back = |status: &NetworkStatus| is_done(status) && status.uplink == Some(UplinkState::RolledBack);
    if let Some(peer) = others().find(|peer| peer.status.as_ref().is_some_and(put_back)) {
        return UplinkDecision::Leave(peer.name.clone());
    }
    let mut before = others().filter(|peer| peer.name < *node && peer.is_there);
    match before.find(|peer| !peer.status.as_ref().is_some_and(is_done)) {
        Some(peer) => UplinkDecision::Wait(peer.name.clone()),
        None => UplinkDecision::Begin,
    }
}

#[cfg(test)]
mod tests {
    use acp_wire_model::network::NetworkState;

    use super::*;

    fn name(text: &str) -> Name {
        text.parse().expect("a name")
    }

    fn peer(node: &str, observed: u64, uplink: UplinkState) -> Peer {
        let status = NetworkStatus {
            state: NetworkState::Up,
            reason: String::new(),
            observed,
            link: String::new(),
            uplink: Some(uplink),
            taps: Vec::new(),
        };
        Peer { name: name(node), is_there: true, status: Some(status) }
    }

    #[test]
    fn a_node_begins_after_all_preceding_nodes_are_done() {
        let [n2, away] = [name("n2"), name("n0")];
        let before = |observed| peer("n1", observed, UplinkState::Attached);
        let silent = Peer { name: away, is_there: false, status: None };
        let after = peer("n3", 0, UplinkState::Waiting);
        assert_eq!(turn(&n2, 7, &[silent.clone(), before(6), after.clone()]), UplinkDecision::Wait(name("n1")));
        assert_eq!(turn(&n2, 7, &[silent.clone(), before(7), after.clone()]), UplinkDecision::Begin);
        assert_eq!(turn(&n2, 7, &[Peer { status: None, ..before(7) }]), UplinkDecision::Wait(name("n1")));
        assert_eq!(turn(&name("n1"), 7, &[silent, before(0), after]), UplinkDecision::Begin);
    }

    #[test]
    fn no_node_continues_after_a_rollback() {
        let back = peer("n1", 7, UplinkState::RolledBack);
        assert_eq!(turn(&name("n2"), 7, std::slice::from_ref(&back)), UplinkDecision::Leave(name("n1")));
        assert_eq!(
            turn(&name("n0"), 7, std::slice::from_ref(&back)),
            UplinkDecision::Leave(name("n1")),
            "it came late"
        );
        assert_eq!(turn(&name("n2"), 8, &[back]), UplinkDecision::Wait(name("n1")), "the spec is another one");
    }
}
