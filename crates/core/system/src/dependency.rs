//! Decides whether a container has reached the state that another one waits for. The hypervisor uses this when its node
//! starts, and `acpctl` when it starts a stack.

use std::time::Duration;

use acp_base::Name;
use acp_wire_model::{
    container::{DependencyCondition, DependencySpec},
    system::{Phase, PowerIntent, SystemSpec, SystemState, SystemStatus},
};

/// Time for unpacking the image and filling new disks, in addition to that of the health check.
const PREPARATION_MAX: Duration = Duration::from_secs(600);

/// Default time that a container may take to complete, such as the migration of a large database.
const COMPLETION_MAX: Duration = Duration::from_secs(24 * 3600);

/// Number of restarts after which a program is not expected to work. They take 7 s.
pub const RESTARTS_MAX: u32 = 3;

/// Progress of a container towards a condition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Readiness {
    /// The condition holds.
    Met,
    /// The container is on its way.
    Pending,
    /// The container has failed or is off, for this reason. It may still recover.
    Failed(String),
}

/// Returns whether the program of a container has ended with status 0, and has not been started since.
pub fn is_completed(status: &SystemStatus) -> bool {
    status.phase == Some(Phase::Completed)
}

/// Compares the status of a container with a condition.
pub fn readiness(condition: DependencyCondition, status: Option<&SystemStatus>) -> Readiness {
    let Some(status) = status else { return Readiness::Pending };
    let is_off = status.state == SystemState::Failed
        || (status.state == SystemState::Stopped && status.intent == PowerIntent::Off);
    let is_met = match condition {
        DependencyCondition::Started => is_off || (status.healthy.is_some() && status.phase != Some(Phase::Preparing)),
        // A paused container has no phase, and a snapshot pauses it for a moment.
        DependencyCondition::Healthy => status.healthy == Some(true) && !status.is_held,
        DependencyCondition::Completed => is_completed(status),
    };
    let has_failed = match status.phase {
        // A program that has ended may work at the next attempt. The errors of one that cannot be run begin like this.
        Some(Phase::Restarting) => status.restarts >= RESTARTS_MAX || status.reason.starts_with("cannot "),
        Some(Phase::Unhealthy) => condition == DependencyCondition::Healthy,
        Some(Phase::Preparing) => false,
        _ => is_off || status.is_held,
    };
    match (is_met, has_failed) {
        (true, _) => Readiness::Met,
        (false, true) if status.reason.is_empty() => Readiness::Failed("it is off".to_owned()),
        (false, true) => Readiness::Failed(status.reason.clone()),
        (false, false) => Readiness::Pending,
    }
}

/// Returns whether the start of a container has succeeded: it is ready or completed, or takes commands while on hold.
pub fn start_result(status: &SystemStatus) -> Readiness {
    match is_completed(status) || status.healthy == Some(true) {
        true => Readiness::Met,
        false => readiness(DependencyCondition::Healthy, Some(&SystemStatus { is_held: false, ..status.clone() })),
    }
}

/// Returns the default time that a container may take to meet a condition.
pub fn time_limit(spec: &SystemSpec, condition: DependencyCondition) -> Duration {
    let checks = spec.health_check().map(|check| check.grace + (check.every + check.timeout) * (check.failures + 1));
    if condition == DependencyCondition::Completed {
        COMPLETION_MAX
    } else {
        PREPARATION_MAX + checks.unwrap_or_default()
    }
}

/// Returns the error message for a container that has failed for this reason.
pub fn does_not_work(name: &Name, phase: Option<Phase>, reason: &str) -> String {
    let slow =
        if phase == Some(Phase::Unhealthy) { "; if it is only slow, raise --check-grace (start_period)" } else { "" };
    let log =
        if reason.contains("acpctl ") { String::new() } else { format!("; to see its output: acpctl logs {name}") };
    format!("{name} does not work: {reason}{slow}{log}")
}

/// Returns the end of a sentence such as "waits for db to become healthy".
pub const fn goal(condition: DependencyCondition) -> &'static str {
    match condition {
        DependencyCondition::Started => "to start",
        DependencyCondition::Healthy => "to become healthy",
        DependencyCondition::Completed => "to complete",
    }
}

/// Returns why a container has to wait for a dependency, or `None` if it may start.
pub fn obstacle(name: &Name, dependency: &DependencySpec, readiness: &Readiness) -> Option<String> {
    let waits = format!("waits for {name} {}", goal(dependency.condition));
    match readiness {
        Readiness::Met => None,
        Readiness::Failed(_) if dependency.optional => None,
        Readiness::Pending => Some(waits),
        Readiness::Failed(reason) => Some(format!("{waits} ({reason})")),
    }
}

#[cfg(test)]
mod tests {
    use DependencyCondition::{Completed, Healthy, Started};
    use serde_json::{Value, json};

    use super::*;

    /// Returns one letter for each condition, and one for a start: met, pending or failed.
    fn letters(fields: &Value) -> String {
        let mut status = json!({ "state": "running", "intent": "on", "node": "n1", "since_ms": 1, "healthy": false });
        acp_wire_model::merge(&mut status, fields);
        let status = serde_json::from_value(status).expect("a status");
        let letter = |readiness| match readiness {
            Readiness::Met => 'M',
            Readiness::Pending => 'P',
            Readiness::Failed(_) => 'F',
        };
        let conditions = [Started, Healthy, Completed].map(|condition| readiness(condition, Some(&status)));
        conditions.into_iter().chain([start_result(&status)]).map(letter).collect()
    }

    #[test]
    fn each_condition_waits_for_its_own_phase() {
        let off = |phase: Value| json!({ "state": "stopped", "intent": "off", "healthy": null, "phase": phase });
        let restarting =
            |restarts: u32, reason: &str| json!({ "phase": "restarting", "restarts": restarts, "reason": reason });
        for (status, expected) in [
            (json!({ "state": "starting", "phase": "preparing", "healthy": null }), "PPPP"),
            (json!({ "state": "stopped", "phase": "preparing", "healthy": null }), "PPPP"),
            (json!({ "phase": "preparing" }), "PPPP"),
            (json!({ "phase": "preparing", "is_held": true }), "PPPP"),
            (json!({ "phase": "running" }), "MPPP"),
            (json!({ "phase": "ready", "healthy": true }), "MMPM"),
            (json!({ "phase": "unhealthy" }), "MFPF"),
            (restarting(2, "its program has ended with status 1"), "MPPP"),
            (restarting(3, "its program keeps ending"), "MFFF"),
            (restarting(0, "cannot run its command"), "MFFF"),
            (json!({ "healthy": true, "is_held": true }), "MFFM"),
            (off(json!("completed")), "MFMM"),
            (off(json!("failed")), "MFFF"),
            (off(Value::Null), "MFFF"),
        ] {
            assert_eq!(letters(&status), expected, "{status}");
        }
    }

    #[test]
    fn an_optional_dependency_is_awaited_until_it_fails() {
        let (name, failed) = ("db".parse().expect("a name"), Readiness::Failed("it is off".to_owned()));
        let [required, optional] = [false, true].map(|optional| DependencySpec { condition: Healthy, optional });
        assert_eq!(obstacle(&name, &required, &failed).as_deref(), Some("waits for db to become healthy (it is off)"));
        assert_eq!(obstacle(&name, &optional, &failed), None);
        assert!(obstacle(&name, &optional, &Readiness::Pending).is_some());
    }
}
