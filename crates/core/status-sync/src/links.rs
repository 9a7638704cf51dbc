//! Links to relays of other domains, which receive the slots of this domain.
//!
//! Links have no queue. A link remembers which sequences were sent, and the next message is built when the link has
//! room for it. So even a slow link gets the newest values and needs no additional memory.
//!
//! **Invariant**: a sequence is sent over a link only once, unless its meaning has changed.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound::{Excluded, Unbounded},
};

use acp_base::Uid;

use crate::{
    limits::LINKS_MAX,
    ranges::{Range, Ranges},
    slot::Origin,
    wire::OriginPosition,
};

/// ID of a link, assigned by the driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LinkId(pub u64);

/// Sequences of one origin that were sent over a link.
#[derive(Debug)]
pub(crate) struct FollowerState {
    origin: Origin,
    pub(crate) ranges: Ranges,
    /// Whether the latest digest of the origin has not been sent over the link yet.
    pub(crate) owes_digest: bool,
}

#[derive(Debug, Default)]
struct Link {
    told: BTreeMap<Uid, FollowerState>,
    /// Origins that may have something to send.
    due: BTreeSet<Uid>,
    turn: Option<Uid>,
}

/// All links.
#[derive(Debug, Default)]
pub(crate) struct Links(BTreeMap<LinkId, Link>);

impl Links {
    /// Adds a link to a relay that already has the sequences in `known`. All `origins` become due. Returns false if
    /// there are too many links.
    pub(crate) fn open(&mut self, id: LinkId, known: &[OriginPosition], origins: impl Iterator<Item = Uid>) -> bool {
        if self.0.len() >= LINKS_MAX {
            return false;
        }
        let told = |known: &OriginPosition| {
            let ranges = Ranges::up_to(known.contiguous);
            (known.origin.node, FollowerState { origin: known.origin, ranges, owes_digest: true })
        };
        let link = Link { told: known.iter().map(told).collect(), due: origins.collect(), turn: None };
        self.0.insert(id, link);
        true
    }

    pub(crate) fn close(&mut self, id: LinkId) {
        self.0.remove(&id);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Marks an origin as due, because it has new slots.
    pub(crate) fn touch(&mut self, node: Uid) {
        for link in self.0.values_mut() {
            link.due.insert(node);
        }
    }

    /// Marks the digest of an origin as due.
    pub(crate) fn owe_digest(&mut self, node: Uid) {
        for link in self.0.values_mut() {
            link.due.insert(node);
            if let Some(told) = link.told.get_mut(&node) {
                told.owes_digest = true;
            }
        }
    }

    /// Marks a sequence as not sent, because it now refers to a different slot or value.
    pub(crate) fn mark_unsent(&mut self, node: Uid, sequence: u64) {
        for told in self.0.values_mut().filter_map(|link| link.told.get_mut(&node)) {
            // If this would need too many ranges, everything from this sequence on is sent again.
            if told.ranges.contains(sequence) && !told.ranges.remove(Range(sequence, sequence)) {
                told.ranges = Ranges::up_to(sequence - 1).and(&told.ranges);
            }
        }
    }

    pub(crate) fn forget(&mut self, node: Uid) {
        for link in self.0.values_mut() {
            link.told.remove(&node);
            link.due.remove(&node);
        }
    }

    /// Returns the next due origin of a link.
    pub(crate) fn next(&mut self, id: LinkId) -> Option<Uid> {
        let link = self.0.get_mut(&id)?;
        let after = link.turn.and_then(|turn| link.due.range((Excluded(turn), Unbounded)).next());
        let next = *after.or_else(|| link.due.first())?;
        link.turn = Some(next);
        Some(next)
    }

    pub(crate) fn has_next(&self, id: LinkId) -> bool {
        self.0.get(&id).is_some_and(|link| !link.due.is_empty())
    }

    /// Marks an origin as completely sent.
    pub(crate) fn done(&mut self, id: LinkId, node: Uid) {
        if let Some(link) = self.0.get_mut(&id) {
            link.due.remove(&node);
        }
    }

    /// Returns the sequences of this origin that were sent over a link.
    pub(crate) fn told(&mut self, id: LinkId, origin: Origin) -> Option<&mut FollowerState> {
        let told = &mut self.0.get_mut(&id)?.told;
        let new = || FollowerState { origin, ranges: Ranges::default(), owes_digest: true };
        if told.get(&origin.node).is_some_and(|told| told.origin != origin) {
            told.remove(&origin.node);
        }
        Some(told.entry(origin.node).or_insert_with(new))
    }
}
