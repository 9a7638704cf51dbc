//! A node: its ring, its state, and its connection to the hub.

use std::collections::{BTreeSet, VecDeque};

use acp_base::{BootInstant, Uid};
use acp_core_swim::{Output, Ring, State, ring::RefusedError};

use crate::sim::world::Micros;

/// Datagrams that the kernel buffers for a process that does not read them.
const INBOX_MAX: usize = 256;

/// A message from a node to the hub.
#[derive(Debug)]
pub(crate) enum HubMessage {
    KeepAlive,
    Holds { node: Uid, state: State },
}

#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) uid: Uid,
    pub(crate) ring: Ring,
    pub(crate) members: BTreeSet<Uid>,
    pub(crate) crashed: bool,
    pub(crate) frozen_until: Micros,
    /// Time of the next wake-up; earlier ones are obsolete.
    pub(crate) wake_at: Micros,
    pub(crate) inbox: VecDeque<(Uid, Vec<u8>)>,
    /// Messages waiting for the hub, and the number of failed attempts for the oldest.
    pub(crate) outbox: Vec<HubMessage>,
    pub(crate) tries: Option<u32>,
    /// The current second, and the number of datagrams in it.
    pub(crate) rate: (u64, u64),
}

impl Node {
    pub(crate) fn new(uid: Uid, members: BTreeSet<Uid>, incarnation: u64, seed: u64, now: Micros) -> Self {
        Self {
            uid,
            ring: Ring::new(instant(now), uid, incarnation, seed),
            members,
            crashed: false,
            frozen_until: 0,
            wake_at: Micros::MAX,
            inbox: VecDeque::new(),
            outbox: Vec::new(),
            tries: None,
            rate: (0, 0),
        }
    }

    pub(crate) fn start(&mut self, now: Micros, out: &mut Vec<Output>) {
        self.ring.set_members(instant(now), &self.members, out).expect("a set with this node");
    }

    pub(crate) const fn runs(&self, now: Micros) -> bool {
        !self.crashed && now >= self.frozen_until
    }

    pub(crate) fn receive(&mut self, now: Micros, from: Uid, bytes: Vec<u8>, out: &mut Vec<Output>) {
        if self.runs(now) {
            let taken = self.ring.receive(instant(now), from, &bytes, out);
            assert!(matches!(taken, Ok(()) | Err(RefusedError::Stranger)), "{from}: {taken:?}");
        } else if !self.crashed && self.inbox.len() < INBOX_MAX {
            self.inbox.push_back((from, bytes));
        }
    }

    /// Timers are executed first, because a driver that wakes up late may not have read its socket yet.
    pub(crate) fn thaw(&mut self, now: Micros, out: &mut Vec<Output>) {
        self.ring.wake(instant(now), out);
        for (from, bytes) in std::mem::take(&mut self.inbox) {
            self.receive(now, from, bytes, out);
        }
    }
}

pub(crate) fn instant(now: Micros) -> BootInstant {
    BootInstant::from_nanos(now * 1_000)
}
