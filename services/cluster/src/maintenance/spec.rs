//! Reads and writes the maintenance in the specs of nodes.

use acp_base::{Failure, Name, Uid};
use acp_core_cdb::{Record, Spec, State};
use acp_io_daemon::new_uid;
use acp_wire_model::{
    Kind,
    entry::{Action, NodeVerdict},
    maintenance::MaintenanceState,
};
use serde_json::{Value, json};
use tokio::sync::mpsc;

use crate::{
    failover::order,
    proposer::{PendingProposal, ProposalOutcome},
    service::Handle,
};

/// A node as this replica knows it.
#[derive(Clone, Debug)]
pub(crate) struct NodeRecord {
    pub(crate) uid: Uid,
    pub(crate) name: Name,
    pub(crate) version: u64,
    pub(crate) spec: MaintenanceState,
    pub(crate) is_online: bool,
}

/// Access to the specs of nodes. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct NodeSpecs {
    pub(crate) database: Handle,
    pub(crate) proposals: mpsc::Sender<PendingProposal>,
}

impl NodeSpecs {
    pub(crate) async fn get(&self, uid: Uid) -> Result<NodeRecord, Failure> {
        let found = self.database.look(move |state| read(state, state.get(uid)?)).await?;
        found.ok_or_else(|| Failure::not_found(format!("there is no node {uid}")))
    }

    pub(crate) async fn find(&self, name: &Name) -> Result<NodeRecord, Failure> {
        let asked = name.clone();
        let found = self.database.look(move |state| read(state, state.find(Kind::Node, asked.as_str())?)).await?;
        found.ok_or_else(|| Failure::not_found(format!("there is no node {name}; see: acpctl node list")))
    }

    /// Replaces the spec, and returns its new version when this replica has it.
    ///
    /// # Errors
    /// `Conflict` if the spec has changed since `node` was read.
    pub(crate) async fn write(
        &self,
        node: &NodeRecord,
        spec: &MaintenanceState,
        actor: String,
    ) -> Result<u64, Failure> {
        if node.spec == *spec {
            return Ok(node.version);
        }
        let (old, new) = (node.spec.clone().into_parts(), spec.clone().into_parts());
        let patch = difference(&json!(old.0), json!(new.0));
        let runtime = (old.1 != new.1).then(|| difference(&json!(old.1), json!(new.1)));
        let action = Action::Update { kind: Kind::Node, uid: node.uid, patch, runtime, if_version: Some(node.version) };
        let by = (actor, new_uid().to_string());
        let ProposalOutcome { index, refused } = order(&self.proposals, &self.database, by, &action).await?;
        refused.map_or(Ok(if old.0 == new.0 { node.version } else { index }), Err)
    }
}

pub(crate) fn read(state: &State, record: &Record) -> Option<NodeRecord> {
    let Spec::Node(spec) = &record.spec else { return None };
    let is_member = state.members().members().contains_key(&record.uid);
    let is_online = !is_member || state.verdict(record.uid) == NodeVerdict::Online;
    Some(NodeRecord {
        uid: record.uid,
        name: record.name.clone(),
        version: record.version,
        spec: MaintenanceState::new(spec.clone(), &record.runtime),
        is_online,
    })
}

/// Returns the merge patch that turns `old` into `new`.
pub(crate) fn difference(old: &Value, new: Value) -> Value {
    let (old, new) = match (old, new) {
        (Value::Object(old), Value::Object(new)) => (old, new),
        (_old, new) => return new,
    };
    let removed: Vec<_> =
        old.keys().filter(|key| !new.contains_key(*key)).map(|key| (key.clone(), Value::Null)).collect();
    let changed = new.into_iter().filter(|(key, value)| old.get(key) != Some(value)).map(|(key, value)| {
        let patch = difference(old.get(&key).unwrap_or(&Value::Null), value);
        (key, patch)
    });
    Value::Object(changed.chain(removed).collect())
}
