//! Validates maintenance windows.

use acp_wire_model::window::WindowSpec;

use super::Subject;
use crate::{refusal::Refusal, spec::Spec, state::State};

/// Checks the time and the tasks. Days and tasks keep their order, so that tools read back the spec that they wrote.
pub(super) fn admit(state: &State, subject: Subject<'_>, spec: WindowSpec) -> Result<WindowSpec, Refusal> {
    if spec.minute().is_none() {
        return Err(Refusal::invalid(format!("at: {:?} is not a time of day; write it like 02:30", spec.at)));
    }
    if spec.tasks.is_empty() {
        return Err(Refusal::invalid("tasks: give one or more of updates, reboots and balance"));
    }
    once_each("days", &spec.days)?;
    once_each("tasks", &spec.tasks)?;
    let Some(nodes) = &spec.nodes else { return Ok(spec) };
    if nodes.is_empty() {
        return Err(Refusal::invalid("nodes: give at least one node, or pause the window"));
    }
    let before = match subject.old {
        Some(Spec::Window(old)) => old.nodes.as_deref().unwrap_or_default(),
        _ => &[],
    };
    super::require_added_nodes(state, before, nodes)?;
    Ok(spec)
}

fn once_each<T: PartialEq>(field: &str, all: &[T]) -> Result<(), Refusal> {
    let is_repeated = all.iter().enumerate().any(|(at, one)| all[..at].contains(one));
    if is_repeated { Err(Refusal::invalid(format!("{field}: a value is listed twice"))) } else { Ok(()) }
}
