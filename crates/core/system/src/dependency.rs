//! Decides whether a container has reached the state that another one waits for. The hypervisor uses this when its node
//! starts, and `acpctl` when it starts a stack.

use acp_base::Name;
use acp_wire_model::{
    container::{DependencyCondition, DependencySpec, FINISHED, UNHEALTHY},
    system::{PowerIntent, SystemSpec, SystemState, SystemStatus},
};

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
    status.state == SystemState::Stopped && status.reason == FINISHED
}

/// Compares the status of a container with a condition.
pub fn readiness(condition: DependencyCondition, spec: &SystemSpec, status: Option<&SystemStatus>) -> Readiness {
    let Some(status) = status else { return Readiness::Pending };
    let is_off = status.state == SystemState::Failed
        || (status.state == SystemState::Stopped && status.intent == PowerIntent::Off);
    let is_healthy = status.healthy == Some(true);
    let is_met = match condition {
        // Without a check, the program gets a moment to open its ports.
        DependencyCondition::Started => {
            is_off
                || is_healthy
                || status.restarts > 0
                // The check may be that of the image.
                || status.reason.contains(UNHEALTHY)
                || (status.healthy.is_some() && spec.container.health_check.probe.is_some())
        }
        DependencyCondition::Healthy => is_healthy && !status.is_held,
        DependencyCondition::Completed => is_completed(status),
    };
    let has_failed = is_off
        || status.is_held
        // The errors of a monitor that could not create its container begin like this.
        || (status.healthy == Some(false) && status.reason.starts_with("cannot "))
        || (status.restarts >= RESTARTS_MAX && !status.reason.is_empty())
        || (condition == DependencyCondition::Healthy && status.reason.contains(UNHEALTHY));
    match (is_met, has_failed) {
        (true, _) => Readiness::Met,
        (false, true) if status.reason.is_empty() => Readiness::Failed("it is off".to_owned()),
        (false, true) => Readiness::Failed(status.reason.clone()),
        (false, false) => Readiness::Pending,
    }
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

    /// Returns one letter for each condition: met, pending or failed.
    fn letters(mut spec: Value, fields: &Value) -> String {
        let mut status = json!({ "state": "running", "intent": "on", "node": "n1", "since_ms": 1 });
        acp_wire_model::merge(&mut status, fields);
        spec["node"] = json!("n1");
        let (spec, status) =
            (serde_json::from_value(spec).expect("a spec"), serde_json::from_value(status).expect("a status"));
        let letter = |condition| match readiness(condition, &spec, Some(&status)) {
            Readiness::Met => 'M',
            Readiness::Pending => 'P',
            Readiness::Failed(_) => 'F',
        };
        [Started, Healthy, Completed].into_iter().map(letter).collect()
    }

    #[test]
    fn each_condition_waits_for_its_own_state() {
        let off = |reason: &str| json!({ "state": "stopped", "intent": "off", "reason": reason });
        for (status, expected) in [
            (json!({ "state": "starting" }), "PPP"),
            (json!({ "state": "stopped" }), "PPP"),
            (json!({ "healthy": false }), "MPP"),
            (json!({ "healthy": true }), "MMP"),
            (json!({ "healthy": false, "reason": format!("{UNHEALTHY} (status 1)") }), "MFP"),
            (json!({ "healthy": false, "restarts": 3, "reason": "its program keeps ending" }), "MFF"),
            (off(FINISHED), "MFM"),
            (off("its program has ended with status 1"), "MFF"),
            (off("the guest powered off"), "MFF"),
        ] {
            assert_eq!(
                letters(json!({ "container": { "health_check": { "probe": "true" } } }), &status),
                expected,
                "{status}"
            );
        }
        assert_eq!(letters(json!({}), &json!({ "healthy": false })), "PPP");
        assert_eq!(letters(json!({}), &json!({ "healthy": true, "is_held": true })), "MFF", "its program does not run");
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
