//! Passes slots of other nodes from the replication to the database.
//!
//! A slot can arrive before the log entry that declares its object, or before this node knows the sender as a member.
//! Such slots are retried.

use std::{collections::BTreeSet, time::Duration};

use acp_base::{BootInstant, Uid};
use acp_core_cdb::RemoteSlot;
use acp_core_status_sync::{Slot, SlotKey, Sync};

use super::{rollup, roster::Roster, value};
use crate::{
    peers::Peer,
    service::{Handle, Heartbeat},
};

/// Maximum number of slots that wait for their object. If there are more, all slots are passed to the database again.
const UNKNOWN_MAX: usize = 4_096;

/// Number of slots passed to the database at once.
const BATCH_MAX: usize = 256;

/// First pause before unknown slots are retried. It doubles each time up to `AGAIN_MAX`.
const AGAIN_MIN: Duration = Duration::from_millis(50);
const AGAIN_MAX: Duration = Duration::from_secs(2);

/// Slots and heartbeats that wait to be passed to the database.
#[derive(Debug)]
pub(super) struct InboundSlots {
    heard: Vec<RemoteSlot>,
    /// Keys of the slots in `heard`, in the same order.
    keys: Vec<(Uid, SlotKey)>,
    stood: Vec<Heartbeat>,
    unknown: BTreeSet<(Uid, SlotKey)>,
    /// Whether more than `UNKNOWN_MAX` slots waited.
    is_more: bool,
    again_at: Option<BootInstant>,
    pause: Duration,
}

impl InboundSlots {
    pub(super) const fn new() -> Self {
        Self {
            heard: Vec::new(),
            keys: Vec::new(),
            stood: Vec::new(),
            unknown: BTreeSet::new(),
            is_more: false,
            again_at: None,
            pause: AGAIN_MIN,
        }
    }

    /// Accepts a changed slot.
    pub(super) fn changed(
        &mut self,
        now: BootInstant,
        roster: &Roster,
        (node, key): (Uid, SlotKey),
        slot: Option<&Slot>,
    ) {
        // Nodes receive the measurements of their own domain directly, so they ignore the rolled-up ones.
        let measured = rollup::measured(&key);
        if measured.is_some() && roster.is_near(node) {
            return;
        }
        let Some(name) = roster.name(node) else {
            if slot.is_some() {
                self.wait(now, (node, key));
            }
            return;
        };
        match value::heard(now, (node, name), measured.as_ref().unwrap_or(&key), slot) {
            Some(heard) => {
                self.heard.push(heard);
                self.keys.push((node, key));
            }
            None => tracing::debug!(%node, object = %key.uid, "cannot decode the slot of another node"),
        }
    }

    /// Accepts a heartbeat: the reporter's slots are still valid.
    pub(super) fn stood(&mut self, roster: &Roster, node: Uid, noun: &str, at: BootInstant) {
        if let Some(name) = roster.name(node) {
            self.stood.push(Heartbeat { origin: node, reporter: value::reporter(noun, name), at });
        }
    }

    /// Removes the slots of a node that was removed or renamed. After a rename, they return under the new name.
    pub(super) fn left(&mut self, now: BootInstant, sync: &Sync, peer: &Peer) {
        for (key, _slot) in sync.slots(now, peer.uid) {
            let said = rollup::measured(key);
            self.heard.extend(value::heard(now, (peer.uid, &peer.name), said.as_ref().unwrap_or(key), None));
            self.keys.push((peer.uid, key.clone()));
        }
    }

    /// Passes all slots of one node, or of all nodes, to the database again.
    pub(super) fn offer(&mut self, now: BootInstant, sync: &Sync, roster: &Roster, of: Option<Uid>) {
        for node in roster.peers.keys().filter(|node| of.is_none_or(|of| of == **node)) {
            for (key, slot) in sync.slots(now, *node) {
                self.changed(now, roster, (*node, key.clone()), Some(&slot));
            }
        }
    }

    /// Returns when [`Self::again`] is due.
    pub(super) const fn next_deadline(&self) -> Option<BootInstant> {
        self.again_at
    }

    /// Retries the slots whose object was unknown.
    pub(super) fn again(&mut self, now: BootInstant, sync: &Sync, roster: &Roster) {
        if self.again_at.is_none_or(|at| now < at) {
            return;
        }
        self.again_at = None;
        self.pause = (self.pause * 2).min(AGAIN_MAX);
        let unknown = std::mem::take(&mut self.unknown);
        if std::mem::take(&mut self.is_more) {
            return self.offer(now, sync, roster, None);
        }
        for (node, key) in unknown {
            // Slots that were deleted meanwhile are skipped.
            if let Some(slot) = sync.get(now, node, &key) {
                self.changed(now, roster, (node, key), Some(&slot));
            }
        }
    }

    /// Passes everything that waits to the database.
    pub(super) async fn flush(&mut self, now: BootInstant, database: &Handle) {
        while !self.heard.is_empty() || !self.stood.is_empty() {
            let rest = self.heard.split_off(self.heard.len().min(BATCH_MAX));
            let rest_keys = self.keys.split_off(self.keys.len().min(BATCH_MAX));
            let (heard, keys) =
                (std::mem::replace(&mut self.heard, rest), std::mem::replace(&mut self.keys, rest_keys));
            // If the database task has ended, this task ends soon, too.
            let Ok(unknown) = database.store_remote_slots(heard, std::mem::take(&mut self.stood)).await else { return };
            for place in unknown {
                if let Some(key) = keys.get(place) {
                    self.wait(now, key.clone());
                }
            }
        }
        if self.unknown.is_empty() {
            self.pause = AGAIN_MIN;
        }
    }

    fn wait(&mut self, now: BootInstant, slot: (Uid, SlotKey)) {
        if self.unknown.len() < UNKNOWN_MAX {
            self.unknown.insert(slot);
        } else {
            self.is_more = true;
        }
        let at = now + self.pause;
        self.again_at = Some(self.again_at.map_or(at, |earlier| earlier.min(at)));
    }
}
