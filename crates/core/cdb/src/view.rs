//! Views: objects with their slots at one point in time. They are cheap to create, because all data is shared.

use std::{ops::Deref, sync::Arc};

use acp_base::{BootInstant, Uid};
use acp_wire_model::{
    Kind, Object, Slot,
    object::Facet,
    proposal::{ProposalSpec, ProposalState},
    resource::{conceal, has_secrets},
};
use serde::{Serialize, Serializer, ser::SerializeStruct};
use serde_json::{Map, Value, json};

use crate::{
    Spec,
    database::is_here,
    json::Json,
    state::{Record, State},
};

/// A slot as stored by the replica.
#[derive(Clone, Debug, PartialEq)]
pub struct SlotRecord {
    /// Name of the reporter.
    pub reporter: Arc<str>,
    /// ID of the reporter's node; `None` for this node.
    pub origin: Option<Uid>,
    /// Facet of the slot.
    pub facet: Facet,
    /// Restart counter of the reporter.
    pub incarnation: u64,
    /// Number of the publication within the incarnation.
    pub sequence: u64,
    /// Time of publication.
    pub received: BootInstant,
    /// The value, a JSON object.
    pub data: Json,
}

/// A slot with the time of its last confirmation.
#[derive(Clone, Debug, PartialEq)]
pub struct SlotView {
    /// The slot.
    pub slot: Arc<SlotRecord>,
    /// Time when the slot was published or last confirmed by a heartbeat.
    pub stood: BootInstant,
}

impl Deref for SlotView {
    type Target = SlotRecord;

    fn deref(&self) -> &SlotRecord {
        &self.slot
    }
}

/// An object with its slots.
#[derive(Clone, Debug, PartialEq)]
pub struct View {
    /// Kind of the object.
    pub kind: Kind,
    /// Name of the object.
    pub name: Arc<str>,
    /// ID of the object.
    pub uid: Uid,
    /// The declared object; `None` for reported objects.
    pub record: Option<Arc<Record>>,
    /// The slots, sorted by reporter and facet.
    pub slots: Vec<SlotView>,
}

/// Approximate size of an object as JSON without its spec, and of a slot without its value.
const FRAME_BYTES: usize = 200;

impl View {
    /// Returns the approximate size of the object as JSON, in bytes.
    pub fn bytes(&self) -> usize {
        let spec = self.record.as_ref().map_or(0, |record| record.json.text().len());
        let slots: usize = self.slots.iter().map(|slot| FRAME_BYTES + slot.data.text().len()).sum();
        FRAME_BYTES + spec + slots
    }

    /// Returns the index of the entry that last changed the spec, or 0 for reported objects.
    pub fn version(&self) -> u64 {
        self.record.as_ref().map_or(0, |record| record.version)
    }

    /// Whether it is a system or a volume in the recycle bin.
    pub fn is_deleted(&self) -> bool {
        // Few volumes have the field, so the others need not be parsed.
        let is_marked =
            |slot: &SlotView| slot.data.text().contains("is_deleted") && slot.data.to_value()["is_deleted"] == true;
        self.record
            .as_ref()
            .map_or_else(|| self.kind == Kind::Volume && self.status().is_some_and(is_marked), |it| it.is_deleted())
    }

    /// Returns the latest status slot.
    pub fn status(&self) -> Option<&SlotView> {
        let statuses = self.slots.iter().filter(|slot| slot.facet == Facet::Status);
        statuses.max_by_key(|slot| slot.stood)
    }

    /// Returns the stats slots. There can be several, for example one with the CPU usage of a system and one with its
    /// traffic.
    pub fn stats(&self) -> impl Iterator<Item = &SlotView> {
        self.slots.iter().filter(|slot| slot.facet == Facet::Stats)
    }

    /// Converts the view to the type used in replies. Ages are relative to `now`.
    pub fn to_object(&self, now: BootInstant) -> Object {
        let spec = self.record.as_ref().map(|record| Value::clone(&record.value));
        Object {
            kind: self.kind,
            name: self.name.to_string(),
            uid: self.uid,
            version: self.version(),
            spec: spec.unwrap_or_else(|| Value::Object(Map::new())),
            runtime: self.record.as_ref().map(|record| record.runtime.clone()).unwrap_or_default(),
            slots: self.slots.iter().map(|slot| slot.to_slot(now)).collect(),
        }
    }

    /// Returns a value that serialises exactly like [`View::to_object`], without building JSON values first.
    pub const fn rendered(&self, now: BootInstant) -> RenderedView<'_> {
        RenderedView { view: self, now }
    }

    /// Removes the secrets from the spec.
    #[must_use]
    pub fn concealed(mut self) -> Self {
        if let Some(record) = self.record.take_if(|record| has_secrets(record.kind, &record.value)) {
            let mut value = Value::clone(&record.value);
            conceal(self.kind, &mut value);
            let Record { kind, name, uid, version, spec, runtime, .. } = Record::clone(&record);
            self.record = Some(Arc::new(Record { runtime, ..Record::new(kind, name, uid, version, value, spec) }));
        }
        self
    }

    /// Replaces names in the spec by IDs, so that a service that stores it does not notice renames. `state` is the state
    /// of this view.
    #[must_use]
    pub fn with_uids(mut self, state: &State) -> Self {
        self.record = self.record.map(|record| Arc::new(state.with_uids(&record)));
        self
    }

    pub(crate) fn drop_stats(&mut self) {
        self.slots.retain(|slot| slot.facet != Facet::Stats);
    }

    /// Applies the option `local` of a request: `true` keeps only slots from this node, `false` keeps all. By default,
    /// only reported kinds are limited to this node. Returns `None` if the object is only reported by other nodes.
    pub fn within(self, here: Option<bool>) -> Option<Self> {
        if is_here(here, self.kind) { self.here() } else { Some(self) }
    }

    /// Keeps only slots from this node. Returns `None` if the object is only reported by other nodes.
    pub fn here(mut self) -> Option<Self> {
        self.slots.retain(|slot| slot.origin.is_none());
        (self.record.is_some() || !self.slots.is_empty()).then_some(self)
    }
}

/// Reporter of the slots that follow from the log. They have no age.
const COMPUTED: &str = "cluster";

impl State {
    /// Returns the state of a proposal.
    pub fn proposal_state(&self, spec: &ProposalSpec) -> ProposalState {
        let is_same = |(uid, version): (&String, &u64)| {
            uid.parse().ok().and_then(|uid| self.get(uid)).is_some_and(|it| it.version == *version)
        };
        match spec.approved_by {
            Some(_) => ProposalState::Approved,
            None if spec.versions.iter().all(is_same) => ProposalState::Pending,
            None => ProposalState::Stale,
        }
    }

    /// Returns the usage of a project, or the status of a proposal.
    pub(crate) fn computed_slot(&self, record: &Record) -> Option<SlotView> {
        let (facet, data) = match &record.spec {
            Spec::Project(_) => (Facet::Stats, json!(self.usage(record.name.as_str()))),
            Spec::Proposal(spec) => (Facet::Status, json!({ "state": self.proposal_state(spec) })),
            _ => return None,
        };
        let (reporter, received, data) = (COMPUTED.into(), BootInstant::default(), Json::new(&data));
        let slot = SlotRecord { reporter, origin: None, facet, incarnation: 0, sequence: self.index(), received, data };
        Some(SlotView { slot: Arc::new(slot), stood: received })
    }
}

impl SlotView {
    fn age_ms(&self, now: BootInstant) -> u64 {
        if &*self.reporter == COMPUTED {
            return 0;
        }
        u64::try_from(now.since(self.stood).as_millis()).unwrap_or(u64::MAX)
    }

    fn to_slot(&self, now: BootInstant) -> Slot {
        Slot {
            reporter: self.reporter.to_string(),
            facet: self.facet,
            incarnation: self.incarnation,
            sequence: self.sequence,
            age_ms: self.age_ms(now),
            data: self.data.to_value(),
        }
    }
}

/// A view that serialises as an [`Object`]. Specs and slots are already JSON and only copied, so a list of 10,000
/// objects takes a few milliseconds.
#[derive(Clone, Copy, Debug)]
pub struct RenderedView<'a> {
    view: &'a View,
    now: BootInstant,
}

impl Serialize for RenderedView<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { view, now } = *self;
        let mut object = serializer.serialize_struct("Object", 6)?;
        object.serialize_field("kind", &view.kind)?;
        object.serialize_field("name", &*view.name)?;
        object.serialize_field("uid", &view.uid)?;
        object.serialize_field("version", &view.version())?;
        match &view.record {
            Some(record) => object.serialize_field("spec", &record.json)?,
            None => object.serialize_field("spec", &Map::new())?,
        }
        if let Some(record) = view.record.as_ref().filter(|record| !record.runtime.is_empty()) {
            object.serialize_field("runtime", &record.runtime)?;
        }
        let slots: Vec<_> = view.slots.iter().map(|slot| RenderedSlot { slot, now }).collect();
        object.serialize_field("slots", &slots)?;
        object.end()
    }
}

struct RenderedSlot<'a> {
    slot: &'a SlotView,
    now: BootInstant,
}

impl Serialize for RenderedSlot<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let slot = self.slot;
        let mut fields = serializer.serialize_struct("Slot", 6)?;
        fields.serialize_field("reporter", &*slot.reporter)?;
        fields.serialize_field("facet", &slot.facet)?;
        fields.serialize_field("incarnation", &slot.incarnation)?;
        fields.serialize_field("sequence", &slot.sequence)?;
        fields.serialize_field("age_ms", &slot.age_ms(self.now))?;
        fields.serialize_field("data", &slot.data)?;
        fields.end()
    }
}
