//! Unapplied changes: declared objects whose latest version has no effect on one of their nodes.
//!
//! Each kind has a responsible service, which reports the active version on each node. The rule therefore works for all
//! kinds.

use std::collections::BTreeMap;

use acp_base::Name;
use acp_wire_model::Kind;

use super::{Finding, MINOR_UNAPPLIED, RuleInput, Strength, UNAPPLIED, is_depended_on, is_online, named};
use crate::{Subject, remedy};

/// Whether the roles of a node allow it to run a service, by service and node.
type Units<'a> = BTreeMap<(&'a str, &'a Name), bool>;

pub(super) fn unapplied(known: &RuleInput<'_>) -> Vec<Finding> {
    let units = known.subjects.values().filter(|subject| subject.kind == Kind::Service);
    let units: Units<'_> =
        units.filter_map(|unit| Some(((unit.name.as_str(), unit.home.as_ref()?), unit.is_on))).collect();
    let online: Vec<&Name> =
        known.nodes.iter().filter(|node| !node.node.parked && is_online(node)).map(|node| &node.node.name).collect();
    let declared = known.subjects.values().filter(|subject| is_followed(subject));
    declared.flat_map(|subject| of_object(known, subject, &units, &online)).collect()
}

/// Returns whether a service reports the active version of the object. That is not the case for nodes, elements, upgrades and
/// rules of the monitor.
fn is_followed(subject: &Subject) -> bool {
    subject.kind.is_declared() && !matches!(subject.kind, Kind::Node | Kind::Rule | Kind::Element | Kind::Upgrade)
}

fn of_object(known: &RuleInput<'_>, subject: &Subject, units: &Units<'_>, online: &[&Name]) -> Vec<Finding> {
    let Some(owner) = subject.kind.owner() else { return Vec::new() };
    let is_its = |node: &Name| subject.nodes.as_ref().is_none_or(|nodes| nodes.contains(node));
    let nodes: Vec<&Name> = online.iter().copied().filter(|node| is_its(node)).collect();
    let is_responsible = |node: &&&Name| units.get(&(owner, **node)) == Some(&true);
    let responsible: Vec<&Name> = nodes.iter().filter(is_responsible).copied().collect();
    // Right after a start, the units of a node are not known yet.
    let is_known = nodes.iter().all(|node| units.contains_key(&(owner, *node)));
    if responsible.is_empty() && is_known && !nodes.is_empty() {
        let text = format!("has no effect: none of its nodes runs the service {owner}, because of their roles");
        return vec![Finding { remedy: vec![remedy::roles()], ..finding(known, subject, None, owner, text) }];
    }
    if let Some(gone) = gone(known, subject) {
        let text = format!("its node {gone} is no longer in the cluster");
        return vec![finding(known, subject, None, owner, text)];
    }
    if subject.reaches_nobody && subject.complaints.is_empty() {
        let text = "has no reachable target: none of its nodes can reach the systems that it names".to_owned();
        return vec![Finding { remedy: vec![remedy::roles()], ..finding(known, subject, None, owner, text) }];
    }
    let is_late = |node: &&Name| {
        let is_explained = subject.complaints.iter().any(|complaint| complaint.node == **node);
        !is_explained && !subject.is_busy && subject.observed.get(*node).copied().unwrap_or(0) < subject.version
    };
    let late = responsible.into_iter().filter(is_late);
    late.map(|node| {
        let text = match subject.observed.get(node) {
            Some(_) => {
                format!("its last change has no effect there yet, and the service {owner} does not report a reason")
            }
            None => format!("is not ready there yet, and the service {owner} does not report a reason"),
        };
        Finding { remedy: vec![remedy::service_log(node, owner)], ..finding(known, subject, Some(node), owner, text) }
    })
    .collect()
}

/// Returns the node of an object if it is not a member any more.
fn gone<'a>(known: &RuleInput<'_>, subject: &'a Subject) -> Option<&'a Name> {
    let home = subject.home.as_ref().filter(|_| !known.nodes.is_empty())?;
    (!known.nodes.iter().any(|node| node.node.name == *home)).then_some(home)
}

fn finding(known: &RuleInput<'_>, subject: &Subject, node: Option<&Name>, owner: &str, text: String) -> Finding {
    let on_node = node.into_iter().flat_map(|node| [(Kind::Node, node.to_string()), (Kind::Service, owner.to_owned())]);
    Finding {
        rule: if is_depended_on(subject.kind) { UNAPPLIED } else { MINOR_UNAPPLIED },
        strength: Strength::Raises,
        kind: subject.kind,
        name: subject.name.clone(),
        uid: subject.uid,
        node: node.cloned(),
        text,
        since_ms: None,
        about: None,
        lies_on: on_node.chain(named(known, subject)).collect(),
        remedy: Vec::new(),
    }
}
