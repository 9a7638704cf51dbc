//! Queues of changes, one lane for each reporter and facet.
//!
//! **Invariant**: a lane does not exceed its rate limit, and a lane that waits does not delay the others.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use acp_base::BootInstant;
use acp_wire_model::object::Facet;

use crate::{
    limits::{Budget, Config, MTU_BYTES},
    slot::SlotKey,
};

/// Reporter and facet.
type Name = (Arc<str>, Facet);

#[derive(Debug)]
struct Lane {
    /// Slots in the order of their first change since they were last sent.
    queue: BTreeMap<u64, SlotKey>,
    bucket: Bucket,
}

/// All lanes, which are served in turn.
#[derive(Debug, Default)]
pub(crate) struct Lanes {
    lanes: BTreeMap<Name, Lane>,
    tickets: u64,
    last: Option<Name>,
}

impl Lanes {
    /// Appends a slot to its lane. Returns a ticket that identifies its place.
    pub(crate) fn push(&mut self, now: BootInstant, key: &SlotKey, config: &Config) -> u64 {
        self.tickets += 1;
        let budget = match key.facet {
            Facet::Status => config.status,
            Facet::Stats => config.stats,
        };
        let lane = self.lanes.entry((Arc::clone(&key.reporter), key.facet));
        let lane = lane.or_insert_with(|| Lane { queue: BTreeMap::new(), bucket: Bucket::new(now, budget) });
        lane.queue.insert(self.tickets, key.clone());
        self.tickets
    }

    /// Removes a slot from its place.
    pub(crate) fn remove(&mut self, key: &SlotKey, ticket: u64) {
        if let Some(lane) = self.lanes.get_mut(&(Arc::clone(&key.reporter), key.facet)) {
            lane.queue.remove(&ticket);
        }
    }

    /// Returns the next slot to send.
    pub(crate) fn next(&mut self, now: BootInstant) -> Option<SlotKey> {
        let after = self.lanes.iter_mut().filter(|(name, _)| self.last.as_ref().is_none_or(|last| *name > last));
        let found = after.filter_map(|lane| ready(lane, now)).next();
        let found = found.or_else(|| self.lanes.iter_mut().filter_map(|lane| ready(lane, now)).next());
        let (name, key) = found?;
        self.last = Some(name);
        Some(key)
    }

    /// Removes a slot that was sent, and subtracts its size from the budget.
    pub(crate) fn sent(&mut self, key: &SlotKey, ticket: u64, bytes: usize) {
        if let Some(lane) = self.lanes.get_mut(&(Arc::clone(&key.reporter), key.facet)) {
            lane.queue.remove(&ticket);
            lane.bucket.take(bytes);
        }
    }

    /// Returns the earliest time at which a lane may send.
    pub(crate) fn ready_at(&self) -> Option<BootInstant> {
        self.lanes.values().filter(|lane| !lane.queue.is_empty()).map(|lane| lane.bucket.ready_at()).min()
    }
}

fn ready((name, lane): (&Name, &mut Lane), now: BootInstant) -> Option<(Name, SlotKey)> {
    let (_, key) = lane.queue.first_key_value()?;
    lane.bucket.is_ready(now).then(|| (name.clone(), key.clone()))
}

/// A token bucket in bytes that may be overdrawn by one item. When it is empty, it is closed until there are enough
/// tokens for a full datagram. Otherwise each item would be sent in a datagram of its own.
#[derive(Debug)]
struct Bucket {
    budget: Budget,
    tokens: i64,
    at: BootInstant,
    is_open: bool,
}

impl Bucket {
    fn new(now: BootInstant, budget: Budget) -> Self {
        Self { budget, tokens: signed(budget.burst_bytes), at: now, is_open: true }
    }

    /// Returns the number of tokens at which a closed bucket opens.
    fn threshold(&self) -> i64 {
        signed(self.budget.burst_bytes).clamp(1, signed(MTU_BYTES as u64))
    }

    fn is_ready(&mut self, now: BootInstant) -> bool {
        if now >= self.ready_at() {
            let gained = now.since(self.at).as_nanos() * u128::from(self.budget.bytes_per_second) / 1_000_000_000;
            let gained = i64::try_from(gained).unwrap_or(i64::MAX);
            self.tokens = self.tokens.saturating_add(gained).min(signed(self.budget.burst_bytes));
            self.at = now;
        }
        self.is_open |= self.tokens >= self.threshold();
        self.is_open
    }

    fn take(&mut self, bytes: usize) {
        self.tokens = self.tokens.saturating_sub(signed(bytes as u64));
        self.is_open &= self.tokens > 0;
    }

    fn ready_at(&self) -> BootInstant {
        let lacking = if self.is_open { 0 } else { u64::try_from(self.threshold() - self.tokens).unwrap_or(0) };
        let nanos = u128::from(lacking) * 1_000_000_000 / u128::from(self.budget.bytes_per_second.max(1)) + 1;
        self.at
            + if lacking == 0 { Duration::ZERO } else { Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX)) }
    }
}

fn signed(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}
