//! Remembers how runs have ended. Most faults soon lead to a state that an earlier run has passed, and the rest of that run
//! is not performed again.

use std::{collections::BTreeMap, sync::Arc};

use acp_base::Mutex;
use acp_wire_model::job::Job;
use serde_json::Value;

use crate::{rig::Checkpoint, verdict::View};

/// The end of a job, after the jobs of the other services have ended too.
pub(crate) struct Outcome {
    /// The job, which is still running or paused if it is stuck.
    pub(crate) job: Job,
    pub(crate) checkpoint: Checkpoint,
    pub(crate) view: View,
}

/// The state at the beginning of a step or an undo, as far as it decides the rest of the job.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Situation {
    step: String,
    is_undo: bool,
    outputs: String,
    hidden_state: String,
    view: View,
}

/// The outcomes of one job, by the situations that lead to them.
pub(crate) type Outcomes = Arc<Mutex<BTreeMap<Situation, Arc<Outcome>>>>;

/// Outputs that only people read.
const TEXTS: [&str; 3] = ["log", "notes", "summary"];

impl Situation {
    /// `step` is the step with its parameters.
    pub(crate) fn new(step: String, is_undo: bool, job: Job, checkpoint: &Checkpoint) -> Self {
        let mut outputs = job.result.unwrap_or_default();
        if let Some(outputs) = outputs.as_object_mut() {
            outputs.retain(|key, _output| !TEXTS.contains(&key.as_str()));
            // Times and versions differ between runs. Steps only ask whether a system still has them.
            for output in outputs.values_mut() {
                if let Some(number) = output.as_u64() {
                    *output = Value::Bool(checkpoint.site.is_current(number));
                }
            }
        }
        let hidden_state = checkpoint.site.hidden_state();
        Self { step, is_undo, outputs: outputs.to_string(), hidden_state, view: View::of(checkpoint) }
    }
}
