//! Counts the sessions of nodes.

use acp_base::Uid;

use super::Hub;

/// Registration of a node with a session.
pub(super) struct Presence(Hub, Uid);

impl Presence {
    pub(super) fn of(hub: &Hub, node: Uid) -> Self {
        *hub.1.watching.lock().entry(node).or_default() += 1;
        Self(hub.clone(), node)
    }
}

impl Drop for Presence {
    fn drop(&mut self) {
        let mut watching = self.0.1.watching.lock();
        *watching.entry(self.1).or_default() -= 1;
    }
}
