//! API keys that expire soon.

use std::collections::BTreeMap;

use acp_base::WallTime;
use acp_wire_model::Kind;

use super::{Finding, Rule, RuleInput, Strength, of_node, rule};

const EXPIRING: Rule = rule("key", 0, [1, 5]);

/// Time before the expiry at which the warning begins. A key with a shorter life is meant to end.
const WARNING_MS: u64 = 14 * 24 * 3_600_000;

/// Finds the next key of each owner that expires soon. Keys without an owner count as those of the first node.
pub(super) fn expiring(wall: WallTime, known: &RuleInput<'_>) -> Vec<Finding> {
    let Some(first) = known.nodes.first() else { return Vec::new() };
    // The earlier secret of a rotated key has a `~` in its name.
    let all = known.measured.keys.iter().filter(|key| !key.name.contains('~'));
    let mut soon: Vec<_> = all.filter_map(|key| Some((key.expires_ms?, key))).collect();
    soon.retain(|(end_ms, key)| {
        *end_ms > key.created_ms + WARNING_MS && (wall.0..wall.0 + WARNING_MS).contains(end_ms)
    });
    soon.sort_by_key(|(end_ms, _key)| std::cmp::Reverse(*end_ms));
    let next: BTreeMap<_, _> = soon.into_iter().map(|(end_ms, key)| (key.owner, (end_ms, key))).collect();
    let finding = |(end_ms, key): (u64, &acp_wire_api::hub::Key)| {
        let text = format!("API key {} expires at {}, and its owner can renew it", key.name, WallTime(end_ms));
        let remedy = vec![crate::remedy::renew_key(key.name.as_str())];
        let found = of_node(EXPIRING, Strength::Raises, (first.node.uid, &first.node.name), text);
        let found = Finding { remedy, lies_on: Vec::new(), ..found };
        match key.owner.zip(key.details.as_ref().and_then(|details| details.user.as_ref())) {
            Some((uid, name)) => Finding { kind: Kind::User, name: name.to_string(), uid, node: None, ..found },
            None => found,
        }
    };
    next.into_values().map(finding).collect()
}
