//! Validation of pipelines: each has something to do, and its fields do not contradict each other.

use acp_wire_model::{
    message::{ALARM, EVENT},
    pipeline::{PipelineSpec, check_receiver},
};

use crate::{
    limits::{COMMAND_BYTES_MAX, SECRET_BYTES_MAX, TYPES_MAX},
    refusal::Refusal,
};

/// Maximum length of a unit, which must fit into a table cell.
const UNIT_CHARS_MAX: usize = 12;

fn check_fields(spec: &PipelineSpec) -> Result<(), Refusal> {
    let is_invalid = |unit: &String| unit.chars().count() > UNIT_CHARS_MAX || unit.contains(char::is_control);
    for (name, field) in &spec.fields.0 {
        let reason = if spec.to.as_ref().is_none_or(|to| to.reveal() != "dashboard") {
            "only a pipeline to the dashboard shows numbers".to_owned()
        } else if field.unit.as_ref().is_some_and(is_invalid) {
            format!("a unit has at most {UNIT_CHARS_MAX} printable characters")
        } else if field.max == Some(0) {
            "max must be above 0".to_owned()
        } else {
            continue;
        };
        return Err(Refusal::invalid(reason).at(format!("fields.{name}")));
    }
    Ok(())
}

/// Checks that the pipeline runs a program or sends messages, and that all limits are met.
pub(super) fn admit(spec: PipelineSpec) -> Result<PipelineSpec, Refusal> {
    let refuse = |reason: String| Err(Refusal::invalid(reason));
    let (takes, run, to) = (!spec.inputs.is_empty(), spec.run.is_some(), spec.to.is_some());
    if !run && !to {
        return refuse("the pipeline does nothing: set a program with `run`, or an address with `to`".to_owned());
    }
    if to && !takes {
        return refuse("to: the pipeline receives no messages to send; set their types with `inputs`".to_owned());
    }
    if spec.output_type.is_some() && !run {
        return refuse("output_type: only a program can produce messages; set one with `run`".to_owned());
    }
    if spec.output_type.as_ref().is_some_and(|gives| gives.as_str() == EVENT) {
        return refuse(format!(
            "output_type: only the cluster log produces {EVENT}; give your messages a type of their own"
        ));
    }
    if spec.every_s.is_some() && (takes || !run) {
        return refuse("every_s: only a program that receives no messages can run periodically".to_owned());
    }
    if spec.heartbeat_s.is_some() && !spec.inputs.iter().any(|r#type| r#type.as_str() == ALARM) {
        return refuse(format!("heartbeat_s: heartbeats are sent as alarms, so `inputs` must contain {ALARM}"));
    }
    if spec.inputs.len() > TYPES_MAX {
        return refuse(format!("takes has {} types; the maximum is {TYPES_MAX}", spec.inputs.len()));
    }
    if spec.output_type.as_ref().is_some_and(|gives| spec.inputs.contains(gives)) {
        return refuse("output_type: the pipeline would receive its own messages in an endless loop".to_owned());
    }
    if spec.run.as_ref().is_some_and(|run| run.trim().is_empty() || run.len() > COMMAND_BYTES_MAX || run.contains('\0'))
    {
        return refuse(format!("run: a command must have 1 to {COMMAND_BYTES_MAX} bytes"));
    }
    if let Some(to) = spec.to.as_ref().map(|to| to.reveal()) {
        if to.len() > SECRET_BYTES_MAX {
            return refuse(format!("to: an address can have at most {SECRET_BYTES_MAX} bytes"));
        }
        if to != "dashboard" {
            check_receiver(to, spec.r#as, spec.sender.as_deref()).map_err(Refusal::invalid)?;
        }
        if to == "dashboard" && spec.takes_events() {
            return refuse("inputs: a dashboard cannot show events; see: acpctl event list".to_owned());
        }
        if to == "dashboard" && run {
            return refuse("to: a pipeline to the dashboard cannot run a program".to_owned());
        }
    }
    if spec.sender.is_some() && spec.to.as_ref().is_none_or(|to| !to.reveal().starts_with("smtp")) {
        return refuse("sender: only a mail has one".to_owned());
    }
    check_fields(&spec)?;
    match spec
        .environment
        .0
        .iter()
        .find(|(_, value)| value.reveal().len() > SECRET_BYTES_MAX || value.reveal().contains('\0'))
    {
        Some((name, _)) => {
            refuse(format!("environment.{name}: a value can have at most {SECRET_BYTES_MAX} bytes, and no zero bytes"))
        }
        None => Ok(spec),
    }
}
