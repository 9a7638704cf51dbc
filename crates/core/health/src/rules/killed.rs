//! Guests that the kernel has killed, or whose power was cut with their node. They may have lost data, even if they run again.

use acp_base::WallTime;
use acp_wire_model::Kind;

use super::{Finding, Rule, RuleInput, Strength, rule};
use crate::remedy;

const KILLED: Rule = rule("killed", 0, [5, 40]);

/// Time for which a kill is a problem: long enough to be seen after a night.
const SHOWN_MS: u64 = 24 * 3600 * 1000;

pub(super) fn killed(wall: WallTime, known: &RuleInput<'_>) -> impl Iterator<Item = Finding> {
    known.subjects.values().filter_map(move |system| {
        let (kill, node) = (system.killed.as_deref()?, system.home.as_ref()?);
        let at_ms = known.measured.time_of(node, kill.at_ms);
        (wall.0.saturating_sub(at_ms) < SHOWN_MS).then(|| Finding {
            rule: KILLED,
            strength: Strength::Raises,
            kind: Kind::System,
            name: system.name.clone(),
            uid: system.uid,
            node: Some(node.clone()),
            text: format!("{}; check its data", kill.reason),
            since_ms: Some(at_ms),
            about: None,
            lies_on: Vec::new(),
            remedy: vec![remedy::system_log(&system.name)],
        })
    })
}
