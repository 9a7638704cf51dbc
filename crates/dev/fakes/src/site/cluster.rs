//! The cluster service: reads and changes of the real database.

use std::sync::Arc;

use acp_base::{EpochId, Failure, Name, Uid, WallTime};
use acp_core_cdb::{Outcome, Preview, Record, Spec, State, encode};
use acp_io_daemon::new_uid;
use acp_wire_api::{
    Method as _,
    cluster::{
        ApplyBatch, Create, CreateRequest, Delete, DeleteRequest, Get, GetAt, GetStatus, List, ObjectPlan, Plan,
        PlanBatch, PlanStep, PlannedChange, Protect, Publish, Replace, ReplaceRequest, SelectorOp, Undo, Update,
        UpdateRequest, Watch,
    },
};
use acp_wire_model::{
    Kind,
    deletion::DeletionChange,
    entry::{Action, Entry},
    share::ShareSpec,
    system::SystemSpec,
};
use serde_json::{Value, json};

use super::{Call, Site};

impl Site {
    pub(super) fn answer_cluster(&mut self, call: &Call) -> Result<Value, Failure> {
        let index = self.state.index();
        match call.method.as_str() {
            GetStatus::NAME => Ok(json!({
                "cluster": Self::CLUSTER, "node_uid": self.find(Kind::Node, &call.node)?.uid, "node": call.node,
                "epoch": "1-a", "index": index, "hash": "", "objects": 0, "slots": 0, "watches": 0, "store_bytes": 0,
                "stalled": "", "source": "", "degraded": "", "feature_level": self.feature_level(), "anchor": 0,
            })),
            Get::NAME => {
                let request = call.request::<Get>()?;
                let key = request.uid.map(|uid| uid.to_string()).or(request.name).unwrap_or_default();
                Ok(json!({ "object": self.object(&call.node, request.kind, &key)?, "index": index }))
            }
            GetAt::NAME => {
                let request = call.request::<GetAt>()?;
                let past = self.state_at(request.index);
                let record = request.uid.and_then(|uid| past.get(uid)).ok_or_else(|| self.unknown(call))?;
                Ok(json!({
                                "uid": record.uid, "name": record.name, "version": record.version, "spec": *record.value,
                                "time_ms": past.time(),
                }))
            }
            List::NAME => self.list(call),
            Watch::NAME => {
                let uid = call.request::<Watch>()?.object.ok_or_else(|| self.unknown(call))?;
                let record = self.state.get(uid).ok_or_else(|| Failure::not_found("the object was deleted"))?;
                Ok(json!({ "events": [{ "change": "put", "object": self.declared(record) }], "cursor": "" }))
            }
            Publish::NAME => Ok(json!({ "unknown": [] })),
            Plan::NAME => {
                let steps = call.request::<Plan>()?.steps;
                let previews = self.state.plan(&steps).map_err(|(_step, refusal)| refusal)?;
                let plans = steps.iter().zip(&previews).map(|(step, preview)| self.describe(step, preview));
                Ok(json!({ "plans": Vec::from_iter(plans) }))
            }
            Create::NAME => self.create(call.request::<Create>()?),
            Update::NAME => {
                let UpdateRequest { kind, uid, patch, runtime, if_version } = call.request::<Update>()?;
                self.write(uid, Action::Update { kind, uid, patch, runtime, if_version })
            }
            Replace::NAME => {
                let ReplaceRequest { kind, uid, spec, if_version } = call.request::<Replace>()?;
                let patch = self.state.replacement(kind, uid, &spec)?;
                self.write(uid, Action::Update { kind, uid, patch, runtime: None, if_version })
            }
            Delete::NAME => {
                let DeleteRequest { kind, uid } = call.request::<Delete>()?;
                self.order(Action::Delete { kind, uid }).map(|()| json!({ "index": self.state.index() }))
            }
            Protect::NAME => {
                let request = call.request::<Protect>()?;
                let uid = self.find(request.kind, &request.name)?.uid;
                let change = DeletionChange::Protect;
                self.order(Action::Deletion { kind: request.kind, uid, volume: None, change }).map(|()| json!({}))
            }
            Undo::NAME => self.undo(call.request::<Undo>()?.index),
            PlanBatch::NAME => Ok(json!(self.batch.clone().unwrap_or_default().0)),
            ApplyBatch::NAME => {
                let (_plan, actions) = self.batch.take().unwrap_or_default();
                actions.into_iter().try_for_each(|action| self.order(action)).map(|()| json!({}))
            }
            _ => self.answer_recovery(call),
        }
    }

    /// Adds an entry to the log, and lets the nodes apply it.
    pub(super) fn order(&mut self, action: Action) -> Result<(), Failure> {
        let entry = Entry {
            index: self.state.index() + 1,
            epoch: EpochId { number: 1, id: Self::NODE },
            time: WallTime(self.next_ms()),
            actor: "test".to_owned(),
            request: String::new(),
            action,
            ruling: None,
        };
        let outcome = self.state.apply(&encode(&entry));
        self.log.push(Arc::new(entry));
        match outcome {
            Outcome::Done(_) => self.apply_specs(),
            Outcome::Refused(refusal) => Err(refusal.into()),
            Outcome::Stalled(stall) => Err(stall.into()),
        }
    }

    pub(super) fn patch(&mut self, record: &Record, patch: Value) -> Result<(), Failure> {
        self.order(Action::Update { kind: record.kind, uid: record.uid, patch, runtime: None, if_version: None })
    }

    /// Finds an object by its name or its ID, unless it is in the recycle bin.
    pub(super) fn find(&self, kind: Kind, key: &impl ToString) -> Result<Arc<Record>, Failure> {
        let key = key.to_string();
        let found = self.state.find(kind, &key).filter(|record| !record.is_deleted());
        found.cloned().ok_or_else(|| Failure::not_found(format!("there is no {kind} {key}")))
    }

    pub(super) fn create(&mut self, request: CreateRequest) -> Result<Value, Failure> {
        let CreateRequest { kind, name, uid, mut spec, defaults, .. } = request;
        if kind == Kind::System && spec["node"].is_null() {
            spec["node"] = json!(Self::here());
        }
        if kind == Kind::System && defaults {
            self.state.add_system_defaults(&name, &mut spec);
        }
        let uid = uid.unwrap_or_else(new_uid);
        self.write(uid, Action::Create { kind, name, uid, spec })
    }

    fn write(&mut self, uid: Uid, action: Action) -> Result<Value, Failure> {
        let unchanged = self.state.unchanged_by(&action);
        if unchanged.is_none() {
            self.order(action)?;
        }
        let record = self.state.get(uid).ok_or_else(|| Failure::not_found("the object was deleted"))?;
        Ok(json!({ "uid": uid, "index": record.version, "spec": *record.value }))
    }

    fn list(&mut self, call: &Call) -> Result<Value, Failure> {
        let request = call.request::<List>()?;
        let kind = request.kind.ok_or_else(|| self.unknown(call))?;
        let node = (request.local != Some(false)).then_some(&call.node);
        let mut objects = self.objects(node, kind);
        for selector in &request.selectors {
            if selector.path != "name" || selector.op != SelectorOp::Eq {
                return Err(self.unknown(call));
            }
            objects.retain(|object| selector.values.contains(&object.name));
        }
        Ok(json!({ "objects": objects, "index": self.state.index() }))
    }

    fn state_at(&self, index: u64) -> State {
        let mut state = State::default();
        for entry in self.log.iter().take_while(|entry| entry.index <= index) {
            state.apply(&encode(entry));
        }
        state
    }

    fn undo(&mut self, index: u64) -> Result<Value, Failure> {
        let entry = self.log.iter().find(|entry| entry.index == index);
        let entry = entry.ok_or_else(|| Failure::not_found("there is no such entry"))?;
        let described = self.state_at(index - 1).replay(entry, &encode(entry));
        match self.state.undo(entry, &described)? {
            action @ Action::Update { uid, .. } => self.write(uid, action),
            _ => Err(Failure::invalid(format!("event {index} is no change of a system"))),
        }
    }

    /// Describes a change by the fields at the top of its spec.
    fn describe(&self, step: &PlanStep, Preview { before, after, .. }: &Preview) -> ObjectPlan {
        let spec = |record: &Option<Arc<Record>>| record.as_ref().map(|record| Value::clone(&record.value));
        let (old, new) = (spec(before).unwrap_or_default(), spec(after).unwrap_or_default());
        let fields = [&old, &new].into_iter().filter_map(Value::as_object).flat_map(|spec| spec.keys());
        let changed = fields.filter(|field| old[field] != new[field]);
        let running = before.as_ref().and_then(|before| self.guests.get(&before.uid)?.running.as_deref());
        let restart = running.zip(after.as_deref().and_then(as_system)).map(|(old, new)| new.restart_reasons(old));
        ObjectPlan {
            kind: step.kind,
            name: Name::clone(&step.name),
            action: step.action,
            after: None,
            changes: changed.map(|field| PlannedChange { path: field.clone(), old: None, new: None }).collect(),
            restart: restart.unwrap_or_default(),
            data_loss: Vec::new(),
            warnings: Vec::new(),
        }
    }
}

pub(super) fn as_system(record: &Record) -> Option<&SystemSpec> {
    match &record.spec {
        Spec::System(spec) => Some(spec),
        _ => None,
    }
}

/// Returns the spec of a system.
pub(super) fn spec_of(system: &Record) -> &SystemSpec {
    as_system(system).expect("the record of a system")
}

/// Returns the spec of a share.
pub(super) fn share_spec_of(share: &Record) -> &ShareSpec {
    let Spec::Share(spec) = &share.spec else { panic!("{} is no share", share.name) };
    spec
}
