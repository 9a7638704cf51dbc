//! Pipelines of the cluster, received from the cluster service.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use acp_base::{Failure, Name, Uid};
use acp_io_rpc::Mirror;
use acp_wire_model::{
    message::{ALARM, ALIVE, EVENT, Message, SYSTEM_METRICS},
    object::DeclaredObject,
    pipeline::PipelineSpec,
};

/// Declared pipeline.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Pipeline {
    pub(crate) uid: Uid,
    pub(crate) name: Name,
    pub(crate) version: u64,
    pub(crate) spec: PipelineSpec,
}

impl Pipeline {
    /// Returns whether the pipeline runs on this node.
    pub(crate) fn is_on(&self, node: &Name) -> bool {
        self.spec.nodes.as_ref().is_none_or(|nodes| nodes.contains(node))
    }

    /// Returns whether the pipeline takes this message from a queue or from another node. Events never come that way, so
    /// that nobody can forge them. The filter for alarms does not apply to heartbeats, since the pipeline
    /// requests them separately.
    pub(crate) fn takes(&self, message: &Message) -> bool {
        let is_sign = message.r#type.as_str() == ALARM && message.body["state"] == ALIVE;
        let is_chosen = || self.spec.filter.as_ref().is_none_or(|only| only.holds(message));
        message.r#type.as_str() != EVENT && self.spec.inputs.contains(&message.r#type) && (is_sign || is_chosen())
    }
}

impl From<DeclaredObject<PipelineSpec>> for Pipeline {
    fn from(DeclaredObject { uid, name, version, spec, .. }: DeclaredObject<PipelineSpec>) -> Self {
        Self { uid, name, version, spec }
    }
}

/// All pipelines by UID. Cheap to clone.
pub(crate) type PipelineMap = Arc<BTreeMap<Uid, Arc<Pipeline>>>;

/// Returns all declared pipelines.
pub(crate) fn known(mirror: &Mirror) -> PipelineMap {
    let pipelines = mirror.all::<PipelineSpec>().into_iter();
    Arc::new(pipelines.map(|pipeline| (pipeline.uid, Arc::new(Pipeline::from(pipeline)))).collect())
}

/// Returns an error if no pipeline uses the message's type.
pub(crate) fn check_type(known: &PipelineMap, r#type: &Name) -> Result<(), Failure> {
    let specs = || known.values().map(|pipeline| &pipeline.spec);
    let types: BTreeSet<&Name> = specs().flat_map(|spec| spec.inputs.iter().chain(&spec.output_type)).collect();
    // Alarms can wake people at night, so only the monitor may send them. Only nodes may send their own measurements.
    let of = match r#type.as_str() {
        ALARM => Some("the monitor"),
        SYSTEM_METRICS => Some("the nodes themselves"),
        EVENT => Some("the cluster log"),
        _ => None,
    };
    if let Some(of) = of {
        let text = format!("type: {type} comes from {of} alone; give your messages a type of their own");
        return Err(Failure::invalid(text));
    }
    if types.contains(r#type) {
        return Ok(());
    }
    let names: Vec<&str> =
        types.iter().map(|name| name.as_str()).filter(|name| ![ALARM, EVENT, SYSTEM_METRICS].contains(name)).collect();
    let names =
        if names.is_empty() { "there are none yet".to_owned() } else { format!("there are {}", names.join(", ")) };
    Err(Failure::invalid(format!(
        "type: no pipeline takes or gives {:?}; {names}; a new one comes with its pipeline: acpctl pipeline create NAME --inputs {type} ...",
        r#type.as_str()
    )))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn message_type_is_accepted_only_if_a_pipeline_takes_it() {
        let (uid, name) = (Uid::from_u128(2), "p".parse().expect("a name"));
        let spec = serde_json::from_value(json!({"inputs": ["b"]})).expect("a spec");
        let known: PipelineMap = Arc::new(BTreeMap::from([(uid, Arc::new(Pipeline { uid, name, version: 1, spec }))]));
        check_type(&known, &"b".parse().expect("a name")).expect("taken");
        let refused = check_type(&known, &"a".parse().expect("a name")).expect_err("not known").message;
        assert!(refused.contains("there are b"), "{refused}");
        for own in [ALARM, EVENT] {
            assert!(
                check_type(&known, &own.parse().expect("a name")).is_err_and(|reason| reason.message.contains("alone"))
            );
        }
    }
}
