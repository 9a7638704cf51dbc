//! Replication between domains.
//!
//! A relay that needs the slots of another domain opens a link to one of its nodes. Over the link, it gets the slots of
//! the origins in that domain only. So nothing circulates, whatever the number of domains, and each change is sent once
//! for each relay.

use std::sync::Arc;

use acp_base::{BootInstant, Uid};

use super::{Effect, ReceiveError, Sync};
use crate::{
    limits::{ANSWER_MAX, DIGESTS_MAX, MTU_BYTES},
    links::LinkId,
    pack::PackedMessages,
    ranges::{Range, Ranges},
    repeats::Recipient,
    replica::ExportPosition,
    wire::{Body, Delta, Digest, FEATURE_LEVEL, Header, Message, Nack, OriginPosition, encode},
};

impl Sync {
    /// Sets the domain of another node; `None` for the domain of this node. Slots that were received by the old route
    /// are deleted.
    pub fn set_domain(&mut self, now: BootInstant, node: Uid, domain: Option<Arc<str>>) {
        if domain.is_some() {
            self.unicast.remove(&node);
            self.links.forget(node);
        } else {
            self.relaying.forget(node);
        }
        let changes = self.replica.set_domain(node, domain);
        self.say_all(now, changes);
    }

    /// Sets whether this node is a relay, which forwards slots from other domains to its own, and how many relays come
    /// before it.
    pub fn set_relay(&mut self, rank: Option<u8>) {
        self.relaying.set_rank(rank);
    }

    /// Sets whether this node has a link to a relay of another domain.
    pub fn set_linked(&mut self, domain: Arc<str>, is_linked: bool) {
        if is_linked {
            self.linked.insert(domain);
        } else {
            self.linked.remove(&domain);
        }
    }

    /// Returns the received sequences of all origins in a domain. A new link does not need to send them.
    pub fn known_of(&self, now: BootInstant, domain: &str) -> Vec<OriginPosition> {
        self.replica.known_of(now, domain)
    }

    /// Opens a link for a relay of another domain that already has the sequences in `known`. Returns false if there are
    /// too many links.
    pub fn open_link(&mut self, id: LinkId, known: &[OriginPosition]) -> bool {
        let origins = self.replica.home().chain([self.origin().node]);
        self.links.open(id, known, origins)
    }

    /// Closes a link.
    pub fn close_link(&mut self, id: LinkId) {
        self.links.close(id);
    }

    /// Whether there may be something to send over a link.
    pub fn has_for(&self, id: LinkId) -> bool {
        self.links.has_next(id)
    }

    /// Returns the next message for a link. The driver calls it whenever the link has room, until it returns `None`.
    pub fn next_for(&mut self, now: BootInstant, id: LinkId) -> Option<Arc<[u8]>> {
        while let Some(node) = self.links.next(id) {
            match self.next_link_message(now, id, node) {
                Some(bytes) => return Some(bytes),
                None => self.links.done(id, node),
            }
        }
        None
    }

    fn next_link_message(&mut self, now: BootInstant, id: LinkId, node: Uid) -> Option<Arc<[u8]>> {
        let stance = self.export_position(now, node)?;
        let told = self.links.told(id, stance.origin)?;
        let piece = stance.received.first_without(&told.ranges).filter(|piece| piece.0 <= stance.newest);
        if let Some(mut piece) = piece {
            piece.1 = piece.1.min(stance.newest);
            let (made, left) = self.pack_for_export(now, node, piece, 1)?;
            piece.1 = left.map_or(piece.1, |left| left.0 - 1);
            let told = self.links.told(id, stance.origin)?;
            if !told.ranges.insert(piece) {
                self.links.done(id, node);
            }
            return made.into_iter().next();
        }
        // If sequences are missing here, the receiver would request them in vain.
        let digest = stance.digest.filter(|digest| stance.received.contiguous() >= digest.newest)?;
        std::mem::take(&mut told.owes_digest).then(|| self.encode_digests(vec![digest]))
    }

    /// Returns the position of this node, or of another node in its domain, for other domains.
    fn export_position(&mut self, now: BootInstant, node: Uid) -> Option<ExportPosition> {
        if node != self.origin().node {
            return self.replica.export_position(now, node).filter(|_| self.replica.domain(node).is_none());
        }
        let received = Ranges::up_to(self.publisher.newest());
        let digest = self.publisher.digest(now).abroad();
        Some(ExportPosition { origin: self.origin(), received, newest: self.publisher.status().newest, digest })
    }

    fn pack_for_export(&self, now: BootInstant, node: Uid, range: Range, most: usize) -> Option<PackedMessages> {
        if node == self.origin().node {
            let (frame, items) = self.publisher.abroad(now, self.header(), range);
            return Some(frame.deltas(range, items, most));
        }
        let (frame, items) = self.replica.items_for_export(now, self.header(), node, range)?;
        Some(frame.deltas(range, items, most))
    }

    /// Answers a request of a relay in another domain.
    ///
    /// # Errors
    /// If the message is rejected. This is also counted.
    pub fn answer(&mut self, now: BootInstant, bytes: &[u8]) -> Result<Vec<Arc<[u8]>>, ReceiveError> {
        let taken = self.decode_link_request(bytes).map(|body| match body {
            Body::Nack(nack) if nack.ranges.is_empty() => {
                let changes = self.replica.learn_of(nack.origin);
                self.say_all(now, changes);
                Vec::new()
            }
            Body::Nack(nack) => self.answer_nack(now, &nack),
            Body::Fetch(fetch) => self.parts(&fetch).into_iter().map(|part| self.encode(Body::Part(part))).collect(),
            _ => Vec::new(),
        });
        taken.inspect_err(|refused| self.counters.refuse(refused))
    }

    fn answer_nack(&mut self, now: BootInstant, nack: &Nack) -> Vec<Arc<[u8]>> {
        let node = nack.origin.node;
        let Some(stance) = self.export_position(now, node).filter(|stance| stance.origin == nack.origin) else {
            return Vec::new();
        };
        let wanted = asked(nack).and(&stance.received);
        let mut made = Vec::new();
        for range in wanted.iter().filter(|range| range.0 <= stance.newest) {
            let range = Range(range.0, range.1.min(stance.newest));
            made.extend(
                self.pack_for_export(now, node, range, ANSWER_MAX - made.len()).into_iter().flat_map(|made| made.0),
            );
            if made.len() >= ANSWER_MAX {
                break;
            }
        }
        made
    }

    fn decode_link_request(&self, bytes: &[u8]) -> Result<Body, ReceiveError> {
        let body = self.decode(bytes)?;
        let node = match &body {
            Body::Nack(nack) => nack.origin.node,
            Body::Fetch(fetch) => fetch.origin.node,
            _ => return Err(ReceiveError::Astray(self.origin().node)),
        };
        if self.replica.domain(node).is_some() { Err(ReceiveError::Astray(node)) } else { Ok(body) }
    }

    /// Processes a message from a relay of another domain.
    ///
    /// # Errors
    /// If the message is rejected. This is also counted.
    pub fn receive_from(&mut self, now: BootInstant, domain: &str, bytes: &[u8]) -> Result<(), ReceiveError> {
        let read = self.decode_link_reply(domain, bytes);
        let taken = read.map(|body| match body {
            Body::Delta(delta) => self.apply_link_delta(now, delta),
            Body::Digests(digests) => self.take_digests(now, None, &digests),
            Body::Part(part) => self.take_part(now, &part),
            _ => {}
        });
        taken.inspect_err(|refused| self.counters.refuse(refused))
    }

    fn decode_link_reply(&self, domain: &str, bytes: &[u8]) -> Result<Body, ReceiveError> {
        let is_of = |node: Uid| self.replica.domain(node).is_some_and(|known| **known == *domain);
        let body = self.decode(bytes)?;
        let astray = match &body {
            Body::Delta(delta) if delta.relayed => Some(delta.origin.node).filter(|node| !is_of(*node)),
            Body::Digests(digests) => digests.iter().map(|digest| digest.origin.node).find(|node| !is_of(*node)),
            Body::Part(_) => None,
            _ => Some(self.origin().node),
        };
        astray.map_or(Ok(body), |node| Err(ReceiveError::Astray(node)))
    }

    /// Processes a delta from another domain. New data is forwarded to this domain, unless this node is still joining.
    fn apply_link_delta(&mut self, now: BootInstant, delta: Delta) {
        let (origin, range) = (delta.origin, Range(delta.first, delta.last));
        let knew = self.replica.received(origin.node).is_some_and(|(known, received)| {
            known.incarnation > origin.incarnation || (known == origin && received.covers(range))
        });
        let changes = self.replica.take(now, delta, &mut self.random, &mut self.counters);
        if (!knew || !changes.is_empty()) && now >= self.joining_until {
            self.relaying.forward(now, origin.node, [range].into_iter());
        }
        self.replica.correct(now, origin, &mut self.random);
        self.say_all(now, changes);
    }

    /// Processes digests of origins in other domains. They come from a relay of this domain (`via`), or over a link if
    /// this node is a relay.
    pub(super) fn take_digests(&mut self, now: BootInstant, via: Option<Uid>, digests: &[Digest]) {
        for digest in digests {
            if self.replica.is_forgotten(digest.origin.node) {
                continue;
            }
            self.take_digest(now, digest);
            self.replica.heard_via(digest.origin, via);
            match via {
                Some(_) => self.relaying.heard_digest(now, digest),
                None => self.relaying.forward_digest(now, digest),
            }
        }
    }

    /// Processes a request for slots of another domain from a node in this domain.
    pub(super) fn relay_asked(&mut self, now: BootInstant, from: Uid, nack: &Nack, is_alone: bool) {
        if !self.relaying.is_relay() {
            return;
        }
        if nack.ranges.is_empty() {
            let changes = self.replica.learn_of(nack.origin);
            return self.say_all(now, changes);
        }
        let node = nack.origin.node;
        let Some((_, received)) = self.replica.received(node).filter(|(origin, _)| *origin == nack.origin) else {
            return;
        };
        let wanted = asked(nack).and(received);
        if is_alone {
            self.repeats.ask(now, Recipient::Node(from), node, wanted.iter());
        } else {
            self.relaying.forward(now, node, wanted.iter());
        }
    }

    /// Forwards the data that are due.
    pub(super) fn forward(&mut self, now: BootInstant) {
        let mut digests = Vec::new();
        for (node, note) in self.relaying.wake(now) {
            let Some((origin, received)) = self.replica.received(node) else { continue };
            let whole = received.contiguous();
            let ranges = note.ranges.and(received);
            for to in self.unicast.iter().map(|node| Recipient::Node(*node)).chain([Recipient::Group]) {
                self.repeats.ask(now, to, node, ranges.iter());
            }
            digests.extend(note.digest.filter(|(_, digest)| digest.origin == origin && digest.newest <= whole).map(
                |(at, mut digest)| {
                    digest.add_age(now.since(at));
                    digest
                },
            ));
        }
        self.send_digests(digests);
    }

    /// Sends digests, as many in one message as fit.
    fn send_digests(&mut self, digests: Vec<Digest>) {
        let mut page: Vec<Digest> = Vec::new();
        for digest in digests {
            page.push(digest);
            if page.len() > 1 && (page.len() > DIGESTS_MAX || self.encode_digests(page.clone()).len() > MTU_BYTES) {
                let next = page.pop();
                let bytes = self.encode_digests(std::mem::take(&mut page));
                self.broadcast(bytes);
                page.extend(next);
            }
        }
        if !page.is_empty() {
            let bytes = self.encode_digests(page);
            self.broadcast(bytes);
        }
    }

    fn encode_digests(&self, digests: Vec<Digest>) -> Arc<[u8]> {
        let header = Header { level: FEATURE_LEVEL, epoch: self.epoch };
        encode(&Message { header, body: Body::Digests(digests) }).into()
    }

    /// Sends a message to a node that has the slots of an origin: the origin itself, a relay of its domain, or a relay
    /// of this domain.
    pub(super) fn send_towards(&mut self, node: Uid, body: Body, is_large: bool) {
        let Some(domain) = self.replica.domain(node).cloned() else {
            let to = if self.unicast.contains(&node) { Recipient::Node(node) } else { Recipient::Group };
            return self.send(to, body);
        };
        if self.linked.contains(&domain) {
            let bytes = self.encode(body);
            return self.effects.push_back(Effect::Ask { domain, bytes });
        }
        let via = self.replica.via(node).filter(|via| is_large || self.unicast.contains(via));
        self.send(via.map_or(Recipient::Group, Recipient::Node), body);
    }
}

/// Returns the requested sequences. If there are too many ranges, the rest is requested again later.
pub(super) fn asked(nack: &Nack) -> Ranges {
    let mut ranges = Ranges::default();
    for range in &nack.ranges {
        if !ranges.insert(*range) {
            break;
        }
    }
    ranges
}
