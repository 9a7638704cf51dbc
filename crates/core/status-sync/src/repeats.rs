//! Requested slots that have not been sent yet: slots of this node, and of other nodes that it has a copy of.
//!
//! **Invariant**: if several nodes request the same slots from the group, they are sent once, and to the group.

use std::{collections::BTreeMap, sync::Arc};

use acp_base::{BootInstant, Uid};

use crate::{
    limits::{ASKED_MAX, DATAGRAMS_PER_WAKE, PACE, REPEAT_DELAY, REPEAT_HOLD},
    pack::Frame,
    ranges::{Range, Ranges},
    wire::Item,
};

/// Receiver of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Recipient {
    /// All nodes that multicast reaches.
    Group,
    /// One node.
    Node(Uid),
}

/// Receiver and origin.
type RepeatKey = (Recipient, Uid);

/// Pending requests.
#[derive(Debug, Default)]
pub(crate) struct Repeats {
    asked: BTreeMap<RepeatKey, Ranges>,
    wake_at: Option<BootInstant>,
    /// Sequences that were recently sent to the group, by origin, with the time.
    held: BTreeMap<Uid, (BootInstant, Ranges)>,
}

impl Repeats {
    /// Adds a request for sequences of an origin. If there is no room, the receiver has to ask again.
    pub(crate) fn ask(&mut self, now: BootInstant, to: Recipient, of: Uid, ranges: impl Iterator<Item = Range>) {
        if self.asked.len() >= ASKED_MAX && !self.asked.contains_key(&(to, of)) {
            return;
        }
        let mut wanted = self.asked.remove(&(to, of)).unwrap_or_default();
        for range in ranges {
            // The receiver requests the rest again.
            if !wanted.insert(range) {
                break;
            }
        }
        if to == Recipient::Group {
            self.subtract_held(now, of, &mut wanted);
        }
        if !wanted.is_empty() {
            self.asked.insert((to, of), wanted);
            self.wake_at.get_or_insert(now + REPEAT_DELAY);
        }
    }

    fn subtract_held(&self, now: BootInstant, of: Uid, wanted: &mut Ranges) {
        let held = self.held.get(&of).filter(|(at, _)| now.since(*at) < REPEAT_HOLD);
        for range in held.into_iter().flat_map(|(_, ranges)| ranges.iter()) {
            if !wanted.remove(range) {
                return;
            }
        }
    }

    fn hold(&mut self, now: BootInstant, of: Uid, range: Range) {
        self.held.retain(|_, (at, _)| now.since(*at) < REPEAT_HOLD);
        let (_, ranges) = self.held.entry(of).or_insert_with(|| (now, Ranges::default()));
        if !ranges.insert(range) {
            *ranges = Ranges::default();
        }
    }

    pub(crate) const fn wake_at(&self) -> Option<BootInstant> {
        self.wake_at
    }

    /// Drops all requests for slots of a node, and all requests from it.
    pub(crate) fn forget(&mut self, node: Uid) {
        self.asked.retain(|(to, of), _| *to != Recipient::Node(node) && *of != node);
    }

    /// Returns the messages to send now. `source` returns the slots of an origin in a range.
    pub(crate) fn wake<'a, I: Iterator<Item = Item>>(
        &mut self,
        now: BootInstant,
        source: impl Fn(Uid, Range) -> Option<(Frame, I)> + 'a,
    ) -> Vec<(Recipient, Arc<[u8]>)> {
        let mut sent = Vec::new();
        while sent.len() < DATAGRAMS_PER_WAKE
            && let Some(((to, of), mut wanted)) = self.asked.pop_first()
        {
            let Some(range) = wanted.iter().next() else { continue };
            if let Some((frame, items)) = source(of, range) {
                let (made, left) = frame.deltas(range, items, DATAGRAMS_PER_WAKE - sent.len());
                sent.extend(made.into_iter().map(|bytes| (to, bytes)));
                let done = Range(range.0, left.map_or(range.1, |left| left.0 - 1));
                if to == Recipient::Group {
                    self.hold(now, of, done);
                }
                if wanted.remove(done) && !wanted.is_empty() {
                    self.asked.insert((to, of), wanted);
                }
            }
        }
        self.wake_at = (!self.asked.is_empty()).then(|| now + PACE);
        sent
    }
}

#[cfg(test)]
mod tests {
    use acp_base::EpochId;
    use acp_wire_model::{Kind, object::Facet};

    use super::*;
    use crate::wire::{Body, Header, ItemContent, Origin, SlotKey, decode};

    const NODE: Uid = Uid::from_u128(1);

    fn source(_: Uid, range: Range) -> Option<(Frame, std::vec::IntoIter<Item>)> {
        let header = Header { level: 1, epoch: EpochId { number: 1, id: NODE } };
        let origin = Origin { node: NODE, incarnation: 1 };
        let key = |n: u64| SlotKey {
            kind: Kind::Job,
            uid: Uid::from_u128(n.into()),
            reporter: "r".into(),
            facet: Facet::Status,
        };
        let items: Vec<Item> = (range.0..=range.1)
            .map(|n| Item { sequence: n, age_ms: 0, key: key(n), said: ItemContent::Gone })
            .collect();
        Some((Frame { header, origin, relayed: false, newest: 10_000, horizon: 0 }, items.into_iter()))
    }

    fn ranges(sent: &[(Recipient, Arc<[u8]>)]) -> Vec<(Recipient, u64, u64)> {
        let read = sent.iter().map(|(to, bytes)| (*to, decode(bytes).expect("our own").body));
        read.filter_map(|(to, body)| match body {
            Body::Delta(delta) => Some((to, delta.first, delta.last)),
            _ => None,
        })
        .collect()
    }

    #[test]
    fn duplicate_nacks_get_one_retransmission() {
        let (mut repeats, now) = (Repeats::default(), BootInstant::from_millis(1));
        for _ in 0..50 {
            repeats.ask(now, Recipient::Group, NODE, [Range(3, 4), Range(7, 7)].into_iter());
        }
        assert_eq!(repeats.wake_at(), Some(now + REPEAT_DELAY));
        let sent = repeats.wake(now + REPEAT_DELAY, source);
        assert_eq!(ranges(&sent), [(Recipient::Group, 3, 4), (Recipient::Group, 7, 7)]);
        repeats.ask(now + REPEAT_HOLD, Recipient::Group, NODE, [Range(3, 4)].into_iter());
        assert_eq!(repeats.wake_at(), None, "its NACK was on its way");
        repeats.ask(now + REPEAT_HOLD, Recipient::Node(NODE), NODE, [Range(3, 4)].into_iter());
        assert!(repeats.wake_at().is_some(), "who is not reached by the group has got nothing");
        repeats.ask(now + REPEAT_DELAY + REPEAT_HOLD, Recipient::Group, NODE, [Range(3, 4)].into_iter());
        assert_eq!(repeats.wake(now + REPEAT_HOLD * 2, source).len(), 2);
    }

    #[test]
    fn a_long_retransmission_is_paced() {
        let (mut repeats, mut now) = (Repeats::default(), BootInstant::from_millis(1));
        repeats.ask(now, Recipient::Node(NODE), NODE, [Range(1, 4_000)].into_iter());
        let (mut next, mut wakes) = (1, 0);
        while let Some(at) = repeats.wake_at() {
            now = at;
            let sent = repeats.wake(now, source);
            assert!(sent.len() <= DATAGRAMS_PER_WAKE);
            for (_, first, last) in ranges(&sent) {
                assert_eq!(first, next);
                next = last + 1;
            }
            wakes += 1;
        }
        assert_eq!(next, 4_001);
        assert!(wakes > 3, "{wakes}");
    }
}
