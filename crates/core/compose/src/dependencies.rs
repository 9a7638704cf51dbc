//! Translates `depends_on`. Docker Compose has added the dependencies that other keys imply, and has refused cycles.

use serde_json::json;

use crate::{
    keys::Key,
    services::{Instance, Translator},
};

/// Start order of a service without dependencies, and the highest one.
const ORDER: (usize, usize) = (50, 99);

impl Translator<'_> {
    pub(crate) fn dependencies(&mut self, system: &mut Instance<'_>) {
        system.spec["start_order"] = json!(ORDER.0 + self.depth(&system.service));
        for how in system.service.get("depends_on").children() {
            let Some(other) = self.service(how.name()) else {
                how.same();
                continue;
            };
            let condition = match how.get("condition").text().as_deref() {
                Some("service_healthy") => "healthy",
                Some("service_completed_successfully") => "completed",
                _ => "started",
            };
            let is_restarted = matches!(other.value["restart"].as_str(), Some("always" | "unless-stopped"));
            if condition == "completed" && is_restarted {
                how.refuse(format!(
                    "{} never completes, because it is always restarted; remove its restart policy",
                    how.name()
                ));
            } else if condition == "healthy" && crate::program::has_no_check(&other.get("healthcheck")) {
                how.refuse(format!("{} has no health check; give it a healthcheck with a test", how.name()));
            }
            let is_optional = how.get("required").text().is_some_and(|text| text == "false");
            for name in self.systems_of(&other) {
                system.spec["container"]["depends_on"][name.as_str()] =
                    json!({ "condition": condition, "optional": is_optional.then_some(true) });
                self.result.restarts_with.extend(how.get("restart").is_true().then(|| (system.name.clone(), name)));
            }
        }
    }

    /// Returns the length of the longest chain of dependencies.
    fn depth(&self, service: &Key<'_>) -> usize {
        let mut level = std::collections::BTreeSet::from([service.name().to_owned()]);
        let ends = |_depth: &usize| {
            let others = level
                .iter()
                .filter_map(|name| self.service(name))
                .flat_map(|service| service.get("depends_on").children());
            level = others.map(|other| other.name().to_owned()).collect();
            level.is_empty()
        };
        (0..ORDER.1 - ORDER.0).find(ends).unwrap_or(ORDER.1 - ORDER.0)
    }
}
