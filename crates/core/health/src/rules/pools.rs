//! Pools that run out of space.

use acp_wire_model::{Kind, pool::describe_forecast};

use super::{Bounds, Finding, Rule, RuleInput, Strength, rule};
use crate::remedy;

/// A pool is filling up.
const ROOM: Rule = rule("room", 0, [2, 10]);
/// A pool is almost full.
const FULL: Rule = rule("full", 0, [5, 40]);
/// A pool will soon be full if it keeps growing.
const FORECAST: Rule = rule("forecast", 0, [2, 10]);

const ROOM_PERCENT: Bounds = Bounds { raise: 85.0, end: 80.0 };
const FULL_PERCENT: Bounds = Bounds { raise: 95.0, end: 90.0 };
const FORECAST_DAYS: Bounds = Bounds { raise: 14.0, end: 21.0 };

pub(super) fn space(known: &RuleInput<'_>) -> Vec<Finding> {
    let mut found = Vec::new();
    for ((uid, node), used) in &known.measured.pools {
        let Some(pool) = known.subjects.get(uid) else { continue };
        // The service already reports the full pool, and that it has paused systems.
        if pool.complaints.iter().any(|complaint| complaint.node == *node) {
            continue;
        }
        let judged = FULL_PERCENT.judge(*used).map(|strength| (FULL, strength));
        let is_full = judged.as_ref().is_some_and(|(_, strength)| *strength == Strength::Raises);
        let filling = ROOM_PERCENT.judge(*used).filter(|_| !is_full).map(|strength| (ROOM, strength));
        let days = known.measured.forecasts.get(&(*uid, node.clone()));
        let soon = days
            .filter(|_| *used < ROOM_PERCENT.raise)
            .and_then(|days| Some((FORECAST, FORECAST_DAYS.judge(f64::from(*days))?)));
        let forecast = days.map(|days| format!("; {}", describe_forecast(*days))).unwrap_or_default();
        let trash = known.measured.trash.get(&(*uid, node.clone())).map_or_else(String::new, |bytes| {
            format!("; the recycle bin holds {bytes} there (acpctl trash list); to free that: acpctl trash purge NAME")
        });
        found.extend(judged.into_iter().chain(filling).chain(soon).map(|(rule, strength)| Finding {
            rule,
            strength,
            kind: Kind::Pool,
            name: pool.name.clone(),
            uid: *uid,
            node: Some(node.clone()),
            text: format!("{used:.0} % of its space is used{forecast}{trash}"),
            since_ms: None,
            about: None,
            lies_on: vec![(Kind::Node, node.to_string())],
            remedy: vec![remedy::volumes(node, &pool.name)],
        }));
    }
    found
}
