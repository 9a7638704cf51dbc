//! Transfer of large values: they are announced by hash, and fetched in parts from a node that has them.
//!
//! **Invariant**: at most [`FETCHES_MAX`] values are transferred at the same time, and a complete value has the
//! announced hash.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound::{Excluded, Unbounded},
    sync::Arc,
};

use acp_base::{BootInstant, Uid};

use crate::{
    limits::{FETCH_PARTS_MAX, FETCH_RETRY, FETCH_TRIES_MAX, FETCHES_MAX, NACK_RETRY_MAX, PART_BYTES},
    random::Random,
    slot::{Hash, Origin, SlotKey},
    wire::{Fetch, Part},
};

/// A running transfer.
#[derive(Debug)]
struct Transfer {
    origin: Origin,
    key: SlotKey,
    buffer: Vec<u8>,
    /// Received parts, one bit each.
    have: u64,
    /// Parts requested last, one bit each.
    asked: u64,
    tries: u32,
    at: BootInstant,
}

/// A request for parts. `tries` is the number of previous requests.
#[derive(Debug)]
pub(crate) struct PartRequest {
    pub(crate) fetch: Fetch,
    pub(crate) tries: u32,
}

/// Result of receiving a part.
#[derive(Debug)]
pub(crate) enum PartOutcome {
    /// The value is not complete yet.
    Nothing,
    /// The part does not belong to the announced value.
    Bad,
    /// The value of this slot is complete.
    Whole { node: Uid, key: SlotKey, bytes: Arc<[u8]> },
}

/// All running and waiting transfers.
#[derive(Debug)]
pub(crate) struct Fetches {
    running: BTreeMap<Hash, Transfer>,
    waiting: BTreeSet<(Uid, SlotKey)>,
    /// The slot whose transfer was started last.
    turn: Option<(Uid, SlotKey)>,
    wake_at: Option<BootInstant>,
}

impl Fetches {
    pub(crate) const fn new() -> Self {
        Self { running: BTreeMap::new(), waiting: BTreeSet::new(), turn: None, wake_at: None }
    }

    /// Queues a slot whose value must be fetched. The queue cannot be longer than the number of slots.
    pub(crate) fn want(&mut self, now: BootInstant, node: Uid, key: SlotKey) {
        self.waiting.insert((node, key));
        self.wake_at.get_or_insert(now);
    }

    pub(crate) fn forget(&mut self, node: Uid) {
        self.waiting.retain(|(origin, _)| *origin != node);
        self.running.retain(|_, running| running.origin.node != node);
    }

    pub(crate) fn next_deadline(&self) -> Option<BootInstant> {
        self.running.values().map(|running| running.at).chain(self.wake_at).min()
    }

    /// Returns the requests that are due. `lookup` returns the value that a slot still lacks.
    pub(crate) fn wake(
        &mut self,
        now: BootInstant,
        random: &mut Random,
        lookup: impl Fn(Uid, &SlotKey) -> Option<(Origin, Hash, u32)>,
    ) -> Vec<PartRequest> {
        self.wake_at = None;
        self.running.retain(|hash, running| {
            lookup(running.origin.node, &running.key)
                .is_some_and(|(origin, wanted, _)| origin == running.origin && wanted == *hash)
        });
        self.requeue_stalled();
        while self.running.len() < FETCHES_MAX
            && let Some((node, key)) = self.next()
        {
            let Some((origin, hash, length)) = lookup(node, &key) else { continue };
            if self.running.contains_key(&hash) {
                // Another slot with the same value is being fetched. Wait until that is complete.
                self.waiting.insert((node, key));
                break;
            }
            let buffer = vec![0; length as usize];
            self.running.insert(hash, Transfer { origin, key, buffer, have: 0, asked: 0, tries: 0, at: now });
        }
        self.due(now, random)
    }

    /// Returns the next waiting slot.
    fn next(&mut self) -> Option<(Uid, SlotKey)> {
        let after = self.turn.as_ref().and_then(|turn| self.waiting.range((Excluded(turn), Unbounded)).next());
        let next = after.or_else(|| self.waiting.first()).cloned()?;
        self.waiting.remove(&next);
        self.turn = Some(next.clone());
        Some(next)
    }

    /// Puts transfers without progress back in the queue, so that they do not block others.
    fn requeue_stalled(&mut self) {
        if self.waiting.is_empty() {
            return;
        }
        let (stuck, others) = std::mem::take(&mut self.running)
            .into_iter()
            .partition::<BTreeMap<_, _>, _>(|(_, running)| running.tries >= FETCH_TRIES_MAX);
        self.running = others;
        self.waiting.extend(stuck.into_values().map(|running| (running.origin.node, running.key)));
    }

    fn due(&mut self, now: BootInstant, random: &mut Random) -> Vec<PartRequest> {
        let mut asks = Vec::new();
        for (hash, running) in self.running.iter_mut().filter(|(_, running)| running.at <= now) {
            let wait = FETCH_RETRY.saturating_mul(1 << running.tries.min(10)).min(NACK_RETRY_MAX);
            running.at = now + random.about(wait);
            let parts = lowest(all_parts(running.buffer.len()) & !running.have);
            running.asked = parts;
            let (origin, key) = (running.origin, running.key.clone());
            asks.push(PartRequest { fetch: Fetch { origin, key, hash: *hash, parts }, tries: running.tries });
            running.tries += 1;
        }
        asks
    }

    /// Processes a part.
    pub(crate) fn take(&mut self, now: BootInstant, part: &Part) -> PartOutcome {
        let Some(running) = self.running.get_mut(&part.hash) else { return PartOutcome::Nothing };
        let start = usize::from(part.index) * PART_BYTES;
        let end = (start + PART_BYTES).min(running.buffer.len());
        if start >= end || end - start != part.bytes.0.len() {
            return PartOutcome::Bad;
        }
        running.buffer[start..end].copy_from_slice(&part.bytes.0);
        running.have |= 1 << part.index;
        if running.have != all_parts(running.buffer.len()) {
            if running.asked & !running.have == 0 {
                (running.tries, running.at) = (0, now);
            }
            return PartOutcome::Nothing;
        }
        if Hash::of(&running.buffer) != part.hash {
            running.have = 0;
            return PartOutcome::Bad;
        }
        let Some(running) = self.running.remove(&part.hash) else { return PartOutcome::Nothing };
        if !self.waiting.is_empty() {
            self.wake_at.get_or_insert(now);
        }
        PartOutcome::Whole { node: running.origin.node, key: running.key, bytes: running.buffer.into() }
    }
}

/// Returns the lowest of these bits, as many as are sent in one answer.
pub(crate) fn lowest(mut bits: u64) -> u64 {
    let all = bits;
    for _ in 0..FETCH_PARTS_MAX {
        bits &= bits.wrapping_sub(1);
    }
    all & !bits
}

/// Returns a bit for each part of a value.
fn all_parts(length: usize) -> u64 {
    let parts = length.div_ceil(PART_BYTES);
    if parts >= 64 { u64::MAX } else { (1 << parts) - 1 }
}
