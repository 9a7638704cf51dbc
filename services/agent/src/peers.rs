//! Connections that other nodes have opened to this one: their number and class. Connections of removed nodes are
//! closed.

use std::{collections::BTreeMap, sync::Arc, time::Instant};

use acp_base::{Code, Failure, Mutex, Uid};
use acp_io_daemon::{Full, Permit, Quota};
use acp_io_node_link::{Class, Link};
use acp_wire_api::agent::LinkStatus;
use tokio_util::sync::CancellationToken;

use crate::{
    dial,
    limits::{
        BULKS_MAX, BULKS_PER_PEER_MAX, CONVERSATIONS_MAX, CONVERSATIONS_PER_PEER_MAX, JOINS_MAX, LINKS_MAX,
        LINKS_PER_PEER_MAX,
    },
};

/// All connected peers.
#[derive(Clone, Debug, Default)]
pub(crate) struct Peers {
    inner: Arc<Mutex<Inner>>,
    /// Open streams by peer.
    streams: Quota<Option<Uid>>,
}

#[derive(Debug, Default)]
struct Inner {
    number: u64,
    visits: BTreeMap<u64, PeerConnection>,
}

#[derive(Debug)]
struct PeerConnection {
    /// ID of the peer. `None` for new nodes.
    node: Option<Uid>,
    class: Class,
    since: Instant,
    over: CancellationToken,
    /// Reference that each open stream holds.
    streams: Arc<()>,
    /// For a reverse link: the link on which this node opens streams.
    reverse: Option<Link>,
}

/// Registration of a connection. It ends when this value is dropped.
#[derive(Debug)]
pub(crate) struct ConnectionGuard {
    peers: Peers,
    number: u64,
    /// Cancelled when the connection has to be closed.
    pub(crate) over: CancellationToken,
}

/// Registration of a stream. It ends when this value is dropped.
#[derive(Debug)]
pub(crate) struct StreamGuard {
    _permit: Permit<Option<Uid>>,
    _visit: Arc<()>,
}

fn full(text: String) -> Failure {
    Failure::new(Code::ResourceExhausted, text)
}

impl Peers {
    /// Registers a connection. If there are too many of its kind, the oldest is closed. Only bulk connections are
    /// rejected instead.
    pub(crate) fn enter(&self, node: Option<Uid>, class: Class) -> Result<ConnectionGuard, Failure> {
        let mut inner = self.inner.lock();
        if inner.visits.len() >= LINKS_MAX {
            return Err(full(format!(
                "{LINKS_MAX} connections from other nodes are open, which is the limit of this node"
            )));
        }
        if class == Class::Bulk {
            inner.admit_bulk(node)?;
        } else {
            inner.displace(node, class);
        }
        inner.number += 1;
        let (number, over) = (inner.number, CancellationToken::new());
        let (since, streams) = (Instant::now(), Arc::default());
        let visit = PeerConnection { node, class, since, over: over.clone(), streams, reverse: None };
        inner.visits.insert(number, visit);
        Ok(ConnectionGuard { peers: self.clone(), number, over })
    }

    /// Closes the connections of the removed nodes.
    pub(crate) fn cut(&self, is_removed: impl Fn(Uid) -> bool) {
        let inner = self.inner.lock();
        inner.visits.values().filter(|visit| visit.node.is_some_and(&is_removed)).for_each(|visit| visit.over.cancel());
    }

    /// Returns the reverse link of a node, on which this node can open streams.
    pub(crate) fn reverse(&self, node: Uid) -> Option<Link> {
        let inner = self.inner.lock();
        let mut links = inner.visits.values().rev().filter(|visit| visit.node == Some(node));
        links.find_map(|visit| visit.reverse.clone().filter(Link::is_open))
    }

    /// Returns all connections except those for joining and renewal.
    pub(crate) fn report(&self, name: impl Fn(Uid) -> String) -> Vec<LinkStatus> {
        let of = |visit: &PeerConnection| {
            let node = visit.node.filter(|_node| !matches!(visit.class, Class::Join | Class::Renewal))?;
            let conversations = visit.reverse.as_ref().map_or_else(|| visit.conversations(), Link::conversations);
            Some(LinkStatus {
                node,
                name: name(node),
                class: dial::word(visit.class).to_owned(),
                is_outbound: false,
                streams: u64::try_from(conversations).unwrap_or(u64::MAX),
                for_ms: crate::millis(visit.since.elapsed()),
            })
        };
        self.inner.lock().visits.values().filter_map(of).collect()
    }
}

impl PeerConnection {
    /// Returns the number of open streams.
    fn conversations(&self) -> usize {
        Arc::strong_count(&self.streams) - 1
    }
}

impl Inner {
    fn admit_bulk(&self, node: Option<Uid>) -> Result<(), Failure> {
        let bulks = || self.visits.values().filter(|visit| visit.class == Class::Bulk);
        if bulks().filter(|visit| visit.node == node).count() >= BULKS_PER_PEER_MAX {
            return Err(full(format!(
                "{BULKS_PER_PEER_MAX} bulk streams from this node are open, which is the limit for one node"
            )));
        }
        if bulks().count() >= BULKS_MAX {
            return Err(full(format!("{BULKS_MAX} bulk streams are open, which is the limit of this node")));
        }
        Ok(())
    }

    /// Closes the oldest connection of a kind if the limit is reached.
    fn displace(&self, node: Option<Uid>, class: Class) {
        let max = if class == Class::Join { JOINS_MAX } else { LINKS_PER_PEER_MAX };
        let is_open = |visit: &&PeerConnection| !visit.over.is_cancelled();
        let of_kind =
            || self.visits.values().filter(is_open).filter(|visit| visit.class == class && visit.node == node);
        if of_kind().count() >= max
            && let Some(oldest) = of_kind().next()
        {
            oldest.over.cancel();
        }
    }
}

impl ConnectionGuard {
    /// Registers a stream on this connection.
    pub(crate) fn register_stream(&self) -> Result<StreamGuard, Failure> {
        let visit =
            self.peers.inner.lock().visits.get(&self.number).map(|visit| (visit.node, Arc::clone(&visit.streams)));
        let (node, visit) = visit.unwrap_or_default();
        let permit = self.peers.streams.take(node, CONVERSATIONS_PER_PEER_MAX, CONVERSATIONS_MAX);
        let permit = permit.map_err(|reached| {
            full(match reached {
                Full::Owner(max) => {
                    format!("{max} connections from the calling node are open, which is the limit for one node")
                }
                Full::Total(max) => format!("{max} calls are open, which is the limit of this node"),
            })
        })?;
        Ok(StreamGuard { _permit: permit, _visit: visit })
    }

    /// Returns the number of open streams on this connection.
    pub(crate) fn conversations(&self) -> usize {
        self.peers.inner.lock().visits.get(&self.number).map_or(0, PeerConnection::conversations)
    }

    /// Allows this node to open streams to the peer over this link.
    pub(crate) fn offer(&self, link: Link) {
        if let Some(visit) = self.peers.inner.lock().visits.get_mut(&self.number) {
            visit.reverse = Some(link);
        }
    }
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        self.peers.inner.lock().visits.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exceeded_limits_are_reported_and_a_reconnecting_peer_is_accepted() {
        let peers = Peers::default();
        let node = |number| Some(Uid::from_u128(number));
        let calls: Vec<ConnectionGuard> =
            (0..=LINKS_PER_PEER_MAX).map(|_| peers.enter(node(1), Class::Calls).expect("the newest gets in")).collect();
        assert!(calls[0].over.is_cancelled() && !calls[1].over.is_cancelled(), "the oldest goes, and no other");
        let joins: Vec<ConnectionGuard> =
            (0..=JOINS_MAX).map(|_| peers.enter(None, Class::Join).expect("in")).collect();
        assert!(joins[0].over.is_cancelled() && !joins[1].over.is_cancelled());
        let bulks: Vec<ConnectionGuard> =
            (0..BULKS_PER_PEER_MAX).map(|_| peers.enter(node(1), Class::Bulk).expect("in")).collect();
        let refused = peers.enter(node(1), Class::Bulk).expect_err("too many");
        assert_eq!(refused.code, Code::ResourceExhausted);
        peers.enter(node(2), Class::Bulk).expect("another node");
        drop(bulks);
        peers.enter(node(1), Class::Bulk).expect("again");

        let seats: Vec<StreamGuard> =
            (0..CONVERSATIONS_PER_PEER_MAX).map(|_| calls[2].register_stream().expect("a seat")).collect();
        assert_eq!(calls[1].register_stream().expect_err("too many").code, Code::ResourceExhausted);
        joins[3].register_stream().expect("somebody else");
        drop(seats);
        calls[1].register_stream().expect("again");
        peers.cut(|node| node == Uid::from_u128(1));
        assert!(calls.iter().all(|place| place.over.is_cancelled()) && !joins[1].over.is_cancelled());
        drop((calls, joins));
        assert!(peers.inner.lock().visits.is_empty() && peers.streams.count() == 0);
    }
}
