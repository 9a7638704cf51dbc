//! Systems whose nodes do not match their group of `--anti-affinity` or `--affinity`.

use std::collections::{BTreeMap, BTreeSet};

use acp_base::Name;

use super::{Finding, Rule, RuleInput, backups::finding, rule};
use crate::{Subject, remedy, subject::SystemFacts};

/// A group is broken. The hold time lets the members of a group be moved one after the other.
const GROUP: Rule = rule("group", 60, [1, 5]);

/// The members of a group that should run, by their nodes.
type Members<'a> = BTreeMap<&'a Name, Vec<&'a Subject>>;

fn groups<'a>(known: &RuleInput<'a>, group: fn(&SystemFacts) -> Option<&Name>) -> BTreeMap<&'a Name, Members<'a>> {
    let mut groups = BTreeMap::<_, Members<'a>>::new();
    for system in known.subjects.values().filter(|subject| subject.is_on) {
        if let Some((group, node)) = system.system.as_deref().and_then(group).zip(system.home.as_ref()) {
            groups.entry(group).or_default().entry(node).or_default().push(system);
        }
    }
    groups
}

pub(super) fn broken(known: &RuleInput<'_>) -> Vec<Finding> {
    let servers = known.nodes.iter().filter(|node| !node.node.is_witness());
    let (servers, mut found): (BTreeSet<&Name>, _) = (servers.map(|node| &node.node.name).collect(), Vec::new());
    let mut add = |system: &Subject, (field, text): (&str, String)| {
        let leave =
            system.stack.as_deref().map_or_else(|| remedy::leave_group(&system.name, field), remedy::compose_file);
        found.push(Finding { remedy: vec![remedy::placement(&system.name), leave], ..finding(GROUP, system, text) });
    };
    for (group, members) in groups(known, |facts| facts.anti_affinity.as_ref()) {
        // A group with more members than nodes is as good as it can be if it is spread evenly.
        let fewest = servers.iter().map(|node| members.get(node).map_or(0, Vec::len)).min();
        let allowed = fewest.filter(|_fewest| servers.len() > 1).unwrap_or_default() + 1;
        for systems in members.values() {
            for system in systems.iter().skip(allowed) {
                let text = format!("it shares its node with {} of its --anti-affinity group {group}", systems[0].name);
                add(system, ("anti_affinity", text));
            }
        }
    }
    for (group, members) in groups(known, |facts| facts.affinity.as_ref()) {
        let Some((main, there)) = members.iter().max_by_key(|(_node, systems)| systems.len()) else { continue };
        for system in members.iter().filter(|(node, _systems)| *node != main).flat_map(|(_node, systems)| systems) {
            add(system, ("affinity", format!("{} of its --affinity group {group} is on {main}", there[0].name)));
        }
    }
    found
}
