//! Other domains: origins in other domains, and data of this domain for them.

use std::sync::Arc;

use acp_base::{BootInstant, Uid};

use super::{Change, Replica};
use crate::{
    pack::Frame,
    random::Random,
    ranges::{Range, Ranges},
    slot::Origin,
    wire::{Digest, Header, Item, OriginPosition},
};

/// Position of an origin in this domain, for other domains.
#[derive(Debug)]
pub(crate) struct ExportPosition {
    pub(crate) origin: Origin,
    /// Sequences that were received here.
    pub(crate) received: Ranges,
    /// Newest sequence of a status slot.
    pub(crate) newest: u64,
    /// Latest digest of the origin, for other domains.
    pub(crate) digest: Option<Digest>,
}

impl Replica {
    /// Returns the domain of a node, if it is not this one.
    pub(crate) fn domain(&self, node: Uid) -> Option<&Arc<str>> {
        self.abroad.get(&node)
    }

    /// Sets the domain of a node. Its slots are deleted if it moves between this domain and another one, because
    /// measurements are only replicated within a domain.
    pub(crate) fn set_domain(&mut self, node: Uid, domain: Option<Arc<str>>) -> Vec<Change> {
        let is_abroad = domain.is_some();
        let before = match domain {
            Some(domain) => self.abroad.insert(node, domain),
            None => self.abroad.remove(&node),
        };
        if before.is_some() == is_abroad { Vec::new() } else { self.drop_origin(node) }
    }

    /// Returns the received sequences of all origins in another domain.
    pub(crate) fn known_of(&self, now: BootInstant, domain: &str) -> Vec<OriginPosition> {
        let of = |node: &Uid| self.domain(*node).is_some_and(|known| **known == *domain);
        self.origins.iter().filter(|(node, _)| of(node)).map(|(_, followed)| followed.known(now)).collect()
    }

    /// Returns the origins in this domain.
    pub(crate) fn home(&self) -> impl Iterator<Item = Uid> {
        self.origins.keys().copied().filter(|node| !self.abroad.contains_key(node))
    }

    /// Returns the known incarnation of a node, and its received sequences.
    pub(crate) fn received(&self, node: Uid) -> Option<(Origin, &Ranges)> {
        self.origins.get(&node).map(|followed| (followed.origin, followed.received()))
    }

    /// Returns the relay from which this node's slots were last received.
    pub(crate) fn via(&self, node: Uid) -> Option<Uid> {
        self.origins.get(&node)?.via
    }

    /// Records the relay that has reported this origin.
    pub(crate) fn heard_via(&mut self, origin: Origin, via: Option<Uid>) {
        if let Some(followed) = self.origins.get_mut(&origin.node).filter(|followed| followed.origin == origin) {
            followed.via = via;
        }
    }

    /// Schedules a correction if a relay has sent an old incarnation. The node must learn that a higher one is known.
    pub(crate) fn correct(&mut self, now: BootInstant, origin: Origin, random: &mut Random) {
        let is_stale =
            self.origins.get(&origin.node).is_some_and(|known| origin.incarnation < known.origin.incarnation);
        if is_stale {
            self.overtake(now, origin.node, random);
        }
    }

    /// Returns the position of an origin in this domain. `None` if values may be missing here for lack of room.
    pub(crate) fn export_position(&self, now: BootInstant, node: Uid) -> Option<ExportPosition> {
        let followed = self.origins.get(&node).filter(|followed| !followed.is_starved())?;
        let (newest, digest) = followed.abroad(now);
        Some(ExportPosition { origin: followed.origin, received: followed.received().clone(), newest, digest })
    }

    /// Returns the status slots with these sequences, for other domains.
    pub(crate) fn items_for_export(
        &self,
        now: BootInstant,
        header: Header,
        node: Uid,
        range: Range,
    ) -> Option<(Frame, impl Iterator<Item = Item>)> {
        Some(self.origins.get(&node)?.items_for_export(now, header, range))
    }
}
