//! Starts and stops pipelines, and lists their runs.

use acp_base::{Failure, Name};
use acp_wire_api::framework::{ReadLog, ReadLogRequest};
use acp_wire_model::{
    Kind, Object,
    object::Facet,
    pipeline_run::{self, PipelineRun},
};
use serde_json::{Value, json};

use crate::Connection;

/// Number of lines at the end of a log in which runs are looked for. The framework returns no more.
const LOG_LINES: u32 = 10_000;

impl Connection {
    /// Returns the latest runs of a pipeline's program on the selected node, oldest first.
    pub async fn pipeline_runs(&self, name: &Name) -> Result<Vec<PipelineRun>, Failure> {
        let pipeline = self.objects().get(Kind::Pipeline, name.as_str()).await?;
        if pipeline.spec["run"].is_null() {
            return Err(Failure::precondition(format!("pipeline {name} has no program, so it has no runs")));
        }
        let unit = format!("pipeline@{}", pipeline.uid.simple());
        let request = ReadLogRequest { name: unit, lines: LOG_LINES, follow: false, log: None };
        let mut replies = self.service("framework")?.stream::<ReadLog>(request).await?.bounded();
        let mut lines = Vec::new();
        while let Some(reply) = replies.next().await {
            lines.extend(reply?.lines);
        }
        Ok(pipeline_run::runs(&lines))
    }
}

/// Returns the patch that starts or stops a pipeline. It changes nothing if the pipeline already works on all nodes that
/// report it.
pub fn pipeline_patch(pipeline: &Object, on: bool, now_ms: u64) -> Value {
    let mut states = pipeline.slots.iter().filter(|slot| slot.facet == Facet::Status).map(|slot| &slot.data["state"]);
    let is_working = pipeline.spec["on"] != false
        && pipeline.status().is_some()
        && states.all(|state| *state == "idle" || *state == "running");
    if on && !is_working { json!({ "on": true, "started_ms": now_ms }) } else { json!({ "on": on }) }
}

#[cfg(test)]
mod tests {
    use acp_wire_model::{Kind, object::Slot};

    use super::*;

    fn pipeline(on: bool, states: &[&str]) -> Object {
        let slot = |state: &&str| Slot {
            reporter: "telemetry@n1".into(),
            facet: Facet::Status,
            incarnation: 1,
            sequence: 1,
            age_ms: 0,
            data: json!({ "state": state }),
        };
        let slots = states.iter().map(slot).collect();
        let (name, uid) = ("mail".to_owned(), acp_base::Uid::from_u128(1));
        Object {
            kind: Kind::Pipeline,
            name,
            uid,
            version: 1,
            spec: json!({ "on": on }),
            runtime: Default::default(),
            slots,
        }
    }

    #[test]
    fn a_working_pipeline_is_not_started_again() {
        let starts = |on, states: &[&str]| pipeline_patch(&pipeline(on, states), true, 7)["started_ms"] == 7;
        assert!(!starts(true, &["idle", "running"]));
        assert!(starts(true, &["running", "failed"]) && starts(true, &["done"]) && starts(true, &[]));
        assert!(starts(false, &["running"]), "its last status is from before it was stopped");
        assert_eq!(pipeline_patch(&pipeline(true, &["idle"]), false, 7), json!({ "on": false }));
    }
}
