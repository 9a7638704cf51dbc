//! Decides what a recovery does for containers that depend on each other, and for the shares of a lost node.

pub mod volumes;

use std::collections::BTreeMap;

use acp_base::Name;
use acp_wire_api::cluster::RecoveredSystem;
use acp_wire_model::{
    container::{DependencyCondition, DependencySpec},
    notes::NOTES,
    repository::MUST_EXIST,
    share::ShareSpec,
    system::SystemSpec,
};
use serde_json::{Value, json};

/// Starts the jobs that started containers wait for, like `stack start`: the new node does not know that they have completed, and the
/// data may be older than their last run. Leaves a container off if it waits for one that cannot start.
pub fn follow_dependencies(rows: &mut [RecoveredSystem], specs: &BTreeMap<Name, SystemSpec>) {
    let index: BTreeMap<Name, usize> = rows.iter().enumerate().map(|(at, row)| (row.name.clone(), at)).collect();
    let mut links: Vec<(usize, usize, &DependencySpec)> = Vec::new();
    for (user, spec) in specs.iter().filter_map(|(name, spec)| Some((*index.get(name)?, spec))) {
        let wanted = spec.container.depends_on.0.iter();
        links.extend(wanted.filter_map(|(other, wanted)| Some((user, *index.get(other)?, wanted))));
    }
    let can_start = |row: &RecoveredSystem| row.target.is_some() && row.problem.is_empty();
    while let Some((_user, job, _wanted)) = links.iter().find(|(user, job, wanted)| {
        wanted.condition == DependencyCondition::Completed
            && rows[*user].start
            && !rows[*job].start
            && can_start(&rows[*job])
    }) {
        rows[*job].start = true;
    }
    while let Some((user, other, _wanted)) = links.iter().find(|(user, other, wanted)| {
        wanted.condition != DependencyCondition::Started
            && !wanted.optional
            && rows[*user].start
            && !can_start(&rows[*other])
    }) {
        rows[*user].start = false;
        rows[*user].problem = format!("it stays off, because it waits for {}", rows[*other].name);
    }
}

/// Returns the dependencies of a system that a recovery starts.
pub fn awaited(spec: &SystemSpec, rows: &[RecoveredSystem]) -> Vec<Name> {
    let is_started = |other: &&Name| rows.iter().any(|row| row.name == **other && row.start);
    spec.container.depends_on.0.keys().filter(is_started).cloned().collect()
}

/// Returns the patch for a share that a system of a lost node needs on another one, or `None` if it needs none.
pub fn share_patch(share: &ShareSpec, lost: &Name, target: &Name, has_files: bool) -> Option<Value> {
    let mut patch = Value::Null;
    if let Some(nodes) = share.nodes.as_ref().filter(|nodes| nodes.contains(lost) && !nodes.contains(target)) {
        patch["nodes"] = json!(Vec::from_iter(nodes.iter().chain([target])));
    }
    if share.path.is_some() && !has_files {
        patch[NOTES]["tags"][MUST_EXIST] = json!("");
    }
    Some(patch).filter(Value::is_object)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> Name {
        text.parse().expect("a name")
    }

    /// Returns the started services of a shop in which only `db` and `web` ran, and the problem of `web`.
    fn started(without_copy: &str) -> (String, String) {
        let needs = [
            ("db", json!({})),
            ("schema", json!({ "db": { "condition": "healthy" } })),
            ("seed", json!({ "schema": { "condition": "completed" } })),
            ("web", json!({ "seed": { "condition": "completed" }, "cache": { "condition": "healthy" } })),
            ("cache", json!({})),
            ("report", json!({ "db": { "condition": "healthy" } })),
        ];
        let (mut rows, mut specs) = (Vec::new(), BTreeMap::new());
        for (service, needs) in needs {
            let mut spec = SystemSpec::on(name("n1"));
            spec.container.depends_on = serde_json::from_value(needs).expect("dependencies");
            specs.insert(name(service), spec);
            let target = (service != without_copy).then(|| name("n2"));
            let start = target.is_some() && ["db", "web"].contains(&service);
            rows.push(RecoveredSystem { name: name(service), source: None, target, start, problem: String::new() });
        }
        follow_dependencies(&mut rows, &specs);
        let names: Vec<&str> = rows.iter().filter(|row| row.start).map(|row| row.name.as_str()).collect();
        (names.join(" "), rows[3].problem.clone())
    }

    #[test]
    fn the_completed_jobs_that_a_service_waits_for_run_again_and_no_others() {
        assert_eq!(started(""), ("db schema seed web".to_owned(), String::new()));
    }

    #[test]
    fn a_service_stays_off_while_its_database_is_missing() {
        assert_eq!(started("db"), (String::new(), "it stays off, because it waits for seed".to_owned()));
    }

    #[test]
    fn a_path_follows_its_system_and_must_exist_unless_it_was_restored() {
        let share: ShareSpec = serde_json::from_value(json!({ "path": "/films", "nodes": ["n1"] })).expect("a share");
        let patch = |lost, has_files| share_patch(&share, &name(lost), &name("n2"), has_files);
        assert_eq!(patch("n1", true), Some(json!({ "nodes": ["n1", "n2"] })));
        assert_eq!(
            patch("n1", false),
            Some(json!({ "nodes": ["n1", "n2"], "notes": { "tags": { "must-exist": "" } } }))
        );
        assert_eq!(patch("n3", true), None, "the lost node did not have it");
    }
}
