//! The replication state of one origin.
//!
//! A delta lists all slots with sequences in its range. So the received sequences are a set, and gaps in it are
//! requested. An item is accepted if its sequence has not been received yet and is higher than the sequence of the
//! slot.
//!
//! The set tells what to request, not which slots are held. A sequence may have arrived as void because its slot had a
//! newer value, and that value may be lost. So two replicas can have received the same sequences and still hold
//! different slots. While the origin is alive, its digest reveals this. After its death, the survivors compare a **hash
//! of their slots** in summaries. If the hashes differ, they send each other all slots, and an item is also accepted if
//! its sequence is void here. So for each slot, the highest sequence that any survivor holds is kept. This does not
//! apply up to the horizon, because the newer value may have been a tombstone that was already deleted. A slot up to
//! there that is void for one survivor is deleted on all.
//!
//! If a gap reaches below the origin's horizon, it may hide a tombstone that no longer exists. Then the replica starts
//! a **sweep**: it requests everything up to the horizon again, and marks slots whose sequences are not listed any more
//! as doubtful. When nothing is missing any more, it deletes the slots that are still doubtful.
//!
//! **Invariant**: the sequence of a slot only increases, and a deleted slot can only come back with a higher sequence.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use acp_base::{BootInstant, Uid};
use acp_wire_model::object::Facet;

use super::room::Room;
use crate::{
    limits::{SILENT_AFTER, SWEEP_RETRY, SWEEP_RETRY_MAX, TOMBSTONE_KEPT, TOMBSTONES_HELD_MAX},
    pack::Frame,
    publisher::item,
    ranges::{Range, Ranges},
    slot::{Origin, RollingHash, SlotKey, Value},
    wire::{Delta, Digest, Header, Item, ItemContent, OriginPosition},
};

/// A slot of another node; a tombstone if it has no value.
#[derive(Clone, Debug)]
pub(crate) struct ReplicaSlot {
    pub(crate) sequence: u64,
    pub(crate) value: Option<Value>,
    /// Time of arrival.
    pub(crate) received: BootInstant,
    /// Age at that time.
    pub(crate) age: Duration,
    pub(crate) relayed: bool,
}

impl ReplicaSlot {
    pub(crate) fn age(&self, now: BootInstant) -> Duration {
        self.age.saturating_add(now.since(self.received))
    }
}

/// A doubtful slot: its sequence was not listed, although it would be if the slot still had this value.
#[derive(Clone, Copy, Debug)]
struct Doubt {
    /// Sequence of the slot.
    sequence: u64,
    /// The slot is deleted if it still has the same sequence when everything up to here has been received.
    until: u64,
}

/// Keys of the changed slots.
pub(crate) type Changes = Vec<SlotKey>;

/// The replication state of one origin.
#[derive(Debug)]
pub(crate) struct OriginReplica {
    pub(crate) origin: Origin,
    /// Highest known sequence.
    newest: u64,
    /// Highest horizon that any node has announced.
    heeded: u64,
    /// Horizon of this replica: tombstones up to here may have been deleted.
    horizon: u64,
    received: Ranges,
    sweep: Ranges,
    /// Minimum value of `newest` in answers to the sweep.
    sweep_floor: u64,
    sweep_at: Option<BootInstant>,
    sweeps: u32,
    doubts: BTreeMap<SlotKey, Doubt>,
    pub(crate) slots: BTreeMap<SlotKey, ReplicaSlot>,
    order: BTreeMap<u64, SlotKey>,
    tombstones: BTreeMap<u64, BootInstant>,
    rolling: RollingHash,
    bytes: usize,
    /// Whether a value was rejected for lack of room.
    is_starved: bool,
    /// Time of the last message from the origin itself or, for another domain, from a relay that hears it.
    pub(crate) heard: Option<BootInstant>,
    /// The relay that sent this message.
    pub(crate) via: Option<Uid>,
    /// Highest known sequence of a status slot.
    status_newest: u64,
    /// Latest digest for other domains, with the time of its arrival.
    digest: Option<(BootInstant, Digest)>,
    /// Whether the origin was heard with a lower incarnation.
    pub(crate) is_overtaken: bool,
    pub(crate) nack_at: Option<BootInstant>,
    pub(crate) nacks: u32,
}

impl OriginReplica {
    pub(crate) fn new(origin: Origin) -> Self {
        Self {
            origin,
            newest: 0,
            heeded: 0,
            horizon: 0,
            received: Ranges::default(),
            sweep: Ranges::default(),
            sweep_floor: 0,
            sweep_at: None,
            sweeps: 0,
            doubts: BTreeMap::new(),
            slots: BTreeMap::new(),
            order: BTreeMap::new(),
            tombstones: BTreeMap::new(),
            rolling: RollingHash::default(),
            bytes: 0,
            is_starved: false,
            heard: None,
            via: None,
            status_newest: 0,
            digest: None,
            is_overtaken: false,
            nack_at: None,
            nacks: 0,
        }
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn is_silent(&self, now: BootInstant) -> bool {
        self.heard.is_none_or(|at| now.since(at) > SILENT_AFTER)
    }

    /// Whether all known sequences of the origin have been received.
    pub(crate) fn is_whole(&self) -> bool {
        self.received.contiguous() >= self.newest && self.sweep.is_empty()
    }

    /// Returns the sequences to request.
    pub(crate) fn wanted(&self) -> Ranges {
        let mut wanted = self.sweep.clone();
        for range in self.received.missing(self.newest) {
            if !wanted.insert(range) {
                break;
            }
        }
        wanted
    }

    pub(crate) fn known(&self, now: BootInstant) -> OriginPosition {
        let sure = if self.sweep.is_empty() { u64::MAX } else { self.sweep.lowest() - 1 };
        OriginPosition {
            origin: self.origin,
            contiguous: self.received.contiguous().min(sure),
            highest: self.received.highest(),
            count: self.received.count(),
            hash: (!self.is_starved).then_some(self.rolling.hash),
            silent: self.is_silent(now),
        }
    }

    /// Returns the sequences that another node lacks. Empty if values may be missing here for lack of room.
    pub(crate) fn ahead_of(&self, now: BootInstant, other: Option<&OriginPosition>) -> Ranges {
        let own = self.known(now);
        let other = other.filter(|other| other.origin.incarnation >= own.origin.incarnation);
        let is_newer = other.is_some_and(|other| other.origin.incarnation > own.origin.incarnation);
        let is_ahead = other.is_none_or(|other| {
            own.contiguous > other.contiguous || own.highest > other.highest || own.count > other.count
        });
        let differs = other.is_some_and(|other| differ(&own, other));
        if is_newer || !(is_ahead || differs) || self.is_starved {
            return Ranges::default();
        }
        let mut lacking = self.received.clone();
        let from = other.filter(|_| !differs).map_or(0, |other| other.contiguous);
        if from > 0 && !lacking.remove(Range(1, from)) {
            return Ranges::default();
        }
        lacking
    }

    /// Returns the slots and tombstones with these sequences.
    pub(crate) fn items(&self, now: BootInstant, range: Range) -> impl Iterator<Item = Item> {
        self.order.range(range.0..=range.1).filter_map(move |(sequence, key)| {
            let held = self.slots.get(key)?;
            let mut item = item(now, key, *sequence, held.value.as_ref(), now);
            item.age_ms = crate::publisher::millis(held.age(now));
            Some(item)
        })
    }

    /// Returns the received sequences.
    pub(crate) const fn received(&self) -> &Ranges {
        &self.received
    }

    pub(crate) const fn is_starved(&self) -> bool {
        self.is_starved
    }

    /// Returns the highest sequence of a status slot, and the digest for other domains with its current age.
    pub(crate) fn abroad(&self, now: BootInstant) -> (u64, Option<Digest>) {
        let digest = self.digest.as_ref().map(|(at, digest)| {
            let mut digest = digest.clone();
            digest.add_age(now.since(*at));
            digest
        });
        (self.status_newest, digest)
    }

    /// Returns the status slots with these sequences, for other domains. The message does not claim more than this
    /// replica has received.
    pub(crate) fn items_for_export(
        &self,
        now: BootInstant,
        header: Header,
        range: Range,
    ) -> (Frame, impl Iterator<Item = Item>) {
        let newest = range.1.max(self.status_newest.min(self.view(range.1).0));
        let frame = Frame { header, origin: self.origin, relayed: true, newest, horizon: self.horizon.min(newest) };
        (frame, self.items(now, range).filter(|item| item.key.facet == Facet::Status))
    }

    /// Returns the sequence up to which this replica has received everything, starting from a received sequence, and
    /// the horizon there.
    pub(crate) fn view(&self, sequence: u64) -> (u64, u64) {
        let end = self.received.iter().find(|range| range.1 >= sequence).map_or(sequence, |range| range.1);
        (end, self.horizon.min(end))
    }

    /// Processes a delta of this incarnation. Returns false if it must be requested again, because there are too many
    /// gaps.
    pub(crate) fn take(&mut self, now: BootInstant, delta: Delta, room: &mut Room, changes: &mut Changes) -> bool {
        let range = Range(delta.first, delta.last);
        let mut received = self.received.clone();
        if !received.insert(range) {
            return false;
        }
        self.apply_horizon(delta.horizon);
        self.newest = self.newest.max(delta.newest);
        let sweeps = !self.sweep.is_empty() && delta.newest >= self.sweep_floor;
        // The origin does not list slots that it has deleted, so this cannot bring any back.
        let may_retake = sweeps && !delta.relayed && delta.newest == self.newest;
        let named: Vec<u64> = delta.items.iter().map(|item| item.sequence).collect();
        for item in delta.items {
            if (may_retake || self.may_take(item.sequence))
                && self.slots.get(&item.key).is_none_or(|held| held.sequence < item.sequence)
            {
                self.put(now, item, delta.relayed, room, changes);
            }
        }
        let until = if delta.relayed { delta.horizon } else { delta.newest };
        // Slots that are void for another node up to the horizon may have been deleted, so they are deleted here as
        // well.
        let floor = if !self.sweep.is_empty() {
            self.sweep_floor
        } else if delta.relayed {
            delta.horizon
        } else {
            0
        };
        self.doubt(range, floor, &named, until);
        if sweeps {
            // If this would need too many ranges, the range stays in the sweep and is requested again.
            self.sweep.remove(range);
        }
        self.received = received;
        self.settle(room, changes);
        true
    }

    /// Whether an item with this sequence contains new information: the sequence has not been received, or it was void
    /// because of a newer value that may be lost. Up to the horizon, a void sequence may belong to a deleted slot, so
    /// it stays void.
    fn may_take(&self, sequence: u64) -> bool {
        let is_void = sequence > self.horizon && !self.order.contains_key(&sequence);
        is_void || !self.received.contains(sequence)
    }

    /// Processes a digest of the origin. Returns true if this replica holds the same slots.
    pub(crate) fn compare(
        &mut self,
        now: BootInstant,
        digest: &Digest,
        room: &mut Room,
        changes: &mut Changes,
    ) -> bool {
        self.apply_horizon(digest.horizon);
        if let Some(abroad) = digest.abroad().filter(|_| digest.newest >= self.newest) {
            self.status_newest = self.status_newest.max(abroad.newest);
            self.digest = Some((now, abroad));
        }
        self.newest = self.newest.max(digest.newest);
        self.settle(room, changes);
        if !self.is_whole() || digest.newest < self.newest {
            return false;
        }
        if digest.slots == self.rolling {
            (self.is_starved, self.sweeps, self.sweep_at) = (false, 0, None);
            return true;
        }
        if self.sweep_at.is_none_or(|at| now >= at) {
            let wait = SWEEP_RETRY.saturating_mul(1 << self.sweeps.min(10)).min(SWEEP_RETRY_MAX);
            self.sweep_at = Some(now + wait);
            self.sweeps += 1;
            self.begin_sweep(digest.newest);
        }
        false
    }

    /// Processes the horizon of another node. Tombstones up to the horizon no longer exist. So if sequences up to there
    /// are missing, this replica may hold deleted slots and starts a sweep.
    fn apply_horizon(&mut self, horizon: u64) {
        if horizon > self.heeded && self.received.contiguous() < horizon {
            self.begin_sweep(horizon);
        }
        self.heeded = self.heeded.max(horizon);
        self.horizon = self.horizon.max(horizon);
    }

    fn begin_sweep(&mut self, to: u64) {
        self.sweep = Ranges::up_to(to);
        self.sweep_floor = to;
    }

    /// Marks slots in the range, up to `floor`, as doubtful if they were not listed.
    fn doubt(&mut self, range: Range, floor: u64, named: &[u64], until: u64) {
        let Some(range) = range.and(Range(1, floor)) else { return };
        let held = self.order.range(range.0..=range.1);
        let unnamed = held.filter(|(sequence, _)| named.binary_search(sequence).is_err());
        for (sequence, key) in unnamed {
            self.doubts.entry(key.clone()).or_insert(Doubt { sequence: *sequence, until });
        }
    }

    fn settle(&mut self, room: &mut Room, changes: &mut Changes) {
        if self.doubts.is_empty() {
            return;
        }
        let contiguous = self.received.contiguous();
        let (settled, open) =
            std::mem::take(&mut self.doubts).into_iter().partition(|(_, doubt)| doubt.until <= contiguous);
        self.doubts = open;
        let settled: BTreeMap<SlotKey, Doubt> = settled;
        for (key, doubt) in settled {
            if self.slots.get(&key).is_some_and(|held| held.sequence == doubt.sequence) {
                self.remove(&key, room);
                changes.push(key);
            }
        }
    }

    fn put(&mut self, now: BootInstant, item: Item, relayed: bool, room: &mut Room, changes: &mut Changes) {
        let Item { sequence, age_ms, key, said } = item;
        if key.facet == Facet::Status {
            self.status_newest = self.status_newest.max(sequence);
        }
        let value = match said {
            ItemContent::Value(value) => Some(Value::Inline(value.0)),
            ItemContent::Large(hash, length) => Some(Value::Large { hash, length, bytes: self.bytes_of(&key, hash) }),
            ItemContent::Gone => None,
        };
        let old = self.slots.get(&key).map(|held| held.value.as_ref().map_or(0, Value::size));
        let new = value.as_ref().map_or(0, Value::size);
        if !room.has(old, new, self.slots.len(), self.bytes) {
            self.is_starved = true;
            room.refused += 1;
            return;
        }
        // Each sequence belongs to exactly one slot. If another slot has this one, it is wrong and must be removed.
        if let Some(other) = self.order.get(&sequence).filter(|other| **other != key).cloned() {
            self.remove(&other, room);
            changes.push(other);
        }
        self.remove(&key, room);
        room.add(new);
        self.bytes += new;
        self.order.insert(sequence, key.clone());
        if value.is_some() {
            self.rolling.add(&key, sequence);
        } else {
            self.tombstones.insert(sequence, now);
        }
        let age = Duration::from_millis(age_ms);
        self.slots.insert(key.clone(), ReplicaSlot { sequence, value, received: now, age, relayed });
        changes.push(key);
        self.drop_tombstones(now, room);
    }

    /// Returns the value if it was already fetched, so that it is not fetched again.
    fn bytes_of(&self, key: &SlotKey, wanted: crate::slot::Hash) -> Option<Arc<[u8]>> {
        match self.slots.get(key)?.value.as_ref()? {
            Value::Large { hash, bytes, .. } if *hash == wanted => bytes.clone(),
            Value::Large { .. } | Value::Inline(_) => None,
        }
    }

    fn drop_tombstones(&mut self, now: BootInstant, room: &mut Room) {
        while let Some((sequence, at)) = self.tombstones.first_key_value().map(|(sequence, at)| (*sequence, *at)) {
            if self.tombstones.len() <= TOMBSTONES_HELD_MAX && now.since(at) < TOMBSTONE_KEPT {
                break;
            }
            self.horizon = self.horizon.max(sequence);
            if let Some(key) = self.order.get(&sequence).cloned() {
                self.remove(&key, room);
            }
        }
    }

    fn remove(&mut self, key: &SlotKey, room: &mut Room) {
        self.doubts.remove(key);
        let Some(old) = self.slots.remove(key) else { return };
        self.order.remove(&old.sequence);
        self.tombstones.remove(&old.sequence);
        let bytes = old.value.as_ref().map_or(0, Value::size);
        if old.value.is_some() {
            self.rolling.remove(key, old.sequence);
        }
        self.bytes -= bytes;
        room.remove(bytes);
    }

    /// Releases the room used by this origin.
    pub(crate) fn vacate(&self, room: &mut Room) {
        room.slots -= self.slots.len();
        room.bytes -= self.bytes;
    }
}

/// Whether two replicas hold different slots although they have received the same number of sequences.
fn differ(one: &OriginPosition, other: &OriginPosition) -> bool {
    let as_far = one.contiguous == other.contiguous && one.highest == other.highest && one.count == other.count;
    as_far && one.hash.zip(other.hash).is_some_and(|(one, other)| one != other)
}
