//! Systems on nodes that do not match their field `only`, and systems without failovers.

use acp_wire_model::{Kind, node_filter};

use super::{Finding, Rule, RuleInput, Strength, rule};
use crate::remedy;

/// The tags of a node or the field `only` have changed, and the system was not moved.
pub(super) const MISPLACED: Rule = rule("misplaced", 60, [1, 5]);

/// A system is down and has used up its failovers. The hold time lets its last node start it.
const FAILOVERS: Rule = rule("failovers", 20, [5, 40]);

/// Systems have two copies, but two nodes have no majority for a failover.
const WITNESS: Rule = rule("witness", 10, [2, 2]);

pub(super) fn no_witness(known: &RuleInput<'_>) -> Option<Finding> {
    let [first, _second] = known.nodes else { return None };
    known.subjects.values().find(|subject| subject.is_mirrored)?;
    let text = "without a witness, systems with two copies fail over only by `recover node`";
    let found = super::of_node(WITNESS, Strength::Raises, (first.node.uid, &first.node.name), text.to_owned());
    Some(Finding { node: None, lies_on: Vec::new(), remedy: vec![remedy::add_witness()], ..found })
}

pub(super) fn misplaced(known: &RuleInput<'_>) -> Vec<Finding> {
    let systems = known.subjects.values().filter_map(|system| {
        let (only, home) = (system.only.as_deref()?, system.home.as_ref()?);
        let node = known.nodes.iter().find(|node| node.node.name == *home)?;
        let reason = node_filter::mismatch(only, &known.subjects.get(&node.node.uid)?.tags)?;
        Some(Finding {
            rule: MISPLACED,
            strength: Strength::Raises,
            kind: Kind::System,
            name: system.name.clone(),
            uid: system.uid,
            node: Some(home.clone()),
            text: format!("its node {reason}"),
            since_ms: None,
            about: None,
            lies_on: Vec::new(),
            remedy: vec![remedy::move_system(&system.name)],
        })
    });
    systems.collect()
}

pub(super) fn out_of_failovers(known: &RuleInput<'_>) -> impl Iterator<Item = Finding> {
    known.subjects.values().filter(|subject| subject.kind == Kind::System).filter_map(|system| {
        let text = known.measured.failover_limits.get(&system.name)?.clone();
        Some(Finding {
            rule: FAILOVERS,
            strength: Strength::Raises,
            kind: Kind::System,
            name: system.name.clone(),
            uid: system.uid,
            node: None,
            text,
            since_ms: None,
            about: None,
            // The lost node is not given as the cause, because that would hide this problem.
            lies_on: Vec::new(),
            remedy: vec![remedy::placement(&system.name)],
        })
    })
}
