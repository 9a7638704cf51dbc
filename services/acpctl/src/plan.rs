//! Prints the plan with which a command with `--plan` ends.

use acp_base::Failure;
use acp_wire_api::{
    cluster::{ObjectPlan, PlanAction, PlannedChange},
    plan::Plan,
};
use serde_json::Value;

use crate::session::Session;

/// Prints the plan if it has interrupted a command. Other results stay as they are.
pub(crate) fn show_if_made(session: &mut Session, result: Result<u8, Failure>) -> Result<u8, Failure> {
    match result.as_ref().err().and_then(Plan::of_interruption) {
        Some(plan) => session.out.done(&describe(&plan), &plan).map(|()| crate::DONE),
        None => result,
    }
}

/// Returns the changes and the warnings of a plan.
pub(crate) fn lines(plan: &Plan) -> Vec<String> {
    let warnings = plan.warnings.iter().map(|warning| format!("note: {warning}"));
    plan.changes.iter().flat_map(describe_object).chain(plan.effects.iter().cloned()).chain(warnings).collect()
}

fn describe(plan: &Plan) -> String {
    let mut lines: Vec<String> =
        plan.changes.iter().flat_map(describe_object).chain(plan.effects.iter().cloned()).collect();
    if lines.is_empty() {
        lines.push("there is nothing to do".to_owned());
    }
    lines.extend(plan.warnings.iter().map(|warning| format!("note: {warning}")));
    lines.extend(plan.unchecked.iter().map(|condition| format!("not checked: {condition}")));
    lines.push("this is a plan: nothing was changed".to_owned());
    lines.join("\n")
}

fn describe_object(
    ObjectPlan { kind, name, action, changes, restart, data_loss, warnings, .. }: &ObjectPlan,
) -> Vec<String> {
    let verb = match action {
        PlanAction::Create => "created",
        PlanAction::Delete => "deleted",
        _ if changes.is_empty() => return Vec::new(),
        PlanAction::Rename => "renamed",
        PlanAction::Replace | PlanAction::Update => "changed",
    };
    let value = |value: &Option<Value>| value.as_ref().map_or_else(|| "(none)".to_owned(), Value::to_string);
    let field = |PlannedChange { path, old, new }: &PlannedChange| match action {
        PlanAction::Create => format!("  {path}: {}", value(new)),
        _ => format!("  {path}: {} -> {}", value(old), value(new)),
    };
    let mut lines = vec![format!("{kind} {name} is {verb}")];
    lines.extend(changes.iter().map(field));
    lines.extend((!restart.is_empty()).then(|| format!("  only with its next start: {}", restart.join(", "))));
    lines.extend(data_loss.iter().map(|loss| format!("  it loses {loss}")));
    lines.extend(warnings.iter().map(|warning| format!("  {warning}")));
    lines
}
