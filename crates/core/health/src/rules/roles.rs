//! Roles without effect: a required role has no online node, or no node has the unit.

use std::collections::BTreeSet;

use acp_base::Name;
use acp_wire_model::Kind;

use super::{Finding, ROLE, RuleInput, Strength, is_online, of_node};
use crate::remedy;

/// Finds required roles without an online node. The finding is attached to the first online node that needs the role.
pub(super) fn roles(known: &RuleInput<'_>) -> impl Iterator<Item = Finding> {
    let is_there = move |name: &Name| known.nodes.iter().any(|node| node.node.name == *name && is_online(node));
    let roles = &known.measured.roles;
    let pairs = roles.iter().flat_map(|role| role.requires.iter().map(move |needed| (role, needed)));
    pairs.filter_map(move |(role, needed)| {
        let node = known.nodes.iter().find(|node| role.nodes.contains(&node.node.name) && is_online(node))?;
        // A role that does not exist restricts nothing: its units run everywhere.
        let needed = roles.iter().find(|role| role.name == *needed)?;
        if needed.nodes.iter().any(is_there) {
            return None;
        }
        let text = format!("its role {} requires the role {}, but no online node has that", role.name, needed.name);
        let (node, nodes) = (&node.node, needed.nodes.iter().chain([&node.node.name]));
        let found = of_node(ROLE, Strength::Raises, (node.uid, &node.name), text);
        Some(Finding { remedy: vec![remedy::set_role(&needed.name, nodes)], ..found })
    })
}

/// Finds units that no node has, for example because of a typing error in the role.
pub(super) fn unknown_units(known: &RuleInput<'_>) -> impl Iterator<Item = Finding> {
    let units: BTreeSet<&str> =
        known.subjects.values().filter(|one| one.kind == Kind::Service).map(|one| one.name.as_str()).collect();
    known.measured.roles.iter().filter_map(move |role| {
        let is_unknown = |unit: &&Name| !units.is_empty() && !units.contains(unit.as_str());
        let unknown = role.units.iter().find(is_unknown)?;
        let node = known.nodes.iter().find(|node| role.nodes.contains(&node.node.name) && is_online(node))?;
        let text = format!("its role {} names the unit {unknown}, which no node has", role.name);
        let found = of_node(ROLE, Strength::Raises, (node.node.uid, &node.node.name), text);
        let meant = closest(unknown.as_str(), &units);
        let right = role.units.iter().filter_map(|unit| if unit == unknown { meant } else { Some(unit.as_str()) });
        let right: BTreeSet<&str> = right.collect();
        let remedy = if right.is_empty() { remedy::roles() } else { remedy::set_units(&role.name, &right) };
        Some(Finding { remedy: vec![remedy], ..found })
    })
}

/// Returns the most similar known name, with an edit distance of at most 2.
fn closest<'a>(typed: &str, known: &BTreeSet<&'a str>) -> Option<&'a str> {
    let distance = |name: &str| {
        let mut row: Vec<usize> = (0..=name.chars().count()).collect();
        for (at, letter) in typed.chars().enumerate() {
            let mut corner = std::mem::replace(&mut row[0], at + 1);
            for (index, other) in name.chars().enumerate() {
                let change = corner + usize::from(letter != other);
                corner = row[index + 1];
                row[index + 1] = change.min(corner + 1).min(row[index] + 1);
            }
        }
        row.last().copied().unwrap_or_default()
    };
    known.iter().map(|name| (distance(name), *name)).filter(|(distance, _)| *distance <= 2).min().map(|(_, name)| name)
}
