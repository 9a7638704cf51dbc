//! Systems on nodes that do not match their field `only`.

use acp_wire_model::{Kind, node_filter};

use super::{Finding, Rule, RuleInput, Strength, rule};
use crate::remedy;

/// The tags of a node or the field `only` have changed, and the system was not moved.
const MISPLACED: Rule = rule("misplaced", 60, [1, 5]);

pub(super) fn misplaced(known: &RuleInput<'_>) -> Vec<Finding> {
    let systems = known.subjects.values().filter_map(|system| {
        let (only, home) = (system.only.as_deref()?, system.home.as_ref()?);
        let node = known.nodes.iter().find(|node| node.node.name == *home)?;
        let why = node_filter::mismatch(only, &known.subjects.get(&node.node.uid)?.tags)?;
        Some(Finding {
            rule: MISPLACED,
            strength: Strength::Raises,
            kind: Kind::System,
            name: system.name.clone(),
            uid: system.uid,
            node: Some(home.clone()),
            text: format!("its node {why}"),
            since_ms: None,
            about: None,
            lies_on: Vec::new(),
            remedy: vec![remedy::move_system(&system.name)],
        })
    });
    systems.collect()
}
