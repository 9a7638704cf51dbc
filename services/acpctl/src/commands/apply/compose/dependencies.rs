//! Translates `depends_on`.

use serde_json::{Value, json};

use super::{Translator, entries, is_true, program::is_disabled};

impl Translator<'_> {
    /// Adds the dependencies of a service to its spec.
    pub(super) fn dependencies(&mut self, key: &str, service: &Value, spec: &mut Value) -> Result<(), String> {
        if !service["depends_on"].is_null() && !service["depends_on"].is_object() {
            return Err("give a list of services, or a mapping with their conditions".to_owned());
        }
        for (other, how) in entries(&service["depends_on"]) {
            let is_known = |key: &str| ["condition", "required", "restart"].contains(&key) || key.starts_with("x-");
            if !how.is_null() && (!how.is_object() || entries(how).any(|(key, _value)| !is_known(key))) {
                return Err(format!("{other}: the keys are condition, required and restart"));
            }
            // `depth` has refused a required service that is not selected.
            let Some(target) = self.services.get(other) else { continue };
            let mut dependency = json!({ "condition": condition(other, how, target)? });
            if !how["required"].is_null() && !is_true(&how["required"]) {
                dependency["optional"] = json!(true);
            }
            if is_true(&how["restart"]) {
                self.note(format!("service {key}: depends_on.{other}.restart is left out"));
            }
            spec["container"]["depends_on"][self.own_name(other)?.as_str()] = dependency;
        }
        Ok(())
    }

    /// Returns the length of the longest chain of dependencies.
    pub(super) fn depth(&self, key: &str) -> Result<u32, String> {
        let mut level = vec![key];
        for depth in (0..).take(self.services.len()) {
            let mut next = Vec::new();
            for (other, how) in level.iter().flat_map(|key| entries(&self.services[*key]["depends_on"])) {
                if self.services.contains_key(other) {
                    next.push(other.as_str());
                } else if how["required"].is_null() || is_true(&how["required"]) {
                    return Err(format!("depends_on: there is no service {other}, or its --profile is not given"));
                }
            }
            next.sort_unstable();
            next.dedup();
            if next.is_empty() {
                return Ok(depth);
            }
            level = next;
        }
        Err("depends_on: the services depend on each other in a cycle".to_owned())
    }
}

/// Returns the condition for the service `other`, whose keys are `target`. Refuses one that it can never meet.
fn condition(other: &str, how: &Value, target: &Value) -> Result<&'static str, String> {
    let has_check =
        !is_disabled(&target["healthcheck"]) || !target["x-acp"]["container"]["health_check"]["probe"].is_null();
    let never_ends = matches!(target["restart"].as_str(), Some("always" | "unless-stopped"));
    match how["condition"].as_str().unwrap_or("service_started") {
        "service_started" => Ok("started"),
        "service_healthy" if has_check => Ok("healthy"),
        "service_healthy" => Err(format!("{other} has no health check; give it a healthcheck with a test")),
        "service_completed_successfully" if never_ends => {
            Err(format!("{other} never completes, because it is always restarted; remove its restart policy"))
        }
        "service_completed_successfully" => Ok("completed"),
        unknown => Err(format!(
            "{unknown:?} is no condition; use service_started, service_healthy or service_completed_successfully"
        )),
    }
}
