//! Slots of reporters on other nodes.
//!
//! The replication (`core/status-sync`) handles order and restarts of nodes, and only passes on the latest slots. They are
//! validated like publications, because anyone with the group key could have written them. They never replace slots of
//! reporters on this node.

use std::sync::Arc;

use acp_base::{BootInstant, Uid};
use acp_wire_model::object::Facet;
use serde_json::Value;

use super::{
    Heartbeat, Reporter, SlotChange, SlotId, Slots, Totals,
    check::{check_reported_name, is_deeper},
};
use crate::{
    json::Json,
    limits::{REPORTED_MAX, REPORTERS_MAX, SLOT_BYTES_MAX, SLOT_DEPTH_MAX, SLOTS_BYTES_MAX, SLOTS_MAX},
    refusal::{Refusal, with_article},
    state::State,
    view::SlotRecord,
};

/// A slot of a reporter on another node.
#[derive(Clone, Debug, PartialEq)]
pub struct RemoteSlot {
    /// ID of the other node.
    pub origin: Uid,
    /// ID of the slot. The reporter contains the node's name, as in `network@n2`.
    pub slot: SlotId,
    /// The value; `None` if the slot was deleted.
    pub value: Option<RemoteValue>,
}

/// The value of a [`RemoteSlot`].
#[derive(Clone, Debug, PartialEq)]
pub struct RemoteValue {
    /// Restart counter of the reporter.
    pub incarnation: u64,
    /// Number of the publication within the incarnation.
    pub sequence: u64,
    /// Name of a reported object.
    pub name: Option<String>,
    /// Time of publication, by this node's clock.
    pub said: BootInstant,
    /// The data.
    pub data: Value,
}

/// Result of [`Slots::hear`].
pub(crate) enum RemoteSlotOutcome {
    /// The slot was stored.
    Taken(Option<SlotChange>),
    /// This node has no declared object with this ID, not yet or not any more.
    Unknown,
}

impl Slots {
    /// Stores a slot from another node. If it is rejected, nothing changes.
    pub(crate) fn hear(&mut self, state: &State, heard: RemoteSlot) -> Result<RemoteSlotOutcome, Refusal> {
        let RemoteSlot { origin, slot: SlotId { kind, uid, reporter, facet }, value } = heard;
        // A new node can have the name of a removed one, whose slots are gone.
        if self
            .reporters
            .get(&reporter)
            .is_some_and(|old| old.origin.is_some_and(|by| by != origin) && old.slots.is_empty())
        {
            self.reporters.remove(&reporter);
        }
        let known = self.reporters.get_key_value(&reporter).map(|(name, known)| (Arc::clone(name), known.origin));
        if known.as_ref().is_some_and(|(_, by)| *by != Some(origin)) {
            return Err(Refusal::precondition(format!("{reporter} is a reporter on another node")));
        }
        let reporter = known.map_or(reporter, |(name, _)| name);
        let Some(value) = value else { return Ok(RemoteSlotOutcome::Taken(self.take_back(&reporter, (uid, facet)))) };
        if kind.is_declared() && state.get(uid).is_none_or(|record| record.kind != kind) {
            return Ok(RemoteSlotOutcome::Unknown);
        }
        let RemoteValue { incarnation, sequence, name, said, data } = value;
        if self.holders.get(&uid).is_some_and(|holder| holder.kind != kind) {
            return Err(Refusal::invalid(format!("the object {uid} is not {}", with_article(kind))));
        }
        if !kind.is_declared() {
            if state.is_spent(uid) {
                return Err(Refusal::invalid(format!("the uid {uid} belongs to a declared object")));
            }
            check_reported_name(kind, name.as_deref())?;
        }
        if !data.is_object() || is_deeper(&data, SLOT_DEPTH_MAX) {
            return Err(Refusal::invalid("data is not a JSON object, or nested too deeply"));
        }
        let data = Json::new(&data);
        self.check_remote_limits(&reporter, (uid, facet), data.text().len())?;
        let of = self.reporters.entry(Arc::clone(&reporter));
        of.or_insert_with(|| Reporter { origin: Some(origin), ..Reporter::default() });
        let record = SlotRecord { reporter, origin: Some(origin), facet, incarnation, sequence, received: said, data };
        Ok(RemoteSlotOutcome::Taken(self.put(kind, uid, name, record)))
    }

    /// Records a heartbeat of a reporter on another node, which confirms all its status slots. The cost does not depend
    /// on their number.
    pub(crate) fn stood(&mut self, origin: Uid, reporter: &str, at: BootInstant) {
        let Some(known) = self.reporters.get_mut(reporter).filter(|known| known.origin == Some(origin)) else { return };
        if known.stood.is_none_or(|stood| stood.at < at) {
            known.stood = Some(Heartbeat { at, incarnation: None });
        }
    }

    /// Checks the limits. A slot that replaces an older one only needs room for the additional bytes.
    fn check_remote_limits(
        &self,
        reporter: &Arc<str>,
        (uid, facet): (Uid, Facet),
        bytes: usize,
    ) -> Result<(), Refusal> {
        let Totals { slots, bytes: held, reported } = self.heard;
        let holder = self.holders.get(&uid);
        let old = holder.and_then(|holder| holder.slots.get(&(Arc::clone(reporter), facet)));
        let old_bytes = old.map_or(0, |old| old.data.text().len());
        let is_new = !self.reporters.contains_key(reporter);
        for (what, needed, most) in [
            ("bytes in one slot", bytes, SLOT_BYTES_MAX),
            ("reporters", self.reporters.len() + usize::from(is_new), REPORTERS_MAX),
            ("slots of other nodes", slots + usize::from(old.is_none()), SLOTS_MAX),
            ("bytes in slots of other nodes", held - old_bytes + bytes, SLOTS_BYTES_MAX),
            ("reported objects of other nodes", reported + usize::from(holder.is_none()), REPORTED_MAX),
        ] {
            if needed > most {
                return Err(Refusal::exhausted(format!("{needed} {what}; the maximum is {most}")));
            }
        }
        Ok(())
    }
}
