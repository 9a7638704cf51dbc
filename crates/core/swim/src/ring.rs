//! One ring: a group of nodes that monitor each other. It uses an instance of foca and adds what foca leaves to its
//! driver.
//!
//! foca decides which nodes to probe, what to gossip, and which nodes are dead. Added here: a list of members that is
//! set from outside, copies of each datagram against packet loss, local health, and contacting lost members again. Not
//! part of this module: sockets, encryption, the ring's ID (it is in the encrypted header), and the final decision:
//! reports of a ring are only evidence for [`Verdicts`](crate::Verdicts).
//!
//! **Invariants**: a node outside the given list never becomes a member and never receives messages. Each datagram is
//! processed once, however many copies arrive. A node that was frozen declares no other node dead because of messages
//! that it missed.
//!
//! Datagram format: version 1 byte, number of copies 1, loss from the receiver to the sender 1, number 4, then foca's
//! message.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    time::Duration,
};

use acp_base::{BootInstant, Uid};
use foca::{Foca, Member, NoCustomBroadcast, State, Timer};
use rand::{SeedableRng, rngs::SmallRng};

use crate::{
    Identity,
    codec::{self, Codec},
    health::Health,
    loss::{COPIES_MAX, Loss},
    timing::{
        ANNOUNCE_GAP, ANNOUNCE_MEMBERS_MAX, ANNOUNCE_PERIOD, DATAGRAM_BYTES_MAX, PROBE_PERIOD, PROBE_RTT,
        RING_MEMBERS_MAX, STANDSTILL,
    },
};

mod filter;
mod output;
mod peer;
mod runtime;
mod timers;

pub use output::{Evidence, MembersError, Output, RefusedError, Source};
use peer::Peer;
use runtime::{FocaRequests, config};
use timers::{Set, Timers};

const FORMAT: u8 = 1;
const ENVELOPE_BYTES: usize = 7;

/// The part of this node in one ring.
pub struct Ring {
    foca: Foca<Identity, Codec, SmallRng, NoCustomBroadcast>,
    peers: BTreeMap<Uid, Peer>,
    /// foca's member list at the last comparison.
    held: Vec<Member<Identity>>,
    timers: Timers,
    health: Health,
    /// Loss of incoming datagrams, and loss of outgoing ones as reported by others.
    inbound: Loss,
    outbound: Loss,
    announce_at: BootInstant,
    announced_at: Option<BootInstant>,
    /// The lost member that was contacted last; the next one follows in turn.
    announced: Option<Uid>,
    heard_in_period: bool,
    refutations: u16,
    strangers: u64,
    faults: u64,
}

impl fmt::Debug for Ring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ring")
            .field("identity", self.foca.identity())
            .field("peers", &self.peers)
            .field("health", &self.health)
            .finish_non_exhaustive()
    }
}

impl Ring {
    /// Creates a ring with this node only. `incarnation` must be higher than at any earlier start, and `seed` must be a
    /// new random number.
    pub fn new(now: BootInstant, node: Uid, incarnation: u64, seed: u64) -> Self {
        let identity = Identity::born(node, incarnation);
        Self {
            foca: Foca::new(identity, config(), SmallRng::seed_from_u64(seed), Codec),
            peers: BTreeMap::new(),
            held: Vec::new(),
            timers: Timers::default(),
            health: Health::default(),
            inbound: Loss::of_ring(),
            outbound: Loss::of_ring(),
            announce_at: now,
            announced_at: None,
            announced: None,
            heard_in_period: false,
            refutations: 0,
            strangers: 0,
            faults: 0,
        }
    }

    /// Returns the current identity of this node.
    pub fn identity(&self) -> Identity {
        *self.foca.identity()
    }

    /// Returns the health of this node.
    pub const fn health(&self) -> Health {
        self.health
    }

    /// Returns the packet loss of incoming datagrams, and of outgoing ones as reported by others.
    pub const fn loss(&self) -> (Loss, Loss) {
        (self.inbound, self.outbound)
    }

    /// Returns the number of copies for each datagram, based on the worse of both directions.
    pub fn copies(&self) -> u8 {
        self.inbound.copies().max(self.outbound.copies())
    }

    /// Returns the number of news items about nodes outside the ring, which were removed.
    pub const fn strangers(&self) -> u64 {
        self.strangers
    }

    /// Returns how often foca returned an error for a valid datagram. It recovers without help.
    pub const fn faults(&self) -> u64 {
        self.faults
    }

    /// Returns the state of another member, or `None` if there was no contact yet or the node is not a member.
    pub fn state(&self, node: Uid) -> Option<State> {
        self.peers.get(&node).and_then(|peer| peer.state)
    }

    /// Returns when [`Ring::wake`] must be called.
    pub fn next_deadline(&self) -> Option<BootInstant> {
        let announce = (!self.peers.is_empty()).then_some(self.announce_at);
        self.timers.first().into_iter().chain(announce).min()
    }

    /// Sets the members of the ring, including this node. Removed members are forgotten, and new ones are contacted
    /// immediately.
    pub fn set_members(
        &mut self,
        now: BootInstant,
        members: &BTreeSet<Uid>,
        out: &mut Vec<Output>,
    ) -> Result<(), MembersError> {
        let mine = self.identity().node;
        if members.len() > RING_MEMBERS_MAX {
            return Err(MembersError::TooMany(members.len()));
        }
        if !members.contains(&mine) {
            return Err(MembersError::NotMine);
        }
        self.peers.retain(|node, _peer| members.contains(node));
        self.forget_strangers(now, out);
        for node in members.iter().filter(|node| **node != mine) {
            self.peers.entry(*node).or_insert_with(Peer::new);
        }
        self.announce_soon(now);
        Ok(())
    }

    /// Processes a datagram that was encrypted by `from`.
    pub fn receive(
        &mut self,
        now: BootInstant,
        from: Uid,
        bytes: &[u8],
        out: &mut Vec<Output>,
    ) -> Result<(), RefusedError> {
        self.notice_standstill(now);
        if bytes.len() > DATAGRAM_BYTES_MAX {
            return Err(RefusedError::TooLong);
        }
        let Some((&[format, copies, loss, n0, n1, n2, n3], rest)) = bytes.split_first_chunk() else {
            return Err(RefusedError::Malformed);
        };
        if format != FORMAT {
            return Err(RefusedError::Format(format));
        }
        let mine = (&self.identity(), self.refutations);
        let passed = filter::filter(rest, from, mine, |node| self.peers.contains_key(&node))?;
        if let Some(later) = passed.later {
            self.outlive(now, &later, out);
        }
        if let Some(known) = self.known(from).filter(|known| *known > passed.sender) {
            // The sender uses an old identity, from an earlier life or because its clock went back. When it is
            // contacted with its newer identity, it switches to the next one.
            self.with_foca(now, None, out, |foca, asked| foca.announce(known, asked));
            return Ok(());
        }
        let peer = self.peers.get_mut(&from).ok_or(RefusedError::Stranger)?;
        (peer.heard, self.heard_in_period) = (Some(now), true);
        let number = u32::from_be_bytes([n0, n1, n2, n3]);
        if !peer.take(&passed.sender, number, copies.min(COPIES_MAX), &mut self.inbound) {
            return Ok(());
        }
        self.outbound.record_byte(loss);
        self.strangers += passed.strangers as u64;
        if passed.outdated {
            self.gossip(passed.sender, None, out);
        }
        self.with_foca(now, Some(from), out, |foca, asked| foca.handle_data(&passed.bytes, asked));
        Ok(())
    }

    /// Executes everything that is due.
    pub fn wake(&mut self, now: BootInstant, out: &mut Vec<Output>) {
        self.notice_standstill(now);
        for set in self.timers.take(now) {
            self.fire(now, set, out);
        }
        if now >= self.announce_at {
            self.announce(now, out);
        }
    }

    /// Detects by late timers that this node was frozen. The timers then continue where they stopped, so that datagrams
    /// which arrived in the meantime are processed before others are suspected.
    fn notice_standstill(&mut self, now: BootInstant) {
        let late = self.timers.first().map_or(Duration::ZERO, |first| now.since(first));
        if late > STANDSTILL {
            self.health.record_stall(late);
            self.timers.postpone(late + PROBE_RTT);
        }
    }

    fn fire(&mut self, now: BootInstant, set: Set, out: &mut Vec<Output>) {
        match set.event {
            Timer::ChangeSuspectToDown { member_id, .. }
                if now < self.suspicion_deadline(member_id.node, set.since) =>
            {
                let at = self.suspicion_deadline(member_id.node, set.since).min(now + PROBE_PERIOD);
                self.timers.set(at, set);
                return;
            }
            Timer::ProbeRandomMember(_) => {
                self.health.period(self.heard_in_period, self.foca.num_members());
                self.heard_in_period = false;
                self.warn_suspects(out);
            }
            _ => {}
        }
        self.with_foca(now, None, out, |foca, asked| foca.handle_timer(set.event, asked));
    }

    /// Tells all members that this node suspects about the suspicion, once in each period, so that they can refute it.
    /// Gossip that this node sent while it was cut off has reached nobody.
    fn warn_suspects(&mut self, out: &mut Vec<Output>) {
        let is_accused =
            |member: &&Member<Identity>| member.state() == State::Suspect && self.timers.accuses(member.id());
        let accused: Vec<Member<Identity>> = self.foca.iter_members().filter(is_accused).cloned().collect();
        for suspect in accused {
            self.gossip(*suspect.id(), Some(&suspect), out);
        }
    }

    fn gossip(&mut self, to: Identity, news: Option<&Member<Identity>>, out: &mut Vec<Output>) {
        match codec::gossip((self.identity(), self.refutations), to, news) {
            Ok(written) => self.send(to.node, &written, out),
            Err(_full) => self.faults += 1,
        }
    }

    /// Returns when this node declares a suspect dead: after the suspicion time, which depends on its own health, since
    /// the last sign of life.
    fn suspicion_deadline(&self, suspect: Uid, since: BootInstant) -> BootInstant {
        let heard = self.peers.get(&suspect).and_then(|peer| peer.heard);
        since.max(heard.unwrap_or(since)) + self.health.suspicion()
    }

    /// Handles a later identity of this node that others know, from a life with a higher incarnation. The node switches
    /// to the next one.
    fn outlive(&mut self, now: BootInstant, later: &Identity, out: &mut Vec<Output>) {
        if let Some(next) = later.successor() {
            self.with_foca(now, None, out, |foca, asked| foca.change_identity(next, asked));
            self.refutations = 0;
            self.announce_soon(now);
        }
    }

    /// Removes former members from foca. foca only forgets members that are down, and uses a timer for that.
    fn forget_strangers(&mut self, now: BootInstant, out: &mut Vec<Output>) {
        let known = self.foca.iter_membership_state();
        let gone: Vec<Identity> =
            known.map(|member| *member.id()).filter(|id| !self.peers.contains_key(&id.node)).collect();
        for identity in gone {
            let down = Member::new(identity, u16::MAX, State::Down);
            self.with_foca(now, None, out, |foca, asked| foca.apply_many([down].into_iter(), false, asked));
            self.with_foca(now, None, out, |foca, asked| foca.handle_timer(Timer::RemoveDown(identity), asked));
        }
    }

    fn known(&self, node: Uid) -> Option<Identity> {
        self.foca.iter_membership_state().map(|member| *member.id()).find(|identity| identity.node == node)
    }

    fn announce_soon(&mut self, now: BootInstant) {
        let earliest = self.announced_at.map_or(now, |last| last + ANNOUNCE_GAP);
        self.announce_at = self.announce_at.min(earliest.max(now));
    }

    /// Contacts some of the members without contact, in turn.
    fn announce(&mut self, now: BootInstant, out: &mut Vec<Output>) {
        (self.announced_at, self.announce_at) = (Some(now), now + ANNOUNCE_PERIOD);
        let is_lost = |peer: &Peer| matches!(peer.state, None | Some(State::Down));
        let lost: Vec<Uid> = self.peers.iter().filter(|(_, peer)| is_lost(peer)).map(|(node, _)| *node).collect();
        let first = lost.partition_point(|node| Some(*node) <= self.announced);
        let turn = lost.iter().cycle().skip(first).take(lost.len().min(ANNOUNCE_MEMBERS_MAX));
        for node in turn.copied() {
            let identity = self.known(node).unwrap_or(Identity::unknown(node));
            self.announced = Some(node);
            self.with_foca(now, None, out, |foca, asked| foca.announce(identity, asked));
        }
    }

    /// Calls foca, sends its messages and reports changes.
    fn with_foca(
        &mut self,
        now: BootInstant,
        from: Option<Uid>,
        out: &mut Vec<Output>,
        act: impl FnOnce(
            &mut Foca<Identity, Codec, SmallRng, NoCustomBroadcast>,
            &mut FocaRequests,
        ) -> Result<(), foca::Error>,
    ) {
        let mut asked = FocaRequests::default();
        self.faults += u64::from(act(&mut self.foca, &mut asked).is_err());
        for (event, after) in asked.timers {
            self.timers.set(now + after, Set { event, since: now });
        }
        for (to, mut bytes) in asked.sends {
            let is_receiver = |member: &&Member<Identity>| member.id().node == to && member.state() == State::Suspect;
            if let Some(suspect) = self.foca.iter_members().find(is_receiver) {
                codec::append_suspicion(&mut bytes, suspect, DATAGRAM_BYTES_MAX - ENVELOPE_BYTES);
            }
            self.send(to, &bytes, out);
        }
        if asked.rejoined {
            self.refutations = 0;
            self.health.accused();
            self.announce_soon(now);
        }
        self.compare(now, from, out);
    }

    fn send(&mut self, to: Uid, written: &[u8], out: &mut Vec<Output>) {
        if let Some(refutations) = codec::refutations(written).filter(|count| *count > self.refutations) {
            self.refutations = refutations;
            self.health.accused();
        }
        // An indirect probe follows a lost datagram, and the estimate of the loss needs seconds to rise.
        let copies_min = if codec::is_indirect_probe(written) { 2 } else { 1 };
        let copies = self.copies().max(copies_min);
        let Some(peer) = self.peers.get_mut(&to) else { return };
        peer.sent = peer.sent.wrapping_add(1);
        let mut bytes = Vec::with_capacity(ENVELOPE_BYTES + written.len());
        bytes.extend([FORMAT, copies, peer.loss.as_byte()]);
        bytes.extend(peer.sent.to_be_bytes());
        bytes.extend(written);
        out.push(Output::Send { to, bytes, copies });
    }

    /// Reports changes by comparing foca's member list with the previous one, because foca only reports deaths and not
    /// suspicions.
    fn compare(&mut self, now: BootInstant, from: Option<Uid>, out: &mut Vec<Output>) {
        let health = self.health.score();
        if self.foca.iter_membership_state().eq(&self.held) {
            return;
        }
        self.held = self.foca.iter_membership_state().cloned().collect();
        for member in &self.held {
            let node = member.id().node;
            let Some(peer) = self.peers.get_mut(&node).filter(|peer| peer.state != Some(member.state())) else {
                continue;
            };
            peer.state = Some(member.state());
            let source = from.map_or(Source::Probe, |by| if by == node { Source::Contact } else { Source::Told(by) });
            let evidence = Evidence { source, health, heard: peer.heard.map(|heard| now.since(heard)) };
            out.push(match member.state() {
                State::Alive => Output::Up { node, evidence },
                State::Suspect => Output::Suspected { node, evidence },
                State::Down => Output::Down { node, evidence },
            });
        }
    }
}
