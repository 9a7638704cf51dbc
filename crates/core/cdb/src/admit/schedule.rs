//! Validation of schedules.

use acp_wire_model::{Kind, schedule::ScheduleSpec};

use super::Subject;
use crate::{refusal::Refusal, spec::Spec, state::State};

/// Maximum number of replicas of a system by one schedule. Each needs a layer of every disk.
const REPLICAS_MAX: usize = 4;

/// Checks the nodes for replicas. They are not references, so that a failed node can be removed from the cluster.
pub(super) fn admit(state: &State, subject: Subject<'_>, spec: &ScheduleSpec) -> Result<(), Refusal> {
    super::repository::check_bandwidth(spec.bandwidth_bytes, spec.bandwidth_hours.as_deref())?;
    if spec.bandwidth_bytes.is_some() && spec.replicate.is_none() {
        return Err(Refusal::invalid(
            "bandwidth_bytes: this limits replicas; for backups, give the repository a limit",
        ));
    } else if spec.test_every_s.is_some() && spec.backup.is_none() {
        return Err(Refusal::invalid("test_every_s: only backups are tested"));
    }
    let Some(nodes) = &spec.replicate else { return Ok(()) };
    if spec.backup.is_some() {
        return Err(Refusal::invalid("replicate: a schedule makes either backups or replicas; create one for each"));
    }
    if !(1..=REPLICAS_MAX).contains(&nodes.len()) {
        return Err(Refusal::invalid(format!("replicate: give 1 to {REPLICAS_MAX} nodes")));
    }
    let before = match subject.old {
        Some(Spec::Schedule(old)) => old.replicate.as_deref().unwrap_or_default(),
        _ => &[],
    };
    // Other filters can select other systems later. Each run reports those with a mirror.
    let name = spec.systems.trim();
    let is_checked = before.is_empty() && state.project_of(name) == state.project_of(subject.name.as_str());
    let named = state.find(Kind::System, name).filter(|_| is_checked);
    if let Some(system) = named.filter(|system| system.runtime.mirror.is_some()) {
        return Err(Refusal::precondition(format!(
            "replicate: {} has two copies, and cannot have replicas: use --backup instead",
            system.name
        )));
    }
    nodes.iter().try_for_each(|node| super::refuse_witness(state, node))?;
    super::require_added_nodes(state, before, nodes)
}
