//! The slots of this node, which are numbered when they are sent.
//!
//! A newer value replaces a change that has not been sent yet. When a slot is sent, it gets the next sequence, and its
//! previous sequence becomes void. So answers to requests always contain the newest values, never old ones.
//!
//! **Invariant**: each slot with a value, and each tombstone above the horizon, has exactly one sequence.

mod lanes;

use std::{collections::BTreeMap, sync::Arc};

use acp_base::BootInstant;
use acp_wire_model::object::Facet;

use crate::{
    limits::{
        Config, DATAGRAMS_PER_WAKE, FLUSH_DELAY, PACE, REPORTER_BYTES_MAX, REPORTERS_MAX, TOMBSTONE_KEPT,
        TOMBSTONES_MAX, VALUE_BYTES_MAX,
    },
    pack::{Batch, Frame, item_bytes},
    slot::{Origin, RollingHash, SlotKey, Value},
    wire::{Blob, Digest, Header, Item, ItemContent, Range, ReporterHeartbeat, Status},
};
use lanes::Lanes;

/// Reason why a slot is not published. Nothing has changed then.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PublishError {
    /// The name of the reporter is too long or empty.
    #[error("a reporter's name has 1 to {REPORTER_BYTES_MAX} bytes, not {0}")]
    ReporterName(usize),
    /// The value is too large.
    #[error("a value of {0} bytes; a slot holds {VALUE_BYTES_MAX}")]
    TooLarge(usize),
    /// The node has too many reporters. This is a configuration error, because a node has fewer services.
    #[error("this node has {REPORTERS_MAX} reporters, the most there can be")]
    Reporters,
    /// There is no room. Other slots have to be withdrawn first.
    #[error("this node's slots have {slots} entries and {bytes} bytes, and there is no room for more")]
    Full {
        /// Current number of slots.
        slots: usize,
        /// Current size of their values in bytes.
        bytes: usize,
    },
}

/// A slot as it was last sent; a tombstone if it has no value.
#[derive(Debug)]
struct SentSlot {
    sequence: u64,
    value: Option<Value>,
    said: BootInstant,
}

/// A slot that waits to be sent.
#[derive(Debug)]
struct QueuedSlot {
    ticket: u64,
    value: Option<Value>,
    said: BootInstant,
}

#[derive(Debug, Default)]
struct LocalSlot {
    sent: Option<SentSlot>,
    queued: Option<QueuedSlot>,
}

impl LocalSlot {
    /// Returns the current value, whether it was sent or not.
    fn value(&self) -> Option<&Value> {
        self.queued.as_ref().map_or_else(|| self.sent.as_ref()?.value.as_ref(), |queued| queued.value.as_ref())
    }
}

/// The slots of this node.
#[derive(Debug)]
pub(crate) struct Publisher {
    pub(crate) origin: Origin,
    config: Config,
    newest: u64,
    horizon: u64,
    slots: BTreeMap<SlotKey, LocalSlot>,
    order: BTreeMap<u64, SlotKey>,
    tombstones: BTreeMap<u64, BootInstant>,
    rolling: RollingHash,
    status: Status,
    /// Number of slots with a value, and the size of their values.
    count: usize,
    bytes: usize,
    lanes: Lanes,
    /// Time of the last heartbeat of each reporter.
    reporters: BTreeMap<Arc<str>, BootInstant>,
    flush_at: Option<BootInstant>,
    flushed: Option<BootInstant>,
}

impl Publisher {
    pub(crate) fn new(origin: Origin, config: Config) -> Self {
        Self {
            origin,
            config,
            newest: 0,
            horizon: 0,
            slots: BTreeMap::new(),
            order: BTreeMap::new(),
            tombstones: BTreeMap::new(),
            rolling: RollingHash::default(),
            status: Status::default(),
            count: 0,
            bytes: 0,
            lanes: Lanes::default(),
            reporters: BTreeMap::new(),
            flush_at: None,
            flushed: None,
        }
    }

    pub(crate) const fn newest(&self) -> u64 {
        self.newest
    }

    pub(crate) const fn flush_at(&self) -> Option<BootInstant> {
        self.flush_at
    }

    /// Sets the value of a slot. Returns false for an unchanged status slot.
    pub(crate) fn put(&mut self, now: BootInstant, key: &SlotKey, bytes: Arc<[u8]>) -> Result<bool, PublishError> {
        self.check(key, bytes.len())?;
        // Publishing one slot does not confirm the other slots of its reporter; only `confirm` does.
        self.reporters.entry(Arc::clone(&key.reporter)).or_insert(now);
        let value = Value::new(bytes);
        let own = self.slots.entry(key.clone()).or_default();
        if key.facet == Facet::Status && own.value() == Some(&value) {
            return Ok(false);
        }
        self.queue(now, key, Some(value));
        Ok(true)
    }

    /// Deletes a slot. Returns false if it does not exist.
    pub(crate) fn withdraw(&mut self, now: BootInstant, key: &SlotKey) -> bool {
        let Some(own) = self.slots.get(key).filter(|own| own.value().is_some()) else { return false };
        if own.sent.as_ref().is_none_or(|sent| sent.value.is_none()) {
            self.unqueue(key);
            return true;
        }
        self.queue(now, key, None);
        true
    }

    /// Records a heartbeat: the reporter confirms all its status slots.
    pub(crate) fn confirm(&mut self, now: BootInstant, reporter: &str) {
        if let Some(at) = self.reporters.get_mut(reporter) {
            *at = now;
        }
    }

    fn check(&self, key: &SlotKey, length: usize) -> Result<(), PublishError> {
        let name = key.reporter.len();
        if name == 0 || name > REPORTER_BYTES_MAX {
            return Err(PublishError::ReporterName(name));
        }
        if length > VALUE_BYTES_MAX {
            return Err(PublishError::TooLarge(length));
        }
        if !self.reporters.contains_key(&key.reporter) && self.reporters.len() >= REPORTERS_MAX {
            return Err(PublishError::Reporters);
        }
        let old = self.slots.get(key).and_then(LocalSlot::value).map(Value::size);
        let slots = self.count + usize::from(old.is_none());
        if slots > self.config.own_slots_max || self.bytes + length - old.unwrap_or(0) > self.config.own_bytes_max {
            return Err(PublishError::Full { slots: self.count, bytes: self.bytes });
        }
        Ok(())
    }

    /// Queues a change. A slot that is already in the queue keeps its place.
    fn queue(&mut self, now: BootInstant, key: &SlotKey, value: Option<Value>) {
        let own = self.slots.entry(key.clone()).or_default();
        let old = own.value().map(Value::size);
        let new = value.as_ref().map(Value::size);
        let ticket = match own.queued.as_ref() {
            Some(queued) => queued.ticket,
            None => self.lanes.push(now, key, &self.config),
        };
        own.queued = Some(QueuedSlot { ticket, value, said: now });
        self.count = self.count + usize::from(new.is_some()) - usize::from(old.is_some());
        self.bytes = self.bytes + new.unwrap_or(0) - old.unwrap_or(0);
        // The first change after a pause is sent immediately, together with others that the driver has passed at the
        // same time. Later ones are collected. A lane that waits for its budget may have set a later time.
        let soon = self.flushed.map_or(now, |flushed| now.max(flushed + FLUSH_DELAY));
        self.flush_at = Some(self.flush_at.map_or(soon, |at| at.min(soon)));
    }

    /// Removes a slot from the queue. It was never sent, or its tombstone was already sent, so other nodes need no
    /// message.
    fn unqueue(&mut self, key: &SlotKey) {
        let Some(own) = self.slots.get_mut(key) else { return };
        let Some(queued) = own.queued.take() else { return };
        self.lanes.remove(key, queued.ticket);
        if let Some(value) = queued.value {
            self.count -= 1;
            self.bytes -= value.size();
        }
        if own.sent.is_none() {
            self.slots.remove(key);
        }
    }

    /// Sends the queued changes, as far as the rate limits allow.
    pub(crate) fn flush(&mut self, now: BootInstant, header: Header) -> Vec<Arc<[u8]>> {
        self.drop_tombstones(now);
        self.flushed = Some(now);
        let (mut made, mut batch, mut first) = (Vec::new(), Batch::default(), self.newest + 1);
        while let Some(key) = self.lanes.next(now) {
            let Some(item) = self.item(now, &key, self.newest + 1) else { break };
            if !batch.has_room(&item) {
                made.push(self.frame(header).delta(Range(first, self.newest), batch.take()));
                first = self.newest + 1;
                if made.len() >= DATAGRAMS_PER_WAKE {
                    break;
                }
            }
            self.number(now, &key, item_bytes(&item));
            batch.push(item);
        }
        if !batch.is_empty() {
            made.push(self.frame(header).delta(Range(first, self.newest), batch.take()));
        }
        self.flush_at = self.lanes.ready_at().map(|at| at.max(now + PACE));
        made
    }

    /// Returns the status slots with these sequences, for other domains.
    pub(crate) fn abroad(&self, now: BootInstant, header: Header, range: Range) -> (Frame, impl Iterator<Item = Item>) {
        let newest = self.status.newest.max(range.1);
        let frame = Frame { header, origin: self.origin, relayed: true, newest, horizon: self.horizon.min(newest) };
        (frame, self.items(now, range).filter(|item| item.key.facet == Facet::Status))
    }

    pub(crate) const fn status(&self) -> Status {
        self.status
    }

    pub(crate) const fn frame(&self, header: Header) -> Frame {
        Frame { header, origin: self.origin, relayed: false, newest: self.newest, horizon: self.horizon }
    }

    /// Returns the item for a queued slot.
    fn item(&self, now: BootInstant, key: &SlotKey, sequence: u64) -> Option<Item> {
        let queued = self.slots.get(key)?.queued.as_ref()?;
        Some(item(now, key, sequence, queued.value.as_ref(), queued.said))
    }

    /// Marks a queued slot as sent and assigns the next sequence to it.
    fn number(&mut self, now: BootInstant, key: &SlotKey, bytes: usize) {
        let Some(own) = self.slots.get_mut(key) else { return };
        let Some(queued) = own.queued.take() else { return };
        self.lanes.sent(key, queued.ticket, bytes);
        self.newest += 1;
        let new = SentSlot { sequence: self.newest, value: queued.value, said: queued.said };
        self.order.insert(new.sequence, key.clone());
        let is_value = new.value.is_some();
        if !is_value {
            self.tombstones.insert(new.sequence, now);
        }
        let old = own.sent.replace(new);
        if let Some(old) = &old {
            self.order.remove(&old.sequence);
            self.tombstones.remove(&old.sequence);
        }
        let was = old.filter(|old| old.value.is_some()).map(|old| old.sequence);
        self.count(key, is_value.then_some(self.newest), was);
    }

    /// Updates the counts and hashes. `is` and `was` are the new and the old sequence of the slot, if it has or had a
    /// value.
    fn count(&mut self, key: &SlotKey, is: Option<u64>, was: Option<u64>) {
        let is_state = key.facet == Facet::Status;
        if is_state {
            self.status.newest = self.newest;
        }
        for rolling in [Some(&mut self.rolling), is_state.then_some(&mut self.status.slots)].into_iter().flatten() {
            if let Some(was) = was {
                rolling.remove(key, was);
            }
            if let Some(is) = is {
                rolling.add(key, is);
            }
        }
    }

    fn drop_tombstones(&mut self, now: BootInstant) {
        while let Some((sequence, at)) = self.tombstones.first_key_value().map(|(sequence, at)| (*sequence, *at)) {
            if self.tombstones.len() <= TOMBSTONES_MAX && now.since(at) < TOMBSTONE_KEPT {
                break;
            }
            self.tombstones.remove(&sequence);
            self.horizon = self.horizon.max(sequence);
            let Some(key) = self.order.remove(&sequence) else { continue };
            if let Some(own) = self.slots.get_mut(&key) {
                own.sent = None;
                if own.queued.is_none() {
                    self.slots.remove(&key);
                }
            }
        }
    }

    /// Returns the slots and tombstones with these sequences.
    pub(crate) fn items(&self, now: BootInstant, range: Range) -> impl Iterator<Item = Item> {
        let within = self.order.range(range.0..=range.1);
        within.filter_map(move |(sequence, key)| {
            let sent = self.slots.get(key)?.sent.as_ref()?;
            Some(item(now, key, *sequence, sent.value.as_ref(), sent.said))
        })
    }

    /// Returns the value of a slot as it was last sent, or the queued value if it was never sent.
    pub(crate) fn value(&self, key: &SlotKey) -> Option<&Value> {
        let own = self.slots.get(key)?;
        own.sent.as_ref().and_then(|sent| sent.value.as_ref()).or_else(|| own.value())
    }

    /// Returns all slots with their current values.
    pub(crate) fn slots(&self) -> impl Iterator<Item = (&SlotKey, &Arc<[u8]>)> {
        self.slots.iter().filter_map(|(key, own)| Some((key, own.value()?.bytes()?)))
    }

    pub(crate) fn digest(&mut self, now: BootInstant) -> Digest {
        self.drop_tombstones(now);
        let stand = |(name, at): (&Arc<str>, &BootInstant)| ReporterHeartbeat {
            reporter: Arc::clone(name),
            age_ms: millis(now.since(*at)),
        };
        Digest {
            origin: self.origin,
            newest: self.newest,
            horizon: self.horizon,
            slots: self.rolling,
            reporters: self.reporters.iter().map(stand).collect(),
            status: Some(self.status),
        }
    }

    /// Starts a new incarnation, because other nodes know a higher one than this node. All slots get new sequences.
    pub(crate) fn begin_again(&mut self, incarnation: u64) {
        self.origin.incarnation = incarnation;
        (self.newest, self.horizon, self.rolling, self.status) = (0, 0, RollingHash::default(), Status::default());
        self.tombstones.clear();
        for key in std::mem::take(&mut self.order).into_values() {
            let Some(own) = self.slots.get_mut(&key) else { continue };
            match own.sent.as_mut() {
                Some(sent) if sent.value.is_some() => {
                    self.newest += 1;
                    sent.sequence = self.newest;
                    self.count(&key, Some(self.newest), None);
                    self.order.insert(self.newest, key);
                }
                Some(_) | None => own.sent = None,
            }
        }
        self.slots.retain(|_, own| own.sent.is_some() || own.queued.is_some());
    }
}

pub(crate) fn item(now: BootInstant, key: &SlotKey, sequence: u64, value: Option<&Value>, said: BootInstant) -> Item {
    Item { sequence, age_ms: millis(now.since(said)), key: key.clone(), said: item_content(value) }
}

pub(crate) fn item_content(value: Option<&Value>) -> ItemContent {
    match value {
        Some(Value::Inline(bytes)) => ItemContent::Value(Blob(Arc::clone(bytes))),
        Some(Value::Large { hash, length, .. }) => ItemContent::Large(*hash, *length),
        None => ItemContent::Gone,
    }
}

pub(crate) fn millis(age: std::time::Duration) -> u64 {
    u64::try_from(age.as_millis()).unwrap_or(u64::MAX)
}
