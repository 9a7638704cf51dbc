//! Slots of this node that have changed since they were last sent to the other nodes.
//!
//! **Invariant**: another node that applies all batches in order has the same slots as this node. At most one change is
//! pending for each slot.

use std::{collections::BTreeSet, sync::Arc};

use acp_base::{Name, Uid};
use acp_wire_model::{Kind, object::Facet};

use super::{SlotChange, SlotEffect, Slots};
use crate::{limits::UNSENT_MAX, view::SlotRecord};

/// Maximum number of slots in a batch: some datagrams.
const TAKEN_MAX: usize = 1_024;

/// Identifies a slot.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SlotId {
    /// Kind of the object.
    pub kind: Kind,
    /// ID of the object.
    pub uid: Uid,
    /// Name of the reporter.
    pub reporter: Arc<str>,
    /// Facet of the slot.
    pub facet: Facet,
}

/// Current value of a slot, with the name if it is a reported object. `None` if the slot was deleted.
type CurrentSlot = Option<(Option<Arc<str>>, Arc<SlotRecord>)>;

/// A batch of changes to send to other nodes.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PendingSlots {
    /// Slots that were changed or deleted.
    pub slots: Vec<(SlotId, CurrentSlot)>,
    /// Reporters that have sent a heartbeat.
    pub confirmed: Vec<Arc<str>>,
    /// Whether `slots` contains all slots of this node. The receivers then delete all others.
    pub is_whole: bool,
    /// Whether more changes are pending.
    pub is_more: bool,
}

/// Changes that have not been taken yet.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct UnsentSlots {
    slots: BTreeSet<SlotId>,
    confirmed: BTreeSet<Arc<str>>,
    is_whole: bool,
}

impl UnsentSlots {
    pub(super) const fn new() -> Self {
        Self { slots: BTreeSet::new(), confirmed: BTreeSet::new(), is_whole: false }
    }

    /// Records that a slot has changed. If too many changes are pending, the next batch contains all slots instead.
    pub(super) fn note(&mut self, slot: SlotId) {
        if self.is_whole {
            return;
        }
        self.slots.insert(slot);
        if self.slots.len() > UNSENT_MAX {
            self.slots.clear();
            self.is_whole = true;
        }
    }

    pub(super) fn confirm(&mut self, reporter: &Arc<str>) {
        self.confirmed.insert(Arc::clone(reporter));
    }
}

impl Slots {
    /// Whether reporters on this node have published anything that was not taken yet.
    pub(crate) fn has_said(&self) -> bool {
        let UnsentSlots { slots, confirmed, is_whole } = &self.said;
        *is_whole || !slots.is_empty() || !confirmed.is_empty()
    }

    /// Takes the next batch of changes.
    pub(crate) fn take_said(&mut self) -> PendingSlots {
        let confirmed = std::mem::take(&mut self.said.confirmed).into_iter().collect();
        if std::mem::take(&mut self.said.is_whole) {
            let slots = self.own_slots().collect();
            return PendingSlots { slots, confirmed, is_whole: true, is_more: false };
        }
        let rest = match self.said.slots.iter().nth(TAKEN_MAX).cloned() {
            Some(first) => self.said.slots.split_off(&first),
            None => BTreeSet::new(),
        };
        let taken = std::mem::replace(&mut self.said.slots, rest);
        let slots = taken.into_iter().map(|id| (id.clone(), self.current_slot(&id))).collect();
        PendingSlots { slots, confirmed, is_whole: false, is_more: !self.said.slots.is_empty() }
    }

    fn current_slot(&self, id: &SlotId) -> CurrentSlot {
        let holder = self.holders.get(&id.uid).filter(|holder| holder.kind == id.kind)?;
        let slot = holder.slots.get(&(Arc::clone(&id.reporter), id.facet)).filter(|slot| slot.origin.is_none())?;
        Some((holder.name.clone(), Arc::clone(slot)))
    }

    fn own_slots(&self) -> impl Iterator<Item = (SlotId, CurrentSlot)> {
        let named = |name: &Option<Arc<str>>, slot: &Arc<SlotRecord>| Some((name.clone(), Arc::clone(slot)));
        self.holders.iter().flat_map(move |(uid, holder)| {
            let own = holder.slots.iter().filter(|(_, slot)| slot.origin.is_none());
            own.map(move |((reporter, facet), slot)| {
                let id = SlotId { kind: holder.kind, uid: *uid, reporter: Arc::clone(reporter), facet: *facet };
                (id, named(&holder.name, slot))
            })
        })
    }

    /// Changes the node in the names of all reporters on this node. Returns the objects that they report. Other nodes
    /// know the reporters by the ID of this node, so nothing has to be sent to them.
    pub(crate) fn rename_reporters(&mut self, node: &Name) -> Vec<SlotChange> {
        let renamed = |name: &Arc<str>| -> Option<Arc<str>> {
            let (noun, before) = name.rsplit_once('@')?;
            (before != node.as_str()).then(|| format!("{noun}@{node}").into())
        };
        let own = self.reporters.iter().filter(|(_, reporter)| reporter.origin.is_none());
        let own: Vec<_> = own.filter_map(|(name, _)| Some((Arc::clone(name), renamed(name)?))).collect();
        let mut changes = Vec::new();
        for (from, to) in own {
            self.displace(&to);
            let Some(reporter) = self.reporters.remove(&from) else { continue };
            for (uid, facet) in &reporter.slots {
                let Some(holder) = self.holders.get_mut(uid) else { continue };
                let Some(slot) = holder.slots.remove(&(Arc::clone(&from), *facet)) else { continue };
                let slot = SlotRecord { reporter: Arc::clone(&to), ..SlotRecord::clone(&slot) };
                holder.slots.insert((Arc::clone(&to), *facet), Arc::new(slot));
                let what = SlotEffect::Put { stats_only: *facet == Facet::Stats };
                changes.push(SlotChange { kind: holder.kind, uid: *uid, is_heard: false, what });
            }
            self.reporters.insert(to, reporter);
        }
        let unsent = std::mem::take(&mut self.said.slots).into_iter();
        self.said.slots =
            unsent.map(|id| SlotId { reporter: renamed(&id.reporter).unwrap_or(id.reporter), ..id }).collect();
        let confirmed = std::mem::take(&mut self.said.confirmed).into_iter();
        self.said.confirmed = confirmed.map(|name| renamed(&name).unwrap_or(name)).collect();
        changes
    }

    /// Makes room for a reporter on this node whose name belongs to a reporter of another node. This happens when a
    /// node was renamed. The slots of the other reporter are deleted.
    pub(super) fn displace(&mut self, reporter: &str) {
        let Some(known) = self.reporters.get(reporter).filter(|known| known.origin.is_some()) else { return };
        let slots: Vec<_> = known.slots.iter().copied().collect();
        let name: Arc<str> = Arc::from(reporter);
        for key in slots {
            drop(self.take_back(&name, key));
        }
        self.reporters.remove(reporter);
    }
}
