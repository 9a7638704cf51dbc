//! Keeps the systems of a share in a local pool on the node that has its files.
//!
//! **Invariant**: a system that has a share can always stay where it is, also if others have that share on another node.

use std::collections::BTreeSet;

use acp_base::Name;
use acp_wire_model::{Kind, entry::NodeVerdict};

use crate::{RejectReason, System, View};

/// The possible nodes for each local share of a system. An unused, empty share has none, and fits every node.
#[derive(Debug)]
pub(crate) struct ShareHomes<'a>(Vec<(&'a Name, BTreeSet<&'a Name>)>);

impl<'a> ShareHomes<'a> {
    pub(crate) fn of(view: &'a View, system: &'a System) -> Self {
        let homes = |share: &'a Name| {
            let files = view.thing(&(Kind::Share, share.clone()))?.local_files.as_ref()?;
            let has_it = |other: &&System| other.spec.shares.0.contains_key(share);
            let mut nodes: BTreeSet<&Name> = match view.system(&system.name).filter(has_it) {
                Some(own) => BTreeSet::from([&own.spec.node]),
                None => view.systems().filter(has_it).map(|user| &user.spec.node).collect(),
            };
            if view.is_failover {
                // A recovery restores the share on the new node of its first system.
                nodes.retain(|node| view.node(node).is_some_and(|node| node.standing == NodeVerdict::Online));
            } else if nodes.is_empty() {
                // Systems count first, because a node that has lost them keeps outdated files.
                nodes.extend(files.iter().filter(|node| view.node(node).is_some()));
            }
            Some((share, nodes))
        };
        Self(system.spec.shares.0.keys().filter_map(homes).collect())
    }

    pub(crate) fn obstacle(&self, node: &Name) -> Option<RejectReason> {
        self.0.iter().filter(|(_share, homes)| !homes.contains(node)).find_map(|(share, homes)| {
            Some(RejectReason::ShareElsewhere { share: (*share).clone(), home: (*homes.first()?).clone() })
        })
    }
}

/// Returns why a new or changed system would not see the files of one of its shares on the node in its spec.
pub fn share_obstacle(view: &View, system: &System) -> Option<RejectReason> {
    ShareHomes::of(view, system).obstacle(&system.spec.node)
}
