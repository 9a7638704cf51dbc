//! Shares in a local pool whose systems are on several nodes, and so see different files.

use std::collections::BTreeMap;

use acp_base::Name;
use acp_wire_model::Kind;

use super::{Finding, Rule, RuleInput, backups::finding, is_online, rule};
use crate::Subject;

/// The systems of a share see different files. The hold time lets a recovery move them one after the other.
const SPLIT: Rule = rule("split", 60, [5, 40]);

fn refers_to(subject: &Subject, other: &Subject) -> bool {
    subject.needs.iter().any(|(kind, name)| *kind == other.kind && name.as_str() == other.name)
}

pub(super) fn split(known: &RuleInput<'_>) -> Vec<Finding> {
    let all = || known.subjects.values();
    let pools: Vec<&Subject> = all().filter(|pool| pool.is_local_pool).collect();
    let is_local = |share: &&Subject| share.is_pool_directory && pools.iter().any(|pool| refers_to(share, pool));
    all().filter(is_local).filter_map(|share| of_share(known, share)).collect()
}

fn of_share(known: &RuleInput<'_>, share: &Subject) -> Option<Finding> {
    let is_user = |one: &&Subject| one.kind == Kind::System && one.system.is_some() && refers_to(one, share);
    let users = known.subjects.values().filter(is_user);
    let mut by_node: BTreeMap<&Name, &String> =
        users.filter_map(|user| Some((user.home.as_ref()?, &user.name))).collect();
    // The systems of a lost node wait for their recovery.
    by_node.retain(|home, _user| known.nodes.iter().any(|node| node.node.name == **home && is_online(node)));
    if by_node.len() < 2 {
        return None;
    }
    let places: Vec<String> = by_node.iter().map(|(node, user)| format!("{user} on {node}")).collect();
    let text = format!(
        "{} see different files in it, because its pool is not shared: copy the files to a share in a shared pool, or to a \
         separate share for each node",
        places.join(" and ")
    );
    Some(finding(SPLIT, share, text))
}
