//! Silent services: services that do not report, and a database that does not answer its monitor.

use std::time::Duration;

use acp_base::{BootInstant, Name, Uid};
use acp_wire_api::hub::NodePresence;
use acp_wire_model::Kind;

use super::{Finding, RuleInput, SILENT, Strength, UNANSWERED, is_online};
use crate::{Subject, remedy};

/// Service that restarts all others.
const FRAMEWORK: &str = "framework";

/// Age of the last report from which a service counts as silent, in milliseconds. Services report every 5 s.
const SILENT_MS: u64 = 30_000;

/// Maximum age of the measurements. The monitor reads them every 10 s, and a read can take some time.
const UNANSWERED_MAX: Duration = Duration::from_secs(60);

/// Reports that the database of the monitor's own node does not answer, so that the measurements are outdated.
pub(super) fn unanswered(now: BootInstant, known: &RuleInput<'_>) -> Option<Finding> {
    let (here, at) = known.measured.taken.as_ref()?;
    let age = now.since(*at);
    let age_ms = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
    (age >= UNANSWERED_MAX).then(|| Finding { rule: UNANSWERED, ..silence(known, here, "cluster", age_ms) })
}

/// Finds services that do not report. If all services of a node are silent, the node's database is the cause and the
/// only finding.
pub(super) fn silent(known: &RuleInput<'_>) -> Vec<Finding> {
    let online = known.nodes.iter().filter(|node| !node.node.parked && is_online(node));
    let of_node = |node: &NodePresence| {
        let services: Vec<(&String, u64)> = known
            .measured
            .heard
            .iter()
            .filter(|((at, _), _)| *at == node.node.name)
            // The last report of a service remains after the node's roles have stopped it.
            .filter(|((at, noun), age)| **age < SILENT_MS || unit(known, at, noun).is_none_or(|unit| unit.is_on))
            .map(|((_, noun), age)| (noun, *age))
            .collect();
        let is_whole = services.len() > 1 && services.iter().all(|(_, age)| *age >= SILENT_MS);
        let silent = services.iter().filter(|(_, age)| *age >= SILENT_MS);
        let said: Vec<(String, u64)> = if is_whole {
            silent.map(|(_, age)| ("cluster".to_owned(), *age)).min_by_key(|(_, age)| *age).into_iter().collect()
        } else {
            silent.map(|(noun, age)| ((*noun).clone(), *age)).collect()
        };
        let name = node.node.name.clone();
        said.into_iter().map(move |(noun, age)| silence(known, &name, &noun, age)).collect::<Vec<_>>()
    };
    online.flat_map(of_node).collect()
}

fn unit<'a>(known: &RuleInput<'a>, node: &Name, noun: &str) -> Option<&'a Subject> {
    let mut units = known.subjects.values().filter(|subject| subject.kind == Kind::Service && subject.name == noun);
    units.find(|subject| subject.home.as_ref() == Some(node))
}

fn silence(known: &RuleInput<'_>, node: &Name, noun: &str, age_ms: u64) -> Finding {
    Finding {
        rule: SILENT,
        strength: Strength::Raises,
        kind: Kind::Service,
        name: noun.to_owned(),
        uid: unit(known, node, noun).map_or(Uid::from_u128(0), |unit| unit.uid),
        node: Some(node.clone()),
        text: format!("has not reported for {} s", age_ms / 1_000),
        since_ms: None,
        about: None,
        // A service that has stopped is also silent, so the service itself is a possible cause.
        lies_on: vec![(Kind::Node, node.to_string()), (Kind::Service, noun.to_owned())],
        remedy: vec![if noun == FRAMEWORK { remedy::reload(node) } else { remedy::restart_service(node, noun) }],
    }
}
