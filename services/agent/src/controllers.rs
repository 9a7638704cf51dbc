//! Selects the controller that this node uses: its own hub if it is a controller, otherwise the first one by a hash of
//! both ids, which spreads the nodes over the controllers. Controllers that have recently failed come last.
//!
//! **Invariant**: the order contains every controller in the directory, so the last working one is always found.

use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    time::Instant,
};

use acp_base::{Mutex, Uid};
use acp_wire_api::hub::{self, Directory};

use crate::limits::{ARRIVAL_MAX, SHUN};

/// Recent results of the controllers.
#[derive(Debug, Default)]
pub(crate) struct Controllers {
    /// Time until which each controller comes last. Only current controllers are stored.
    shunned: Mutex<BTreeMap<Uid, Instant>>,
    /// Controller of this node's session.
    heard: Mutex<Option<Uid>>,
}

impl Controllers {
    /// Returns the controllers of this directory in the order in which they are tried.
    pub(crate) fn order(&self, directory: &Directory, me: Uid) -> Vec<hub::Member> {
        let mut controllers: Vec<hub::Member> =
            directory.nodes.iter().filter(|node| node.controller).cloned().collect();
        let (mut shunned, now) = (self.shunned.lock(), Instant::now());
        shunned.retain(|uid, until| now < *until && controllers.iter().any(|node| node.uid == *uid));
        controllers.sort_by_cached_key(|node| {
            (shunned.contains_key(&node.uid), node.uid != me, distance(me, node.uid), node.uid)
        });
        controllers
    }

    /// Records that a controller has not answered or cannot make changes. For a while, others are tried first.
    pub(crate) fn failed(&self, uid: Uid) {
        self.shunned.lock().insert(uid, Instant::now() + SHUN);
    }

    /// Moves new controllers to the end for a while, because the log still has to arrive at their hubs.
    pub(crate) fn appointed(&self, before: &Directory, after: &Directory) {
        let was = |uid| before.nodes.iter().any(|node| node.uid == uid && node.controller);
        let new = after.nodes.iter().filter(|node| node.controller && !was(node.uid));
        self.shunned.lock().extend(new.map(|node| (node.uid, Instant::now() + ARRIVAL_MAX)));
    }

    /// Records that a controller has answered.
    pub(crate) fn answered(&self, uid: Uid) {
        self.shunned.lock().remove(&uid);
    }

    /// Sets the controller of this node's session.
    pub(crate) fn set_session_controller(&self, uid: Option<Uid>) {
        *self.heard.lock() = uid;
    }

    /// Returns whether this node's session is with this controller.
    pub(crate) fn is_heard(&self, uid: Uid) -> bool {
        *self.heard.lock() == Some(uid)
    }

    /// Returns whether a controller has recently failed.
    pub(crate) fn is_shunned(&self, uid: Uid) -> bool {
        self.shunned.lock().get(&uid).is_some_and(|until| Instant::now() < *until)
    }
}

/// Computes the hash for a node and a controller. Only this agent has to get the same value again.
fn distance(me: Uid, controller: Uid) -> u64 {
    let mut hasher = DefaultHasher::new();
    (me.as_u128(), controller.as_u128()).hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use acp_wire_api::hub::Cluster;

    use super::*;

    fn directory(nodes: u128, controllers: u128) -> Directory {
        let node = |number| hub::Member {
            uid: Uid::from_u128(number),
            name: format!("n{number}").parse().expect("a name"),
            address: String::new(),
            fingerprint: String::new(),
            controller: number <= controllers,
            checkpoint_key: String::new(),
            parked: false,
            roles: vec![],
            domain: None,
            joined_ms: 0,
        };
        Directory {
            users: Default::default(),
            cluster: Cluster { uid: Uid::from_u128(77), name: "c".parse().expect("a name") },
            revision: 1,
            authority: String::new(),
            nodes: (1..=nodes).map(node).collect(),
            removed: vec![],
            keys: vec![],
            epoch: String::new(),
            roles: vec![],
            delegations: Vec::new(),
        }
    }

    fn first(known: &Controllers, directory: &Directory, me: u128) -> Uid {
        known.order(directory, Uid::from_u128(me))[0].uid
    }

    #[test]
    fn controllers_use_their_own_hub_and_other_nodes_are_distributed() {
        let (known, directory) = (Controllers::default(), directory(200, 5));
        for me in 1..=5 {
            assert_eq!(first(&known, &directory, me), Uid::from_u128(me));
        }
        let mut nodes = BTreeMap::<Uid, usize>::new();
        for me in 6..=200 {
            let order = known.order(&directory, Uid::from_u128(me));
            assert_eq!(order.iter().map(|node| node.uid).collect::<BTreeSet<_>>().len(), 5, "each is in it");
            assert_eq!(order[0].uid, first(&known, &directory, me), "it is sticky");
            *nodes.entry(order[0].uid).or_default() += 1;
        }
        assert!(nodes.len() == 5 && nodes.values().all(|count| (20..=60).contains(count)), "{nodes:?}");
    }

    #[test]
    fn a_failed_controller_is_tried_last_until_it_returns() {
        let (known, directory) = (Controllers::default(), directory(9, 3));
        let preferred = first(&known, &directory, 9);
        known.failed(preferred);
        let order = known.order(&directory, Uid::from_u128(9));
        assert!(order.len() == 3 && order[2].uid == preferred && known.is_shunned(preferred), "{order:?}");
        known.answered(preferred);
        assert_eq!(first(&known, &directory, 9), preferred);
        // This also applies to the node's own hub.
        known.failed(Uid::from_u128(1));
        assert_ne!(first(&known, &directory, 1), Uid::from_u128(1));
    }

    #[test]
    fn a_new_controller_is_tried_last() {
        let (known, before, after) = (Controllers::default(), directory(9, 1), directory(9, 3));
        known.appointed(&before, &after);
        for me in 1..=9 {
            assert_eq!(first(&known, &after, me), Uid::from_u128(1), "node {me}");
        }
        known.answered(Uid::from_u128(2));
        assert_eq!(first(&known, &after, 2), Uid::from_u128(2), "its own hub has spoken");
    }
}
