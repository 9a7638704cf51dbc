//! Simulated node, with its replication, its clock and the received slots.

use std::{collections::BTreeMap, time::Duration};

use acp_base::{BootInstant, EpochId, Uid};
use acp_core_status_sync::{Config, Origin, Slot, SlotKey, Sync};

use crate::invariants;

/// Last known state of a slot of another node.
#[derive(Clone, Copy, Debug)]
pub struct SlotVersion {
    /// Incarnation of the sender.
    pub incarnation: u64,
    /// Number in the slot.
    pub number: u64,
}

/// Statistics of sent messages.
#[derive(Clone, Copy, Debug, Default)]
pub struct SendStatistics {
    /// Total size in bytes. A multicast message counts once.
    pub bytes: u64,
    /// Number of messages.
    pub datagrams: u64,
    /// Size of the largest message.
    pub longest: usize,
}

/// A node.
#[derive(Debug)]
pub struct Node {
    /// ID of the node.
    pub uid: Uid,
    /// Incarnation of the node.
    pub incarnation: u64,
    /// Replication of the node; `None` while the node is stopped.
    pub sync: Option<Sync>,
    /// Difference by which the clock of the node is ahead of the virtual time.
    offset_us: u64,
    pub(crate) deadline_us: Option<u64>,
    /// Time at which the node last stopped.
    pub(crate) down_us: u64,
    /// Statistics of sent messages.
    pub sent: SendStatistics,
    /// Number of notifications about deleted slots.
    pub gone: u64,
    /// Number of slots that were received through a relay.
    pub relayed: u64,
    told: BTreeMap<(Uid, SlotKey), SlotVersion>,
    incarnations: BTreeMap<Uid, u64>,
}

/// Epoch in all simulations.
pub const EPOCH: EpochId = EpochId { number: 1, id: Uid::from_u128(77) };

impl Node {
    pub(crate) fn new(index: usize, offset_us: u64) -> Self {
        Self {
            uid: Uid::from_u128(1_000 + index as u128),
            incarnation: 10_000_000,
            sync: None,
            offset_us,
            deadline_us: None,
            down_us: 0,
            sent: SendStatistics::default(),
            gone: 0,
            relayed: 0,
            told: BTreeMap::new(),
            incarnations: BTreeMap::new(),
        }
    }

    /// Returns the time of the node's clock.
    pub fn clock(&self, now_us: u64) -> BootInstant {
        BootInstant::from_nanos((now_us + self.offset_us) * 1_000)
    }

    /// Returns the virtual time of the next deadline of the replication.
    pub(crate) fn next_deadline_us(&self) -> Option<u64> {
        let nanos = self.sync.as_ref()?.next_deadline().as_nanos();
        Some((nanos.div_ceil(1_000)).saturating_sub(self.offset_us))
    }

    pub(crate) fn start(&mut self, now_us: u64, seed: u64, config: Config) {
        let origin = Origin { node: self.uid, incarnation: self.incarnation };
        self.sync = Some(Sync::new(self.clock(now_us), origin, EPOCH, seed, config));
    }

    pub(crate) fn crash(&mut self, now_us: u64) {
        self.sync = None;
        self.down_us = now_us;
        self.told.clear();
        self.incarnations.clear();
    }

    /// Processes a notification about a slot. Returns the violated invariant, if there is one. `said_us` contains the
    /// time at which each number was published.
    pub(crate) fn on_slot_change(
        &mut self,
        now_us: u64,
        origin: Origin,
        key: SlotKey,
        slot: Option<&Slot>,
        said_us: &[u64],
    ) -> Result<(), (&'static str, String)> {
        let newest = self.incarnations.entry(origin.node).or_default();
        invariants::incarnation(*newest, origin.incarnation).map_err(|what| ("incarnation", what))?;
        *newest = origin.incarnation;
        let before = self.told.get(&(origin.node, key.clone())).copied();
        let Some(slot) = slot else {
            self.gone += 1;
            return Ok(());
        };
        let number = number(&slot.value);
        invariants::not_deleted(before, origin.incarnation, number).map_err(|what| ("deleted", what))?;
        self.told.insert((origin.node, key), SlotVersion { incarnation: origin.incarnation, number });
        self.relayed += u64::from(slot.relayed);
        let said_us = said_us[usize::try_from(number).expect("small")];
        invariants::age(Duration::from_micros(now_us - said_us), slot.age).map_err(|what| ("age", what))
    }
}

/// Returns the number in a value. Later values have greater numbers.
pub fn number(value: &[u8]) -> u64 {
    u64::from_be_bytes(value[..8].try_into().expect("values begin with a number"))
}
