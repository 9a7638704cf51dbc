//! Slots: the status that reporters publish about objects. They are only kept in memory.
//!
//! Reporters on this node publish their slots directly. Slots from other nodes are stored by [`remote`]. Both have
//! limits of their own, so that neither can use up the room of the other.

mod check;
mod outbound;
mod remote;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use acp_base::{BootInstant, Uid};
use acp_wire_model::{Kind, object::Facet};
use serde_json::Value;

use crate::{
    limits::SLOTS_BYTES_MAX,
    refusal::Refusal,
    state::State,
    view::{SlotRecord, SlotView},
};
pub use outbound::{PendingSlots, SlotId};
pub(crate) use remote::RemoteSlotOutcome;
pub use remote::{RemoteSlot, RemoteValue};

/// One slot in a publication.
#[derive(Clone, Debug, PartialEq)]
pub struct SlotReport {
    /// Kind of the object.
    pub kind: Kind,
    /// ID of the object.
    pub uid: Uid,
    /// Name of the object; required for reported kinds.
    pub name: Option<String>,
    /// Facet of the slot.
    pub facet: Facet,
    /// The value; `None` deletes the slot.
    pub data: Option<Value>,
}

/// A publication of a reporter. It is stored completely or not at all.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Publication {
    /// Restart counter of the reporter; never decreases.
    pub incarnation: u64,
    /// Number of the publication; increases within an incarnation.
    pub sequence: u64,
    /// The slots.
    pub reports: Vec<SlotReport>,
    /// Whether to delete all slots of the reporter that are not in `reports`.
    pub replace: bool,
}

/// Change of an object's slots.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct SlotChange {
    pub(crate) kind: Kind,
    pub(crate) uid: Uid,
    /// Whether the slot comes from another node.
    pub(crate) is_heard: bool,
    pub(crate) what: SlotEffect,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum SlotEffect {
    /// The slots have changed. `stats_only` is set if only measurements changed.
    Put { stats_only: bool },
    /// The last slot of a reported object was deleted. Contains the name and the last slots of the object.
    Gone { name: Arc<str>, slots: Vec<SlotView> },
}

/// Result of a publication.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct PublishOutcome {
    /// IDs for which no declared object exists.
    pub(crate) unknown: Vec<Uid>,
    /// Changes in the order of the reports.
    pub(crate) changes: Vec<SlotChange>,
}

/// The slots of one object, and its name if it is a reported object.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Holder {
    pub(crate) kind: Kind,
    pub(crate) name: Option<Arc<str>>,
    /// Whether the first slot came from another node.
    is_heard: bool,
    slots: BTreeMap<(Arc<str>, Facet), Arc<SlotRecord>>,
}

impl Holder {
    const fn new(kind: Kind, is_heard: bool) -> Self {
        Self { kind, name: None, is_heard, slots: BTreeMap::new() }
    }

    /// Whether a reporter on this node has published a slot of the object.
    pub(crate) fn is_own(&self) -> bool {
        self.slots.values().any(|slot| slot.origin.is_none())
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
struct Reporter {
    /// The reporter's node; `None` for this node.
    origin: Option<Uid>,
    incarnation: u64,
    sequence: u64,
    slots: BTreeSet<(Uid, Facet)>,
    bytes: usize,
    /// Latest heartbeat. It is stored here and not in each slot, so that a heartbeat costs the same for any number of
    /// slots.
    stood: Option<Heartbeat>,
}

/// A heartbeat of a reporter: its status slots are still valid.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Heartbeat {
    at: BootInstant,
    /// The incarnation whose slots are confirmed; `None` for all.
    incarnation: Option<u64>,
}

/// Numbers of slots, bytes and reported objects.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Totals {
    slots: usize,
    bytes: usize,
    reported: usize,
}

/// All slots of all reporters.
#[derive(Clone, Debug, PartialEq)]
pub struct Slots {
    holders: BTreeMap<Uid, Holder>,
    names: BTreeMap<Kind, BTreeMap<Arc<str>, BTreeSet<Uid>>>,
    reporters: BTreeMap<Arc<str>, Reporter>,
    /// Totals for reporters on this node; `heard` are those for other nodes.
    own: Totals,
    heard: Totals,
    said: outbound::UnsentSlots,
    bytes_max: usize,
}

impl Default for Slots {
    fn default() -> Self {
        Self::with_capacity(SLOTS_BYTES_MAX)
    }
}

impl Slots {
    /// Creates an empty table for values of up to this many bytes of JSON.
    pub const fn with_capacity(bytes_max: usize) -> Self {
        Self {
            holders: BTreeMap::new(),
            names: BTreeMap::new(),
            reporters: BTreeMap::new(),
            own: Totals { slots: 0, bytes: 0, reported: 0 },
            heard: Totals { slots: 0, bytes: 0, reported: 0 },
            said: outbound::UnsentSlots::new(),
            bytes_max,
        }
    }

    /// Returns the number of slots.
    pub const fn len(&self) -> usize {
        self.own.slots + self.heard.slots
    }

    /// Whether there are no slots.
    pub const fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the total size of all values as JSON, in bytes.
    pub const fn bytes(&self) -> usize {
        self.own.bytes + self.heard.bytes
    }

    pub(crate) fn holder(&self, uid: Uid) -> Option<&Holder> {
        self.holders.get(&uid)
    }

    /// Returns the slots of an object.
    pub(crate) fn of(&self, holder: &Holder) -> Vec<SlotView> {
        let view = |slot: &Arc<SlotRecord>| SlotView { slot: Arc::clone(slot), stood: self.confirmed_at(slot) };
        holder.slots.values().map(view).collect()
    }

    /// Returns when a slot was published or last confirmed by a heartbeat. Heartbeats do not confirm measurements.
    fn confirmed_at(&self, slot: &SlotRecord) -> BootInstant {
        let stood = self.reporters.get(&slot.reporter).and_then(|reporter| reporter.stood);
        let counts = |stood: &Heartbeat| {
            slot.facet == Facet::Status && stood.incarnation.is_none_or(|incarnation| incarnation == slot.incarnation)
        };
        stood.filter(counts).map_or(slot.received, |stood| stood.at.max(slot.received))
    }

    /// Returns the reported objects of a kind, sorted by name.
    pub(crate) fn reported(&self, kind: Kind) -> impl Iterator<Item = (&Arc<str>, Uid)> {
        let names = self.names.get(&kind).into_iter().flatten();
        names.flat_map(|(name, uids)| uids.iter().map(move |uid| (name, *uid)))
    }

    /// Finds a reported object by name. If there are several, objects of this node take precedence, then the latest
    /// one.
    pub(crate) fn find(&self, kind: Kind, name: &str) -> Option<Uid> {
        let named = self.names.get(&kind)?.get(name)?;
        let own = named.iter().rfind(|uid| self.holder(**uid).is_some_and(Holder::is_own));
        own.or_else(|| named.last()).copied()
    }

    /// Finds a reported object by name among the objects that reporters on the node `node` have published.
    pub(crate) fn find_on(&self, kind: Kind, node: &str, name: &str) -> Option<Uid> {
        let named = self.names.get(&kind)?.get(name)?;
        let is_there = |slot: &SlotRecord| slot.reporter.rsplit_once('@').is_some_and(|(_, on)| on == node);
        let of = |uid: &Uid| self.holder(*uid).is_some_and(|holder| holder.slots.values().any(|slot| is_there(slot)));
        named.iter().rfind(|uid| of(uid)).copied()
    }

    /// Stores a publication of a reporter. If it is rejected, nothing is stored.
    ///
    /// An unchanged value renews the slot's timestamp, but is not reported as a change. Otherwise a reporter that
    /// publishes in response to changes would trigger itself forever. A publication without reports is a heartbeat: it
    /// confirms all status slots of the reporter, but not its measurements.
    pub(crate) fn publish(
        &mut self,
        state: &State,
        now: BootInstant,
        reporter: &str,
        publication: Publication,
    ) -> Result<PublishOutcome, Refusal> {
        self.check_order(reporter, &publication)?;
        self.displace(reporter);
        let values = self.check_reports(state, &publication)?;
        self.check_room(reporter, &publication, &values)?;
        let name =
            self.reporters.get_key_value(reporter).map_or_else(|| Arc::from(reporter), |(name, _)| Arc::clone(name));
        let known = self.reporters.entry(Arc::clone(&name)).or_default();
        (known.incarnation, known.sequence) = (publication.incarnation, publication.sequence);
        if publication.reports.is_empty() && !publication.replace {
            // A heartbeat only confirms slots of the same incarnation.
            known.stood = Some(Heartbeat { at: now, incarnation: Some(publication.incarnation) });
            self.said.confirm(&name);
            return Ok(PublishOutcome::default());
        }
        let mut stale = if publication.replace { known.slots.clone() } else { BTreeSet::new() };
        let mut published = PublishOutcome::default();
        for (report, value) in publication.reports.into_iter().zip(values) {
            let key = (report.uid, report.facet);
            if report.kind.is_declared() && state.get(report.uid).is_none_or(|record| record.kind != report.kind) {
                published.unknown.push(report.uid);
                continue;
            }
            let change = match value {
                Some(data) => {
                    stale.remove(&key);
                    let slot = SlotRecord {
                        reporter: Arc::clone(&name),
                        origin: None,
                        facet: report.facet,
                        incarnation: publication.incarnation,
                        sequence: publication.sequence,
                        received: now,
                        data,
                    };
                    self.put(report.kind, report.uid, report.name, slot)
                }
                None => self.take_back(&name, key),
            };
            published.changes.extend(change);
        }
        published.changes.extend(stale.into_iter().filter_map(|key| self.take_back(&name, key)).collect::<Vec<_>>());
        Ok(published)
    }

    /// Deletes the slots of declared objects that do not exist in this state.
    pub(crate) fn keep_declared(&mut self, state: &State) {
        let is_gone = |uid: &Uid, holder: &Holder| {
            holder.kind.is_declared() && state.get(*uid).is_none_or(|record| record.kind != holder.kind)
        };
        let gone: Vec<Uid> =
            self.holders.iter().filter(|(uid, holder)| is_gone(uid, holder)).map(|(uid, _)| *uid).collect();
        for uid in gone {
            drop(self.forget(uid));
        }
    }

    /// Deletes all slots of a deleted object and returns them.
    pub(crate) fn forget(&mut self, uid: Uid) -> Vec<SlotView> {
        let slots = self.holders.get(&uid).map(|holder| self.of(holder)).unwrap_or_default();
        for slot in &slots {
            self.take_back(&slot.reporter, (uid, slot.facet));
        }
        slots
    }

    fn put(&mut self, kind: Kind, uid: Uid, name: Option<String>, slot: SlotRecord) -> Option<SlotChange> {
        // A new reported object always gets a name here, so `renamed` is also true for new objects.
        let is_heard = slot.origin.is_some();
        // For the name of an object, reporters on this node take precedence over those on other nodes.
        let may_name = !is_heard || !self.holder(uid).is_some_and(Holder::is_own);
        let renamed =
            !kind.is_declared() && may_name && self.rename((kind, uid), name.unwrap_or_default().as_str(), is_heard);
        let holder = self.holders.entry(uid).or_insert_with(|| Holder::new(kind, is_heard));
        let (facet, bytes) = (slot.facet, slot.data.text().len());
        let key = (Arc::clone(&slot.reporter), facet);
        let old = holder.slots.get(&key);
        let is_same = old.is_some_and(|old| old.data == slot.data);
        let old_bytes = old.map(|old| old.data.text().len());
        if let Some(reporter) = self.reporters.get_mut(&key.0) {
            reporter.slots.insert((uid, facet));
            reporter.bytes = reporter.bytes + bytes - old_bytes.unwrap_or(0);
        }
        if !is_heard {
            self.said.note(SlotId { kind, uid, reporter: Arc::clone(&key.0), facet });
        }
        holder.slots.insert(key, Arc::new(slot));
        let totals = self.totals(is_heard);
        totals.bytes = totals.bytes + bytes - old_bytes.unwrap_or(0);
        totals.slots += usize::from(old_bytes.is_none());
        if is_same && !renamed {
            return None;
        }
        let stats_only = facet == Facet::Stats && !renamed;
        Some(SlotChange { kind, uid, is_heard, what: SlotEffect::Put { stats_only } })
    }

    fn take_back(&mut self, reporter: &Arc<str>, (uid, facet): (Uid, Facet)) -> Option<SlotChange> {
        let holder = self.holders.get(&uid)?;
        let before = (holder.slots.len() == 1).then(|| self.of(holder));
        let holder = self.holders.get_mut(&uid)?;
        let slot = holder.slots.remove(&(Arc::clone(reporter), facet))?;
        let (kind, is_heard) = (holder.kind, slot.origin.is_some());
        if !is_heard {
            self.said.note(SlotId { kind, uid, reporter: Arc::clone(reporter), facet });
        }
        let totals = self.totals(is_heard);
        totals.slots -= 1;
        totals.bytes -= slot.data.text().len();
        if let Some(reporter) = self.reporters.get_mut(reporter) {
            reporter.slots.remove(&(uid, facet));
            reporter.bytes -= slot.data.text().len();
        }
        let ended = before.map(|slots| (self.remove_holder(uid), slots));
        let what = match ended {
            Some((Some(name), slots)) => SlotEffect::Gone { name, slots },
            Some((None, _)) | None => SlotEffect::Put { stats_only: facet == Facet::Stats },
        };
        Some(SlotChange { kind, uid, is_heard, what })
    }

    /// Stores the name of a reported object, and creates the object if necessary. Returns whether anything has changed.
    fn rename(&mut self, (kind, uid): (Kind, Uid), name: &str, is_heard: bool) -> bool {
        let old = self.holders.get(&uid).and_then(|holder| holder.name.clone());
        if old.as_deref() == Some(name) {
            return false;
        }
        if let Some(old) = &old {
            self.drop_name(kind, old, uid);
        }
        let name: Arc<str> = Arc::from(name);
        self.names.entry(kind).or_default().entry(Arc::clone(&name)).or_default().insert(uid);
        let holder = self.holders.entry(uid).or_insert_with(|| Holder::new(kind, is_heard));
        holder.name = Some(name);
        let is_heard = holder.is_heard;
        self.totals(is_heard).reported += usize::from(old.is_none());
        true
    }

    /// Removes an object's entry. Returns its name if it is a reported object.
    fn remove_holder(&mut self, uid: Uid) -> Option<Arc<str>> {
        let holder = self.holders.remove(&uid)?;
        let name = holder.name?;
        self.drop_name(holder.kind, &name, uid);
        self.totals(holder.is_heard).reported -= 1;
        Some(name)
    }

    const fn totals(&mut self, is_heard: bool) -> &mut Totals {
        if is_heard { &mut self.heard } else { &mut self.own }
    }

    fn drop_name(&mut self, kind: Kind, name: &str, uid: Uid) {
        let Some(names) = self.names.get_mut(&kind) else { return };
        if let Some(uids) = names.get_mut(name) {
            uids.remove(&uid);
            if uids.is_empty() {
                names.remove(name);
            }
        }
    }
}
