//! Problems of equipment outside the cluster. An element never hides that a node is offline: it is an additional problem.

use acp_base::{Name, WallTime, listed};
use acp_wire_model::{Kind, element::ElementSpec};

use super::{Finding, Rule, RuleInput, Strength, is_online, rule};
use crate::Subject;

/// The support contract of an element ends soon, or has ended.
const SUPPORT: Rule = rule("support", 0, [1, 5]);
/// All nodes that depend on an element are offline.
const OUTAGE: Rule = rule("outage", 5, [5, 40]);

/// Time before the end of support from which there is a warning, in milliseconds.
const SUPPORT_NOTICE_MS: u64 = 60 * 24 * 3_600 * 1_000;

/// Maximum number of nodes that a text names.
const NAMES_MAX: usize = 8;

/// Adds the problems of elements. Problems of an element's source become its own.
pub(super) fn with_elements(wall: WallTime, known: &RuleInput<'_>, mut found: Vec<Finding>) -> Vec<Finding> {
    let elements = || known.subjects.values().filter_map(|subject| Some((subject, subject.element.as_deref()?)));
    let is_about = |finding: &Finding, spec: &ElementSpec| finding.kind == Kind::Source && finding.name == spec.source;
    let mut own = Vec::new();
    for (element, spec) in elements() {
        own.extend(support(wall, spec).map(|text| finding(SUPPORT, element, text)));
        own.extend(outage(known, spec).map(|text| finding(OUTAGE, element, text)));
        for of_source in found.iter().filter(|finding| is_about(finding, spec)) {
            let served = if spec.dependent_nodes.is_empty() {
                String::new()
            } else {
                format!("; it serves {}", names(&spec.dependent_nodes))
            };
            let text = format!("{}; reported by source {}{served}", of_source.text, spec.source);
            own.push(Finding {
                kind: Kind::Element,
                name: element.name.clone(),
                uid: element.uid,
                text,
                ..of_source.clone()
            });
        }
    }
    let specs: Vec<&ElementSpec> = elements().map(|(_element, spec)| spec).collect();
    found.retain(|finding| !specs.iter().any(|spec| is_about(finding, spec)));
    found.extend(own);
    found
}

fn support(wall: WallTime, spec: &ElementSpec) -> Option<String> {
    // Dates of this form can be compared as texts.
    let day = |ms: u64| WallTime(ms).to_string().chars().take_while(|letter| *letter != 'T').collect::<String>();
    let until = &spec.support_until;
    let ends = if *until < day(wall.0) { "has ended" } else { "ends" };
    (!until.is_empty() && *until <= day(wall.0.saturating_add(SUPPORT_NOTICE_MS)))
        .then(|| format!("its support {ends} on {until}; renew the contract, then change or unset support-until"))
}

/// Describes an outage. A single offline node says nothing about the element.
fn outage(known: &RuleInput<'_>, spec: &ElementSpec) -> Option<String> {
    let served =
        || known.nodes.iter().filter(|node| !node.node.parked && spec.dependent_nodes.contains(&node.node.name));
    let nodes: Vec<Name> = served().map(|node| node.node.name.clone()).collect();
    (nodes.len() > 1 && !served().any(is_online))
        .then(|| format!("all nodes that depend on this {} are offline: {}", spec.r#type, names(&nodes)))
}

fn names(nodes: &[Name]) -> String {
    listed(nodes, NAMES_MAX)
}

fn finding(rule: Rule, element: &Subject, text: String) -> Finding {
    Finding {
        rule,
        strength: Strength::Raises,
        kind: Kind::Element,
        name: element.name.clone(),
        uid: element.uid,
        node: None,
        text,
        since_ms: None,
        about: None,
        lies_on: Vec::new(),
        remedy: Vec::new(),
    }
}
