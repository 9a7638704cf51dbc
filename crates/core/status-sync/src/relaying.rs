//! Forwarding by relays: data from other domains that are still to be sent to this node's own domain.
//!
//! All relays of a domain receive the same data. The first relay forwards immediately. The others wait, and forward
//! only what no relay before them has sent. So the loss of a relay only costs this delay, and no election is needed.
//!
//! **Invariant**: there is at most one pending entry for each origin, and data that another relay has sent to this
//! domain's group in the meantime are not sent again.

use std::{collections::BTreeMap, time::Duration};

use acp_base::{BootInstant, Uid};

use crate::{
    limits::{HAND_ON_DELAY, SPOKEN_FOR, STAND_BY_DELAY},
    ranges::{Range, Ranges},
    slot::{Origin, RollingHash},
    wire::Digest,
};

/// Pending data of one origin.
#[derive(Debug)]
pub(crate) struct PendingForward {
    at: BootInstant,
    pub(crate) ranges: Ranges,
    pub(crate) digest: Option<(BootInstant, Digest)>,
}

/// Position of an origin, as forwarded by another relay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct RelayedPosition(Origin, u64, RollingHash);

impl RelayedPosition {
    const fn of(digest: &Digest) -> Self {
        Self(digest.origin, digest.newest, digest.slots)
    }
}

/// Pending data of a relay.
#[derive(Debug, Default)]
pub(crate) struct RelayQueue {
    rank: Option<u8>,
    notes: BTreeMap<Uid, PendingForward>,
    spoken: BTreeMap<Uid, (BootInstant, RelayedPosition)>,
    wake_at: Option<BootInstant>,
}

impl RelayQueue {
    /// Sets how many relays come before this one. `None` if this node is not a relay.
    pub(crate) fn set_rank(&mut self, rank: Option<u8>) {
        if std::mem::replace(&mut self.rank, rank) != rank && rank.is_none() {
            *self = Self::default();
        }
    }

    pub(crate) const fn is_relay(&self) -> bool {
        self.rank.is_some()
    }

    pub(crate) const fn wake_at(&self) -> Option<BootInstant> {
        self.wake_at
    }

    pub(crate) fn forget(&mut self, node: Uid) {
        self.notes.remove(&node);
        self.spoken.remove(&node);
    }

    /// Queues sequences of an origin for forwarding.
    pub(crate) fn forward(&mut self, now: BootInstant, node: Uid, ranges: impl Iterator<Item = Range>) {
        let Some(note) = self.note(now, node) else { return };
        for range in ranges {
            // Other nodes notice the rest by the digest, and request it.
            if !note.ranges.insert(range) {
                return;
            }
        }
    }

    /// Queues the digest of an origin for forwarding.
    pub(crate) fn forward_digest(&mut self, now: BootInstant, digest: &Digest) {
        let stand = RelayedPosition::of(digest);
        let is_spoken = |(at, spoken): &(BootInstant, RelayedPosition)| *spoken == stand && now.since(*at) < SPOKEN_FOR;
        if self.spoken.get(&digest.origin.node).is_some_and(is_spoken) {
            return;
        }
        if let Some(note) = self.note(now, digest.origin.node) {
            note.digest = Some((now, digest.clone()));
        }
    }

    fn note(&mut self, now: BootInstant, node: Uid) -> Option<&mut PendingForward> {
        let at = now + wait(self.rank?);
        self.wake_at = Some(self.wake_at.map_or(at, |earlier| earlier.min(at)));
        Some(self.notes.entry(node).or_insert_with(|| PendingForward { at, ranges: Ranges::default(), digest: None }))
    }

    /// Removes sequences that another relay has forwarded.
    pub(crate) fn heard(&mut self, node: Uid, range: Range) {
        if let Some(note) = self.notes.get_mut(&node) {
            // If this would need too many ranges, they are forwarded twice.
            note.ranges.remove(range);
        }
    }

    /// Records that another relay has forwarded a digest.
    pub(crate) fn heard_digest(&mut self, now: BootInstant, digest: &Digest) {
        if self.rank.is_none() {
            return;
        }
        let stand = RelayedPosition::of(digest);
        self.spoken.insert(digest.origin.node, (now, stand));
        if let Some(note) = self.notes.get_mut(&digest.origin.node)
            && note.digest.as_ref().is_some_and(|(_, waits)| RelayedPosition::of(waits) == stand)
        {
            note.digest = None;
        }
    }

    /// Returns the data that are due.
    pub(crate) fn wake(&mut self, now: BootInstant) -> Vec<(Uid, PendingForward)> {
        let due: Vec<Uid> = self.notes.iter().filter(|(_, note)| note.at <= now).map(|(node, _)| *node).collect();
        let due = due.into_iter().filter_map(|node| Some((node, self.notes.remove(&node)?))).collect();
        self.wake_at = self.notes.values().map(|note| note.at).min();
        due
    }
}

fn wait(rank: u8) -> Duration {
    HAND_ON_DELAY + STAND_BY_DELAY * u32::from(rank)
}
