//! Finds out which members multicast reaches, and how well. This is a state machine without I/O and without its own
//! clock.
//!
//! Each node sends a small multicast probe with the list of members that it receives by multicast. In addition, it
//! exchanges unicast echoes with a limited number of peers at a time. The reports of a peer decide how this node sends
//! to it. It uses multicast while the peer confirms that it receives multicast, and unicast at the latest 5 s after the
//! last confirmation. It returns to multicast when the peer has received it for some time ([`limits`]). The self-test
//! also measures loss, round-trip times and clock differences.
//!
//! The self-test does not forward messages to other domains, and does not decide whether a peer is alive. A silent peer
//! only receives unicast instead of multicast.
//!
//! **Invariants**: multicast is used only for peers that have recently confirmed that they receive it. The content of a
//! probe counts only if both nodes have the same list of members. Memory and traffic are limited by the number of
//! members.
//!
//! The owner of an [`crate::Endpoint`] drives the state machine: it passes inputs, executes the outputs in order, and
//! sends a tick at [`SelfTest::next_deadline`].

pub mod limits;
mod measure;
mod message;
mod path_selector;
mod peer;
mod roster;
mod size;

use std::{collections::BTreeMap, time::Duration};

use acp_base::{BootInstant, Uid, WallTime};

use crate::{limits::OVERHEAD_BYTES, path::Path};

pub use path_selector::{Mode, ModeChangeReason};
pub use peer::PeerReport;

use self::{
    limits::{ECHOES_PER_TICK, FIRST_ECHOES_PER_TICK, LATE_LIMIT, PROBE_TICKS, SIZES_PER_TICK, TICK},
    message::{Message, Probe},
    peer::Peer,
    roster::Roster,
};

/// Current time of both clocks.
#[derive(Clone, Copy, Debug)]
pub struct ClockReading {
    /// Monotonic clock, used for all timers.
    pub boot: BootInstant,
    /// Wall clock, whose difference to other nodes is measured.
    pub wall: WallTime,
}

/// An event.
#[derive(Clone, Copy, Debug)]
pub enum Input<'a> {
    /// The deadline has passed. Additional ticks are harmless.
    Tick,
    /// The members of the domain have changed. The list may or may not include this node.
    Members(&'a [Uid]),
    /// A datagram of another channel has arrived by multicast from this sender.
    Heard(Uid),
    /// A message of the self-test.
    Message {
        /// Sender of the message.
        from: Uid,
        /// Path on which the message has arrived.
        path: Path,
        /// Decrypted payload.
        payload: &'a [u8],
    },
}

/// An action for the owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Encrypt this message and send it by multicast.
    Multicast(Vec<u8>),
    /// Encrypt this message and send it to one peer.
    Unicast(Uid, Vec<u8>),
    /// Encrypt this message and send it to one peer without fragmentation. If it cannot be sent, it counts as lost in
    /// the network.
    Whole(Uid, Vec<u8>),
    /// Use another path to this peer from now on, and report the change.
    Changed {
        /// ID of the peer.
        peer: Uid,
        /// New path.
        mode: Mode,
        /// Reason for the change.
        reason: ModeChangeReason,
    },
}

/// Self-test of one node.
#[derive(Debug)]
pub struct SelfTest {
    me: Uid,
    roster: Roster,
    peers: BTreeMap<Uid, Peer>,
    next_tick: BootInstant,
    ticks: u64,
    sequence: u64,
    token: u32,
}

impl SelfTest {
    /// Creates a self-test without peers. The first tick is after `phase`, which should be a random value below
    /// [`limits::TICK`], so that the nodes do not all send at the same time.
    pub fn new(me: Uid, now: BootInstant, phase: Duration) -> Self {
        let roster = Roster::new(me, []);
        Self { me, roster, peers: BTreeMap::new(), next_tick: now + phase, ticks: 0, sequence: 0, token: 0 }
    }

    /// Returns the time of the next tick.
    pub const fn next_deadline(&self) -> BootInstant {
        self.next_tick
    }

    /// Processes an input, and appends the resulting actions to `out`.
    pub fn step(&mut self, now: ClockReading, input: Input<'_>, out: &mut Vec<Output>) {
        match input {
            Input::Tick => {
                if now.boot >= self.next_tick {
                    self.tick(now, out);
                }
            }
            Input::Members(members) => self.set_members(now.boot, members),
            Input::Heard(peer) => {
                if let Some(peer) = self.peers.get_mut(&peer) {
                    peer.note_heard(now.boot);
                }
            }
            Input::Message { from, path, payload } => self.take(now, from, path, payload, out),
        }
    }

    /// Returns the path to a member. It is unicast for unknown nodes.
    pub fn mode(&self, peer: Uid) -> Mode {
        self.peers.get(&peer).map_or(Mode::Unicast, |peer| peer.sending.mode())
    }

    /// Returns the peers that need a unicast copy of each multicast message.
    pub fn unicast_peers(&self) -> impl Iterator<Item = Uid> {
        self.peers.iter().filter(|(_, peer)| peer.sending.mode() == Mode::Unicast).map(|(uid, _)| *uid)
    }

    /// Returns the measurements of each peer.
    pub fn report(&self, now: BootInstant) -> impl Iterator<Item = PeerReport> {
        self.peers.iter().map(move |(uid, peer)| peer.report(*uid, now))
    }

    fn set_members(&mut self, now: BootInstant, members: &[Uid]) {
        self.roster = Roster::new(self.me, members.iter().copied());
        self.peers.retain(|uid, _| self.roster.has(*uid));
        for uid in self.roster.iter().filter(|uid| *uid != self.me) {
            self.peers.entry(uid).or_insert_with(|| Peer::new(now));
        }
    }

    fn tick(&mut self, now: ClockReading, out: &mut Vec<Output>) {
        self.excuse_own_lateness(now.boot);
        self.next_tick = self.next_tick + TICK;
        if self.next_tick <= now.boot {
            self.next_tick = now.boot + TICK;
        }
        for (uid, peer) in &mut self.peers {
            let reason = peer.sending.expire(now.boot);
            out.extend(changed(*uid, peer, reason));
        }
        self.ticks += 1;
        if self.ticks.is_multiple_of(PROBE_TICKS) && !self.peers.is_empty() {
            self.probe(now.boot, out);
        }
        self.ask(now, out);
        self.try_sizes(now.boot, out);
    }

    fn excuse_own_lateness(&mut self, now: BootInstant) {
        let late = now.since(self.next_tick);
        if late > LATE_LIMIT {
            self.peers.values_mut().for_each(|peer| peer.excuse(now, late));
        }
    }

    fn probe(&mut self, now: BootInstant, out: &mut Vec<Output>) {
        self.sequence += 1;
        let is_heard = |uid| self.peers.get(&uid).is_some_and(|peer| peer.is_heard(now));
        let heard = self.roster.bitmap(is_heard);
        let probe = Probe { sequence: self.sequence, members: self.roster.digest, heard };
        out.push(Output::Multicast(Message::Probe(probe).to_bytes()));
    }

    /// Sends echo requests to the peers that have waited the longest. Peers that need the echo to learn that this node
    /// hears them come first, up to a limit.
    fn ask(&mut self, now: ClockReading, out: &mut Vec<Output>) {
        let mut due: Vec<(bool, BootInstant, Uid)> = self
            .peers
            .iter()
            .filter_map(|(uid, peer)| Some((!peer.depends_on_echoes(now.boot), peer.due(now.boot)?, *uid)))
            .collect();
        due.sort_unstable();
        let depending = due.iter().take_while(|(is_other, ..)| !is_other).count();
        let mut rest = due.split_off(depending.min(FIRST_ECHOES_PER_TICK));
        rest.sort_unstable_by_key(|(_, asked_at, uid)| (*asked_at, *uid));
        for (_, _, uid) in due.into_iter().chain(rest).take(ECHOES_PER_TICK) {
            if let Some(peer) = self.peers.get_mut(&uid) {
                self.token = self.token.wrapping_add(1);
                let message = Message::Ask { token: self.token, is_heard: peer.is_heard(now.boot) };
                peer.ask(now.boot, now.wall, self.token);
                out.push(Output::Unicast(uid, message.to_bytes()));
            }
        }
    }

    /// Sends a larger echo request to a peer that answers small ones.
    fn try_sizes(&mut self, now: BootInstant, out: &mut Vec<Output>) {
        let due = self.peers.iter().filter_map(|(uid, peer)| Some((peer.size_due(now)?, *uid)));
        let mut due: Vec<(BootInstant, Uid)> = due.collect();
        due.sort_unstable();
        for (_, uid) in due.into_iter().take(SIZES_PER_TICK) {
            if let Some(peer) = self.peers.get_mut(&uid) {
                self.token = self.token.wrapping_add(1);
                let message = Message::Ask { token: self.token, is_heard: peer.is_heard(now) };
                let mut bytes = message.to_bytes();
                // Receivers ignore the padding after the message.
                bytes.resize(peer.sizes.ask(now, self.token).saturating_sub(OVERHEAD_BYTES), 0);
                out.push(Output::Whole(uid, bytes));
            }
        }
    }

    fn take(&mut self, now: ClockReading, from: Uid, path: Path, payload: &[u8], out: &mut Vec<Output>) {
        let Some(peer) = self.peers.get_mut(&from) else { return };
        if path == Path::Multicast {
            peer.note_heard(now.boot);
        }
        let reason = match Message::read(payload) {
            Some(Message::Probe(probe)) if path == Path::Multicast => {
                peer.arrivals.push(probe.sequence);
                let place = self.roster.me.filter(|_| probe.members == self.roster.digest);
                place.and_then(|place| peer.sending.on_report(now.boot, probe.hears(place)))
            }
            Some(Message::Ask { token, is_heard }) if path == Path::Unicast => {
                if peer.answer(now.boot) {
                    let answer = Message::Answer { token, is_heard: peer.is_heard(now.boot), at: now.wall };
                    out.push(Output::Unicast(from, answer.to_bytes()));
                }
                peer.sending.on_report(now.boot, is_heard)
            }
            Some(Message::Answer { token, is_heard, at }) if path == Path::Unicast => {
                // The answer to an abandoned request is too old to be useful.
                let is_fresh = peer.sizes.answered(token) || peer.answered(now.boot, token, at);
                is_fresh.then(|| peer.sending.on_report(now.boot, is_heard)).flatten()
            }
            _ => None,
        };
        out.extend(changed(from, peer, reason));
    }
}

fn changed(uid: Uid, peer: &Peer, reason: Option<ModeChangeReason>) -> Option<Output> {
    reason.map(|reason| Output::Changed { peer: uid, mode: peer.sending.mode(), reason })
}

#[cfg(test)]
mod tests;
